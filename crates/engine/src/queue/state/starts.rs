//! Gives the messages that a queue first sees after a start tokens of a new generation (PROTOCOL B5).
//!
//! If the storage was a snapshot, lost records have had their offsets. Earlier messages keep their tokens, and so their
//! webhook ids, because most starts lose nothing.

use super::partition::SharePartition;
use crate::queue::Queue;

/// The starts that a partition remembers.
const STARTS: usize = 8;

impl SharePartition {
    /// The generation of the last start before the queue saw this message; 0 if there was none.
    pub(crate) fn start_generation(&self, offset: u64) -> u64 {
        let start = self.starts.iter().rfind(|(from, _)| *from <= offset);
        start.map_or(0, |(_, generation)| *generation)
    }

    /// The first offset from `from` on whose message may have a token and is not finished.
    fn first_tracked(&self, from: u64) -> Option<u64> {
        let open = self.open.range(from..).next().map(|(offset, _)| *offset);
        let dying = self.dying.range(from..).next().map(|(offset, _)| *offset);
        [open, dying, self.parked.first_from(from)]
            .into_iter()
            .flatten()
            .min()
    }

    fn note_start(&mut self, generation: u64) {
        let mut unseen = self.unseen.iter().map(|range| range.start);
        let Some(from) = unseen.find(|from| self.first_tracked(*from).is_none()) else {
            return;
        };
        drop(unseen);
        self.starts.retain(|(earlier, _)| *earlier < from);
        self.starts.push((from, generation));
        if STARTS < self.starts.len() {
            // No token may change, so the new start gives way if all others still have messages.
            let is_over = |it: &[(u64, u64)]| {
                self.first_tracked(it[0].0)
                    .is_none_or(|first| it[1].0 <= first)
            };
            let over = self.starts.windows(2).position(is_over);
            self.starts.remove(over.unwrap_or(STARTS));
        }
        self.starts.shrink_to_fit();
    }
}

impl Queue {
    /// Takes in that a node has started at this time, in milliseconds since 1970. Returns whether the queue has changed,
    /// and must then be written as a whole. From cluster level 10.
    pub fn note_start(&mut self, at: u64) -> bool {
        if at <= self.generation {
            return false;
        }
        self.generation = at;
        let shares = self.topics.values_mut().flat_map(|topic| &mut topic.shares);
        shares.for_each(|share| share.note_start(at));
        true
    }
}
