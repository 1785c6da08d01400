//! Writes the primitives of a message into a frame.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use crate::limits::STRING_BYTES;
use crate::{ApiKey, Frame};

/// Bytes of at least this length become a chunk of the frame instead of being copied.
const SHARED_BYTES: usize = 4096;

/// Why a message could not be encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A string is longer than [`STRING_BYTES`].
    #[error("cannot write {field}: it has {len} bytes, but at most {STRING_BYTES} are allowed")]
    LongString {
        /// The field, as `Struct.field`.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
    },
    /// The length of the frame does not fit its prefix.
    #[error("a frame of {0} bytes is too large for the Kafka protocol")]
    LargeFrame(usize),
    /// The version is outside [`ApiKey::versions`].
    #[error("cannot write version {1} of {0}")]
    UnsupportedVersion(ApiKey, i16),
    /// The response belongs to another API than the request.
    #[error("cannot respond to {request} with the response of {response}")]
    WrongResponse {
        /// The API of the request.
        request: ApiKey,
        /// The API of the response.
        response: ApiKey,
    },
}

/// A frame that is being written in one version. [`Writer::finish`] reports the first error.
#[derive(Debug)]
pub struct Writer {
    /// Pairs of written bytes and the shared bytes that follow them.
    chunks: Vec<(BytesMut, Bytes)>,
    tail: BytesMut,
    pub(crate) version: i16,
    /// Whether lengths are compact and structs end with tagged fields.
    pub(crate) flexible: bool,
    /// The field that an error names.
    pub(crate) field: &'static str,
    error: Option<EncodeError>,
}

impl Writer {
    /// Starts after the length prefix, not flexible.
    pub(crate) fn new(version: i16) -> Self {
        let mut tail = BytesMut::with_capacity(256);
        tail.put_i32(0);
        Self {
            chunks: Vec::new(),
            tail,
            version,
            flexible: false,
            field: "the header",
            error: None,
        }
    }

    pub(crate) fn fixed(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// The length of bytes or of an array; `None` is null. If it overflows, so does the frame, which is refused.
    pub(crate) fn length(&mut self, length: Option<usize>) {
        if self.flexible {
            put_varint(
                |byte| self.tail.extend([byte]),
                length.map_or(0, |length| length as u64 + 1),
            );
        } else {
            self.tail.put_i32(length.map_or(-1, |length| length as i32));
        }
    }

    pub(crate) fn string(&mut self, text: Option<&str>) {
        let length = text.map(str::len);
        if let Some(len) = length.filter(|len| STRING_BYTES < *len) {
            let field = self.field;
            self.error
                .get_or_insert(EncodeError::LongString { field, len });
            return;
        }
        if self.flexible {
            self.length(length);
        } else {
            self.tail.put_i16(length.map_or(-1, |length| length as i16));
        }
        self.fixed(text.unwrap_or_default().as_bytes());
    }

    pub(crate) fn bytes(&mut self, bytes: &Bytes) {
        self.length(Some(bytes.len()));
        self.share(bytes);
    }

    /// As [`fixed`](Self::fixed), but it copies only a few bytes.
    pub(crate) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES {
            self.fixed(bytes);
        } else {
            self.chunks.push((self.tail.split(), bytes.clone()));
        }
    }

    /// An array whose length `write` returns once it has written the elements. They must share no bytes.
    pub(crate) fn array<E>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<usize, E>,
    ) -> Result<(), E> {
        let start = self.tail.len();
        let count = write(self)?;
        let elements = self.tail.split_off(start);
        self.length(Some(count));
        self.fixed(&elements);
        Ok(())
    }

    /// Ends a struct, without tagged fields.
    pub(crate) fn no_tags(&mut self) {
        if self.flexible {
            self.tail.put_u8(0);
        }
    }

    /// Gives the struct that has just ended these tagged fields, whose tags count from 0. Its version must be flexible.
    pub(crate) fn replace_tags(&mut self, fields: &[&dyn Fn(&mut Self)]) {
        self.tail.truncate(self.tail.len().saturating_sub(1));
        put_varint(|byte| self.tail.put_u8(byte), fields.len() as u64);
        for (tag, write) in (0..).zip(fields) {
            let start = self.tail.len();
            write(self);
            let field = self.tail.split_off(start);
            for number in [tag, field.len() as u64] {
                put_varint(|byte| self.tail.put_u8(byte), number);
            }
            self.fixed(&field);
        }
    }

    pub(crate) fn finish(mut self) -> Result<Frame, EncodeError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.chunks.push((self.tail, Bytes::new()));
        let lengths = self.chunks.iter();
        let len: usize = lengths.map(|(own, shared)| own.len() + shared.len()).sum();
        let prefix = i32::try_from(len - 4).map_err(|_| EncodeError::LargeFrame(len))?;
        self.chunks[0].0[..4].copy_from_slice(&prefix.to_be_bytes());
        let chunks = self.chunks.into_iter();
        let chunks = chunks.flat_map(|(own, shared)| [own.freeze(), shared]);
        let chunks: VecDeque<Bytes> = chunks.filter(|chunk| !chunk.is_empty()).collect();
        Ok(Frame::new(chunks, len))
    }
}

/// Writes an unsigned variable-length integer.
#[inline]
pub(crate) fn put_varint(mut push: impl FnMut(u8), mut value: u64) {
    while 0x80 <= value {
        push(value as u8 | 0x80);
        value >>= 7;
    }
    push(value as u8);
}
