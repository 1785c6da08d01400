//! Finds a value in a JSON text without parsing the rest: a few megabytes of small objects take
//! hundreds of megabytes as a tree.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

/// How much longer than the wanted value a text may be that is compared with it: spaces and escapes.
const ROOM: (usize, usize) = (16, 64 * 1024);

/// Whether `text` has that value at the pointer (RFC 6901).
pub(crate) fn is_at(text: &str, pointer: &str, wanted: &Value) -> bool {
    let Some(found) = find(text, pointer) else {
        return false;
    };
    let most = wanted.to_string().len().saturating_mul(ROOM.0) + ROOM.1;
    found.len() <= most && serde_json::from_str(found).is_ok_and(|found| are_equal(&found, wanted))
}

/// Numbers are equal if their values are, however they are written.
fn are_equal(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        // Whole numbers are compared as such: as fractions, large ones would equal their neighbours.
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => {
            one.as_f64() == other.as_f64()
        }
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other);
            one.len() == other.len() && pairs.all(|(one, other)| are_equal(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let same = |(name, value)| other.get(name).is_some_and(|other| are_equal(value, other));
            one.len() == other.len() && one.iter().all(same)
        }
        (one, other) => one == other,
    }
}

fn find<'a>(text: &'a str, pointer: &str) -> Option<&'a str> {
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
                prop_assert!(is_at(&text, &pointer, expected));
            }
        }
    }
}
