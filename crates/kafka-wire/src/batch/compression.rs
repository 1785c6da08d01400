//! Compresses the records of a batch, and decompresses them within a limit.

use std::fmt;
use std::io::{self, Read, Write};

use bytes::Bytes;
use lz4_flex::frame::FrameDecoder;

use super::framing::{java_lz4_bound, java_lz4_frame};
use crate::BatchError;
use crate::limits::ZSTD_WINDOW_LOG;

/// The start of the framing that Java's snappy library writes. Two four-byte versions follow.
pub(super) const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;
/// Snappy's densest element yields 64 bytes from 3.
const SNAPPY_MAX_RATIO: usize = 22;

/// How the records of a batch are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    None,
    /// One or more gzip members.
    Gzip,
    /// A raw snappy block, or several in xerial framing.
    Snappy,
    /// One LZ4 frame.
    Lz4,
    /// One or more zstd frames.
    Zstd,
}

impl Compression {
    /// The codec with this number in a batch's attributes, which is `self as u16`.
    pub fn from_id(id: u16) -> Result<Self, BatchError> {
        let all = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];
        let known = all.get(usize::from(id)).copied();
        known.ok_or(BatchError::UnknownCompression(id))
    }

    /// Compresses at a fast level, in the framing that every consumer reads.
    pub(crate) fn compress(self, records: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(records.to_vec()),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(records)?;
                encoder.finish()
            }
            Self::Snappy => Ok(snap::raw::Encoder::new().compress_vec(records)?),
            Self::Lz4 => java_lz4_frame(records).map_err(io::Error::other),
            Self::Zstd => zstd::bulk::compress(records, 1),
        }
    }

    pub(super) fn decompress(self, payload: &Bytes, limit: usize) -> Result<Bytes, BatchError> {
        let input = &payload[..];
        let output = match self {
            Self::None if limit < payload.len() => return Err(BatchError::TooLarge(limit)),
            Self::None => return Ok(payload.clone()),
            Self::Gzip => self.read(flate2::bufread::MultiGzDecoder::new(input), limit)?,
            Self::Snappy => snappy(input, limit)?,
            Self::Lz4 => lz4(input, limit)?,
            Self::Zstd => {
                let invalid = |error| self.invalid(error);
                let mut decoder = zstd::Decoder::with_buffer(input).map_err(invalid)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG).map_err(invalid)?;
                self.read(decoder, limit)?
            }
        };
        Ok(output.into())
    }

    /// For a payload that is known to be valid, and to have nearly `limit` bytes. Zstd then needs no window of its own.
    pub(super) fn decompress_again(
        self,
        payload: &Bytes,
        limit: usize,
    ) -> Result<Bytes, BatchError> {
        if self != Self::Zstd {
            return self.decompress(payload, limit);
        }
        let output = zstd::bulk::decompress(payload, limit);
        Ok(output.map_err(|error| self.invalid(error))?.into())
    }

    fn read(self, decoder: impl Read, limit: usize) -> Result<Vec<u8>, BatchError> {
        // A client's default batch then needs no reallocation.
        let mut output = Vec::with_capacity(limit.min(64 * 1024));
        let mut decoder = decoder.take((limit as u64).saturating_add(1));
        let size = decoder.read_to_end(&mut output);
        if limit < size.map_err(|error| self.invalid(error))? {
            return Err(BatchError::TooLarge(limit));
        }
        Ok(output)
    }

    fn invalid(self, cause: impl fmt::Display) -> BatchError {
        BatchError::Decompress(self, cause.to_string())
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        })
    }
}

fn lz4(mut input: &[u8], limit: usize) -> Result<Vec<u8>, BatchError> {
    let bound = java_lz4_bound(input).filter(|bound| *bound <= limit);
    let mut decoder = FrameDecoder::new(&mut input);
    let output = match bound {
        // Without a limit to watch, the decoder writes straight into the output, which never has to grow.
        Some(bound) => {
            let mut output = Vec::with_capacity(bound);
            let size = decoder.read_to_end(&mut output);
            size.map_err(|error| Compression::Lz4.invalid(error))?;
            output
        }
        None => Compression::Lz4.read(decoder, limit)?,
    };
    // Each further frame could make the decoder clear megabytes for a few bytes of input.
    if !input.is_empty() {
        return Err(Compression::Lz4.invalid("there are bytes after the frame"));
    }
    Ok(output)
}

fn snappy(mut input: &[u8], limit: usize) -> Result<Vec<u8>, BatchError> {
    let mut output = Vec::new();
    if !input.starts_with(XERIAL_MAGIC) {
        snappy_block(input, &mut output, limit)?;
        return Ok(output);
    }
    let truncated = || Compression::Snappy.invalid("the xerial framing is truncated");
    while !input.is_empty() {
        // Streams may be concatenated, so the header can come again.
        if input.starts_with(XERIAL_MAGIC) {
            input = input.get(XERIAL_HEADER_BYTES..).ok_or_else(truncated)?;
            continue;
        }
        let (length, rest) = input.split_first_chunk().ok_or_else(truncated)?;
        let length = u32::from_be_bytes(*length) as usize;
        let (block, rest) = rest.split_at_checked(length).ok_or_else(truncated)?;
        snappy_block(block, &mut output, limit)?;
        input = rest;
    }
    Ok(output)
}

fn snappy_block(block: &[u8], output: &mut Vec<u8>, limit: usize) -> Result<(), BatchError> {
    let invalid = |error| Compression::Snappy.invalid(error);
    let size = snap::raw::decompress_len(block).map_err(invalid)?;
    if block.len().saturating_mul(SNAPPY_MAX_RATIO) < size {
        return Err(Compression::Snappy.invalid("a block declares more bytes than it can hold"));
    }
    let start = output.len();
    if limit - start < size {
        return Err(BatchError::TooLarge(limit));
    }
    output.resize(start + size, 0);
    let written = snap::raw::Decoder::new().decompress(block, &mut output[start..]);
    written.map(drop).map_err(invalid)
}
