//! Records, produced and read.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::openapi::{ArrayBuilder, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::ProducerStamp;

/// One record to produce.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecord {
    /// Key as text; `key_base64` for any bytes. Its murmur2 hash chooses the partition, as in Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Key as base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Any JSON: a string is stored as text, `null` is a tombstone, and anything else is stored as JSON
    /// exactly as written. Give exactly one of `value` and `value_base64`.
    #[serde(
        default,
        deserialize_with = "some_raw",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<Box<RawValue>>,
    /// Value as base64; stored as bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Headers: an object of strings (or lists of strings), or a list of `[name, value]` pairs when order
    /// matters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers: Option<Headers>,
    /// Milliseconds since the epoch; absent = time of arrival. Ten digits are refused: they are almost always seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<i64>,
    /// Target partition; absent = chosen by key, or any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
}

/// `null` is a value (the tombstone), absence is not.
fn some_raw<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(from).map(Some)
}

/// Record headers on the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Headers {
    /// `{"name": "value"}`, or `{"name": ["first", "second"]}` where a name repeats.
    Map(BTreeMap<String, HeaderValues>),
    /// `[["name", "value"], ...]` in order.
    #[schema(value_type = Vec<HeaderPair>)]
    Pairs(Vec<(String, String)>),
}

/// The schema of `[name, value]`. That of a tuple has `items: false`, which generators reject.
enum HeaderPair {}

impl PartialSchema for HeaderPair {
    fn schema() -> RefOr<Schema> {
        let pair = ArrayBuilder::new().items(String::schema());
        let pair = pair.description(Some("`[name, value]`"));
        pair.min_items(Some(2)).max_items(Some(2)).into()
    }
}

impl ToSchema for HeaderPair {}

/// One value of a header, or several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum HeaderValues {
    /// One value.
    One(String),
    /// Several values, in order.
    Many(Vec<String>),
}

/// Records to produce.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceRequest {
    /// The records; those of one partition are appended atomically.
    pub records: Vec<NewRecord>,
    /// Producer id and sequence number, for idempotence; all records must be for one partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producer: Option<ProducerStamp>,
}

/// What an acknowledgement guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Ack {
    /// On stable storage (fdatasync) of every in-sync replica.
    Fsync,
    /// In the page cache of every in-sync replica, as the topic's durability specifies.
    Replicated,
    /// At the topic's durability, but on the leader only: `acks=leader`.
    Leader,
    /// Accepted for processing, with no guarantee: `acks=none`.
    None,
}

/// The positions of the records of a produce request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Produced {
    /// One entry per record, in the order of the request; empty with `acks=none`.
    pub records: Vec<Position>,
    /// What this response guarantees.
    pub durability: Ack,
}

/// The position of a published record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Published {
    /// The position; absent with `acks=none`.
    #[serde(flatten)]
    #[schema(value_type = Position)]
    pub position: Option<Position>,
    /// What this response guarantees.
    pub durability: Ack,
}

/// The position of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Position {
    /// Partition.
    pub partition: u32,
    /// Offset within it.
    pub offset: u64,
    /// Time of the record, in milliseconds since the epoch.
    pub timestamp: i64,
}

/// The positions of the batches of a binary produce request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducedBatches {
    /// One entry per batch, in the order of the request; empty with `acks=none`.
    pub batches: Vec<BatchPosition>,
    /// What this response guarantees.
    pub durability: Ack,
}

/// The position of one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BatchPosition {
    /// Partition.
    pub partition: u32,
    /// Offset of its first record.
    pub base_offset: u64,
    /// Number of records.
    pub count: u32,
    /// When the leader appended it, in milliseconds since the epoch.
    pub append_time: i64,
}

/// The response to an NDJSON produce request, sent at the end of the body. With `Accept:
/// application/x-ndjson`, one such line is also sent for each acknowledged chunk while the body is still
/// arriving. On an error, a problem document says how many lines were acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamAck {
    /// Number of acknowledged lines, counted from the start of the body.
    pub acknowledged: u64,
    /// Position of the last acknowledged record of each partition in this chunk.
    pub positions: Vec<Position>,
    /// What this line guarantees.
    pub durability: Ack,
    /// Whether the body has ended and everything in it is acknowledged.
    pub done: bool,
    /// With `dead_letter`, the number of acknowledged lines that are stored in that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub dead_lettered: Option<u64>,
}

/// A record that was read.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Record {
    /// Partition.
    pub partition: u32,
    /// Offset within it.
    pub offset: u64,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Key, when it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Key as base64, when it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// A JSON value as JSON, text as a string, and a tombstone as `null`.
    #[serde(
        default,
        deserialize_with = "some_raw",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<Box<RawValue>>,
    /// A binary value, as base64. With `Pilgrimage-Values: exact`, also the stored text of a JSON `value`
    /// that is a string or `null`, or has white space around it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// `[name, value]` pairs in order; absent when there are none. A value that is not UTF-8 is
    /// given as `base64:...` under the name with `;base64` appended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<HeaderPair>)]
    pub headers: Vec<(String, String)>,
}

/// Fields that stand beside those of a record.
pub(super) trait Beside: Default {
    /// Takes the value of the field `name`; false if it is none of these.
    fn take<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        fields: &mut A,
    ) -> Result<bool, A::Error>;
}

/// Reads a record and what stands beside its fields. Not with `flatten`, through which values do not
/// come as they were written.
pub(super) fn beside_record<'de, D, T>(from: D) -> Result<(T, Record), D::Error>
where
    D: serde::Deserializer<'de>,
    T: Beside,
{
    from.deserialize_map(BesideRecord(PhantomData))
}

struct BesideRecord<T>(PhantomData<T>);

/// The name of a field, not copied where that can be: there are eight of them in each record.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, T: Beside> Visitor<'de> for BesideRecord<T> {
    type Value = (T, Record);

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a record")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let (mut partition, mut offset, mut timestamp) = (None, None, None);
        let (mut key, mut key_base64, mut value_base64) = (None, None, None);
        let (mut value, mut headers, mut beside) = (None, Vec::new(), T::default());
        while let Some(Name(name)) = fields.next_key()? {
            match &*name {
                "partition" => partition = Some(fields.next_value()?),
                "offset" => offset = Some(fields.next_value()?),
                "timestamp" => timestamp = Some(fields.next_value()?),
                "key" => key = fields.next_value()?,
                "key_base64" => key_base64 = fields.next_value()?,
                "value" => value = Some(fields.next_value::<Box<RawValue>>()?),
                "value_base64" => value_base64 = fields.next_value()?,
                "headers" => headers = fields.next_value()?,
                other => {
                    if !beside.take(other, &mut fields)? {
                        fields.next_value::<IgnoredAny>()?;
                    }
                }
            }
        }
        let lacks = <A::Error as serde::de::Error>::missing_field;
        let record = Record {
            partition: partition.ok_or_else(|| lacks("partition"))?,
            offset: offset.ok_or_else(|| lacks("offset"))?,
            timestamp: timestamp.ok_or_else(|| lacks("timestamp"))?,
            key,
            key_base64,
            value,
            value_base64,
            headers,
        };
        Ok((beside, record))
    }
}

/// Offsets that were deleted before the reader came to them. They may have had records that match its filters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Gap {
    /// The index of the partition.
    pub partition: u32,
    /// The first offset that was skipped.
    pub from: u64,
    /// The offset at which the read continued.
    pub to: u64,
}

/// A page of records.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecordPage {
    /// In offset order within each partition.
    pub records: Vec<Record>,
    /// Send this as `from` to continue: an offset for one partition, `0:17,1:4` for several.
    pub next: String,
    /// The high watermark: an offset for one partition, the sum over all partitions for a topic.
    pub high_watermark: u64,
    /// With `trimmed=skip`, the deleted offsets that were skipped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}
