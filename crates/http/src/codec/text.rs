//! JSON text as editors save it: a byte order mark is dropped, and UTF-16 that has one becomes UTF-8.

use bytes::{Buf, Bytes};
use encoding_rs::{Decoder, Encoding, UTF_8};

use crate::error::ApiError;
use pilgrimage_core::record::well_formed_json;
use pilgrimage_core::types::Code;

const LONGEST_MARK: usize = 3;

/// Turns the pieces of a body into UTF-8, wherever they are cut. UTF-8 is passed on without a copy.
pub(crate) enum TextDecoder {
    /// The bytes so far, which may be the beginning of a byte order mark.
    Start(Bytes),
    Utf8,
    Utf16(Decoder),
}

impl Default for TextDecoder {
    fn default() -> Self {
        Self::Start(Bytes::new())
    }
}

impl TextDecoder {
    /// The text that is complete with this piece; may be empty.
    pub(crate) fn feed(&mut self, mut piece: Bytes) -> Result<Bytes, ApiError> {
        if let Self::Start(held) = self {
            if !held.is_empty() {
                piece = [&held[..], &piece].concat().into();
            }
            let (encoding, mark) = match Encoding::for_bom(&piece) {
                Some(marked) => marked,
                None if piece.iter().take(2).any(|byte| *byte == 0) => {
                    let why = "the body has a NUL byte, as UTF-16 without a byte order mark does; send UTF-8";
                    return Err(ApiError::new(Code::InvalidBody, why));
                }
                None if piece.len() < LONGEST_MARK && !piece.first().is_some_and(u8::is_ascii) => {
                    *held = piece;
                    return Ok(Bytes::new());
                }
                None => (UTF_8, 0),
            };
            piece.advance(mark);
            *self = match encoding == UTF_8 {
                true => Self::Utf8,
                false => Self::Utf16(encoding.new_decoder_without_bom_handling()),
            };
        }
        let Self::Utf16(decoder) = self else {
            return Ok(piece);
        };
        let room = decoder.max_utf8_buffer_length(piece.len());
        let mut text = String::with_capacity(room.ok_or_else(invalid)?);
        let _ = decoder.decode_to_string(&piece, &mut text, false);
        text.shrink_to_fit();
        Ok(text.into())
    }

    /// Checks that the body did not end inside a character.
    pub(crate) fn finish(&mut self) -> Result<(), ApiError> {
        let is_cut = match std::mem::replace(self, Self::Utf8) {
            Self::Start(held) => !held.is_empty(),
            Self::Utf8 => false,
            Self::Utf16(mut decoder) => {
                let (.., had_errors) = decoder.decode_to_utf8(&[], &mut [0; 8], true);
                had_errors
            }
        };
        if is_cut { Err(invalid()) } else { Ok(()) }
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
        let bodies: [Vec<u8>; 4] = [
            text.into(),
            marked.clone().into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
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
    fn utf16_without_a_byte_order_mark_is_named_as_the_cause() {
        for body in [b"[\0]\0", b"\0[\0]"] {
            let error = as_utf8(Bytes::from_static(body)).unwrap_err();
            assert!(error.problem().detail.contains("byte order mark"));
        }
    }

    #[test]
    fn half_of_a_surrogate_pair_in_utf16_is_replaced() {
        let body = Bytes::from_static(b"\xff\xfe\x00\xdca\x00\x3d\xd8b\x00");
        assert_eq!(as_utf8(body).unwrap(), "\u{fffd}a\u{fffd}b");
    }
}
