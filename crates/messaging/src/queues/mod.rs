//! Work queues: the requests to their coordinators, and their configuration.

pub(super) mod acknowledge;
mod acquire;
pub(super) mod background_scans;
pub(super) mod backlog;
mod combining;
mod config;
mod configure;
pub(super) mod detached;
mod disconnects;
mod due_summaries;
pub(super) mod exchange;
pub(super) mod exits;
pub(super) mod fair;
pub mod feed;
pub(super) mod foreign_copies;
mod found_records;
mod full;
pub(super) mod implicit;
pub(super) mod job_terms;
mod key_histories;
pub(super) mod late_deletes;
pub mod latest;
mod log_ends;
mod look;
pub(super) mod message_error;
mod message_reader;
mod moved_keys;
pub(super) mod oldest_due;
pub(super) mod priorities;
mod read_failures;
pub(super) mod read_settings;
pub mod record_cursor;
pub(super) mod refused_workers;
mod reminder_topics;
mod removals;
pub(super) mod replay;
pub(super) mod report;
pub(super) mod results;
pub mod routing;
mod sqs_expiry;
mod task_metrics;
pub(crate) mod terms;
pub(super) mod unfinished;
mod unreadable_delays;
mod wait_times;
mod waiters;

pub use acquire::{Acquire, Deliveries, Message, Receiver, overdue_after};
pub use config::{ConfigState, QueueChange};
pub(super) use configure::{Configure, SwapSettings};
pub use exchange::Exchanged;
pub use fair::{FairnessPatch, QueueControls};
pub use full::FullQueues;
pub use implicit::Presence;
pub use job_terms::JobTerms;
pub use message_reader::MessageReader;
pub(crate) use message_reader::TAKE_BYTES;
pub use pilgrimage_engine::queue::QueueConfig;
pub use reminder_topics::ReminderTopics;
pub use task_metrics::{TaskMetrics, TaskTotals};
pub use unreadable_delays::UnreadableDelays;
pub use wait_times::WaitTimes;

pub(crate) use terms::expect_terms;

use self::results::successors::SuccessorTopic;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::backlog::{Backlog, Backlogs};
use self::read_failures::ReadFailures;
use self::refused_workers::RefusalNotices;
use super::GroupError;
use super::coordinators::error::Denial;
use super::coordinators::{CoordinatorRequest, coordinator_request};
use crate::coordinators::Coordinators;
use crate::read::Reader;
use crate::topics::Topics;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::{self, RarePath};
use pilgrimage_core::types::{
    GroupName, InvalidSettings, NodeId, Offset, Partition, TopicId, TopicName,
};
use pilgrimage_engine::queue::{
    Action, Change, Found, KeyHistory, Lease, LockLost, Parking, Queue, ReadKind, Refusal,
    Reservation, Settings, Standing, Token,
};
use pilgrimage_node::coordinator::{Context, Entry, Subject, SubjectState};
use pilgrimage_node::node::Node;

pub(super) fn find<'a>(
    context: &'a mut Context<'_>,
    name: &GroupName,
) -> Result<&'a mut Queue, Denial> {
    if let Some(SubjectState::Group(_)) = context.get(&Subject::Group(name.clone())) {
        return Err(Denial::IsGroup(name.clone()));
    }
    let queue = context.queue(name);
    queue.ok_or_else(|| Denial::NoQueue(name.clone()))
}

/// Proposes changes. A notification wakes subscriptions and the copier of dead letters; acquires need none.
pub(super) fn keep(
    context: &mut Context<'_>,
    name: GroupName,
    changes: Vec<Change>,
    notifies: bool,
) {
    if notifies {
        context.notify();
    }
    context.write_queue(name, changes);
}

/// Proposes a snapshot of the queue, after a change that no [`Change`] describes.
pub(super) fn store_whole(context: &mut Context<'_>, name: &GroupName) -> Result<(), Denial> {
    let whole = SubjectState::Queue(Box::new(find(context, name)?.stored()));
    context.write(Subject::Group(name.clone()), Entry::Whole(whole));
    Ok(())
}

/// Lets a queue store the history of its jobs from now on.
pub(super) fn begin_history(context: &mut Context<'_>, name: &GroupName) -> Result<(), Denial> {
    match has_jobs(name) && find(context, name)?.keep_history() {
        true => store_whole(context, name),
        false => Ok(()),
    }
}

/// A subscription has no jobs.
fn has_jobs(name: &GroupName) -> bool {
    name.subscription().is_none()
}

fn refuse(setting: &'static str, why: &str) -> Denial {
    let (setting, why) = (setting.into(), why.into());
    Denial::Queue(InvalidSettings { setting, why }.into())
}

/// Where to look for messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Reserve {
    pub(super) queue: GroupName,
    pub(super) max: usize,
    /// How far partitions can be read, as far as the asker has looked.
    pub(super) ends: Vec<(TopicId, Partition, Offset)>,
    /// Whether the consumer takes several messages of one key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) runs: bool,
    /// Whether the leases count as no deliveries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) uncounted: bool,
    /// With it, a reservation does not wait for a commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) if_empty: Option<IfEmpty>,
    /// A worker's node, and for how many messages the other acquires there are waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) idle: Option<(NodeId, usize)>,
}

/// What an acquire does if it gets no reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum IfEmpty {
    /// It asks again, with the ends of the partitions.
    Retries,
    /// It sleeps, and must be woken.
    Waits,
    /// It tells its consumer so, which must rest on committed state.
    Returns,
}

/// There is nothing to look at.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Nothing {
    /// Which partitions may have grown since.
    followed: Vec<(TopicId, u32)>,
    /// Others are about to get messages, and may leave some.
    is_looked_at: bool,
    /// Milliseconds until the queue's next timer, or until a waiting consumer is to ask again.
    #[serde(default)]
    due_in_ms: Option<u64>,
    /// Whether its limit of messages keeps the queue from newer ones.
    #[serde(default)]
    is_full: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_fair: bool,
}

coordinator_request!(
    Reserve,
    "/queue/reserve",
    Result<Reservation, Nothing>,
    |asked, context| {
        // Its first worker creates it, with the settings that it brings.
        if asked.max != 0 && find(context, &asked.queue)?.is_provisional() {
            return Err(Denial::NoQueue(asked.queue));
        }
        set_filtered(context, &asked.queue, false)?;
        asked.choose(context)
    }
);

/// Tells a queue whether its consumer has a route.
fn set_filtered(
    context: &mut Context<'_>,
    name: &GroupName,
    is_filtered: bool,
) -> Result<(), Denial> {
    let queue = find(context, name)?;
    if queue.set_filtered(is_filtered) {
        store_whole(context, name)?;
    }
    Ok(())
}

impl Reserve {
    fn choose(self, context: &mut Context<'_>) -> Result<Result<Reservation, Nothing>, Denial> {
        let (now, wall) = (context.now, context.wall);
        priorities::adopt(context, &self.queue)?;
        let deaths = match self.uncounted {
            true => Vec::new(),
            false => find(context, &self.queue)?.end_overdue(now, wall),
        };
        if !deaths.is_empty() {
            keep(context, self.queue.clone(), deaths, true);
        }
        let queue = find(context, &self.queue)?;
        let mut changes = queue.make_room(now, wall);
        let lacks_ends = self.ends.is_empty() && self.if_empty == Some(IfEmpty::Retries);
        for (topic, partition, end) in self.ends {
            queue.grown(topic, partition, end);
        }
        tuning::report(RarePath::Parking, || queue.has_parked());
        tuning::report(RarePath::ParkingWithState, || {
            let is_with_state =
                |it: &Change| matches!(it, Change::Parking(_, Parking::WithState(_)));
            changes.iter().any(is_with_state)
        });
        let unparked = queue.unpark(now, wall);
        tuning::report(RarePath::Unparking, || !unparked.is_empty());
        let reserved = match (self.uncounted, self.runs) {
            // A message of a higher priority may have come since the queue last heard where its logs end.
            _ if lacks_ends && queue.fairness().has_urgent => None,
            // So may a newer job of a unique name.
            _ if lacks_ends && queue.merges_names() => None,
            (true, _) if self.max == 0 && queue.fairness().is_off() => {
                queue.reserve_held(now, wall)
            }
            (true, _) => queue.reserve_uncounted(self.max, now, wall),
            (false, true) => queue.reserve_runs(self.max, now, wall),
            (false, false) => queue.reserve(self.max, now, wall),
        };
        let mut reserved = reserved.ok_or_else(|| Nothing {
            followed: queue.followed().collect(),
            is_looked_at: queue.is_looked_at(),
            is_full: queue.is_full(),
            is_fair: !queue.fairness().is_off(),
            due_in_ms: queue.due_in(now, wall),
        });
        let is_idle = reserved.is_err();
        // One that asks again at once tells then.
        if let Some((node, others)) = self
            .idle
            .filter(|_| !is_idle || self.if_empty != Some(IfEmpty::Retries))
        {
            queue.note_idle_workers(node, others + if is_idle { self.max } else { 0 }, now);
        }
        if let (Err(nothing), Some(IfEmpty::Waits)) = (&mut reserved, self.if_empty) {
            let forecast = queue.forecast(now, wall);
            nothing.due_in_ms = Some(forecast.until - now);
            context.await_messages(self.queue.clone(), forecast);
        }
        // A reservation is not stored, and taking its messages waits for a commit anyway.
        if self
            .if_empty
            .is_some_and(|it| reserved.is_ok() || it != IfEmpty::Returns)
        {
            context.defer();
        }
        changes.extend(unparked);
        keep(context, self.queue, changes, false);
        Ok(reserved)
    }
}

/// What was found where the queue had sent somebody to look.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Take {
    pub(super) queue: GroupName,
    reservation: Reservation,
    pub(super) found: Vec<Option<Found>>,
    /// For each read, the offset from which missing records were removed by compaction, and not lost.
    #[serde(default)]
    retained_from: Vec<Offset>,
    /// For each scan, the second half of each message's key hash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    key_tails: Vec<Vec<u64>>,
    /// The indexes of the reads that were left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unread: Vec<usize>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    histories: Vec<KeyHistory>,
    pub(super) lock_ms: Option<u32>,
    /// The state that has the acquire's acknowledgements. No other one hands out messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_id: Option<u64>,
    /// Where the callers of the jobs that it replaces learn their successors. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successors: Option<SuccessorTopic>,
}

impl Take {
    /// One that has found nothing yet.
    fn new(queue: &GroupName, reservation: Reservation) -> Self {
        Self {
            queue: queue.clone(),
            reservation,
            found: Vec::new(),
            retained_from: Vec::new(),
            key_tails: Vec::new(),
            unread: Vec::new(),
            histories: Vec::new(),
            lock_ms: None,
            state_id: None,
            successors: None,
        }
    }

    /// Whether a log has ended within a read.
    fn has_short_read(&self) -> bool {
        let mut reads = self.reservation.reads.iter().zip(&self.found);
        reads.any(|(read, found)| {
            let end = read.from.0.saturating_add(read.max_messages().into());
            matches!(read.kind, ReadKind::Messages(_))
                && found.as_ref().is_some_and(|it| it.end.0 < end)
        })
    }
}

coordinator_request!(Take, "/queue/take", Vec<Lease>, |asked, context| {
    if asked.state_id.is_some_and(|id| id != context.state_id) {
        find(context, &asked.queue)?.abandon(&asked.reservation);
        return Err(Refusal::ReservationOver.into());
    }
    // The queue takes over the end of such a read, although a waiting consumer may have reported a newer one.
    if asked.has_short_read() {
        context.wake_consumers(asked.queue.clone());
    }
    let (now, wall, restored_at) = (context.now, context.wall, context.restored_at);
    let (mut found, started_at) = (asked.found, context.started_at());
    let queue = find(context, &asked.queue)?;
    let is_salted = queue.ensure_salt(rand::random);
    let begins_outcomes = queue.keep_outcomes();
    let begins_history = has_jobs(&asked.queue) && queue.keep_history();
    // B3: the tokens that would come next may have been issued after a restored backup was taken.
    let is_raised = queue.raise_generation(restored_at) | queue.note_start(started_at);
    if is_raised || is_salted || begins_outcomes || begins_history {
        store_whole(context, &asked.queue)?;
    }
    if found.iter().flatten().any(|it| !it.terms.is_empty()) {
        expect_terms(context, &asked.queue)?;
    }
    let may_replace = asked.successors.is_none_or(|it| it.has_room(context));
    let queue = find(context, &asked.queue)?;
    queue.advance(now, wall);
    if !may_replace {
        queue.pause_replacements(&asked.reservation);
    }
    queue.leave_unread(&asked.reservation, &asked.unread);
    queue.learn_histories(&asked.reservation, &asked.histories);
    queue.salt_keys(&asked.reservation, &mut found, &asked.key_tails);
    let (mut leases, changes) = queue.acquire(
        &asked.reservation,
        &found,
        &asked.retained_from,
        asked.lock_ms,
        now,
        wall,
    )?;
    for lease in &mut leases {
        lease.until = lease.until.saturating_sub(now);
    }
    let replacements = asked
        .reservation
        .may_replace
        .then(|| queue.take_replacements());
    keep(context, asked.queue, changes, false);
    if let Some((topic, replacements)) = asked.successors.zip(replacements) {
        topic.store_replacements(context, &replacements);
    }
    Ok(leases)
});

/// What consumers say of messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their types describe them")]
pub struct Acknowledge {
    pub queue: GroupName,
    pub actions: Vec<(Token, Action)>,
}

coordinator_request!(
    Acknowledge,
    "/queue/acknowledge",
    Vec<Result<(), LockLost>>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.queue)?;
        queue.note_consumer(now);
        queue.advance(now, wall);
        // A subscription renews its locks for as long as its endpoint hangs. Workers' renewals are stored, because
        // their locks may be too short to wait for a confirmation while there is no controller.
        if asked.queue.subscription().is_some() && queue.renew_in_memory(&asked.actions, now, wall)
        {
            return Ok(vec![Ok(()); asked.actions.len()]);
        }
        let (answers, changes) = queue.acknowledge(&asked.actions, now, wall);
        let notifies = queue.has_chores() && acknowledge::may_kill(&asked.actions);
        keep(context, asked.queue, changes, notifies);
        Ok(answers)
    },
    confirmed
);

impl Acknowledge {
    /// As a question, but all of it or, with an error, nothing.
    pub(super) fn all_or_none(self, context: &mut Context<'_>) -> Result<(), Denial> {
        self.check(context)?;
        self.apply(context).map(drop)
    }

    /// Whether some of it would be refused now.
    ///
    /// # Errors
    /// [`Denial::LocksLost`]; there is no such queue.
    pub(super) fn check(&self, context: &mut Context<'_>) -> Result<(), Denial> {
        let wall = context.wall;
        match find(context, &self.queue)?.refused(&self.actions, wall) {
            0 => Ok(()),
            lost => Err(Denial::LocksLost(lost)),
        }
    }
}

/// How the queue is.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeQueue(pub GroupName);

coordinator_request!(
    DescribeQueue,
    "/queue/describe",
    (Settings, Vec<Standing>),
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.0)?;
        Ok((queue.settings().clone(), queue.describe(now, wall)))
    }
);

/// Where a queue stands in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuePartition {
    /// The topic.
    pub topic: TopicName,
    /// What the coordinator knows, corrected for deleted and scheduled messages that no consumer has reached.
    pub standing: Standing,
    /// The end of what readers see; none if the leader does not say.
    pub end: Option<Offset>,
}

impl QueuePartition {
    /// Messages that no consumer has had yet, and that are neither deleted, compacted away nor scheduled for later.
    pub fn unseen(&self) -> u64 {
        let counts = &self.standing.counts;
        let known = counts.known();
        let ahead = |end: Offset| end.0.saturating_sub(self.standing.done.0);
        self.end
            .map_or(counts.unseen, |end| ahead(end).saturating_sub(known))
    }
}

/// A queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueDescription {
    /// Its settings.
    pub settings: Settings,
    /// Its partitions, by topic.
    pub partitions: Vec<QueuePartition>,
}

/// Creates, changes, describes and deletes work queues. [`Deliveries`] hands out their messages.
pub struct Queues {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    reader: Arc<Reader>,
    pub(crate) backlogs: Backlogs,
    /// Reads their messages.
    pub message_reader: MessageReader,
    /// The topics of those with `latest_per_key`.
    pub reminder_topics: Arc<ReminderTopics>,
    /// Those that are full.
    pub full: FullQueues,
    refusal_notices: RefusalNotices,
}

impl Queues {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        topics: &Arc<Topics>,
        reader: &Arc<Reader>,
    ) -> Arc<Self> {
        let reminder_topics = Arc::new(ReminderTopics::new(node, topics, reader));
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            reader: reader.clone(),
            backlogs: Backlogs::new(node, coordinators, reader),
            message_reader: MessageReader {
                node: node.clone(),
                coordinators: coordinators.clone(),
                reader: reader.clone(),
                reminder_topics: reminder_topics.clone(),
                failures: ReadFailures::default(),
                unreadable_delays: UnreadableDelays::default(),
                wait_times: WaitTimes::default(),
                task_metrics: TaskMetrics::default(),
            },
            reminder_topics,
            full: FullQueues::default(),
            refusal_notices: RefusalNotices::default(),
        })
    }

    /// What the coordinator of a queue knows about it.
    pub(crate) async fn coordinated_state(
        &self,
        queue: &GroupName,
    ) -> Result<(Settings, Vec<Standing>), GroupError> {
        if !self.coordinators.has_groups() {
            return Err(GroupError::Denied(Denial::NoQueue(queue.clone())));
        }
        self.coordinators
            .request(queue, DescribeQueue(queue.clone()))
            .await
    }

    /// What a queue does and where it stands.
    #[boxed]
    pub async fn describe_queue(&self, queue: &GroupName) -> Result<QueueDescription, GroupError> {
        self.message_reader.apply_replacements(queue, false).await?;
        let (settings, standings) = self.coordinated_state(queue).await?;
        let names = self
            .node
            .names(standings.iter().map(|standing| standing.topic));
        let partitions = standings.into_iter().filter_map(|standing| {
            let topic = names.get(&standing.topic)?.clone();
            Some(async move {
                let bounds = self.reader.bounds(&topic, standing.partition).await;
                (topic, standing, bounds.ok())
            })
        });
        let mut backlog = Backlog::new(queue.clone());
        for (topic, standing, bounds) in futures_util::future::join_all(partitions).await {
            backlog.push(topic, standing, bounds);
        }
        self.backlogs
            .correct(std::slice::from_mut(&mut backlog))
            .await;
        Ok(QueueDescription {
            settings,
            partitions: backlog.partitions,
        })
    }
}
