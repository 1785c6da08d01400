//! Ends a delivery at its deadline, however often its lock is renewed (PROTOCOL Q37).

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::Stage;
use crate::queue::{Action, Change, Moment, Queue, Step, Token};

/// Why a delivery has ended without a word from its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lapse {
    /// Its lock was not renewed in time.
    Lock,
    /// It has reached its deadline.
    Timeout,
}

impl Lapse {
    /// The job's last error.
    pub(crate) fn error(self) -> &'static str {
        match self {
            Self::Lock => "the lock expired before its worker acknowledged the job",
            Self::Timeout => "the job exceeded its timeout, and its worker did not respond",
        }
    }
}

/// Why a worker has lost its job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    /// The job was cancelled.
    Cancelled,
    /// The delivery has reached its deadline.
    TimedOut,
}

impl Stage {
    /// A lock of `lock_ms` from now, for a delivery that began at `since`.
    pub(crate) fn leased(
        lock_ms: u32,
        timeout_ms: Option<NonZeroU32>,
        since: Moment,
        now: Moment,
    ) -> Self {
        let deadline = timeout_ms.map_or(Moment::NEVER, |it| since + u64::from(it.get()));
        Self::Leased {
            lock_ms,
            timeout_ms,
            until: deadline.min(now + u64::from(lock_ms)),
            since,
        }
    }

    /// The fold of [`Step::Renewed`].
    pub(crate) fn renewed(self, lock_ms: u32, now: Moment) -> Self {
        match self {
            Self::Leased {
                timeout_ms, since, ..
            } => Self::leased(lock_ms, timeout_ms, since, now),
            _ => Self::leased(lock_ms, None, now, now),
        }
    }

    /// The fold of [`Step::Limited`]. It never lengthens the lock, because that may need a free slot.
    pub(crate) fn set_timeout(&mut self, new: NonZeroU32) {
        if let Self::Leased {
            timeout_ms,
            until,
            since,
            ..
        } = self
        {
            *timeout_ms = Some(new);
            *until = (*until).min(*since + u64::from(new.get()));
        }
    }

    /// Whether its deadline has come by then.
    pub(crate) fn is_timed_out(self, at: Moment) -> bool {
        matches!(self, Self::Leased { timeout_ms: Some(ms), since, .. } if since + u64::from(ms.get()) <= at)
    }

    /// None unless it is a lock that has ended.
    pub(crate) fn lapse(self, now: Moment) -> Option<Lapse> {
        let until = self.locked_until().filter(|it| *it <= now)?;
        Some(match self.is_timed_out(until) {
            true => Lapse::Timeout,
            false => Lapse::Lock,
        })
    }
}

impl Queue {
    /// Lets each delivery end so many milliseconds from now. It ignores the tokens that are lost.
    pub fn set_timeouts(
        &mut self,
        timeouts: impl IntoIterator<Item = (Token, NonZeroU32)>,
        now: u64,
    ) -> Option<Change> {
        let (mut draft, now) = (Draft::default(), Moment(now));
        draft.extend(timeouts.into_iter().filter_map(|(token, left)| {
            self.judge(&token, &Action::Accept, self.agenda.wall)
                .ok()??;
            let since = self
                .share(token.slot)?
                .entry(token.offset)?
                .stage
                .leased_since()?;
            let elapsed = u32::try_from(now.since(since)).unwrap_or(u32::MAX);
            Some((token.message(), Step::Limited(left.saturating_add(elapsed))))
        }));
        self.take(&mut draft, now)
    }

    pub(crate) fn is_timed_out(&self, token: &Token, now: Moment) -> bool {
        let entry = self.share(token.slot).and_then(|it| it.entry(token.offset));
        entry.is_some_and(|it| it.attempt == token.attempt && it.stage.is_timed_out(now))
    }

    /// Why a token is lost. None for any other cause, and once a job that has timed out runs again.
    pub fn loss_of(&self, token: Token, now: u64) -> Option<Loss> {
        let share = self.share(token.slot)?;
        if share.cancelled.offsets.contains(token.offset) {
            return Some(Loss::Cancelled);
        }
        let has_died_of_it = self.times_of(share, token.offset).lapse == Some(Lapse::Timeout);
        (has_died_of_it || self.is_timed_out(&token, Moment(now))).then_some(Loss::TimedOut)
    }
}
