//! Reads the due times and keys of parked messages from the log, after a queue has got a new coordinator.

use pilgrimage_core::types::Timestamp;

use super::Waiting;
use super::index::Index;
use super::offsets::block_range;
use crate::queue::delivery::acquire::Choice;
use crate::queue::delivery::reserve::PARTITIONS;
use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Found, Outcome, Queue, Step};

impl Queue {
    /// Whether what it knows of the messages of a partition is incomplete, and its log can be read.
    pub fn is_rebuilding(&self) -> bool {
        let mut shares = self.shares_with_parked();
        shares.any(|(_, it)| it.parked.lacks_index() && it.live.alone_until <= self.agenda.now)
            || self.rereads().next().is_some()
    }

    /// Looks that continue the incomplete indexes. Unless they `may_overlap`, only where nobody is reading.
    pub(crate) fn index_looks(&mut self, may_overlap: bool) -> Vec<Look> {
        let rereads = self.reread_looks(may_overlap);
        let shares = self.shares_with_parked().filter(|(_, share)| {
            let is_free = share.live.indexing == 0 && share.live.alone_until <= self.agenda.now;
            share.parked.lacks_index() && (is_free || may_overlap)
        });
        let slots = Vec::from_iter(shares.map(|(slot, _)| slot));
        let mut next = Vec::from_iter(slots.into_iter().filter_map(|slot| {
            let (due, start) = self.edit(slot)?.next_to_index()?;
            Some((due, slot, start))
        }));
        next.sort_unstable();
        let looks = next.into_iter().take(PARTITIONS);
        let looks = looks.filter_map(|(_, slot, start)| {
            self.edit(slot)?.share.live.indexing += 1;
            Some(Look {
                slot,
                offsets: start..u64::MAX,
                kind: LookKind::Index,
            })
        });
        rereads.into_iter().chain(looks).collect()
    }
}

impl PartitionEditor<'_> {
    /// Whether several parked messages can have one key, so that each must be indexed after the earlier ones.
    pub(super) fn is_indexed_in_order(&self) -> bool {
        self.settings.key_ordered && !self.latest_per_key
    }

    /// Whether newer records must wait for the index, because they may have the key of a parked message.
    pub(crate) fn awaits_index(&self) -> bool {
        match self.latest_per_key {
            true => self.share.scans_await_index(self.agenda),
            false => self.lacks_parked_keys() && !self.can_use_histories(),
        }
    }

    /// The first message that is not indexed in the block that falls due first, with the noted time of that block.
    fn next_to_index(&self) -> Option<(Option<Timestamp>, u64)> {
        let (parked, notes) = (&self.share.parked, &self.share.notes);
        let blocks = parked.offsets.blocks();
        let blocks = blocks.filter(|(block, len)| parked.index.block_len(*block) < *len);
        let mut blocks = blocks.map(|(block, _)| (notes.earliest.get(&block).copied(), block));
        let (due, block) = match self.is_indexed_in_order() {
            true => blocks.next(),
            false => blocks.min(),
        }?;
        let mut offsets = parked.offsets.within(block_range(block));
        Some((due, offsets.find(|it| parked.index.get(*it).is_none())?))
    }

    /// Starts the index over, as a new coordinator does.
    pub(crate) fn restart_index(&mut self) {
        self.share.parked.index = Index::default();
        self.index_states();
    }

    /// Indexes the messages that are parked with their state, which needs no read.
    pub(crate) fn index_states(&mut self) {
        for (offset, entry) in self.share.states.entries().clone() {
            self.index_parked(self.waiting(offset, &entry));
        }
    }

    /// Takes in a read that began at `from`. Parked messages that the log no longer has expire.
    pub(crate) fn extend_index(&mut self, from: u64, found: &Found, choice: &mut Choice) {
        if self.looks_for_missing() {
            self.expire_missing(from, found, choice);
        }
        // The index has started over since this read was sent.
        if self.is_indexed_in_order() && self.next_to_index().is_some_and(|it| it.1 < from) {
            return;
        }
        // The records that were written meanwhile are still to be scanned.
        self.share.live.is_scanning |= self.latest_per_key && self.awaits_index();
        let uses_keys = self.uses_keys();
        let parked = &self.share.parked;
        let offsets = parked.offsets.within(from..found.to.0);
        for offset in Vec::from_iter(offsets.filter(|it| parked.index.get(*it).is_none())) {
            match found.at(offset) {
                None => choice.step_one(Step::Expired, offset),
                Some(message) if self.share.notes.is_replaced(offset, message.key()) => {
                    choice.end(Outcome::Replaced, offset);
                }
                Some(message) => self.index_parked(Waiting {
                    offset,
                    key: message.key().filter(|_| uses_keys),
                    due: message.due(),
                }),
            }
        }
    }
}
