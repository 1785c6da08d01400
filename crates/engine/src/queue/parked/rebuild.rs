//! Reads the due times and keys of parked messages from the log, after a queue has got a new coordinator.

use super::Waiting;
use crate::queue::acquire::Choice;
use crate::queue::agenda::{Look, LookKind};
use crate::queue::bench::Bench;
use crate::queue::reserve::PARTITIONS;
use crate::queue::{Found, Queue, Step};

impl Queue {
    /// Whether the index of a partition is incomplete, and its log can be read.
    pub fn is_rebuilding(&self) -> bool {
        let mut shares = self.shares_with_parked();
        shares.any(|(_, it)| it.parked.lacks_index() && it.live.alone_until <= self.agenda.now)
    }

    /// Looks that continue the incomplete indexes. Unless they `may_overlap`, only where nobody is reading.
    pub(in crate::queue) fn index_looks(&mut self, may_overlap: bool) -> Vec<Look> {
        let looks = self.shares_with_parked().filter_map(|(slot, share)| {
            let is_free = share.live.indexing == 0 && share.live.alone_until <= self.agenda.now;
            let parked =
                Some(&share.parked).filter(|it| it.lacks_index() && (is_free || may_overlap))?;
            let start = parked.first_from(parked.index.complete_to)?;
            Some(Look {
                slot,
                offsets: start..u64::MAX,
                kind: LookKind::Index,
            })
        });
        let looks = Vec::from_iter(looks.take(PARTITIONS));
        for look in &looks {
            if let Some(bench) = self.bench(look.slot) {
                bench.share.live.indexing += 1;
            }
        }
        looks
    }
}

impl Bench<'_> {
    /// Whether newer records must wait for the index, because they may have the key of a parked message.
    pub(in crate::queue) fn awaits_index(&self) -> bool {
        (self.settings.key_ordered || self.latest_per_key) && self.share.parked.lacks_index()
    }

    /// Takes in a read that began at `from`. Parked messages that the log no longer has expire.
    pub(in crate::queue) fn extend_index(&mut self, from: u64, found: &Found, choice: &mut Choice) {
        let parked = &self.share.parked;
        // The index has started over since this read was sent.
        if parked.first_from(parked.index.complete_to) < Some(from) {
            return;
        }
        let uses_keys = self.settings.key_ordered || self.latest_per_key;
        let offsets = parked.offsets.within(from..found.to.0);
        for offset in Vec::from_iter(offsets.filter(|it| parked.index.get(*it).is_none())) {
            match (found.at(offset), self.share.entry(offset)) {
                (None, _) => choice.step_one(Step::Expired, offset),
                (Some(_), Some(entry)) => self.index_parked(self.waiting(offset, entry)),
                (Some(message), None) => self.index_parked(Waiting {
                    offset,
                    key: message.key().filter(|_| uses_keys),
                    due: message.due(),
                }),
            }
        }
        let index = &mut self.share.parked.index;
        index.complete_to = index.complete_to.max(found.to.0);
        // The records that were written meanwhile are still to be scanned.
        self.share.live.is_scanning |= self.latest_per_key;
    }
}
