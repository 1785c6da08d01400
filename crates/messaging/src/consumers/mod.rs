//! Lists groups and queues with their lag.

mod by_key;
pub mod history;
pub(crate) mod messages;
mod of_topic;
pub(crate) mod queue_health;
mod reset;
pub mod trace;
pub(crate) mod withheld;

pub use messages::Admits;
pub use reset::{OffsetReset, ResetOffsets};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use self::history::ConsumerHistory;
use crate::coordinators::{Coordinators, coordinator_request};
use crate::dead_letters::DeadLetters;
use crate::groups::Groups;
use crate::groups::offsets::{AT_ONCE, lag, places};
use crate::queues::Queues;
use crate::queues::backlog::Backlog;
use crate::queues::routing::Excluded;
use crate::read::Reader;
use crate::{GroupError, Listed, QueuePartition};
use pilgrimage_core::health::{ConsumerKind, HealthState, Lane, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName, TopicPartition};
use pilgrimage_engine::group::{
    Description, Group, Phase, REDRIVE, abandoned_topics, is_kafka_group,
};
use pilgrimage_engine::queue::{Standing, pass_excluded};
use pilgrimage_node::coordinator::SubjectState;
use pilgrimage_node::node::Node;

/// A part of a list by name. The default is all of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Page {
    /// Only names that come after this one.
    pub after: Option<GroupName>,
    /// At most so many.
    pub limit: Option<usize>,
}

impl Page {
    fn has(&self, name: &GroupName) -> bool {
        self.after.as_ref().is_none_or(|after| after < name)
    }

    /// One more than the page takes: it tells that there is another page.
    fn asked(&self) -> usize {
        self.limit.map_or(usize::MAX, |most| most.saturating_add(1))
    }

    /// Of what all coordinators have answered, what belongs to it.
    fn cut<T>(&self, mut listed: Listed<T>) -> Listed<T> {
        let limit = self.limit.unwrap_or(usize::MAX);
        listed.more = limit < listed.all.len();
        listed.all.truncate(limit);
        listed
    }
}

/// What groups the coordinator has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ListGroups(Page);

coordinator_request!(
    ListGroups,
    "/group/list",
    Vec<(GroupName, Description)>,
    |asked, context| {
        let groups = context.groups().filter(|(name, _)| asked.0.has(name));
        let groups = groups.filter(|(name, _)| !name.is_reserved());
        let groups = groups.filter_map(|(name, held)| match held {
            SubjectState::Group(group) => Some((name.clone(), group.describe())),
            SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => {
                None
            }
        });
        Ok(groups.take(asked.0.asked()).collect())
    }
);

/// What queues the coordinator has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ListQueues {
    #[serde(flatten)]
    page: Page,
    /// Includes the queues of push subscriptions.
    #[serde(default)]
    with_subscriptions: bool,
}

impl ListQueues {
    pub(crate) fn all() -> Self {
        Self {
            page: Page::default(),
            with_subscriptions: true,
        }
    }
}

coordinator_request!(
    ListQueues,
    "/queue/list",
    Vec<(GroupName, Vec<Standing>)>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let is_shown = |name: &GroupName| asked.with_subscriptions || name.subscription().is_none();
        let queues = context
            .groups()
            .filter(|(name, _)| asked.page.has(name) && is_shown(name));
        let queues = queues.filter_map(|(name, held)| match held {
            SubjectState::Queue(queue) => Some((name.clone(), queue.describe(now, wall))),
            SubjectState::Group(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => {
                None
            }
        });
        Ok(queues.take(asked.page.asked()).collect())
    }
);

/// A group among others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// Its name.
    pub name: GroupName,
    /// What it is doing.
    pub phase: Phase,
    /// How many members it has.
    pub members: usize,
    /// Records that it has not finished, in all partitions whose leaders say how many they have.
    pub lag: u64,
}

/// A queue among others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedQueue {
    /// Its name.
    pub name: GroupName,
    /// Where it stands.
    pub partitions: Vec<QueuePartition>,
}

/// By how many records groups are behind, by topic.
pub type Lags = BTreeMap<(GroupName, TopicName), u64>;

/// The position that asks for a partition's end as groups see it, and for no record's age.
const ANY_GROUP: Option<Offset> = Some(Offset(u64::MAX));

type Bounds = BTreeMap<(TopicId, Partition), (Offset, Offset)>;

/// Lists, resets and keeps the history of groups and queues.
pub struct Consumers {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    groups: Arc<Groups>,
    queues: Arc<Queues>,
    dead_letters: Arc<DeadLetters>,
    pub(crate) history: ConsumerHistory,
}

impl Consumers {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
        groups: &Arc<Groups>,
        queues: &Arc<Queues>,
        dead_letters: &Arc<DeadLetters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            groups: groups.clone(),
            queues: queues.clone(),
            dead_letters: dead_letters.clone(),
            history: ConsumerHistory::default(),
        })
    }

    /// The consumer groups, by name.
    #[boxed]
    pub async fn groups(&self, page: &Page) -> Listed<ListedGroup> {
        let Listed {
            all: groups,
            missing,
            more,
        } = page.cut(
            self.coordinators
                .request_all(ListGroups(page.clone()))
                .await,
        );
        let view = self.node.view();
        let all = groups
            .iter()
            .flat_map(|(_, group)| places(group, &view).into_keys());
        let (_, bounds) = self.bounds_of(all.collect(), ANY_GROUP).await;
        let groups = groups.into_iter().map(|(name, group)| {
            let lags = places(&group, &view).into_iter();
            let lags = lags.filter_map(|(key, (offset, _))| lag(offset, bounds.get(&key).copied()));
            ListedGroup {
                name,
                phase: group.phase,
                members: group.members.len(),
                lag: lags.sum(),
            }
        });
        Listed {
            all: groups.collect(),
            missing,
            more,
        }
    }

    /// The groups that are coordinated here, with the names and bounds of their partitions.
    async fn groups_here(
        &self,
    ) -> (
        Vec<(GroupName, Description)>,
        BTreeMap<TopicId, TopicName>,
        Bounds,
    ) {
        let groups = self
            .coordinators
            .request_each(ListGroups::default(), true)
            .await
            .all;
        let view = self.node.view();
        let all = groups
            .iter()
            .flat_map(|(_, group)| places(group, &view).into_keys());
        let (names, bounds) = self.bounds_of(all.collect(), ANY_GROUP).await;
        (groups, names, bounds)
    }

    /// The groups here for which `pick` returns something.
    async fn pick_here<T: Send + 'static>(
        &self,
        pick: fn(&Group) -> Option<T>,
    ) -> BTreeMap<GroupName, T> {
        let (hosted, mut all) = (self.coordinators.hosted(), BTreeMap::new());
        for (handle, coordinator) in hosted.values() {
            if handle.role().leads {
                let picked = coordinator.begin(move |context| {
                    let groups = context.groups().filter_map(|(name, held)| match held {
                        SubjectState::Group(group) => pick(group).map(|it| (name.clone(), it)),
                        _ => None,
                    });
                    groups.collect::<Vec<_>>()
                });
                all.extend(picked.await.map(|it| it.0).unwrap_or_default());
            }
        }
        all
    }

    /// The groups here whose members have left topics with records without any commit.
    async fn abandoned_here(&self) -> BTreeSet<GroupName> {
        let mut groups = self.pick_here(abandoned_topics).await;
        let (view, mut partitions) = (self.node.view(), BTreeSet::new());
        for id in groups.values().flatten() {
            let count = view.topic_by_id(*id).map_or(0, |it| it.settings.partitions);
            partitions.extend((0..count).map(|number| (*id, Partition(number))));
        }
        let (_, mut bounds) = self.bounds_of(partitions, ANY_GROUP).await;
        bounds.retain(|_, (start, end)| *start < *end);
        let filled = BTreeSet::from_iter(bounds.keys().map(|(topic, _)| *topic));
        groups.retain(|_, topics| topics.iter().any(|it| filled.contains(it)));
        groups.into_keys().collect()
    }

    /// Whether a topic holds records, or has a partition whose leader does not respond.
    #[boxed]
    pub async fn may_have_records(&self, name: &TopicName) -> bool {
        let Ok(Some(topic)) = self.node.known_topic(name).await else {
            return false;
        };
        let count = topic.entry.settings.partitions;
        let partitions = (0..count).map(|number| (topic.entry.id, Partition(number)));
        let (_, bounds) = self.bounds_of(partitions.collect(), None).await;
        bounds.len() < count as usize || bounds.values().any(|(start, end)| start < end)
    }

    /// Health samples of the groups and queues that are coordinated here.
    #[boxed]
    pub async fn samples(&self) -> Vec<(ConsumerKind, GroupName, Sample)> {
        let reader = &self.queues.message_reader;
        reader.wait_times.forget_unused(self.node.now());
        reader.task_metrics.forget_unused(self.node.now());
        let mut queues = Vec::new();
        for queue in self.queues_here().await {
            queues.push(async move {
                let sample = self
                    .sample_queue(&queue.name, &queue.partitions, None)
                    .await;
                (queue, sample)
            });
        }
        let mut sampled: Vec<_> = stream::iter(queues)
            .buffer_unordered(AT_ONCE)
            .collect()
            .await;
        self.mark_letter_queues(&mut sampled).await;
        let mut samples: Vec<_> = sampled
            .into_iter()
            .map(|(queue, sample)| (ConsumerKind::Queue, queue.name, sample))
            .collect();
        let (mut groups, names, bounds) = self.groups_here().await;
        groups
            .retain(|(name, group)| !name.as_str().ends_with(REDRIVE) || !group.members.is_empty());
        let kafka_groups = self.pick_here(|it| is_kafka_group(it).then_some(())).await;
        let (abandoned, view) = (self.abandoned_here().await, self.node.view());
        for (name, group) in groups {
            let (mut sample, is_kafka) = (Sample::default(), kafka_groups.contains_key(&name));
            for (key, (offset, member)) in places(&group, &view) {
                let Some(topic) = names.get(&key.0).cloned() else {
                    continue;
                };
                let Some(&(start, end)) = bounds.get(&key) else {
                    sample.states = vec![HealthState::Unknown];
                    continue;
                };
                sample.lost += offset.map_or(0, |at| start.0.saturating_sub(at.0));
                sample
                    .positions
                    .push((key.0, key.1, offset.unwrap_or(start)));
                let may_start_at_end = offset.is_none() && !group.members.is_empty() && is_kafka;
                sample.lanes.push(Lane {
                    partition: Some(TopicPartition {
                        topic,
                        partition: key.1,
                    }),
                    finished: offset.map_or(0, |at| at.0),
                    backlog: lag(offset, Some((start, end))).unwrap_or(0),
                    has_consumer: member.is_some() || group.phase == Phase::Reconciling,
                    end_without_commit: may_start_at_end.then_some(end.0),
                });
            }
            // The workers of Kafka Connect have no partitions either, but stay.
            sample.has_unknown_topics = sample.lanes.is_empty()
                && sample.states.is_empty()
                && group.phase != Phase::Stable
                && (is_kafka || abandoned.contains(&name));
            samples.push((ConsumerKind::Group, name, sample));
        }
        samples
    }

    /// How far the groups are behind that are coordinated here.
    #[boxed]
    pub async fn lags(&self) -> Lags {
        self.partial_lags().await.0
    }

    /// The same, without the topics of which a leader does not respond.
    #[boxed]
    pub async fn known_lags(&self) -> Lags {
        let (mut lags, partial) = self.partial_lags().await;
        lags.retain(|key, _| !partial.contains(key));
        lags
    }

    /// The lags in the partitions whose leaders respond, and which of the sums lack a partition.
    async fn partial_lags(&self) -> (Lags, BTreeSet<(GroupName, TopicName)>) {
        let (groups, names, bounds) = self.groups_here().await;
        let view = self.node.view();
        let (mut lags, mut partial) = (Lags::new(), BTreeSet::new());
        for (name, group) in &groups {
            for (key, (offset, _)) in places(group, &view) {
                let Some(topic) = names.get(&key.0) else {
                    continue;
                };
                let sum = (name.clone(), topic.clone());
                match lag(offset, bounds.get(&key).copied()) {
                    Some(lag) => *lags.entry(sum).or_default() += lag,
                    None => _ = partial.insert(sum),
                }
            }
        }
        (lags, partial)
    }

    /// The lag and the high watermark in each partition of the groups that are coordinated here. A group is left
    /// out if one of its leaders does not respond.
    pub(crate) async fn progress_here(&self) -> Vec<(GroupName, Vec<(u64, Offset)>)> {
        let (groups, names, bounds) = self.groups_here().await;
        let view = self.node.view();
        let progress = groups.into_iter().filter_map(|(name, group)| {
            let places = places(&group, &view).into_iter();
            let existing = places.filter(|(key, _)| names.contains_key(&key.0));
            let partitions = existing.map(|(key, (offset, _))| {
                let bounds = *bounds.get(&key)?;
                Some((lag(offset, Some(bounds))?, bounds.1))
            });
            Some((name, partitions.collect::<Option<_>>()?))
        });
        progress.collect()
    }

    /// The queues, by name.
    #[boxed]
    pub async fn queues(&self, page: &Page) -> Listed<ListedQueue> {
        let request = ListQueues {
            page: page.clone(),
            with_subscriptions: false,
        };
        let listed = self.coordinators.request_all(request).await;
        self.with_bounds(page.cut(listed)).await
    }

    /// The names of the queues that consume a topic of the same name.
    #[boxed]
    pub async fn queues_with_own_topic(&self) -> Result<Vec<GroupName>, GroupError> {
        self.node.latest_catalog().await;
        let (listed, view) = (
            self.coordinators.request_all(ListQueues::default()).await,
            self.node.view(),
        );
        let own = listed.all.into_iter().filter(|(name, standings)| {
            standings
                .iter()
                .filter_map(|it| view.topic_by_id(it.topic))
                .any(|it| it.name.as_str() == name.as_str())
        });
        match listed.missing {
            Some(error) => Err(error),
            None => Ok(own.map(|it| it.0).collect()),
        }
    }

    /// Those of them that are coordinated here.
    pub async fn queues_here(&self) -> Vec<ListedQueue> {
        let listed = self
            .coordinators
            .request_each(ListQueues::default(), true)
            .await;
        self.with_bounds(listed).await.all
    }

    /// Adds the bounds of their partitions to queues as their coordinators have listed them.
    async fn with_bounds(&self, listed: Listed<(GroupName, Vec<Standing>)>) -> Listed<ListedQueue> {
        let nothing = std::future::ready(Excluded::new());
        self.with_bounds_less(listed, nothing).await
    }

    /// The same, without the records that filters exclude. `excluded` is awaited after the bounds, so that it reaches them.
    pub async fn with_bounds_less(
        &self,
        Listed {
            all: queues,
            missing,
            more,
        }: Listed<(GroupName, Vec<Standing>)>,
        excluded: impl Future<Output = Excluded>,
    ) -> Listed<ListedQueue> {
        let all = queues.iter().flat_map(|(_, standings)| {
            let key = |standing: &Standing| (standing.topic, standing.partition);
            standings.iter().map(key)
        });
        let (names, bounds) = self.bounds_of(all.collect(), None).await;
        let (mut backlogs, mut excluded) = (Vec::new(), excluded.await);
        for (name, standings) in queues {
            let excluded = excluded.remove(&name).unwrap_or_default();
            let mut backlog = Backlog::new(name);
            for mut standing in standings {
                if let Some(topic) = names.get(&standing.topic) {
                    let key = (standing.topic, standing.partition);
                    let bounds = bounds.get(&key);
                    let first = excluded.partition_point(|(at, _)| (at.topic, at.partition) < key);
                    for (at, offsets) in &excluded[first..] {
                        match bounds.filter(|_| (at.topic, at.partition) == key) {
                            Some((_, end)) => pass_excluded(&mut standing, offsets, *end),
                            None => break,
                        }
                    }
                    backlog.push(topic.clone(), standing, bounds.copied());
                }
            }
            backlogs.push(backlog);
        }
        self.queues.backlogs.correct(&mut backlogs).await;
        let queues = backlogs.into_iter().map(|backlog| ListedQueue {
            name: backlog.queue,
            partitions: backlog.partitions,
        });
        Listed {
            all: queues.collect(),
            missing,
            more,
        }
    }

    /// Names of the topics, and the bounds of the partitions as far as their leaders say.
    async fn bounds_of(
        &self,
        partitions: BTreeSet<(TopicId, Partition)>,
        group_at: Option<Offset>,
    ) -> (BTreeMap<TopicId, TopicName>, Bounds) {
        let names = self.node.names(partitions.iter().map(|(topic, _)| *topic));
        let asked = partitions.into_iter().filter_map(|key| {
            let topic = names.get(&key.0)?;
            let bounds = self.reader.bounds_and_age(topic, key.1, group_at);
            Some(async move {
                let (start, end, _) = self.reader.while_led(topic, key.1, bounds).await.ok()?;
                Some((key, (start, end)))
            })
        });
        let asked: Vec<_> = asked.collect();
        let bounds = stream::iter(asked).buffer_unordered(AT_ONCE);
        let bounds = bounds.filter_map(std::future::ready).collect().await;
        (names, bounds)
    }
}
