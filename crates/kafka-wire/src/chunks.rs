//! A field of bytes that lie in several buffers.

use bytes::Bytes;

/// The bytes of a field, in pieces that a [`Frame`](crate::Frame) shares. A decoded field has one piece at most.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunks {
    /// None is empty.
    pieces: Vec<Bytes>,
    /// The sum of their lengths.
    len: usize,
}

impl Chunks {
    /// No bytes.
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no byte.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The pieces, in order.
    pub fn pieces(&self) -> &[Bytes] {
        &self.pieces
    }

    /// Adds a piece at the end.
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.len += piece.len();
            self.pieces.push(piece);
        }
    }

    /// Adds all pieces of `more`.
    pub fn append(&mut self, mut more: Self) {
        self.len += more.len;
        self.pieces.append(&mut more.pieces);
    }
}

impl From<Bytes> for Chunks {
    fn from(bytes: Bytes) -> Self {
        let mut chunks = Self::new();
        chunks.push(bytes);
        chunks
    }
}

/// A copy if there are several pieces.
impl From<Chunks> for Bytes {
    fn from(chunks: Chunks) -> Self {
        match &chunks.pieces[..] {
            [only] => only.clone(),
            pieces => pieces.concat().into(),
        }
    }
}
