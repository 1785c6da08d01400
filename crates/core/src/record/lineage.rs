//! Ties a subscription's dead letters and redriven copies to the record that a client wrote (PROTOCOL Q26).

use std::fmt;

use super::{Record, RedrivenCopy, StoredRecord};
use crate::types::{Offset, Partition, Timestamp, TopicId};

/// The header of a copy that holds its lineage.
pub(super) const FROM: &str = "redriven-from";

/// Names a record within its topic. The timestamp tells it from one that had its offset before a truncation, or in an
/// earlier topic of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordId {
    /// Its partition.
    pub partition: Partition,
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
}

impl RecordId {
    /// The id of a record that was read from this partition.
    pub fn of(partition: Partition, stored: &StoredRecord) -> Self {
        Self {
            partition,
            offset: stored.offset,
            timestamp: stored.timestamp,
        }
    }

    /// Reads `PARTITION:OFFSET:TIMESTAMP`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        Some(Self {
            partition: Partition(parts.next()?.parse().ok()?),
            offset: Offset(parts.next()?.parse().ok()?),
            timestamp: Timestamp(parts.next()?.parse().ok()?),
        })
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.partition, self.offset, self.timestamp.0)
    }
}

/// The records from which a dead letter, or its redriven copy, descends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    /// The record that a client wrote.
    pub event: RecordId,
    /// The record that died: the event itself, or an earlier copy.
    pub parent: RecordId,
}

impl Lineage {
    /// None unless `record` is a copy that was redriven into `topic` with its lineage.
    pub fn of_copy(topic: TopicId, record: &Record) -> Option<Self> {
        let (_, value) = record.headers.iter().find(|(name, _)| name == FROM)?;
        RedrivenCopy::of_record(topic, record)?;
        let (event, parent) = std::str::from_utf8(value).ok()?.split_once('/')?;
        Some(Self {
            event: RecordId::parse(event)?,
            parent: RecordId::parse(parent)?,
        })
    }

    /// Adds it to a copy.
    pub fn mark(self, copy: Record) -> Record {
        copy.with_header(FROM, format!("{}/{}", self.event, self.parent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redriven_copy_has_a_lineage() {
        let [event, parent] = ["0:7:-5", "2:9:1000"].map(|it| RecordId::parse(it).unwrap());
        let (lineage, topic) = (Lineage { event, parent }, TopicId(uuid::Uuid::nil()));
        let forged = lineage.mark(Record::text("x"));
        assert_eq!(&forged.headers[0].1[..], b"0:7:-5/2:9:1000");
        assert_eq!(Lineage::of_copy(topic, &forged), None);
        let copy = RedrivenCopy::mark(&forged, topic, &"mails".parse().unwrap());
        assert_eq!(Lineage::of_copy(topic, &copy), Some(lineage));
    }
}
