//! A number of bytes in a request: a number, or a string with a unit.

use serde::de::{Deserializer, Error, Unexpected, Visitor};

use pilgrimage_core::types::parse_size;

/// Deserializes an optional size from JSON or from a query string.
pub fn optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<usize>, D::Error> {
    from.deserialize_any(Size)
}

struct Size;

impl Visitor<'_> for Size {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a number of bytes or a size such as 1MiB")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E: Error>(self, bytes: u64) -> Result<Self::Value, E> {
        Ok(Some(usize::try_from(bytes).unwrap_or(usize::MAX)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        // A fraction needs a unit.
        let bytes = match text.ends_with(|c: char| c.is_ascii_alphabetic()) {
            true => parse_size(text),
            false => text.parse().ok(),
        };
        match bytes {
            Some(bytes) => self.visit_u64(bytes),
            None => Err(E::invalid_value(Unexpected::Other("string"), &self)),
        }
    }
}
