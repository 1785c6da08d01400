//! Charges groups and queues to the node that coordinates them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::outcomes::queue_limits;
use super::{Books, Creator, NoRoom, Objects, Purpose};
use pilgrimage_account::objects::{Source, Tally};
use pilgrimage_account::{Charge, Meter};
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::group::{self, Group, Topics, footprint};
use pilgrimage_engine::queue::Settings;
use pilgrimage_node::coordinator::{Context, Subject, SubjectState};

/// How long a count waits for a coordinator. One that is late is counted when its turn comes.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);
/// The most queues of a coordinator that forget outcomes in one count. Each writes a checkpoint for that.
const HALVED_QUEUES: usize = 8;

/// What a request is about to add to a group or a queue.
pub struct Growth {
    kind: &'static str,
    name: GroupName,
    bytes: usize,
    purpose: Purpose,
}

impl Growth {
    /// For a request that adds `bytes` to a group, and creates it if there is none.
    pub(crate) fn of_group(
        context: &mut Context<'_>,
        name: &GroupName,
        bytes: impl FnOnce(&Group, &Topics) -> usize,
    ) -> Option<Self> {
        let topics = context.topics.clone();
        let (bytes, is_new) = match context.get(&Subject::Group(name.clone())) {
            Some(SubjectState::Group(group)) => (bytes(group, &topics), false),
            Some(
                SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_),
            ) => return None,
            None => (cost::GROUP + bytes(&Group::default(), &topics), true),
        };
        // The group that records a queue's redrives belongs to that queue.
        let is_new = is_new && !name.as_str().ends_with(group::REDRIVE);
        Self::new("group", name, bytes, is_new)
    }

    /// The same, if the group exists.
    pub(crate) fn of_existing_group(
        context: &mut Context<'_>,
        name: &GroupName,
        bytes: impl FnOnce(&Group, &Topics) -> usize,
    ) -> Option<Self> {
        context.get(&Subject::Group(name.clone()))?;
        Self::of_group(context, name, bytes)
    }

    /// For a request that gives a queue these settings, and creates it if there is none.
    pub(crate) fn of_queue(
        context: &mut Context<'_>,
        name: &GroupName,
        settings: &Settings,
    ) -> Option<Self> {
        let topics = context.topics.clone();
        let before = match context.get(&Subject::Group(name.clone())) {
            Some(SubjectState::Queue(queue)) => queue_cost(queue.settings(), &topics),
            Some(
                SubjectState::Group(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_),
            ) => return None,
            None => 0,
        };
        let bytes = queue_cost(settings, &topics).saturating_sub(before);
        match name.subscription() {
            // The subscription has been admitted already.
            Some(_) => Self::new("the queue of subscription", name, bytes, false),
            None => Self::new("queue", name, bytes, true),
        }
    }

    fn new(kind: &'static str, name: &GroupName, bytes: usize, is_new: bool) -> Option<Self> {
        (bytes != 0).then(|| Self {
            kind,
            name: name.clone(),
            bytes,
            purpose: if is_new {
                Purpose::New
            } else {
                Purpose::Upkeep
            },
        })
    }
}

fn queue_cost(settings: &Settings, topics: &Topics) -> usize {
    let consumed = settings.topics.iter().filter_map(|name| topics.get(name));
    cost_of_queue_over(consumed.map(|shape| shape.partitions))
}

/// What a queue costs whose topics have these numbers of partitions.
pub(super) fn cost_of_queue_over(partitions: impl Iterator<Item = u32>) -> usize {
    cost::QUEUE + partitions.sum::<u32>() as usize * cost::QUEUE_PARTITION
}

/// What is known about the groups and queues of one coordinator, besides their tally.
#[derive(Default)]
pub(super) struct Counted {
    creators: BTreeMap<GroupName, Arc<str>>,
    /// What they grow by with each new partition of a topic.
    per_partition: BTreeMap<TopicName, usize>,
    /// The same for those that may come to read any topic.
    per_any_partition: usize,
    /// These have a part of their own, because no user can delete them to make room.
    _idle_ids: Option<Charge>,
    /// Likewise.
    _outcomes: Option<Charge>,
    /// The bytes of the outcomes of each queue that has any.
    queue_outcomes: Vec<(Creator, usize)>,
}

impl Counted {
    /// What the groups and queues grow by with each new partition of `topic`.
    pub(super) fn per_partition_of(&self, topic: &TopicName) -> usize {
        self.per_any_partition + self.per_partition.get(topic).unwrap_or(&0)
    }

    fn follow<'a>(&mut self, topics: impl IntoIterator<Item = &'a TopicName>, bytes: usize) {
        for topic in topics {
            *self.per_partition.entry(topic.clone()).or_default() += bytes;
        }
    }
}

impl Objects {
    /// Charges what a request is about to add. It must run in the coordinator of `partition`, as the counts do.
    pub(crate) fn charge(
        &self,
        partition: Partition,
        creator: Option<&Arc<str>>,
        growth: impl FnOnce() -> Option<Growth>,
    ) -> Result<(), NoRoom> {
        let growth = self.is_limited().then(growth).flatten();
        let Some((growth, mut books)) = growth.and_then(|it| Some((it, self.books()?))) else {
            return Ok(());
        };
        let (source, pressure) = (Source::Coordinator(partition), self.node.pressure());
        let Growth { bytes, purpose, .. } = growth;
        if let Err(lack) = (books.ledger).charge(source, creator, bytes, purpose, pressure) {
            let name = growth.name.subscription().unwrap_or(growth.name.as_str());
            return Err(self.no_room(format!("{} {name}", growth.kind), bytes, lack));
        }
        // A request that is then refused changes nothing, and its charge must still be counted away.
        self.touch();
        if let Some(creator) = creator {
            let creators = &mut books.coordinators.entry(partition).or_default().creators;
            creators.entry(growth.name).or_insert(creator.clone());
        }
        Ok(())
    }

    pub(super) async fn count_coordinators(self: &Arc<Self>) {
        let hosted = self.hosted.load_full();
        let mut led = BTreeMap::from_iter(hosted.iter());
        led.retain(|_, (handle, _)| handle.role().leads);
        if let Some(mut books) = self.books() {
            let Books {
                ledger,
                coordinators,
                ..
            } = &mut *books;
            for (partition, _) in coordinators.extract_if(.., |at, _| !led.contains_key(at)) {
                ledger.replace(Source::Coordinator(partition), Tally::default());
            }
        }
        let counts = led.into_iter().map(|(&partition, (_, coordinator))| {
            let objects = self.clone();
            let count =
                coordinator.begin(move |context| objects.count_subjects(partition, context));
            tokio::time::timeout(tuning::deadline(COUNT_TIMEOUT), count)
        });
        if !(join_all(counts).await.iter()).all(|count| matches!(count, Ok(Ok(_)))) {
            self.touch();
        }
    }

    /// If the node has too many outcomes, the queues that have more than their fair share forget their older ones.
    fn bound_outcomes(&self, context: &mut Context<'_>, creators: &BTreeMap<GroupName, Arc<str>>) {
        let size = self.outcomes.size();
        let Some(books) = self.books().filter(|_| size < self.outcomes.used()) else {
            return;
        };
        let counts = books.coordinators.values();
        let limits = queue_limits(counts.flat_map(|it| &it.queue_outcomes), size);
        drop(books);
        let mut excessive = Vec::from_iter(context.queues().filter_map(|(name, queue)| {
            let (bytes, limit) = (
                queue.outcome_bytes(),
                limits.get(&creators.get(name).cloned())?,
            );
            (*limit < bytes).then(|| (bytes, name.clone()))
        }));
        excessive.sort_unstable();
        for (_, name) in excessive.into_iter().rev().take(HALVED_QUEUES) {
            context.halve_outcomes(name);
        }
    }

    pub(crate) fn count_subjects(&self, partition: Partition, context: &mut Context<'_>) {
        // Only this coordinator's task uses its creators, so the lock is not held for the count.
        let creators = self.books().map(|mut books| {
            std::mem::take(&mut books.coordinators.entry(partition).or_default().creators)
        });
        let mut creators = creators.unwrap_or_default();
        let (mut tally, mut counted) = (Tally::default(), Counted::default());
        counted._idle_ids = Some(Charge::new(&self.idle_ids, context.idle_id_bytes()));
        self.bound_outcomes(context, &creators);
        let outcomes = context
            .queues()
            .map(|(name, it)| (creators.get(name).cloned(), it.outcome_bytes()));
        counted.queue_outcomes = outcomes.filter(|(_, bytes)| *bytes != 0).collect();
        let outcome_bytes = counted.queue_outcomes.iter().map(|(_, bytes)| bytes).sum();
        counted._outcomes = Some(Charge::new(&self.outcomes, outcome_bytes));
        for (name, held) in context.groups() {
            let bytes = match held {
                SubjectState::Group(group) => {
                    match footprint::assigned_topics(group) {
                        Some(topics) => counted.follow(topics, cost::GROUP_PARTITION),
                        None => counted.per_any_partition += cost::GROUP_PARTITION,
                    }
                    footprint::of_group(group)
                }
                SubjectState::Queue(queue) => {
                    counted.follow(&queue.settings().topics, cost::QUEUE_PARTITION);
                    cost_of_queue_over(queue.followed().map(|(_, partitions)| partitions))
                        + queue.cancellation_bytes()
                        + queue.replay_bytes()
                        + queue.former_bytes()
                }
                SubjectState::Transaction(_) | SubjectState::Aborted(_) => continue,
            };
            let known = creators.remove_entry(name);
            tally.add(known.as_ref().map(|(_, creator)| creator), bytes);
            counted.creators.extend(known);
        }
        if let Some(mut books) = self.books() {
            books.ledger.replace(Source::Coordinator(partition), tally);
            books.coordinators.insert(partition, counted);
            if self.outcomes.size() < self.outcomes.used() {
                self.touch();
            }
        }
    }
}
