//! Between a datum and its payload in the wire format. They differ only for a schema whose type is `bytes`:
//! serializers leave out the length.
//!
//! Release 6db1ad5 wrote the length, and nothing in a record says who wrote it. Under a schema from that time,
//! a payload that starts with the length of its rest is therefore read as a datum.

use std::borrow::Cow;

use super::Schema;
use super::model::Kind;

/// A length as a zigzag varint.
fn length(len: usize) -> Vec<u8> {
    let (mut bytes, mut zigzag) = (Vec::new(), len << 1);
    while 0x80 <= zigzag {
        bytes.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag as u8);
    bytes
}

/// What follows the length, if `data` starts with the length of its rest.
fn after_length(data: &[u8]) -> Option<&[u8]> {
    let last = data.iter().take(5).position(|byte| *byte < 0x80)?;
    let (prefix, rest) = data.split_at(last + 1);
    (prefix == length(rest.len())).then_some(rest)
}

impl Schema {
    pub(crate) fn is_bytes(&self) -> bool {
        matches!(self.model[self.model.root].kind, Kind::Bytes)
    }

    /// Notes that stored records of this schema may have a length.
    pub(crate) fn allow_length(&mut self) {
        self.may_have_length = true;
    }

    /// The datum that a payload stands for.
    pub(crate) fn datum<'a>(&self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        if !self.is_bytes() || (self.may_have_length && after_length(payload).is_some()) {
            return payload.into();
        }
        [&length(payload.len()), payload].concat().into()
    }

    /// Turns the datum from `start` on into a payload. It keeps its length where stored records may have one.
    pub(crate) fn datum_to_payload(&self, data: &mut Vec<u8>, start: usize) {
        if self.is_bytes()
            && !self.may_have_length
            && let Some(len) = after_length(&data[start..]).map(<[u8]>::len)
        {
            data.drain(start..data.len() - len);
        }
    }

    /// Removes the length that a payload from `start` on has kept, unless its bytes would then be read as a datum.
    pub(crate) fn drop_kept_length(&self, data: &mut Vec<u8>, start: usize) {
        if self.is_bytes()
            && self.may_have_length
            && let Some(bytes) = after_length(&data[start..])
            && after_length(bytes).is_none()
        {
            let end = data.len() - bytes.len();
            data.drain(start..end);
        }
    }
}
