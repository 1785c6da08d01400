//! Acceptances that carry a job's result (PROTOCOL Q34).
//!
//! The coordinator accepts the jobs and puts their results into its [`outbox`] in one proposal. A result is durable from
//! then on, and is copied to the topic `QUEUE.results` a moment later.

pub(crate) mod copies;
pub(crate) mod outbox;
pub(crate) mod records;
pub(crate) mod successors;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::records::{Delivery, ShownKey, add_error, add_origin, result_key, results_topic};
use super::{find, keep};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::{BatchBuilder, Codec, Extension, Key, Producer, Record};
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};
use pilgrimage_engine::queue::{Action, JobTimes, Position, Queue, Token, TokenCheck};
use pilgrimage_node::coordinator::{AnnouncedResult, Context, Lost, TransactionAppend};

/// About what a record takes in a batch, besides its value.
const RECORD_BYTES: usize = 128;

/// A result that its topic would take.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NewResult {
    pub(crate) id: JobId,
    /// The job's record.
    pub(crate) at: Position,
    pub(crate) key: ShownKey,
    /// For the metrics of the node that has got the result.
    #[serde(skip)]
    pub(crate) task: Option<Box<str>>,
    pub(crate) token: Token,
    /// JSON.
    pub(crate) value: Arc<str>,
    /// Why the job has no result, in which case `value` is null. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    pub(crate) has_progress: bool,
    /// The partition of the topic of results.
    pub(crate) partition: Partition,
}

impl NewResult {
    /// The record to which the limits of its topic apply. The job's key, start and error come on top.
    pub(crate) fn record(&self) -> Record {
        let value = Bytes::from_owner(Arc::<[u8]>::from(self.value.clone()));
        Delivery::of(self.token).record(result_key(&self.id), value)
    }

    fn bytes(&self) -> usize {
        let error = self.error.as_ref().map_or(0, String::len);
        RECORD_BYTES + self.key.bytes() + self.value.len() + error
    }
}

/// The topic of results, and how its batches are built.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Destination {
    pub(crate) topic: TopicId,
    pub(crate) compresses: bool,
    /// See [`Key::fingerprint`].
    pub(crate) fingerprint: [u8; 16],
    /// The partition of the queue's coordinator.
    pub(crate) coordinator: Partition,
    /// The size of that coordinator's outbox.
    pub(crate) outbox_bytes: usize,
}

/// What has become of one result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ResultOutcome {
    Stored,
    /// The job was accepted before, by this request's earlier attempt or by another one.
    AlreadyAccepted,
    LockLost,
    ForeignToken,
    /// The queue consumes the topic of its results.
    Consumed,
    /// The outbox has no room until the queue's earlier results are copied.
    OutboxFull,
}

impl ResultOutcome {
    fn is_acknowledged(self) -> bool {
        matches!(self, Self::Stored | Self::AlreadyAccepted)
    }
}

fn follows(queue: &Queue, at: Position) -> bool {
    (queue.followed()).any(|(topic, partitions)| topic == at.topic && at.partition.0 < partitions)
}

/// Stores the results whose tokens are valid, and accepts their jobs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoreResults {
    pub(crate) queue: GroupName,
    pub(crate) to: Destination,
    pub(crate) results: Arc<[NewResult]>,
}

coordinator_request!(
    StoreResults,
    "/queue/store-results",
    Vec<ResultOutcome>,
    |request, context| request.store(context),
    confirmed
);

impl StoreResults {
    fn store(self, context: &mut Context<'_>) -> Result<Vec<ResultOutcome>, Denial> {
        let (now, wall) = (context.now, context.wall);
        let bytes = self.results.iter().map(NewResult::bytes);
        let partitions = (self.to.topic, self.results.iter().map(|it| it.partition));
        let has_room = outbox::has_room(context, partitions, bytes.sum(), self.to.outbox_bytes);
        let queue = find(context, &self.queue)?;
        if results_topic(&self.queue).is_ok_and(|it| queue.settings().topics.contains(&it)) {
            return Ok(vec![ResultOutcome::Consumed; self.results.len()]);
        }
        if !has_room {
            return Ok(vec![ResultOutcome::OutboxFull; self.results.len()]);
        }
        queue.note_consumer(now);
        queue.advance(now, wall);
        let mut seen = BTreeSet::new();
        let check = |it: &NewResult| match queue.check_token(it.at, it.token, wall) {
            TokenCheck::Current if seen.insert(it.token) => ResultOutcome::Stored,
            TokenCheck::Current => ResultOutcome::AlreadyAccepted,
            TokenCheck::Foreign => ResultOutcome::ForeignToken,
            // The token may be valid for another job, which must not be accepted without its result.
            TokenCheck::Lost if !follows(queue, it.at) => {
                match queue.refused(&[(it.token, Action::Accept)], wall) {
                    0 => ResultOutcome::ForeignToken,
                    _ => ResultOutcome::LockLost,
                }
            }
            TokenCheck::Lost => ResultOutcome::AlreadyAccepted,
        };
        let mut outcomes = Vec::from_iter(self.results.iter().map(check));
        let all = || self.results.iter().zip(&outcomes);
        let stored = all().filter(|it| *it.1 == ResultOutcome::Stored);
        let stored = Vec::from_iter(stored.map(|it| (it.0, queue.started_at(it.0.token))));
        // Before any job is accepted, because this can fail.
        let records = stored.iter().map(|(result, started)| {
            let mut record = result.record();
            add_origin(&mut record, &result.key, *started);
            add_error(&mut record, result.error.as_deref());
            (result.partition, record)
        });
        let batches = (self.to.batches(records, wall))
            .ok_or_else(|| Lost::Unknown("the results exceed the size of a batch".into()))?;

        // Lost tokens too, because that frees the slot of a cancelled job.
        let accepts = all().filter(|it| it.1.is_acknowledged());
        let accepts = Vec::from_iter(accepts.map(|it| (it.0.token, Action::Accept)));
        let (answers, changes) = queue.complete(&accepts, now, wall);
        keep(context, self.queue.clone(), changes, false);
        for (id, append) in batches {
            outbox::push(context, id, append, None);
        }
        if !stored.is_empty() {
            let announced = stored.iter().map(|(it, started)| AnnouncedResult {
                at: it.at,
                token: it.token,
                // Callers read an error from the topic.
                value: it.error.is_none().then(|| it.value.clone()),
                has_progress: it.has_progress,
                times: JobTimes {
                    started: *started,
                    ended: Some(wall),
                    lapse: None,
                },
            });
            context.announce(self.queue.clone(), announced.collect());
        }
        let accepted = (outcomes.iter_mut()).filter(|it| it.is_acknowledged());
        for (outcome, _) in accepted.zip(answers).filter(|it| it.1.is_err()) {
            *outcome = ResultOutcome::LockLost;
        }
        Ok(outcomes)
    }
}

impl Destination {
    /// A builder for about so many bytes, with the id of the transaction that its batch is the only part of.
    pub(crate) fn builder(&self, bytes: usize, now: Timestamp) -> (u128, BatchBuilder) {
        let id = Uuid::new_v4().as_u128();
        let extension = Extension {
            sent: None,
            key: Some(Key {
                hash: id.to_le_bytes(),
                fingerprint: self.fingerprint,
                arrived: now,
            }),
            part: Some(self.coordinator),
        };
        (id, BatchBuilder::marked(bytes, extension))
    }

    /// One batch for each partition, with the id of its transaction.
    fn batches(
        &self,
        records: impl Iterator<Item = (Partition, Record)>,
        now: Timestamp,
    ) -> Option<Vec<(u128, TransactionAppend)>> {
        let mut builders = BTreeMap::new();
        for (partition, record) in records {
            let (_, builder) = (builders.entry(partition))
                .or_insert_with(|| self.builder(RECORD_BYTES + record.size(), now));
            builder.push(&record, now);
        }
        let codec = match self.compresses {
            true => Codec::Zstd,
            false => Codec::None,
        };
        let batches = builders.into_iter().map(|(partition, (id, builder))| {
            let append = TransactionAppend {
                topic: self.topic,
                partition,
                batch: builder.build(codec, Producer::default())?.into(),
            };
            Some((id, append))
        });
        batches.collect()
    }
}
