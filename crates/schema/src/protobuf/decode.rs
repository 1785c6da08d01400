//! From a payload to JSON.
//!
//! The form is Protobuf's JSON mapping, except that fields have their declared names and 64-bit integers are
//! numbers. A field without presence is always there, because its zero value is not on the wire. Other fields that
//! are not set, and unknown fields, are left out.

use std::collections::{BTreeMap, HashMap};

use super::{
    check::{check, values_of},
    descriptor::Type,
    scalar::{self, write_string},
    types::{Field, Message, Types},
    violation,
    well_known::{self, WellKnown},
    wire::{Raw, Reader, WireType, check_depth},
    within,
};
use crate::{
    Violation,
    limits::{DATA_DEPTH, DECODED_BYTES},
};

/// The encoded fields of one record. Each takes memory while its message is sorted.
const FIELDS: usize = 1 << 20;

/// A field's index in its message, and one of its encoded values.
type Occurrence<'a> = (usize, Raw<'a>);

pub(super) fn decode(
    types: &Types,
    message: &Message,
    payload: &[u8],
) -> Result<String, Violation> {
    check(types, message, payload, message.levels())?;
    let out = Vec::with_capacity((payload.len() * 2).min(DECODED_BYTES));
    let mut decoder = Decoder {
        types,
        out,
        fields: 0,
    };
    decoder.message(message, &[(0, Raw::Bytes(payload))], message.levels())?;
    decoder.check_size()?;
    String::from_utf8(decoder.out).map_err(|error| violation(error.to_string()))
}

struct Decoder<'a> {
    types: &'a Types,
    out: Vec<u8>,
    fields: usize,
}

impl Decoder<'_> {
    fn check_size(&self) -> Result<(), Violation> {
        if self.out.len() > DECODED_BYTES {
            return Err(violation(format!(
                "its JSON is larger than {} MiB",
                DECODED_BYTES >> 20
            )));
        } else if self.fields > FIELDS {
            return Err(violation(format!("it has more than {FIELDS} fields")));
        }
        Ok(())
    }

    /// The fields of a message in order of number. A message that occurs in several parts is their merger, and
    /// the last member of a oneof replaces the others.
    fn gather<'p>(
        &mut self,
        message: &Message,
        parts: &[Occurrence<'p>],
    ) -> Result<Vec<Occurrence<'p>>, Violation> {
        let mut found = Vec::new();
        // For each oneof, its last member and where that replaced another.
        let mut oneofs = HashMap::new();
        for (_, part) in parts {
            let mut reader = Reader(part.bytes());
            while !reader.is_empty() {
                let (number, wire_type) = reader.tag()?;
                let raw = reader.value(number, wire_type)?;
                let Some(index) = message.index_of(number) else {
                    continue;
                };
                if let Some(oneof) = message.fields[index].oneof
                    && oneofs.get(&oneof).is_none_or(|(last, _)| *last != index)
                {
                    oneofs.insert(oneof, (index, found.len()));
                }
                found.push((index, raw));
                self.fields += 1;
                self.check_size()?;
            }
        }
        let mut position = 0;
        found.retain(|(index, _)| {
            position += 1;
            let last = message.fields[*index]
                .oneof
                .and_then(|oneof| oneofs.get(&oneof));
            last.is_none_or(|(_, since)| position > *since)
        });
        found.sort_by_key(|(index, _)| *index);
        Ok(found)
    }

    /// `depth` counts the levels around the message's fields.
    fn message(
        &mut self,
        message: &Message,
        parts: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        let joined = || {
            parts
                .iter()
                .map(|(_, part)| part.bytes())
                .collect::<Vec<_>>()
                .concat()
        };
        match message.well_known {
            None => {
                self.out.push(b'{');
                self.members(message, parts, depth)?;
                self.close(b'}');
            }
            Some(WellKnown::Text(format)) => write_string(&mut self.out, &format.print(&joined())?),
            Some(WellKnown::Any) => self.any(parts, depth)?,
            Some(WellKnown::Wrapper | WellKnown::Value) => {
                let found = self.gather(message, parts)?;
                // Without a field, this is the wrapped zero value, or the first kind of `Value`: null.
                let index = found.first().map_or(0, |(index, _)| *index);
                self.field(&message.fields[index], &found, depth)?;
            }
        }
        Ok(())
    }

    /// Ends an object or array, in which every member is followed by a comma.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn members(
        &mut self,
        message: &Message,
        parts: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        let mut implied = message.without_presence.iter().copied().peekable();
        for values in self.gather(message, parts)?.chunk_by(|a, b| a.0 == b.0) {
            let index = values[0].0;
            while let Some(earlier) = implied.next_if(|&other| other <= index) {
                if earlier < index {
                    self.member(&message.fields[earlier], &[], depth)?;
                }
            }
            self.member(&message.fields[index], values, depth)?;
        }
        implied.try_for_each(|index| self.member(&message.fields[index], &[], depth))
    }

    fn member(
        &mut self,
        field: &Field,
        values: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        // At the greatest depth, even an empty list would make JSON that cannot be encoded again.
        if values.is_empty() && field.is_repeated() && DATA_DEPTH <= depth {
            return Ok(());
        }
        // Names need no escapes.
        for part in ["\"", &field.name, "\":"] {
            self.out.extend_from_slice(part.as_bytes());
        }
        self.field(field, values, depth)
            .map_err(|error| within(&field.name, error))?;
        self.out.push(b',');
        self.check_size()
    }

    fn field(
        &mut self,
        field: &Field,
        values: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        let depth = depth + field.levels;
        if let Some(entry) = self.types.entry_of(field) {
            self.map(entry, values, depth)
        } else if field.is_repeated() {
            self.list(field, values, depth)
        } else {
            self.value(field, values, depth)
        }
    }

    fn list(
        &mut self,
        field: &Field,
        values: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        self.out.push(b'[');
        let wire_type = WireType::of(field.ty);
        for (at, value) in values.iter().enumerate() {
            match value.1 {
                Raw::Bytes(packed) if wire_type.is_packable() => {
                    let mut packed = Reader(packed);
                    while !packed.is_empty() {
                        self.value(field, &[(0, packed.value(field.number, wire_type)?)], depth)?;
                        self.out.push(b',');
                    }
                }
                _ => {
                    self.value(field, &[*value], depth)
                        .map_err(|error| within(at, error))?;
                    self.out.push(b',');
                }
            }
        }
        self.close(b']');
        Ok(())
    }

    fn map(
        &mut self,
        (key, value): (&Field, &Field),
        entries: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        // Of entries with one key, the last counts.
        let mut by_key = BTreeMap::new();
        for (_, entry) in entries {
            let found = values_of(entry.bytes(), key.number)
                .last()
                .unwrap_or(Raw::Bits(0));
            by_key.insert(scalar::key_text(key.ty, found)?, entry.bytes());
        }
        self.out.push(b'{');
        for (name, entry) in by_key {
            write_string(&mut self.out, &name);
            self.out.push(b':');
            let parts: Vec<_> = values_of(entry, value.number)
                .take(FIELDS)
                .map(|raw| (0, raw))
                .collect();
            self.fields += parts.len();
            self.field(value, &parts, depth)
                .map_err(|error| within(name, error))?;
            self.out.push(b',');
        }
        self.close(b'}');
        Ok(())
    }

    /// One value: the merger of all parts of a message, else the last one, or the default if there is none.
    fn value(
        &mut self,
        field: &Field,
        parts: &[Occurrence<'_>],
        depth: usize,
    ) -> Result<(), Violation> {
        self.check_size()?;
        if let Some(message) = self.types.message_of(field) {
            return self.message(message, parts, depth);
        }
        let last = parts.last().map(|(_, raw)| *raw);
        if let Some(declared) = self.types.enum_of(field) {
            let number = last.map_or(declared.default, |raw| raw.bits() as i32);
            if declared.is_null {
                self.out.extend_from_slice(b"null");
                return Ok(());
            } else if let Some(name) = declared.names.get(&number) {
                write_string(&mut self.out, name);
                return Ok(());
            }
        }
        scalar::write(&mut self.out, field.ty, last.unwrap_or(Raw::Bits(0)))
    }

    /// An `Any` of a type that the schema does not have keeps its bytes, as base64 in `value`.
    fn any(&mut self, parts: &[Occurrence<'_>], depth: usize) -> Result<(), Violation> {
        let last = |number| {
            let values = parts
                .iter()
                .flat_map(|(_, part)| values_of(part.bytes(), number));
            values.last().unwrap_or(Raw::Bytes(&[]))
        };
        let (url, value) = (last(1).text()?, last(2));
        if url.is_empty() && value.bytes().is_empty() {
            self.out.extend_from_slice(b"{}");
            return Ok(());
        }
        self.out.extend_from_slice(b"{\"@type\":");
        write_string(&mut self.out, url);
        self.out.push(b',');
        match self.types.message_named(well_known::type_name(url)) {
            Some(message) if message.well_known.is_none() => {
                check(self.types, message, value.bytes(), depth)?;
                self.members(message, &[(0, value)], depth)?;
            }
            Some(message) => {
                let depth = depth + message.levels();
                check_depth(depth)?;
                check(self.types, message, value.bytes(), depth)?;
                self.out.extend_from_slice(b"\"value\":");
                self.message(message, &[(0, value)], depth)?;
            }
            None => {
                self.out.extend_from_slice(b"\"value\":");
                scalar::write(&mut self.out, Type::Bytes, value)?;
            }
        }
        self.close(b'}');
        Ok(())
    }
}
