//! A sorted set that takes little more memory than its items. A `BTreeSet` takes about twice as much.

use std::collections::BTreeMap;

/// The most items of a chunk.
const CHUNK: usize = 256;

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
pub(super) struct SortedSet<T> {
    /// Sorted and not empty, each under a lower bound of its items that is above all items of the chunk before.
    chunks: BTreeMap<T, Vec<T>>,
}

/// `T::default()` must be the least value.
impl<T: Copy + Ord + Default> SortedSet<T> {
    fn bound_of(&self, item: T) -> T {
        let below = self.chunks.range(..=item).next_back();
        below.map_or_else(T::default, |(bound, _)| *bound)
    }

    pub(super) fn insert(&mut self, item: T) {
        let chunk = self.chunks.entry(self.bound_of(item)).or_default();
        let Err(index) = chunk.binary_search(&item) else {
            return;
        };
        insert_at(chunk, index, item);
        if CHUNK < chunk.len() {
            let upper = chunk.split_off(CHUNK / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(upper[0], upper);
        }
    }

    pub(super) fn remove(&mut self, item: T) {
        let bound = self.bound_of(item);
        if let Some(chunk) = self.chunks.get_mut(&bound)
            && let Ok(index) = chunk.binary_search(&item)
        {
            remove_at(chunk, index);
            if chunk.is_empty() {
                self.chunks.remove(&bound);
            }
        }
    }

    /// The items from `first` on.
    pub(super) fn starting_at(&self, first: T) -> impl Iterator<Item = T> {
        let chunks = self.chunks.range(self.bound_of(first)..);
        chunks.flat_map(move |(_, chunk)| {
            let skipped = chunk.partition_point(|item| *item < first);
            chunk[skipped..].iter().copied()
        })
    }
}
