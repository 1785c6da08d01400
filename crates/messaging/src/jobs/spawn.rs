//! Accepts a job together with its children and the job that follows them (PROTOCOL Q43). From cluster level 10.
//!
//! They are one batch, which waits in the coordinator's outbox as a result does. Once it is appended, the parent gets the
//! record that leads to its successor.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::completions::COPY_TIMEOUT;
use super::{JobError, JobLabels, Jobs};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::queues::results::records::{Delivery, result_key};
use crate::queues::results::successors::{Successor, SuccessorTopic};
use crate::queues::results::{Destination, outbox};
use crate::queues::{expect_terms, find, keep};
use crate::write::validate;
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::{
    BatchBuilder, Codec, JOB_CHILDREN, JOB_EXPIRES, JOB_PARENT, JOB_UNIQUE, Producer, Record,
    TRACEPARENT,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, Offset, Partition, Timestamp, TimestampType};
use pilgrimage_engine::queue::{Action, Children, JobTimes, Position, Token, TokenCheck};
use pilgrimage_node::coordinator::{AnnouncedResult, Context, Parent, TransactionAppend};
use pilgrimage_node::node::{Claim, Topic};
use pilgrimage_node::partition::Appended;

/// The most children of one job.
const MAX_CHILDREN: usize = 100_000;
/// The most bytes of their records, each of which also has its parent's key, id and trace.
const MAX_BYTES: usize = 24 * 1024 * 1024;
/// A larger batch is compressed whatever its topic says, because it must fit into the coordinator's log.
const UNCOMPRESSED_BYTES: usize = 1024 * 1024;
/// The records that are decoded at a time.
const CHUNK: usize = 1_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoreSpawn {
    parent: Parent,
    at: Position,
    /// The id of the transaction.
    id: u128,
    append: TransactionAppend,
    outbox_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SpawnOutcome {
    Stored,
    /// The token's delivery has ended, perhaps with an earlier attempt of this request.
    Ended,
    ForeignToken,
    LatestPerKey,
    OutboxFull,
}

coordinator_request!(
    StoreSpawn,
    "/queue/store-spawn",
    SpawnOutcome,
    |request, context| request.store(context),
    confirmed
);

impl StoreSpawn {
    fn store(self, context: &mut Context<'_>) -> Result<SpawnOutcome, Denial> {
        let (now, wall, token) = (context.now, context.wall, self.parent.token);
        let name = self.parent.queue.clone();
        if outbox::parents(context, &name).any(|it| it == token) {
            return Ok(SpawnOutcome::Stored);
        }
        let lane = (self.at.topic, [self.at.partition].into_iter());
        let has_room = outbox::has_room(context, lane, self.append.batch.len(), self.outbox_bytes);
        let queue = find(context, &name)?;
        queue.note_consumer(now);
        queue.advance(now, wall);
        let outcome = match queue.check_token(self.at, token, wall) {
            TokenCheck::Foreign => return Ok(SpawnOutcome::ForeignToken),
            TokenCheck::Current if queue.is_latest_per_key() => {
                return Ok(SpawnOutcome::LatestPerKey);
            }
            TokenCheck::Current if !has_room => return Ok(SpawnOutcome::OutboxFull),
            TokenCheck::Current => SpawnOutcome::Stored,
            TokenCheck::Lost => SpawnOutcome::Ended,
        };
        // Also for a lost token, because that frees the slot of a cancelled job.
        let (_, changes) = queue.complete(&[(token, Action::Accept)], now, wall);
        keep(context, name.clone(), changes, false);
        if outcome == SpawnOutcome::Stored {
            expect_terms(context, &name)?;
            outbox::push(context, self.id, self.append, Some(self.parent));
            context.hasten_copies();
        }
        Ok(outcome)
    }
}

/// A spawn whose batch is appended.
pub(super) struct Spawned {
    parent: Parent,
    parent_id: JobId,
    join_id: JobId,
    children: Children,
    results: Option<SuccessorTopic>,
}

impl Spawned {
    /// Tells the queue and the parent's callers, in the request that takes the spawn out of the outbox.
    pub(super) fn conclude(self, context: &mut Context<'_>) {
        let Parent { queue, token, .. } = self.parent;
        let successor = Successor {
            spawn: Some((Delivery::of(token), self.children.count)),
            id: self.join_id,
        };
        if let Ok(queue) = find(context, &queue) {
            queue.note_spawn(self.children, Timestamp(successor.id.timestamp));
        }
        if let Some(results) = self.results {
            results.store(context, [successor.record(&self.parent_id)].into_iter());
        }
        let announced = AnnouncedResult {
            at: Position {
                offset: token.offset(),
                ..self.children.before
            },
            token,
            value: None,
            has_progress: true,
            times: JobTimes::default(),
        };
        context.announce(queue, vec![announced]);
    }
}

fn refuse(why: &'static str) -> JobError {
    JobError::CannotSpawn(why)
}

/// What the jobs of a spawn get from their parent.
struct Inheritance {
    labels: JobLabels,
    id: Bytes,
    trace: Option<Bytes>,
}

/// Builds the batch of a spawn.
struct Family<'a> {
    jobs: &'a Jobs,
    topic: &'a Topic,
    parent: Inheritance,
    now: Timestamp,
    builder: BatchBuilder,
}

impl Family<'_> {
    /// Checks records as a write would, and adds them. `children` is their number if the record is the join.
    async fn add(&mut self, records: Vec<Record>, children: Option<usize>) -> Result<(), JobError> {
        let mut checked = Vec::with_capacity(records.len());
        for mut record in records {
            let has = |header| record.header_text(header).is_some();
            if has(JOB_UNIQUE) || has(JOB_PARENT) {
                return Err(refuse(
                    "a spawned job has neither job-unique nor job-parent",
                ));
            } else if has(JOB_EXPIRES) && children.is_some() {
                return Err(refuse(
                    "`then` waits for the children, so it has no job-expires",
                ));
            }
            let trace = (self.parent.trace.clone()).filter(|_| !has(TRACEPARENT));
            (record.headers).extend(trace.map(|it| (TRACEPARENT.into(), it)));
            record.key.clone_from(&self.parent.labels.key);
            let record = (None, record.with_header(JOB_PARENT, self.parent.id.clone()));
            let index = self.builder.len() + checked.len();
            validate::record(self.topic, index, &record, self.now, None)
                .map_err(GroupError::Produce)?;
            checked.push(record);
        }
        let (name, enforcement) = (&self.topic.entry.name, &self.jobs.enforcement);
        let enforced = enforcement
            .check_records(name, checked.clone(), false)
            .await;
        if let Some(refusal) = enforced.map_err(GroupError::from)?.refusal {
            return Err(GroupError::from(refusal).into());
        }
        for (_, mut record) in checked {
            let count = children.map(|it| (JOB_CHILDREN.to_owned(), it.to_string().into()));
            record.headers.extend(count);
            self.builder.push(&record, self.now);
            if MAX_BYTES < self.builder.batch_len() {
                return Err(JobError::SpawnTooLarge(MAX_BYTES >> 20));
            }
        }
        Ok(())
    }
}

impl Jobs {
    /// Accepts a job, and stores its children and the job that follows them, all or none. A retry succeeds again.
    #[boxed]
    pub async fn spawn(
        &self,
        (queue, id): (&GroupName, &JobId),
        token: Token,
        children: &mut (dyn ExactSizeIterator<Item = Result<Record, JobError>> + Send),
        then: Record,
    ) -> Result<(), JobError> {
        let allowed = self.node.require(Capability::JobTerms, "a job's spawn");
        allowed.await.map_err(GroupError::from)?;
        if MAX_CHILDREN < children.len() {
            return Err(JobError::TooManyChildren(children.len()));
        }
        self.writer.check_memory().map_err(GroupError::from)?;
        let (at, parent) = self.read_parent(queue, id).await?;
        let topic = self.node.existing_topic(&id.topic).await;
        let topic = topic.map_err(GroupError::from)?;
        let is_compacted = self.enforcement.is_compacted(&id.topic).await;
        if is_compacted.map_err(GroupError::from)? {
            return Err(refuse(
                "its topic is compacted, and its children share its key",
            ));
        }
        let to = (self.queues.message_reader.destination(queue, &topic)).await?;
        let (transaction, builder) = to.builder(0, self.node.now());
        let (task, count) = (parent.labels.task.clone(), children.len());
        let mut family = Family {
            jobs: self,
            topic: &topic,
            parent,
            now: self.node.now(),
            builder,
        };
        while 0 < children.len() {
            let chunk = (&mut *children).take(CHUNK).collect::<Result<_, _>>()?;
            family.add(chunk, None).await?;
            tokio::task::yield_now().await;
        }
        family.add(vec![then], Some(count)).await?;
        let request = StoreSpawn {
            parent: Parent {
                queue: queue.clone(),
                token,
                submitted_at: Timestamp(id.timestamp),
                spawned_at: family.now,
            },
            at,
            id: transaction,
            append: append_of(family.builder, &to, at.partition)?,
            outbox_bytes: to.outbox_bytes,
        };
        if self.store_spawn(&topic, id, request).await?
            && let Some(task) = task
        {
            let metrics = &self.queues.message_reader.task_metrics;
            metrics.on_done((queue, &task), token, self.node.now());
        }
        Ok(())
    }

    async fn read_parent(
        &self,
        queue: &GroupName,
        id: &JobId,
    ) -> Result<(Position, Inheritance), JobError> {
        let topic = self.node.known_topic(&id.topic).await;
        let topic = topic.map_err(GroupError::from)?;
        let not_found = || JobError::NotFound(queue.clone(), id.clone());
        let at = Position {
            topic: topic.ok_or_else(not_found)?.entry.id,
            partition: Partition(id.partition),
            offset: Offset(id.offset),
        };
        let mut memory = self.reader.budget.reserve(0).await;
        let reading = (self.deliveries).record_at(&id.topic, at.partition, at.offset);
        let stored = match memory.run(reading).await {
            Err(FetchError::OutOfRange { .. }) => None,
            stored => stored?.filter(|it| it.timestamp.0 == id.timestamp),
        };
        let record = stored.ok_or_else(not_found)?.record;
        // Its parent's `then` would not wait for the grandchildren.
        if record.header_text(JOB_PARENT).is_some() && record.header_text(JOB_CHILDREN).is_none() {
            return Err(refuse("it is a child; spawn further jobs from `then`"));
        }
        let inheritance = Inheritance {
            labels: JobLabels::of(&record),
            id: id.to_string().into(),
            trace: (record.header_text(TRACEPARENT)).map(|it| it.to_owned().into()),
        };
        Ok((at, inheritance))
    }

    /// Returns whether this request has stored it, and not an earlier one that is already copied.
    async fn store_spawn(
        &self,
        topic: &Arc<Topic>,
        id: &JobId,
        request: StoreSpawn,
    ) -> Result<bool, JobError> {
        let (queue, token) = (request.parent.queue.clone(), request.parent.token);
        let (results, is_current) = self.check_token(&queue, id, request.at, token).await?;
        if is_current {
            // What the coordinator stores must be appended.
            let takes =
                (self.transactions).check_takes(topic, request.at.partition, Claim::Finishing);
            takes.await?;
            self.ensure_results_topic(&queue, &id.topic).await?;
        }
        match self.coordinators.request(&queue, request).await? {
            SpawnOutcome::Stored => {
                // The children are durable either way.
                let _ = (self.await_copies((&queue, &id.topic), None, COPY_TIMEOUT)).await;
                Ok(true)
            }
            SpawnOutcome::ForeignToken => Err(JobError::ForeignToken(id.clone())),
            SpawnOutcome::OutboxFull => Err(JobError::OutboxFull(id.topic.clone())),
            SpawnOutcome::LatestPerKey => Err(refuse(
                "its queue has latest_per_key, and its children share its key",
            )),
            SpawnOutcome::Ended => {
                let keys = [result_key(id)];
                self.await_copies((&queue, &results), Some(&keys), COPY_TIMEOUT)
                    .await?;
                let mut memory = self.reader.budget.reserve(0).await;
                let stored = memory.run(self.last_record(&results, &keys[0])).await?;
                match stored.and_then(|it| Successor::of(&it.record)?.spawn) {
                    Some((delivery, _)) if delivery == Delivery::of(token) => Ok(false),
                    _ => Err(JobError::LockLost(id.clone())),
                }
            }
        }
    }

    /// What follows from the append of a spawn's batch.
    pub(super) async fn spawned(
        &self,
        (topic, partition): (&Topic, Partition),
        parent: &Parent,
        appended: &Appended,
    ) -> Result<Spawned, GroupError> {
        let count = appended.count.saturating_sub(1);
        let offset = Offset(appended.base_offset.0 + u64::from(count));
        let timestamp = match topic.entry.settings.timestamp_type {
            TimestampType::Append => appended.append_time,
            _ => parent.spawned_at,
        };
        let id = |offset: Offset, timestamp: Timestamp| {
            JobId::new(topic.entry.name.clone(), partition.0, offset.0, timestamp.0)
        };
        let before = Position {
            topic: topic.entry.id,
            partition,
            offset,
        };
        let results = self.queues.message_reader.successor_topic(&parent.queue);
        Ok(Spawned {
            parent: parent.clone(),
            parent_id: id(parent.token.offset(), parent.submitted_at),
            join_id: id(offset, timestamp),
            children: Children { before, count },
            results: results.await?,
        })
    }
}

fn append_of(
    builder: BatchBuilder,
    to: &Destination,
    partition: Partition,
) -> Result<TransactionAppend, JobError> {
    let codec = match to.compresses || UNCOMPRESSED_BYTES < builder.batch_len() {
        true => Codec::Zstd,
        false => Codec::None,
    };
    let batch = builder.build(codec, Producer::default());
    Ok(TransactionAppend {
        topic: to.topic,
        partition,
        batch: batch
            .ok_or(JobError::SpawnTooLarge(MAX_BYTES >> 20))?
            .into(),
    })
}
