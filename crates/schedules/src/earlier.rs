//! Keeps the due times that were unwritten when a schedule's timing changed or it was paused.

use serde::{Deserialize, Serialize};

use super::store::Definition;
use super::{Result, ScheduleError};
use crate::timetable::Timing;
use pilgrimage_core::types::{Code, Timestamp};

/// The most earlier timings of a schedule.
const EARLIER_TIMINGS: usize = 32;

/// A timing that applied after `since` and up to `until`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EarlierTiming {
    pub(super) timing: Timing,
    pub(super) since: Timestamp,
    pub(super) until: Timestamp,
}

impl EarlierTiming {
    /// Its first due time after `through`.
    fn first_unwritten(&self, through: Timestamp) -> Option<Timestamp> {
        let next = self.timing.parse().ok()?.after(through.max(self.since));
        next.filter(|time| *time <= self.until)
    }
}

impl Definition {
    /// The earlier timings if the present one ends `now`. The times up to `through` are known to be done.
    pub(super) fn end_timing(
        &self,
        through: Timestamp,
        now: Timestamp,
    ) -> Result<Vec<EarlierTiming>> {
        let mut earlier = self.earlier.clone();
        earlier.extend(self.since.map(|since| EarlierTiming {
            timing: self.timing.clone(),
            since,
            until: now,
        }));
        end_by(&mut earlier, now);
        earlier.retain(|it| it.first_unwritten(through).is_some());
        if EARLIER_TIMINGS < earlier.len() {
            let detail = format!(
                "the schedule has unwritten times from {EARLIER_TIMINGS} earlier timings: let it write them, or \
                 first set missed to skip"
            );
            return Err(ScheduleError::Failed(Code::LimitReached, detail));
        }
        Ok(earlier)
    }
}

/// Cuts off what a clock that was ahead has left in the future.
pub(super) fn end_by(earlier: &mut Vec<EarlierTiming>, now: Timestamp) {
    earlier.retain_mut(|it| {
        it.until = it.until.min(now);
        it.since < it.until
    });
}
