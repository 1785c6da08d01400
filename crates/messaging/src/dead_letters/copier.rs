//! Copies dead messages to their queue's dead-letter topic. No queue waits for the copies of another.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Weak;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::DeadLetters;
use super::copy::Failures;
use crate::GroupError;
use crate::budget::Lanes;
use crate::queues::{find, keep};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::DeadLetter;
use pilgrimage_node::coordinator::Coordinator;

/// How often failed copies are retried, and dead messages are looked for without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Dead messages of one queue that are copied between two commits.
const BATCH: usize = 1_000;
/// Partitions whose dead messages are copied at once.
const LANES: usize = 16;

/// The partition of a dead message.
type Source = (TopicId, Partition);

fn source(letter: &DeadLetter) -> Source {
    (letter.topic, letter.partition)
}

struct Copier {
    letters: Weak<DeadLetters>,
    coordinator: Coordinator,
    lanes: Lanes,
}

/// Copies the dead messages of a coordinator's queues for as long as there is one.
pub(crate) async fn run(letters: Weak<DeadLetters>, coordinator: Coordinator) {
    let Some((stop, lanes)) = letters.upgrade().map(|it| {
        let lanes = Lanes::new(threshold("letter_lanes", 1, LANES), &it.reader.budget);
        (it.node.tasks().stopping(), lanes)
    }) else {
        return;
    };
    let copier = &Copier {
        letters,
        coordinator,
        lanes,
    };
    let start = |queue: GroupName| async move { (copier.copy_queue(&queue).await, queue) };
    let mut notifications = copier.coordinator.notifications();
    notifications.mark_changed();
    let mut searches = pin!(stream::unfold(
        notifications,
        |mut notifications| async move {
            tokio::select! {
                changed = notifications.changed() => changed.ok()?,
                () = sleep(POLL_INTERVAL).then(|()| copier.coordinator.chores()) => {}
            }
            Some((copier.find_queues().await, notifications))
        }
    ));
    // For each running queue, whether a search has found it again.
    let mut found_again = BTreeMap::<GroupName, bool>::new();
    let (mut running, mut warn_at) = (FuturesUnordered::new(), Instant::now());
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            queues = searches.next() => {
                let Some(queues) = queues else { break };
                for queue in queues {
                    let is_running = found_again.contains_key(&queue);
                    found_again.insert(queue.clone(), is_running);
                    if !is_running {
                        running.push(start(queue));
                    }
                }
            }
            Some((result, queue)) = running.next() => {
                if let Err(error) = result && warn_at <= Instant::now() {
                    tracing::warn!(%queue, %error, "dead messages are not yet written to their dead-letter topic");
                    warn_at = Instant::now() + POLL_INTERVAL;
                }
                if found_again.remove(&queue) == Some(true) {
                    found_again.insert(queue.clone(), false);
                    running.push(start(queue));
                }
            }
        }
    }
    // The letters that are being written still have to be recorded.
    while running.next().await.is_some() {}
}

impl Copier {
    /// The queues that have messages to copy. There are none if another node coordinates them now.
    async fn find_queues(&self) -> Vec<GroupName> {
        let found = self.coordinator.ask(|context| {
            let queues = context.queues().filter(|(_, queue)| queue.has_chores());
            let queues = queues.filter(|(_, queue)| !queue.dying(1, &BTreeSet::new()).is_empty());
            Vec::from_iter(queues.map(|(name, _)| name.clone()))
        });
        found.await.unwrap_or_default()
    }

    /// Copies all dead messages of a queue. It skips a partition once that has failed to be read.
    async fn copy_queue(&self, queue: &GroupName) -> Result<(), GroupError> {
        let (mut skipped, mut result, mut can_write) = (BTreeSet::new(), Ok(()), true);
        while can_write
            && let Some((to, dead, failures)) = self.next_batch(queue, skipped.clone()).await
        {
            let mut copies = Vec::new();
            for part in dead.chunk_by(|one, next| source(one) == source(next)) {
                let copying = self.copy_partition(queue, &to, (part, &failures));
                copies.push(async move { (part.first().map(source), copying.await) });
            }
            let mut copies = stream::iter(copies).buffer_unordered(LANES);
            while let Some((from, copied)) = copies.next().await {
                match copied {
                    Ok(true) => {}
                    Ok(false) | Err(GroupError::Fetch(_)) => skipped.extend(from),
                    Err(_) => can_write = false,
                }
                result = copied.and(result);
            }
        }
        result
    }

    /// The queue's dead-letter topic, and the next messages for it.
    async fn next_batch(
        &self,
        queue: &GroupName,
        skipped: BTreeSet<Source>,
    ) -> Option<(TopicName, Vec<DeadLetter>, Failures)> {
        // The lane keeps thousands of queues from filling the coordinator's mailbox.
        let (_lane, queue) = (self.lanes.enter().await, queue.clone());
        let batch = self.coordinator.ask(move |context| {
            let queue = find(context, &queue).ok()?;
            let to = queue.settings().dead_letter.clone()?;
            let dead = queue.dying(threshold("letter_batch", 1, BATCH), &skipped);
            let stack = |it: &DeadLetter| {
                Some((it.token, queue.stack_of_letter(it.token)?.to_owned().into()))
            };
            let lapse = |it: &DeadLetter| Some((it.token, queue.lapse_of_letter(it.token)?));
            let failures = Failures {
                stacks: dead.iter().filter_map(stack).collect(),
                lapses: dead.iter().filter_map(lapse).collect(),
            };
            (!dead.is_empty()).then_some((to, dead, failures))
        });
        batch.await.ok()?
    }

    /// Copies the first of these messages. Returns false if their topic or their coordinator is gone.
    async fn copy_partition(
        &self,
        queue: &GroupName,
        to: &TopicName,
        dead: (&[DeadLetter], &Failures),
    ) -> Result<bool, GroupError> {
        let (mut lane, mut copied) = (self.lanes.enter().await, Vec::new());
        let Some(letters) = self.letters.upgrade() else {
            return Ok(false);
        };
        let copying = Box::pin(letters.copy(queue, to, dead, &mut copied));
        let result = lane.run_background(copying).await;
        let reason = result.as_ref().err().map(ToString::to_string);
        let (queue, has_copied) = (queue.clone(), !copied.is_empty());
        let recording = self.coordinator.ask(move |context| {
            let now = context.now;
            if let Ok(found) = find(context, &queue) {
                let changes = found.buried(&copied, now);
                found.note_copy(reason);
                keep(context, queue, changes, false);
            }
        });
        let is_recorded = recording.await.is_ok();
        result.map(|()| has_copied && is_recorded)
    }
}
