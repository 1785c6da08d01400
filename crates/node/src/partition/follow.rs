//! A follower's part of the task: one fetch at a time, to which the leader may send several responses.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use super::handle::{PartitionHandle, Request};
use super::job::Job;
use pilgrimage_core::replication::pipeline::{Link, RESPONSES};
use pilgrimage_core::replication::{
    EpochCache, Fetch, FetchAnswer, Follower, Step, TruncationRefused,
};
use pilgrimage_core::types::{NodeId, Offset};
use pilgrimage_storage::{Horizon, ReplicaBatches};

/// Where requests to each node go. They outlive what a partition does: the streams between nodes
/// tell of themselves once, also to one that leads at that moment. There may be several to one node
/// for a moment, and which of them stays is not always the one that came last.
pub(super) type Upstreams = BTreeMap<NodeId, Vec<mpsc::UnboundedSender<Request>>>;

/// A leader's answer.
pub(crate) struct Heard {
    pub(crate) request: Fetch,
    pub(crate) answer: FetchAnswer,
    pub(crate) batches: ReplicaBatches,
    /// How far the leader's log is compacted.
    pub(crate) horizon: Horizon,
    pub(crate) link: Link,
    /// What the batches take of the memory for all that is copied.
    pub(crate) room: Option<OwnedSemaphorePermit>,
}

impl Heard {
    /// Whether it has nothing but batches that can be appended together with others.
    fn is_plain(&self) -> bool {
        let batches = &self.batches;
        matches!(self.answer, FetchAnswer::Ok { .. })
            && self.horizon == Horizon::default()
            && !batches.begins_chain
            && batches.gap.is_none()
            && batches.producers.is_empty()
    }
}

pub(super) struct Follow {
    pub(super) core: Follower,
    /// The fetch to which a response is still to come.
    asked: Option<Fetch>,
    /// Whether the leader has continued its response to the last fetch (F7).
    is_pipelined: bool,
    /// Responses that wait for the log to come back from a job, oldest first.
    heard: VecDeque<Heard>,
    retry_at: Option<Instant>,
    /// A job is about to move the log's end: a question put now would be about the old one.
    moving: bool,
    /// How often in a row what comes next could not be had, or not be kept.
    failures: u32,
    /// The last wait for a leader that did not know of this epoch.
    backoff: Duration,
}

/// How long a follower waits before it asks a leader again that could not answer.
const RETRY: Duration = Duration::from_millis(50);
const FIRST_RETRY: Duration = Duration::from_millis(1);
/// Failures in a row after which it waits longer each time (F6): what is damaged on the leader's
/// disk is not sound when it is asked for again, but when the leader has mended it.
const PATIENCE: u32 = 3;
/// How often the wait doubles.
const DOUBLINGS: u32 = 5;

/// A write takes no further response once it has so many bytes.
const MERGED_BYTES: usize = 1024 * 1024;
/// The most responses that wait. The leader's window does not count those without records.
const WAITING_RESPONSES: usize = 2 * RESPONSES;

/// What an answer asks of the log.
pub(super) enum Next {
    Nothing,
    Run(Box<Job>),
    Stop(TruncationRefused),
}

impl Follow {
    pub(super) fn new(core: Follower) -> Self {
        Self {
            core,
            asked: None,
            is_pipelined: false,
            heard: VecDeque::new(),
            retry_at: None,
            moving: false,
            failures: 0,
            backoff: Duration::ZERO,
        }
    }

    /// The log's end has moved, or will not: what comes next may be asked for.
    pub(super) fn settled(&mut self) {
        self.moving = false;
    }

    /// The way to a node has changed: what was asked over the old one is not answered.
    pub(super) fn way_changed(&mut self, to: NodeId) {
        if self.core.record().leader == Some(to) {
            self.leave_pipeline();
            self.asked = None;
        }
    }

    /// Discards the responses that wait or are in flight, because they no longer continue the log. The next fetch
    /// starts over from its end.
    pub(super) fn leave_pipeline(&mut self) {
        if std::mem::take(&mut self.is_pipelined) {
            self.core.abandon_fetches();
            self.asked = None;
            self.heard = VecDeque::new();
        }
    }

    /// The storage has failed: what waits for it gives its memory back to the other partitions.
    pub(super) fn discard_responses(&mut self) {
        self.leave_pipeline();
        self.heard.clear();
    }

    /// Asks for what comes next, unless a question is open.
    pub(super) fn ask(&mut self, own: &PartitionHandle, epochs: &EpochCache, ways: &Upstreams) {
        if self.may_ask() {
            self.is_pipelined = false;
            self.asked = self.send(own, epochs, ways, true);
        }
    }

    pub(super) fn may_ask(&self) -> bool {
        self.asked.is_none() && self.heard.is_empty() && !self.moving && self.retry_at.is_none()
    }

    /// Tells the leader what has become durable (F4).
    pub(super) fn tell_durable(
        &self,
        own: &PartitionHandle,
        epochs: &EpochCache,
        ways: &Upstreams,
    ) {
        self.send(own, epochs, ways, false);
    }

    fn send(
        &self,
        own: &PartitionHandle,
        epochs: &EpochCache,
        ways: &Upstreams,
        wants: bool,
    ) -> Option<Fetch> {
        let log_start = own.reader().log_start();
        let (leader, fetch) = self.core.request(epochs.last_epoch(), log_start)?;
        let request = Request {
            from: own.clone(),
            fetch,
            wants,
        };
        let sent = ways.get(&leader)?.last()?.send(request);
        sent.is_ok().then_some(fetch)
    }

    /// The view changed: an open question was put to another reign.
    pub(super) fn reign_changed(&mut self) {
        self.asked = None;
        self.is_pipelined = false;
        self.heard.clear();
        self.retry_at = None;
        self.failures = 0;
        self.backoff = Duration::ZERO;
    }

    pub(super) fn heard(&mut self, heard: Heard) {
        let Some(asked) = self.asked else { return };
        let (request, link) = (heard.request, heard.link);
        let is_awaited = match link.is_ahead {
            true => (asked.leader_epoch, asked.round) == (request.leader_epoch, request.round),
            false => asked == request,
        };
        if !is_awaited {
            return;
        }
        self.is_pipelined |= link.is_ahead || link.continues;
        self.asked = link.continues.then_some(asked);
        self.heard.push_back(heard);
        if WAITING_RESPONSES < self.heard.len() {
            self.leave_pipeline();
        }
    }

    /// What the responses that wait ask of the log, which must be at hand.
    pub(super) fn next(&mut self, own: &PartitionHandle, epochs: &EpochCache) -> Next {
        while let Some(heard) = self.take_merged() {
            match self.apply(heard, own, epochs) {
                Next::Nothing => {}
                next => return next,
            }
        }
        Next::Nothing
    }

    /// The oldest response, with the batches of those that continue it, so that they share a flush.
    fn take_merged(&mut self) -> Option<Heard> {
        let mut merged = self.heard.pop_front()?;
        let (mut later, mut bytes) = (Vec::new(), merged.batches.batches.len());
        while let Some(next) = self.heard.front()
            && bytes < MERGED_BYTES
            && merged.is_plain()
            && next.is_plain()
            && next.link.is_ahead
            && let Some(next) = self.heard.pop_front()
        {
            // The log refuses all of them unless each batch follows the one before.
            bytes += next.batches.batches.len();
            later.push(next.batches.batches);
            merged.answer = next.answer;
            match (&mut merged.room, next.room) {
                (Some(room), Some(more)) => room.merge(more),
                (room @ None, more) => *room = more,
                (Some(_), None) => {}
            }
        }
        if merged.batches.batches.len() < bytes {
            later.insert(0, merged.batches.batches);
            merged.batches.batches = later.concat().into();
        }
        if self.heard.is_empty() {
            // Thousands of idle partitions keep no buffer.
            self.heard = VecDeque::new();
        }
        Some(merged)
    }

    fn apply(&mut self, heard: Heard, own: &PartitionHandle, epochs: &EpochCache) -> Next {
        let Heard {
            request,
            answer,
            batches,
            horizon,
            link,
            room,
        } = heard;
        let reader = own.reader();
        let end = reader.log_end();
        let end_of = |epoch| epochs.end_offset_for_epoch(epoch, end);
        let step = match link.is_ahead {
            true => self.core.continued(&request, &answer),
            false => self
                .core
                .answered(&request, &answer, reader.replica_start(), end_of),
        };
        if step != Step::Append {
            self.leave_pipeline();
        }
        let next = match (step, answer) {
            (Step::Append, FetchAnswer::Ok { log_start, .. }) => {
                let is_empty = batches.batches.is_empty() && batches.gap.is_none();
                if is_empty && log_start <= reader.log_start() {
                    return Next::Nothing;
                }
                Next::Run(Box::new(Job::Copy {
                    batches,
                    horizon,
                    log_start,
                    room,
                }))
            }
            (Step::Truncate { to }, _) => Next::Run(Box::new(Job::Truncate { to })),
            (Step::Restart { start }, _) => Next::Run(Box::new(Job::Restart {
                start,
                producers: batches.producers,
            })),
            (Step::Stop(refused), _) => Next::Stop(refused),
            (Step::Wait, FetchAnswer::Unreadable) => {
                self.retry();
                Next::Nothing
            }
            (Step::Append | Step::Wait, _) => {
                // The leader usually learns of its epoch within a moment of this follower.
                self.backoff = (2 * self.backoff).clamp(FIRST_RETRY, RETRY);
                self.retry_at = Some(Instant::now() + self.backoff);
                Next::Nothing
            }
        };
        self.moving = matches!(next, Next::Run(_));
        next
    }

    /// Something went wrong with the log or the batches: ask again, a little later.
    pub(super) fn retry(&mut self) {
        self.leave_pipeline();
        self.failures += 1;
        let doublings = self.failures.saturating_sub(PATIENCE).min(DOUBLINGS);
        self.retry_at = Some(Instant::now() + RETRY * (1 << doublings));
    }

    /// What came is in the log.
    pub(super) fn copied(&mut self) {
        self.failures = 0;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn woken(&mut self) {
        if self.retry_at.is_some_and(|at| at <= Instant::now()) {
            self.retry_at = None;
        }
    }

    /// The high watermark as this follower knows it.
    pub(super) fn high_watermark(&self) -> Offset {
        self.core.log().high_watermark
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::replication::LogPosition;
    use pilgrimage_core::types::{Incarnation, PartitionRecord};

    #[test]
    fn f6_what_cannot_be_had_is_asked_for_less_and_less_often() {
        let record = PartitionRecord::default();
        let position = LogPosition::default();
        let core = Follower::new(NodeId(1), Incarnation(1), record, position);
        let mut follow = Follow::new(core);
        let mut pauses = Vec::new();
        for _ in 0..10 {
            let now = Instant::now();
            follow.retry();
            let pause = follow.wake_at().unwrap().duration_since(now);
            pauses.push(pause.as_millis() / 50);
        }
        assert_eq!(pauses, [1, 1, 1, 2, 4, 8, 16, 32, 32, 32]);
        follow.copied();
        follow.retry();
        assert!(follow.wake_at().unwrap() < Instant::now() + 2 * RETRY);
    }
}
