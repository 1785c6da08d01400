//! A fair queue reads a stretch of the log again for two reasons. It learns the keys of the messages from before it was
//! fair. And when a message has gone, it finds the others that have, so that they need no turn each.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use crate::queue::delivery::acquire::Choice;
use crate::queue::delivery::reserve::max_partitions;
use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::partition::{Entry, SharePartition};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Found, MessageId, Parking, Queue, Slot, Step};

impl SharePartition {
    /// Notes which messages have been tracked without their keys.
    pub(super) fn mark_unread_keys(&mut self) {
        let entries = self.open.iter().chain(self.states.entries());
        let offsets = entries
            .filter(|(_, it)| it.key.is_none())
            .map(|(offset, _)| *offset);
        self.unread_keys = offsets
            .clone()
            .min()
            .zip(offsets.max())
            .map(|(first, last)| first..last + 1);
    }

    pub(crate) fn has_unread_key(&self, offset: u64) -> bool {
        (self.unread_keys.as_ref()).is_some_and(|it| it.contains(&offset))
    }

    /// Where the next read for those keys begins.
    fn next_unread_key(&self) -> Option<u64> {
        let unread = self.unread_keys.clone()?;
        let firsts = [&self.open, self.states.entries()].map(|it| it.range(unread.clone()).next());
        Some(
            firsts
                .into_iter()
                .flatten()
                .map(|(offset, _)| *offset)
                .min()
                .unwrap_or(unread.end - 1),
        )
    }
}

impl Queue {
    /// Whether it stores the keys that it learns. A queue in a key mode has known them all along.
    pub(super) fn learns_keys(&self) -> bool {
        let has_key_mode = self.settings.key_ordered || self.latest_per_key;
        !self.fairness.is_off() && !has_key_mode && self.agenda.stores_parking()
    }

    pub(crate) fn has_unread_key(&self, id: MessageId) -> bool {
        self.share(id.slot)
            .is_some_and(|it| it.has_unread_key(id.offset.0))
    }

    /// Whether no slot can be granted, because the queue does not know yet whose slots some locks take.
    pub(crate) fn awaits_keys(&self) -> bool {
        !self.agenda.rereads.is_empty()
            && self.fairness.key_concurrency.is_some()
            && self
                .agenda
                .leases
                .iter()
                .any(|(_, id)| self.has_unread_key(*id))
    }

    /// The partitions that are to be read again, and can be.
    pub(crate) fn rereads(&self) -> impl Iterator<Item = Slot> {
        let is_readable = |slot: &Slot| {
            self.share(*slot)
                .is_some_and(|it| it.live.alone_until <= self.agenda.now)
        };
        self.agenda.rereads.iter().copied().filter(is_readable)
    }

    pub(crate) fn reread_looks(&mut self, may_overlap: bool) -> Vec<Look> {
        let looks = Vec::from_iter(self.rereads())
            .into_iter()
            .filter_map(|slot| {
                let share = self
                    .edit(slot)
                    .filter(|it| may_overlap || it.share.live.indexing == 0)?
                    .share;
                let start = share
                    .next_unread_key()
                    .or_else(|| share.live.missing_from.take())?;
                share.live.indexing += 1;
                Some(Look {
                    slot,
                    offsets: start..u64::MAX,
                    kind: LookKind::Index,
                })
            });
        looks.take(max_partitions()).collect()
    }

    /// Stores the keys that reads of one partition have found for messages without one.
    pub(crate) fn learn_keys(&mut self, looks: &[Look], found: &[Option<Found>]) -> Option<Change> {
        let first = looks.first().filter(|_| self.learns_keys())?;
        let share = self.share(first.slot)?;
        let messages = found.iter().flatten().flat_map(|it| &it.messages);
        let unknown =
            messages.filter(|it| share.entry(it.offset.0).is_some_and(|it| it.key.is_none()));
        let keys = BTreeMap::from_iter(unknown.filter_map(|it| Some((it.offset.0, it.key()?))));
        let read = first.offsets.start..found.first()?.as_ref()?.to.0;
        let read_to = share
            .next_unread_key()
            .filter(|it| read.contains(it))
            .map(|_| read.end);
        (!keys.is_empty() || read_to.is_some())
            .then(|| self.change_parking(first.slot, Parking::Keys(keys, read_to)))
    }
}

impl PartitionEditor<'_> {
    /// The fold of [`Parking::Keys`].
    pub(crate) fn set_keys(&mut self, keys: &BTreeMap<u64, NonZeroU64>, read_to: Option<u64>) {
        for (&offset, &hash) in keys {
            let key = Some(hash);
            // The end of its lock may have yet to be stored.
            let lapsed = self.agenda.lapsed.take(&self.slot.message(offset));
            self.change(offset, |it| it.key = key);
            self.agenda.lapsed.extend(lapsed);
            for (_, entry) in self.share.states.remove(offset..offset + 1) {
                let entry = Entry { key, ..entry };
                self.share.states.insert(offset, entry);
                self.agenda.begin_rest(self.slot.message(offset), &entry);
                if self.unindex(offset).is_some() {
                    self.index_parked(self.waiting(offset, &entry));
                }
            }
        }
        if let Some((unread, start)) = self.share.unread_keys.clone().zip(read_to) {
            self.share.unread_keys = Some(start..unread.end).filter(|it| !it.is_empty());
        }
    }

    /// With `latest_per_key`, a removed message may still pass its due time on, and a key has only one.
    pub(crate) fn looks_for_missing(&self) -> bool {
        self.agenda.turns.is_some() && !self.latest_per_key
    }

    /// Finishes the waiting messages that a read has not found, and reads on if there were any.
    pub(crate) fn expire_missing(&mut self, from: u64, found: &Found, choice: &mut Choice) {
        let (share, read) = (&mut *self.share, from..found.to.0);
        let tracked = share.open.range(read.clone()).map(|(offset, _)| *offset);
        let mut has_missing = false;
        for offset in tracked.chain(share.parked.offsets.within(read)) {
            if found.at(offset).is_none()
                && share
                    .entry(offset)
                    .is_none_or(|it| it.stage.locked_until().is_none())
            {
                choice.step_one(Step::Expired, offset);
                has_missing = true;
            }
        }
        if has_missing && found.to < found.end {
            share.live.missing_from = Some(found.to.0);
        }
    }
}
