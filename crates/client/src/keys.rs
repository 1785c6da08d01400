//! Looks up keys in compacted topics.

use reqwest::Method;

use super::{Client, ClientError, RawRecord};
use pilgrimage_api::v1::{HEADER_OFFSET, HEADER_PARTITION};
use pilgrimage_core::types::{Code, Offset, Partition, TopicName};

/// The latest record of a key. Returned by [`Client::latest_value`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LatestValue {
    /// Its partition.
    pub partition: Partition,
    /// Its offset.
    pub offset: Offset,
    /// Its value, content type and time.
    pub record: RawRecord,
}

/// Percent-encodes a key, which may be any bytes.
pub(super) fn query_value(key: &[u8]) -> String {
    let mut text = String::new();
    for &byte in key {
        match byte.is_ascii_alphanumeric() || b"._-/:".contains(&byte) {
            true => text.push(byte.into()),
            false => text.push_str(&format!("%{byte:02X}")),
        }
    }
    text
}

impl Client {
    /// The latest committed value of a key in a compacted topic, byte for byte unless the client is
    /// [decoding](Self::with_decoding). None if the key has no record or was deleted. With `partition`, only that
    /// one is searched.
    ///
    /// # Errors
    /// `topic_not_found`; `invalid_request` if the topic is not compacted; any [`ClientError`].
    pub async fn latest_value(
        &self,
        topic: &TopicName,
        key: impl AsRef<[u8]>,
        partition: Option<Partition>,
    ) -> Result<Option<LatestValue>, ClientError> {
        // In the query, because URL parsers remove the path segments `.` and `..`.
        let mut path = format!("/v1/topics/{topic}/keys?key={}", query_value(key.as_ref()));
        if let Some(partition) = partition {
            path.push_str(&format!("&partition={partition}"));
        }
        let (record, headers) = match self.raw_record(self.request(Method::GET, &path)).await {
            Err(error) if error.code() == Some(Code::RecordNotFound) => return Ok(None),
            found => found?,
        };
        let text = |name| headers.get(name)?.to_str().ok();
        let partition = text(HEADER_PARTITION).and_then(|text| text.parse().ok());
        let offset = text(HEADER_OFFSET).and_then(|text| text.parse().ok());
        let Some((partition, offset)) = partition.zip(offset) else {
            return Err(super::unexpected(&path, 200, b"no offset in the response"));
        };
        Ok(Some(LatestValue {
            partition: Partition(partition),
            offset: Offset(offset),
            record,
        }))
    }
}
