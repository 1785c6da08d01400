//! The JSON that a schema makes of a record.

use bytes::Bytes;

use pilgrimage_core::record::{Format, Record};
use pilgrimage_schema::wire;

/// What was decoded of a record: the schema id and the JSON of each part.
#[derive(Debug, Default)]
pub struct Decoded {
    pub key: Option<(u32, String)>,
    pub value: Option<(u32, String)>,
}

impl Decoded {
    /// Whether a header held the prefix of a decoded part. Sent back with the JSON, it would claim to be a payload.
    pub fn replaces_header(&self, name: &str) -> bool {
        (self.key.is_some() && name == wire::KEY_HEADER)
            || (self.value.is_some() && name == wire::VALUE_HEADER)
    }

    /// Puts the JSON in place of what it was decoded from.
    pub fn apply_to(&self, record: &mut Record) {
        let bytes = |json: &String| Some(Bytes::from(json.clone()));
        if let Some((_, json)) = &self.key {
            record.key = bytes(json);
        }
        if let Some((_, json)) = &self.value {
            (record.value, record.format) = (bytes(json), Format::Json);
        }
        let headers = &mut record.headers;
        headers.retain(|(name, _)| !self.replaces_header(name));
    }
}
