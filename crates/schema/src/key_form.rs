//! The one form in which a topic stores its keys, and the conversion of other forms to it.
//!
//! Partitioning, compaction and lookups compare bytes, so a key must always get the same ones.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::wire::Framed;
use super::{Compiled, SchemaType, Violation, json};

/// Whether a key is text or a payload, and where the prefix of a payload is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    Text,
    ById,
    ByGuid([u8; 16]),
    InHeader,
}

/// How a topic stores its keys. It is kept in the metadata as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyForm {
    /// The schema of the keys.
    pub id: u32,
    pub layout: Layout,
    /// Whether JSON gets one spelling. Not if the topic may already hold keys in other spellings.
    pub normalize: bool,
}

/// A key in a [`KeyForm`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    pub key: Vec<u8>,
    /// The value of the schema header, for [`Layout::InHeader`].
    pub header: Option<Vec<u8>>,
}

fn violation(reason: &str) -> Violation {
    Violation {
        path: String::new(),
        reason: reason.to_owned(),
    }
}

impl KeyForm {
    /// Whether keys that are given as text are stored byte for byte.
    pub fn keeps_text(&self) -> bool {
        self.layout == Layout::Text && !self.normalize
    }

    /// Converts a key that is given as JSON. `schema` is that of the form.
    pub fn convert_json(&self, schema: &Compiled, json: &[u8]) -> Result<Converted, Violation> {
        // This also bounds the depth for sorting.
        let mut payload = Vec::new();
        schema.encode(json, &mut payload)?;
        if self.normalize {
            let mut sorted = json::canonical(&String::from_utf8_lossy(json));
            // Not for Avro, where the spelling of a number chooses the branch of a union.
            if schema.kind() == SchemaType::Json {
                sorted = json::plain_numbers(&sorted);
            }
            payload.clear();
            schema.encode(sorted.as_bytes(), &mut payload)?;
        }
        self.lay_out(schema, &[0], &payload)
    }

    /// Converts a key in the wire format, whose prefix names the schema `writer`.
    pub fn convert_framed(
        &self,
        schema: &Compiled,
        framed: &Framed<'_>,
        (writer_id, writer): (u32, &Compiled),
    ) -> Result<Converted, Violation> {
        if self.keeps_text() {
            return Err(violation(
                "their spelling is unknown, so send the key as text, not in the wire format",
            ));
        }
        let (indexes, payload) = framed.split(writer.kind())?;
        if writer_id != self.id {
            let written = writer.decode(&indexes, payload)?;
            if writer.kind() != schema.kind() || schema.decode(&indexes, payload) != Ok(written) {
                return Err(violation(&format!(
                    "schema id {writer_id} of this key differs from it in more than spelling or annotations"
                )));
            }
            schema.check_payload(&indexes, payload)?;
        }
        match schema.kind() {
            SchemaType::Json if self.normalize => self.convert_json(schema, payload),
            _ => self.lay_out(schema, &indexes, payload),
        }
    }

    fn lay_out(
        &self,
        schema: &Compiled,
        indexes: &[usize],
        payload: &[u8],
    ) -> Result<Converted, Violation> {
        let mut prefix = match self.layout {
            Layout::Text if indexes.iter().any(|&index| index != 0) || 1 < indexes.len() => {
                return Err(violation("text can only hold the first message type"));
            }
            Layout::Text => {
                let key = as_text(schema.decode(indexes, payload)?).into_bytes();
                return Ok(Converted { key, header: None });
            }
            Layout::ByGuid(guid) => [&[1][..], &guid].concat(),
            Layout::ById | Layout::InHeader => [&[0][..], &self.id.to_be_bytes()].concat(),
        };
        if schema.kind() == SchemaType::Protobuf {
            put_indexes(&mut prefix, indexes);
        }
        let (key, header) = match self.layout {
            Layout::InHeader => (payload.to_vec(), Some(prefix)),
            _ => ([&prefix, payload].concat(), None),
        };
        Ok(Converted { key, header })
    }
}

/// A string loses its quotes, unless it would then be taken for JSON or for the wire format.
fn as_text(json: String) -> String {
    let is_plain = |text: &String| {
        let start = text.trim_ascii_start();
        !start.starts_with(['{', '[', '"', '\0', '\u{1}', '\u{feff}'])
    };
    let text = serde_json::from_str(&json).ok();
    text.filter(is_plain).unwrap_or(json)
}

/// Appends Protobuf message indexes as zigzag varints after their count. `[0]` has the short form.
fn put_indexes(out: &mut Vec<u8>, indexes: &[usize]) {
    let listed = if indexes == [0] { &[] } else { indexes };
    for number in std::iter::once(listed.len()).chain(listed.iter().copied()) {
        let mut zigzag = number << 1;
        while 0x80 <= zigzag {
            out.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        out.push(zigzag as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#;

    fn parse(kind: SchemaType, text: &str) -> Compiled {
        Compiled::parse(kind, text, &[]).unwrap()
    }

    fn form(layout: Layout) -> KeyForm {
        KeyForm {
            id: 1,
            layout,
            normalize: true,
        }
    }

    fn framed(data: &[u8]) -> Framed<'_> {
        Framed::parse(data, None).unwrap().unwrap()
    }

    #[test]
    fn json_and_an_annotated_version_give_the_same_bytes_in_every_layout() {
        let schema = parse(SchemaType::Avro, KEY);
        let annotated = KEY.replace(r#""name":"K""#, r#""name":"K","doc":"d""#);
        let annotated = parse(SchemaType::Avro, &annotated);
        let by_guid = [&[1][..], &[9; 16], &[14]].concat();
        for (layout, key, header) in [
            (Layout::Text, br#"{"id":7}"#.to_vec(), None),
            (Layout::ById, vec![0, 0, 0, 0, 1, 14], None),
            (Layout::ByGuid([9; 16]), by_guid, None),
            (Layout::InHeader, vec![14], Some(vec![0, 0, 0, 0, 1])),
        ] {
            let (form, wanted) = (form(layout), Ok(Converted { key, header }));
            assert_eq!(form.convert_json(&schema, br#" {"id": 7.0}"#), wanted);
            let newer = framed(&[0, 0, 0, 0, 2, 14]);
            assert_eq!(
                form.convert_framed(&schema, &newer, (2, &annotated)),
                wanted
            );
        }
    }

    #[test]
    fn json_has_one_spelling_unless_other_spellings_may_be_stored() {
        let (schema, mut form) = (parse(SchemaType::Json, "{}"), form(Layout::Text));
        for (json, text) in [
            (r#"{"b": 1, "a": "\u0041"}"#, r#"{"a":"A","b":1}"#),
            (r#"{"a":1.0,"1.0":"2.0"}"#, r#"{"1.0":"2.0","a":1}"#),
            (
                "[-0.0,1E2,-12.50,5e-3,0.50,true]",
                "[0,100,-12.5,0.005,0.5,true]",
            ),
            (
                "[10e99,1.0e-99,9007199254740993.0]",
                "[1e100,1e-99,9007199254740993]",
            ),
            (r#""ada""#, "ada"),
            (r#""[1]""#, r#""[1]""#),
        ] {
            let converted = form.convert_json(&schema, json.as_bytes()).unwrap();
            assert_eq!(converted.key, text.as_bytes());
        }
        let spaced = framed(b"\0\0\0\0\x01[ 1]");
        let convert = |form: KeyForm| form.convert_framed(&schema, &spaced, (1, &schema));
        assert_eq!(convert(form).unwrap().key, b"[1]");
        form.normalize = false;
        assert!(convert(form).unwrap_err().reason.contains("as text"));
        form.layout = Layout::ById;
        assert_eq!(convert(form).unwrap().key, b"\0\0\0\0\x01[ 1]");
    }

    #[test]
    fn a_version_that_reads_the_payload_differently_is_refused() {
        let schema = parse(SchemaType::Avro, KEY);
        let other = parse(SchemaType::Avro, &KEY.replace("\"id\"", "\"no\""));
        let key = framed(&[0, 0, 0, 0, 2, 14]);
        let refused = form(Layout::ById).convert_framed(&schema, &key, (2, &other));
        assert!(refused.unwrap_err().reason.contains("schema id 2"));
    }

    #[test]
    fn protobuf_keys_keep_their_message_type() {
        let text = "syntax = 'proto3'; message A { int32 a = 1; } message B { int32 b = 1; }";
        let schema = parse(SchemaType::Protobuf, text);
        let first = form(Layout::ById).convert_json(&schema, br#"{"a":7}"#);
        assert_eq!(first.unwrap().key, [0, 0, 0, 0, 1, 0, 8, 7]);
        let second = framed(&[0, 0, 0, 0, 2, 2, 2, 8, 7]);
        let convert = |layout| form(layout).convert_framed(&schema, &second, (2, &schema));
        assert_eq!(
            convert(Layout::ById).unwrap().key,
            [0, 0, 0, 0, 1, 2, 2, 8, 7]
        );
        assert!(convert(Layout::Text).is_err());
    }
}
