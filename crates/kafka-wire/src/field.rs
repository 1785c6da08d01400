//! The encoding of each type that a field can have.

use bytes::Bytes;
use uuid::Uuid;

use crate::reader::Reader;
use crate::writer::Writer;
use crate::{Chunks, DecodeError, ErrorCode, Malformed};

/// Most elements that are allocated before they have been read.
const PREALLOCATED: usize = 64;

/// A value in a message. Other crates cannot name this trait, which seals those that build on it.
pub trait Field: Sized {
    /// Reads the value in the reader's version.
    fn read(reader: &mut Reader) -> Result<Self, DecodeError>;

    /// Writes the value in the writer's version.
    fn write(&self, writer: &mut Writer);

    /// Writes the value in a version that does not allow null, which becomes the empty value.
    fn write_required(&self, writer: &mut Writer) {
        self.write(writer);
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                reader.fixed().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer) {
                writer.fixed(&self.to_be_bytes());
            }
        }
    )*};
}
integers!(i8, i16, i32, i64);

impl Field for bool {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(i8::read(reader)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }
}

impl Field for ErrorCode {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        i16::read(reader).map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }
}

/// A 64-bit floating-point number. It holds the bits, so that messages can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Float(u64);

impl Float {
    /// Wraps a number.
    pub const fn new(number: f64) -> Self {
        Self(number.to_bits())
    }

    /// The number.
    pub const fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl Field for Float {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.fixed().map(u64::from_be_bytes).map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        writer.fixed(&self.0.to_be_bytes());
    }
}

impl Field for Uuid {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        reader.fixed().map(Self::from_bytes)
    }

    fn write(&self, writer: &mut Writer) {
        writer.fixed(self.as_bytes());
    }
}

/// Implements [`Field`] for a type that has a length, and for its nullable form.
macro_rules! nullable {
    ($type:ty $(where $element:ident)?, read: $read:expr, write: $write:expr, null: $null:expr) => {
        impl$(<$element: Field>)? Field for $type {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                $read(reader)?.ok_or_else(|| reader.error(Malformed::Null))
            }

            fn write(&self, writer: &mut Writer) {
                $write(writer, self);
            }
        }

        impl$(<$element: Field>)? Field for Option<$type> {
            fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
                $read(reader)
            }

            fn write(&self, writer: &mut Writer) {
                match self {
                    Some(value) => value.write(writer),
                    None => $null(writer, None),
                }
            }

            fn write_required(&self, writer: &mut Writer) {
                self.as_ref().unwrap_or(&<$type>::new()).write(writer);
            }
        }
    };
}
nullable!(String, read: Reader::string, write: write_string, null: Writer::string);
nullable!(Bytes, read: Reader::bytes, write: Writer::bytes, null: Writer::length);
nullable!(Chunks, read: read_chunks, write: write_chunks, null: Writer::length);
nullable!(Vec<T> where T, read: read_array, write: write_array, null: Writer::length);

fn write_string(writer: &mut Writer, text: &str) {
    writer.string(Some(text));
}

fn read_chunks(reader: &mut Reader) -> Result<Option<Chunks>, DecodeError> {
    Ok(reader.bytes()?.map(Chunks::from))
}

fn write_chunks(writer: &mut Writer, chunks: &Chunks) {
    writer.length(Some(chunks.len()));
    for piece in chunks.pieces() {
        writer.share(piece);
    }
}

fn read_array<T: Field>(reader: &mut Reader) -> Result<Option<Vec<T>>, DecodeError> {
    let Some(count) = reader.count()? else {
        return Ok(None);
    };
    let mut elements = Vec::with_capacity(count.min(PREALLOCATED));
    for _ in 0..count {
        elements.push(T::read(reader)?);
    }
    Ok(Some(elements))
}

fn write_array<T: Field>(writer: &mut Writer, elements: &[T]) {
    writer.length(Some(elements.len()));
    for element in elements {
        element.write(writer);
    }
}
