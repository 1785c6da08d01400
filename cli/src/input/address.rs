//! How a command line names one message.

use std::fmt;
use std::str::FromStr;

use pilgrimage::api::v1::{DeadLetterId, JobId};
use pilgrimage::types::{Offset, Partition, TopicName};

/// A message, given as `TOPIC/PARTITION:OFFSET` or as its job's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) topic: TopicName,
    pub(crate) partition: Partition,
    pub(crate) offset: Offset,
    /// Only a job's id has it. It tells the message from a later one at that offset, as in a recreated topic.
    pub(crate) timestamp: Option<i64>,
}

impl Address {
    /// Whether this names the record with that timestamp at its offset.
    pub(crate) fn matches(&self, timestamp: i64) -> bool {
        self.timestamp.is_none_or(|own| own == timestamp)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}:{}", self.topic, self.partition, self.offset)
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(id) = text.parse::<JobId>() {
            return Ok(Self {
                topic: id.topic,
                partition: Partition(id.partition),
                offset: Offset(id.offset),
                timestamp: Some(id.timestamp),
            });
        }
        let parsed = text.trim().split_once('/').and_then(|(topic, rest)| {
            let (partition, offset) = position(rest)?;
            Some(Self {
                topic: topic.parse().ok()?,
                partition: Partition(partition),
                offset: Offset(offset),
                timestamp: None,
            })
        });
        parsed.ok_or(
            "expected TOPIC/PARTITION:OFFSET, such as mails/0:42, or a job's id, such as mails:0:42:1795382203298",
        )
    }
}

/// A dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Letter {
    /// The letter of this message.
    Of(Address),
    /// The letter at this position of the dead-letter topic, which outlasts the message's record.
    At(DeadLetterId),
}

impl FromStr for Letter {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match position(text) {
            Some((partition, offset)) => Ok(Self::At(DeadLetterId::new(partition, offset))),
            None => text.parse().map(Self::Of),
        }
    }
}

fn position(text: &str) -> Option<(u32, u64)> {
    let (partition, offset) = text.split_once(':')?;
    Some((partition.parse().ok()?, offset.parse().ok()?))
}
