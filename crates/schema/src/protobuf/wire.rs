//! The Protobuf binary encoding: tags, varints and lengths.

use super::{descriptor::Type, violation};
use crate::{Violation, limits::DATA_DEPTH};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    Group = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

impl WireType {
    pub(super) fn of(ty: Type) -> Self {
        match ty {
            Type::Double | Type::Fixed64 | Type::Sfixed64 => Self::Fixed64,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => Self::Fixed32,
            Type::String | Type::Bytes | Type::Message => Self::Delimited,
            Type::Group => Self::Group,
            _ => Self::Varint,
        }
    }

    pub(super) fn is_packable(self) -> bool {
        matches!(self, Self::Varint | Self::Fixed32 | Self::Fixed64)
    }
}

/// A value as it is encoded: the bits of a number, or the bytes of a string, message, group or packed list.
#[derive(Clone, Copy)]
pub(super) enum Raw<'a> {
    Bits(u64),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    pub(super) fn bits(self) -> u64 {
        match self {
            Self::Bits(bits) => bits,
            Self::Bytes(_) => 0,
        }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Bits(_) => &[],
            Self::Bytes(bytes) => bytes,
        }
    }

    pub(super) fn text(self) -> Result<&'a str, Violation> {
        str::from_utf8(self.bytes()).map_err(|_| violation("the string is not valid UTF-8"))
    }
}

/// The rest of a message or packed list.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a field's number and wire type.
    pub(super) fn tag(&mut self) -> Result<(u32, WireType), Violation> {
        let tag = self.varint()?;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Delimited,
            3 => WireType::Group,
            4 => WireType::GroupEnd,
            5 => WireType::Fixed32,
            other => return Err(malformed(&format!("there is no wire type {other}"))),
        };
        match u32::try_from(tag) {
            Ok(tag @ 8..) => Ok((tag >> 3, wire_type)),
            _ => Err(malformed(&format!("there is no field number {}", tag >> 3))),
        }
    }

    /// Reads the value of the field `number`.
    pub(super) fn value(&mut self, number: u32, wire_type: WireType) -> Result<Raw<'a>, Violation> {
        Ok(match wire_type {
            WireType::Varint => Raw::Bits(self.varint()?),
            WireType::Fixed32 => Raw::Bits(u32::from_le_bytes(self.fixed()?).into()),
            WireType::Fixed64 => Raw::Bits(u64::from_le_bytes(self.fixed()?)),
            WireType::Delimited => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                Raw::Bytes(self.0.split_off(..length).ok_or_else(truncated)?)
            }
            WireType::Group => Raw::Bytes(self.group(number, 1)?),
            WireType::GroupEnd => return Err(malformed("a group ends that has not begun")),
        })
    }

    fn group(&mut self, number: u32, depth: usize) -> Result<&'a [u8], Violation> {
        check_depth(depth)?;
        let start = self.0;
        loop {
            let length = start.len() - self.0.len();
            match self.tag()? {
                (end, WireType::GroupEnd) if end == number => return Ok(&start[..length]),
                (inner, WireType::Group) => drop(self.group(inner, depth + 1)?),
                (inner, wire_type) => drop(self.value(inner, wire_type)?),
            }
        }
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Violation> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn varint(&mut self) -> Result<u64, Violation> {
        let mut value = 0;
        for (at, byte) in self.0.iter().enumerate() {
            if at == 9 && *byte > 1 {
                return Err(malformed("a varint has more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << (7 * at);
            if *byte < 0x80 {
                self.0 = &self.0[at + 1..];
                return Ok(value);
            }
        }
        Err(truncated())
    }
}

#[cold]
fn malformed(reason: &str) -> Violation {
    violation(format!("it is not valid Protobuf: {reason}"))
}

fn truncated() -> Violation {
    malformed("it ends in the middle of a value")
}

/// Refuses more levels than a record may have. All directions count them as in JSON.
pub(super) fn check_depth(depth: usize) -> Result<(), Violation> {
    if depth > DATA_DEPTH {
        return Err(violation(format!(
            "it is nested more than {DATA_DEPTH} levels deep"
        )));
    }
    Ok(())
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn put_tag(out: &mut Vec<u8>, number: u32, wire_type: WireType) {
    put_varint(out, u64::from(number) << 3 | wire_type as u64);
}

/// Appends a value without its tag.
pub(super) fn put_value(out: &mut Vec<u8>, wire_type: WireType, value: Raw<'_>) {
    match (wire_type, value) {
        (WireType::Fixed32, Raw::Bits(bits)) => out.extend((bits as u32).to_le_bytes()),
        (WireType::Fixed64, Raw::Bits(bits)) => out.extend(bits.to_le_bytes()),
        (_, Raw::Bits(bits)) => put_varint(out, bits),
        (_, Raw::Bytes(bytes)) => {
            put_varint(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
    }
}

/// Begins a field whose length is not known yet, and returns where its content starts.
pub(super) fn begin_delimited(out: &mut Vec<u8>, number: u32) -> usize {
    put_tag(out, number, WireType::Delimited);
    out.push(0);
    out.len()
}

/// Fills in the length of the content from `start` on.
pub(super) fn end_delimited(out: &mut Vec<u8>, start: usize) {
    let (end, length) = (out.len(), out.len() - start);
    if length < 0x80 {
        out[start - 1] = length as u8;
    } else {
        out[start - 1] = length as u8 | 0x80;
        put_varint(out, length as u64 >> 7);
        let added = out.len() - end;
        out[start..].rotate_right(added);
    }
}
