//! Finds a value in a JSON text without parsing the rest: a few megabytes of small objects take
//! hundreds of megabytes as a tree.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// How much longer than the wanted value a text may be that is compared with it: spaces and escapes.
const ROOM: (usize, usize) = (16, 64 * 1024);

/// Whether `text` has the JSON value `wanted` at the pointer (RFC 6901).
pub(crate) fn is_at(text: &str, pointer: &str, wanted: &str) -> bool {
    let most = wanted.len().saturating_mul(ROOM.0) + ROOM.1;
    let found = find(text, pointer).map(str::trim);
    found.is_some_and(|found| found.len() <= most && are_equal(found, wanted))
}

/// Compares two JSON texts by value. Numbers are compared as decimals: as floats, long ones would equal
/// their neighbours.
fn are_equal(one: &str, other: &str) -> bool {
    fn both<'a, T: Deserialize<'a>>(one: &'a str, other: &'a str) -> Option<(T, T)> {
        serde_json::from_str(other)
            .ok()
            .and_then(|other| Some((serde_json::from_str(one).ok()?, other)))
    }
    match other.as_bytes().first() {
        _ if one == other => true,
        Some(b'"') => both::<String>(one, other).is_some_and(|(one, other)| one == other),
        Some(b'[') => both::<Vec<&RawValue>>(one, other).is_some_and(|(one, other)| {
            let mut pairs = one.iter().zip(&other);
            one.len() == other.len() && pairs.all(|(a, b)| are_equal(a.get(), b.get()))
        }),
        Some(b'{') => {
            both::<BTreeMap<String, &RawValue>>(one, other).is_some_and(|(one, other)| {
                let mut pairs = one.values().zip(other.values());
                one.keys().eq(other.keys()) && pairs.all(|(a, b)| are_equal(a.get(), b.get()))
            })
        }
        _ => decimal(other).is_some_and(|other| decimal(one) == Some(other)),
    }
}

/// A JSON number as its sign, its significant digits and their power of ten.
fn decimal(text: &str) -> Option<(bool, String, i64)> {
    let unsigned = text.trim_start_matches('-');
    if !unsigned.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let front = all.trim_end_matches('0');
    let digits = front.trim_start_matches('0');
    if digits.is_empty() {
        return Some((false, String::new(), 0));
    }
    let shift = front.len() as i64 - whole.len() as i64;
    let power = exponent.parse::<i64>().ok()?.checked_sub(shift)?;
    Some((text.starts_with('-'), digits.to_owned(), power))
}

/// The JSON text at the pointer (RFC 6901).
pub fn find<'a>(text: &'a str, pointer: &str) -> Option<&'a str> {
    let mut found = text;
    for token in pointer.split('/').skip(1) {
        let token = token.replace("~1", "/").replace("~0", "~");
        let mut part = serde_json::Deserializer::from_str(found);
        found = Part(&token).deserialize(&mut part).ok()??.get();
    }
    Some(found)
}

/// The member or element of this name.
struct Part<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for Part<'_> {
    type Value = Option<&'de RawValue>;
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_any(self)
    }
}

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for Part<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Name(name)) = members.next_key()? {
            match name == self.0 {
                // Of several the last one counts, as everywhere.
                true => found = Some(members.next_value()?),
                false => drop(members.next_value::<IgnoredAny>()?),
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let is_plain = self.0 == "0" || !self.0.starts_with(['0', '+']);
        let wanted: Option<usize> = self.0.parse().ok().filter(|_| is_plain);
        let (mut found, mut at) = (None, 0);
        loop {
            if wanted == Some(at) {
                found = elements.next_element()?;
            } else if elements.next_element::<IgnoredAny>()?.is_none() {
                return Ok(found);
            }
            at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    #[test]
    fn numbers_are_equal_by_value_and_never_by_rounding() {
        for (one, other, equal) in [
            ("1", "1.0", true),
            ("100", "1e2", true),
            ("0.050", "5E-2", true),
            ("-0", "0.0", true),
            (r#"{"a":[1],"b":"\u0041"}"#, r#"{"b":"A", "a":[1.0]}"#, true),
            ("1", "-1", false),
            ("10", "1", false),
            ("1", "true", false),
            ("0.1", "0.10000000000000000001", false),
            ("18446744073709551616", "18446744073709551617", false),
            ("9007199254740993", "9007199254740992.0", false),
        ] {
            assert_eq!(is_at(one, "", other), equal, "{one} and {other}");
        }
    }

    fn json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[a-z/~0-9]{0,3}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map("[a-b/~0-1]{0,2}", inner, 0..4)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_pointer_finds_what_serde_json_finds(value in json(), pointer in "(/([a-b/]|~0|~1|[0-3])){0,4}") {
            let text = serde_json::to_string_pretty(&value).unwrap();
            let expected = value.pointer(&pointer);
            let found = find(&text, &pointer).map(|found| serde_json::from_str::<Value>(found).unwrap());
            prop_assert_eq!(found.as_ref(), expected);
            if let Some(expected) = expected {
                prop_assert!(is_at(&text, &pointer, &expected.to_string()));
            }
        }
    }
}
