//! Sends records as JSON for the node to encode, convert or place them, since it stores binary batches as they are.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use pilgrimage::api::v1::{Ack, BatchPosition, Position, ProducedBatches, TopicSchema};
use pilgrimage::client::{Client, ClientError, ProduceOptions};
use pilgrimage::record::{Batch, Format, Record};
use pilgrimage::types::TopicName;
use pilgrimage_core::record::check_millis;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::failure::Failure;

/// Stands for the partition of records that the node places.
pub(super) const CHOSEN_BY_NODE: u32 = u32::MAX;

/// Whether the topic has a subject for keys. Fails if it has no schema.
pub(super) async fn binds_keys(client: &Client, topic: &TopicName) -> Result<bool, Failure> {
    let schema = client.topic_schema(topic).await?;
    if schema == TopicSchema::default() {
        return Err(
            Failure::failed(format!("topic {topic} has no schema to encode with"))
                .hint(format!("set one with PUT /v1/topics/{topic}/schema")),
        );
    }
    Ok(schema.key.is_some())
}

/// A record of a JSON request. `api::v1::NewRecord` cannot tell a JSON string from text.
#[derive(Serialize)]
pub(super) struct JsonRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<Format>,
    headers: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    /// Marks a record from a read, whose timestamp is taken even if it looks like seconds. The input has been checked
    /// already.
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
}

impl JsonRecord {
    pub(super) fn of(record: &Record, partition: Option<u32>) -> Result<Self, serde_json::Error> {
        let text = record.value.as_deref().map(String::from_utf8_lossy);
        let (value, format) = match (record.format, text) {
            (Format::Binary, Some(_)) => (None, None),
            (Format::Json, Some(json)) => (Some(serde_json::from_str(&json)?), Some(Format::Json)),
            (_, text) => (Some(serde_json::value::to_raw_value(&text)?), None),
        };
        // `value` loses the white space around JSON.
        let is_padded = |bytes: &[u8]| format.is_some() && bytes.trim_ascii().len() < bytes.len();
        let binary = record
            .value
            .as_ref()
            .filter(|bytes| value.is_none() || is_padded(bytes));
        let headers = record.headers.iter().map(|(name, value)| {
            let value = STANDARD.encode(value);
            (format!("{name};base64"), format!("base64:{value}"))
        });
        let looks_like_seconds = record.timestamp.is_some_and(|it| check_millis(it).is_err());
        Ok(Self {
            key_base64: record.key.as_ref().map(|key| STANDARD.encode(key)),
            value,
            value_base64: binary.map(|value| STANDARD.encode(value)),
            format,
            headers: headers.collect(),
            timestamp: record.timestamp.map(|time| time.0),
            partition,
            offset: looks_like_seconds.then_some(0),
        })
    }
}

/// Produces the records of `batch`.
pub(super) async fn produce(
    client: Client,
    topic: &TopicName,
    batch: &Batch,
    mut options: ProduceOptions,
) -> Result<ProducedBatches, ClientError> {
    let malformed = |source| ClientError::Batch {
        offset: batch.header.base_offset,
        source,
    };
    let mut records = Vec::new();
    for record in batch.unpack().map_err(malformed)?.records() {
        let stored = record.map_err(malformed)?;
        let headers = stored.headers();
        let record = Record {
            key: stored.key.map(Bytes::copy_from_slice),
            value: stored.value.map(Bytes::copy_from_slice),
            format: stored.format,
            headers: Vec::from_iter(
                headers.map(|(name, value)| (name.to_owned(), Bytes::copy_from_slice(value))),
            ),
            timestamp: Some(stored.timestamp),
        };
        records.push(JsonRecord::of(&record, None)?);
    }
    options.partition.take_if(|named| named.0 == CHOSEN_BY_NODE);
    let body = serde_json::to_vec(&records)?;
    let produced = client.produce_json(topic, body.into(), &options).await?;
    Ok(as_batches(&produced.records, produced.durability))
}

/// Reports each record as a batch of its own.
pub(super) fn as_batches(positions: &[Position], durability: Ack) -> ProducedBatches {
    let batches = positions.iter().map(|at| BatchPosition {
        partition: at.partition,
        base_offset: at.offset,
        count: 1,
        append_time: at.timestamp,
    });
    ProducedBatches {
        batches: batches.collect(),
        durability,
    }
}
