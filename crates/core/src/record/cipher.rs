//! Encryption at rest: batches under a topic's data key. Layout: `docs/internals/log_format.md`, "Encrypted batch".
#![allow(missing_docs, reason = "exported only to our other crates")]

use aes_gcm::aead::{AeadInOut, KeyInit};
use aes_gcm::{Aes256Gcm, Nonce, Tag};
use bytes::{Bytes, BytesMut};
use zeroize::Zeroizing;

use super::TransactionTag;
use super::batch::{BatchError, seal_body, write_assigned};
use super::header::{BODY_AT, HEADER_LEN, Header, HeaderError};
use super::mark::{Extension, Key, Mark, Sent};
use super::seal::{derive, random};
use crate::types::{Offset, Partition, TopicId, limits};

/// Salt, nonce and tag, behind the ciphertext.
const TRAILER_LEN: usize = 4 + 12 + 16;
/// Most bytes by which encryption makes a batch longer: the trailer and one field of the extension.
pub(super) const MAX_GROWTH: usize = 64;

/// One of a topic's data keys.
pub struct DataKey {
    /// Counts up from 1.
    pub id: u32,
    pub secret: Zeroizing<[u8; 32]>,
}

/// Why a data key is not available.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the topic was deleted, and its data keys with it")]
    Deleted,
    #[error("the topic has no data key yet")]
    NotCreated,
    #[error("data key {0} of the topic is not in this node's metadata")]
    Unknown(u32),
    #[error("data key {0} of the topic is wrapped by a master key that this node does not have")]
    Wrapped(u32),
}

/// Why a batch was not decrypted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("the batch at offset {0} is corrupt: it fails authentication")]
    Corrupt(Offset),
}

impl DataKey {
    /// A salt selects one of 2^32 AES keys, so that none of them nears the limit of 2^32 random nonces, and
    /// nothing has to be counted across nodes and restarts.
    fn cipher(&self, salt: [u8; 4]) -> Aes256Gcm {
        let key = derive(&self.secret, &[b"pilgrimage/batch/1", &salt]);
        Aes256Gcm::new((&*key).into())
    }

    /// The key with a keyed hash as its fingerprint. A plain one would confirm a guess of the records.
    pub fn mask_key(&self, mut key: Key) -> Key {
        // The last four bytes are a number of partitions.
        let of_request = &mut key.fingerprint[..12];
        let info: [&[u8]; 3] = [b"pilgrimage/key-mask/1", &key.hash, of_request];
        let masked = derive(&self.secret, &info);
        of_request.copy_from_slice(&masked[..12]);
        key
    }

    /// The extension with which the batch of this header and mark is stored.
    pub fn mask(&self, header: &Header, mark: &Mark) -> Extension {
        let sent = mark.producer.map(|_| {
            let info: [&[u8]; 4] = [
                b"pilgrimage/sent-mask/1",
                &header.producer_id.to_le_bytes(),
                &header.base_sequence.to_le_bytes(),
                &mark.fingerprint.to_le_bytes(),
            ];
            let mut fingerprint = [0; 8];
            fingerprint.copy_from_slice(&derive(&self.secret, &info)[..8]);
            Sent {
                fingerprint: u64::from_le_bytes(fingerprint),
                arrived: mark.arrived,
            }
        });
        Extension {
            sent,
            key: mark.key.map(|key| self.mask_key(key)),
            part: mark.part_of.map(|part| part.coordinator),
        }
    }
}

/// Encrypts the batches of one write to one partition.
pub struct Encryptor {
    topic: TopicId,
    partition: Partition,
    key_id: u32,
    salt: [u8; 4],
    cipher: Aes256Gcm,
}

impl Encryptor {
    pub fn new(key: &DataKey, topic: TopicId, partition: Partition) -> Self {
        let salt = random();
        Self {
            topic,
            partition,
            key_id: key.id,
            salt,
            cipher: key.cipher(salt),
        }
    }

    /// The batch with its payload encrypted and with this extension. Its `header_crc` is not set yet.
    pub fn encrypt(&self, batch: &[u8], extension: Extension) -> Result<BytesMut, BatchError> {
        let mut header = Header::parse(batch)?;
        if header.key_id != 0 {
            return Err(HeaderError::Field("key_id").into());
        }
        if limits::BATCH_BYTES < batch.len() {
            return Err(BatchError::TooLarge);
        }
        let (have, want) = (batch.len(), header.batch_len as usize);
        if have != want {
            return Err(BatchError::Truncated { have, want });
        }
        let payload = &batch[HEADER_LEN + usize::from(header.extension_len)..];
        let mut marks = Vec::new();
        TransactionTag::put(TransactionTag::of(batch), &mut marks);
        extension.put(&mut marks);
        let payload_at = HEADER_LEN + marks.len();
        let len = payload_at + payload.len() + TRAILER_LEN;
        header.batch_len = len as u32;
        header.extension_len = marks.len() as u16;
        header.key_id = self.key_id;

        let mut front = [0; HEADER_LEN];
        header.write(&mut front);
        let mut bytes = BytesMut::with_capacity(len);
        for part in [&front[..], &marks, payload] {
            bytes.extend_from_slice(part);
        }
        let nonce = Nonce::from(random::<12>());
        let (front, payload) = bytes.split_at_mut(payload_at);
        let associated = associated_data(self.topic, self.partition, front);
        let tag = self
            .cipher
            .encrypt_inout_detached(&nonce, &associated, payload.into())
            .map_err(|_| BatchError::TooLarge)?;
        for part in [&self.salt[..], &nonce[..], &tag[..]] {
            bytes.extend_from_slice(part);
        }
        seal_body(&mut header, &mut bytes);
        Ok(bytes)
    }
}

/// What the tag covers beside the payload. `front` is the header and the extension.
fn associated_data(topic: TopicId, partition: Partition, front: &[u8]) -> Vec<u8> {
    let partition = partition.0.to_le_bytes();
    [&topic.0.as_bytes()[..], &partition[..], &front[BODY_AT..]].concat()
}

/// Whole batches as they were before encryption, without their extensions and with new checksums. They end
/// before the first one that cannot be decrypted, which is an error only if it is the first of all.
pub fn decrypt(
    batches: Bytes,
    find_key: impl FnMut(u32) -> Result<DataKey, KeyError>,
) -> Result<Bytes, DecryptError> {
    if !any_encrypted(&batches) {
        return Ok(batches);
    }
    let mut bytes = BytesMut::from(batches);
    let mut decryptor = Decryptor {
        find_key,
        key: None,
        cipher: None,
    };
    // In place: plaintext is shorter, so it never overtakes what is still to be read.
    let (mut read, mut written) = (0, 0);
    while let Ok(mut header) = Header::parse(&bytes[read..]) {
        let end = read + header.batch_len as usize;
        if header.key_id == 0 && end <= bytes.len() {
            bytes.copy_within(read..end, written);
        } else {
            let batch = bytes.get_mut(read..end).unwrap_or_default();
            let payload_len = match decryptor.decrypt(&header, batch) {
                Ok(len) => len,
                Err(error) if written == 0 => return Err(error),
                Err(_) => break,
            };
            let payload_at = read + HEADER_LEN + usize::from(header.extension_len);
            if payload_at != written + HEADER_LEN {
                bytes.copy_within(payload_at..payload_at + payload_len, written + HEADER_LEN);
            }
            header.batch_len = (HEADER_LEN + payload_len) as u32;
            (header.key_id, header.extension_len) = (0, 0);
            let batch = &mut bytes[written..written + HEADER_LEN + payload_len];
            seal_body(&mut header, batch);
            write_assigned(&mut header, batch);
        }
        (read, written) = (end, written + header.batch_len as usize);
    }
    bytes.truncate(written);
    Ok(bytes.freeze())
}

/// Looks only at `batch_len` and `key_id`: every read of every node passes here.
fn any_encrypted(mut batches: &[u8]) -> bool {
    while let Some(header) = batches.first_chunk::<HEADER_LEN>() {
        if header[120..124] != [0; 4] {
            return true;
        }
        let len = u32::from_le_bytes([header[8], header[9], header[10], header[11]]) as usize;
        batches = batches.get(len.max(HEADER_LEN)..).unwrap_or_default();
    }
    false
}

/// Keeps the last key and cipher, which neighbouring batches mostly share.
struct Decryptor<F> {
    find_key: F,
    key: Option<DataKey>,
    cipher: Option<([u8; 4], Aes256Gcm)>,
}

impl<F: FnMut(u32) -> Result<DataKey, KeyError>> Decryptor<F> {
    /// Decrypts the payload where it is, and returns its length.
    fn decrypt(&mut self, header: &Header, batch: &mut [u8]) -> Result<usize, DecryptError> {
        let corrupt = || DecryptError::Corrupt(header.base_offset);
        let payload_at = HEADER_LEN + usize::from(header.extension_len);
        let (front, rest) = batch.split_at_mut_checked(payload_at).ok_or_else(corrupt)?;
        let (rest, tag) = rest.split_last_chunk_mut::<16>().ok_or_else(corrupt)?;
        let (rest, nonce) = rest.split_last_chunk_mut::<12>().ok_or_else(corrupt)?;
        let (payload, salt) = rest.split_last_chunk_mut::<4>().ok_or_else(corrupt)?;
        let key = match &mut self.key {
            Some(key) if key.id == header.key_id => key,
            other => {
                self.cipher = None;
                other.insert((self.find_key)(header.key_id)?)
            }
        };
        let (_, cipher) = match &mut self.cipher {
            Some(known) if known.0 == *salt => known,
            other => other.insert((*salt, key.cipher(*salt))),
        };
        let associated = associated_data(header.topic_id, header.partition, front);
        let (nonce, tag, len) = (Nonce::from(*nonce), Tag::from(*tag), payload.len());
        let decrypted = cipher.decrypt_inout_detached(&nonce, &associated, payload.into(), &tag);
        decrypted.map(|()| len).map_err(|_| corrupt())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{
        Assignment, Batch, BatchBuilder, Codec, Producer, Record, assign, split_batches,
    };
    use crate::types::{LeaderEpoch, Timestamp};

    const TOPIC: TopicId = TopicId(uuid::Uuid::from_u128(7));

    fn key(id: u32) -> Result<DataKey, KeyError> {
        let secret = Zeroizing::new([id as u8; 32]);
        let known = (id < 3).then_some(DataKey { id, secret });
        known.ok_or(KeyError::Unknown(id))
    }

    fn plain(value: &str, producer_id: u64) -> Batch {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::text(value), Timestamp(5));
        let producer = Producer {
            id: producer_id,
            ..Producer::default()
        };
        builder.build(Codec::None, producer).unwrap()
    }

    fn assigned(mut bytes: BytesMut, offset: u64) -> Vec<u8> {
        let place = Assignment {
            topic_id: TOPIC,
            partition: Partition(1),
            leader_epoch: LeaderEpoch(1),
            base_offset: Offset(offset),
            durable_at_append: Offset::ZERO,
            append_time: Timestamp(6),
            use_append_time: false,
            prev_crc: 9,
        };
        assign(&mut bytes, &place).unwrap();
        bytes.to_vec()
    }

    /// The batch as a log holds it; key 0 is none.
    fn stored(batch: &Batch, key_id: u32, offset: u64) -> Vec<u8> {
        if key_id == 0 {
            return assigned(batch.bytes()[..].into(), offset);
        }
        let key = key(key_id).unwrap();
        let mark = Mark::of(&batch.header, batch.bytes()).unwrap();
        let extension = mark.map(|mark| key.mask(&batch.header, &mark));
        let encryptor = Encryptor::new(&key, TOPIC, Partition(1));
        let encrypted = encryptor.encrypt(batch.bytes(), extension.unwrap_or_default());
        assigned(encrypted.unwrap(), offset)
    }

    #[test]
    fn batches_under_different_keys_decrypt_to_the_bytes_of_an_unencrypted_log() {
        let batches = [("a", 0, 0), ("secret", 4, 1), ("c", 0, 2), ("d", 0, 0)];
        let log = |is_encrypted: bool| -> Bytes {
            let each = batches.iter().zip(0..).map(|((value, id, key), offset)| {
                stored(&plain(value, *id), key * u32::from(is_encrypted), offset)
            });
            each.flatten().collect()
        };
        assert!(!log(true).windows(6).any(|bytes| bytes == b"secret"));
        for batch in split_batches(log(true)).unwrap() {
            batch.verify().unwrap();
            assert_eq!(batch.unpack().is_ok(), batch.header.key_id == 0);
        }
        assert_eq!(decrypt(log(true), key), Ok(log(false)));
    }

    #[test]
    fn a_change_of_any_authenticated_byte_is_refused_and_earlier_batches_are_kept() {
        let (first, second) = (stored(&plain("a", 0), 1, 0), stored(&plain("b", 4), 2, 1));
        let kept = decrypt(first.clone().into(), key).unwrap();
        for at in (16..36).chain(BODY_AT..second.len()) {
            let mut changed = second.clone();
            changed[at] ^= 1;
            let both = [first.clone(), changed.clone()].concat();
            assert_eq!(decrypt(both.into(), key).as_ref(), Ok(&kept), "{at}");
            // Logs do not return what does not parse.
            if Header::parse(&changed).is_ok() {
                assert!(decrypt(changed.into(), key).is_err(), "{at}");
            }
        }
    }

    #[test]
    fn a_masked_fingerprint_is_the_same_for_a_retry_and_depends_on_the_key() {
        let masked = |value, id| {
            let batch = plain(value, 4);
            let mark = Mark::of(&batch.header, batch.bytes()).unwrap().unwrap();
            key(id).unwrap().mask(&batch.header, &mark)
        };
        assert_eq!(masked("a", 1), masked("a", 1));
        assert_ne!(masked("a", 1), masked("b", 1));
        assert_ne!(masked("a", 1), masked("a", 2));
    }

    #[test]
    fn a_log_takes_the_largest_batch_with_what_encryption_adds() {
        let batch = plain("a", 4);
        let mut header = Header::parse(&stored(&batch, 1, 0)).unwrap();
        header.batch_len += limits::BATCH_BYTES as u32 - batch.header.batch_len;
        assert!(!header.is_too_long());
        header.key_id = 0;
        assert!(header.is_too_long());
    }

    #[test]
    fn a_producer_cannot_send_an_encrypted_batch() {
        let mut bytes = Bytes::from(stored(&plain("a", 0), 1, 0));
        let checked = Batch::take(&mut bytes).unwrap().check(1024, None);
        assert_eq!(checked, Err(HeaderError::Field("key_id").into()));
    }
}
