//! Appends that reach a partition in the order of their calls, and still share flushes: the caller enqueues one after
//! another, and waits for their acknowledgements separately.

use std::time::Duration;

use tokio::time::Instant;

use crate::write::batching::{Spread, codec_of};
use crate::write::retry_check::RetryCheck;
use crate::write::{Once, owned, validate};
use crate::{LedPartition, ProduceError};
use pilgrimage_core::record::kafka::{Payload, ProducedBatch};
use pilgrimage_core::record::{Batch, Codec, Producer, Record, TransactionKey};
use pilgrimage_core::types::{Acks, Timestamp, limits};
use pilgrimage_node::partition::{AppendError, AppendRequest, Appended, Enqueued, Reservation};

/// How long an append waits for a handover to end, or for space in the partition's queue.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);
const RESERVE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Validates records and collects them into one batch. Its methods block in proportion to the records' size.
#[derive(Debug)]
pub struct OrderedBatch<'a> {
    to: &'a LedPartition,
    builder: ProducedBatch,
    records: usize,
    producer: Producer,
    now: Timestamp,
}

impl OrderedBatch<'_> {
    /// The time of its arrival.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Adds a record. It may have any headers, and `max_bytes` replaces the topic's size limit.
    pub fn push(&mut self, record: Record, max_bytes: u32) -> Result<(), ProduceError> {
        let (index, addressed) = (self.records, (None, record));
        let limit = Some(validate::RecordLimit::Bytes(max_bytes));
        validate::record(&self.to.topic.0, index, &addressed, self.now, limit)?;
        self.builder.push(addressed.1, self.now);
        self.records += 1;
        if limits::BATCH_BYTES < self.builder.batch_len() || limits::BATCH_RECORDS <= index {
            let partition = self.to.handle.name().clone();
            return Err(ProduceError::TooLarge { partition });
        }
        Ok(())
    }

    /// The batch; none without records.
    pub fn finish(self) -> Option<Batch> {
        self.builder
            .build(codec_of(&self.to.topic.0), self.producer)
    }
}

/// An append that has its place in the partition's queue.
#[derive(Debug)]
pub struct OrderedAppend {
    to: LedPartition,
    enqueued: Enqueued,
    retry: RetryCheck,
}

impl OrderedAppend {
    /// Waits for the acknowledgement. Not for [`Acks::None`], which gets none.
    pub async fn wait(self) -> Result<Appended, ProduceError> {
        let LedPartition { local, handle, .. } = &self.to;
        let appended = local.writer.acknowledged(handle, self.enqueued).await;
        let mut appended = self.retry.conclude(appended.map_err(Into::into))?;
        appended.pop().ok_or_else(|| {
            let partition = handle.name().clone();
            AppendError::Closed { partition }.into()
        })
    }
}

impl LedPartition {
    /// Whether a batch may keep the payload that its records came in. A topic that compresses keeps no uncompressed one.
    pub fn keeps_payload(&self, is_compressed: bool) -> bool {
        is_compressed || codec_of(&self.topic.0) == Codec::None
    }

    /// Starts a batch of about `bytes`. `fingerprint` must be the same for a retry, and is called only if `once`
    /// needs it. It may have a `payload` only if the partition [keeps](Self::keeps_payload) it.
    pub fn batch(
        &self,
        payload: Option<Payload>,
        bytes: usize,
        once: &Once,
        transaction: Option<TransactionKey>,
        fingerprint: impl FnOnce() -> [u8; 16],
    ) -> Result<OrderedBatch<'_>, ProduceError> {
        once.check()?;
        let now = self.local.node.now();
        let marking = once.marking_by(fingerprint, now, Spread::FIRST);
        Ok(OrderedBatch {
            to: self,
            builder: ProducedBatch::new(
                payload,
                bytes,
                transaction.map(TransactionKey::tag),
                marking.extension,
            ),
            records: 0,
            producer: marking.producer,
            now,
        })
    }

    /// Checks a batch from [`batch`](Self::batch) against the topic's schema and its rules for keys, and enqueues it.
    /// Keys are never converted, because the client has chosen the partition by their bytes.
    pub async fn enqueue(&self, batch: Batch, acks: Acks) -> Result<OrderedAppend, ProduceError> {
        let (local, topic) = (&self.local, &self.topic.0);
        let mut refusal = None;
        if topic.cleanup.compacts() || local.enforcement.has_schema(topic.entry.id) {
            let partition = Some(self.handle.name().partition);
            let checked =
                local
                    .enforcement
                    .check_batches(topic.clone(), vec![batch.clone()], partition);
            refusal = Box::pin(checked).await?.err();
        }
        let retry = RetryCheck::new(refusal, batch.header.is_marked(), acks)?;
        let request = AppendRequest {
            batches: vec![owned(batch)],
            expected: retry.expected(None),
        };
        let reservation = self.reserve(&request).await?.retrying_in_order();
        Ok(OrderedAppend {
            enqueued: local
                .writer
                .enqueue_reserved(&self.handle, reservation, request, acks)?,
            to: self.clone(),
            retry,
        })
    }

    /// Waits where other appends fail at once, because the retry of a failed one would be overtaken by the next.
    async fn reserve(&self, request: &AppendRequest) -> Result<Reservation<'_>, AppendError> {
        let mut deadline = None;
        loop {
            let error = match self.handle.reserve(request) {
                Ok(Some(reservation)) => return Ok(reservation),
                Ok(None) => AppendError::NotLeader {
                    partition: self.handle.name().clone(),
                },
                Err(error @ AppendError::Overloaded { .. }) => error,
                Err(error) => return Err(error),
            };
            let now = Instant::now();
            if !self.handle.role().leads || *deadline.get_or_insert(now + RESERVE_TIMEOUT) <= now {
                return Err(error);
            }
            tokio::time::sleep(RESERVE_POLL_INTERVAL).await;
        }
    }
}
