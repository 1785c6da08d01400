//! What heartbeats show of this node's metadata: whether it is current, behind, or cut off (PROTOCOL N11).
#![allow(missing_docs, reason = "exported only to our other crates")]

use pilgrimage_core::tuning;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// For so long after a heartbeat, metadata that was current then counts as current.
const CURRENT_FOR: Duration = Duration::from_millis(600);
/// How long a node may take to apply what it knows to be committed.
const MAX_LAG: Duration = Duration::from_secs(2);
/// How long a node stays ready without a controller, or without current metadata.
const READY_FOR: Duration = Duration::from_secs(10);
/// Unapplied positions that are remembered.
const TARGETS: usize = 64;

/// Pure: the times of heartbeats go in.
#[derive(Debug)]
struct History {
    /// When a controller last responded.
    reached: Instant,
    /// When the metadata was last known to be complete.
    current: Instant,
    /// When the node last saw itself as live.
    live: Instant,
    /// How many commands the controller had applied when, as far as this node has not applied them yet.
    targets: VecDeque<(Instant, u64)>,
}

impl History {
    fn new(now: Instant) -> Self {
        Self {
            reached: now,
            current: now,
            live: now,
            targets: VecDeque::new(),
        }
    }

    fn reached(&mut self, sent: Instant, committed: u64) {
        self.reached = sent;
        if self.targets.len() == TARGETS {
            self.targets.pop_back();
        }
        self.targets.push_back((sent, committed));
    }

    fn applied(&mut self, applied: u64) {
        while let Some((sent, _)) = self.targets.pop_front_if(|(_, target)| *target <= applied) {
            self.current = sent;
        }
    }

    fn is_behind_for(&self, duration: Duration, now: Instant) -> bool {
        let first = self.targets.front();
        first.is_some_and(|(sent, _)| *sent + duration <= now)
    }

    fn problem(&self, now: Instant) -> Option<&'static str> {
        if self.reached + tuning::deadline(READY_FOR) <= now {
            Some("the node has not reached a controller for 10 s")
        } else if self.is_behind_for(tuning::deadline(READY_FOR), now) {
            Some(
                "the node's metadata has been behind the controller's for 10 s: check that other nodes reach its peer port",
            )
        } else if self.live + tuning::deadline(READY_FOR) <= now {
            Some("the node has been fenced for 10 s: check that other nodes reach its peer port")
        } else {
            None
        }
    }
}

/// The heartbeat task is its only writer.
#[derive(Debug)]
pub struct Contact {
    history: Mutex<History>,
    /// Kept outside the lock, since every authenticated request reads it.
    is_behind: AtomicBool,
    is_abandoned: AtomicBool,
}

impl Contact {
    pub(super) fn new() -> Self {
        Self {
            history: Mutex::new(History::new(Instant::now())),
            is_behind: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A controller with a quorum has responded to a request of time `sent`; it had applied `committed` commands.
    pub(crate) fn reached(&self, sent: Instant, committed: u64) {
        self.history().reached(sent, committed);
    }

    /// Takes in the state of this node's metadata. `applied` is none if it has diverged.
    pub(crate) fn look(&self, applied: Option<u64>, is_live: bool) {
        let (mut history, now) = (self.history(), Instant::now());
        applied.into_iter().for_each(|it| history.applied(it));
        if is_live {
            history.live = now;
        }
        let is_behind = applied.is_none() || history.is_behind_for(tuning::deadline(MAX_LAG), now);
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// Whether the metadata was complete a moment ago.
    pub fn is_current(&self) -> bool {
        self.history().current.elapsed() < CURRENT_FOR
    }

    /// Whether the metadata was complete so recently that a read index may only be slow.
    pub(super) fn is_recent(&self) -> bool {
        self.history().current.elapsed() < MAX_LAG
    }

    /// Whether the node knows that it lacks committed metadata.
    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Why the node is not ready, if it has been out of contact for long. Names no node and no topic.
    pub fn problem(&self) -> Option<&'static str> {
        if self.is_abandoned() {
            return Some("the node's disk hangs, and the cluster continues without it");
        }
        self.history().problem(Instant::now())
    }

    /// Whether the node's disk hangs and its peers hold it out, so that its metadata names the wrong leaders (E10).
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    pub(crate) fn set_abandoned(&self, is_abandoned: bool) {
        self.is_abandoned.store(is_abandoned, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_current_as_of_the_last_heartbeat_whose_position_it_has_reached() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut history = History::new(start);
        for (sent, committed) in [(1, 5), (2, 5), (3, 8)] {
            history.reached(at(sent), committed);
        }
        history.applied(4);
        assert_eq!(
            (history.current, history.is_behind_for(MAX_LAG, at(3))),
            (start, true)
        );
        history.applied(7);
        assert_eq!(
            (history.current, history.is_behind_for(MAX_LAG, at(4))),
            (at(2), false)
        );
        assert!(history.is_behind_for(MAX_LAG, at(5)));
    }

    #[test]
    fn ten_seconds_without_a_controller_or_behind_it_or_fenced_are_a_problem() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let says = |history: &History, seconds, words| {
            history
                .problem(at(seconds))
                .is_some_and(|problem| problem.contains(words))
        };
        let mut history = History::new(start);
        assert_eq!(history.problem(at(9)), None);
        assert!(says(&history, 10, "not reached a controller"));
        for second in 0..=100 {
            history.reached(at(second), second + 1);
        }
        assert!(says(&history, 100, "behind"));
        history.applied(101);
        assert!(says(&history, 100, "fenced"));
        history.live = at(100);
        assert_eq!(history.problem(at(100)), None);
    }
}
