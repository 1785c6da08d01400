//! JSON text as editors save it: a byte order mark is dropped, and UTF-16 becomes UTF-8.

use bytes::{Buf, Bytes};

use crate::error::ApiError;
use pilgrimage_core::record::well_formed_json;
use pilgrimage_core::types::Code;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Turns the pieces of a body into UTF-8, wherever they are cut. UTF-8 is passed on without a copy.
#[derive(Debug, Default)]
pub(crate) struct TextDecoder {
    /// None until the first bytes have told.
    encoding: Option<Encoding>,
    /// The beginning of a byte order mark or of a character.
    pending: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
enum Encoding {
    /// One ASCII byte has come: the next one tells UTF-8 from little-endian UTF-16.
    Undecided,
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

impl TextDecoder {
    /// The text that is complete with this piece; may be empty.
    pub(crate) fn feed(&mut self, mut piece: Bytes) -> Result<Bytes, ApiError> {
        if !self.pending.is_empty() {
            piece = [&std::mem::take(&mut self.pending)[..], &piece]
                .concat()
                .into();
        }
        let (encoding, mark) = match (self.encoding, &piece[..]) {
            (Some(encoding @ (Encoding::Utf8 | Encoding::Utf16(_))), _) => (encoding, 0),
            (_, []) | (None, [0 | 0xef | 0xfe | 0xff] | [0xef, 0xbb]) => {
                self.pending = piece.to_vec();
                return Ok(Bytes::new());
            }
            (None, [0xff, 0xfe, ..]) => (Encoding::Utf16(u16::from_le_bytes), 2),
            (None, [0xfe, 0xff, ..]) => (Encoding::Utf16(u16::from_be_bytes), 2),
            (None, text) if text.starts_with(UTF8_BOM) => (Encoding::Utf8, UTF8_BOM.len()),
            // JSON starts with ASCII and contains no NUL, so one in the first character means UTF-16.
            (None, [1..=0x7f, 0, ..]) => (Encoding::Utf16(u16::from_le_bytes), 0),
            (None, [0, 1..=0x7f, ..]) => (Encoding::Utf16(u16::from_be_bytes), 0),
            (None, [1..=0x7f]) => (Encoding::Undecided, 0),
            (Some(Encoding::Undecided), [0, ..]) => (Encoding::Utf16(u16::from_le_bytes), 1),
            _ => (Encoding::Utf8, 0),
        };
        self.encoding = Some(encoding);
        piece.advance(mark);
        let Encoding::Utf16(unit) = encoding else {
            return Ok(piece);
        };
        let (mut units, _) = piece.as_chunks::<2>();
        if let [whole @ .., last] = units
            && (0xd800..0xdc00).contains(&unit(*last))
        {
            // The second half of the surrogate pair is in the next piece.
            units = whole;
        }
        self.pending = piece[2 * units.len()..].to_vec();
        let chars = char::decode_utf16(units.iter().copied().map(unit));
        let text = chars.map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER));
        Ok(text.collect::<String>().into())
    }

    /// Checks that the body did not end inside a character.
    pub(crate) fn finish(&self) -> Result<(), ApiError> {
        self.pending.is_empty().then_some(()).ok_or_else(invalid)
    }
}

/// A whole JSON body as UTF-8, with U+FFFD for each half of a surrogate pair.
pub(crate) fn as_utf8(body: Bytes) -> Result<Bytes, ApiError> {
    let mut decoder = TextDecoder::default();
    let text = decoder.feed(body)?;
    decoder.finish().map(|()| well_formed_json(text))
}

fn invalid() -> ApiError {
    ApiError::new(
        Code::InvalidBody,
        "the body is neither valid UTF-8 nor valid UTF-16",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text_wherever_it_is_cut() {
        let text = "{\"a\":\"Łódź 😀\"}";
        let marked = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        let bodies: [Vec<u8>; 6] = [
            text.into(),
            marked.clone().into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for (body, step) in bodies
            .iter()
            .flat_map(|body| (1..8).map(move |step| (body, step)))
        {
            let mut decoder = TextDecoder::default();
            let pieces = body.chunks(step).map(Bytes::copy_from_slice);
            let decoded: Vec<u8> = pieces
                .flat_map(|piece| decoder.feed(piece).unwrap())
                .collect();
            decoder.finish().unwrap();
            assert_eq!(decoded, text.as_bytes(), "{body:?} by {step}");
        }
    }

    #[test]
    fn broken_utf16_is_refused() {
        for body in [&b"\xff\xfea"[..], b"\xff\xfe\x00\xd8"] {
            assert!(as_utf8(Bytes::from_static(body)).is_err(), "{body:?}");
        }
    }

    #[test]
    fn half_of_a_surrogate_pair_in_utf16_is_replaced() {
        let body = Bytes::from_static(b"\xff\xfe\x00\xdca\x00\x3d\xd8b\x00");
        assert_eq!(as_utf8(body).unwrap(), "\u{fffd}a\u{fffd}b");
    }
}
