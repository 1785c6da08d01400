//! Names that users choose. None of them ever becomes part of a path.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::limits;

/// Why a name was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} {name:?} is not valid: {why}")]
pub struct InvalidName {
    /// The kind of name ("topic name", "broker id").
    pub what: &'static str,
    /// What was given, cut to 64 characters.
    pub name: String,
    /// The rule that it breaks.
    pub why: String,
}

fn check(what: &'static str, name: &str, max: usize) -> Result<(), InvalidName> {
    let refuse = |why: String| {
        Err(InvalidName {
            what,
            name: name.chars().take(64).collect(),
            why,
        })
    };
    if name.is_empty() {
        return refuse("it is empty".into());
    }
    if max < name.len() {
        return refuse(format!("it is longer than {max} characters"));
    }
    if name == "." || name == ".." {
        return refuse("it must not be \".\" or \"..\"".into());
    }
    if !name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
    {
        return refuse("use letters, digits, \".\", \"_\" and \"-\" only".into());
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Arc<str>);

        impl $name {
            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl FromStr for $name {
            type Err = InvalidName;
            fn from_str(name: &str) -> Result<Self, InvalidName> {
                check($what, name, $max)?;
                Ok(Self(name.into()))
            }
        }
        impl TryFrom<&str> for $name {
            type Error = InvalidName;
            fn try_from(name: &str) -> Result<Self, InvalidName> {
                name.parse()
            }
        }
        impl TryFrom<String> for $name {
            type Error = InvalidName;
            fn try_from(name: String) -> Result<Self, InvalidName> {
                name.parse()
            }
        }
        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0.as_ref().to_owned()
            }
        }
        /// Names are ordered as their text is, so that maps can be asked by text.
        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

name!(
    /// A topic's name: 1 to 249 of `A-Z a-z 0-9 . _ -`, not `.` or `..`. Names that begin with
    /// `__` [belong to the system](Self::is_internal).
    TopicName,
    "topic name",
    limits::TOPIC_NAME_BYTES
);
name!(
    /// The id by which people address a broker (a node): 1 to 64 of `A-Z a-z 0-9 . _ -`.
    BrokerId,
    "broker id",
    limits::BROKER_ID_BYTES
);

name!(
    /// The name of a consumer group or a queue, which share one name space: 1 to 249 of
    /// `A-Z a-z 0-9 . _ -`.
    GroupName,
    "group name",
    limits::GROUP_NAME_BYTES
);

/// What the names of the queues behind push subscriptions start with.
const BACKING_QUEUE: &str = "__subscription.";
/// What the names of the groups that hold the progress of schedules start with. Earlier releases let users choose any
/// such name, so it has a random part that none of their groups has.
const SCHEDULE_GROUP: &str = "__schedule-7c1f9be04a52d863.";

impl GroupName {
    /// The queue of the subscription with this name and id.
    pub fn backing_queue(&self, id: u64) -> Result<Self, InvalidName> {
        format!("{BACKING_QUEUE}{id:016x}.{self}").parse()
    }

    /// The name of the push subscription whose queue this is. Clients cannot use such a name.
    pub fn subscription(&self) -> Option<&str> {
        Some(self.0.strip_prefix(BACKING_QUEUE)?.split_once('.')?.1)
    }

    /// The group that holds the progress of the schedule with this name.
    pub fn schedule_group(&self) -> Result<Self, InvalidName> {
        format!("{SCHEDULE_GROUP}{self}").parse()
    }

    /// The name of the schedule whose group this is.
    pub fn schedule(&self) -> Option<&str> {
        self.0.strip_prefix(SCHEDULE_GROUP)
    }

    /// Whether this belongs to a subscription or a schedule, and is hidden from clients.
    pub fn is_reserved(&self) -> bool {
        self.subscription().is_some() || self.schedule().is_some()
    }
}

/// Our own topics, and Kafka's, which its tools would misread.
const INTERNAL_TOPICS: [&str; 7] = [
    "__audit",
    "__groups",
    "__cluster_metadata",
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];
/// The starts of further internal names. The first is for those that later versions add.
const INTERNAL_PREFIXES: [&str; 3] = ["__pilgrimage", BACKING_QUEUE, SCHEDULE_GROUP];

impl TopicName {
    /// Whether the name is reserved for the system, as `__groups` and Kafka's `__consumer_offsets` are. All such names
    /// start with `__`.
    pub fn is_internal(&self) -> bool {
        let name = self.as_str();
        name.starts_with("__")
            && (INTERNAL_TOPICS.contains(&name)
                || INTERNAL_PREFIXES.iter().any(|it| name.starts_with(it)))
    }

    /// Whether `prefix` starts with `__`, and is the start of some internal name.
    pub(crate) fn is_internal_prefix(prefix: &str) -> bool {
        let mut internal = INTERNAL_TOPICS.iter().chain(&INTERNAL_PREFIXES);
        prefix.starts_with("__")
            && (internal.any(|it| it.starts_with(prefix))
                || INTERNAL_PREFIXES.iter().any(|it| prefix.starts_with(it)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_could_leave_a_directory_or_forge_a_line_are_refused() {
        for bad in [
            "",
            ".",
            "..",
            "a/b",
            "a\\b",
            "a b",
            "a\nb",
            "a\0",
            "é",
            "a%2e",
            &"x".repeat(250),
        ] {
            assert!(TopicName::try_from(bad).is_err(), "{bad:?} was accepted");
        }
        for good in ["a", "orders.eu-1_x", "...", "__internal", &"x".repeat(249)] {
            assert_eq!(
                TopicName::try_from(good).map(String::from),
                Ok(good.to_owned())
            );
        }
    }
}
