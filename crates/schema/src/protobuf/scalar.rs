//! Numbers, strings, bytes and enums between JSON and their encoded form.

use std::{borrow::Cow, fmt, io::Write};

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
    prelude::BASE64_STANDARD,
};

use super::{
    descriptor::{Type, keyword},
    types::Enum,
    violation,
    wire::Raw,
};
use crate::Violation;

/// The greatest magnitude up to which a float holds every integer.
const EXACT_FLOAT: f64 = (1u64 << 53) as f64;

/// A JSON value other than an object or array.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(&'a str),
}

impl fmt::Display for Scalar<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Float(value) => write!(f, "{value:?}"),
            Self::Text(value) => write!(f, "\"{value:.60}\""),
        }
    }
}

pub(super) fn mismatch(expected: impl fmt::Display, found: impl fmt::Display) -> Violation {
    violation(format!("expected {expected}, found {found}"))
}

/// The encoded bits of a number or boolean. Numbers may be in strings, as in Protobuf's JSON mapping.
pub(super) fn bits(ty: Type, value: Scalar<'_>) -> Result<u64, Violation> {
    let wrong_type = || mismatch(keyword(ty), value);
    let bits = match (ty, value) {
        (Type::Bool, Scalar::Bool(value)) => Some(value.into()),
        (Type::Bool, _) => return Err(wrong_type()),
        (Type::Double, _) => Some(float(value).ok_or_else(wrong_type)?.to_bits()),
        (Type::Float, _) => {
            let wide = float(value).ok_or_else(wrong_type)?;
            let narrow = wide as f32;
            (narrow.is_finite() == wide.is_finite()).then(|| narrow.to_bits().into())
        }
        _ => {
            let value = integer(value).ok_or_else(wrong_type)?;
            let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
            match ty {
                Type::Uint32 | Type::Fixed32 => u32::try_from(value).ok().map(u64::from),
                Type::Uint64 | Type::Fixed64 => u64::try_from(value).ok(),
                Type::Int64 | Type::Sfixed64 => i64::try_from(value).ok().map(i64::cast_unsigned),
                Type::Sint64 => i64::try_from(value).ok().map(zigzag),
                Type::Sint32 => i32::try_from(value).ok().map(|value| zigzag(value.into())),
                _ => i32::try_from(value)
                    .ok()
                    .map(|value| i64::from(value).cast_unsigned()),
            }
        }
    };
    bits.ok_or_else(|| violation(format!("{value} is out of range for {}", keyword(ty))))
}

fn integer(value: Scalar<'_>) -> Option<i128> {
    let exact =
        |value: f64| (value.fract() == 0.0 && value.abs() < EXACT_FLOAT).then_some(value as i128);
    match value {
        Scalar::Integer(value) => Some(value),
        Scalar::Float(value) => exact(value),
        Scalar::Text(text) => text.parse().ok().or_else(|| exact(text.parse().ok()?)),
        Scalar::Null | Scalar::Bool(_) => None,
    }
}

fn float(value: Scalar<'_>) -> Option<f64> {
    match value {
        Scalar::Integer(value) => Some(value as f64),
        Scalar::Float(value) => Some(value),
        Scalar::Text("NaN") => Some(f64::NAN),
        Scalar::Text("Infinity") => Some(f64::INFINITY),
        Scalar::Text("-Infinity") => Some(f64::NEG_INFINITY),
        Scalar::Text(text) => text.parse().ok().filter(|value: &f64| value.is_finite()),
        Scalar::Null | Scalar::Bool(_) => None,
    }
}

/// The encoded bits of an enum value, given by name or number.
pub(super) fn enum_bits(declared: &Enum, value: Scalar<'_>) -> Result<u64, Violation> {
    let number = match value {
        Scalar::Null if declared.is_null => Some(0),
        Scalar::Text(name) => declared.numbers.get(name).copied(),
        _ => integer(value).and_then(|number| number.try_into().ok()),
    };
    let number = number.ok_or_else(|| {
        violation(format!(
            "{value} is not a value of the enum {}",
            declared.name
        ))
    })?;
    declared.check(number)?;
    Ok(i64::from(number).cast_unsigned())
}

/// Decodes base64 of either alphabet, with or without padding.
pub(super) fn bytes(text: &str) -> Result<Vec<u8>, Violation> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, CONFIG);
    static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, CONFIG);
    let decoded = STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text));
    decoded.map_err(|_| mismatch("bytes in base64", Scalar::Text(text)))
}

/// The value of an encoded integer.
fn integer_of(ty: Type, bits: u64) -> i128 {
    let unzigzag = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
    match ty {
        Type::Uint32 | Type::Fixed32 => (bits as u32).into(),
        Type::Uint64 | Type::Fixed64 => bits.into(),
        Type::Int64 | Type::Sfixed64 => bits.cast_signed().into(),
        Type::Sint64 => unzigzag(bits).into(),
        Type::Sint32 => unzigzag((bits as u32).into()).into(),
        _ => (bits as i32).into(),
    }
}

/// A map key as the name of a JSON member.
pub(super) fn key_text(ty: Type, raw: Raw<'_>) -> Result<Cow<'_, str>, Violation> {
    Ok(match ty {
        Type::String => raw.text()?.into(),
        Type::Bool => (raw.bits() != 0).to_string().into(),
        _ => integer_of(ty, raw.bits()).to_string().into(),
    })
}

pub(super) fn write_string(out: &mut Vec<u8>, text: &str) {
    // Writing to a vector cannot fail.
    let _ = serde_json::to_writer(out, text);
}

/// Appends a value as JSON. An enum value is written as its number.
pub(super) fn write(out: &mut Vec<u8>, ty: Type, raw: Raw<'_>) -> Result<(), Violation> {
    let bits = raw.bits();
    match ty {
        Type::String => write_string(out, raw.text()?),
        Type::Bytes => write_string(out, &BASE64_STANDARD.encode(raw.bytes())),
        Type::Bool => out.extend_from_slice(if bits == 0 { b"false" } else { b"true" }),
        Type::Float => write_float(out, f32::from_bits(bits as u32)),
        Type::Double => write_float(out, f64::from_bits(bits)),
        _ => drop(serde_json::to_writer(out, &integer_of(ty, bits))),
    }
    Ok(())
}

fn write_float(out: &mut Vec<u8>, value: impl Into<f64> + fmt::Debug + Copy) {
    match value.into() {
        f64::INFINITY => write_string(out, "Infinity"),
        f64::NEG_INFINITY => write_string(out, "-Infinity"),
        wide if wide.is_nan() => write_string(out, "NaN"),
        _ => {
            let _ = write!(out, "{value:?}");
            // A `Struct` has only doubles, and its integers should come back as they were written.
            if out.ends_with(b".0") {
                out.truncate(out.len() - 2);
            }
        }
    }
}
