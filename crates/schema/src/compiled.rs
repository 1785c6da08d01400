//! A parsed schema of any type.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::{CompatibilityPolicy, SchemaType, Violation, avro, json, protobuf};

/// A schema that another one refers to.
#[derive(Debug, Clone, Copy)]
pub struct Import<'a> {
    /// The name of the reference: an Avro full name, an import path or the URL of a `$ref`.
    pub name: &'a str,
    pub text: &'a str,
}

/// A schema, ready to be compared and to check data.
///
/// `indexes` is the path to a Protobuf message type in its file. The other types ignore it.
pub enum Compiled {
    Avro(avro::Schema),
    Json(json::Schema),
    Protobuf(protobuf::Schema),
}

impl Compiled {
    /// Parses `text`. `imports` has all direct and indirect references, each after those that it uses.
    /// The result may have flaws, for which only an import takes it.
    pub fn parse(kind: SchemaType, text: &str, imports: &[Import<'_>]) -> Result<Self, String> {
        Ok(match kind {
            SchemaType::Avro => Self::Avro(avro::Schema::parse(text, imports)?),
            SchemaType::Json => Self::Json(
                json::Schema::parse(text, imports)
                    .or_else(|why| json::Schema::unchecked(text, why))?,
            ),
            SchemaType::Protobuf => Self::Protobuf(protobuf::Schema::parse(text, imports)?),
        })
    }

    pub(crate) fn kind(&self) -> SchemaType {
        match self {
            Self::Avro(_) => SchemaType::Avro,
            Self::Json(_) => SchemaType::Json,
            Self::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// What makes the schema invalid, although other registries may hold it. The messages are sorted.
    pub(crate) fn flaws(&self) -> &[String] {
        match self {
            Self::Avro(schema) => schema.flaws(),
            Self::Json(schema) => schema.flaws(),
            Self::Protobuf(schema) => schema.flaws(),
        }
    }

    /// The text to store. It is the same for schemas that are equal once parsed, and parses to this schema.
    pub fn text(&self, normalize: bool) -> String {
        match self {
            Self::Avro(schema) => schema.text(normalize),
            Self::Json(schema) => schema.text(normalize),
            Self::Protobuf(schema) => schema.text(normalize),
        }
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> Option<String> {
        match self {
            Self::Protobuf(schema) => Some(schema.serialized()),
            Self::Avro(_) | Self::Json(_) => None,
        }
    }

    /// Why this schema cannot read data that was written with `writer`; empty if it can.
    pub(crate) fn problems_reading(
        &self,
        writer: &Self,
        policy: CompatibilityPolicy,
    ) -> Vec<String> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => reader.problems_reading(writer),
            (Self::Json(reader), Self::Json(writer)) => {
                reader.problems_reading(writer, policy == CompatibilityPolicy::Lenient)
            }
            (Self::Protobuf(reader), Self::Protobuf(writer)) => reader.problems_reading(writer),
            _ => vec![format!(
                "Comparing different schema types: {} with {}",
                self.kind(),
                writer.kind()
            )],
        }
    }

    /// Checks plain JSON. For Protobuf it is the file's first message.
    pub fn check_json(&self, json: &[u8]) -> Result<(), Violation> {
        match self {
            Self::Json(schema) => schema.check(json),
            Self::Avro(_) | Self::Protobuf(_) => self.encode(json, &mut Vec::new()),
        }
    }

    /// Checks the payload of the wire format.
    pub(crate) fn check_payload(&self, indexes: &[usize], payload: &[u8]) -> Result<(), Violation> {
        match self {
            Self::Avro(schema) => schema.check(&schema.datum(payload)),
            Self::Json(schema) => schema.check(payload),
            Self::Protobuf(schema) => schema.check(indexes, payload),
        }
    }

    /// Checks plain JSON and appends it as a payload. For Protobuf it is the file's first message.
    pub(crate) fn encode(&self, json: &[u8], payload: &mut Vec<u8>) -> Result<(), Violation> {
        match self {
            Self::Avro(schema) => {
                let start = payload.len();
                schema.encode(json, payload)?;
                schema.datum_to_payload(payload, start);
                Ok(())
            }
            Self::Json(schema) => schema.check(json).map(|()| payload.extend_from_slice(json)),
            Self::Protobuf(schema) => schema.encode(json, payload),
        }
    }

    /// A payload as JSON.
    pub fn decode(&self, indexes: &[usize], payload: &[u8]) -> Result<String, Violation> {
        match self {
            Self::Avro(schema) => schema.decode(&schema.datum(payload)),
            Self::Json(_) => json::decode(payload),
            Self::Protobuf(schema) => schema.decode(indexes, payload),
        }
    }
}
