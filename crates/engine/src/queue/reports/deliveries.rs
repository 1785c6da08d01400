//! Tells what has become of single messages, without changing them.

use pilgrimage_core::types::{Partition, Timestamp, TopicId};

use crate::queue::state::partition::Stage;
use crate::queue::{Action, Moment, Queue, Ranges, Token};

impl Queue {
    /// Whether this is a message's latest delivery, and its lock has expired.
    pub fn has_expired(&self, token: &Token, now: u64) -> bool {
        let now = Moment(now);
        let share = self.share(token.slot);
        let entry = share.and_then(|it| it.entry(token.offset));
        entry.is_some_and(|it| {
            it.attempt == token.attempt
                && matches!(it.stage, Stage::Leased { until, .. } if until <= now)
        })
    }

    /// Whether this delivery was accepted, or its message finished so long ago that the queue has forgotten how.
    pub fn was_accepted(&self, token: &Token, wall: Timestamp) -> bool {
        matches!(self.judge(token, &Action::Accept, wall), Ok(None))
    }

    /// Which of these offsets the queue will not deliver again, and whether a consumer has one of the others.
    pub fn finished_among(
        &self,
        (topic, partition): (TopicId, Partition),
        offsets: std::ops::Range<u64>,
        now: u64,
    ) -> (Ranges, bool) {
        let now = Moment(now);
        let (mut finished, mut is_in_flight) = (Ranges::default(), false);
        let share = self.slot(topic, partition).and_then(|it| self.share(it));
        if let Some(share) = share.filter(|_| !offsets.is_empty()) {
            finished.insert(offsets.clone());
            for unseen in share.unseen.within(offsets.clone()) {
                finished.remove(unseen);
            }
            for parked in share.parked.offsets.within(offsets.clone()) {
                finished.remove(parked..parked + 1);
            }
            for (offset, entry) in share.open.range(offsets) {
                finished.remove(*offset..offset + 1);
                is_in_flight |= matches!(entry.stage, Stage::Held)
                    || matches!(entry.stage, Stage::Leased { until, .. } if now < until);
            }
        }
        (finished, is_in_flight)
    }
}
