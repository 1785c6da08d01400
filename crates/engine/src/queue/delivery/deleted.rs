//! Finishes the messages that were deleted before any consumer had read them.

use crate::queue::{Change, Moment, Position, Queue, Ranges, Step};

impl Queue {
    /// Expires the unread messages below these log starts, as the next acquire would. Because the step is stored, no
    /// later coordinator counts them again.
    pub fn expire_unread(&mut self, log_starts: &[Position], now: u64) -> Vec<Change> {
        let moves = Vec::from_iter(log_starts.iter().filter_map(|at| {
            let (slot, mut deleted) = (self.slot(at.topic, at.partition)?, Ranges::default());
            for offsets in self.share(slot)?.unseen.within(0..at.offset.0) {
                deleted.insert(offsets);
            }
            (deleted.first().is_some()).then(|| (slot, vec![(Step::Expired, deleted)]))
        }));
        if moves.is_empty() {
            return Vec::new();
        }
        self.move_all(&moves, Moment(now));
        vec![Change::Moved(moves)]
    }
}
