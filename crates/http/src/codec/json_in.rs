//! Parses the records of a JSON body.

use std::cell::Cell;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::growth::Keep;
use crate::error::ApiError;
use pilgrimage_api::v1::ProducerStamp;
use pilgrimage_api::v1::parse::{self, Addressed, WireRecord, plain};
use pilgrimage_core::record::{Format, Record, well_formed_json};
use pilgrimage_core::types::{Code, limits};

/// Takes the one record that `line`, a slice of itself, consists of.
pub(crate) fn record_of_line(line: &Bytes) -> Result<Addressed, ApiError> {
    parse::record_of_line(line).map_err(|why| ApiError::new(Code::InvalidBody, why))
}

/// The record whose value is the JSON text of `line`.
pub(crate) fn value_of_line(line: &Bytes) -> Result<Addressed, ApiError> {
    let line = &well_formed_json(line.clone());
    let invalid = |why| ApiError::new(Code::InvalidBody, format!("the line is not JSON: {why}"));
    let value: &RawValue = serde_json::from_slice(line).map_err(|error| invalid(plain(&error)))?;
    let record = Record {
        value: Some(parse::slice_of(line, value.get())),
        format: Format::Json,
        ..Record::default()
    };
    Ok((None, record))
}

/// The records of a request, and where they stand among all that their producer sends.
pub(crate) type Asked = (Vec<Addressed>, Option<ProducerStamp>);

/// Takes a `{"records": [...]}` body apart. `raw` has its [raw values](super::raw_values).
pub(crate) fn records_of(body: &Bytes, raw: &[Bytes], keep: Keep<'_>) -> Result<Asked, ApiError> {
    match std::str::from_utf8(body) {
        // Validating the whole body at once is faster than validating each of its strings.
        Ok(text) => parse_request(body, raw, keep, serde_json::Deserializer::from_str(text)),
        // This one's error says where the invalid bytes are.
        Err(_) => parse_request(body, raw, keep, serde_json::Deserializer::from_slice(body)),
    }
}

fn parse_request<'b>(
    body: &'b Bytes,
    raw: &[Bytes],
    keep: Keep<'_>,
    mut from: serde_json::Deserializer<impl serde_json::de::Read<'b>>,
) -> Result<Asked, ApiError> {
    let at = &Cell::new(None);
    // A body that is cut short is not the fault of a record.
    let refused = |error: serde_json::Error| {
        not_json(&error).with_record(at.get().filter(|_| !error.is_eof()))
    };
    let records = Request {
        body,
        raw,
        at,
        keep,
    }
    .deserialize(&mut from)
    .map_err(refused)?;
    from.end().map_err(|error| not_json(&error))?;
    Ok(records)
}

/// Takes the record that stands at `index` of such a body; `text` is all of it and nothing else.
pub(crate) fn record_at(index: usize, text: &Bytes) -> Result<Addressed, ApiError> {
    let refused = |why: String| {
        ApiError::new(Code::InvalidBody, format!("invalid request body: {why}"))
            .with_record(Some(index))
    };
    if index == limits::JSON_RECORDS {
        return Err(refused(too_many_for_json()));
    }
    let wire = serde_json::from_slice::<WireRecord<'_>>(text).map_err(|error| plain(&error));
    let record = wire.and_then(|wire| wire.into_record(text));
    record.map_err(|why| refused(format!("record {index}: {why}")))
}

fn too_many_for_json() -> String {
    format!("{}; send more as application/x-ndjson", too_many())
}

pub(crate) fn not_json(error: &serde_json::Error) -> ApiError {
    ApiError::new(
        Code::InvalidBody,
        format!("invalid request body: {}", plain(error)),
    )
}

struct Request<'b> {
    body: &'b Bytes,
    raw: &'b [Bytes],
    /// The index of the record that is being parsed.
    at: &'b Cell<Option<usize>>,
    keep: Keep<'b>,
}

impl<'de> DeserializeSeed<'de> for Request<'_> {
    type Value = Asked;
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Request<'_> {
    type Value = Asked;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object with the field \"records\", or a list of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        Ok((Records(self).visit_seq(seq)?, None))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut records, mut producer) = (None, None);
        while let Some(field) = map.next_key::<String>()? {
            match field.as_str() {
                "records" if records.is_some() => {
                    return Err(de::Error::duplicate_field("records"));
                }
                "records" => {
                    let (body, raw, at, keep) = (self.body, self.raw, self.at, &mut *self.keep);
                    let request = Request {
                        body,
                        raw,
                        at,
                        keep,
                    };
                    records = Some(map.next_value_seed(Records(request))?);
                }
                "producer" if producer.is_some() => {
                    return Err(de::Error::duplicate_field("producer"));
                }
                "producer" => producer = Some(map.next_value()?),
                _ => return Err(de::Error::unknown_field(&field, &["records", "producer"])),
            }
        }
        let records = records.ok_or_else(|| de::Error::missing_field("records"))?;
        Ok((records, producer))
    }
}

/// Records that are looked at later, where they stand in the body; no more than a request may have.
#[derive(Default)]
pub(crate) struct Listed<'a>(pub(crate) Vec<&'a RawValue>);

impl<'de: 'a, 'a> Deserialize<'de> for Listed<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct List;
        impl<'de> Visitor<'de> for List {
            type Value = Vec<&'de RawValue>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a list of records")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                let mut records = Vec::new();
                while let Some(record) = seq.next_element()? {
                    if records.len() == limits::JSON_RECORDS {
                        return Err(de::Error::custom(too_many()));
                    }
                    records.push(record);
                }
                Ok(records)
            }
        }
        from.deserialize_seq(List).map(Self)
    }
}

/// Why a list of records is refused.
pub(crate) fn too_many() -> String {
    format!(
        "a request may have at most {} records",
        limits::JSON_RECORDS
    )
}

struct Records<'b>(Request<'b>);

impl<'de> DeserializeSeed<'de> for Records<'_> {
    type Value = Vec<Addressed>;
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Records<'_> {
    type Value = Vec<Addressed>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let (
            Request {
                body,
                raw,
                at,
                keep,
            },
            mut records,
        ) = (self.0, Vec::new());
        let (mut index, mut unused) = (0, raw.iter().enumerate().peekable());
        at.set(Some(0));
        while let Some(wire) = seq.next_element::<WireRecord<'de>>()? {
            if index == limits::JSON_RECORDS {
                return Err(de::Error::custom(too_many_for_json()));
            }
            // Each raw value is taken once, so the records are no larger than the body.
            let record = wire.into_record_with(body, &mut |json| {
                let next = unused.next_if(|(number, _)| json.parse::<usize>() == Ok(*number));
                next.map(|(_, value)| value.clone())
            });
            let record =
                record.map_err(|why| de::Error::custom(format_args!("record {index}: {why}")))?;
            if keep(&record.1) {
                records.push(record);
            }
            index += 1;
            at.set(Some(index));
        }
        at.set(None);
        if let Some((number, _)) = unused.next() {
            return Err(de::Error::custom(format_args!(
                "raw value {number} is not the value_base64 of a record"
            )));
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::check_json;
    use pilgrimage_core::types::{Partition, Timestamp};

    fn records(json: &str) -> Result<Vec<Addressed>, ApiError> {
        records_of(&Bytes::copy_from_slice(json.as_bytes()), &[], &mut |_| true)
            .map(|(records, _)| records)
    }

    fn record(value: Option<&'static str>, format: Format) -> Record {
        Record {
            value: value.map(Bytes::from),
            format,
            ..Record::default()
        }
    }

    #[test]
    fn every_kind_of_value_is_kept_as_what_it_is() {
        let got = records(
            r#"{"records":[{"value":"plain"},{"value":"\u00e9\n\ud83d\ude00"},{"value":null},
               {"value": {"b" : [1.0e5, "\ud83d\ude00"],  "a":18446744073709551616} },{"value":7},
               {"value_base64":"AP8=","key":"k","partition":3,"timestamp":17,"headers":{"a":["1","2"],"b":"x"}},
               {"key_base64":"AP8=","value":true,"headers":[["z","1"],["a","2"],["z","3"]]}]}"#,
        )
        .unwrap();
        let wanted = [
            (None, record(Some("plain"), Format::Text)),
            (None, record(Some("é\n😀"), Format::Text)),
            (None, record(None, Format::Binary)),
            (
                None,
                record(
                    Some(r#"{"b" : [1.0e5, "\ud83d\ude00"],  "a":18446744073709551616}"#),
                    Format::Json,
                ),
            ),
            (None, record(Some("7"), Format::Json)),
            (
                Some(Partition(3)),
                Record {
                    timestamp: Some(Timestamp(17)),
                    ..Record::binary(&b"\0\xff"[..])
                        .with_key("k")
                        .with_header("a", "1")
                        .with_header("a", "2")
                        .with_header("b", "x")
                },
            ),
            (
                None,
                record(Some("true"), Format::Json)
                    .with_key(&b"\0\xff"[..])
                    .with_header("z", "1")
                    .with_header("a", "2")
                    .with_header("z", "3"),
            ),
        ];
        assert_eq!(got, wanted);
    }

    #[test]
    fn markers_restore_the_stored_json_unless_the_value_was_edited() {
        for (fields, value, format) in [
            (r#""value":"a","format":"json""#, r#""a""#, Format::Json),
            (r#""value":null,"format":"JSON""#, "null", Format::Json),
            (
                r#""value":[ 1],"value_verbatim":"[\n1] ""#,
                "[\n1] ",
                Format::Json,
            ),
            (
                r#""value":[2],"value_verbatim":"[\n1]""#,
                "[2]",
                Format::Json,
            ),
            (
                r#""value":["\" "],"value_verbatim":"[\"\\\"\"]""#,
                r#"["\" "]"#,
                Format::Json,
            ),
            (r#""value":"1","value_verbatim":" 1""#, "1", Format::Text),
        ] {
            let parsed = records(&format!("[{{{fields}}}]")).unwrap();
            assert_eq!(parsed, [(None, record(Some(value), format))], "{fields}");
        }
    }

    #[test]
    fn what_is_not_a_list_of_records_is_refused_as_such() {
        for (json, why) in [
            ("", "EOF"),
            ("7", "an object"),
            ("{}", "missing field `records`"),
            (r#"{"records":[],"records":[]}"#, "duplicate field"),
            (r#"{"records":[],"extra":1}"#, "unknown field `extra`"),
            (r#"{"records":[]}x"#, "trailing"),
            (r#"{"records":[{}]}"#, "record 0: give exactly one of value"),
            (
                r#"{"records":[{"value":1},{"value":1,"value_base64":""}]}"#,
                "record 1: give exactly one",
            ),
            (r#"{"records":[{"value":1,"value":2}]}"#, "duplicate field"),
            (
                r#"{"records":[{"value":1,"role":"admin"}]}"#,
                "unknown field `role`",
            ),
            (
                r#"{"records":[{"value":1,"key":[5]}]}"#,
                "key must be a string",
            ),
            (r#"{"records":[{"value_base64":"!"}]}"#, "not base64"),
            (r#"[{"value":1,"format":"xml"}]"#, "format must be"),
            (r#"[{"value_base64":"","format":"json"}]"#, "needs a value"),
            (r#"[{"value":"\ud800","format":"json"}]"#, "surrogate"),
            (r#"[{"value":12,"value_verbatim":"1 2"}]"#, "contains JSON"),
            (r#"[{"value":1,"value_verbatim":1}]"#, "must be a string"),
            (r#"{"records":[{"value":"\ud800"}]}"#, "not valid text"),
            (r#"{"records":[{"value":["\ud800"]}]}"#, "surrogate"),
            (r#"{"records":[{"value":["\udc00\ud800"]}]}"#, "surrogate"),
            (
                r#"{"records":[{"value":1,"partition":-1}]}"#,
                "invalid value",
            ),
            (
                r#"{"records":[{"value":1,"partition":4294967296}]}"#,
                "invalid value",
            ),
            (
                r#"{"records":[{"value":1,"timestamp":1e999}]}"#,
                "number out of range",
            ),
            (
                r#"{"records":[{"value":1,"timestamp":9223372036854775808}]}"#,
                "invalid value",
            ),
            (
                r#"{"records":[{"value":1,"headers":7}]}"#,
                "an object of strings",
            ),
            (r#"{"records":[{"value":01}]}"#, "invalid number"),
        ] {
            let error = records(json).unwrap_err();
            assert_eq!(error.code(), Code::InvalidBody, "{json}");
            assert!(
                error.problem().detail.contains(why),
                "{json}: {}",
                error.problem().detail
            );
        }
        let not_utf8 = Bytes::from_static(b"{\"records\":[{\"value\":\"\xff\"}]}");
        assert_eq!(
            records_of(&not_utf8, &[], &mut |_| true)
                .unwrap_err()
                .code(),
            Code::InvalidBody
        );
    }

    #[test]
    fn a_client_is_told_of_objects_and_not_of_our_types() {
        let json = r#"{"renew":["one"]}"#;
        let error =
            serde_json::from_str::<pilgrimage_api::v1::AcknowledgeRequest>(json).unwrap_err();
        assert_eq!(
            not_json(&error).problem().detail,
            "invalid request body: invalid type: string \"one\", expected an object at line 1 column 15"
        );
    }

    #[test]
    fn nesting_is_bounded_and_never_overflows_the_stack() {
        let nested = |n: usize| {
            format!(
                r#"{{"records":[{{"value":{}{}}}]}}"#,
                "[".repeat(n),
                "]".repeat(n)
            )
        };
        assert!(records(&nested(limits::JSON_DEPTH)).is_ok());
        for depth in [limits::JSON_DEPTH + 1, 100_000] {
            let error = records(&nested(depth)).unwrap_err();
            assert!(
                error.problem().detail.contains("nested deeper"),
                "{}",
                error.problem().detail
            );
        }
        assert!(records(&"[".repeat(100_000)).is_err());
        assert!(check_json(r#"["]]]", "\"[[", {"a":"\\"}]"#).is_ok());
    }
}
