//! The keys of the records in a coordinator's log.

use std::fmt;
use std::str::FromStr;

use pilgrimage_core::types::GroupName;
use pilgrimage_engine::group;

/// What a record is about: its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A consumer group or a queue.
    Group(GroupName),
    /// A transaction, by the hash of its key; or a Kafka producer's transactional id, by its hash.
    Transaction(u128),
    /// A transaction that will never be decided, by its id.
    Aborted(u128),
}

impl Subject {
    /// Whether its offsets are kept however long nobody reads on from them.
    pub(super) fn lasts(&self) -> bool {
        match self {
            Self::Group(name) => name.as_str().ends_with(group::REDRIVE),
            Self::Transaction(_) | Self::Aborted(_) => false,
        }
    }
}

impl FromStr for Subject {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once(':').ok_or("not a subject")?;
        Ok(match kind {
            "group" => Self::Group(name.parse().map_err(|_| "not a group's name")?),
            "transaction" => {
                let key = u128::from_str_radix(name, 16);
                Self::Transaction(key.map_err(|_| "not a transaction")?)
            }
            "aborted" => {
                let id = u128::from_str_radix(name, 16);
                Self::Aborted(id.map_err(|_| "not a transaction")?)
            }
            _ => {
                return Err(format!("subject kind {kind:?} is unknown to this version"));
            }
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "group:{name}"),
            Self::Transaction(key) => write!(f, "transaction:{key:032x}"),
            Self::Aborted(id) => write!(f, "aborted:{id:032x}"),
        }
    }
}
