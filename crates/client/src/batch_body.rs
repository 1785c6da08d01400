//! Answers that consist of batches: each is given as soon as it has come.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::Response;

use super::{Client, ClientError};
use pilgrimage_core::record::{Batch, BatchError, HEADER_LEN, Header};
use pilgrimage_core::types::{Offset, limits};

/// The batches of an answer, watched for silence.
#[derive(Debug)]
pub(super) struct BatchBody {
    response: Response,
    what: String,
    pub(super) url: String,
    stall: Duration,
    /// What has come and was not given yet: the beginning of a batch, and the rest of the last chunk.
    begun: BytesMut,
    chunk: Bytes,
}

impl BatchBody {
    pub(super) fn new(response: Response, what: String, url: String, stall: Duration) -> Self {
        Self {
            response,
            what,
            url,
            stall,
            begun: BytesMut::new(),
            chunk: Bytes::new(),
        }
    }

    /// The next batch, checked against both of its checksums; none at the end. Errors name `offset` as its
    /// place. Loses nothing when dropped before it is done.
    pub(super) async fn next(&mut self, offset: Offset) -> Result<Option<Batch>, ClientError> {
        loop {
            let cut = self.cut().and_then(|bytes| bytes.map(checked).transpose());
            if let Some(batch) = cut.map_err(|source| ClientError::Batch { offset, source })? {
                return Ok(Some(batch));
            }
            match self.receive().await? {
                Some(chunk) => self.chunk = chunk,
                None if self.begun.is_empty() => return Ok(None),
                None => {
                    return Err(ClientError::Transport {
                        what: self.what.clone(),
                        why: "the response ended within a batch".into(),
                    });
                }
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, ClientError> {
        let (what, after) = (&self.what, self.stall);
        let Ok(chunk) = tokio::time::timeout(after, self.response.chunk()).await else {
            let what = what.clone();
            return Err(ClientError::Timeout { what, after });
        };
        chunk.map_err(|error| ClientError::from_reqwest(&error, what, &self.url, Some(after)))
    }

    /// The bytes of the next batch; none when the chunk is used up. Only one that spans chunks is copied.
    fn cut(&mut self) -> Result<Option<Bytes>, BatchError> {
        if self.begun.is_empty()
            && let Some(len) = batch_len(&self.chunk)?.filter(|len| *len <= self.chunk.len())
        {
            return Ok(Some(self.chunk.split_to(len)));
        }
        loop {
            let len = batch_len(&self.begun)?.unwrap_or(HEADER_LEN);
            let missing = len.saturating_sub(self.begun.len());
            if missing == 0 {
                return Ok(Some(self.begun.split().freeze()));
            }
            if self.chunk.is_empty() {
                return Ok(None);
            }
            self.begun.reserve(missing);
            let piece = self.chunk.split_to(missing.min(self.chunk.len()));
            self.begun.extend_from_slice(&piece);
        }
    }
}

/// The batches of one poll, while they arrive. Made by [`Client::poll_batches`].
#[derive(Debug)]
pub struct PolledBatches {
    body: BatchBody,
    end: Offset,
}

impl PolledBatches {
    pub(super) fn new(client: &Client, what: String, response: Response) -> Self {
        let (url, stall) = (client.url().to_owned(), client.options.stall_timeout);
        Self {
            body: BatchBody::new(response, what, url, stall),
            end: Offset::ZERO,
        }
    }

    /// The next batch, checked against its checksums; none after the last.
    ///
    /// # Errors
    /// [`ClientError::Batch`] when it is damaged, or why the answer broke off. The `next` of this poll
    /// must not be committed then; a poll without it gives the records again.
    pub async fn next(&mut self) -> Result<Option<Batch>, ClientError> {
        let batch = self.body.next(self.end).await?;
        Ok(batch.inspect(|batch| self.end = batch.header.end_offset()))
    }
}

fn checked(mut bytes: Bytes) -> Result<Batch, BatchError> {
    Header::parse_assigned(&bytes)?;
    let batch = Batch::take(&mut bytes)?;
    batch.verify()?;
    Ok(batch)
}

/// Length of the batch at the front, once its header is there.
fn batch_len(buffer: &[u8]) -> Result<Option<usize>, BatchError> {
    if buffer.len() < HEADER_LEN {
        return Ok(None);
    }
    let len = Header::parse(buffer)?.batch_len as usize;
    if limits::BATCH_BYTES < len {
        return Err(BatchError::TooLarge);
    }
    Ok(Some(len))
}
