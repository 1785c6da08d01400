//! Reading pages and single records.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{Call, Client, ClientError, Next, Start};
use pilgrimage_api::v1::{
    DecodedPage, HEADER_KEY, HEADER_TIMESTAMP, HEADER_VALUES, RecordPage, compact,
};
use pilgrimage_core::types::{Offset, Partition, ReadReplica, Timestamp, TopicName};

/// Most bytes of plain, percent-encoded positions in a URL. nginx allows a request line of 8 KiB by default.
const PLAIN_POSITIONS_BYTES: usize = 6 * 1024;

/// The query parameters with positions. The short form is used only where it is needed, because people
/// cannot read it.
fn positions(from: &Start, min_offset: Option<&Next>) -> Vec<(&'static str, String)> {
    let mut query = vec![("from", from.to_string())];
    query.extend(min_offset.map(|seen| ("min_offset", seen.to_string())));
    let encoded = query
        .iter()
        .map(|(_, text)| text.len() + 2 * text.matches([':', ',', '@']).count());
    if PLAIN_POSITIONS_BYTES < encoded.sum::<usize>() {
        for (_, text) in &mut query {
            *text = compact::shorten(text).into_owned();
        }
    }
    query
}

/// What to read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Read {
    /// Where to begin.
    pub from: Start,
    /// Which copy is read. A page that the node's own copy has not come to yet is asked of the leader.
    pub replica: ReadReplica,
    /// Only a copy is read that has come so far: no node then shows less than another has shown.
    pub min_offset: Option<Next>,
    /// Most records of a page.
    pub limit: Option<usize>,
    /// Most bytes of a page; one record comes whole whatever its size.
    pub max_bytes: Option<usize>,
    /// How long the node waits for a record when there is none.
    pub wait: Duration,
    /// Only records with this key.
    pub key: Option<String>,
    /// Only records with all of these headers. A name or value cannot contain a line feed.
    pub headers: Vec<(String, String)>,
    /// Only records whose JSON value has these values at these JSON pointers.
    ///
    /// A [`Value`](serde_json::Value) holds integers of up to 64 bits exactly and every other number as a
    /// float. For those, use [`Client::read_matching`] or [`Follow::matching`](super::Follow::matching).
    pub json: Vec<(String, serde_json::Value)>,
}

impl Read {
    pub(super) fn apply(
        &self,
        request: RequestBuilder,
        from: &Start,
        raw_json: &[(String, Box<RawValue>)],
    ) -> RequestBuilder {
        let mut query = positions(from, self.min_offset.as_ref());
        if self.replica == ReadReplica::Local {
            query.push(("replica", "local".to_owned()));
        }
        if let Some(limit) = self.limit {
            query.push(("limit", limit.to_string()));
        }
        if let Some(bytes) = self.max_bytes {
            query.push(("max_bytes", bytes.to_string()));
        }
        if !self.wait.is_zero() {
            query.push(("wait", format!("{}ms", self.wait.as_millis())));
        }
        if let Some(key) = &self.key {
            query.push(("key", key.clone()));
        }
        // One for each line.
        let headers = self.headers.iter();
        let headers: Vec<_> = headers
            .map(|(name, value)| format!("{name}:{value}"))
            .collect();
        let json = self.json.iter();
        let json = json.map(|(pointer, value)| (pointer, value.to_string()));
        // A line break would end the condition; in JSON it is only white space.
        let raw_json = raw_json.iter();
        let raw_json = raw_json.map(|(pointer, value)| (pointer, value.get().replace('\n', " ")));
        let json: Vec<_> = json
            .chain(raw_json)
            .map(|(pointer, value)| format!("{pointer}:{value}"))
            .collect();
        for (name, all) in [("header", headers), ("json", json)] {
            if !all.is_empty() {
                query.push((name, all.join("\n")));
            }
        }
        request.query(&query)
    }
}

/// One record's value as it stands in the log, with what the answer's headers say of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawRecord {
    /// The value.
    pub value: Bytes,
    /// What the producer said the value is.
    pub content_type: Option<String>,
    /// The key, if it is plain visible ASCII.
    pub key: Option<String>,
    /// The record's time.
    pub timestamp: Option<Timestamp>,
}

pub(super) fn path(topic: &TopicName, partition: Option<Partition>) -> String {
    match partition {
        Some(partition) => format!("/v1/topics/{topic}/partitions/{partition}/records"),
        None => format!("/v1/topics/{topic}/records"),
    }
}

impl Client {
    /// A client whose reads, polls and acquires return enough to restore every value byte for byte.
    ///
    /// By default, the JSON value `"a"` looks like the text `a`, the JSON value `null` looks like a
    /// tombstone, and white space around a JSON value is lost. With this client, such a record has both
    /// `value` and the stored text in `value_base64`.
    #[must_use]
    pub fn with_exact_values(mut self) -> Self {
        self.exact_values = true;
        self
    }

    /// A client whose pages also have the copies that a redrive has appended for one queue or subscription.
    #[must_use]
    pub fn with_redriven(mut self) -> Self {
        self.shows_redriven = true;
        self
    }

    pub(super) fn with_value_options(&self, request: RequestBuilder) -> RequestBuilder {
        let request = self.coding.on_read(request);
        match self.exact_values {
            true => request.header(HEADER_VALUES, "exact"),
            false => request,
        }
    }

    /// A page of records of one partition, or of all.
    ///
    /// # Errors
    /// `topic_not_found`, `offset_trimmed`, `offset_out_of_range`; any [`ClientError`].
    pub async fn read(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        read: &Read,
    ) -> Result<RecordPage, ClientError> {
        self.read_matching(topic, partition, read, &[]).await
    }

    /// As [`read`](Self::read), with more conditions like those of [`Read::json`]. Each is a JSON pointer
    /// and a JSON text, whose numbers keep every digit.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn read_matching(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        read: &Read,
        json: &[(String, Box<RawValue>)],
    ) -> Result<RecordPage, ClientError> {
        self.read_page(topic, partition, read, json).await
    }

    /// As [`read_matching`](Self::read_matching) of a client [with decoding](Self::with_decoding), and with the
    /// schema ids of the records.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn read_decoded(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        read: &Read,
        json: &[(String, Box<RawValue>)],
    ) -> Result<DecodedPage, ClientError> {
        let decoding = self.clone().with_decoding();
        decoding.read_page(topic, partition, read, json).await
    }

    async fn read_page<T: DeserializeOwned>(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        read: &Read,
        json: &[(String, Box<RawValue>)],
    ) -> Result<T, ClientError> {
        let call = |read: &Read| {
            self.request(Method::GET, &path(topic, partition))
                .with(|request| {
                    read.apply(self.with_value_options(request), &read.from, json)
                        .header(ACCEPT, "application/json")
                })
                .with(|request| match self.shows_redriven {
                    true => request.query(&[("redriven", true)]),
                    false => request,
                })
                .waiting(read.wait)
        };
        let asked = call(read);
        let what = asked.what.clone();
        let (status, body) = asked.answer().await?;
        if status != StatusCode::NO_CONTENT {
            return super::parse(&what, status, &body);
        }
        let of_leader = Read {
            replica: ReadReplica::Leader,
            wait: Duration::ZERO,
            ..read.clone()
        };
        call(&of_leader).json().await
    }

    /// One record's value, byte for byte unless the client is [decoding](Self::with_decoding).
    ///
    /// # Errors
    /// `record_not_found`, `offset_trimmed`; any [`ClientError`].
    pub async fn record(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<RawRecord, ClientError> {
        let path = format!("{}/{offset}", path(topic, Some(partition)));
        Ok(self.raw_record(self.request(Method::GET, &path)).await?.0)
    }

    /// Sends a request for one value. Returns the record and all headers of the response.
    pub(super) async fn raw_record(
        &self,
        call: Call<'_>,
    ) -> Result<(RawRecord, HeaderMap), ClientError> {
        let call = call
            .with(|request| self.coding.on_read(request))
            .with(|request| request.header(ACCEPT, "application/octet-stream"));
        let (what, base, timeout) = (call.what.clone(), self.url(), call.timeout);
        let response = call.send().await?;
        let text =
            |headers: &HeaderMap, name: &str| Some(headers.get(name)?.to_str().ok()?.to_owned());
        let headers = response.headers().clone();
        let content_type = text(&headers, CONTENT_TYPE.as_str());
        let key = text(&headers, HEADER_KEY);
        let timestamp = text(&headers, HEADER_TIMESTAMP)
            .and_then(|ms| ms.parse().ok())
            .map(Timestamp);
        let value = super::collect(response, super::ANSWER_BYTES_MAX, &what, base, timeout).await?;
        let record = RawRecord {
            value,
            content_type,
            key,
            timestamp,
        };
        Ok((record, headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_position_that_is_too_long_for_a_proxy_is_shortened() {
        for (partitions, is_short) in [(300, false), (1_000, true)] {
            let entries: Vec<_> = (0..partitions).map(|p| format!("{p}:17@1")).collect();
            let plain = entries.join(",");
            let query = positions(&plain.parse().unwrap(), None);
            let sent = &query[0].1;
            assert_eq!(sent.starts_with("z."), is_short);
            assert_eq!(compact::expand(sent), plain);
        }
    }
}
