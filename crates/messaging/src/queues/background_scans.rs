//! Scans the queues that this node coordinates, so that their counts are right without a consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::timeout;

use super::Queues;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId};
use pilgrimage_engine::queue::Position;

const INTERVAL: Duration = Duration::from_secs(5);
/// A turn scans for a second. One that takes this long is waiting for the object store or another node.
const SLOW_TURN: Duration = Duration::from_millis(1500);

/// The slow turns, which go on beside the others. Each reports whether its queue needs another.
type SlowTurns = BTreeMap<GroupName, oneshot::Receiver<bool>>;

/// Where the next scans of a queue begin.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ScanPositions {
    of_keys: Vec<Position>,
    of_terms: Vec<Position>,
    /// Whether it needs a turn even if its logs end there.
    has_chores: bool,
}

/// Lists the queues that scan. Only this node's coordinators are asked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindScanPositions;

coordinator_request!(
    FindScanPositions,
    "/queue/scan-positions",
    Vec<(GroupName, ScanPositions)>,
    |_asked, context| {
        // It visits each, so that those without a consumer are charged to the node's budget too.
        let names = Vec::from_iter(context.queues().map(|(name, _)| name.clone()));
        let queues = names.into_iter().filter_map(|name| {
            let (wall, queue) = (context.wall, context.queue(&name)?);
            let (of_terms, has_chores) = queue.term_positions(wall);
            let positions = ScanPositions {
                of_keys: queue.scan_positions(),
                of_terms,
                has_chores: has_chores || queue.is_rebuilding(),
            };
            let scans = queue.is_latest_per_key() || queue.has_terms() || positions.has_chores;
            scans.then_some((name, positions))
        });
        Ok(queues.collect())
    }
);

pub(crate) async fn run(weak: Weak<Queues>) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let scanning = async {
        let (mut has_more, mut slow) = (false, SlowTurns::new());
        loop {
            if !has_more {
                tokio::time::sleep(if slow.is_empty() { INTERVAL } else { SLOW_TURN }).await;
            }
            wait_while_held("queue-scans").await;
            let Some(queues) = weak.upgrade() else { return };
            has_more = scan_each(&queues, &mut slow).await;
            queues.reminder_topics.report_misplaced().await;
        }
    };
    stop.run_until_cancelled(scanning).await;
}

/// Gives a turn to each queue that is behind its topics, and returns whether one needs another.
async fn scan_each(queues: &Arc<Queues>, slow: &mut SlowTurns) -> bool {
    let were_slow = BTreeSet::from_iter(slow.keys().cloned());
    slow.retain(|_, turn| turn.try_recv() == Err(TryRecvError::Empty));
    let listed = queues.coordinators.request_each(FindScanPositions, true);
    let (mut ends, mut topics, mut has_more) = (BTreeMap::new(), BTreeSet::new(), false);
    for (queue, positions) in listed.await.all {
        let mut is_behind = positions.has_chores;
        topics.extend(positions.of_keys.iter().map(|it| it.topic));
        for at in positions.of_keys.into_iter().chain(positions.of_terms) {
            let key = (at.topic, at.partition);
            let end = match ends.get(&key) {
                Some(end) => *end,
                None => end_of(queues, key).await.unwrap_or(Offset::ZERO),
            };
            ends.insert(key, end);
            is_behind |= at.offset < end;
        }
        if is_behind && !slow.contains_key(&queue) {
            let mut turn = start_turn(queues, queue.clone());
            let wait = if were_slow.contains(&queue) {
                SLOW_TURN / 100
            } else {
                SLOW_TURN
            };
            match timeout(wait, &mut turn).await {
                Ok(needs_another) => has_more |= needs_another == Ok(true),
                Err(_) => drop(slow.insert(queue, turn)),
            }
        }
    }
    // A topic may be older than the marks, or was recreated.
    for topic in topics {
        queues.reminder_topics.mark(topic).await;
    }
    has_more
}

fn start_turn(queues: &Arc<Queues>, queue: GroupName) -> oneshot::Receiver<bool> {
    let (tasks, queues) = (queues.node.tasks(), queues.clone());
    let ((reply, needs_another), stop) = (oneshot::channel(), tasks.stopping());
    tasks.spawn("queue-scan", async move {
        let scanning = queues.message_reader.apply_replacements(&queue, false);
        if let Some(Ok(state)) = stop.run_until_cancelled(scanning).await {
            let _ = reply.send(state.is_scanning || state.is_rebuilding);
        }
    });
    needs_another
}

async fn end_of(queues: &Queues, (topic, partition): (TopicId, Partition)) -> Option<Offset> {
    let (topic, reader) = (queues.node.topic_by_id(topic)?, &queues.reader);
    let bounds = reader.bounds(&topic.entry.name, partition);
    let bounds = reader.while_led(&topic.entry.name, partition, bounds);
    Some(bounds.await.ok()?.1)
}
