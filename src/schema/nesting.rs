//! Parsing JSON within a bound on its nesting.

use serde_json::Value;

/// Parses JSON that has at most `max_depth` levels of objects and arrays.
pub(super) fn parse_json(json: &[u8], max_depth: usize) -> Result<Value, String> {
    let too_deep = || format!("it is nested more than {max_depth} levels deep");
    match serde_json::from_slice(json) {
        Ok(value) if is_deeper(&value, max_depth) => Err(too_deep()),
        Ok(value) => Ok(value),
        // The parser has a bound of its own, which is above ours.
        Err(error) if error.to_string().starts_with("recursion limit") => Err(too_deep()),
        Err(error) => Err(format!("it is not valid JSON: {error}")),
    }
}

fn is_deeper(value: &Value, levels: usize) -> bool {
    let inner = |value| is_deeper(value, levels - 1);
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(inner),
        Value::Object(members) => levels == 0 || members.values().any(inner),
        _ => false,
    }
}
