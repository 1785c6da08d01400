//! Plans the acquires of a worker: how many places each covers, and which endings it carries.

use std::mem::take;
use std::time::{Duration, Instant};

use super::attempt::Unsettled;
use pilgrimage_core::types::limits;

/// Beyond so many waiting acquires, endings gather behind one that does not wait.
const WAITING_MAX: usize = 4;
/// The endings of one acquire. Its body may have twice as much.
const CARRIED_BYTES: usize = 512 * 1024;
/// How long endings go alone after an acquire with some has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(2);

pub(super) struct Acquire {
    pub(super) places: usize,
    pub(super) waits: bool,
    pub(super) endings: Vec<Unsettled>,
}

/// A place is free, or has a running job or a gathered ending, or is covered by an acquire in flight.
pub(super) struct Places {
    total: usize,
    covered: usize,
    gathered: Vec<Unsettled>,
    /// The acquires in flight that wait, and whether there is one that does not.
    waiting: usize,
    is_hurried: bool,
    /// When acquires carry endings again.
    endings_from: Instant,
}

impl Places {
    pub(super) fn new(total: usize, now: Instant) -> Self {
        Self {
            total,
            covered: 0,
            gathered: Vec::new(),
            waiting: 0,
            is_hurried: false,
            endings_from: now,
        }
    }

    pub(super) fn gather(&mut self, ending: Option<Unsettled>) {
        self.gathered.extend(ending);
    }

    /// The endings that no acquire will carry.
    pub(super) fn uncarried(
        &mut self,
        running: usize,
        stops: bool,
        now: Instant,
    ) -> Vec<Unsettled> {
        // A job whose result was refused takes a place again, although its acquire has filled that.
        let is_overfull = self.total < running + self.covered + self.gathered.len();
        if stops || is_overfull || now < self.endings_from {
            return take(&mut self.gathered);
        }
        Vec::new()
    }

    /// The acquire to send now. One without endings is sent only if no other is in flight.
    pub(super) fn plan(&mut self, running: usize) -> Option<Acquire> {
        let waits = self.waiting < WAITING_MAX;
        let is_acquiring = 0 < self.waiting || self.is_hurried;
        if (self.gathered.is_empty() && is_acquiring) || (!waits && self.is_hurried) {
            return None;
        }
        let mut bytes = 0;
        let fitting = self.gathered.iter().take_while(|it| {
            bytes += it.bytes();
            bytes <= CARRIED_BYTES
        });
        let count = fitting.count();
        let taken = running + self.covered + self.gathered.len() - count;
        let places = self.total.saturating_sub(taken);
        let places = places.min(limits::QUEUE_ACQUIRE_MAX);
        if places == 0 {
            return None;
        }
        self.covered += places;
        match waits {
            true => self.waiting += 1,
            false => self.is_hurried = true,
        }
        Some(Acquire {
            places,
            waits,
            endings: self.gathered.drain(..count).collect(),
        })
    }

    pub(super) fn on_response(&mut self, acquire: &Acquire) {
        self.covered -= acquire.places;
        match acquire.waits {
            true => self.waiting -= 1,
            false => self.is_hurried = false,
        }
    }

    /// An acquire with endings has failed.
    pub(super) fn on_failure(&mut self, now: Instant) {
        self.endings_from = now + FAILURE_BACKOFF;
    }
}
