//! Encrypts appends on the leader. Followers copy the ciphertext.

use std::ops::RangeInclusive;

use super::handle::AppendRequest;
use super::job::Waiting;
use pilgrimage_core::record::cipher::{DataKey, Encryptor, KeyError};
use pilgrimage_core::record::{BatchError, Extension, Header, Mark};
use pilgrimage_storage::{KeySource, LogReader};

/// Requests of this size are encrypted by their sender, while the log's writer flushes earlier ones. Smaller
/// ones share the key setup of their group, and larger ones would stall an async thread.
const EARLY_BYTES: RangeInclusive<usize> = 16 * 1024..=4 * 1024 * 1024;

/// The marks that the batches of an encrypted request had before their fingerprints were masked, by index.
pub(super) type Unmasked = Vec<(usize, Mark)>;

#[derive(Debug, thiserror::Error)]
pub(super) enum EncryptError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Batch(#[from] BatchError),
}

/// Encrypts a request of `bytes` before it is queued, if that pays. What fails here fails again in its group.
pub(super) fn early(
    log: &LogReader,
    request: &mut AppendRequest,
    bytes: usize,
) -> Option<Unmasked> {
    if !EARLY_BYTES.contains(&bytes) {
        return None;
    }
    let mut keys = Keys::new(log, log.encrypting()?).ok()?;
    keys.encrypt(request).ok()
}

/// Encrypts what is still plaintext, if encryption is on. Every append passes here.
pub(super) fn group(log: &LogReader, group: &mut [Waiting]) -> Result<(), EncryptError> {
    let Some(source) = log.encrypting() else {
        return Ok(());
    };
    let mut keys = Keys::new(log, source)?;
    for waiting in group.iter_mut().filter(|each| each.unmasked.is_none()) {
        waiting.unmasked = Some(keys.encrypt(&mut waiting.request)?);
    }
    Ok(())
}

struct Keys<'a> {
    log: &'a LogReader,
    source: &'a dyn KeySource,
    encryptor: Encryptor,
    /// Unwrapped for the first marked batch.
    mask: Option<DataKey>,
}

impl<'a> Keys<'a> {
    fn new(log: &'a LogReader, source: &'a dyn KeySource) -> Result<Self, KeyError> {
        Ok(Self {
            log,
            source,
            encryptor: log.encryptor()?,
            mask: None,
        })
    }

    /// Encrypts all batches of the request, or none.
    fn encrypt(&mut self, request: &mut AppendRequest) -> Result<Unmasked, EncryptError> {
        let mut unmasked = Unmasked::new();
        let mut encrypted = Vec::with_capacity(request.batches.len());
        for (index, batch) in request.batches.iter().enumerate() {
            let header = Header::parse(batch).map_err(BatchError::from)?;
            let mut extension = Extension::default();
            if let Some(mark) = Mark::of(&header, batch).map_err(BatchError::from)? {
                let mask = match &mut self.mask {
                    Some(mask) => mask,
                    none => none.insert(self.source.mask_key(self.log.topic_id())?),
                };
                extension = mask.mask(&header, &mark);
                unmasked.push((index, mark));
            }
            encrypted.push(self.encryptor.encrypt(batch, extension)?);
        }
        request.batches = encrypted;
        Ok(unmasked)
    }
}
