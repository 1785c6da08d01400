//! Traces records: finds them, and asks each coordinator once what its groups and queues have done with them
//! (PROTOCOL Q23).

pub(crate) mod limits;
mod search;
mod states;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use self::search::Found;
use self::states::{Progress, QueueProgress};
use super::Consumers;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::dead_letters::of_key::Depth;
use crate::groups::offsets::AT_ONCE;
use pilgrimage_api::v1::{ConsumerTrace, DeadLetterId, TraceSearch};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::group::{Group, REDRIVE, is_kafka_group};
use pilgrimage_engine::queue::{Outcome, Position, Queue, Status};
use pilgrimage_node::coordinator::SubjectState;

/// How long the dead letters of all consumers are searched.
const LETTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The most states in a trace, unless the newest record alone has more.
const STATES: usize = 50_000;

/// What to trace.
#[derive(Debug)]
pub struct TraceRequest {
    /// The topic.
    pub topic: TopicName,
    /// Which of its records.
    pub target: TraceTarget,
}

/// Chooses the records of a trace.
#[derive(Debug)]
pub enum TraceTarget {
    /// The newest records of a key.
    Key {
        /// The key.
        key: Bytes,
        /// Only this partition, and there only the records below this offset.
        within: Option<(Partition, Option<Offset>)>,
        /// The most records.
        limit: usize,
    },
    /// One record, which need not have a key.
    Position(Partition, Offset),
}

/// A record of a trace.
#[derive(Debug, Clone)]
pub struct FoundRecord {
    /// Its partition.
    pub partition: Partition,
    /// The record.
    pub stored: StoredRecord,
    /// When its leader appended it; zero if compaction has lost that time.
    pub appended: Timestamp,
    is_redriven: bool,
}

/// A trace in which subscriptions still appear as their queues see them.
#[derive(Debug)]
pub struct Traced {
    /// The id of the topic.
    pub topic: TopicId,
    /// Oldest first.
    pub records: Vec<FoundRecord>,
    /// For each record, whether compaction may have removed it from another copy of the log.
    pub may_be_compacted: Vec<bool>,
    /// For each group and queue, the state of each record.
    pub consumers: BTreeMap<GroupName, Vec<ConsumerTrace>>,
    /// For each queue, the statuses from which those states follow.
    pub statuses: BTreeMap<GroupName, Vec<Status>>,
    /// For each queue, when each record was last replayed. The list is empty if there was no replay.
    pub replayed_at: BTreeMap<GroupName, Vec<Option<Timestamp>>>,
    /// For the queues of subscriptions, whether the filter rules out each record, as far as that is known.
    pub filtered: BTreeMap<GroupName, Vec<bool>>,
    /// The queues that have limits for each key.
    limited: Vec<GroupName>,
    /// How far back the search went.
    pub search: TraceSearch,
    /// What may be missing.
    pub warnings: Vec<String>,
}

/// Asks for the progress of all groups and queues that consume the topic, at these records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindProgress(TopicId, Vec<(Partition, Offset)>);

coordinator_request!(
    FindProgress,
    "/group/trace",
    Vec<(GroupName, Progress)>,
    |asked, context| {
        let groups = context.groups().filter_map(|(name, held)| match held {
            SubjectState::Group(group) => Some((name.clone(), asked.of_group(name, group)?)),
            SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => {
                None
            }
        });
        let queues = context.queues().filter_map(|(name, queue)| {
            let progress = QueueProgress {
                statuses: queue.statuses(asked.0, &asked.1, context.now, context.wall)?,
                replayed_at: asked.replayed_at(queue),
                key_ordered: queue.settings().key_ordered,
                latest_per_key: queue.is_latest_per_key(),
                dead_letter: queue.settings().dead_letter.clone(),
                is_paused: queue.is_paused(),
                has_limits: queue.fairness().has_limits(),
            };
            Some((name.clone(), Progress::Queue(progress)))
        });
        Ok(groups.chain(queues).collect())
    },
    confirmed
);

impl FindProgress {
    fn replayed_at(&self, queue: &Queue) -> Vec<Option<Timestamp>> {
        if queue.replay_bytes() == 0 {
            return Vec::new();
        }
        let positions = Vec::from_iter(self.1.iter().map(|&(partition, offset)| Position {
            topic: self.0,
            partition,
            offset,
        }));
        let replays = queue.replay_report(&positions).messages.into_iter();
        replays.map(|last| last.map(|it| it.at)).collect()
    }

    fn of_group(&self, name: &GroupName, group: &Group) -> Option<Progress> {
        let described = group.describe();
        let (members, offsets) = (&described.members, described.offsets.get(&self.0));
        let is_hidden =
            name.is_reserved() || (name.as_str().ends_with(REDRIVE) && members.is_empty());
        let reads =
            offsets.is_some() || members.iter().any(|it| it.partitions.contains_key(&self.0));
        let committed = |(partition, _): &(Partition, Offset)| offsets?.get(partition).copied();
        (reads && !is_hidden).then(|| Progress::Group {
            committed: self.1.iter().map(committed).collect(),
            is_kafka: is_kafka_group(group),
        })
    }
}

impl Consumers {
    /// The requested records, with their state in each group and queue that the caller `may` describe. The caller
    /// must have checked the right to read the topic.
    #[boxed]
    pub async fn trace(
        &self,
        request: &TraceRequest,
        may: &(dyn Fn(Operation, Resource) -> bool + Sync),
    ) -> Result<Traced, GroupError> {
        let topic = self.node.existing_topic(&request.topic).await?;
        let Found {
            mut records,
            mut searches,
            mut warnings,
        } = self.find_traced(&topic, &request.target).await?;
        let mut progress = Vec::new();
        if !records.is_empty() {
            let positions = records.iter().map(|it| (it.partition, it.stored.offset));
            let request = FindProgress(topic.entry.id, positions.collect());
            let listed = self.coordinators.request_all(request).await;
            let missing = listed.missing.iter();
            warnings
                .extend(missing.map(|error| format!("groups and queues may be missing: {error}")));
            progress = listed.all;
        }
        let count = progress.len();
        progress.retain(|(name, _)| {
            let shown = name.subscription().unwrap_or(name.as_str()).parse();
            shown.is_ok_and(|name| may(Operation::Describe, Resource::Group(name)))
        });
        if progress.len() < count {
            warnings.push("some consumers are not shown, because you may not describe them".into());
        }
        let surplus = records
            .len()
            .saturating_sub((STATES / progress.len().max(1)).max(1));
        let (id, now) = (topic.entry.id, self.node.now());
        let is_compacted = topic.cleanup.compacts();
        let states = progress.iter().map(|(name, progress)| {
            let mut states = progress.states(name, id, is_compacted, &records, now);
            (name.clone(), states.split_off(surplus))
        });
        let consumers = states.collect();
        for record in records.drain(..surplus) {
            searches.leave_out(record.partition, record.stored.offset);
        }
        let has_newest = matches!(
            request.target,
            TraceTarget::Key {
                within: None | Some((_, None)),
                ..
            }
        );
        let may_be_compacted = (0..records.len())
            .map(|index| is_compacted && states::is_compactable(&records, index, has_newest))
            .collect();
        let mut traced = Traced {
            topic: id,
            records,
            may_be_compacted,
            consumers,
            statuses: BTreeMap::new(),
            replayed_at: BTreeMap::new(),
            filtered: BTreeMap::new(),
            limited: Vec::new(),
            search: searches.summary(),
            warnings,
        };
        let mut with_letters = Vec::new();
        for (name, progress) in &progress {
            let Progress::Queue(queue) = progress else {
                continue;
            };
            let statuses = &queue.statuses[surplus..];
            traced.statuses.insert(name.clone(), statuses.to_vec());
            let times = queue.replayed_at.iter().skip(surplus).copied();
            traced.replayed_at.insert(name.clone(), times.collect());
            traced
                .limited
                .extend(queue.has_limits.then(|| name.clone()));
            let Some(letters) = &queue.dead_letter else {
                continue;
            };
            if name.subscription().is_some()
                || may(Operation::Read, Resource::Topic(letters.clone()))
            {
                with_letters.push((name, letters, statuses));
            } else if let Some(traces) = traced.consumers.get_mut(name) {
                states::note_hidden_letters(traces);
            }
        }
        let key = traced
            .records
            .first()
            .and_then(|it| it.stored.record.key.clone());
        self.add_letters(&mut traced, (&request.topic, key.as_ref()), with_letters)
            .await;
        Ok(traced)
    }

    /// Adds what the letters of dead records say. Each queue comes with its dead-letter topic and the records' statuses.
    async fn add_letters(
        &self,
        traced: &mut Traced,
        source: (&TopicName, Option<&Bytes>),
        queues: Vec<(&GroupName, &TopicName, &[Status])>,
    ) {
        let origins = traced.records.iter();
        let origins =
            Vec::from_iter(origins.map(|it| (it.partition, it.stored.offset, it.stored.timestamp)));
        let mut searches = Vec::new();
        for (name, topic, statuses) in queues {
            let dead = origins
                .iter()
                .zip(statuses)
                .filter(|(_, status)| **status == Status::Ended(Outcome::Dead));
            let dead = Vec::from_iter(dead.map(|(origin, _)| *origin));
            if !dead.is_empty() {
                searches.push(async move {
                    (
                        name,
                        self.dead_letters
                            .letters_of(name, topic, source, dead, Depth::Recent)
                            .await,
                    )
                });
            }
        }
        let mut missing = searches.len();
        let searches = stream::iter(searches).buffer_unordered(AT_ONCE);
        let found: Vec<_> = searches
            .take_until(tokio::time::sleep(tuning::deadline(LETTERS_TIMEOUT)))
            .collect()
            .await;
        for (name, letters) in found {
            missing -= usize::from(letters.is_ok());
            let how = match name.subscription() {
                Some(_) => "its letter was redriven, discarded, or settled by a replay or a resend",
                None => "its letter was redriven or discarded",
            };
            for letter in letters.unwrap_or_default() {
                let index = origins.iter().position(|it| *it == letter.origin);
                let traces = traced.consumers.get_mut(name);
                let Some(trace) = traces.zip(index).map(|(all, index)| &mut all[index]) else {
                    continue;
                };
                let (partition, offset) = letter.at;
                trace.deliveries = letter.deliveries;
                trace.letter =
                    (!letter.is_handled).then(|| DeadLetterId::new(partition.0, offset.0));
                let handled = letter.is_handled.then_some(how);
                let reason = Some(letter.reason.as_str()).filter(|it| !it.is_empty());
                let parts = Vec::from_iter(reason.into_iter().chain(handled));
                trace.detail = (!parts.is_empty()).then(|| parts.join("; "));
            }
        }
        if missing != 0 {
            let warning =
                format!("the dead letters of {missing} consumers could not be read in time");
            traced.warnings.push(warning);
        }
    }
}
