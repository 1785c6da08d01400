//! A sorted set that takes little more memory than its items. A `BTreeSet` takes about twice as much.

use std::collections::BTreeMap;

/// The most items of a chunk.
const CHUNK: usize = 128;

/// Inserts an item, and grows the vector by a sixteenth instead of doubling it.
pub(super) fn insert_at<T>(items: &mut Vec<T>, index: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len() / 16 + 4);
    }
    items.insert(index, item);
}

/// Removes an item, and frees memory once an eighth of it is unused.
pub(super) fn remove_at<T>(items: &mut Vec<T>, index: usize) -> T {
    let item = items.remove(index);
    if items.len() + items.len() / 8 + 8 < items.capacity() {
        items.shrink_to_fit();
    }
    item
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct SortedSet<T> {
    /// Sorted and not empty, each under a lower bound of its items that is above all items of the chunk before.
    chunks: BTreeMap<T, Vec<T>>,
}

/// `T::default()` must be the least value.
impl<T: Copy + Ord + Default> SortedSet<T> {
    fn bound_of(&self, item: T) -> T {
        let below = self.chunks.range(..=item).next_back();
        below.map_or_else(T::default, |(bound, _)| *bound)
    }

    /// Returns whether the item is new.
    pub(crate) fn insert(&mut self, item: T) -> bool {
        let chunk = match self.chunks.range_mut(..=item).next_back() {
            Some((_, chunk)) => chunk,
            None => self.chunks.entry(T::default()).or_default(),
        };
        let Err(index) = chunk.binary_search(&item) else {
            return false;
        };
        insert_at(chunk, index, item);
        if CHUNK < chunk.len() {
            let upper = chunk.split_off(CHUNK / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(upper[0], upper);
        }
        true
    }

    /// Returns whether the item was there.
    pub(crate) fn remove(&mut self, item: T) -> bool {
        let Some((&bound, chunk)) = self.chunks.range_mut(..=item).next_back() else {
            return false;
        };
        let Ok(index) = chunk.binary_search(&item) else {
            return false;
        };
        remove_at(chunk, index);
        if chunk.is_empty() {
            self.chunks.remove(&bound);
        }
        true
    }

    /// Replaces or removes each item, which must keep their order.
    pub(crate) fn filter_map(&mut self, change: impl FnMut(T) -> Option<T>) {
        let mut items = std::mem::take(&mut self.chunks)
            .into_values()
            .flatten()
            .filter_map(change);
        while let Some(first) = items.next() {
            let mut chunk = Vec::from_iter(
                [first]
                    .into_iter()
                    .chain(items.by_ref().take(CHUNK * 3 / 4)),
            );
            chunk.shrink_to_fit();
            self.chunks.insert(first, chunk);
        }
    }

    /// The items below `end`, from the last one.
    pub(crate) fn below(&self, end: T) -> impl Iterator<Item = T> {
        let chunks = self.chunks.range(..end).rev();
        chunks.flat_map(move |(_, chunk)| {
            let count = chunk.partition_point(|item| *item < end);
            chunk[..count].iter().rev().copied()
        })
    }

    /// The items from `first` on.
    pub(crate) fn starting_at(&self, first: T) -> impl Iterator<Item = T> {
        let chunks = self.chunks.range(self.bound_of(first)..);
        chunks.flat_map(move |(_, chunk)| {
            let skipped = chunk.partition_point(|item| *item < first);
            chunk[skipped..].iter().copied()
        })
    }
}
