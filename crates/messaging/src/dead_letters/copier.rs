//! Copies dead messages to their queue's dead-letter topic.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};

use super::DeadLetters;
use crate::GroupError;
use crate::queues::{find, keep};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Partition, TopicId};
use pilgrimage_engine::queue::DeadLetter;
use pilgrimage_node::coordinator::Coordinator;

/// How often it is looked for dead messages that nobody has told of.
const LOOK: Duration = Duration::from_secs(1);
/// Dead messages of one queue that are copied between two commits.
const BATCH: usize = 1_000;
/// Partitions whose dead messages are copied at once.
const LANES: usize = 16;

/// Copies the dead messages of a coordinator's queues for as long as there is one.
pub(crate) async fn run(letters: Weak<DeadLetters>, coordinator: Coordinator) {
    let mut stirred = coordinator.stirred();
    loop {
        stirred.borrow_and_update();
        let Some(letters) = letters.upgrade() else {
            return;
        };
        let stop = letters.node.tasks().stopping();
        if let Err(error) = letters.bury(&coordinator).await {
            tracing::warn!(%error, "dead messages are not yet written to their dead-letter topic");
        }
        drop(letters);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = stirred.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK).then(|()| coordinator.chores()) => {}
        }
    }
}

/// The partition that it is a message of.
fn source(letter: &DeadLetter) -> (TopicId, Partition) {
    (letter.topic, letter.partition)
}

impl DeadLetters {
    /// Copies all that there are. What cannot be copied now holds up neither other queues nor the letters
    /// of other partitions.
    async fn bury(&self, coordinator: &Coordinator) -> Result<(), GroupError> {
        // Queues that cannot write, and partitions that cannot be read.
        let (mut stuck, mut unreadable) = (BTreeSet::new(), BTreeSet::new());
        let mut failed = None;
        loop {
            let (held_up, except) = (stuck.clone(), unreadable.clone());
            let dying = coordinator.ask(move |desk| {
                let queues = desk
                    .queues()
                    .filter(|(name, queue)| queue.has_chores() && !held_up.contains(*name));
                let queues = queues.filter_map(|(name, queue)| {
                    let to = queue.settings().dead_letter.clone()?;
                    let letters = queue.dying(threshold("letter_batch", 1, BATCH), &except);
                    Some((name.clone(), to, letters))
                });
                queues.collect::<Vec<_>>()
            });
            // Whoever has the coordinator now does it.
            let Ok(dying) = dying.await else {
                return Ok(());
            };
            let lanes = dying.iter().flat_map(|(queue, to, letters)| {
                let lanes = letters.chunk_by(|one, next| source(one) == source(next));
                lanes.map(move |lane| async move {
                    let mut copied = Vec::new();
                    let error = self.copy(queue, to, lane, &mut copied).await.err();
                    (queue.clone(), lane.first().map(source), copied, error)
                })
            });
            let lanes: Vec<_> = lanes.collect();
            if lanes.is_empty() {
                return failed.map_or(Ok(()), Err);
            }
            let mut copying =
                stream::iter(lanes).buffer_unordered(threshold("letter_lanes", 1, LANES));
            while let Some((queue, from, copied, error)) = copying.next().await {
                match &error {
                    Some(GroupError::Fetch(_)) => unreadable.extend(from),
                    Some(_) => drop(stuck.insert(queue.clone())),
                    // The topic is deleted, and the coordinator is about to count them as dropped.
                    None if copied.is_empty() => unreadable.extend(from),
                    None => {}
                }
                let reason = error.as_ref().map(ToString::to_string);
                failed = error.or(failed);
                let buried = coordinator.ask(move |desk| {
                    let now = desk.now;
                    if let Ok(found) = find(desk, &queue) {
                        let changes = found.buried(&copied, now);
                        found.note_copy(reason);
                        keep(desk, queue, changes, false);
                    }
                });
                if buried.await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}
