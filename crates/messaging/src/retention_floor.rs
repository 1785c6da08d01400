//! Tells retention and compaction from which offsets queues still need records (PROTOCOL Q7).

pub(crate) mod kept_space;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{MissedTickBehavior, timeout};

use crate::dead_letters::{DeadLetters, LetterCursor};
use crate::queues::Queues;
use crate::queues::results::records::results_topic;
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::types::{GroupName, LeaderEpoch, Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::node::{Holder, Node, Topic};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::replica::{FirstNeeded, Floor, Needed, Replicas};

/// How long one round searches a partition for its first pending letter. The next round goes on from there.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Partitions that are searched at once.
const SEARCHES: usize = 8;
/// The most consumers that health names for one topic.
const NAMED_HOLDERS: usize = 5;

type Key = (TopicId, Partition);

fn key_of(log: &PartitionHandle) -> Key {
    (log.reader().topic_id(), log.name().partition)
}

/// For each partition, the consumers that are furthest behind, in the order of the first offsets that they need.
#[derive(Default)]
struct Firsts(BTreeMap<Key, Vec<(Offset, Holder)>>);

impl Firsts {
    fn add(&mut self, key: Key, offset: Offset, holder: &Holder) {
        let firsts = self.0.entry(key).or_default();
        match firsts.iter_mut().find(|it| it.1 == *holder) {
            Some((first, _)) => *first = offset.min(*first),
            None => firsts.push((offset, holder.clone())),
        }
        firsts.sort_by_key(|it| it.0);
        firsts.truncate(NAMED_HOLDERS);
    }

    fn offset(&self, key: Key) -> Offset {
        self.0.get(&key).map_or(Offset(u64::MAX), |it| it[0].0)
    }
}

/// What the coordinators have reported.
#[derive(Default)]
struct Survey {
    /// Where the logs ended before all coordinators last responded. A queue that they did not list may need any later record.
    ends: Needed,
    retention: Firsts,
    compaction: Firsts,
}

/// The search for the first pending letter in a partition. It starts over if the queues or the leader change.
struct Search {
    queues: Arc<[GroupName]>,
    epoch: LeaderEpoch,
    cursor: LetterCursor,
}

/// Keeps retention and compaction from removing what queues need.
pub(crate) struct RetentionFloor {
    pub(crate) node: Arc<Node>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) letters: Arc<DeadLetters>,
}

/// Runs a round at each interval.
pub(crate) async fn run(weak: Weak<RetentionFloor>, every: Duration) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let mut every = tokio::time::interval(every);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let rounds = async {
        let (mut survey, mut searches) = (Survey::default(), BTreeMap::new());
        loop {
            every.tick().await;
            wait_while_held("queue-needs").await;
            let Some(this) = weak.upgrade() else { return };
            this.round(&mut survey, &mut searches).await;
        }
    };
    stop.run_until_cancelled(Box::pin(rounds)).await;
}

/// Whether retention or compaction may find something in this replica.
fn may_shrink(topic: &Topic, log: &PartitionHandle) -> bool {
    let (settings, stats) = (&topic.entry.settings, log.reader().stats());
    let is_bounded = settings.retention_ms.is_some() || settings.retention_bytes.is_some();
    let has_cold = log.start() < log.reader().log_start();
    settings.retention_bytes.is_some_and(|it| it < stats.bytes)
        || (is_bounded && has_cold)
        || ((is_bounded || topic.cleanup.compacts()) && 1 < stats.segments)
}

impl RetentionFloor {
    async fn round(&self, survey: &mut Survey, searches: &mut BTreeMap<Key, Search>) {
        // Followers count too, because what their leaders keep takes the space of this disk.
        let mut logs = Vec::new();
        for topic in self.node.topics().values() {
            let shrinking = topic.hosted().filter(|log| may_shrink(topic, log));
            logs.extend(shrinking.map(|log| (topic.clone(), log.clone())));
        }
        if logs.is_empty() {
            // What was reported before tells nothing of queues that are created from now on.
            (*survey, *searches) = Default::default();
            self.replicas.retention_floor().send_replace(None);
            return self.node.space().hold(Vec::new(), Vec::new());
        }
        let ends = logs
            .iter()
            .map(|(_, log)| (key_of(log), log.reader().high_watermark()));
        let ends = Needed::from_iter(ends);
        let listed = self.queues.unfinished(None).await;
        // While a coordinator does not respond, the floor can only fall.
        if listed.missing.is_none() {
            *survey = Survey {
                ends,
                ..Survey::default()
            };
        }
        let mut letter_topics = BTreeMap::<TopicName, Vec<GroupName>>::new();
        for (queue, unfinished) in listed.all {
            let holder = Holder::Messages(queue.clone());
            for (firsts, positions) in [
                (&mut survey.retention, unfinished.retention),
                (&mut survey.compaction, unfinished.compaction),
            ] {
                for at in positions {
                    firsts.add((at.topic, at.partition), at.offset, &holder);
                }
            }
            if let Some((since, results)) = unfinished.results_since.zip(results_topic(&queue).ok())
            {
                for (_, log) in logs.iter().filter(|it| it.0.entry.name == results) {
                    let first = self.queues.first_result_since(log.name(), since).await;
                    survey.retention.add(key_of(log), first, &holder);
                }
            }
            if let Some(topic) = unfinished.letters {
                letter_topics.entry(topic).or_default().push(queue);
            }
        }
        if listed.missing.is_none() {
            self.search_letters(&logs, letter_topics, searches).await;
        }
        for (key, Search { queues, cursor, .. }) in &*searches {
            let holder = Holder::Letters(cursor.queue.as_ref().unwrap_or(&queues[0]).clone());
            survey.retention.add(*key, cursor.at, &holder);
            survey.compaction.add(*key, cursor.at, &holder);
        }
        let ends = survey.ends.iter();
        let floor = Floor {
            retention: (ends.map(|(key, end)| (*key, survey.retention.offset(*key).min(*end))))
                .collect(),
            compaction: (survey.compaction.0.iter().map(|(key, it)| (*key, it[0].0))).collect(),
        };
        self.replicas
            .retention_floor()
            .send_replace(Some(Arc::new(floor)));
        let held = self.measure(&logs, survey).await;
        let elsewhere = self.limits_elsewhere(&held).await;
        self.node.space().hold(held, elsewhere);
    }

    /// Leaves one search for each of the logs that is in a dead-letter topic.
    async fn search_letters(
        &self,
        logs: &[(Arc<Topic>, PartitionHandle)],
        mut letter_topics: BTreeMap<TopicName, Vec<GroupName>>,
        searches: &mut BTreeMap<Key, Search>,
    ) {
        let (mut earlier, mut running) = (std::mem::take(searches), Vec::new());
        for of_topic in logs.chunk_by(|one, next| Arc::ptr_eq(&one.0, &next.0)) {
            let name = &of_topic[0].0.entry.name;
            let queues = letter_topics.remove(name);
            let Some(queues) = queues.filter(|_| !self.letters.is_letter_queue(name)) else {
                continue;
            };
            let queues = Arc::<[GroupName]>::from(queues);
            for (topic, log) in of_topic {
                let (queues, epoch) = (queues.clone(), log.role().epoch);
                let known = earlier.remove(&key_of(log));
                let known = known.filter(|it| it.queues == queues && it.epoch == epoch);
                let cursor = known.map(|it| it.cursor).unwrap_or_default();
                running.push(self.search(
                    topic,
                    log,
                    Search {
                        queues,
                        epoch,
                        cursor,
                    },
                ));
            }
        }
        *searches = stream::iter(running)
            .buffer_unordered(SEARCHES)
            .collect()
            .await;
    }

    /// Reads only what could be removed now, because a dead-letter topic may have many other records.
    async fn search(
        &self,
        topic: &Topic,
        log: &PartitionHandle,
        mut search: Search,
    ) -> (Key, Search) {
        let until = match topic.cleanup.compacts() {
            true => log.reader().high_watermark(),
            false => self.replicas.expired_end(topic, log).await,
        };
        let seeking = self
            .letters
            .seek_pending(log, &search.queues, &mut search.cursor, until);
        if let Ok(Err(error)) = timeout(SEARCH_TIMEOUT, seeking).await {
            tracing::debug!(partition = %log.name(), %error, "retention waits for a search of dead letters");
        }
        (key_of(log), search)
    }

    /// The lookup that each run of compaction makes, because it cannot rely on the last round.
    pub(crate) fn first_needed(self: &Arc<Self>) -> FirstNeeded {
        let weak = Arc::downgrade(self);
        Box::new(move |log| {
            let this = weak.upgrade();
            Box::pin(async move { this?.needed_by_compaction(&log).await })
        })
    }

    async fn needed_by_compaction(&self, log: &PartitionHandle) -> Option<Offset> {
        let (PartitionKey { topic, partition }, name) = (PartitionKey::of(log), &log.name().topic);
        let listed = self.queues.unfinished(Some((topic, name.clone()))).await;
        if listed.missing.is_some() {
            return None;
        }
        let (mut first, mut queues) = (log.reader().high_watermark(), Vec::new());
        for (queue, unfinished) in listed.all {
            let positions = unfinished.compaction.iter();
            let here = positions.filter(|at| (at.topic, at.partition) == (topic, partition));
            first = here.map(|at| at.offset).fold(first, Ord::min);
            queues.extend((unfinished.letters.as_ref() == Some(name)).then_some(queue));
        }
        if !queues.is_empty() && !self.letters.is_letter_queue(name) {
            let mut cursor = LetterCursor::default();
            let seeking = self.letters.seek_pending(log, &queues, &mut cursor, first);
            seeking.await.ok()?;
            first = first.min(cursor.at);
        }
        Some(first)
    }
}
