//! How attempts are stored. A record holds attempts of one subscription for one partition. Its key says which, so a
//! search parses few values.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use pilgrimage_core::record::{Record, hash_key};
use pilgrimage_core::types::{GroupName, Partition, TopicId};

const KEY_BYTES: usize = 48;

/// Stands for a subscription's queue, so a later subscription of the same name has another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueId(u64);

impl QueueId {
    pub(crate) fn of(queue: &GroupName) -> Self {
        Self(u128::from_be_bytes(hash_key(queue.as_str().as_bytes())) as u64)
    }
}

/// Who has sent the records, and where they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) queue: QueueId,
    pub(super) topic: TopicId,
    pub(super) partition: Partition,
}

/// One attempt. A batch has one row for each of its partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Row {
    #[serde(rename = "t")]
    pub(super) timestamp: i64,
    #[serde(rename = "i")]
    pub(super) id: String,
    /// The request's records in this partition.
    #[serde(rename = "o")]
    pub(super) offsets: Vec<u64>,
    /// The number of its records in all partitions.
    #[serde(rename = "n")]
    pub(super) records: u32,
    /// Whether the request has another row before this one.
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) continues: bool,
    #[serde(rename = "a")]
    pub(super) attempt: u32,
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<u16>,
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    #[serde(rename = "d")]
    pub(super) duration_ms: u64,
}

/// None if there is no row.
pub(super) fn encode(source: Source, rows: &[&Row]) -> Option<Record> {
    let offsets = rows.iter().flat_map(|row| &row.offsets);
    let mut key = Vec::with_capacity(KEY_BYTES);
    key.put_u64(source.queue.0);
    key.put_u128(source.topic.0.as_u128());
    key.put_u64(source.partition.0.into());
    key.put_u64(*offsets.clone().min()?);
    key.put_u64(*offsets.max()?);
    Some(Record::json(rows).ok()?.with_key(key))
}

/// The source of a record's rows, and the range of their offsets. None for a format of a later release.
pub(super) fn source_of(record: &Record) -> Option<(Source, RangeInclusive<u64>)> {
    let mut key = record.key.as_deref().filter(|it| it.len() == KEY_BYTES)?;
    let source = Source {
        queue: QueueId(key.get_u64()),
        topic: TopicId(Uuid::from_u128(key.get_u128())),
        partition: Partition(key.get_u64().try_into().ok()?),
    };
    Some((source, key.get_u64()..=key.get_u64()))
}

pub(super) fn rows_of(record: &Record) -> Vec<Row> {
    serde_json::from_slice(record.value.as_deref().unwrap_or_default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_does_not_change() {
        let source = Source {
            queue: QueueId(1),
            topic: TopicId(Uuid::from_u128(2)),
            partition: Partition(3),
        };
        let row = Row {
            timestamp: 9,
            id: "msg_1".into(),
            offsets: vec![5, 4],
            records: 3,
            continues: true,
            attempt: 2,
            status: Some(422),
            error: Some("no".into()),
            duration_ms: 7,
        };
        let record = encode(source, &[&row]).unwrap();
        let key = [1_u64, 0, 2, 3, 4, 5].map(u64::to_be_bytes).concat();
        let value =
            r#"[{"t":9,"i":"msg_1","o":[5,4],"n":3,"c":true,"a":2,"s":422,"e":"no","d":7}]"#;
        assert_eq!(record.key.as_deref(), Some(&key[..]));
        assert_eq!(record.value.as_deref(), Some(value.as_bytes()));
        assert_eq!(source_of(&record), Some((source, 4..=5)));
        assert_eq!(rows_of(&record), [row]);
    }
}
