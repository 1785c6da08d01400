//! What a worker learns about the earlier deliveries of a job (PROTOCOL Q40).

use serde::{Deserialize, Serialize};

use crate::queue::{Lapse, Queue, Token};

/// One killed worker is ordinary, and its jobs must not then run one by one.
const SUSPECT_LAPSES: u32 = 2;

/// The marks of one delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// The delivery.
    pub token: Token,
    /// The earlier deliveries that a worker has reported as failed. An expired lock may be a neighbour's fault.
    pub failures: u32,
    /// Whether the job is dead if this delivery fails.
    pub is_last: bool,
    /// Whether the job may be the one that kills its workers, so that it should run alone.
    pub is_suspect: bool,
}

impl Queue {
    /// The marks of a delivery that has just begun. None if it has none.
    pub fn marks_of(&self, token: Token) -> Option<Marks> {
        let entry = self.share(token.slot)?.entry(token.offset)?;
        let earlier = entry.counted().saturating_sub(1);
        let lapses = self.agenda.errors.lapses_of(token.message());
        let is_last = self.is_last_attempt(token);
        // The last error outlasts the snoozes with which workers give suspects back.
        let error = self.agenda.errors.get(token.message());
        let has_lapsed = [Lapse::Lock, Lapse::Timeout]
            .iter()
            .any(|it| error == Some(it.error()));
        (0 < earlier || is_last).then_some(Marks {
            token,
            failures: earlier.saturating_sub(lapses),
            is_last,
            is_suspect: has_lapsed && (SUSPECT_LAPSES <= lapses || is_last),
        })
    }
}
