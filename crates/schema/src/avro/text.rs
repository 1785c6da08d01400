//! The stored and the normalized text of a schema.

use serde_json::{Map, Value};

use super::json::Json;
use super::model::{Kind, split_name};
use super::parse::full_name;

/// The text without blanks, with keys in the author's order.
pub(super) fn compact(text: &str) -> Result<String, String> {
    serde_json::to_string(&Json::parse(text.as_bytes())?).map_err(|error| error.to_string())
}

/// The text of a valid schema with sorted attributes, and one spelling for names and primitive types.
///
/// Unlike Avro's Parsing Canonical Form it keeps defaults, docs, aliases and custom attributes.
pub(super) fn normalized(mut document: Value) -> String {
    normalize(&mut document, "");
    document.to_string()
}

fn normalize(schema: &mut Value, namespace: &str) {
    match schema {
        Value::String(name) => {
            let (qualifier, short) = split_name(name);
            if qualifier == namespace && Kind::primitive(short).is_none() {
                *name = short.to_owned();
            }
        }
        Value::Array(branches) => branches.iter_mut().for_each(|b| normalize(b, namespace)),
        Value::Object(attributes) => {
            let keyword = attributes.get("type").and_then(Value::as_str);
            if let Some("record" | "error" | "enum" | "fixed") = keyword {
                return normalize_named(attributes, namespace);
            }
            let inner = match keyword {
                Some("array") => attributes.get_mut("items"),
                Some("map") => attributes.get_mut("values"),
                _ => None,
            };
            if let Some(inner) = inner {
                normalize(inner, namespace);
            }
            // A name means nothing on these types, and Avro's libraries drop it.
            attributes.remove("name");
            attributes.remove("namespace");
            if attributes.len() == 1 {
                *schema = attributes.remove("type").unwrap_or_default();
                normalize(schema, namespace);
            }
        }
        _ => {}
    }
}

/// Leaves a short `name`, and a `namespace` only if it differs from the enclosing one.
fn normalize_named(attributes: &mut Map<String, Value>, enclosing: &str) {
    let Ok(full) = full_name(attributes, enclosing) else {
        return;
    };
    let (namespace, short) = split_name(&full);
    attributes.insert("name".into(), short.into());
    if namespace == enclosing {
        attributes.remove("namespace");
    } else {
        attributes.insert("namespace".into(), namespace.into());
    }
    let is_record = attributes["type"] == "record" || attributes["type"] == "error";
    if is_record && let Some(Value::Array(fields)) = attributes.get_mut("fields") {
        for schema in fields.iter_mut().filter_map(|field| field.get_mut("type")) {
            normalize(schema, namespace);
        }
    }
}
