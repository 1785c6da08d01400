//! What a log needs for encryption at rest. Recovery, replication, scrubbing and repair need no key.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::epochs::{batch_from, first_where};
use super::error::{ReadError, StorageError};
use super::log::PartitionLog;
use super::reader::LogReader;
use super::segment::FIRST;
use pilgrimage_core::record::Batch;
use pilgrimage_core::record::cipher::{self, DataKey, DecryptError, Encryptor, KeyError};
use pilgrimage_core::types::{Offset, TopicId};

/// Where logs get their topics' data keys.
pub trait KeySource: Send + Sync {
    /// Whether new records must be encrypted. Never becomes false again.
    fn is_enabled(&self) -> bool;

    /// The data key with this id, or else the newest.
    fn data_key(&self, topic: TopicId, id: Option<u32>) -> Result<DataKey, KeyError>;

    /// If the topic needs a data key and has none yet, a bounded wait for it.
    fn pending_key(&self, topic: TopicId) -> Option<BoxFuture<'static, ()>>;

    /// The key that masks fingerprints: the first, so that a retry is recognised after a rotation.
    fn mask_key(&self, topic: TopicId) -> Result<DataKey, KeyError> {
        self.data_key(topic, Some(1))
    }
}

impl PartitionLog {
    /// Lets this log's readers decrypt. Only the first call counts.
    pub fn set_key_source(&mut self, source: Arc<dyn KeySource>) {
        let _ = self.shared.key_source.set(source);
    }
}

impl ReadError {
    /// Whether the read failed for want of a data key, which says nothing about the disk.
    pub fn lacks_key(&self) -> bool {
        matches!(self, Self::Io(StorageError::Io { source, .. })
            if source.get_ref().is_some_and(|cause| cause.is::<KeyError>()))
    }
}

impl LogReader {
    /// The source of data keys, if new records must be encrypted.
    pub fn encrypting(&self) -> Option<&dyn KeySource> {
        let source = self.shared.key_source.get()?;
        source.is_enabled().then_some(&**source)
    }

    /// See [`KeySource::pending_key`].
    pub fn pending_key(&self) -> Option<BoxFuture<'static, ()>> {
        self.shared.key_source.get()?.pending_key(self.topic_id())
    }

    fn data_key(&self, id: Option<u32>) -> Result<DataKey, KeyError> {
        match self.shared.key_source.get() {
            Some(source) => source.data_key(self.topic_id(), id),
            None => Err(id.map_or(KeyError::NotCreated, KeyError::Unknown)),
        }
    }

    /// Encrypts for this log under the newest data key.
    pub fn encryptor(&self) -> Result<Encryptor, KeyError> {
        let (key, place) = (self.data_key(None)?, &self.shared.place);
        Ok(Encryptor::new(&key, place.topic_id, place.partition))
    }

    pub(super) fn key_failure(&self, error: KeyError) -> StorageError {
        StorageError::Io {
            action: "get a data key for",
            path: self.shared.place.dir.clone(),
            source: io::Error::other(error),
        }
    }

    /// Stored batches as readers get them.
    pub fn decrypt(&self, batches: Bytes) -> Result<Bytes, ReadError> {
        cipher::decrypt(batches, |id| self.data_key(Some(id))).map_err(|error| match error {
            DecryptError::Corrupt(offset) => ReadError::Corrupt { offset },
            DecryptError::Key(KeyError::Deleted) => ReadError::Closed,
            DecryptError::Key(error) => self.key_failure(error).into(),
        })
    }

    pub(super) fn decrypt_batch(&self, batch: Batch) -> Result<Batch, ReadError> {
        let offset = batch.header.base_offset;
        let mut bytes = self.decrypt(batch.into())?;
        Batch::take(&mut bytes).map_err(|_| ReadError::Corrupt { offset })
    }

    /// The offset of the first stored batch that is encrypted, or else the log's end. Encryption is never
    /// switched off, so it is found by bisection. Blocking.
    pub fn encrypted_from(&self) -> Result<Offset, ReadError> {
        self.attempt(|| {
            let (place, end) = (&self.shared.place, self.log_end());
            let segments = self.shared.segments.load_full();
            // Segments below `low` begin with plaintext; those from `high` on do not.
            let (mut low, mut high) = (0, segments.len());
            while low < high {
                let middle = low + (high - low) / 2;
                let segment = &segments[middle];
                match batch_from(place, segment, FIRST, segment.base)? {
                    Some((_, first)) if first.key_id == 0 => low = middle + 1,
                    _ => high = middle,
                }
            }
            let within = match low.checked_sub(1) {
                Some(at) => first_where(place, &segments[at], |header| header.key_id != 0)?,
                None => None,
            };
            let next = segments.get(low).map_or(end, |segment| segment.base);
            Ok(within.map_or(next, |(_, header)| header.base_offset))
        })
    }
}
