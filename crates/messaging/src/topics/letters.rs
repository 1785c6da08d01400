//! Keeps a topic's records until the queues that gave them up have copied them (PROTOCOL Q14).

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::Topics;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{Extent, Uncopied, UncopiedLetters};
use pilgrimage_node::coordinator::Context;
use pilgrimage_node::node::TopicError;

/// The longest wait for letters to be copied, and for the next one of them.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Paces the attempts at a change that waits for letters.
pub(crate) struct CopyWait {
    began: Instant,
    progressed: Instant,
    /// The last refusal, which names the number of letters and so changes with any progress.
    refusal: String,
}

impl CopyWait {
    pub(crate) fn new() -> Self {
        let began = Instant::now();
        Self {
            began,
            progressed: began,
            refusal: String::new(),
        }
    }

    /// Waits for the next attempt. False once the wait has timed out.
    pub(crate) async fn retries(&mut self, refusal: &UncopiedLetters) -> bool {
        if self.refusal != refusal.why {
            (self.refusal, self.progressed) = (refusal.why.clone(), Instant::now());
        }
        sleep(POLL_INTERVAL).await;
        self.began.elapsed() < COPY_TIMEOUT && self.progressed.elapsed() < STALL_TIMEOUT
    }
}

/// Runs the queue's `drain` at the coordinator.
pub(crate) fn drain(context: &mut Context<'_>, name: &GroupName, extents: &[Extent]) -> Uncopied {
    let (now, wall) = (context.now, context.wall);
    let Some(queue) = context.queue(name).filter(|_| !extents.is_empty()) else {
        return Uncopied::default();
    };
    let is_first = !queue.defers_deaths(now);
    let (uncopied, changes) = queue.drain(extents, now, wall);
    if !changes.is_empty() || (is_first && uncopied.count != 0) {
        context.notify();
    }
    context.write_queue(name.clone(), changes);
    uncopied
}

/// Lists a topic's queues, each with its uncopied letters in the extent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindUncopied {
    topic: TopicId,
    extent: Extent,
    /// Whether the records are about to be deleted.
    drains: bool,
}

coordinator_request!(
    FindUncopied,
    "/queue/uncopied",
    Vec<(GroupName, Uncopied)>,
    |asked, context| {
        let (extents, mut found) = ([asked.extent], Vec::new());
        for (name, queue) in context.queues() {
            if queue.followed().any(|(id, _)| id == asked.topic) {
                found.push((name.clone(), queue.uncopied(&extents)));
            }
        }
        if asked.drains {
            for (name, uncopied) in &mut found {
                *uncopied = drain(context, name, &extents);
            }
        }
        Ok(found)
    }
);

/// Tells a queue which offsets the partitions of a topic hold.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReportBounds(GroupName, TopicId, Vec<(Partition, Range<Offset>)>);

coordinator_request!(ReportBounds, "/queue/bounds", (), |asked, context| {
    let now = context.now;
    if let Some(queue) = context.queue(&asked.0) {
        let changes = queue.learn_bounds(asked.1, &asked.2, now);
        context.write_queue(asked.0, changes);
    }
    Ok(())
});

impl Topics {
    /// The responses that arrive in time.
    async fn find_uncopied(&self, request: FindUncopied) -> Vec<(GroupName, Uncopied)> {
        if !self.coordinators.has_groups() {
            return Vec::new();
        }
        let Ok(groups) = self.coordinators.groups_topic().await else {
            return Vec::new();
        };
        let mut requests = Vec::new();
        for at in (0..groups.entry.settings.partitions).map(Partition) {
            let response = self.coordinators.request_at(&groups, at, request.clone());
            requests.push(timeout(STALL_TIMEOUT, response));
        }
        let responses = join_all(requests).await;
        let found = responses.into_iter().flatten().flatten().flatten();
        found.collect()
    }

    /// Waits until no queue has an uncopied letter in the extent. A coordinator that is down cannot prevent a
    /// deletion, which may be what frees its disk. Returns the refusals of the queues that did not finish in time.
    pub(super) async fn await_letters(
        &self,
        topic: TopicId,
        extent: Extent,
    ) -> Vec<(GroupName, UncopiedLetters)> {
        let request = FindUncopied {
            topic,
            extent,
            drains: true,
        };
        let mut wait = CopyWait::new();
        loop {
            let queues = self.find_uncopied(request.clone()).await;
            let refusals = queues.into_iter().filter_map(|(name, uncopied)| {
                let refusal = uncopied.check(&name).err()?;
                Some((name, refusal))
            });
            let refusals = Vec::from_iter(refusals);
            match refusals.first() {
                Some((_, refusal)) if wait.retries(refusal).await => {}
                _ => return refusals,
            }
        }
    }

    /// Has the queues of a topic count what they will lose with it, and copy their letters unless it is forced.
    #[boxed]
    pub(super) async fn release_queues(
        &self,
        name: &TopicName,
        topic: TopicId,
        force: bool,
    ) -> Result<(), TopicError> {
        let request = FindUncopied {
            topic,
            extent: Extent::Topic(topic),
            drains: false,
        };
        let queues = self.find_uncopied(request).await;
        let queues = Vec::from_iter(queues.into_iter().map(|(name, _)| name));
        if queues.is_empty() {
            return Ok(());
        }
        self.report_bounds(name, &queues).await;
        if force {
            return Ok(());
        }
        let refusals = self.await_letters(topic, Extent::Topic(topic)).await;
        let first = refusals.into_iter().next();
        first.map_or(Ok(()), |(_, refusal)| Err(refusal.into()))
    }

    /// Tells queues how many of a topic's messages they have not seen. A failure only makes their counts inexact.
    #[boxed]
    pub(crate) async fn report_bounds(&self, name: &TopicName, queues: &[GroupName]) {
        let (Some(topic), Ok(partitions)) =
            (self.node.find_topic(name), self.partitions(name).await)
        else {
            return;
        };
        let mut bounds = Vec::new();
        // A partition without a leader is listed as empty.
        for at in partitions {
            if at.high_watermark != Offset::ZERO {
                bounds.push((at.partition, at.log_start..at.high_watermark));
            }
        }
        let mut reports = Vec::new();
        for queue in queues {
            let report = ReportBounds(queue.clone(), topic.entry.id, bounds.clone());
            reports.push(self.coordinators.request(queue, report));
        }
        let _ = timeout(STALL_TIMEOUT, join_all(reports)).await;
    }
}
