//! Transactions as a coordinator's log has them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::partition::Appended;
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};
use pilgrimage_engine::group::Offsets;
use pilgrimage_engine::queue::Token;

/// A transaction of one request (PROTOCOL X1). That it stands in the log is the decision: whatever it
/// is to append is appended from then on, again and again until every partition has it. Each batch
/// carries the transaction's key, so that a partition appends it once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The key of its batches: nobody else's, so that no partition takes them for anything that was
    /// ever sent to it. The key that it was sent under is known to the coordinator alone.
    #[serde(default)]
    pub id: u128,
    /// Tells the same request sent again from another one under the same key.
    pub fingerprint: u128,
    /// When it was decided.
    pub decided_at: Timestamp,
    /// The partitions whose records it was made of, until everything is appended: what comes of
    /// later records of theirs must not stand before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<(TopicId, Partition)>,
    /// The group whose offsets it commits, and those of `sources` as they were, until everything is
    /// appended: so long nobody is told the new ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<(GroupName, Offsets)>,
    /// How many partitions the topics had over which its records went, by the topics' names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<u32>,
    /// What is not known to be appended yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub appends: Vec<TransactionAppend>,
    /// The queue that holds messages for it, until that knows that it has happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<GroupName>,
    /// Where it was appended, once all of it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub appended: Vec<Appended>,
    /// The job whose children its batch has. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Box<Parent>>,
}

/// A job that has spawned children (PROTOCOL Q43). They go to its own partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// Its queue.
    pub queue: GroupName,
    /// The delivery that has spawned them.
    pub token: Token,
    /// The timestamp of its record.
    pub submitted_at: Timestamp,
    /// The timestamp of theirs.
    pub spawned_at: Timestamp,
}

impl Transaction {
    /// Whether nothing is left to be done.
    pub fn is_over(&self) -> bool {
        self.appends.is_empty() && self.holds.is_none()
    }
}

/// A batch for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionAppend {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The batch, not yet assigned.
    #[serde(with = "base64_text")]
    pub batch: Bytes,
}

mod base64_text {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD_NO_PAD;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD_NO_PAD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
        let decoded = STANDARD_NO_PAD.decode(text.as_bytes());
        decoded.map(Bytes::from).map_err(de::Error::custom)
    }
}
