//! Single-request transactions: records for any partitions, together with a group's offsets and a
//! queue's acknowledgements, all or nothing (PROTOCOL 2.14 X1).
//!
//! The decision is one record in the log of the group's or queue's coordinator, written in one batch
//! with the offsets or acknowledgements. It contains the batches themselves. Before it is committed
//! nothing has happened; afterwards the requesting node appends the batches, or the coordinator does if
//! that node dies. Each batch carries the transaction's key, so its partition appends it once. There is
//! nothing to undo and nothing for readers to skip. They see the records when all partitions have them:
//! see `coordinators::stable_offset`.
//!
//! If a transaction involves both a group and a queue, the group's coordinator decides and the queue's
//! is prepared first: see [`two_phase`].

mod escapes;
mod fingerprint;
pub mod requests;
mod single;
pub mod two_phase;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use uuid::Uuid;

use self::requests::{Decided, Done, Finish, Judge, finish};
use super::coordinators::error::Denial;
use super::groups::requests::Commit;
use super::queues::Acknowledge;
use super::write::batching::{self, Spread};
use super::write::rehearse::check_first_append;
use super::write::{owned, validate};
use super::{FinishedOffsets, GroupError, Once, Placed, ProduceError};
use crate::coordinators::Coordinators;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_core::record::{Batch, Fingerprint, Mark, PartOf, Record, TraceContext, hash_key};
use pilgrimage_core::types::{
    Acks, GroupName, Offset, Partition, Timestamp, TimestampType, TopicId, TopicName, limits,
};
use pilgrimage_engine::queue::{Action, Token, Undecided};
use pilgrimage_node::coordinator::{Coordinator, TransactionAppend};
use pilgrimage_node::node::{Node, Topic, TopicError};
use pilgrimage_node::partition::{AppendError, AppendRequest, Appended};

/// Messages of a queue that a transaction finishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedMessages {
    /// The queue.
    pub queue: GroupName,
    /// What becomes of them. If one of them is lost, nothing of the transaction happens.
    pub actions: Vec<(Token, Action)>,
}

/// What happens together or not at all.
#[derive(Debug, Clone, Default)]
pub struct TransactionRequest {
    /// The transaction's name, among those that finish something of the same group and queue: what is
    /// sent again under it happens once. None = a new one.
    pub key: Option<String>,
    /// Records by topic; partitions as given, or by key.
    pub records: Vec<(TopicName, Option<Partition>, Record)>,
    /// What of a consumer group is finished by them.
    pub offsets: Option<FinishedOffsets>,
    /// What of a queue is.
    pub messages: Option<FinishedMessages>,
}

/// What a transaction has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transacted {
    /// Where each record stands, in the order given.
    pub places: Vec<(TopicName, Placed)>,
    /// All of it had been appended before.
    pub replayed: bool,
}

/// What a transaction has for one topic: the places of its records in the request, and the records.
type OfTopic = (Vec<usize>, Vec<(Option<Partition>, Record)>);

/// How a transaction's records are stored.
#[derive(Clone, Copy, Default)]
struct Storing<'a> {
    trace: Option<&'a TraceContext>,
    compress: bool,
    /// They are copies of stored records, so no limit on size or headers applies, and no topic is created for them.
    are_copies: bool,
}

/// Single-request transactions.
pub struct Transactions {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
    groups: Arc<Groups>,
}

impl Transactions {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        topics: &Arc<Topics>,
        enforcement: &Arc<Enforcement>,
        writer: &Arc<Writer>,
        groups: &Arc<Groups>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            enforcement: enforcement.clone(),
            writer: writer.clone(),
            groups: groups.clone(),
        })
    }

    /// As `Broker::transact`, and stores the records with their request's trace context. With
    /// `compress` they are stored compressed, even in topics that do not ask for it.
    pub async fn transact_with(
        &self,
        request: &TransactionRequest,
        encode: bool,
        trace: Option<&TraceContext>,
        compress: bool,
    ) -> Result<Transacted, GroupError> {
        let storing = Storing {
            trace,
            compress,
            are_copies: false,
        };
        self.transact_as(request, encode, storing).await
    }

    /// A transaction whose records are copies of stored ones, for topics that exist.
    pub(crate) async fn transact_copies(
        &self,
        request: &TransactionRequest,
    ) -> Result<Transacted, GroupError> {
        let storing = Storing {
            are_copies: true,
            ..Storing::default()
        };
        self.transact_as(request, false, storing).await
    }

    async fn transact_as(
        &self,
        request: &TransactionRequest,
        encode: bool,
        storing: Storing<'_>,
    ) -> Result<Transacted, GroupError> {
        self.writer.check_space().map_err(GroupError::Produce)?;
        if let Some(key) = request.key.clone() {
            Once::Key(key).check().map_err(GroupError::Produce)?;
        }
        let key = request
            .key
            .clone()
            .unwrap_or_else(|| Uuid::new_v4().to_string());
        let group = request.offsets.as_ref().map(|finished| &finished.group);
        let queue = request.messages.as_ref().map(|finished| &finished.queue);
        // A key is known to one coordinator: under another group or queue it is another one.
        let key = match (group, queue) {
            // No name has a plus.
            (Some(group), Some(queue)) => format!("{group}+{queue}/{key}"),
            (Some(one), None) | (None, Some(one)) => format!("{one}/{key}"),
            (None, None) => format!("/{key}"),
        };
        let key = format!("transaction/{key}");
        let number = u128::from_le_bytes(hash_key(key.as_bytes()));
        let coordinator = match group.or(queue) {
            Some(name) => name.clone(),
            None => format!("{number:032x}").parse()?,
        };
        let once = Once::Key(key.clone());
        let now = self.node.now();
        let mut topics = BTreeMap::<&TopicName, OfTopic>::new();
        for (index, (topic, partition, record)) in request.records.iter().enumerate() {
            let of_topic = topics.entry(topic).or_default();
            of_topic.0.push(index);
            of_topic.1.push((*partition, record.clone()));
        }
        // Before a topic is made for it.
        let bytes = request.records.iter().map(|(.., record)| record.size());
        if limits::TRANSACTION_BYTES < bytes.sum() || limits::TRANSACTION_PARTITIONS < topics.len()
        {
            return Err(GroupError::TransactionTooLarge);
        }
        for (name, (indexes, records)) in &topics {
            let checked = match self.node.known_topic(name).await? {
                None if storing.are_copies => Err(TopicError::NotFound((*name).clone()).into()),
                None => validate::for_new_topic(
                    name,
                    &self.node.options().defaults,
                    records,
                    self.node.now(),
                ),
                Some(topic) => records.iter().try_for_each(|(partition, _)| {
                    let partitions = topic.partitions.len() as u32;
                    Ok(validate::partition(name, *partition, partitions)?)
                }),
            };
            checked.map_err(|error| error.in_request(indexes))?;
        }
        let (mut sum, mut refusal, mut bytes) = (Fingerprint::default(), None, 0);
        for (name, (indexes, records)) in &mut topics {
            let checked = self
                .enforcement
                .check_records(name, std::mem::take(records), encode);
            let checked = checked.await.map_err(|error| error.in_request(indexes))?;
            let refused = checked.refusal.map(|error| error.in_request(indexes));
            (*records, refusal) = (checked.records, refusal.or(refused));
            // Encoding can make records larger.
            bytes += records.iter().map(|(_, it)| it.size()).sum::<usize>();
            if limits::TRANSACTION_BYTES < bytes {
                return Err(GroupError::TransactionTooLarge);
            }
            sum.add_bytes(name.as_str().as_bytes());
            match checked.fingerprint {
                Some(fingerprint) => sum.add_bytes(&fingerprint),
                None => {
                    for (partition, record) in records.iter() {
                        sum.add(partition.map(|partition| partition.0), record);
                    }
                }
            }
        }
        let mut commit = None;
        if let Some(finished) = &request.offsets {
            let offsets = self.groups.offsets_of(&finished.places).await?;
            self.groups.check_ends(&finished.places).await?;
            sum.add_bytes(fingerprint::of_offsets(&finished.group, &offsets).as_bytes());
            commit = Some(Commit {
                group: finished.group.clone(),
                member: finished.member,
                offsets,
                begins: self.groups.begins_of(&finished.places).await?,
            });
        }
        let mut acknowledge = request.messages.as_ref().map(|finished| {
            sum.add_bytes(fingerprint::of_actions(&finished.queue, &finished.actions).as_bytes());
            Acknowledge {
                queue: finished.queue.clone(),
                actions: finished.actions.clone(),
            }
        });
        let held = acknowledge.take_if(|_| commit.is_some());
        let decides = self.coordinators.coordinator_of(&coordinator).await?.1;
        let undecided = Undecided {
            key: number,
            fingerprint: u128::from_le_bytes(sum.finish()),
            decider: decides,
        };
        let mut judge = Judge {
            transaction: undecided,
            commit,
            acknowledge,
        };
        let is_new = |name: &&TopicName| self.node.find_topic(name).is_none();
        let judged = match held.is_some() || refusal.is_some() || topics.keys().any(is_new) {
            true => {
                self.coordinators
                    .consult(&coordinator, judge.clone())
                    .await?
            }
            false => None,
        };
        // A retry of what was decided before the schema changed is not refused.
        if let (None, Some(refusal)) = (&judged, refusal) {
            return Err(GroupError::Produce(refusal));
        }
        let trace = storing.trace;
        let attempt = |id, trace| {
            self.draft(
                id,
                &topics,
                (&once, Storing { trace, ..storing }),
                now,
                decides,
            )
        };
        let draft = |id| async move {
            match attempt(id, trace).await {
                Err(GroupError::TransactionTooLarge) if trace.is_some() => attempt(id, None).await,
                drafted => drafted,
            }
        };
        let decided = match (judged, held) {
            (Some(known), _) => known,
            (None, None) => match draft(Uuid::new_v4().as_u128()).await {
                // What was decided before will happen, also if it could not be decided now.
                Err(error) => {
                    let known = self.coordinators.consult(&coordinator, judge.clone()).await;
                    known.ok().flatten().ok_or(error)?
                }
                Ok(drafted) => match self.decide(&coordinator, judge.clone(), drafted).await {
                    Err(error @ GroupError::Denied(Denial::KeyOrdered)) => {
                        let held = judge.acknowledge.take().ok_or(error)?;
                        self.decide_with(&coordinator, judge, held, draft).await?
                    }
                    decided => decided?,
                },
            },
            (None, Some(held)) => self.decide_with(&coordinator, judge, held, draft).await?,
        };
        let appended = match decided.is_over() {
            true => decided.appended,
            false => {
                let appends = &decided.appends;
                let (appended, done) = self.carry_out(&decided).await?;
                let finish = Finish { key: number, done };
                let finished = self.coordinators.consult(&coordinator, finish).await;
                finished.map_err(|error| GroupError::NotAllThereYet(Box::new(error)))?;
                if !appends.is_empty() {
                    let complete = PartOf {
                        coordinator: decides,
                        transaction: decided.id,
                    };
                    self.coordinators.tell_complete(complete, appends);
                }
                appended
            }
        };
        let replayed = !appended.is_empty() && appended.iter().all(|at| at.replayed.is_some());
        let mut placed = vec![None; request.records.len()];
        let places = topics.iter().zip(decided.spread);
        let places = places.flat_map(|((topic, (indexes, records)), partitions)| {
            let batches = went(records, key.as_bytes(), partitions).into_iter();
            batches.map(move |(partition, of_batch)| (*topic, partition, indexes, of_batch))
        });
        for (first, (topic, partition, indexes, of_batch)) in appended.into_iter().zip(places) {
            let append_time = (self.node.find_topic(topic))
                .filter(|it| it.entry.settings.timestamp_type == TimestampType::Append)
                .map(|_| first.append_time);
            let of_batch = of_batch
                .into_iter()
                .filter_map(|index| indexes.get(index).copied());
            for (delta, index) in of_batch.enumerate() {
                let own = request
                    .records
                    .get(index)
                    .and_then(|(.., record)| record.timestamp);
                let place = Placed {
                    partition,
                    offset: Offset(first.base_offset.0 + delta as u64),
                    timestamp: append_time.or(own).or(first.replayed).unwrap_or(now),
                };
                if let Some(of_record) = placed.get_mut(index) {
                    *of_record = Some((topic.clone(), place));
                }
            }
        }
        Ok(Transacted {
            places: placed.into_iter().flatten().collect(),
            replayed,
        })
    }

    /// The batches of a transaction, for topics that are made if need be.
    async fn draft(
        &self,
        id: u128,
        topics: &BTreeMap<&TopicName, OfTopic>,
        how: (&Once, Storing<'_>),
        now: Timestamp,
        decides: Partition,
    ) -> Result<Decided, GroupError> {
        if !how.1.are_copies && topics.keys().any(|it| self.node.find_topic(it).is_none()) {
            // A first pass creates nothing, so that a refusal for one topic leaves no other behind.
            let names = Vec::from_iter(topics.keys().copied());
            let planned = Box::pin(self.topics.plan_missing(&names)).await?;
            Box::pin(self.draft_with(id, (topics, &planned), how, now, decides)).await?;
        }
        self.draft_with(id, (topics, &BTreeMap::new()), how, now, decides)
            .await
    }

    /// As [`draft`](Self::draft), where `planned` topics stand in for missing ones.
    async fn draft_with(
        &self,
        id: u128,
        (topics, planned): (
            &BTreeMap<&TopicName, OfTopic>,
            &BTreeMap<TopicName, Arc<Topic>>,
        ),
        (once, storing): (&Once, Storing<'_>),
        now: Timestamp,
        decides: Partition,
    ) -> Result<Decided, GroupError> {
        let (mut batches, mut spread) = (Vec::new(), Vec::new());
        for (name, (indexes, records)) in topics {
            let topic = match planned.get(*name) {
                Some(planned) => planned.clone(),
                None if storing.are_copies => self.node.existing_topic(name).await?,
                None => self.topics.topic_for_produce(name).await?,
            };
            // It may have been created since the records were checked.
            if let Some(refusal) = super::enforcement::missing_key(&topic, records) {
                return Err(refusal.in_request(indexes).into());
            }
            let mut marking = once.marking(records, now, Spread::of(&topic));
            (marking.trace, marking.compress) = (storing.trace.cloned(), storing.compress);
            marking.max_record_bytes = storing.are_copies.then_some(u32::MAX);
            if let Some(key) = &mut marking.extension.key {
                key.hash = id.to_le_bytes();
            }
            spread.push(topic.entry.settings.partitions);
            let built = batching::batches(&topic, records, now, &marking);
            for (partition, batch, _) in built.map_err(|error| error.in_request(indexes))? {
                match planned.contains_key(*name) {
                    true => check_first_append(&topic, partition, Acks::All)?,
                    false => self.check_takes(&topic, partition).await?,
                }
                batches.push((topic.entry.id, partition, batch));
            }
        }
        let bytes = batches.iter().map(|(.., batch)| batch.bytes().len());
        let bytes = bytes.sum::<usize>();
        if limits::TRANSACTION_BYTES < bytes || limits::TRANSACTION_PARTITIONS < batches.len() {
            return Err(GroupError::TransactionTooLarge);
        }
        // Also a single one: it is appended until that is known, which may take longer than keys are (X4).
        let appends = batches.into_iter().map(|(topic, partition, batch)| {
            Ok(TransactionAppend {
                topic,
                partition,
                batch: Bytes::from(batch.part_of(decides)?),
            })
        });
        let appends: Result<Vec<_>, _> = appends.collect();
        Ok(Decided {
            id,
            spread,
            appends: appends.map_err(|source| ProduceError::Batch { index: 0, source })?,
            holds: None,
            appended: Vec::new(),
        })
    }

    /// What is decided must be appended, and holds readers up until it is: where nobody takes records
    /// nothing is decided.
    async fn check_takes(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
    ) -> Result<(), GroupError> {
        self.node.site(topic, partition).await?;
        let record = topic.place(partition).map_err(TopicError::from)?;
        let (in_sync, min) = (
            record.record.isr.len(),
            record
                .record
                .min_insync(topic.entry.settings.min_insync_replicas),
        );
        // A replica that is held out for being slow returns when it is needed (E10).
        let view = self.node.view();
        let returning = view.catalog.holds().nodes().into_iter().filter(|id| {
            let is_live = view.node(*id).is_some_and(|it| it.status.is_live());
            is_live && record.record.replica(*id).is_some() && !record.record.isr.contains(id)
        });
        if in_sync + returning.count() < min as usize {
            let partition = topic.name_of(partition);
            return Err(GroupError::Produce(ProduceError::from(
                AppendError::NotEnoughReplicas {
                    partition,
                    in_sync,
                    min,
                },
            )));
        }
        Ok(())
    }

    /// Does what is left of a decided transaction: tells where each batch went, and what those are to be
    /// answered who send it again. A queue is told once the records are there: what it hands out next may
    /// be made into others that are to stand behind them.
    async fn carry_out(&self, decided: &Decided) -> Result<(Vec<Appended>, Done), GroupError> {
        let appended = match decided.appends.is_empty() {
            true => decided.appended.clone(),
            false => self.append_all_of(&decided.appends).await?,
        };
        let told = match &decided.holds {
            None => true,
            // Readers wait for the end of this. A queue that is not told goes on holding the messages, and
            // hears it later.
            Some(queue) => {
                let told = self.tell(queue, decided.id, true);
                matches!(tokio::time::timeout(LOOK, told).await, Ok(Ok(())))
            }
        };
        let done = Done {
            appended: match decided.appends.is_empty() {
                true => appended.clone(),
                false => first_answers(&decided.appends, &appended),
            },
            told,
        };
        Ok((appended, done))
    }

    /// Appends what a decided transaction is to append, and tells where each batch went. A topic that
    /// was deleted meanwhile takes its records with it.
    pub async fn append_all_of(
        &self,
        appends: &[TransactionAppend],
    ) -> Result<Vec<Appended>, GroupError> {
        let appending = appends.iter().map(|append| async move {
            let Some(topic) = decided_topic(&self.node, append.topic).await? else {
                return Ok(Appended {
                    base_offset: Offset::ZERO,
                    count: 0,
                    append_time: self.node.now(),
                    replayed: None,
                });
            };
            let batch = Batch::take(&mut append.batch.clone());
            let batch = batch.map_err(|source| ProduceError::Batch { index: 0, source })?;
            let request = AppendRequest {
                batches: vec![owned(batch)],
                expected: None,
            };
            let appended = self
                .writer
                .append(&topic, append.partition, request, Acks::All)
                .await;
            let appended = appended.map_err(ProduceError::from)?;
            let first = appended.first().ok_or(TopicError::Closing);
            Ok::<_, ProduceError>(*first.map_err(ProduceError::from)?)
        });
        let appended: Result<Vec<_>, _> = join_all(appending).await.into_iter().collect();
        // It is decided: whatever went wrong, the records will be there.
        appended.map_err(|error| GroupError::NotAllThereYet(Box::new(error.into())))
    }
}

/// The topic of a batch that is decided; none once it was deleted. One that was made a moment ago may
/// not have come to this node yet, and is not taken for deleted.
pub(crate) async fn decided_topic(
    node: &Node,
    id: TopicId,
) -> Result<Option<Arc<Topic>>, TopicError> {
    if let Some(topic) = node.topic_by_id(id) {
        return Ok(Some(topic));
    }
    let heard = node.store().read_barrier().await;
    let is_there = node.store().view().borrow().topic_by_id(id).is_some();
    match (heard, node.topic_by_id(id)) {
        (_, Some(topic)) => Ok(Some(topic)),
        (Ok(_), None) if !is_there => Ok(None),
        _ => Err(TopicError::Metadata(
            "this node has not received a topic's metadata yet".into(),
        )),
    }
}

/// The batches that a transaction's records became in a topic that had so many partitions: the
/// partition of each, and which of the records it has.
fn went(
    records: &[(Option<Partition>, Record)],
    key: &[u8],
    partitions: u32,
) -> Vec<(Partition, Vec<usize>)> {
    let mut batches: Vec<(Partition, Vec<usize>)> = Vec::new();
    for (index, (partition, record)) in records.iter().enumerate() {
        let chosen = batching::place(record, Some(key), partitions).unwrap_or_default();
        let partition = partition.unwrap_or(Partition(chosen));
        match batches.iter_mut().find(|(other, _)| *other == partition) {
            Some((_, indexes)) => indexes.push(index),
            None => batches.push((partition, vec![index])),
        }
    }
    batches
}

/// What whoever sends the transaction again is answered: that each batch stands there since then.
fn first_answers(appends: &[TransactionAppend], appended: &[Appended]) -> Vec<Appended> {
    let arrived = |append: &TransactionAppend| {
        let batch = Batch::take(&mut append.batch.clone()).ok()?;
        let mark = Mark::of(&batch.header, batch.bytes()).ok()??;
        Some(mark.arrived)
    };
    let all = appends.iter().zip(appended);
    let all = all.map(|(append, at)| Appended {
        replayed: at.replayed.or_else(|| arrived(append)),
        ..*at
    });
    all.collect()
}

/// How often it is looked for transactions that nobody brings to their end.
const LOOK: Duration = Duration::from_millis(500);
/// How many of them are brought to their end at once: one whose partitions cannot be written keeps
/// others waiting only with as many of its kind.
const FINISHING: usize = 16;

/// Brings those transactions to their end that whoever asked for them has left.
pub(super) async fn run(transactions: Weak<Transactions>, coordinator: Coordinator) {
    let Some(stop) = transactions.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    // What was unfinished at the last look and still is has been left alone.
    let mut before = BTreeSet::new();
    let (mut busy, mut finishing) = (BTreeSet::new(), FuturesUnordered::new());
    // The one that was begun last: it is gone on from there, so that each has its turn.
    let mut last = 0;
    let stirred = coordinator.stirred();
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            Some(key) = finishing.next() => {
                busy.remove(&key);
                before.insert(key);
                continue;
            }
            _ = async { coordinator.chores().await; looks.tick().await } => {}
        }
        // The partition went to another node.
        if stirred.has_changed().is_err() {
            return;
        }
        let (left, room) = (std::mem::take(&mut before), FINISHING - busy.len());
        let skipped = busy.clone();
        let unfinished = coordinator.ask(move |desk| {
            let later = desk.unfinished().filter(|(key, _)| last < *key);
            let others = desk.unfinished().filter(|(key, _)| *key <= last);
            let unfinished = later.chain(others);
            let (mut keys, mut decided) = (BTreeSet::new(), Vec::new());
            for (key, transaction) in unfinished.filter(|(key, _)| !skipped.contains(key)) {
                if left.contains(&key) && decided.len() < room {
                    decided.push((key, Decided::of(transaction)));
                }
                keys.insert(key);
            }
            (keys, decided)
        });
        let (keys, decided) = unfinished.await.unwrap_or_default();
        before = keys;
        for (key, decided) in decided {
            let Some(transactions) = transactions.upgrade() else {
                return;
            };
            busy.insert(key);
            last = key;
            let coordinator = coordinator.clone();
            finishing.push(async move {
                match transactions.carry_out(&decided).await {
                    // If this is not kept, it is found again.
                    Ok((_, done)) => {
                        let _ = coordinator.ask(move |desk| finish(desk, key, done)).await;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a transaction is committed but not complete yet");
                    }
                }
                key
            });
        }
    }
}
