//! Tests of Avro schemas through the methods that the registry calls.

mod bounds;
mod compatibility;
mod data;
mod parsing;

use serde_json::{Value, json};

use super::Schema;

fn schema(document: &Value) -> Schema {
    Schema::parse(&document.to_string(), &[]).unwrap()
}

fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields = fields.iter().map(|(n, t)| json!({"name": n, "type": t}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

fn map(values: Value) -> Value {
    json!({"type": "map", "values": values})
}

fn enumeration(name: &str, symbols: &[&str]) -> Value {
    json!({"type": "enum", "name": name, "symbols": symbols})
}

fn fixed(name: &str, size: usize) -> Value {
    json!({"type": "fixed", "name": name, "size": size})
}

fn decimal(precision: usize, scale: usize) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

/// `document` with one more attribute.
fn with(mut document: Value, key: &str, value: Value) -> Value {
    document[key] = value;
    document
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut payload = Vec::new();
    let result = schema.encode(json.as_bytes(), &mut payload);
    result.map(|()| payload).map_err(|error| error.to_string())
}

/// Why `payload` is refused. Checking and decoding must agree.
#[track_caller]
fn refusal(schema: &Schema, payload: &[u8]) -> String {
    let error = schema.check(payload).unwrap_err();
    assert_eq!(schema.decode(payload).unwrap_err(), error);
    error.to_string()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}
