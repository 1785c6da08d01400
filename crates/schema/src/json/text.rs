//! Work on JSON as text, which keeps the order of keys and the digits of numbers.

use std::collections::BTreeMap;

use serde_json::{Value, value::RawValue};

use crate::avro::number::Number;

/// The longest number. The validator parses a number again for each rule about it.
const NUMBER_BYTES: usize = 2048;

/// The start of the keys that make `serde_json` parse a string as JSON, with no bound on its depth.
/// The validator builds values for syntax errors and for `uniqueItems`.
const RESERVED_KEY: &str = "$serde_json::private::";

/// Valid JSON without blanks, and with only the escapes that are necessary.
pub(super) fn compact(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    let mut rest = json;
    loop {
        let (before, from_quote) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        out.extend(before.split_ascii_whitespace());
        if from_quote.is_empty() {
            return out;
        }
        let (string, after) = from_quote.split_at(string_len(from_quote.as_bytes()));
        let escaped = string.contains('\\');
        match escaped.then(|| serde_json::from_str::<Value>(string)) {
            Some(Ok(value)) => out.push_str(&value.to_string()),
            _ => out.push_str(string),
        }
        rest = after;
    }
}

/// Compact JSON with the keys of all objects in order.
pub(super) fn sorted(json: &str) -> String {
    if json.starts_with('{')
        && let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json)
    {
        let members: Vec<_> = members
            .into_iter()
            .map(|(key, value)| format!("{}:{}", Value::String(key), sorted(value.get())))
            .collect();
        format!("{{{}}}", members.join(","))
    } else if json.starts_with('[')
        && json.contains('{')
        && let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json)
    {
        let items: Vec<_> = items.iter().map(|item| sorted(item.get())).collect();
        format!("[{}]", items.join(","))
    } else {
        json.to_owned()
    }
}

/// Valid JSON with one spelling for each number.
pub(super) fn plain_numbers(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(at) = rest.find(|c: char| c == '"' || c == '-' || c.is_ascii_digit()) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let in_number = |byte: &u8| byte.is_ascii_digit() || b".eE+-".contains(byte);
        let len = match rest.starts_with('"') {
            true => string_len(rest.as_bytes()),
            false => rest.bytes().take_while(in_number).count(),
        };
        let (token, after) = rest.split_at(len);
        match Number::parse(token) {
            Some(number) => out.push_str(&number.to_json()),
            None => out.push_str(token),
        }
        rest = after;
    }
    out + rest
}

/// Checks the nesting, the keys and the length of numbers in text that may not be valid JSON.
pub(super) fn check_bounds(json: &[u8], max_depth: usize) -> Result<(), String> {
    // Most records are too short and too plain to break a bound.
    if json.len() <= NUMBER_BYTES && count_opening(json) <= max_depth && !may_have_dollar(json) {
        return Ok(());
    }
    let (mut at, mut depth) = (0, 0_usize);
    while let Some(byte) = json.get(at) {
        let rest = &json[at..];
        let mut len = 1;
        match byte {
            b'"' => {
                len = string_len(rest);
                let (string, after) = rest.split_at(len);
                if after.trim_ascii_start().starts_with(b":") && is_reserved(string) {
                    return Err(format!("a key may not start with {RESERVED_KEY}"));
                }
            }
            b'[' | b'{' if depth == max_depth => {
                return Err(format!("it is nested more than {max_depth} levels deep"));
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'0'..=b'9' => {
                let in_number = |byte: &&u8| byte.is_ascii_digit() || b".eE+-".contains(byte);
                len = rest.iter().take_while(in_number).count();
                if NUMBER_BYTES < len {
                    return Err(format!("it has a number of over {NUMBER_BYTES} digits"));
                }
            }
            _ => {}
        }
        at += len;
    }
    Ok(())
}

/// Counts `[` and `{`, which differ in one bit. Sums of one byte let the compiler use vector instructions.
fn count_opening(json: &[u8]) -> usize {
    let add = |sum: u8, byte: &u8| sum.wrapping_add(u8::from(byte | 0x20 == b'{'));
    let count = |chunk: &[u8]| usize::from(chunk.iter().fold(0, add));
    json.chunks(128).map(count).sum()
}

/// Whether there is a `$`, or an escape that may stand for one. It does not stop early, for the same reason.
fn may_have_dollar(json: &[u8]) -> bool {
    let add = |found: u8, byte: &u8| found | u8::from(matches!(byte, b'$' | b'\\'));
    json.iter().fold(0, add) != 0
}

fn is_reserved(quoted: &[u8]) -> bool {
    matches!(quoted.get(1), Some(b'$' | b'\\'))
        && serde_json::from_slice::<String>(quoted).is_ok_and(|key| key.starts_with(RESERVED_KEY))
}

/// The length, with quotes, of the string that `json` starts with.
fn string_len(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    json.len()
}
