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

pub(crate) mod completion;
mod draft;
mod escapes;
mod fingerprint;
pub mod requests;
mod single;
pub mod two_phase;

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use self::requests::{Finish, Judge};
use super::coordinators::error::Denial;
use super::groups::requests::Commit;
use super::queues::Acknowledge;
use super::write::{batching, validate};
use super::{FinishedOffsets, GroupError, Once, Placed};
use crate::coordinators::Coordinators;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_core::record::{Fingerprint, PartOf, Record, TraceContext, hash_key};
use pilgrimage_core::types::{GroupName, Offset, Partition, TimestampType, TopicName, limits};
use pilgrimage_engine::queue::{Action, Token, Undecided};
use pilgrimage_node::node::{Node, TopicError};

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
