//! The field that ties a batch to a Kafka transaction. Layout: `docs/internals/log_format.md`, "Extension".

#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::{Batch, BatchBuilder, Codec, HEADER_LEN, Producer, Record};
use crate::types::Timestamp;

/// Its tag and length. It is the first field of its extension.
const PREFIX: [u8; 2] = [4, 33];

/// Identifies one transaction in the life of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionKey {
    /// The hash of the transactional id, which also locates its coordinator.
    pub id: u128,
    /// The producer id that the client knows. That in a batch's header is scoped to its user.
    pub producer: u64,
    /// Counts the transactions of the id.
    pub serial: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    Commit = 1,
    Abort = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionTag {
    pub key: TransactionKey,
    /// Present if the batch is the marker that ends the transaction in its partition.
    pub marker: Option<Decision>,
}

impl TransactionTag {
    pub const LEN: usize = PREFIX.len() + PREFIX[1] as usize;

    /// The tag of the batch that these bytes start with.
    pub fn of(batch: &[u8]) -> Option<Self> {
        let (header, rest) = batch.split_first_chunk::<HEADER_LEN>()?;
        let extension_len = u16::from_le_bytes([header[118], header[119]]);
        Self::parse(rest.get(..Self::LEN.min(extension_len.into()))?)
    }

    pub(super) fn parse(extension: &[u8]) -> Option<Self> {
        let (id, rest) = extension.strip_prefix(&PREFIX)?.split_first_chunk()?;
        let (producer, rest) = rest.split_first_chunk()?;
        let (serial, rest) = rest.split_first_chunk()?;
        let key = TransactionKey {
            id: u128::from_le_bytes(*id),
            producer: u64::from_le_bytes(*producer),
            serial: u64::from_le_bytes(*serial),
        };
        let marker = match rest.first()? {
            0 => None,
            1 => Some(Decision::Commit),
            2 => Some(Decision::Abort),
            _ => return None,
        };
        Some(Self { key, marker })
    }

    /// Writes the tag, if there is one.
    pub(super) fn put(tag: Option<Self>, to: &mut Vec<u8>) {
        if let Some(Self { key, marker }) = tag {
            to.extend_from_slice(&PREFIX);
            to.extend_from_slice(&key.id.to_le_bytes());
            to.extend_from_slice(&key.producer.to_le_bytes());
            to.extend_from_slice(&key.serial.to_le_bytes());
            to.push(marker.map_or(0, |decision| decision as u8));
        }
    }
}

impl TransactionKey {
    /// The tag of its records.
    pub fn tag(self) -> TransactionTag {
        TransactionTag {
            key: self,
            marker: None,
        }
    }

    /// Its marker: one empty record, with a time that no search finds.
    pub fn marker(self, decision: Decision) -> Option<Batch> {
        let tag = TransactionTag {
            key: self,
            marker: Some(decision),
        };
        let mut builder = BatchBuilder::tagged(0, Some(tag), Default::default());
        builder.push(&Record::default(), Timestamp(0));
        builder.build(Codec::None, Producer::default())
    }

    /// Its bits in a 64-bit Bloom filter. They ignore the serial, so that a busy producer does not fill the filter.
    pub fn filter_bits(self) -> u64 {
        1 << (self.id >> 122) | 1 << ((self.id >> 116) & 63)
    }
}

impl Batch {
    /// Its part in a Kafka transaction, for people who inspect a log.
    pub fn describe_transaction(&self) -> Option<String> {
        let TransactionTag { key, marker } = TransactionTag::of(self.bytes())?;
        let part = match marker {
            None => "records",
            Some(Decision::Commit) => "commit marker",
            Some(Decision::Abort) => "abort marker",
        };
        Some(format!(
            "{part} of transaction {} of producer {}",
            key.serial, key.producer
        ))
    }
}
