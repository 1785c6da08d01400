//! What one subscription holds of the node's memory for acquired records.
//!
//! Nobody waits for this memory, because a lock cannot be given back without raising its record's attempt. Instead, a
//! subscription acquires fewer messages as the part fills up, down to a few that its fixed cost covers.

use crate::pending::MESSAGE_BYTES;
use crate::webhook::standing::Standing;
use pilgrimage_core::tuning::threshold;
use pilgrimage_messaging::budget::{Budget, Share};

/// The messages, and the notes about failed records, that a subscription's fixed cost covers.
const FREE_MESSAGES: usize = 16;
const FREE_NOTES: usize = 32;
/// The memory of an entry in one of the runner's maps of failed records.
const NOTE_BYTES: usize = 96;
/// The most cached records that wait for an endpoint which is not taking them.
const STALLED_BYTES: usize = 256 * 1024;

/// How much more a subscription that has `held` may take: it leaves as much as it then has. Endpoints that are not
/// prompt also leave half of the part, so together they never have more.
fn room(standing: Standing, held: usize, free: usize, size: usize) -> usize {
    let spare = match standing {
        Standing::Prompt => free,
        Standing::Doubtful | Standing::Untried | Standing::Hanging => free.saturating_sub(size / 2),
    };
    spare.saturating_sub(held) / 2
}

pub(super) struct Holding {
    budget: Budget,
    messages: Share,
    notes: Share,
    /// The mean memory of the records that were acquired last.
    record_bytes: usize,
}

impl Holding {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            messages: Share::default(),
            notes: Share::default(),
            record_bytes: 0,
        }
    }

    /// Takes further memory from this handle of the budget, which may be that of another owner.
    pub(super) fn charge_to(&mut self, budget: Budget) {
        self.budget = budget;
    }

    fn room(&self, standing: Standing, held: usize) -> usize {
        room(standing, held, self.budget.free(), self.budget.size())
    }

    /// Charges up to `wanted` messages besides those that are `held`, and returns how many.
    pub(super) fn reserve(&mut self, standing: Standing, held: usize, wanted: usize) -> usize {
        let free = FREE_MESSAGES.saturating_sub(held).min(wanted);
        if free == wanted {
            return free;
        }
        // A prompt endpoint is about to get the records, which should not have to be read twice.
        let each = match standing {
            Standing::Prompt => MESSAGE_BYTES + self.record_bytes,
            Standing::Doubtful | Standing::Untried | Standing::Hanging => MESSAGE_BYTES,
        };
        let count = wanted.min(free + self.room(standing, held * each) / each);
        let bytes = (held + count).saturating_sub(FREE_MESSAGES) * MESSAGE_BYTES;
        (self.budget.cover(&mut self.messages, bytes)).map_or(free, |()| count)
    }

    /// Gives back all but what so many messages and notes take.
    pub(super) fn shrink(&mut self, messages: usize, notes: usize) {
        self.messages
            .shrink(messages.saturating_sub(FREE_MESSAGES) * MESSAGE_BYTES);
        self.notes
            .shrink(notes.saturating_sub(FREE_NOTES) * NOTE_BYTES);
    }

    /// Charges so many notes in all, if there is room for them.
    pub(super) fn cover_notes(&mut self, notes: usize) -> bool {
        let (bytes, held) = (
            notes.saturating_sub(FREE_NOTES) * NOTE_BYTES,
            self.notes.bytes(),
        );
        bytes <= held + self.room(Standing::Doubtful, held)
            && self.budget.cover(&mut self.notes, bytes).is_ok()
    }

    /// Notes that so many records with this memory were acquired.
    pub(super) fn observe(&mut self, records: usize, memory: usize) {
        self.record_bytes = memory.checked_div(records).unwrap_or(self.record_bytes);
    }

    /// The memory to cache `bytes` of records besides those that are `held`.
    pub(super) fn cache(&self, standing: Standing, held: usize, bytes: usize) -> Option<Share> {
        let room = self.room(standing, self.messages.bytes() + held);
        let fits = bytes <= threshold("push_cached_bytes", 256, room);
        fits.then(|| self.budget.try_take(bytes).ok())?
    }

    /// Whether so many bytes of records may stay cached although their endpoint is not taking them.
    pub(super) fn may_keep(&self, bytes: usize) -> bool {
        bytes <= STALLED_BYTES && self.budget.size() / 4 * 3 <= self.budget.free()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_messaging::budget::Exhausted;

    /// Acquires until nothing more is granted, and returns how many messages it then has.
    fn fill(budget: &Budget, standing: Standing) -> (Holding, usize) {
        let (mut holding, mut held) = (Holding::new(budget.clone()), 0);
        while let granted @ 1.. = holding.reserve(standing, held, 100) {
            held += granted;
        }
        (holding, held)
    }

    #[test]
    fn failing_endpoints_together_leave_half_and_each_subscription_gets_a_few_messages() {
        let budget = Budget::new(4_000 * MESSAGE_BYTES, Exhausted::Responses);
        let failing = Vec::from_iter((0..1_000).map(|_| fill(&budget, Standing::Hanging)));
        assert!((1_000..1_020).contains(&failing[0].1), "{}", failing[0].1);
        assert_eq!(failing[999].1, FREE_MESSAGES);
        assert!(budget.used() <= budget.size() / 2);
        let (mut healthy, held) = fill(&budget, Standing::Prompt);
        assert!(1_000 <= held, "{held}");
        assert!(healthy.cover_notes(FREE_NOTES) && !healthy.cover_notes(FREE_NOTES + 1));
        drop(failing);
        healthy.shrink(FREE_MESSAGES + 1, 0);
        assert_eq!(budget.used(), MESSAGE_BYTES);
    }
}
