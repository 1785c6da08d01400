//! Reads the message sets of the formats 0 and 1, which Kafka wrote before 0.11 and still serves from its logs.
//!
//! A message has an offset, a length, a CRC-32, its magic, attributes, a timestamp from format 1 on, a key and a value.
//! The value of a compressed message is another message set.

use bytes::{Buf, Bytes};

use super::framing::LZ4_DESCRIPTOR;
use super::{COMPRESSION, LENGTH_END, LOG_APPEND_TIME, MAGIC, MAGIC_AT, NO_TIMESTAMP};
use crate::{BatchError, BatchWriter, Compression, Header, Record, TimestampType};

/// A conversion ends after the message with which it has written this much.
const CONVERTED_BYTES: usize = 8 * 1024 * 1024;

/// The first messages of a fetch, as uncompressed batches of the current format.
#[derive(Debug, Default)]
pub struct ConvertedMessages {
    /// Empty if the first message is cut off.
    pub batches: Vec<u8>,
    /// Whether any message was compressed.
    pub was_compressed: bool,
}

struct Message {
    offset: i64,
    magic: u8,
    attributes: u16,
    timestamp: Option<i64>,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

/// Whether `records` starts with a message of an old format.
pub fn is_message_set(records: &[u8]) -> bool {
    records.get(MAGIC_AT).is_some_and(|magic| *magic < MAGIC)
}

/// Converts the old messages at the start of `records`. One may decompress to `limit` bytes.
///
/// # Errors
/// If the first of them is invalid. A later one only ends the conversion.
pub fn convert_messages(mut records: Bytes, limit: usize) -> Result<ConvertedMessages, BatchError> {
    let mut converted = ConvertedMessages::default();
    let mut writer = BatchWriter::new(&mut converted.batches, TimestampType::CreateTime);
    while is_message_set(&records) && writer.buffer_len() < CONVERTED_BYTES {
        let unwrapped = Message::split_from(&mut records).and_then(|outer| {
            converted.was_compressed |= outer.attributes & COMPRESSION != 0;
            outer.unwrap_set(limit)
        });
        let messages = match unwrapped {
            Ok(messages) => messages,
            Err(BatchError::Truncated { .. }) => break,
            Err(_) if writer.buffer_len() != 0 => break,
            Err(error) => return Err(error),
        };
        for message in messages {
            let record = Record {
                offset: message.offset,
                timestamp: message.timestamp,
                key: message.key.as_deref(),
                value: message.value.as_deref(),
                headers: std::iter::empty::<Header<'_>>(),
            };
            let pushed = writer.push(record);
            pushed.map_err(|_| BatchError::Message("its offset is out of order"))?;
        }
    }
    writer.finish();
    Ok(converted)
}

impl Message {
    fn split_from(set: &mut Bytes) -> Result<Self, BatchError> {
        let remaining = set.len();
        let truncated = |needed| BatchError::Truncated { needed, remaining };
        let mut start = set.get(..LENGTH_END).ok_or(truncated(LENGTH_END))?;
        let (offset, length) = (start.get_i64(), start.get_i32());
        let size = usize::try_from(length).map_err(|_| BatchError::Length(length))?;
        if remaining < LENGTH_END + size {
            return Err(truncated(LENGTH_END + size));
        }
        let mut body = set.split_to(LENGTH_END + size).split_off(LENGTH_END);
        let stored = body.try_get_u32().or(Err(BatchError::Length(length)))?;
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        match crc.sum() {
            computed if computed != stored => Err(BatchError::Checksum { stored, computed }),
            _ => Self::read(offset, body).ok_or(BatchError::Message("its fields are cut off")),
        }
    }

    fn read(offset: i64, mut body: Bytes) -> Option<Self> {
        let (magic, attributes) = (body.try_get_u8().ok()?, body.try_get_u8().ok()?.into());
        let timestamp = match magic {
            0 => NO_TIMESTAMP,
            _ => body.try_get_i64().ok()?,
        };
        let mut nullable = || match usize::try_from(body.try_get_i32().ok()?) {
            Ok(length) => (length <= body.len()).then(|| Some(body.split_to(length))),
            Err(_) => Some(None),
        };
        Some(Self {
            offset,
            magic,
            attributes,
            timestamp: (timestamp != NO_TIMESTAMP).then_some(timestamp),
            key: nullable()?,
            value: nullable()?,
        })
    }

    /// The messages that it stands for, with their offsets in the partition.
    fn unwrap_set(self, limit: usize) -> Result<Vec<Self>, BatchError> {
        let compression = Compression::from_id(self.attributes & COMPRESSION)?;
        if compression == Compression::None {
            return Ok(vec![self]);
        }
        let mut payload = Vec::from(self.value.unwrap_or_default());
        // In format 0, Kafka computed the checksum of the frame's descriptor wrongly.
        if let (0, Compression::Lz4, Some(descriptor)) =
            (self.magic, compression, payload.get_mut(4..7))
            && descriptor[..2] == LZ4_DESCRIPTOR[..2]
        {
            descriptor.copy_from_slice(LZ4_DESCRIPTOR);
        }
        let (mut set, mut inner) = (compression.decompress(&payload.into(), limit)?, Vec::new());
        while !set.is_empty() {
            inner.push(Self::split_from(&mut set).map_err(|error| match error {
                BatchError::Truncated { .. } => BatchError::Message("a compressed one is cut off"),
                error => error,
            })?);
        }
        let last = inner
            .last()
            .ok_or(BatchError::Message("it wraps no other"))?;
        // In format 1, the inner offsets are relative, and the wrapper has the last one's.
        let base = match self.magic {
            0 => 0,
            _ => self.offset.saturating_sub(last.offset).max(0),
        };
        for message in &mut inner {
            message.offset = message.offset.wrapping_add(base);
            if self.attributes & LOG_APPEND_TIME != 0 {
                message.timestamp = self.timestamp;
            }
        }
        Ok(inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::Batches;

    fn message(offset: i64, magic: u8, attributes: u8, time: i64, value: &[u8]) -> Vec<u8> {
        let time = &time.to_be_bytes()[..8 * usize::from(magic)];
        let length = (value.len() as i32).to_be_bytes();
        let body = [&[magic, attributes], time, &[0xff; 4], &length, value].concat();
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        let size = (body.len() as i32 + 4).to_be_bytes();
        [
            &offset.to_be_bytes()[..],
            &size,
            &crc.sum().to_be_bytes(),
            &body,
        ]
        .concat()
    }

    /// An offset, a timestamp and a value.
    type Found = (i64, Option<i64>, Vec<u8>);

    fn read(set: &[u8]) -> Result<Vec<Found>, BatchError> {
        let converted = convert_messages(Bytes::copy_from_slice(set), 1 << 20)?;
        let mut found = Vec::new();
        for batch in Batches::new(converted.batches.into()) {
            for record in batch?.records(1 << 20)?.iter() {
                let record = record?;
                found.push((
                    record.offset,
                    record.timestamp,
                    record.value.unwrap().into(),
                ));
            }
        }
        Ok(found)
    }

    #[test]
    fn compressed_messages_get_their_offsets_and_times_in_both_formats() {
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4] {
            let wrapped = |magic, append_time: u8, first| {
                let inner = [(first, b"a"), (first + 2, b"b")];
                let inner = inner.map(|(offset, value)| message(offset, magic, 0, 5, value));
                let mut payload = codec.compress(&inner.concat()).unwrap();
                if (magic, codec) == (0, Compression::Lz4) {
                    payload[6] = 0x1a;
                }
                read(&message(12, magic, codec as u8 | append_time, 9, &payload))
            };
            let expected = |time| Ok(vec![(10, time, b"a".into()), (12, time, b"b".into())]);
            assert_eq!(wrapped(0, 0, 10), expected(None));
            assert_eq!(wrapped(1, 0, 0), expected(Some(5)));
            assert_eq!(wrapped(1, 8, 0), expected(Some(9)));
        }
    }

    #[test]
    fn a_cut_or_corrupt_message_ends_the_conversion_and_fails_only_as_the_first() {
        let (first, mut second) = (message(3, 1, 0, 7, b"a"), message(4, 0, 0, 0, b"b"));
        let whole = [&first[..], &second].concat();
        for length in 0..whole.len() {
            let count = read(&whole[..length]).unwrap().len();
            assert_eq!(count, usize::from(first.len() <= length));
        }
        let both = vec![(3, Some(7), b"a".into()), (4, None, b"b".into())];
        assert_eq!(read(&whole), Ok(both));
        second[17] ^= 0x40;
        assert_eq!(read(&[&first[..], &second].concat()).unwrap().len(), 1);
        assert!(matches!(read(&second), Err(BatchError::Checksum { .. })));
    }
}
