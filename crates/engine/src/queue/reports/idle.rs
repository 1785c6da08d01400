//! Whether a queue has a consumer.

use pilgrimage_core::types::NodeId;

use crate::queue::{Moment, Queue};

/// A consumer that has asked within this many milliseconds is still there.
const POLLED_MS: u64 = 5_000;
/// A metric waits longer before it says that there is no worker, because that pages, and some workers poll rarely.
const ABSENT_MS: u64 = 30_000;
/// How long a refusal counts. A worker retries sooner.
const REFUSED_MS: u64 = 10_000;

impl Queue {
    /// Whether a consumer has asked for messages lately, even if it got none.
    pub fn is_polled(&self, now: u64) -> bool {
        let now = Moment(now);
        now < self.agenda.wanted + POLLED_MS
    }

    /// The same, but the start of this coordinator counts as no request.
    pub(super) fn has_heard_from_worker(&self, now: u64) -> bool {
        self.is_polled(now) && self.expects_worker(now)
    }

    /// Whether a worker's last request is so recent that it may only be between two polls.
    pub(super) fn expects_worker(&self, now: u64) -> bool {
        let wanted = self.agenda.wanted;
        Moment(now) < wanted + ABSENT_MS && wanted != self.agenda.resumed_at.unwrap_or(Moment::ZERO)
    }

    /// Takes in for how many messages the acquires on a node are waiting.
    pub fn note_idle_workers(&mut self, node: NodeId, messages: usize, now: u64) {
        let (now, idle) = (Moment(now), &mut self.agenda.idle_workers);
        idle.retain(|(other, _, at)| *other != node && now < *at + POLLED_MS);
        if messages != 0 {
            idle.push((node, messages, now));
            self.agenda.spare_workers_until = now + POLLED_MS;
        }
    }

    /// Takes in that a node has told one of its workers to retry later.
    pub fn note_refused_worker(&mut self, now: u64) {
        self.agenda.refused_workers_until = Moment(now) + REFUSED_MS;
    }

    pub(super) fn idle_workers(&self, now: Moment) -> u64 {
        let recent = self
            .agenda
            .idle_workers
            .iter()
            .filter(|(.., at)| now < *at + POLLED_MS);
        recent.map(|(_, messages, _)| *messages as u64).sum()
    }

    /// Restarts the time for which it counts as polled. A subscription whose endpoint is unreachable only renews a lock, and acquires nothing.
    pub fn note_consumer(&mut self, now: u64) {
        let now = Moment(now);
        self.agenda.wanted = now;
    }
}
