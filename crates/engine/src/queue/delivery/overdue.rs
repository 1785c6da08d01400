//! As in SQS, a queue can let a message outlive its last lock until the next acquire, so that its slow consumer can
//! still accept it.

use pilgrimage_core::types::Timestamp;

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::Stage;
use crate::queue::state::queue::pop_if;
use crate::queue::{Cause, Change, Queue, Reservation, Slot, Step};

/// How long a message waits for that acquire, in milliseconds. Retention could otherwise delete it without a letter.
const GRACE_MS: u64 = 3_600_000;

impl Queue {
    /// Switches this on, and returns whether it was off. The queue must then be written as a whole.
    pub fn spare_overdue(&mut self) -> bool {
        !std::mem::replace(&mut self.spares_overdue, true)
    }

    /// When a message dies at the latest, if its last lock has expired.
    fn overdue_until(&self, slot: Slot, offset: u64, now: u64) -> Option<u64> {
        let share = self
            .share(slot)
            .filter(|it| !it.replaced.contains(&offset))?;
        let entry = share.open.get(&offset)?;
        let Stage::Leased { until, .. } = entry.stage else {
            return None;
        };
        let is_overdue = until <= now && self.settings.max_deliveries <= entry.attempt;
        is_overdue.then_some(until.saturating_add(GRACE_MS))
    }

    /// Takes the messages that may wait out of the exhausted ones, and puts those back that have waited too long.
    pub(crate) fn sort_overdue(&mut self, now: u64) {
        if !self.spares_overdue {
            return;
        }
        while let Some((_, slot, offset)) = pop_if(&mut self.agenda.overdue, |it| it.0 <= now) {
            if self.overdue_until(slot, offset, now).is_some() {
                self.agenda.exhausted.insert((slot, offset));
            }
        }
        for (slot, offset) in std::mem::take(&mut self.agenda.exhausted) {
            match self.overdue_until(slot, offset, now) {
                Some(until) if now < until => self.agenda.overdue.insert((until, slot, offset)),
                _ => self.agenda.exhausted.insert((slot, offset)),
            };
        }
    }

    /// As [`reserve_runs`](Self::reserve_runs), but the leases count as no delivery. So it takes the place of
    /// [`end_overdue`](Self::end_overdue), and hands out the messages that have no delivery left as well.
    pub fn reserve_uncounted(
        &mut self,
        max: usize,
        now: u64,
        wall: Timestamp,
    ) -> Option<Reservation> {
        self.pass(now, wall);
        self.sort_overdue(now);
        let mut offered = Vec::new();
        while offered.len() < max
            && let Some((until, slot, offset)) = self.agenda.overdue.pop_first()
        {
            if self.overdue_until(slot, offset, now) == Some(until) {
                offered.push((until, slot, offset));
                self.set_ready(slot, offset, true);
            }
        }
        let reservation = self.reserve_runs(max, now, wall);
        // They stay overdue for everybody else.
        for (until, slot, offset) in offered {
            self.agenda.overdue.insert((until, slot, offset));
            self.set_ready(slot, offset, false);
        }
        reservation.inspect(|it| self.count_no_delivery(it))
    }

    fn set_ready(&mut self, slot: Slot, offset: u64, is_ready: bool) {
        if let Some(mut editor) = self.edit(slot) {
            match is_ready {
                true => editor.share.live.ready.insert(offset),
                false => editor.share.live.ready.remove(offset),
            }
            editor.settle();
        }
    }

    /// Lets the messages die that have waited for an acquire.
    pub fn end_overdue(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        if !self.spares_overdue || self.defers_deaths(now) {
            return Vec::new();
        }
        let (mut changes, mut draft) = (Vec::new(), Draft::default());
        // Each death may leave the next message of its key overdue.
        loop {
            changes.extend(self.tick(now, wall));
            for (_, slot, offset) in std::mem::take(&mut self.agenda.overdue) {
                if self.overdue_until(slot, offset, now).is_some() {
                    draft.extend([(slot, Step::Died(Cause::MaxDeliveries), offset)]);
                }
            }
            match self.take(&mut draft, now) {
                Some(deaths) => changes.push(deaths),
                None => return changes,
            }
        }
    }
}
