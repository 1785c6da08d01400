//! From JSON to a payload, in one pass over the text.
//!
//! It takes Protobuf's JSON mapping, with fields under their declared or their JSON names. Fields are written
//! in order of number, as by Protobuf libraries, so that equal keys get equal bytes.

use std::{borrow::Cow, fmt, ops::Range};

use serde::{
    Deserialize,
    de::{
        self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor,
        value::MapAccessDeserializer,
    },
};
use serde_json::{Map, Value};

use super::{
    check::check_required,
    descriptor::{Label, Type, keyword},
    scalar::{self, Scalar, mismatch},
    types::{Field, Message, Types},
    violation,
    well_known::{self, WellKnown},
    wire::{self, Raw, WireType},
    within,
};
use crate::Violation;

pub(super) fn encode(
    types: &Types,
    message: &Message,
    json: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Violation> {
    let mut encoder = Encoder {
        types,
        out,
        written: Vec::new(),
        depth: 0,
        error: None,
    };
    let mut parser = serde_json::Deserializer::from_slice(json);
    let parsed = encoder
        .slot(Shape::Message(message))
        .deserialize(&mut parser)
        .and_then(|_| parser.end());
    parsed.map_err(|error| {
        encoder
            .error
            .unwrap_or_else(|| violation(format!("it is not valid JSON: {error}")))
    })
}

struct Encoder<'a> {
    types: &'a Types,
    out: &'a mut Vec<u8>,
    /// The fields of the open messages, with their bytes in `out`.
    written: Vec<(&'a Field, Range<usize>)>,
    depth: usize,
    /// The violation behind the parser's error, which can only carry text.
    error: Option<Violation>,
}

/// What a JSON value is to become.
#[derive(Clone, Copy)]
enum Shape<'a> {
    /// The content of a message, without tag or length.
    Message(&'a Message),
    /// A whole field, for which `null` means that it is not set.
    Field(&'a Field),
    /// One value of a field.
    Item(&'a Field),
}

/// The kind of a JSON value.
#[derive(Clone, Copy)]
enum Token<'a> {
    Scalar(Scalar<'a>),
    Array,
    Object,
}

/// The next JSON value. Visiting it appends its encoding, and returns whether it set anything.
struct Slot<'e, 'a> {
    encoder: &'e mut Encoder<'a>,
    shape: Shape<'a>,
}

/// A member's name, borrowed from the text if it has no escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// The messages and groups that were begun to reach a value, outermost first. The deepest case is an object
/// in a field of type `Value`, which is in a `Struct`.
type Begun<'a> = [Option<(&'a Field, usize)>; 2];

impl<'a> Encoder<'a> {
    fn slot(&mut self, shape: Shape<'a>) -> Slot<'_, 'a> {
        Slot {
            encoder: self,
            shape,
        }
    }

    fn fail<E: de::Error>(&mut self, error: Violation) -> E {
        self.error = Some(error);
        E::custom("")
    }

    fn locate<E>(&mut self, step: impl ToString, error: E) -> E {
        self.error = self.error.take().map(|violation| within(step, violation));
        error
    }

    /// Begins the messages around a value, until a shape takes the token itself.
    fn descend(&mut self, mut shape: Shape<'a>, token: Token<'_>) -> (Shape<'a>, Begun<'a>) {
        let (mut begun, mut count) = ([None; 2], 0);
        loop {
            let inner = match shape {
                Shape::Field(field) if field.is_repeated() => None,
                Shape::Field(field) => Some(Shape::Item(field)),
                Shape::Item(field) => self
                    .types
                    .message_of(field)
                    .filter(|_| count < begun.len())
                    .map(|message| {
                        begun[count] = Some((field, self.begin(field)));
                        count += 1;
                        Shape::Message(message)
                    }),
                Shape::Message(message) => match message.well_known {
                    Some(WellKnown::Wrapper) => message.field(1).map(Shape::Field),
                    Some(WellKnown::Value) => message.field(token.value_field()).map(Shape::Item),
                    _ => None,
                },
            };
            match inner {
                Some(inner) => shape = inner,
                None => return (shape, begun),
            }
        }
    }

    fn begin(&mut self, field: &Field) -> usize {
        if field.ty == Type::Group {
            wire::put_tag(self.out, field.number, WireType::Group);
            return self.out.len();
        }
        wire::begin_delimited(self.out, field.number)
    }

    fn end(&mut self, begun: Begun<'a>) {
        for (field, start) in begun.into_iter().rev().flatten() {
            match field.ty {
                Type::Group => wire::put_tag(self.out, field.number, WireType::GroupEnd),
                _ => wire::end_delimited(self.out, start),
            }
        }
    }

    fn mismatch(&self, shape: Shape<'_>, token: Token<'_>) -> Violation {
        let expected = match shape {
            Shape::Message(message) => match message.well_known {
                Some(WellKnown::Text(format)) => format.expected().to_owned(),
                _ => format!("an object ({})", message.name),
            },
            Shape::Field(field) if field.is_map => "an object".to_owned(),
            Shape::Field(_) => "an array".to_owned(),
            Shape::Item(field) => keyword(field.ty),
        };
        match token {
            Token::Scalar(value) => mismatch(expected, value),
            Token::Array => mismatch(expected, "an array"),
            Token::Object => mismatch(expected, "an object"),
        }
    }

    /// Whether `null` is a value of the field.
    fn takes_null(&self, field: &Field) -> bool {
        let is_value = self
            .types
            .message_of(field)
            .is_some_and(|message| message.well_known == Some(WellKnown::Value));
        !field.is_repeated()
            && (is_value
                || self
                    .types
                    .enum_of(field)
                    .is_some_and(|declared| declared.is_null))
    }

    fn scalar(&mut self, shape: Shape<'a>, value: Scalar<'_>) -> Result<bool, Violation> {
        if let (Shape::Field(field), Scalar::Null) = (shape, value)
            && !self.takes_null(field)
        {
            return Ok(false);
        }
        let token = Token::Scalar(value);
        let (shape, begun) = self.descend(shape, token);
        match shape {
            Shape::Item(field) => self.put(field, value)?,
            Shape::Message(Message {
                well_known: Some(WellKnown::Text(format)),
                ..
            }) => self.out.extend(format.parse(value)?),
            _ => return Err(self.mismatch(shape, token)),
        }
        self.end(begun);
        Ok(true)
    }

    /// Appends one value of a field that is not a message.
    fn put(&mut self, field: &Field, value: Scalar<'_>) -> Result<(), Violation> {
        let decoded;
        let raw = match (field.ty, value) {
            (Type::String, Scalar::Text(text)) => Raw::Bytes(text.as_bytes()),
            (Type::Bytes, Scalar::Text(text)) => {
                decoded = scalar::bytes(text)?;
                Raw::Bytes(&decoded)
            }
            (Type::String | Type::Bytes, _) => return Err(mismatch(keyword(field.ty), value)),
            (Type::Enum, _) => {
                Raw::Bits(scalar::enum_bits(&self.types.enums[field.target], value)?)
            }
            (ty, _) => Raw::Bits(scalar::bits(ty, value)?),
        };
        if !(field.omits_zero && matches!(raw, Raw::Bits(0) | Raw::Bytes([]))) {
            let wire_type = WireType::of(field.ty);
            if !field.packed {
                wire::put_tag(self.out, field.number, wire_type);
            }
            wire::put_value(self.out, wire_type, raw);
        }
        Ok(())
    }

    /// Runs `content` one level deeper, inside the messages around an array or object.
    fn nested<E: de::Error>(
        &mut self,
        shape: Shape<'a>,
        token: Token<'_>,
        content: impl FnOnce(&mut Self, Shape<'a>) -> Result<(), E>,
    ) -> Result<bool, E> {
        self.depth += 1;
        wire::check_depth(self.depth).map_err(|error| self.fail(error))?;
        let (shape, begun) = self.descend(shape, token);
        content(self, shape)?;
        self.end(begun);
        self.depth -= 1;
        Ok(true)
    }

    fn list<'de, A: SeqAccess<'de>>(
        &mut self,
        field: &'a Field,
        mut items: A,
    ) -> Result<(), A::Error> {
        let before = self.out.len();
        let packed = field
            .packed
            .then(|| wire::begin_delimited(self.out, field.number));
        let mut count = 0usize;
        while (items.next_element_seed(self.slot(Shape::Item(field))))
            .map_err(|error| self.locate(count, error))?
            .is_some()
        {
            count += 1;
        }
        match packed {
            Some(_) if count == 0 => self.out.truncate(before),
            Some(start) => wire::end_delimited(self.out, start),
            None => {}
        }
        Ok(())
    }

    fn map<'de, A: MapAccess<'de>>(
        &mut self,
        field: &Field,
        (key, value): (&Field, &'a Field),
        mut members: A,
    ) -> Result<(), A::Error> {
        while let Some(Key(name)) = members.next_key()? {
            let start = wire::begin_delimited(self.out, field.number);
            let written = match name.parse() {
                Ok(flag) if key.ty == Type::Bool => Scalar::Bool(flag),
                _ => Scalar::Text(&name),
            };
            self.put(key, written)
                .map_err(|error| self.fail(within(&name, error)))?;
            members
                .next_value_seed(self.slot(Shape::Item(value)))
                .map_err(|error| self.locate(&name, error))?;
            wire::end_delimited(self.out, start);
        }
        Ok(())
    }

    fn message<'de, A: MapAccess<'de>>(
        &mut self,
        message: &'a Message,
        mut members: A,
    ) -> Result<(), A::Error> {
        let (first, start) = (self.written.len(), self.out.len());
        while let Some(Key(name)) = members.next_key()? {
            let Some(field) = message
                .by_name
                .get(&*name)
                .map(|index| &message.fields[*index])
            else {
                let unknown = violation(format!("{} has no such field", message.name));
                return Err(self.fail(within(name, unknown)));
            };
            let before = self.out.len();
            if members
                .next_value_seed(self.slot(Shape::Field(field)))
                .map_err(|error| self.locate(&name, error))?
            {
                self.written.push((field, before..self.out.len()));
            }
        }
        self.finish(message, first, start)
            .map_err(|error| self.fail(error))
    }

    /// Checks the fields of a message together and puts them in order. They are in `written` from `first` on,
    /// and in `out` from `start` on.
    fn finish(&mut self, message: &Message, first: usize, start: usize) -> Result<(), Violation> {
        let written = &mut self.written[first..];
        if !written.is_sorted_by(|a, b| a.0.number < b.0.number) {
            written.sort_unstable_by_key(|(field, _)| field.number);
            if let Some(pair) = written
                .windows(2)
                .find(|pair| pair[0].0.number == pair[1].0.number)
            {
                return Err(within(
                    &pair[0].0.name,
                    violation("the field is given twice"),
                ));
            }
            let end = self.out.len();
            for (_, bytes) in &*written {
                self.out.extend_from_within(bytes.clone());
            }
            self.out.drain(start..end);
        }
        let fields = || written.iter().map(|(field, _)| *field);
        if fields()
            .filter(|field| field.oneof.is_some())
            .nth(1)
            .is_some()
        {
            let mut members: Vec<_> = fields()
                .filter_map(|field| Some((field.oneof?, &field.name)))
                .collect();
            members.sort_by_key(|(oneof, _)| *oneof);
            if let Some([(oneof, one), (_, other)]) =
                members.windows(2).find(|pair| pair[0].0 == pair[1].0)
            {
                let oneof = &message.oneofs[*oneof];
                return Err(within(
                    other,
                    violation(format!(
                        "{one} is set too, and both are in the oneof {oneof}"
                    )),
                ));
            }
        }
        let required = fields()
            .filter(|field| field.label == Label::Required)
            .count();
        check_required(message, required, |number| {
            written
                .binary_search_by_key(&number, |(field, _)| field.number)
                .is_ok()
        })?;
        self.written.truncate(first);
        Ok(())
    }

    /// An `Any` is read whole first, because `@type` may be its last member.
    fn any(&mut self, mut members: Map<String, Value>) -> Result<(), Violation> {
        let url = match members.remove("@type") {
            Some(Value::String(url)) => url,
            None if members.is_empty() => return Ok(()),
            _ => {
                return Err(within(
                    "@type",
                    violation("expected the URL of a message type"),
                ));
            }
        };
        wire::put_tag(self.out, 1, WireType::Delimited);
        wire::put_value(self.out, WireType::Delimited, Raw::Bytes(url.as_bytes()));
        let (before, start) = (self.out.len(), wire::begin_delimited(self.out, 2));
        let name = well_known::type_name(&url);
        let message = self.types.message_named(name);
        if let Some(message) = message.filter(|message| message.well_known.is_none()) {
            // The fields are members of the same object as `@type`.
            self.depth -= 1;
            self.value(message, Value::Object(members))?;
            self.depth += 1;
        } else {
            match (
                message,
                members.remove("value").filter(|_| members.is_empty()),
            ) {
                (Some(message), Some(value)) => self
                    .value(message, value)
                    .map_err(|error| within("value", error))?,
                (Some(_), None) => {
                    return Err(violation(format!(
                        "an Any with a {name} has only @type and value"
                    )));
                }
                (None, Some(Value::String(text))) => self
                    .out
                    .extend(scalar::bytes(&text).map_err(|error| within("value", error))?),
                (None, _) => {
                    return Err(within(
                        "@type",
                        violation(format!("the schema has no message type {name}")),
                    ));
                }
            }
        }
        if self.out.len() == start {
            self.out.truncate(before);
        } else {
            wire::end_delimited(self.out, start);
        }
        Ok(())
    }

    fn value(&mut self, message: &'a Message, value: Value) -> Result<(), Violation> {
        let encoded = self.slot(Shape::Message(message)).deserialize(value);
        encoded.map(drop).map_err(|error| {
            self.error
                .take()
                .unwrap_or_else(|| violation(error.to_string()))
        })
    }
}

impl Token<'_> {
    /// The field of `google.protobuf.Value` that holds this kind of value.
    fn value_field(self) -> u32 {
        match self {
            Self::Scalar(Scalar::Null) => 1,
            Self::Scalar(Scalar::Integer(_) | Scalar::Float(_)) => 2,
            Self::Scalar(Scalar::Text(_)) => 3,
            Self::Scalar(Scalar::Bool(_)) => 4,
            Self::Object => 5,
            Self::Array => 6,
        }
    }
}

impl Slot<'_, '_> {
    fn scalar<E: de::Error>(self, value: Scalar<'_>) -> Result<bool, E> {
        self.encoder
            .scalar(self.shape, value)
            .map_err(|error| self.encoder.fail(error))
    }
}

impl<'de> DeserializeSeed<'de> for Slot<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<bool, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Slot<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<bool, E> {
        self.scalar(Scalar::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<bool, E> {
        self.scalar(Scalar::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<bool, E> {
        self.scalar(Scalar::Integer(value.into()))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<bool, E> {
        self.scalar(Scalar::Integer(value.into()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<bool, E> {
        self.scalar(Scalar::Float(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<bool, E> {
        self.scalar(Scalar::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<bool, A::Error> {
        self.encoder
            .nested(self.shape, Token::Array, |encoder, shape| match shape {
                Shape::Field(field) if !field.is_map => encoder.list(field, items),
                _ => Err(encoder.fail(encoder.mismatch(shape, Token::Array))),
            })
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<bool, A::Error> {
        self.encoder
            .nested(self.shape, Token::Object, |encoder, shape| {
                if let Shape::Field(field) = shape
                    && let Some(entry) = encoder.types.entry_of(field)
                {
                    return encoder.map(field, entry, members);
                }
                match shape {
                    Shape::Message(
                        message @ Message {
                            well_known: None, ..
                        },
                    ) => encoder.message(message, members),
                    Shape::Message(Message {
                        well_known: Some(WellKnown::Any),
                        ..
                    }) => {
                        let members = Map::deserialize(MapAccessDeserializer::new(members))?;
                        encoder.any(members).map_err(|error| encoder.fail(error))
                    }
                    _ => Err(encoder.fail(encoder.mismatch(shape, Token::Object))),
                }
            })
    }
}
