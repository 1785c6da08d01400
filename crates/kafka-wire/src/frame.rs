//! Frames: a four-byte length, then that many bytes.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// Why a length prefix was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The prefix is the start of an HTTP request.
    #[error("the client sent HTTP to a Kafka listener")]
    Http,
    /// The prefix is the start of a TLS handshake.
    #[error("the client started a TLS handshake where a Kafka request was expected")]
    Tls,
    /// The length is negative or above the caller's limit.
    #[error("a frame of {len} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The declared length, read as unsigned.
        len: u32,
        /// The caller's limit.
        limit: usize,
    },
}

/// The number of bytes that follow this prefix, if it is at most `limit`.
///
/// As lengths, TLS and HTTP begin with more than 350 MiB, so they are recognised under any lower limit.
pub fn frame_len(prefix: [u8; 4], limit: usize) -> Result<usize, FrameError> {
    let len = u32::from_be_bytes(prefix);
    if len as usize <= limit.min(i32::MAX as usize) {
        return Ok(len as usize);
    }
    Err(match &prefix {
        [0x16, 0x03, ..] => FrameError::Tls,
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"PATC" | b"DELE" | b"OPTI" | b"CONN" | b"PRI " => {
            FrameError::Http
        }
        _ => FrameError::TooLarge { len, limit },
    })
}

/// An encoded message with its length prefix. It shares large byte fields, such as records, with the message, so send
/// it with vectored writes.
#[derive(Debug, Clone)]
pub struct Frame {
    /// None is empty.
    chunks: VecDeque<Bytes>,
    /// The sum of their lengths.
    len: usize,
}

impl Frame {
    pub(crate) fn new(chunks: VecDeque<Bytes>, len: usize) -> Self {
        Self { chunks, len }
    }

    /// The frame in one piece, which is a copy if it has several chunks.
    pub fn into_bytes(mut self) -> Bytes {
        if self.chunks.len() <= 1 {
            return self.chunks.pop_front().unwrap_or_default();
        }
        self.copy_to_bytes(self.len)
    }
}

impl Buf for Frame {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
            *slice = IoSlice::new(chunk);
        }
        slices.len().min(self.chunks.len())
    }

    fn advance(&mut self, mut count: usize) {
        self.len = self.len.saturating_sub(count);
        while let Some(chunk) = self.chunks.front_mut() {
            if count < chunk.len() {
                return chunk.advance(count);
            }
            count -= chunk.len();
            self.chunks.pop_front();
        }
    }
}
