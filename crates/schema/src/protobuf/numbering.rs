//! Which message type a record's indexes name. Writers disagree on whether the entry types of maps count.

use super::check::check;
use super::types::{Message, Types};
use super::violation;
use crate::Violation;

/// How a writer numbers the nested types of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Numbering {
    /// As a descriptor does.
    WithEntries,
    /// As Confluent's Java serializer does if it normalizes, or goes by text that has `map<>`.
    WithoutEntries,
}

/// The type of `payload`. `known` is the numbering of the schema's first writer. Later ones may use the other, which
/// shows if an index names no declared message. If the returned text has `map<>`, the payload decides too.
pub(super) fn message_at<'a>(
    types: &'a Types,
    known: Option<Numbering>,
    indexes: &[usize],
    payload: &[u8],
) -> Result<&'a Message, Violation> {
    let with = types.at(indexes, Numbering::WithEntries);
    let without = types.at(indexes, Numbering::WithoutEntries);
    let fits = |message: &Message| check(types, message, payload, message.levels()).is_ok();
    let found = match (with, without) {
        (Some(with), Some(without)) if !std::ptr::eq(with, without) => {
            let counts_entries = match known {
                _ if with.is_entry => false,
                Some(Numbering::WithEntries) => true,
                Some(Numbering::WithoutEntries) => !fits(without) && fits(with),
                None => fits(with) || !fits(without),
            };
            Some(if counts_entries { with } else { without })
        }
        _ => with.or(without),
    };
    found.ok_or_else(|| {
        violation(format!(
            "the schema has no message type at the indexes {indexes:?}"
        ))
    })
}
