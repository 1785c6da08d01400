//! Record batches of format version 2: a header of 61 bytes, then the records, which may be compressed together.
//!
//! | Byte | Field | Byte | Field |
//! |---|---|---|---|
//! | 0 | base offset | 27 | base timestamp |
//! | 8 | length of the rest | 35 | maximum timestamp |
//! | 12 | leader epoch | 43 | producer id |
//! | 16 | magic | 51 | producer epoch |
//! | 17 | CRC-32C of the rest | 53 | base sequence |
//! | 21 | attributes | 57 | record count |
//! | 23 | last offset delta | | |

mod checksum;
mod compression;
mod framing;
mod message_set;
mod records;
mod writer;

use bytes::{Buf, Bytes};

pub use checksum::PayloadCrc;
pub use compression::Compression;
pub use message_set::{ConvertedMessages, convert_messages, is_message_set};
pub use records::{Header, Headers, Record, RecordIter, Records};
pub use writer::{BatchWriteError, BatchWriter};

use crate::{ErrorCode, Malformed};

const LENGTH_END: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const CRC_END: usize = 21;
const HEADER_BYTES: usize = 61;
const MAGIC: u8 = 2;
const NO_TIMESTAMP: i64 = -1;

// The attributes.
const COMPRESSION: u16 = 0b111;
const LOG_APPEND_TIME: u16 = 1 << 3;
const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

/// Who set the timestamps of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer, for each record.
    CreateTime,
    /// The broker, one for the whole batch.
    LogAppendTime,
}

/// The idempotent producer of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    /// The id from InitProducerId.
    pub id: i64,
    /// The epoch from InitProducerId, which the client may raise.
    pub epoch: i16,
    /// The sequence number of the first record.
    pub base_sequence: i32,
}

/// Why a batch was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end within the batch.
    #[error("the record batch needs {needed} bytes, but only {remaining} remain")]
    Truncated {
        /// The least that the batch needs.
        needed: usize,
        /// The bytes from its start on.
        remaining: usize,
    },
    /// The length field does not cover the header.
    #[error("the record batch's length of {0} bytes is shorter than its header")]
    Length(i32),
    /// The batch has another format, such as the message sets from before Kafka 0.11.
    #[error("record format version {0} is not supported, only version 2 (Kafka 0.11 and later)")]
    Magic(u8),
    /// A message of such a set is invalid, for this reason.
    #[error("a message of the format from before Kafka 0.11 is invalid: {0}")]
    Message(&'static str),
    /// The checksum does not match.
    #[error("the record batch has checksum {stored:#010x}, but its bytes have {computed:#010x}")]
    Checksum {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The attributes name no known compression.
    #[error("compression type {0} is not supported")]
    UnknownCompression(u16),
    /// The compressed records are invalid.
    #[error("cannot decompress the records with {0}: {1}")]
    Decompress(Compression, String),
    /// The decompressed records exceed this limit, in bytes.
    #[error("the records of the batch exceed {0} bytes when decompressed")]
    TooLarge(usize),
    /// The record count is negative, or does not match the records.
    #[error("the record batch does not contain the {0} records that it declares")]
    Count(i32),
    /// The record at this index is malformed.
    #[error("record {0} of the batch is malformed: {1}")]
    Record(usize, Malformed),
    /// The record at this index is longer than its fields.
    #[error("record {0} of the batch has bytes after its last header")]
    RecordLength(usize),
    /// A produce request has no batch for a partition, or several.
    #[error("a produce request must contain exactly one record batch per partition")]
    NotOneBatch,
    /// A produced batch is empty, or has gaps in its offsets.
    #[error(
        "a produced batch must have records with consecutive offsets, but has {count} with the last offset delta {last_offset_delta}"
    )]
    NotConsecutive {
        /// The number of records.
        count: usize,
        /// The last offset, relative to the first.
        last_offset_delta: i32,
    },
}

impl BatchError {
    /// The code for a produce response. Clients retry `CORRUPT_MESSAGE`, so it is only for what damage in transit
    /// explains.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Length(_) | Self::Checksum { .. } => ErrorCode::CORRUPT_MESSAGE,
            Self::UnknownCompression(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            Self::TooLarge(_) => ErrorCode::MESSAGE_TOO_LARGE,
            Self::Truncated { .. }
            | Self::Magic(_)
            | Self::Message(_)
            | Self::Decompress(..)
            | Self::Count(_)
            | Self::Record(..)
            | Self::RecordLength(_)
            | Self::NotOneBatch
            | Self::NotConsecutive { .. } => ErrorCode::INVALID_RECORD,
        }
    }
}

/// A batch with a valid checksum, whose records have not been read yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The offset that those of the records are relative to.
    pub base_offset: i64,
    /// The last offset that the batch covers, relative to the base. Compaction may have removed its record.
    pub last_offset_delta: i32,
    /// How the records are compressed.
    pub compression: Compression,
    /// Who set the timestamps.
    pub timestamp_type: TimestampType,
    /// Whether the batch belongs to a transaction.
    pub is_transactional: bool,
    /// Whether the batch holds a transaction marker instead of data.
    pub is_control: bool,
    /// The timestamp that those of the records are relative to.
    pub base_timestamp: i64,
    /// The greatest timestamp, as the writer declares it.
    pub max_timestamp: i64,
    /// `None` if the producer id is negative.
    pub producer: Option<Producer>,
    /// The declared number of records. Only [`Batch::records`] checks it against their size.
    pub record_count: usize,
    /// The records as they were sent.
    pub payload: Bytes,
}

impl Batch {
    /// Decodes one partition's `records` in a produce request, which must be one batch of consecutive records.
    pub fn produced(mut records: Bytes) -> Result<Self, BatchError> {
        if records.is_empty() {
            return Err(BatchError::NotOneBatch);
        }
        let batch = Self::split_from(&mut records)?;
        if !records.is_empty() {
            return Err(BatchError::NotOneBatch);
        }
        let (count, last_offset_delta) = (batch.record_count, batch.last_offset_delta);
        if usize::try_from(last_offset_delta).map(|delta| delta + 1) != Ok(count) {
            return Err(BatchError::NotConsecutive {
                count,
                last_offset_delta,
            });
        }
        Ok(batch)
    }

    /// Its size on the wire, in bytes.
    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }

    /// The last offset that the batch covers.
    pub fn last_offset(&self) -> i64 {
        self.base_offset.wrapping_add(self.last_offset_delta.into())
    }

    /// Decompresses the records, which may then take at most `limit` bytes. Uncompressed ones are not copied.
    pub fn records(&self, limit: usize) -> Result<Records, BatchError> {
        Records::new(self, self.compression.decompress(&self.payload, limit)?)
    }

    /// The same, and faster, for a payload that [`records`](Self::records) has accepted before. It allocates all of `limit`.
    pub fn accepted_records(&self, limit: usize) -> Result<Records, BatchError> {
        let bytes = self.compression.decompress_again(&self.payload, limit)?;
        Records::new(self, bytes)
    }

    /// An uncompressed batch with its records compressed, if that makes it smaller.
    #[must_use]
    pub fn compressed(self, compression: Compression) -> Self {
        debug_assert_eq!(self.compression, Compression::None);
        match compression.compress(&self.payload) {
            Ok(payload) if payload.len() < self.payload.len() => Self {
                compression,
                payload: payload.into(),
                ..self
            },
            _ => self,
        }
    }

    fn split_from(bytes: &mut Bytes) -> Result<Self, BatchError> {
        let remaining = bytes.len();
        let truncated = |needed| BatchError::Truncated { needed, remaining };
        // Every format has its magic here, and the older ones have shorter headers.
        match bytes.get(MAGIC_AT) {
            Some(&MAGIC) => {}
            Some(&magic) => return Err(BatchError::Magic(magic)),
            None => return Err(truncated(HEADER_BYTES)),
        }
        let mut start = &bytes[..];
        let (base_offset, length) = (start.get_i64(), start.get_i32());
        let size = usize::try_from(length).map_or(0, |length| LENGTH_END + length);
        if size < HEADER_BYTES {
            return Err(BatchError::Length(length));
        }
        if remaining < size {
            return Err(truncated(size));
        }
        let mut batch = bytes.split_to(size);
        batch.advance(CRC_AT);
        let (stored, computed) = (batch.get_u32(), crc32c::crc32c(&batch));
        if stored != computed {
            return Err(BatchError::Checksum { stored, computed });
        }
        let (attributes, last_offset_delta) = (batch.get_u16(), batch.get_i32());
        let (base_timestamp, max_timestamp) = (batch.get_i64(), batch.get_i64());
        let producer = Producer {
            id: batch.get_i64(),
            epoch: batch.get_i16(),
            base_sequence: batch.get_i32(),
        };
        let count = batch.get_i32();
        Ok(Self {
            base_offset,
            last_offset_delta,
            compression: Compression::from_id(attributes & COMPRESSION)?,
            timestamp_type: match attributes & LOG_APPEND_TIME {
                0 => TimestampType::CreateTime,
                _ => TimestampType::LogAppendTime,
            },
            is_transactional: attributes & TRANSACTIONAL != 0,
            is_control: attributes & CONTROL != 0,
            base_timestamp,
            max_timestamp,
            producer: (0 <= producer.id).then_some(producer),
            record_count: usize::try_from(count).map_err(|_| BatchError::Count(count))?,
            payload: batch,
        })
    }
}

/// The batches in a `records` field. It ends after the first error.
#[derive(Debug, Clone)]
pub struct Batches(Bytes);

impl Batches {
    /// Starts at the first batch.
    pub fn new(records: Bytes) -> Self {
        Self(records)
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        Some(Batch::split_from(&mut self.0).inspect_err(|_| self.0.clear()))
    }
}
