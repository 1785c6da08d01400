//! The form in which nodes send each other an [`AppendError`].

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::AppendError;
use pilgrimage_core::types::{TopicPartition, limits};

/// Some causes travel as fields of `Overloaded` or `NoSpace`, because nodes of level 9 know no variant for them.
#[derive(Serialize, Deserialize)]
enum Sent {
    Overloaded {
        partition: TopicPartition,
        waiting: usize,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        memory_pressure: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_be_duplicate: bool,
    },
    NoSpace {
        partition: TopicPartition,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        held: Option<String>,
    },
    #[serde(untagged, with = "AppendError")]
    Other(AppendError),
}

impl Serialize for AppendError {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let sent = match self.clone() {
            Self::Held { partition, why } => Sent::NoSpace {
                partition,
                held: Some(why),
            },
            Self::MemoryPressure { partition } | Self::MayBeDuplicate { partition } => {
                Sent::Overloaded {
                    partition,
                    waiting: limits::PARTITION_QUEUE_BYTES,
                    memory_pressure: matches!(self, Self::MemoryPressure { .. }),
                    may_be_duplicate: matches!(self, Self::MayBeDuplicate { .. }),
                }
            }
            Self::ForwardingBudget { partition } => Sent::Other(Self::Overloaded {
                partition,
                waiting: limits::INFLIGHT_PRODUCE_BYTES,
            }),
            other => Sent::Other(other),
        };
        sent.serialize(to)
    }
}

impl<'de> Deserialize<'de> for AppendError {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Sent::deserialize(from)? {
            Sent::Overloaded {
                partition,
                memory_pressure: true,
                ..
            } => Self::MemoryPressure { partition },
            Sent::Overloaded {
                partition,
                may_be_duplicate: true,
                ..
            } => Self::MayBeDuplicate { partition },
            Sent::Overloaded {
                partition, waiting, ..
            } => Self::Overloaded { partition, waiting },
            Sent::NoSpace { partition, held } => match held {
                Some(why) => Self::Held { partition, why },
                None => Self::NoSpace { partition },
            },
            Sent::Other(error) => error,
        })
    }
}
