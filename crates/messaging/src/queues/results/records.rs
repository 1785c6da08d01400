//! The records in which a queue's topic of results holds the progress and the results of its jobs. Pure.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use pilgrimage_api::v1::{JobId, RESULTS_SUFFIX};
use pilgrimage_core::record::{Format, Record};
use pilgrimage_core::types::{GroupName, InvalidName, Timestamp, TopicName};
use pilgrimage_engine::queue::Token;

const GENERATION: &str = "job-generation";
const ATTEMPT: &str = "job-attempt";
/// Results that were stored below cluster level 9 lack these three.
const KEY: &str = "job-key";
const KEY_BASE64: &str = "job-key-base64";
const STARTED: &str = "job-started";
/// From cluster level 10, why a job is done without a result. The record's value is then null.
const ERROR: &str = "job-result-error";

pub(super) fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    str::from_utf8(&record.headers.iter().find(|it| it.0 == name)?.1).ok()
}

/// The topic of a queue's progress and results.
pub fn results_topic(queue: &GroupName) -> Result<TopicName, InvalidName> {
    TopicName::try_from(format!("{queue}{RESULTS_SUFFIX}"))
}

pub(crate) fn progress_key(id: &JobId) -> Bytes {
    id.to_string().into()
}

pub(crate) fn result_key(id: &JobId) -> Bytes {
    format!("{id}/result").into()
}

/// The idempotency key of the transaction that stored a result at cluster level 8. One of those may still be unfinished, and
/// the key lets a coordinator tell that from the job's position.
pub(crate) fn transaction_key(token: Token) -> String {
    format!("job-result/{}", token.without_attempt())
}

/// One delivery of a job. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Delivery {
    pub(crate) generation: u64,
    pub(crate) attempt: u32,
}

impl Delivery {
    pub(crate) fn of(token: Token) -> Self {
        Self {
            generation: token.generation(),
            attempt: token.attempt(),
        }
    }

    /// The one that has written this record. None if it was written as an ordinary record.
    pub(crate) fn that_wrote(record: &Record) -> Option<Self> {
        Some(Self {
            generation: header(record, GENERATION)?.parse().ok()?,
            attempt: header(record, ATTEMPT)?.parse().ok()?,
        })
    }

    pub(crate) fn record(self, key: Bytes, json: Bytes) -> Record {
        Record {
            key: Some(key),
            value: Some(json),
            format: Format::Json,
            headers: vec![
                (GENERATION.into(), self.generation.to_string().into()),
                (ATTEMPT.into(), self.attempt.to_string().into()),
            ],
            timestamp: None,
        }
    }
}

/// A job's key as it is shown, which is in one of the two forms at most.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ShownKey {
    pub(crate) text: Option<String>,
    pub(crate) base64: Option<String>,
}

impl ShownKey {
    pub(crate) fn new(key: Option<&[u8]>) -> Self {
        let text = key.and_then(|it| str::from_utf8(it).ok());
        Self {
            text: text.map(str::to_owned),
            base64: key.filter(|_| text.is_none()).map(|it| STANDARD.encode(it)),
        }
    }

    pub(crate) fn of_result(result: &Record) -> Self {
        let [text, base64] = [KEY, KEY_BASE64].map(|it| header(result, it).map(str::to_owned));
        Self { text, base64 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.text.iter().chain(&self.base64).map(String::len).sum()
    }
}

/// Adds what a result must tell once its job's record and lock are gone.
pub(crate) fn add_origin(result: &mut Record, key: &ShownKey, started: Option<Timestamp>) {
    let values = [
        key.text.clone(),
        key.base64.clone(),
        started.map(|it| it.0.to_string()),
    ];
    for (name, value) in [KEY, KEY_BASE64, STARTED].into_iter().zip(values) {
        result
            .headers
            .extend(value.map(|it| (name.into(), it.into())));
    }
}

pub(crate) fn add_error(result: &mut Record, error: Option<&str>) {
    let header = error.map(|it| (ERROR.into(), it.to_owned().into()));
    result.headers.extend(header);
}

pub(crate) fn error_of(result: &Record) -> Option<String> {
    header(result, ERROR).map(str::to_owned)
}

pub(crate) fn started_at(result: &Record) -> Option<Timestamp> {
    header(result, STARTED)?.parse().ok().map(Timestamp)
}

/// The value of a record as JSON on one line, which an event needs. One that is no JSON becomes a string.
pub(crate) fn value_of(record: &Record) -> Option<Box<RawValue>> {
    on_one_line(&String::from_utf8_lossy(record.value.as_ref()?))
}

pub(crate) fn on_one_line(text: &str) -> Option<Box<RawValue>> {
    match serde_json::from_str::<&RawValue>(text) {
        Ok(json) if !text.contains(['\r', '\n']) => Some(json.to_owned()),
        // Valid JSON has line breaks only between its tokens.
        Ok(json) => RawValue::from_string(json.get().replace(['\r', '\n'], " ")).ok(),
        Err(_) => serde_json::value::to_raw_value(text).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_json_on_one_line() {
        let shown = |text: &str| value_of(&Record::text(text)).unwrap().get().to_owned();
        assert_eq!(
            shown("{\r\n\"a\": \"x\\ny\", \"b\": 1.50}\n"),
            r#"{  "a": "x\ny", "b": 1.50}"#
        );
        assert_eq!(shown("not\nJSON"), r#""not\nJSON""#);
        assert!(value_of(&Record::tombstone("key")).is_none());
    }
}
