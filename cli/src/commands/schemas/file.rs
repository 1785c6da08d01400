//! Reads a schema from a file or stdin, and infers its type.

use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use pilgrimage::api::v1::{SchemaDefinition, SchemaReference, SchemaType, VersionId};
use serde_json::Value;

use crate::failure::Failure;

/// The longest input: the registry's largest schema, in UTF-16 or escaped as a JSON string.
const INPUT_BYTES_MAX: u64 = 4 << 20;

/// Keywords that JSON Schema has and Avro lacks.
const JSON_KEYWORDS: &[&str] = &[
    "$schema",
    "$id",
    "$ref",
    "$defs",
    "definitions",
    "properties",
    "additionalProperties",
    "patternProperties",
    "required",
    "prefixItems",
    "minItems",
    "maxItems",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "const",
    "enum",
    "format",
    "pattern",
    "minLength",
    "maxLength",
];

/// A schema as the command line names it.
#[derive(Debug, Args)]
pub(super) struct SchemaFile {
    /// The schema, or the output of `schema get -o json`. Without it, or with -, stdin.
    file: Option<PathBuf>,
    /// avro, json or protobuf. By default inferred from the file's extension and content.
    #[arg(long = "type", short = 't', value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// A registered schema that this one uses. NAME is its Avro full name, Protobuf import path or
    /// $ref URL; VERSION is a number or `latest`. Repeatable.
    #[arg(long, short, num_args = 3, value_names = ["NAME", "SUBJECT", "VERSION"])]
    reference: Vec<String>,
}

impl SchemaFile {
    pub(super) fn read(&self) -> Result<SchemaDefinition, Failure> {
        let (triples, _) = self.reference.as_chunks::<3>();
        let references: Vec<_> = triples.iter().map(reference).collect::<Result<_, _>>()?;
        if self.file.is_none() && std::io::stdin().is_terminal() {
            return Err(Failure::usage("name a schema file, or pipe one to stdin"));
        }
        let path = self.file.as_deref().filter(|path| *path != Path::new("-"));
        let extension = path.and_then(Path::extension).unwrap_or_default();
        let extension = extension.to_string_lossy().to_ascii_lowercase();
        let definition =
            read_text(path).and_then(|text| definition(text, self.schema_type, &extension));
        let mut definition = definition.map_err(|mut failure| {
            let name = path.map_or("stdin".into(), Path::to_string_lossy);
            failure.message = format!("{name}: {}", failure.message);
            failure
        })?;
        let is_replaced = |name: &str| references.iter().any(|given| given.name == name);
        definition.references.retain(|old| !is_replaced(&old.name));
        definition.references.extend(references);
        Ok(definition)
    }
}

fn reference([name, subject, version]: &[String; 3]) -> Result<SchemaReference, Failure> {
    let version = match version.parse() {
        Ok(VersionId::Number(number)) => number.cast_signed(),
        Ok(_) => -1,
        Err(error) => return Err(Failure::usage(format!("--reference {name}: {error}"))),
    };
    Ok(SchemaReference::new(name, subject, version))
}

fn read_text(path: Option<&Path>) -> Result<String, Failure> {
    let source: Box<dyn Read> = match path {
        Some(path) => Box::new(std::fs::File::open(path)?),
        None => Box::new(std::io::stdin()),
    };
    let mut bytes = Vec::new();
    if INPUT_BYTES_MAX < source.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 {
        return Err(Failure::failed("the schema is larger than 1 MiB"));
    }
    Ok(pilgrimage_core::text_file::decode(bytes)?)
}

fn definition(
    text: String,
    given: Option<SchemaType>,
    extension: &str,
) -> Result<SchemaDefinition, Failure> {
    let given = given.or(match extension {
        "avsc" => Some(SchemaType::Avro),
        "proto" => Some(SchemaType::Protobuf),
        _ => None,
    });
    if text.trim().is_empty() {
        return Err(Failure::failed("the schema is empty"));
    }
    let json = serde_json::from_str::<Value>(&text);
    // As a JSON Schema, the registry's own document would be valid and accept every record.
    if let Ok(document) = &json
        && document["schema"].is_string()
        && type_of_json(document).is_none()
    {
        let mut definition: SchemaDefinition = serde_json::from_str(&text)
            .map_err(|error| Failure::failed(format!("invalid registry document: {error}")))?;
        if document["schemaType"].is_null() {
            definition.schema_type = given.unwrap_or_default();
        }
        return Ok(definition);
    }
    let schema_type = match (given, json) {
        (Some(given), _) => given,
        (None, Ok(json)) => type_of_json(&json).ok_or_else(|| {
            Failure::usage("cannot tell whether this is Avro or JSON Schema")
                .hint("give --type avro or --type json")
        })?,
        (None, Err(error))
            if extension == "json" || text.trim_start().starts_with(['{', '[', '"']) =>
        {
            return Err(Failure::failed(format!("invalid JSON: {error}")));
        }
        (None, Err(_)) => SchemaType::Protobuf,
    };
    Ok(SchemaDefinition::new(schema_type, text))
}

/// The language that a schema in JSON is written in; none if it could be both, or neither.
fn type_of_json(schema: &Value) -> Option<SchemaType> {
    let has = |keyword: &&str| schema.get(keyword).is_some();
    match (schema, schema["type"].as_str()) {
        (Value::String(_) | Value::Array(_), _)
        | (_, Some("record" | "error" | "enum" | "fixed" | "map"))
        | (_, Some("int" | "long" | "float" | "double" | "bytes")) => Some(SchemaType::Avro),
        (Value::Bool(_), _) | (_, Some("object" | "integer" | "number")) => Some(SchemaType::Json),
        _ if JSON_KEYWORDS.iter().any(has) => Some(SchemaType::Json),
        _ if ["fields", "symbols", "logicalType"].iter().any(has) => Some(SchemaType::Avro),
        // A list of items is a union in Avro and a tuple in JSON Schema.
        (_, Some("array")) if !schema["items"].is_array() => type_of_json(&schema["items"]),
        _ => None,
    }
}
