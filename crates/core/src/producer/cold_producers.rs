//! Producers whose state has moved to disk. One that writes again returns to memory, and its entry here is then outdated.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::memory::{Host, Kind, PAGE_BYTES, Protection};
use super::pages::StoredPages;
use super::snapshot::{put_producer, take_producer};
use super::state::{EXPIRE_PRODUCERS_MS, Place, Producer, Producers, is_over};
use crate::types::{Offset, Timestamp};

/// Pages of producers in the order of their ids.
#[derive(Debug, Clone)]
pub(super) struct ColdProducers {
    pages: StoredPages,
    first_ids: Vec<u64>,
    pub(super) len: usize,
    /// The last batch of any of them.
    pub(super) newest: Place,
}

fn producers_of(page: Vec<u8>) -> impl Iterator<Item = (u64, Producer)> {
    let mut rest = std::io::Cursor::new(page);
    std::iter::from_fn(move || take_producer(&mut rest))
}

impl ColdProducers {
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.pages.memory() + self.first_ids.capacity() * size_of::<u64>()
    }

    pub(super) fn get(&self, id: u64) -> Option<Producer> {
        let page = self
            .first_ids
            .partition_point(|it| *it <= id)
            .checked_sub(1)?;
        Some(producers_of(self.pages.read(page)).find(|it| it.0 == id)?.1)
    }
}

impl Producers {
    /// The producers in memory and on disk, in the order of their ids.
    fn all_producers(&self) -> impl Iterator<Item = (u64, Cow<'_, Producer>)> {
        let pages = self.cold_producers.iter().flat_map(|it| it.pages.iter());
        let is_current = |(id, it): &(u64, Producer)| {
            !self.producers.contains_key(id) && !is_over(self.age.ms, it.at, EXPIRE_PRODUCERS_MS)
        };
        let mut cold = pages.flat_map(producers_of).filter(is_current).peekable();
        let mut loaded = self.producers.iter().peekable();
        std::iter::from_fn(move || {
            match cold.next_if(|(id, _)| loaded.peek().is_none_or(|(next, _)| id < *next)) {
                Some((id, it)) => Some((id, Cow::Owned(it))),
                None => loaded.next().map(|(id, it)| (*id, Cow::Borrowed(it))),
            }
        })
    }

    /// How many are among the `most` recent producers, and the offset of the last batch of the others.
    fn most_recent(&self, most: usize) -> (usize, Option<Offset>) {
        let (mut recent, mut others) = (BinaryHeap::new(), None);
        for (_, producer) in self.all_producers() {
            recent.push(Reverse(producer.last().offset));
            if most < recent.len() {
                others = others.max(recent.pop().map(|it| it.0));
            }
        }
        (recent.len(), others)
    }

    /// The producers that a snapshot holds, which are the most recent ones, and their number.
    pub(super) fn snapshot_producers(
        &self,
    ) -> (usize, impl Iterator<Item = (u64, Cow<'_, Producer>)>) {
        let (count, others) = self.most_recent(self.hosting.capacity.producers);
        let held = self
            .all_producers()
            .filter(move |(_, it)| others < Some(it.last().offset));
        (count, held)
    }

    /// The other producers.
    pub(super) fn overflowing_producers(&self) -> impl Iterator<Item = (u64, Cow<'_, Producer>)> {
        let (_, others) = self.most_recent(self.hosting.capacity.producers);
        self.all_producers()
            .filter(move |(_, it)| Some(it.last().offset) <= others)
    }

    /// Moves the protected producers and the `most` recent ones to disk, and forgets the others. Returns when the last of
    /// those wrote.
    pub(super) fn offload_producers(
        &mut self,
        host: &Arc<dyn Host>,
        protection: Protection,
        most: usize,
    ) -> Option<Timestamp> {
        let (_, others) = self.most_recent(most.min(self.hosting.capacity.producers));
        let (mut cold, mut page, mut forgotten) = (None, Vec::new(), None);
        for (id, producer) in self.all_producers() {
            let last = producer.last();
            if Some(last.offset) <= others && !protection.covers(Kind::Producers, &last) {
                forgotten = forgotten.max(Some(last.append_time));
                continue;
            }
            let cold = cold.get_or_insert_with(|| ColdProducers {
                pages: StoredPages::new(host, 1),
                first_ids: vec![id],
                len: 0,
                newest: last,
            });
            let filled = page.len();
            put_producer(&mut page, id, &producer);
            if PAGE_BYTES < page.len() {
                cold.pages.push(page.drain(..filled).as_slice());
                cold.first_ids.push(id);
            }
            cold.len += 1;
            cold.newest = std::cmp::max_by_key(cold.newest, last, |it| it.offset);
        }
        if let Some(cold) = &mut cold {
            cold.pages.push(&page);
        }
        self.cold_producers = cold.map(Box::new);
        self.producers.clear();
        self.heard.clear();
        forgotten
    }
}
