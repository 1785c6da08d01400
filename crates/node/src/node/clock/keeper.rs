//! The rules by which a node keeps cluster time (PROTOCOL C2, C5, C6, C8). Pure: readings of the clocks go in.
//!
//! Every time is held as an offset from the boot clock, which counts sleep and cannot be set.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::hold::{FAR_MS, Hold, HoldCause, TOLERANCE_MS};
use pilgrimage_core::producer::jumps::Jumps;
use pilgrimage_core::types::{Cutoff, NodeId, Timestamp};

/// Differences up to this are noise: they are followed at once, and hidden by the wall clock.
pub(super) const NOISE_MS: i64 = 1_000;
/// How long a node's reported clock counts.
const FRESH_MS: i64 = 1_500;
/// How long a majority must differ from cluster time. Heartbeats that a pause has delayed expire sooner.
const MAJORITY_DELAY_MS: i64 = 2_000;
/// How long a jump of the only clock must last.
pub(super) const LONE_DELAY_MS: i64 = 300_000;
/// How long a controller without a time waits for a majority, before it guesses.
const GUESS_AFTER_MS: i64 = 5_000;

/// The clocks of a machine at one moment, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) wall: Timestamp,
    pub(super) boot: i64,
    /// Stands still while the machine sleeps.
    pub(super) running: i64,
}

impl Reading {
    fn offset_of(self, time: Timestamp) -> i64 {
        time.0.saturating_sub(self.boot)
    }

    fn time_at(self, offset: i64) -> Timestamp {
        Timestamp(self.boot.saturating_add(offset))
    }
}

/// Cluster time as one node has it. Heartbeats and their responses carry it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedTime {
    pub now: Timestamp,
    /// False for a guess, by which nothing is deleted.
    pub is_agreed: bool,
    pub hold: Option<Hold>,
    #[serde(default, skip_serializing_if = "Jumps::is_empty")]
    pub jumps: Jumps,
}

/// What the node's last process knew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Saved {
    pub(super) time: Timestamp,
    /// Its offset from the boot clock, if the machine has not restarted since.
    pub(super) offset: Option<i64>,
    pub(super) hold: Option<Hold>,
    pub(super) jumps: Jumps,
    pub(super) is_restored: bool,
}

impl Saved {
    /// The hold with which a cluster starts that agrees on `offset`.
    fn hold_at(self, offset: i64, at: Reading) -> Option<Hold> {
        let now = at.time_at(offset);
        let jumped = self.offset.filter(|it| differs(*it, offset, TOLERANCE_MS));
        let (cause, before) = if self.is_restored {
            (HoldCause::Restore, self.time)
        } else if differs(self.time.0, now.0, FAR_MS) {
            (HoldCause::Start, self.time)
        } else if let Some(before) = jumped {
            (HoldCause::Jump, at.time_at(before))
        } else {
            return self.hold;
        };
        Hold::after_move(self.hold, cause, before, now)
    }
}

#[derive(Debug, Default)]
pub(super) struct Keeper {
    /// None until the node has any time.
    offset: Option<i64>,
    is_agreed: bool,
    /// Whether this controller has found no node with a time, so that the whole cluster has started.
    pub(super) has_begun: bool,
    /// With the running time at which its `left_ms` was true.
    hold: Option<(Hold, i64)>,
    /// Unlike the hold, an operator cannot end them.
    jumps: Jumps,
    /// The outer value is none while the node is still opening its logs.
    saved: Option<Option<Saved>>,
    /// On the controller: each node's wall clock, and when it was reported.
    clocks: BTreeMap<NodeId, (i64, i64)>,
    /// An offset on which the clocks agree, and the running time since when they do.
    pending: Option<(i64, i64)>,
    /// The running time of the first heartbeat that found this controller without a time.
    waiting_since: Option<i64>,
}

impl Keeper {
    pub(super) fn load(&mut self, saved: Option<Saved>) {
        self.saved = Some(saved);
        if let Some(saved) = saved.filter(|_| !self.is_agreed) {
            self.jumps = saved.jumps;
        }
    }

    pub(super) fn jumps(&self) -> Jumps {
        self.jumps
    }

    pub(super) fn offset(&self) -> Option<i64> {
        self.offset
    }

    pub(super) fn shared(&self, at: Reading) -> Option<SharedTime> {
        Some(SharedTime {
            now: at.time_at(self.offset?),
            is_agreed: self.is_agreed,
            hold: self.hold(at),
            jumps: self.jumps,
        })
    }

    /// None while there is no agreed time.
    pub(super) fn cutoff(&self, at: Reading) -> Option<Cutoff> {
        let now = smoothed(self.offset.filter(|_| self.is_agreed)?, at.boot, at.wall);
        Some(self.hold(at).map_or(Cutoff::at(now), |it| it.cutoff(now)))
    }

    fn hold(&self, at: Reading) -> Option<Hold> {
        let (hold, as_of) = self.hold?;
        hold.after_running(at.running - as_of)
    }

    pub(super) fn set_hold(&mut self, hold: Option<Hold>, at: Reading) {
        self.hold = hold.map(|hold| (hold, at.running));
    }

    /// Takes over another node's time, which it read between `sent` and `at`. A guess replaces no agreed time.
    pub(super) fn adopt(&mut self, theirs: SharedTime, sent: Reading, at: Reading) {
        if self.is_agreed && !theirs.is_agreed {
            return;
        }
        let (least, most) = (at.offset_of(theirs.now), sent.offset_of(theirs.now));
        let own = self.offset.unwrap_or(at.offset_of(at.wall));
        self.offset = Some(own.min(most).max(least));
        (self.is_agreed, self.pending) = (theirs.is_agreed, None);
        self.set_hold(theirs.hold, at);
        self.jumps = theirs.jumps;
    }

    /// Takes the node's own clock as a guess, unless it has a time.
    pub(super) fn guess_own(&mut self, at: Reading) {
        self.offset.get_or_insert(at.offset_of(at.wall));
    }

    /// A controller of an older version, which distributes no time, finds this node's clock `behind` the median.
    pub(super) fn compare(&mut self, behind: i64, at: Reading) {
        if differs(behind, 0, TOLERANCE_MS) {
            self.pending = None;
        } else if self.is_agreed {
            self.follow(at.offset_of(at.wall), false, at);
        } else {
            (self.offset, self.is_agreed) = (Some(at.offset_of(at.wall)), true);
            self.set_hold(self.saved.flatten().and_then(|saved| saved.hold), at);
        }
    }

    /// On the controller: a node reports its wall clock, and the time that it has.
    pub(super) fn hear(
        &mut self,
        (node, wall): (NodeId, Timestamp),
        theirs: Option<SharedTime>,
        voters: usize,
        at: Reading,
    ) {
        if let Some(theirs) = theirs.filter(|theirs| theirs.is_agreed && !self.is_agreed) {
            self.adopt(theirs, at, at);
        }
        self.clocks.insert(node, (at.offset_of(wall), at.boot));
        self.clocks
            .retain(|_, (_, heard)| at.boot - *heard <= FRESH_MS);
        let mut clocks: Vec<i64> = self.clocks.values().map(|(offset, _)| *offset).collect();
        clocks.sort_unstable();
        let majority = clocks.len().max(voters) / 2 + 1;
        let agreed = median_of_agreeing(&clocks, majority, self.offset);
        match (agreed, self.saved) {
            (Some(agreed), _) if self.is_agreed => self.follow(agreed, majority == 1, at),
            (Some(agreed), Some(saved)) => {
                (self.offset, self.is_agreed, self.has_begun) = (Some(agreed), true, true);
                self.set_hold(saved.and_then(|saved| saved.hold_at(agreed, at)), at);
                // Time that seems to have gone back cannot be downtime.
                let now = at.time_at(agreed);
                if let Some(saved) =
                    saved.filter(|it| TOLERANCE_MS < it.time.0.saturating_sub(now.0))
                {
                    self.jumps.push(saved.time, now);
                }
            }
            (None, Some(saved)) if self.offset.is_none() && majority <= clocks.len() => {
                if GUESS_AFTER_MS <= at.running - *self.waiting_since.get_or_insert(at.running) {
                    let last = saved.map_or(at.wall, |saved| saved.time);
                    self.offset = likeliest(&clocks, at.offset_of(last));
                }
            }
            _ => self.pending = None,
        }
    }

    /// Moves to the offset on which the clocks agree, once they have done so for long enough.
    fn follow(&mut self, agreed: i64, is_lone: bool, at: Reading) {
        let Some(own) = self.offset.filter(|own| differs(*own, agreed, NOISE_MS)) else {
            (self.offset, self.pending) = (Some(agreed), None);
            self.jumps.withdraw();
            return;
        };
        let pending = self.pending.filter(|it| !differs(it.0, agreed, NOISE_MS));
        let since = pending.map_or(at.running, |(_, since)| since);
        let (is_jump, hold) = (differs(own, agreed, TOLERANCE_MS), self.hold(at));
        let is_correction = hold.is_some_and(|hold| corrects(hold, agreed.saturating_sub(own)));
        let delay = match is_lone && is_jump && !is_correction {
            true => LONE_DELAY_MS,
            false => MAJORITY_DELAY_MS,
        };
        let (before, after) = (at.time_at(own), at.time_at(agreed));
        if at.running - since < delay {
            self.pending = Some((agreed, since));
            // A node may come to lead a log with batches from after the jump, before it has jumped itself.
            if is_jump && !is_lone && pending.is_none() {
                self.jumps.announce(before, after);
            }
            return;
        }
        (self.offset, self.pending) = (Some(agreed), None);
        if is_jump {
            self.set_hold(Hold::after_move(hold, HoldCause::Jump, before, after), at);
            self.jumps.push(before, after);
        }
    }
}

/// Cluster time; the wall clock stands in for it while that is near, so that heartbeats add no jitter.
pub(super) fn smoothed(offset: i64, boot: i64, wall: Timestamp) -> Timestamp {
    let counted = boot.saturating_add(offset);
    match differs(counted, wall.0, NOISE_MS) {
        true => Timestamp(counted),
        false => wall,
    }
}

fn differs(a: i64, b: i64, by_more_than: i64) -> bool {
    by_more_than.unsigned_abs() < a.abs_diff(b)
}

/// Whether a jump undoes the move that began the hold, as when a machine starts before its clock is set.
fn corrects(hold: Hold, jump: i64) -> bool {
    let lag_after = hold.lag_ms.saturating_add(jump);
    let returns = FAR_MS < hold.lag_ms && lag_after <= FAR_MS && jump < -TOLERANCE_MS;
    -TOLERANCE_MS <= lag_after && (hold.lag_ms < -TOLERANCE_MS || returns)
}

/// The median of the largest set of sorted clocks that agree, if it has `majority` members. Between the two
/// middle ones of an even number, `own` stays as it is.
fn median_of_agreeing(clocks: &[i64], majority: usize, own: Option<i64>) -> Option<i64> {
    let sets = (0..clocks.len()).map(|first| {
        let rest = &clocks[first..];
        &rest[..rest.partition_point(|clock| !differs(*clock, rest[0], TOLERANCE_MS))]
    });
    let set = sets.max_by_key(|set| set.len());
    let set = set.filter(|set| majority <= set.len())?;
    let (low, high) = (set[(set.len() - 1) / 2], set[set.len() / 2]);
    Some(own.unwrap_or(low).clamp(low, high))
}

/// The clock that is nearest to the saved time, and if possible not before it.
fn likeliest(clocks: &[i64], saved: i64) -> Option<i64> {
    let rank = |clock: &i64| {
        let is_before = clock.saturating_add(TOLERANCE_MS) < saved;
        (is_before, clock.abs_diff(saved))
    };
    clocks.iter().copied().min_by_key(rank)
}
