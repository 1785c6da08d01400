//! Reads the due times and keys of parked messages from the log, after a queue has got a new coordinator.

use std::collections::BTreeMap;

use super::Waiting;
use crate::queue::agenda::{Bench, Look};
use crate::queue::reserve::PARTITIONS;
use crate::queue::{Found, Queue, Ranges, Read, Step};

/// The count of a [`Read`] for the index. `Read` is released and cannot gain a field.
pub(in crate::queue) const INDEX_READ: u32 = u32::MAX - 1;

impl Read {
    /// Whether it is a scan that asks for plain candidates, to rebuild an index. From cluster level 5.
    #[doc(hidden)]
    pub fn is_for_index(&self) -> bool {
        self.count == INDEX_READ
    }
}

impl Look {
    pub(in crate::queue) fn is_for_index(&self) -> bool {
        self.offsets.end - self.offsets.start == u64::from(INDEX_READ)
    }
}

impl Queue {
    /// Whether the index of a partition is incomplete, and its log can be read.
    #[doc(hidden)]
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
                offsets: start..start.checked_add(INDEX_READ.into())?,
                known: false,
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
    pub(in crate::queue) fn extend_index(
        &mut self,
        from: u64,
        found: &Found,
    ) -> BTreeMap<Step, Ranges> {
        let (parked, mut missing) = (&self.share.parked, Ranges::default());
        // The index has started over since this read was sent.
        if parked.first_from(parked.index.complete_to) < Some(from) {
            return BTreeMap::new();
        }
        let uses_keys = self.settings.key_ordered || self.latest_per_key;
        let offsets = parked.offsets.within(from..found.to.0);
        for offset in Vec::from_iter(offsets.filter(|it| parked.index.get(*it).is_none())) {
            let Ok(at) = found
                .messages
                .binary_search_by_key(&offset, |it| it.offset.0)
            else {
                missing.insert(offset..offset + 1);
                continue;
            };
            let message = found.messages[at];
            self.index_parked(Waiting {
                offset,
                key: message
                    .key
                    .filter(|_| uses_keys)
                    .map_or(0, |key| key.max(1)),
                due: message.deliver_at.unwrap_or_default(),
            });
        }
        let index = &mut self.share.parked.index;
        index.complete_to = index.complete_to.max(found.to.0);
        // The records that were written meanwhile are still to be scanned.
        self.share.live.is_scanning |= self.latest_per_key;
        BTreeMap::from([(Step::Expired, missing)])
    }
}
