//! Buffers a handler's progress, so that the values reported during one request share the next.

use std::sync::Arc;

use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::Jobs;
use crate::{ClientError, Idempotency};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::retry_while_locked;

const BUFFER_BYTES: usize = 1024 * 1024;
/// The least that a value counts for, which keeps a batch below the node's 10,000 values.
const VALUE_BYTES_MIN: usize = 128;

/// A value with its share of the buffer. None follows the last one.
type Buffered = Option<(Box<RawValue>, OwnedSemaphorePermit)>;

/// The handler's end of the buffer.
#[derive(Debug, Clone)]
pub(super) struct Reporter {
    values: mpsc::UnboundedSender<Buffered>,
    budget: Arc<Semaphore>,
}

/// The end from which the values are sent.
pub(super) struct Reports(mpsc::UnboundedReceiver<Buffered>);

pub(super) fn buffer() -> (Reporter, Reports) {
    let (values, receiver) = mpsc::unbounded_channel();
    let budget = Arc::new(Semaphore::new(BUFFER_BYTES));
    (Reporter { values, budget }, Reports(receiver))
}

impl Reporter {
    /// Waits while the buffer is full. Once the attempt has ended, the value is dropped.
    pub(super) async fn report(&self, value: Box<RawValue>) {
        let bytes = value.get().len().clamp(VALUE_BYTES_MIN, BUFFER_BYTES);
        if let Ok(share) = self.budget.clone().acquire_many_owned(bytes as u32).await {
            let _ = self.values.send(Some((value, share)));
        }
    }

    /// Ends the progress, even if the handler has left its job to another task.
    pub(super) fn finish(&self) {
        let _ = self.values.send(None);
    }
}

impl Reports {
    /// Sends the values in order, until the reporter has finished. Returns whether there were any.
    pub(super) async fn send(
        mut self,
        jobs: &Jobs,
        id: &JobId,
        token: &str,
    ) -> Result<bool, ClientError> {
        let mut has_progress = false;
        loop {
            let mut batch = Vec::new();
            let count = self.0.recv_many(&mut batch, BUFFER_BYTES).await;
            let (values, _shares): (Vec<_>, Vec<_>) = batch.into_iter().map_while(|it| it).unzip();
            if !values.is_empty() {
                has_progress = true;
                let (key, patience) = (Idempotency::Own.key(), jobs.client.options.patience);
                let send = || jobs.send_progress(id, token, values.clone(), key.clone());
                retry_while_locked(patience, ClientError::retryable, send).await?;
            }
            if count == 0 || values.len() < count {
                return Ok(has_progress);
            }
        }
    }
}
