//! `Content-Encoding` of request bodies: gzip and zstd, decompressed in small pieces. Size limits apply
//! to the decompressed bytes, so memory is bounded whatever the compression ratio.

use std::io::Write;

use axum::http::{HeaderMap, header};
use bytes::{Buf, Bytes, BytesMut};
use flate2::write::MultiGzDecoder;
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, get_error_name};

use crate::error::ApiError;
use pilgrimage_core::types::Code;

/// Unpacked bytes that are held at once for zstd.
const PIECE: usize = 64 * 1024;
/// Packed bytes that gzip is given at once: deflate unpacks a byte to at most 1032.
const GZIP_STEP: usize = 512;
/// Largest zstd window: 8 MiB, what every decoder must support.
const WINDOW_LOG_MAX: u32 = 23;

/// A body's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
    Zstd,
}

impl Encoding {
    /// What `Content-Encoding` says; one encoding, not several on top of each other.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        let mut values = headers.get_all(header::CONTENT_ENCODING).iter();
        let Some(value) = values.next() else {
            return Ok(Self::Identity);
        };
        let name = value.to_str().unwrap_or("?").trim();
        for (known, encoding) in [
            ("identity", Self::Identity),
            ("", Self::Identity),
            ("gzip", Self::Gzip),
            ("x-gzip", Self::Gzip),
            ("zstd", Self::Zstd),
        ] {
            if name.eq_ignore_ascii_case(known) && values.next().is_none() {
                return Ok(encoding);
            }
        }
        Err(ApiError::new(
            Code::UnsupportedMediaType,
            "the request body's Content-Encoding is not supported; use gzip, zstd or none",
        ))
    }
}

/// Whether the client compressed the request's body. Its records are then stored compressed.
pub(crate) fn is_compressed(headers: &HeaderMap) -> bool {
    matches!(Encoding::of(headers), Ok(Encoding::Gzip | Encoding::Zstd))
}

enum Codec {
    Gzip(Box<MultiGzDecoder<Vec<u8>>>),
    Zstd {
        raw: DCtx<'static>,
        /// Whether the last step ended a frame.
        between_frames: bool,
        /// Whether the last step filled its buffer: there may be more without further input.
        more: bool,
    },
}

/// Unpacks what it is fed, a bounded piece at a time.
pub(crate) struct Decoder {
    codec: Codec,
    packed: Bytes,
    produced: usize,
}

impl Decoder {
    pub(crate) fn new(encoding: Encoding) -> Result<Self, ApiError> {
        let codec = if encoding == Encoding::Zstd {
            let broken = || ApiError::new(Code::Internal, "zstd could not be set up");
            let mut raw = DCtx::try_create().ok_or_else(broken)?;
            raw.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX))
                .map_err(|_| broken())?;
            Codec::Zstd {
                raw,
                between_frames: true,
                more: false,
            }
        } else {
            Codec::Gzip(Box::new(MultiGzDecoder::new(Vec::new())))
        };
        Ok(Self {
            codec,
            packed: Bytes::new(),
            produced: 0,
        })
    }

    /// The memory in which zstd keeps its recent output. That of gzip is as small as a connection's buffers.
    pub(crate) fn window_bytes(&self) -> usize {
        match &self.codec {
            Codec::Gzip(_) => 0,
            Codec::Zstd { raw, .. } => raw.sizeof().min(self.produced),
        }
    }

    /// Takes packed bytes; the ones before must have been unpacked.
    pub(crate) fn feed(&mut self, packed: Bytes) {
        debug_assert!(self.packed.is_empty());
        self.packed = packed;
    }

    /// Unpacks the next piece; none when it must be fed first.
    pub(crate) fn next_piece(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            let piece = match &mut self.codec {
                Codec::Gzip(gzip) => {
                    if self.packed.is_empty() {
                        return Ok(None);
                    }
                    let step = &self.packed[..self.packed.len().min(GZIP_STEP)];
                    let taken = gzip.write(step).map_err(|_| damaged("gzip"))?;
                    if taken == 0 {
                        return Err(damaged("gzip"));
                    }
                    gzip.flush().map_err(|_| damaged("gzip"))?;
                    self.packed.advance(taken);
                    Bytes::from(std::mem::take(gzip.get_mut()))
                }
                Codec::Zstd {
                    raw,
                    between_frames,
                    more,
                } => {
                    if self.packed.is_empty() && !*more {
                        return Ok(None);
                    }
                    let mut out = BytesMut::zeroed(PIECE);
                    let mut input = InBuffer::around(&self.packed[..]);
                    let mut output = OutBuffer::around(&mut out[..]);
                    let remaining = raw
                        .decompress_stream(&mut output, &mut input)
                        .map_err(invalid_zstd)?;
                    let (read, written) = (input.pos(), output.pos());
                    // A step that finds nothing to do asks for the next frame, which need not come.
                    let idle = read == 0 && written == 0;
                    *between_frames = remaining == 0 || (idle && *between_frames);
                    *more = written == PIECE;
                    if idle && !self.packed.is_empty() {
                        return Err(damaged("zstd"));
                    }
                    self.packed.advance(read);
                    out.truncate(written);
                    out.freeze()
                }
            };
            if !piece.is_empty() {
                self.produced = self.produced.saturating_add(piece.len());
                return Ok(Some(piece));
            }
        }
    }

    /// Whether what was fed is a whole body.
    pub(crate) fn check_complete(&mut self) -> Result<(), ApiError> {
        match &mut self.codec {
            Codec::Gzip(gzip) => gzip.try_finish().map_err(|_| damaged("gzip")),
            Codec::Zstd {
                between_frames: true,
                ..
            } => Ok(()),
            Codec::Zstd { .. } => Err(damaged("zstd")),
        }
    }
}

fn damaged(what: &str) -> ApiError {
    ApiError::new(
        Code::InvalidBody,
        format!("the request body is truncated or is not valid {what}"),
    )
}

fn invalid_zstd(code: usize) -> ApiError {
    let (mib, cause) = (1 << (WINDOW_LOG_MAX - 20), get_error_name(code));
    ApiError::new(
        Code::InvalidBody,
        format!("the request body is not valid zstd with a window of up to {mib} MiB: {cause}"),
    )
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packed = Vec::new();
        flate2::bufread::GzEncoder::new(bytes, flate2::Compression::best())
            .read_to_end(&mut packed)
            .unwrap();
        packed
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        zstd::bulk::compress(bytes, 19).unwrap()
    }

    fn unpack(encoding: Encoding, packed: &[u8], step: usize) -> Result<Vec<u8>, ApiError> {
        let mut decoder = Decoder::new(encoding)?;
        let mut out = Vec::new();
        for part in packed.chunks(step) {
            decoder.feed(Bytes::copy_from_slice(part));
            while let Some(piece) = decoder.next_piece()? {
                out.extend_from_slice(&piece);
            }
        }
        decoder.check_complete()?;
        Ok(out)
    }

    fn text() -> Vec<u8> {
        (0..20_000u32)
            .flat_map(|i| (i.wrapping_mul(2_654_435_761)).to_string().into_bytes())
            .collect()
    }

    #[test]
    fn a_body_that_fills_pieces_exactly_is_whole() {
        for pieces in [1, 2, 3, 16] {
            let text = text()[..PIECE / 16].repeat(16 * pieces);
            for level in [1, 3, 19] {
                let packed = zstd::bulk::compress(&text, level).unwrap();
                let unpacked = unpack(Encoding::Zstd, &packed, usize::MAX >> 1);
                assert!(unpacked.unwrap() == text, "{pieces} pieces, level {level}");
                let mut streamed = zstd::stream::Encoder::new(Vec::new(), level).unwrap();
                streamed.include_checksum(true).unwrap();
                streamed.write_all(&text).unwrap();
                let packed = streamed.finish().unwrap();
                let unpacked = unpack(Encoding::Zstd, &packed, 1000);
                assert!(unpacked.unwrap() == text, "{pieces} pieces, level {level}");
            }
        }
    }

    #[test]
    fn whatever_way_it_is_cut_a_packed_body_comes_out_whole() {
        let text = text();
        for (encoding, mut packed) in [(Encoding::Gzip, gzip(&text)), (Encoding::Zstd, zstd(&text))]
        {
            for step in [1, 7, 1000, usize::MAX >> 1] {
                assert_eq!(
                    unpack(encoding, &packed, step).unwrap(),
                    text,
                    "{encoding:?} by {step}"
                );
            }
            packed.extend_from_within(..);
            assert_eq!(
                unpack(encoding, &packed, 1000).unwrap(),
                [text.clone(), text.clone()].concat()
            );
        }
    }

    #[test]
    fn half_a_body_and_a_damaged_one_are_refused() {
        let text = text();
        for (encoding, packed) in [(Encoding::Gzip, gzip(&text)), (Encoding::Zstd, zstd(&text))] {
            for cut in [1, 9, packed.len() / 2, packed.len() - 1] {
                let error = unpack(encoding, &packed[..cut], 1000).unwrap_err();
                assert_eq!(error.code(), Code::InvalidBody, "{encoding:?} cut to {cut}");
            }
            assert_eq!(
                unpack(encoding, b"not packed at all", 5)
                    .unwrap_err()
                    .code(),
                Code::InvalidBody
            );
        }
    }

    #[test]
    fn any_ratio_is_decompressed_in_small_pieces() {
        let zeros = vec![0; 64 << 20];
        for (encoding, packed) in [
            (Encoding::Gzip, gzip(&zeros)),
            (Encoding::Zstd, zstd(&zeros)),
        ] {
            let mut decoder = Decoder::new(encoding).unwrap();
            decoder.feed(packed.into());
            let mut total = 0;
            while let Some(piece) = decoder.next_piece().unwrap() {
                assert!(piece.len() < 1 << 20, "{encoding:?}");
                total += piece.len();
            }
            assert_eq!(total, zeros.len(), "{encoding:?}");
        }
    }

    #[test]
    fn encodings_on_top_of_each_other_and_unknown_ones_are_refused() {
        for (value, expected) in [
            ("gzip", Some(Encoding::Gzip)),
            ("ZSTD", Some(Encoding::Zstd)),
            ("identity", Some(Encoding::Identity)),
            ("", Some(Encoding::Identity)),
            ("gzip, gzip", None),
            ("br", None),
            ("deflate", None),
        ] {
            let headers =
                HeaderMap::from_iter([(header::CONTENT_ENCODING, value.parse().unwrap())]);
            assert_eq!(Encoding::of(&headers).ok(), expected, "{value}");
        }
    }
}
