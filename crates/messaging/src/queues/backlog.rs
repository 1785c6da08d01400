//! Corrects the counts of queues with what only the logs know.
//!
//! A coordinator learns that a message was deleted, compacted away or is scheduled when a consumer reaches it. Without
//! these corrections, a queue that has no consumer would count them as ready.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::due_summaries::{Allowance, DueSummaries, STRETCH_BYTES, Selection};
use super::{QueuePartition, find, keep};
use crate::coordinators::{Coordinators, coordinator_request};
use crate::groups::offsets::AT_ONCE;
use crate::read::Reader;
use pilgrimage_core::tuning::{self, threshold};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{Position, Ranges, Standing};
use pilgrimage_node::node::Node;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;

/// Bytes in which one description looks for scheduled messages even after `SUMMARY_TIME`, divided among its partitions.
const SCAN_BYTES: usize = 8 * 1024 * 1024;
/// Least share of one partition.
const SCAN_BYTES_MIN: usize = 64 * 1024;
/// Time for all corrections, well within the timeout of a metrics scrape.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The part of it in which missing summaries are made, divided among the partitions.
const SUMMARY_TIME: Duration = Duration::from_millis(600);

/// Describes a queue as if it had found the messages below these offsets to be deleted. The delayed and the
/// unread ones expire now; the samples for health cause this every few seconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DescribeRetained {
    queue: GroupName,
    log_starts: Vec<Position>,
}

coordinator_request!(
    DescribeRetained,
    "/queue/describe-retained",
    Vec<Standing>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.queue)?;
        let mut changes = queue.expire_deleted(&asked.log_starts, now);
        // A subscription's filter may exclude unread records, which are then no loss.
        if asked.queue.subscription().is_none() {
            changes.extend(queue.expire_unread(&asked.log_starts, now));
        }
        let standings = queue.describe_retained(&asked.log_starts, now, wall);
        if !changes.is_empty() {
            keep(context, asked.queue, changes, true);
        }
        Ok(standings)
    }
);

/// The offsets of a partition that count as unseen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindUnseen(GroupName, TopicId, Partition);

coordinator_request!(
    FindUnseen,
    "/queue/unseen",
    Option<Ranges>,
    |asked, context| {
        let wall = context.wall;
        Ok(find(context, &asked.0)?.unseen(asked.1, asked.2, wall))
    }
);

/// Counts the records among `offsets` that are not due yet. It covers at least the first `max_bytes`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CountScheduled {
    key: PartitionKey,
    offsets: Range<Offset>,
    max_bytes: usize,
    /// With it, records that were redriven for others count as compacted.
    #[serde(default)]
    queue: Option<GroupName>,
    /// With it, only these offsets count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    only: Option<Ranges>,
}

ask!(
    CountScheduled,
    "/partition/count-scheduled",
    Bulk,
    Result<Counted, NotLeader>
);

/// The response to [`CountScheduled`]. Without compacted offsets it is the plain number that older nodes expect.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Counted {
    Scheduled(u64),
    WithGaps { scheduled: u64, compacted: u64 },
}

/// A queue whose counts are to be corrected.
pub(crate) struct Backlog {
    pub(crate) queue: GroupName,
    pub(crate) partitions: Vec<QueuePartition>,
    /// The log start of each partition in which that is past the first unfinished message.
    trimmed: Vec<Position>,
}

impl Backlog {
    pub(crate) fn new(queue: GroupName) -> Self {
        Self {
            queue,
            partitions: Vec::new(),
            trimmed: Vec::new(),
        }
    }

    /// Adds a partition with the start and the end of its log, if its leader has reported them.
    pub(crate) fn push(
        &mut self,
        topic: TopicName,
        standing: Standing,
        bounds: Option<(Offset, Offset)>,
    ) {
        if let Some((start, _)) = bounds.filter(|(start, _)| standing.done < *start) {
            self.trimmed.push(Position {
                topic: standing.topic,
                partition: standing.partition,
                offset: start,
            });
        }
        self.partitions.push(QueuePartition {
            topic,
            standing,
            end: bounds.map(|(_, end)| end),
        });
    }
}

/// Counts what the coordinators of queues cannot know.
pub(crate) struct Backlogs {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    pub(super) due_summaries: DueSummaries,
}

impl Backlogs {
    /// Drops what earlier counts have found.
    pub(crate) fn drop_cache(&self) {
        self.due_summaries.clear();
    }

    pub(super) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
    ) -> Self {
        Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            due_summaries: DueSummaries::new(node.memory(), reader.decompression().clone()),
        }
    }

    /// Counts deleted messages as expired and scheduled ones as delayed. Where a node does not respond
    /// in time, or is too old to know the request, the coordinator's counts remain.
    pub(crate) async fn correct(&self, backlogs: &mut [Backlog]) {
        let deadline = Instant::now() + tuning::deadline(TIMEOUT);
        let mut expiries = Vec::new();
        for backlog in backlogs.iter_mut() {
            if !backlog.trimmed.is_empty() {
                expiries.push(self.count_expired(backlog));
            }
        }
        run_until(deadline, expiries).await;

        let mut unseen = Vec::new();
        for backlog in backlogs.iter_mut() {
            for at in &mut backlog.partitions {
                if let Some(end) = at
                    .end
                    .filter(|end| at.standing.seen < *end || has_gaps(&at.standing))
                {
                    unseen.push((&backlog.queue, at, end));
                }
            }
        }
        let max_bytes = (SCAN_BYTES / unseen.len().max(1)).max(SCAN_BYTES_MIN);
        let max_bytes = threshold("backlog_scan_bytes", 512, max_bytes);
        let mut scans = Vec::new();
        for (queue, at, end) in unseen {
            scans.push(self.count_delayed(queue, at, end, max_bytes));
        }
        run_until(deadline, scans).await;
    }

    async fn count_expired(&self, backlog: &mut Backlog) {
        let request = DescribeRetained {
            queue: backlog.queue.clone(),
            log_starts: std::mem::take(&mut backlog.trimmed),
        };
        let Ok(standings) = self.coordinators.request(&backlog.queue, request).await else {
            return;
        };
        let key = |standing: &Standing| (standing.topic, standing.partition);
        let standings = standings.into_iter().map(|it| (key(&it), it));
        let standings: BTreeMap<_, _> = standings.collect();
        for at in &mut backlog.partitions {
            at.standing = *standings.get(&key(&at.standing)).unwrap_or(&at.standing);
        }
    }

    async fn count_delayed(
        &self,
        queue: &GroupName,
        at: &mut QueuePartition,
        end: Offset,
        max_bytes: usize,
    ) {
        let Some(topic) = self.node.find_topic(&at.topic) else {
            return;
        };
        let (standing, mut only) = (at.standing, None);
        if has_gaps(&standing) {
            let request = FindUnseen(queue.clone(), standing.topic, standing.partition);
            only = self
                .coordinators
                .request(queue, request)
                .await
                .ok()
                .flatten();
        }
        let from = only.as_ref().map_or(standing.seen, |_| standing.done);
        let key = PartitionKey {
            topic: standing.topic,
            partition: standing.partition,
        };
        let request = CountScheduled {
            key,
            offsets: from..end,
            max_bytes,
            queue: Some(queue.clone()),
            only,
        };
        let request = &request;
        // The leader counts, so that no records cross the network or count as read.
        let counted = self.node.at_leader(
            &topic,
            at.standing.partition,
            |key| CountScheduled {
                key,
                ..request.clone()
            },
            &[],
            |handle| async move {
                let mut memory = self.reader.budget.reserve(STRETCH_BYTES).await;
                let count = memory.run(self.scheduled(&handle, request.clone())).await;
                Ok((count, Bytes::new()))
            },
        );
        let (scheduled, compacted) = match counted.await {
            Ok((Counted::Scheduled(scheduled), _)) => (scheduled, 0),
            Ok((
                Counted::WithGaps {
                    scheduled,
                    compacted,
                },
                _,
            )) => (scheduled, compacted),
            Err(_) => return,
        };
        let counts = &mut at.standing.counts;
        counts.delayed += scheduled;
        counts.finished_ahead += compacted;
        counts.unseen = counts.unseen.saturating_sub(scheduled + compacted);
    }

    /// Counts the records that are not due yet, and the offsets without a record for `queue`. It stops at records that cannot
    /// be read.
    async fn scheduled(&self, handle: &PartitionHandle, ask: CountScheduled) -> Counted {
        let (now, partitions) = (self.node.now(), (SCAN_BYTES / ask.max_bytes.max(1)).max(1));
        let allowance = Allowance {
            bytes: ask.max_bytes.min(SCAN_BYTES),
            partitions,
            deadline: Instant::now() + tuning::deadline(SUMMARY_TIME) / partitions as u32,
        };
        let selection = Selection {
            queue: ask.queue,
            only: ask.only.unwrap_or_else(|| vec![0].into()),
            end: ask.offsets.end.0,
            is_compacted: self.node.view().cleanup_of(ask.key.topic).compacts(),
            now,
        };
        let counted = self
            .due_summaries
            .count(handle, ask.offsets.start.0, selection, allowance);
        match counted.await {
            (scheduled, 0) => Counted::Scheduled(scheduled),
            (scheduled, compacted) => Counted::WithGaps {
                scheduled,
                compacted,
            },
        }
    }

    /// Serves [`CountScheduled`].
    pub(crate) async fn serve_count_scheduled(
        &self,
        ask: CountScheduled,
    ) -> <CountScheduled as Ask>::Answer {
        let (_, handle) = self.node.led_partition(ask.key)?;
        let mut memory = self.reader.budget.reserve(STRETCH_BYTES).await;
        Ok(memory.run(self.scheduled(&handle, ask)).await)
    }
}

/// Whether some messages before `seen` are unseen too, as they are before one that was cancelled.
fn has_gaps(standing: &Standing) -> bool {
    standing.done.0 + standing.counts.known() < standing.seen.0
}

async fn run_until(deadline: Instant, work: Vec<impl Future<Output = ()>>) {
    let all = stream::iter(work).buffer_unordered(AT_ONCE).count();
    let _ = tokio::time::timeout_at(deadline, all).await;
}
