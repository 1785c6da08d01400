//! What makes a batch recognisable when it is sent again: the sequence of an idempotent producer,
//! or an idempotency key.
//!
//! The producer's id, epoch and sequence stand in the header. The rest stands in the *extension*
//! between header and records, which `body_crc` covers, so that it goes to every replica and into
//! every rewrite of the log with the records that it belongs to. Layout: `docs/internals/log_format.md`,
//! "Extension".

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use twox_hash::XxHash3_128;

use super::builder::Producer;
use super::header::{HEADER_LEN, Header, HeaderError};
use super::{Format, Record, TransactionTag};
use crate::types::{Partition, Timestamp};

/// Tag and length of what was sent.
const SENT: (u8, usize) = (1, 16);
/// Tag and length of an idempotency key.
const KEY: (u8, usize) = (2, 40);
/// Tag and length of where the transaction is decided that the batch is a part of.
const PART: (u8, usize) = (3, 4);

/// What was sent, where the bytes of the batch are not exactly that: the node made the batch, or
/// packed it anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    /// Of the records as they were sent: equal if they are sent again, whatever the node makes of them.
    pub fingerprint: u64,
    /// The time that was given to records that brought none.
    pub arrived: Timestamp,
}

/// An idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Of the key: half of its SHA-256.
    pub hash: [u8; 16],
    /// Of the whole request that bore the key; the last four bytes are the number of partitions over
    /// which its records were spread, or 0 if that is the first that the topic had.
    pub fingerprint: [u8; 16],
    /// The time that was given to records that brought none.
    pub arrived: Timestamp,
}

impl Key {
    /// Ends the fingerprint of a [deduplicating](Self::deduplicating) key. No topic has so many partitions.
    pub(crate) const DEDUPLICATING: [u8; 4] = [0xff; 4];

    /// A key that matches whatever its records are, for five minutes.
    pub fn deduplicating(identity: &str, arrived: Timestamp) -> Self {
        let mut fingerprint = [0; 16];
        fingerprint[12..].copy_from_slice(&Self::DEDUPLICATING);
        // The prefix is not UTF-8, so no idempotency key has this hash.
        Self {
            hash: hash_key(&[&Self::DEDUPLICATING, identity.as_bytes()].concat()),
            fingerprint,
            arrived,
        }
    }

    /// Whether a fingerprint is that of the same request, however it was spread.
    pub fn is_of_same_request(&self, fingerprint: &[u8; 16]) -> bool {
        self.fingerprint[..12] == fingerprint[..12]
    }
}

/// The area between the header of a batch and its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Extension {
    /// See [`Sent`].
    pub sent: Option<Sent>,
    /// See [`Key`].
    pub key: Option<Key>,
    /// The batch is one of several that a transaction appends, and this partition of the
    /// coordinators' topic knows whether all of them are there.
    pub part: Option<Partition>,
}

impl Extension {
    /// Bytes that it takes in a batch.
    pub fn size(&self) -> usize {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes.len()
    }

    pub(super) fn put(&self, to: &mut Vec<u8>) {
        if let Some(sent) = &self.sent {
            to.extend_from_slice(&[SENT.0, SENT.1 as u8]);
            to.extend_from_slice(&sent.fingerprint.to_le_bytes());
            to.extend_from_slice(&sent.arrived.0.to_le_bytes());
        }
        if let Some(key) = &self.key {
            to.extend_from_slice(&[KEY.0, KEY.1 as u8]);
            to.extend_from_slice(&key.hash);
            to.extend_from_slice(&key.fingerprint);
            to.extend_from_slice(&key.arrived.0.to_le_bytes());
        }
        if let Some(coordinator) = &self.part {
            to.extend_from_slice(&[PART.0, PART.1 as u8]);
            to.extend_from_slice(&coordinator.0.to_le_bytes());
        }
    }

    pub(super) fn of(header: &Header, bytes: &[u8]) -> Result<Self, HeaderError> {
        bytes
            .get(HEADER_LEN..HEADER_LEN + usize::from(header.extension_len))
            .and_then(Self::parse)
            .ok_or(HeaderError::Field("extension"))
    }

    fn parse(mut rest: &[u8]) -> Option<Self> {
        // That field has a type of its own.
        if TransactionTag::parse(rest).is_some() {
            rest = &rest[TransactionTag::LEN..];
        }
        let mut found = Self::default();
        while let Some((&[tag, len], after)) = rest.split_first_chunk::<2>() {
            let (value, after) = after.split_at_checked(len as usize)?;
            let time = |at: usize| Some(Timestamp(i64::from_le_bytes(chunk(value, at)?)));
            match (tag, value.len()) {
                SENT if found.sent.is_none() && found.key.is_none() => {
                    found.sent = Some(Sent {
                        fingerprint: u64::from_le_bytes(chunk(value, 0)?),
                        arrived: time(8)?,
                    });
                }
                KEY if found.key.is_none() && found.part.is_none() => {
                    found.key = Some(Key {
                        hash: chunk(value, 0)?,
                        fingerprint: chunk(value, 16)?,
                        arrived: time(32)?,
                    });
                }
                // A transaction goes by its key.
                PART if found.key.is_some() && found.part.is_none() => {
                    found.part = Some(Partition(u32::from_le_bytes(chunk(value, 0)?)));
                }
                _ => return None,
            }
            rest = after;
        }
        rest.is_empty().then_some(found)
    }
}

fn chunk<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk::<N>().copied()
}

/// A transaction of which a partition has one of several parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartOf {
    /// The partition of the coordinators' topic in which it is decided.
    pub coordinator: Partition,
    /// The key of its batches, which nothing else has.
    pub transaction: u128,
}

/// All that a batch says of who sent it and what it is a repetition of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The idempotent producer; none for a batch that has only a key.
    pub producer: Option<Producer>,
    /// Of what the producer sent: a repetition has the same.
    pub fingerprint: u64,
    /// The idempotency key.
    pub key: Option<Key>,
    /// The transaction that this is a part of; none if it is all of it.
    pub part_of: Option<PartOf>,
    /// The time that was given to records that brought none.
    pub arrived: Timestamp,
    /// How many records the batch had when it was appended.
    pub count: u32,
}

/// Whether a batch's bytes have a [`Mark`]: for who has no use for the rest of the header.
pub fn is_marked(batch: &[u8]) -> bool {
    batch.first_chunk::<HEADER_LEN>().is_some_and(|header| {
        header[104..112].iter().any(|byte| *byte != 0) || header[118..120] != [0; 2]
    })
}

impl Header {
    /// Whether the batch has a [`Mark`].
    pub fn is_marked(&self) -> bool {
        self.producer_id != 0 || self.extension_len != 0
    }
}

impl Mark {
    /// The mark of the batch that begins with this header; none if it has none. `bytes` are the
    /// batch's, at least up to its records.
    ///
    /// # Errors
    /// When the extension is not one that this version knows.
    pub fn of(header: &Header, bytes: &[u8]) -> Result<Option<Self>, HeaderError> {
        if !header.is_marked() {
            return Ok(None);
        }
        let extension = Extension::of(header, bytes)?;
        Ok(Some(Self::with(header, extension)))
    }

    /// As [`Mark::of`], for an extension that is known, or lost.
    pub fn with(header: &Header, extension: Extension) -> Self {
        let Extension { sent, key, part } = extension;
        Self {
            producer: (header.producer_id != 0).then_some(Producer {
                id: header.producer_id,
                epoch: header.producer_epoch,
                base_sequence: header.base_sequence,
            }),
            fingerprint: sent.map_or(header.body_crc.into(), |sent| sent.fingerprint),
            arrived: match (sent, key) {
                (Some(sent), _) => sent.arrived,
                (None, Some(key)) => key.arrived,
                (None, None) => header.base_timestamp,
            },
            key,
            part_of: part.zip(key).map(|(coordinator, key)| PartOf {
                coordinator,
                transaction: u128::from_le_bytes(key.hash),
            }),
            // Compaction removes records, but keeps the span.
            count: header.last_offset_delta.saturating_add(1),
        }
    }
}

/// Sums up what a request asks for, so that the same is recognised and anything else is not.
///
/// Under every key there is something else to be told apart, and nobody gains by a request that is taken for
/// another one of their own: XXH3 is enough, and does not slow down large requests.
#[derive(Clone, Default)]
pub struct Fingerprint(XxHash3_128);

impl std::fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Fingerprint({:032x})", self.0.finish_128())
    }
}

impl Fingerprint {
    /// Adds a record and the partition that was asked for.
    pub fn add(&mut self, partition: Option<u32>, record: &Record) {
        // Lengths in front: bytes cannot move from one field into the next.
        let mut part = |bytes: Option<&[u8]>| {
            let len = bytes.map_or(u64::MAX, |bytes| bytes.len() as u64);
            self.0.write(&len.to_le_bytes());
            self.0.write(bytes.unwrap_or_default());
        };
        part(partition.map(u32::to_le_bytes).as_ref().map(|b| &b[..]));
        part(record.key.as_deref());
        part(record.value.as_deref());
        let time = record.timestamp.map(|time| time.0.to_le_bytes());
        part(time.as_ref().map(|b| &b[..]));
        let format: Format = record.format;
        part(Some(&[format as u8]));
        for (name, value) in &record.headers {
            part(Some(name.as_bytes()));
            part(Some(value));
        }
        part(None);
    }

    /// Adds bytes as they are.
    pub fn add_bytes(&mut self, bytes: &[u8]) {
        self.0.write(&(bytes.len() as u64).to_le_bytes());
        self.0.write(bytes);
    }

    /// The sum.
    pub fn finish(self) -> [u8; 16] {
        self.0.finish_128().to_le_bytes()
    }
}

/// What stands for an idempotency key in the log.
pub fn hash_key(key: &[u8]) -> [u8; 16] {
    half(&Sha256::digest(key))
}

fn half(digest: &[u8]) -> [u8; 16] {
    chunk(digest, 0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::record::{BatchBuilder, Codec};

    const SENT: Sent = Sent {
        fingerprint: 0x0102_0304_0506_0708,
        arrived: Timestamp(1_700_000_000_123),
    };
    const KEY: Key = Key {
        hash: [0xaa; 16],
        fingerprint: [0xbb; 16],
        arrived: Timestamp(5),
    };

    #[test]
    fn an_extension_has_these_bytes_and_no_prefix_of_it_is_one() {
        let all = Extension {
            sent: Some(SENT),
            key: Some(KEY),
            part: Some(Partition(0x0a0b)),
        };
        let mut bytes = Vec::new();
        all.put(&mut bytes);
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        assert_eq!(
            hex(&bytes),
            format!(
                "011008070605040302017b68e5cf8b0100000228{}{}050000000000000003040b0a0000",
                "aa".repeat(16),
                "bb".repeat(16)
            )
        );
        assert_eq!(Extension::parse(&bytes), Some(all));
        for len in 1..bytes.len() {
            let whole = [18, 60].contains(&len);
            assert_eq!(Extension::parse(&bytes[..len]).is_some(), whole, "{len}");
        }
        // What this version does not know is refused, and so is what is there twice.
        for unknown in [&[4, 0][..], &[1, 0], &bytes[60..], &bytes.repeat(2)] {
            assert_eq!(Extension::parse(unknown), None);
        }
    }

    #[test]
    fn a_mark_survives_compression_with_what_was_sent() {
        let producer = Producer {
            id: 7,
            epoch: 2,
            base_sequence: 40,
        };
        let records = |extension| {
            let mut builder = BatchBuilder::marked(0, extension);
            for i in 0..50 {
                let text = format!("a line that repeats itself, {i}");
                builder.push(&Record::text(text), Timestamp(9));
            }
            builder
        };
        let mark =
            |batch: &crate::record::Batch| Mark::of(&batch.header, batch.bytes()).unwrap().unwrap();
        let plain = records(Extension::default())
            .build(Codec::None, producer)
            .unwrap();
        let expected = Mark {
            producer: Some(producer),
            fingerprint: plain.header.body_crc.into(),
            key: None,
            part_of: None,
            arrived: Timestamp(9),
            count: 50,
        };
        assert_eq!(mark(&plain), expected);
        assert!(is_marked(plain.bytes()) && !is_marked(&plain.bytes()[..HEADER_LEN - 1]));
        // Packed once by the node and once more by recompression.
        let packed = plain.compressed(3).unwrap().unwrap();
        packed.verify().unwrap();
        assert_ne!(packed.header.body_crc, plain.header.body_crc);
        assert_eq!(mark(&packed), expected);
        let records_of = |batch: &crate::record::Batch| -> Vec<_> {
            let unpacked = batch.unpack().unwrap();
            unpacked.records().map(|r| r.unwrap().to_stored()).collect()
        };
        assert_eq!(records_of(&packed), records_of(&plain));

        let keyed = records(Extension {
            key: Some(KEY),
            ..Extension::default()
        });
        let keyed = keyed.build(Codec::None, Producer::default()).unwrap();
        let expected = Mark {
            producer: None,
            fingerprint: keyed.header.body_crc.into(),
            key: Some(KEY),
            part_of: None,
            arrived: KEY.arrived,
            count: 50,
        };
        assert_eq!(mark(&keyed), expected);
        assert!(is_marked(keyed.bytes()));
        let nobody = records(Extension::default()).build(Codec::None, Producer::default());
        assert!(!is_marked(nobody.unwrap().bytes()));
        let packed = keyed.compressed(3).unwrap().unwrap();
        assert_eq!(mark(&packed).key, Some(KEY));

        let late = plain.with_key(KEY).unwrap();
        late.verify().unwrap();
        assert_eq!(mark(&late).key, Some(KEY));
        assert_eq!(records_of(&late), records_of(&plain));

        let part = packed.part_of(Partition(3)).unwrap();
        part.verify().unwrap();
        let of = PartOf {
            coordinator: Partition(3),
            transaction: u128::from_le_bytes(KEY.hash),
        };
        let packed = part.compressed(3).unwrap().unwrap_or(part);
        assert_eq!(mark(&packed).part_of, Some(of));
        assert_eq!(records_of(&packed), records_of(&keyed));
    }

    #[test]
    fn requests_that_differ_anywhere_have_other_fingerprints() {
        let of = |partition, record: &Record| {
            let mut sum = Fingerprint::default();
            sum.add(partition, record);
            sum.finish()
        };
        let base = Record::text("v").with_key("k").with_header("a", "b");
        let mut seen = vec![of(None, &base)];
        for other in [
            of(Some(0), &base),
            of(
                None,
                &Record::binary("v").with_key("k").with_header("a", "b"),
            ),
            of(None, &Record::text("kv").with_key("").with_header("a", "b")),
            of(None, &Record::text("v").with_header("a", "b")),
            of(None, &Record::text("v").with_key("k").with_header("ab", "")),
            of(
                None,
                &Record {
                    timestamp: Some(Timestamp(0)),
                    ..base.clone()
                },
            ),
            of(
                None,
                &Record {
                    value: None,
                    ..base.clone()
                },
            ),
            of(
                None,
                &Record {
                    value: Some(Bytes::new()),
                    ..base.clone()
                },
            ),
        ] {
            assert!(!seen.contains(&other));
            seen.push(other);
        }
        assert_eq!(of(None, &base), seen[0]);
    }
}
