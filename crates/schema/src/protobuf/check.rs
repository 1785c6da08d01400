//! Checking a payload against a message type, without building its values.
//!
//! Unknown fields pass, since Protobuf libraries keep them when they forward a message.

use super::{
    descriptor::{Label, Type, keyword},
    scalar,
    types::{Field, Message, Types},
    violation,
    wire::{Raw, Reader, WireType, check_depth},
    within,
};
use crate::Violation;

/// `depth` counts the levels around the message's fields.
pub(super) fn check(
    types: &Types,
    message: &Message,
    payload: &[u8],
    depth: usize,
) -> Result<(), Violation> {
    let mut reader = Reader(payload);
    let mut required = Vec::new();
    while !reader.is_empty() {
        let start = payload.len() - reader.0.len();
        let (number, wire_type) = reader.tag()?;
        let value = reader.value(number, wire_type);
        let Some(field) = message.field(number) else {
            value?;
            continue;
        };
        let raw = value.as_ref().ok().copied();
        if let Err(error) = value.and_then(|raw| check_field(types, field, wire_type, raw, depth)) {
            return Err(locate(types, message, field, &payload[..start], raw, error));
        }
        if field.label == Label::Required {
            required.push(number);
        }
    }
    required.sort_unstable();
    required.dedup();
    check_required(message, required.len(), |number| {
        required.binary_search(&number).is_ok()
    })
}

/// Names the first required field that is not set, if fewer than all (`count`) are.
pub(super) fn check_required(
    message: &Message,
    count: usize,
    is_set: impl Fn(u32) -> bool,
) -> Result<(), Violation> {
    if count == message.required {
        return Ok(());
    }
    let mut required = message
        .fields
        .iter()
        .filter(|field| field.label == Label::Required);
    match required.find(|field| !is_set(field.number)) {
        Some(field) => Err(within(
            &field.name,
            violation("the required field is missing"),
        )),
        None => Ok(()),
    }
}

fn check_field(
    types: &Types,
    field: &Field,
    wire_type: WireType,
    raw: Raw<'_>,
    depth: usize,
) -> Result<(), Violation> {
    let depth = depth + field.levels;
    check_depth(depth)?;
    let expected = WireType::of(field.ty);
    if wire_type == expected {
        return check_value(types, field, raw, depth);
    }
    if !(wire_type == WireType::Delimited && field.is_repeated() && expected.is_packable()) {
        let (ty, found) = (keyword(field.ty), wire_type as u8);
        return Err(violation(format!(
            "expected {ty} (wire type {}), found wire type {found}",
            expected as u8
        )));
    }
    let mut packed = Reader(raw.bytes());
    while !packed.is_empty() {
        check_value(types, field, packed.value(field.number, expected)?, depth)?;
    }
    Ok(())
}

fn check_value(types: &Types, field: &Field, raw: Raw<'_>, depth: usize) -> Result<(), Violation> {
    match field.ty {
        Type::String => raw.text().map(drop),
        Type::Enum => types.enums[field.target].check(raw.bits() as i32),
        Type::Message | Type::Group => {
            check(types, &types.messages[field.target], raw.bytes(), depth)
        }
        _ => Ok(()),
    }
}

/// Adds the field to an error's path, with the list index or map key. `before` is the message up to the field.
#[cold]
fn locate(
    types: &Types,
    message: &Message,
    field: &Field,
    before: &[u8],
    raw: Option<Raw<'_>>,
    mut error: Violation,
) -> Violation {
    if let Some((key, value)) = types.entry_of(field) {
        let found = raw.and_then(|entry| values_of(entry.bytes(), key.number).last());
        if let Some(rest) = error.path.strip_prefix(&format!("/{}", value.name))
            && let Ok(key) = scalar::key_text(key.ty, found.unwrap_or(Raw::Bits(0)))
        {
            error.path = rest.to_owned();
            error = within(key, error);
        }
    } else if field.is_repeated() && !WireType::of(field.ty).is_packable() {
        error = within(values_of(before, field.number).count(), error);
    }
    match message.levels() {
        // The fields of well-known types have no names in JSON.
        0 => error,
        _ => within(&field.name, error),
    }
}

/// The values of one field, as far as the message can be read.
pub(super) fn values_of(message: &[u8], number: u32) -> impl Iterator<Item = Raw<'_>> {
    let mut reader = Reader(message);
    let fields = std::iter::from_fn(move || {
        let (number, wire_type) = (!reader.is_empty()).then(|| reader.tag())?.ok()?;
        Some((number, reader.value(number, wire_type).ok()?))
    });
    fields.filter_map(move |(found, raw)| (found == number).then_some(raw))
}
