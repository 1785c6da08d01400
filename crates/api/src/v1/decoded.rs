//! Records that were read with `decode=true`.

use serde::de::MapAccess;
use serde::{Deserialize, Deserializer, Serialize};

use super::records::{Beside, Record, beside_record};

/// Response header of a raw read: the schema that decoded the value.
pub const HEADER_SCHEMA_ID: &str = "pilgrimage-schema-id";

/// A record with the ids of the schemas that decoded it.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DecodedRecord {
    /// The record. A decoded value is JSON, and a decoded key is JSON as text.
    #[serde(flatten)]
    pub record: Record,
    /// The schema of the value; none if the value is as it was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<u32>,
    /// The schema of the key; none if the key is as it was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_schema_id: Option<u32>,
}

#[derive(Default)]
struct SchemaIds {
    value: Option<u32>,
    key: Option<u32>,
}

impl Beside for SchemaIds {
    fn take<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        fields: &mut A,
    ) -> Result<bool, A::Error> {
        match name {
            "schema_id" => self.value = fields.next_value()?,
            "key_schema_id" => self.key = fields.next_value()?,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl<'de> Deserialize<'de> for DecodedRecord {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (ids, record): (SchemaIds, _) = beside_record(from)?;
        Ok(Self {
            record,
            schema_id: ids.value,
            key_schema_id: ids.key,
        })
    }
}

/// A [`RecordPage`](super::RecordPage) of decoded records.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DecodedPage {
    /// In offset order within each partition.
    pub records: Vec<DecodedRecord>,
    /// The position at which the next page starts.
    pub next: String,
    /// The end of what readers can see.
    pub high_watermark: u64,
}
