//! What a new coordinator makes of locks and pauses, and what the previous one stores for it (PROTOCOL Q1).
//!
//! Coordinators share no clock, so a new one gives each lock its stored length again, and none is shorter than was
//! promised. To keep that close to the truth, a coordinator stores that a lock or a backoff is over, and now and then
//! how much of a long lock is left.

use pilgrimage_core::types::Timestamp;

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::delivery::transactions::DECIDED_MS;
use crate::queue::state::partition::Stage;
use crate::queue::{Change, Exits, MessageId, Moment, Queue, Step};

/// The milliseconds between two checkpoints. After a takeover they start at the first and double, so that frequent
/// restarts cannot renew a lock for ever.
const FIRST_CHECKPOINT_MS: u64 = 1_000;
const CHECKPOINT_MS: u64 = 60_000;

/// When the rest of each running lock is stored next.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Checkpoint {
    last: Moment,
    interval: u64,
}

impl Default for Checkpoint {
    fn default() -> Self {
        Self {
            last: Moment::ZERO,
            interval: CHECKPOINT_MS,
        }
    }
}

impl Queue {
    /// Takes the queue over from another coordinator, after the fold: locks and backoffs restart with their stored
    /// length. Of pauses that consumers chose, the wall clock tells how much is left.
    pub fn resume(&mut self, now: u64, wall: Timestamp) {
        let now = Moment(now);
        self.agenda.now = now;
        self.agenda.align_clocks(now, wall);
        self.agenda.wanted = now;
        self.agenda.resumed_at = Some(now);
        self.agenda.exits = Exits::default();
        self.agenda.totals = Default::default();
        let due = now + DECIDED_MS;
        self.agenda.undecided = self.prepared.keys().map(|id| (*id, due)).collect();
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            share.live.end = None;
            for entry in share.open.values_mut().chain(share.states.values_mut()) {
                entry.stage.resume(now, wall);
            }
        }
        self.arrange();
        self.resume_rates(wall);
        for slot in self.agenda.parked.clone() {
            if let Some(mut editor) = self.edit(slot) {
                editor.index_states();
                editor.settle();
            }
        }
        self.agenda.checkpoint = Checkpoint {
            last: now,
            interval: match self.agenda.leases.is_empty() {
                true => CHECKPOINT_MS,
                false => FIRST_CHECKPOINT_MS,
            },
        };
    }

    /// When [`store_progress`](Self::store_progress) has something to do.
    pub(crate) fn next_progress(&self) -> Option<Moment> {
        let agenda = &self.agenda;
        if !agenda.lapsed.is_empty() {
            return Some(agenda.now);
        }
        let (last_end, _) = agenda.leases.last()?;
        let Checkpoint { last, interval } = agenda.checkpoint;
        // Locks that end sooner are stored when their message is due again.
        let checkpoint = (agenda.now + interval <= *last_end).then(|| last + interval);
        // But a new coordinator must not give an expired lock its slot back.
        let expiry = agenda
            .leases
            .first()
            .filter(|_| self.fairness.limits_locks());
        checkpoint
            .into_iter()
            .chain(expiry.map(|(until, _)| *until))
            .min()
    }

    /// Stores what time has done to locks and backoffs. This coordinator's own timers stay as they are.
    pub(crate) fn store_progress(&mut self, now: Moment, wall: Timestamp) -> Option<Change> {
        let mut messages = std::mem::take(&mut self.agenda.lapsed);
        let Checkpoint { last, interval } = self.agenda.checkpoint;
        if last + interval <= now {
            let locked = self.agenda.leases.iter();
            messages.extend(locked.map(|(_, id)| *id));
            self.agenda.checkpoint = Checkpoint {
                last: now,
                interval: CHECKPOINT_MS.min(2 * interval),
            };
        }
        let mut draft = Draft::default();
        for id in messages {
            let step = self.shorten(id, interval, wall);
            draft.extend(step.map(|step| (id, step)));
        }
        let moves = draft.moves();
        // The fold of any step also applies a partition's limits, which fall when the queue gets more partitions.
        let without_steps = moves.iter().map(|(slot, _)| (*slot, Vec::new()));
        self.move_all(&without_steps.collect(), now);
        (!moves.is_empty()).then_some(Change::Moved(moves))
    }

    /// Shortens the stored wait of a message if that is over, or if its lock has run for `least` milliseconds. Returns
    /// the step whose fold does the same.
    fn shorten(&mut self, id: MessageId, least: u64, wall: Timestamp) -> Option<Step> {
        let (editor, offset) = (self.edit(id.slot)?, id.offset.0);
        let (now, due) = (
            editor.agenda.now,
            editor.due(editor.share.open.get(&offset)?),
        );
        let stage = &mut editor.share.open.get_mut(&offset)?.stage;
        match stage {
            Stage::Leased { lock_ms, until, .. } if *lock_ms != 0 => {
                let left = until.since(now);
                if left != 0 && u64::from(*lock_ms) < left + least {
                    return None;
                }
                // In whole seconds, so that many locks share a step.
                *lock_ms = left.next_multiple_of(1_000) as u32;
                Some(Step::Renewed(*lock_ms))
            }
            Stage::Released { .. } if due <= now => {
                *stage = Stage::Paused {
                    delay_ms: 0,
                    at: wall,
                    until: due,
                };
                Some(Step::Paused(0, wall))
            }
            _ => None,
        }
    }
}

impl Stage {
    fn resume(&mut self, now: Moment, wall: Timestamp) {
        match self {
            Self::Leased {
                lock_ms,
                timeout_ms,
                ..
            } => *self = Self::leased(*lock_ms, *timeout_ms, now, now),
            Self::Released { since } => *since = now,
            Self::Paused {
                delay_ms,
                at,
                until,
            } => {
                let left = u64::try_from(at.0.saturating_sub(wall.0)).unwrap_or(0);
                *until = now + left.min(*delay_ms);
            }
            Self::Held | Self::Kept { .. } => {}
        }
    }
}
