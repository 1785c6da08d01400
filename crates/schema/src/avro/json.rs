//! A JSON tree that borrows its strings and keeps the order of keys, which `serde_json::Value` does not.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

use crate::float_text::float_text;
use crate::limits::DATA_DEPTH;

pub(super) type Member<'a> = (Cow<'a, str>, Json<'a>);

pub(super) enum Json<'a> {
    Null,
    Boolean(bool),
    Integer(i128),
    /// Any other number: the nearest float, and the number as it is written.
    Fraction(f64, Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    Object(Vec<Member<'a>>),
}

/// The kind of a JSON value.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Null,
    Boolean,
    Integer,
    Fraction,
    String,
    Array,
    Object,
}

impl Shape {
    pub(super) const ALL: [Self; 7] = [
        Self::Null,
        Self::Boolean,
        Self::Integer,
        Self::Fraction,
        Self::String,
        Self::Array,
        Self::Object,
    ];

    /// The shape of valid JSON text without blanks.
    pub(super) fn of_text(json: &[u8]) -> Self {
        match json.first() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'"') => Self::String,
            Some(b'[') => Self::Array,
            Some(b'{') => Self::Object,
            _ if json.contains(&b'.') || json.contains(&b'e') => Self::Fraction,
            _ => Self::Integer,
        }
    }
}

impl<'a> Json<'a> {
    /// Parses JSON of fewer than 128 levels, which is the bound of `serde_json`.
    pub(super) fn parse(json: &'a [u8]) -> Result<Self, String> {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let json = str::from_utf8(json).map_err(|_| "it is not valid JSON: it is not UTF-8")?;
        let numbers = Numbers {
            rest: Cell::new(json),
            skipped: Cell::new(0),
        };
        let mut parser = serde_json::Deserializer::from_str(json);
        let parsed = JsonVisitor(Some(&numbers)).deserialize(&mut parser);
        let parsed = parsed.and_then(|value| parser.end().map(|()| value));
        parsed.map_err(|error| match error.to_string() {
            error if error.starts_with("recursion limit") => too_deep(),
            error => format!("it is not valid JSON: {error}"),
        })
    }

    pub(super) fn shape(&self) -> Shape {
        match self {
            Self::Null => Shape::Null,
            Self::Boolean(_) => Shape::Boolean,
            Self::Integer(_) => Shape::Integer,
            Self::Fraction(..) => Shape::Fraction,
            Self::String(_) => Shape::String,
            Self::Array(_) => Shape::Array,
            Self::Object(_) => Shape::Object,
        }
    }
}

pub(super) fn too_deep() -> String {
    format!("it is nested more than {DATA_DEPTH} levels deep")
}

/// A short description for error messages. It leaves out the text of strings, which may be long.
impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Integer(value) => write!(f, "{value}"),
            Self::Fraction(_, text) => write!(f, "{text:.50}"),
            Self::String(_) => f.write_str("a string"),
            Self::Array(_) => f.write_str("an array"),
            Self::Object(_) => f.write_str("an object"),
        }
    }
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Boolean(value) => value.serialize(serializer),
            Self::Integer(value) => value.serialize(serializer),
            Self::Fraction(value, _) => value.serialize(serializer),
            Self::String(value) => value.serialize(serializer),
            Self::Array(items) => items.serialize(serializer),
            Self::Object(members) => serializer.collect_map(members.iter().map(|(k, v)| (k, v))),
        }
    }
}

impl<'de> Deserialize<'de> for Json<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        JsonVisitor(None).deserialize(deserializer)
    }
}

/// Finds the text of numbers, of which `serde_json` reports only the value. It visits them in the order of the text.
struct Numbers<'a> {
    /// The text after the last number that was found.
    rest: Cell<&'a str>,
    /// The integers that were visited since. They are exact, so most documents are never searched.
    skipped: Cell<usize>,
}

impl<'a> Numbers<'a> {
    /// The text of the number that is being visited.
    fn current(&self) -> Option<&'a str> {
        for _ in 0..self.skipped.take() {
            self.advance();
        }
        self.advance()
    }

    fn advance(&self) -> Option<&'a str> {
        let rest = self.rest.get();
        let (mut in_string, mut escaped) = (false, false);
        let start = rest.bytes().position(|byte| {
            in_string ^= byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            !in_string && (byte == b'-' || byte.is_ascii_digit())
        })?;
        let is_part = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
        let len = rest[start..].bytes().take_while(is_part).count();
        let (number, after) = rest[start..].split_at(len);
        self.rest.set(after);
        Some(number)
    }
}

/// Builds the tree. It has no [`Numbers`] if the source is not text.
#[derive(Clone, Copy)]
struct JsonVisitor<'n, 'de>(Option<&'n Numbers<'de>>);

impl<'de> JsonVisitor<'_, 'de> {
    fn integer(self, value: i128) -> Json<'de> {
        if let Some(numbers) = self.0 {
            numbers.skipped.set(numbers.skipped.get() + 1);
        }
        Json::Integer(value)
    }
}

impl<'de> DeserializeSeed<'de> for JsonVisitor<'_, 'de> {
    type Value = Json<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

#[derive(serde::Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for JsonVisitor<'_, 'de> {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'de>, E> {
        Ok(self.integer(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'de>, E> {
        Ok(self.integer(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'de>, E> {
        let written = self.0.and_then(Numbers::current);
        let text = written.map_or_else(|| float_text(value).into(), Cow::Borrowed);
        Ok(Json::Fraction(value, text))
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Borrowed(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json<'de>, E> {
        Ok(Json::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some(Key(key)) = access.next_key()? {
            members.push((key, access.next_value_seed(self)?));
        }
        Ok(Json::Object(members))
    }
}
