//! What consumers put into the opaque bytes of JoinGroup and SyncGroup.

use bytes::{Buf, Bytes};

use crate::declare::messages;
use crate::field::Field;
use crate::limits::CONSUMER_ELEMENTS;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{DecodeError, EncodeError};

/// The protocol type of the groups that use these formats. Others, such as Kafka Connect's, have their own.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

messages! {
    /// A member's metadata in JoinGroup.
    Subscription {
        topics: Vec<String>,
        user_data: Option<Bytes>,
        owned_partitions: Vec<TopicPartitions> [1..],
        generation_id: i32 [2..] = -1,
        rack_id: Option<String> [3..],
    }
    /// A member's assignment in SyncGroup.
    Assignment {
        assigned_partitions: Vec<TopicPartitions>,
        user_data: Option<Bytes>,
    }
    /// Partitions of one topic.
    TopicPartitions {
        topic: String,
        partitions: Vec<i32>,
    }
}

impl Subscription {
    /// Decodes any version. Newer ones only append fields, which are ignored.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        // Some clients write their assignor's version in front of the fields of version 0.
        decode(bytes, i16::MAX).or_else(|_| decode(bytes, 0))
    }

    /// Encodes version 1, the first that has the owned partitions.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encode(self, 1)
    }
}

impl Assignment {
    /// Decodes any version. A member that was assigned nothing may have no bytes at all.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        decode(bytes, i16::MAX)
    }

    /// Encodes version 0, which every client reads.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encode(self, 0)
    }
}

fn encode(value: &impl Field, version: i16) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new(version);
    version.write(&mut writer);
    value.write(&mut writer);
    let mut frame = writer.finish()?;
    // These bytes have no length prefix of their own.
    frame.advance(size_of::<i32>());
    Ok(frame.copy_to_bytes(frame.remaining()))
}

fn decode<T: Field>(bytes: &Bytes, max_version: i16) -> Result<T, DecodeError> {
    let mut reader = Reader::new(bytes.clone(), CONSUMER_ELEMENTS);
    reader.version = i16::read(&mut reader)?.min(max_version);
    T::read(&mut reader)
}
