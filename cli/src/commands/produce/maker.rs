//! Records out of lines and values.

use bytes::Bytes;
use pilgrimage::api::v1::record_of_line;
use pilgrimage::record::{Format, InvalidRecord, Record, partition_for_key, well_formed_json};

use super::InputFormat;
use super::encoded::CHOSEN_BY_NODE;
use super::split::check_json;
use crate::failure::Failure;
use crate::input::at_line;
use crate::output::json;

/// Makes records out of input.
#[derive(Debug)]
pub(super) struct Maker {
    pub(super) partitions: u32,
    pub(super) max_record_bytes: u32,
    pub(super) sticky: u32,
    pub(super) partition: Option<u32>,
    pub(super) key: Option<Bytes>,
    pub(super) key_field: Option<String>,
    pub(super) separator: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Bytes)>,
    pub(super) format: InputFormat,
    /// The node chooses the partitions of keys, as it must if it encodes or converts them.
    pub(super) node_places_keys: bool,
    pub(super) is_compacted: bool,
}

impl Maker {
    pub(super) fn record(
        &self,
        line: impl Into<Bytes>,
        number: u64,
    ) -> Result<(u32, Record), Failure> {
        let mut value: Bytes = line.into();
        if self.format == InputFormat::Ndjson {
            let (partition, record) = record_of_line(&value).map_err(|why| {
                at_line(number, why).hint(
                    "--format ndjson takes records such as {\"value\":1}; for bare values, use --format json or json-array",
                )
            })?;
            // A record from a read has the partition of its source, where lookups and tombstones may not look.
            let is_copy = || {
                json::members(&value).is_ok_and(|all| {
                    all.get("offset")
                        .is_some_and(|offset| offset.get() != "null")
                })
            };
            let partition = partition.filter(|_| !(self.is_compacted && is_copy()));
            return self.place(record, partition.map(|partition| partition.0), number);
        }
        let mut key = self.key.clone();
        if let Some(separator) = &self.separator {
            let at = value
                .windows(separator.len())
                .position(|part| part == separator.as_slice());
            let Some(at) = at else {
                let separator = String::from_utf8_lossy(separator).into_owned();
                return Err(Failure::failed(format!(
                    "line {number} has no key separator {separator:?}"
                )));
            };
            key = Some(value.split_to(at));
            value = value.slice(separator.len()..);
        }
        let format = match self.format {
            InputFormat::Json => {
                check_json(&value, number)?;
                Format::Json
            }
            InputFormat::JsonArray | InputFormat::Csv => Format::Json,
            _ if std::str::from_utf8(&value).is_ok() => Format::Text,
            _ => Format::Binary,
        };
        if format == Format::Json {
            value = well_formed_json(value);
        }
        if let Some(name) = &self.key_field {
            let object = well_formed_json(value.clone());
            key = Some(key_of(&object, name).map_err(|why| at_line(number, why))?);
        }
        // Such records would replace each other in a compacted topic.
        let is_blank = key.as_ref().is_some_and(|it| it.trim_ascii().is_empty());
        if is_blank && self.key.is_none() && self.format != InputFormat::Raw {
            return Err(at_line(number, "the key is empty").hint(
                "give every record a key; if the empty key is meant, use --key '' or --format ndjson",
            ));
        }
        let record = Record {
            key,
            value: Some(value),
            format,
            headers: self.headers.clone(),
            timestamp: None,
        };
        self.place(record, None, number)
    }

    /// A record without a value, with the key and the headers that are given for all records.
    pub(super) fn tombstone(&self) -> Result<(u32, Record), Failure> {
        let record = Record {
            key: self.key.clone(),
            headers: self.headers.clone(),
            ..Record::default()
        };
        self.place(record, None, 1)
    }

    /// The record and its partition: its own, the one that is given for all, that of its key, or any.
    fn place(
        &self,
        record: Record,
        own: Option<u32>,
        number: u64,
    ) -> Result<(u32, Record), Failure> {
        let invalid = |error: InvalidRecord| match self.format {
            InputFormat::Lines | InputFormat::Raw | InputFormat::BinaryFile => {
                Failure::failed(format!("record {number}: {error}"))
            }
            _ => at_line(number, error),
        };
        record.check(self.max_record_bytes).map_err(invalid)?;
        let by_key = record.key.as_ref().map(|key| match self.node_places_keys {
            true => CHOSEN_BY_NODE,
            false => partition_for_key(key, self.partitions),
        });
        let partition = own.or(self.partition).or(by_key);
        Ok((partition.unwrap_or(self.sticky), record))
    }
}

/// The member `name` of a JSON object as a key: a string's text, or a number or boolean as written.
fn key_of(object: &[u8], name: &str) -> Result<Bytes, String> {
    let members = json::members(object).map_err(|_| "--key-field needs a JSON object")?;
    let mut found = members.get(name);
    if found.is_none() {
        let wanted = name.to_lowercase();
        let mut alike = members
            .iter()
            .filter(|(other, _)| other.to_lowercase() == wanted);
        found = alike.next().map(|(_, raw)| raw);
        if alike.next().is_some() {
            return Err(format!(
                "several fields differ from the key field {name:?} only in case; name one exactly"
            ));
        }
    }
    let Some(text) = found.map(|raw| raw.get()) else {
        let names: Vec<_> = members.keys().take(20).collect();
        return Err(format!("there is no key field {name:?} among {names:?}"));
    };
    match text.as_bytes().first() {
        Some(b'"') => serde_json::from_str::<String>(text)
            .map(Bytes::from)
            .map_err(|error| format!("the key field {name:?} is not valid text: {error}")),
        Some(b'{' | b'[' | b'n') => Err(format!(
            "the key field {name:?} must be a string, a number or a boolean"
        )),
        _ => Ok(Bytes::copy_from_slice(text.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn maker() -> Maker {
        Maker {
            partitions: 3,
            max_record_bytes: 100,
            sticky: 2,
            partition: None,
            key: None,
            key_field: None,
            separator: None,
            headers: Vec::new(),
            format: InputFormat::Lines,
            node_places_keys: false,
            is_compacted: false,
        }
    }

    #[test]
    fn a_line_becomes_a_value_byte_for_byte() {
        for (line, format) in [
            (&b" a\r"[..], Format::Text),
            (b"\xff\x00", Format::Binary),
            (b"", Format::Text),
        ] {
            let (partition, record) = maker().record(line.to_vec(), 1).unwrap();
            let expected = Record {
                value: Some(line.to_vec().into()),
                format,
                ..Record::default()
            };
            assert_eq!((partition, record), (2, expected));
        }
    }

    #[test]
    fn a_separator_splits_once_and_the_key_chooses_the_partition() {
        let keyed = Maker {
            separator: Some(b"::".to_vec()),
            ..maker()
        };
        let (partition, record) = keyed.record(b"foobar::a::b".to_vec(), 1).unwrap();
        assert_eq!(record, Record::text("a::b").with_key("foobar"));
        assert_eq!(partition, partition_for_key(b"foobar", 3));
        assert_eq!(
            keyed.record(b"a:b".to_vec(), 7).unwrap_err().message,
            "line 7 has no key separator \"::\""
        );
    }

    #[test]
    fn a_record_that_the_topic_would_refuse_is_not_sent() {
        let error = maker().record(vec![b'x'; 101], 3).unwrap_err();
        assert!(
            error
                .message
                .starts_with("record 3: the record has 101 bytes"),
            "{}",
            error.message
        );
        let json = Maker {
            format: InputFormat::Json,
            ..maker()
        };
        assert!(json.record(b"{".to_vec(), 1).is_err());
    }

    #[test]
    fn a_key_field_ignores_case_unless_that_is_ambiguous() {
        assert_eq!(key_of(r#"{"GRÜN":1}"#.as_bytes(), "grün").unwrap(), "1");
        let both = br#"{"ID":1,"id":2}"#;
        assert_eq!(key_of(both, "id").unwrap(), "2");
        assert!(key_of(both, "Id").unwrap_err().contains("only in case"));
    }

    #[test]
    fn a_whole_record_may_say_itself_where_it_goes() {
        let whole = Maker {
            format: InputFormat::Ndjson,
            ..maker()
        };
        let line = |text: &str| text.as_bytes().to_vec();
        let (partition, record) = whole
            .record(line(r#"{"value":[1],"partition":1,"key":"a"}"#), 1)
            .unwrap();
        let json = Record {
            value: Some("[1]".into()),
            format: Format::Json,
            ..Record::default()
        };
        assert_eq!((partition, record), (1, json.with_key("a")));
        let place = |maker: &Maker, text| maker.record(line(text), 1).unwrap().0;
        let keyed = r#"{"value":1,"key":"a"}"#;
        assert_eq!(place(&whole, keyed), partition_for_key(b"a", 3));
        assert_eq!(place(&whole, r#"{"value":1}"#), 2);
        let all = Maker {
            partition: Some(0),
            ..whole
        };
        assert_eq!(place(&all, r#"{"value":1,"partition":1}"#), 1);
        assert_eq!(place(&all, keyed), 0);
        let error = all.record(line("nonsense"), 7).unwrap_err();
        assert!(
            error
                .message
                .starts_with("line 7: the line is not a record"),
            "{}",
            error.message
        );
    }
}
