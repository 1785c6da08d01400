//! The wire format of Confluent's serializers: a prefix that names a schema, and a payload.
//!
//! The prefix is `00` and an id, or `01` and a GUID. For Protobuf, the indexes of the message type follow. It
//! stands in front of the payload, or in a header of the record.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::limits::SCHEMA_DEPTH;
use super::{Compiled, SchemaType, Violation};

/// The header that holds the prefix of a key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that holds the prefix of a value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const BY_ID: u8 = 0;
const BY_GUID: u8 = 1;

/// How a prefix names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaKey {
    Id(u32),
    Guid([u8; 16]),
}

/// A key or value in the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Framed<'a> {
    pub schema: SchemaKey,
    /// What follows the id or GUID.
    rest: &'a [u8],
    /// The payload, if the prefix came from a header.
    bare: Option<&'a [u8]>,
}

fn violation(reason: &str) -> Violation {
    Violation {
        path: String::new(),
        reason: reason.to_owned(),
    }
}

impl<'a> Framed<'a> {
    /// Parses `data`, whose schema header has the value `header`. None if it does not claim to be in the wire
    /// format: no JSON text starts with one of the two magic bytes.
    pub fn parse(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Option<Self>, Violation> {
        let split = match header.unwrap_or(data) {
            [BY_ID, rest @ ..] => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaKey::Id(u32::from_be_bytes(*id)), rest)),
            [BY_GUID, rest @ ..] => rest
                .split_first_chunk()
                .map(|(guid, rest)| (SchemaKey::Guid(*guid), rest)),
            _ if header.is_some() => None,
            _ => return Ok(None),
        };
        let (schema, rest) = split.ok_or_else(|| match header {
            Some(_) => violation("its schema header holds neither a schema id nor a GUID"),
            None => violation("it ends within the prefix of the wire format"),
        })?;
        let bare = header.map(|_| data);
        Ok(Some(Self { schema, rest, bare }))
    }

    /// Checks the payload against the schema that the prefix names.
    pub fn check(&self, schema: &Compiled) -> Result<(), Violation> {
        let (indexes, payload) = self.split(schema.kind())?;
        schema.check_payload(&indexes, payload)
    }

    /// The payload as JSON.
    pub fn decode(&self, schema: &Compiled) -> Result<String, Violation> {
        let (indexes, payload) = self.split(schema.kind())?;
        schema.decode(&indexes, payload)
    }

    /// The message indexes and the payload.
    pub(crate) fn split(&self, kind: SchemaType) -> Result<(Vec<usize>, &'a [u8]), Violation> {
        let mut rest = self.rest;
        let indexes = match kind {
            SchemaType::Protobuf if self.bare.is_some() && rest.is_empty() => vec![0],
            SchemaType::Protobuf => take_indexes(&mut rest).ok_or_else(|| {
                violation("the schema id is not followed by valid Protobuf message indexes")
            })?,
            _ => Vec::new(),
        };
        Ok((indexes, self.bare.unwrap_or(rest)))
    }
}

/// A count and that many positions; a count of 0 stands for `[0]`.
fn take_indexes(rest: &mut &[u8]) -> Option<Vec<usize>> {
    match take_zigzag(rest)? {
        0 => Some(vec![0]),
        count @ ..=SCHEMA_DEPTH => (0..count).map(|_| take_zigzag(rest)).collect(),
        _ => None,
    }
}

/// A zigzag varint that is not negative.
fn take_zigzag(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (value & 1 == 0).then_some(value >> 1);
        }
    }
    None
}

/// Checks plain JSON and encodes it with a prefix by id. For Protobuf it is the file's first message.
pub fn encode(id: u32, schema: &Compiled, json: &[u8]) -> Result<Vec<u8>, Violation> {
    let mut data = Vec::with_capacity(json.len() + 6);
    data.push(BY_ID);
    data.extend_from_slice(&id.to_be_bytes());
    if schema.kind() == SchemaType::Protobuf {
        data.push(0);
    }
    schema.encode(json, &mut data)?;
    Ok(data)
}

/// As [`encode`], for a value. Under an Avro `bytes` schema of release 6db1ad5, [`encode`]
/// writes a length as that release did, so that a key keeps its bytes. A value need not.
pub fn encode_value(id: u32, schema: &Compiled, json: &[u8]) -> Result<Vec<u8>, Violation> {
    let mut data = encode(id, schema, json)?;
    if let Compiled::Avro(schema) = schema {
        schema.drop_kept_length(&mut data, 1 + size_of_val(&id));
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Parts = (SchemaKey, Vec<usize>, Vec<u8>);

    fn parts(kind: SchemaType, data: &[u8], header: Option<&[u8]>) -> Option<Parts> {
        let framed = Framed::parse(data, header).ok()?.unwrap();
        let (indexes, payload) = framed.split(kind).ok()?;
        Some((framed.schema, indexes, payload.to_vec()))
    }

    #[test]
    fn a_prefix_names_its_schema_by_id_or_guid_in_the_data_or_in_a_header() {
        use SchemaType::{Avro, Protobuf};
        let (id, guid) = (SchemaKey::Id(7), SchemaKey::Guid([9; 16]));
        let by_guid = |rest: &[u8]| [&[1][..], &[9; 16], rest].concat();
        let of = |key, indexes: &[usize]| Some((key, indexes.to_vec(), b"\x02a".to_vec()));
        assert_eq!(parts(Avro, b"\0\0\0\0\x07\x02a", None), of(id, &[]));
        assert_eq!(parts(Avro, &by_guid(b"\x02a"), None), of(guid, &[]));
        assert_eq!(parts(Avro, b"\x02a", Some(&by_guid(b""))), of(guid, &[]));
        for (indexes, wanted) in [
            (&[0][..], &[0][..]),
            (&[4, 4, 2], &[2, 1]),
            (&[2, 0x80, 1], &[64]),
        ] {
            let data = [b"\0\0\0\0\x07", indexes, b"\x02a"].concat();
            assert_eq!(parts(Protobuf, &data, None), of(id, wanted));
            let header = by_guid(indexes);
            assert_eq!(parts(Protobuf, b"\x02a", Some(&header)), of(guid, wanted));
        }
    }

    #[test]
    fn json_has_no_prefix_and_a_broken_prefix_is_refused() {
        for plain in [&b""[..], b"{}", b" 1"] {
            assert_eq!(Framed::parse(plain, None), Ok(None));
        }
        assert!(Framed::parse(b"\0\0\0\0", None).is_err());
        assert!(Framed::parse(&[1; 16], None).is_err());
        assert!(Framed::parse(b"{}", Some(b"7")).is_err());
        // Absent, negative, too few, too many and too long.
        for indexes in [&[][..], &[1], &[4, 2], &[0xfe, 0x7f], &[0x80; 9]] {
            let data = [b"\0\0\0\0\x07", indexes].concat();
            assert_eq!(parts(SchemaType::Protobuf, &data, None), None);
        }
    }
}
