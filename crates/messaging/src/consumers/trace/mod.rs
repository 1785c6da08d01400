//! Traces a key: finds its records, and asks each coordinator once what its groups and queues have done with them
//! (PROTOCOL Q23). From cluster level 6.

mod states;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use self::states::{Progress, QueueProgress};
use super::Consumers;
use crate::coordinators::question;
use crate::groups::offsets::AT_ONCE;
use crate::read::keys::all::{SearchBounds, Searched};
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::{
    ConsumerTrace, DeadLetterId, TraceSearch, TraceSearchFields, UnsearchedRecordsFields,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::group::{Group, REDRIVE, is_kafka_group};
use pilgrimage_engine::queue::{Outcome, Status};
use pilgrimage_node::coordinator::Held;
use pilgrimage_node::node::Topic;

/// How long the topic is searched, and how long the dead letters of all consumers are.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const LETTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The most bytes of records in a trace, unless the newest alone has more.
const RECORD_BYTES: usize = 8 * 1024 * 1024;
/// The most states in a trace, unless the newest record alone has more.
const STATES: usize = 50_000;
/// The most partitions whose errors are named.
const NAMED_ERRORS: usize = 5;

/// What to trace.
#[derive(Debug)]
pub struct TraceRequest {
    /// The topic.
    pub topic: TopicName,
    /// The key.
    pub key: Bytes,
    /// Only this partition, and there only the records below this offset.
    pub within: Option<(Partition, Option<Offset>)>,
    /// The most records.
    pub limit: usize,
}

/// A record of the key.
#[derive(Debug, Clone)]
pub struct KeyRecord {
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
    pub records: Vec<KeyRecord>,
    /// For each group and queue, the state of each record.
    pub consumers: BTreeMap<GroupName, Vec<ConsumerTrace>>,
    /// How far back the search went.
    pub search: TraceSearch,
    /// What may be missing.
    pub warnings: Vec<String>,
}

/// Asks for the progress of all groups and queues that consume the topic, at these records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindProgress(TopicId, Vec<(Partition, Offset)>);

question!(
    FindProgress,
    "/group/trace",
    Vec<(GroupName, Progress)>,
    |asked, desk| {
        let groups = desk.groups().filter_map(|(name, held)| match held {
            Held::Group(group) => Some((name.clone(), asked.of_group(name, group)?)),
            Held::Queue(_) | Held::Transaction(_) | Held::Aborted(_) => None,
        });
        let queues = desk.queues().filter_map(|(name, queue)| {
            let progress = QueueProgress {
                statuses: queue.statuses(asked.0, &asked.1, desk.now, desk.wall)?,
                key_ordered: queue.settings().key_ordered,
                latest_per_key: queue.is_latest_per_key(),
                dead_letter: queue.settings().dead_letter.clone(),
            };
            Some((name.clone(), Progress::Queue(progress)))
        });
        Ok(groups.chain(queues).collect())
    },
    confirmed
);

impl FindProgress {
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

/// The searches of a topic's partitions.
struct Searches(BTreeMap<Partition, Result<Searched, FetchError>>);

impl Searches {
    /// The partition and the index of each hit, oldest first. Each partition keeps its order, whatever its times are.
    fn in_order(&self) -> Vec<(Timestamp, Partition, usize)> {
        let mut all = Vec::new();
        for (partition, searched) in &self.0 {
            let mut latest = Timestamp(0);
            for (index, hit) in searched.iter().flat_map(|it| &it.hits).enumerate() {
                latest = latest.max(hit.appended);
                all.push((latest, *partition, index));
            }
        }
        all.sort_unstable();
        all
    }

    /// Leaves out the hits of a partition up to this offset.
    fn leave_out(&mut self, partition: Partition, offset: Offset) {
        if let Some(Ok(searched)) = self.0.get_mut(&partition) {
            while searched.hits.first().is_some_and(|it| it.offset <= offset) {
                searched.drop_oldest();
            }
        }
    }

    fn summary(&self) -> TraceSearch {
        let each = || {
            self.0
                .iter()
                .map(|(partition, it)| (partition.0, it.as_ref().ok()))
        };
        let partial = || each().filter(|(_, it)| it.is_none_or(|it| !it.is_complete));
        let since = match partial().next() {
            None => each().filter_map(|(_, it)| it?.since).min(),
            Some(_) => {
                partial().try_fold(Timestamp(0), |latest, (_, it)| Some(latest.max(it?.since?)))
            }
        };
        let unsearched = partial().map(|(partition, it)| {
            let before = it.map(|it| it.from.0);
            UnsearchedRecordsFields { partition, before }.into()
        });
        let (since, unsearched) = (since.map(|it| it.0), unsearched.collect());
        TraceSearchFields {
            since,
            unsearched,
            attempts_since: None,
        }
        .into()
    }

    fn warnings(&self) -> Vec<String> {
        let warnings = self.0.iter().filter_map(|(partition, searched)| {
            let error = searched
                .as_ref()
                .map_or_else(|it| Some(it.to_string()), |it| it.error.clone())?;
            Some(format!(
                "the search of partition {partition} failed: {error}"
            ))
        });
        warnings.take(NAMED_ERRORS).collect()
    }
}

impl Consumers {
    /// The newest records of a key, with their state in each group and queue that the caller `may` describe. The caller
    /// must have checked the cluster level, and the right to read the topic.
    #[boxed]
    pub async fn trace(
        &self,
        request: &TraceRequest,
        may: &(dyn Fn(Operation, Resource) -> bool + Sync),
    ) -> Result<Traced, GroupError> {
        let topic = self.node.existing_topic(&request.topic).await?;
        let (only, before) = request
            .within
            .map_or((None, None), |(only, before)| (Some(only), before));
        if let Some(partition) = only {
            topic.check_partition(partition).map_err(FetchError::from)?;
        }
        let converted = self
            .dead_letters
            .enforcement
            .converted_key(&topic, &request.key)
            .await?;
        let key = converted.unwrap_or_else(|| request.key.clone());
        let bounds = SearchBounds {
            before,
            most: request.limit,
            timeout: SEARCH_TIMEOUT,
        };
        let mut searches = Searches(self.reader.find_records(&topic, only, &key, bounds).await);
        let mut records = self
            .read_newest(&topic, &mut searches, request.limit)
            .await?;
        let (mut warnings, mut progress) = (searches.warnings(), Vec::new());
        if !records.is_empty() {
            let positions = records.iter().map(|it| (it.partition, it.stored.offset));
            let request = FindProgress(topic.entry.id, positions.collect());
            let listed = self.coordinators.consult_all(request).await;
            let missing = listed.missing.iter();
            warnings
                .extend(missing.map(|error| format!("groups and queues may be missing: {error}")));
            progress = listed.all;
        }
        progress.retain(|(name, _)| {
            let shown = name.subscription().unwrap_or(name.as_str()).parse();
            shown.is_ok_and(|name| may(Operation::Describe, Resource::Group(name)))
        });
        let surplus = records
            .len()
            .saturating_sub((STATES / progress.len().max(1)).max(1));
        let (id, now) = (topic.entry.id, self.node.now());
        let states = progress.iter().map(|(name, progress)| {
            (
                name.clone(),
                progress.states(name, id, &records, now).split_off(surplus),
            )
        });
        let consumers = states.collect();
        for record in records.drain(..surplus) {
            searches.leave_out(record.partition, record.stored.offset);
        }
        let mut traced = Traced {
            topic: id,
            records,
            consumers,
            search: searches.summary(),
            warnings,
        };
        let with_letters = progress.iter().filter_map(|(name, progress)| {
            let Progress::Queue(queue) = progress else {
                return None;
            };
            let letters = queue.dead_letter.as_ref()?;
            let may_read = name.subscription().is_some()
                || may(Operation::Read, Resource::Topic(letters.clone()));
            may_read.then_some((name, letters, &queue.statuses[surplus..]))
        });
        let with_letters = with_letters.collect();
        self.add_letters(&mut traced, (&request.topic, &key), with_letters)
            .await;
        Ok(traced)
    }

    /// Reads the newest hits that fit into a trace, and leaves the others out of the searches.
    async fn read_newest(
        &self,
        topic: &Arc<Topic>,
        searches: &mut Searches,
        limit: usize,
    ) -> Result<Vec<KeyRecord>, FetchError> {
        let (mut records, mut bytes, mut surplus) = (Vec::new(), 0, BTreeMap::new());
        for (_, partition, index) in searches.in_order().into_iter().rev() {
            let Some(Ok(searched)) = searches.0.get(&partition) else {
                continue;
            };
            let hit = searched.hits[index];
            if limit <= records.len() || self.reader.budget.bound(RECORD_BYTES) <= bytes {
                surplus.entry(partition).or_insert(hit.offset);
            } else if let Some(stored) = self
                .reader
                .record_at(&topic.entry.name, partition, hit.offset)
                .await?
            {
                bytes += stored.record.size();
                records.push(KeyRecord {
                    partition,
                    stored,
                    appended: hit.appended,
                    is_redriven: hit.is_redriven,
                });
            }
        }
        for (partition, offset) in surplus {
            searches.leave_out(partition, offset);
        }
        records.reverse();
        Ok(records)
    }

    /// Adds what the letters of dead records say. Each queue comes with its dead-letter topic and the records' statuses.
    async fn add_letters(
        &self,
        traced: &mut Traced,
        source: (&TopicName, &Bytes),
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
                            .letters_of(name, topic, source, dead)
                            .await,
                    )
                });
            }
        }
        let mut missing = searches.len();
        let searches = stream::iter(searches).buffer_unordered(AT_ONCE);
        let found: Vec<_> = searches
            .take_until(tokio::time::sleep(LETTERS_TIMEOUT))
            .collect()
            .await;
        for (name, letters) in found {
            missing -= usize::from(letters.is_ok());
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
                let handled = letter
                    .is_handled
                    .then_some("its letter was redriven or discarded");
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
