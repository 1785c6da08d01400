//! Idempotency keys that are too young to forget, and too many for an index in memory.
//!
//! They form runs, each with its pages and a sorted index on disk. Memory has a filter for each run, which takes about
//! two bytes a key and spares nearly all new keys a read.

use std::collections::VecDeque;
use std::sync::Arc;

use super::filter::{Filter, Probe};
use super::keys::{Hash, tag_of};
use super::memory::{Host, PAGE_BYTES};
use super::pages::StoredPages;
use super::snapshot::{KEY_BYTES, take_key};
use super::state::{Keyed, YOUNG_KEYS_MS, is_over};

/// Runs are merged up to this size, which bounds the time and the memory of a merge.
const MERGED_KEYS: usize = 1 << 18;

/// An entry of an index: a key's tag in the upper half, and the number of its page in the lower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pointer(u64);

impl Pointer {
    pub(super) fn new(tag: u32, page: usize) -> Self {
        Self(u64::from(tag) << 32 | page as u64)
    }

    fn tag(self) -> u32 {
        (self.0 >> 32) as u32
    }

    fn page(self) -> usize {
        self.0 as u32 as usize
    }

    fn all_in(page: &[u8]) -> impl DoubleEndedIterator<Item = Self> {
        page.as_chunks()
            .0
            .iter()
            .map(|it| Self(u64::from_le_bytes(*it)))
    }
}

/// The keys that are to become a run.
pub(super) struct Unindexed {
    pub(super) pages: StoredPages,
    pub(super) pointers: Vec<Pointer>,
    pub(super) oldest: Keyed,
    pub(super) newest: Keyed,
}

impl Unindexed {
    /// Merging runs of a similar size keeps them few. An old run is left to expire.
    fn should_join(&self, earlier: &Run) -> bool {
        earlier.len <= 2 * self.pointers.len()
            && earlier.len + self.pointers.len() <= MERGED_KEYS
            && !is_over(self.newest.at, earlier.oldest.at, YOUNG_KEYS_MS)
    }

    fn join(&mut self, mut earlier: Run) {
        for it in &mut self.pointers {
            *it = Pointer::new(it.tag(), earlier.pages.len() + it.page());
        }
        self.pointers.reserve_exact(earlier.len);
        for page in earlier.index.iter() {
            self.pointers.extend(Pointer::all_in(&page));
        }
        std::mem::swap(&mut self.pages, &mut earlier.pages);
        self.pages.append(earlier.pages);
        self.oldest = earlier.oldest;
    }

    fn into_run(mut self, host: &Arc<dyn Host>) -> Run {
        self.pointers.sort_unstable();
        let chunks = self.pointers.chunks(PAGE_BYTES / size_of::<Pointer>());
        let first_tags = chunks.clone().map(|it| it[0].tag()).collect();
        let mut index = StoredPages::new(host, chunks.len());
        let mut filter = Filter::with_capacity(self.pointers.len());
        for chunk in chunks {
            index.push(Vec::from_iter(chunk.iter().map(|it| it.0.to_le_bytes())).as_flattened());
            chunk
                .iter()
                .for_each(|it| filter.insert(&Probe::of(it.tag())));
        }
        Run {
            filter,
            len: self.pointers.len(),
            pages: self.pages,
            index,
            first_tags,
            oldest: self.oldest,
            newest: self.newest,
        }
    }
}

#[derive(Debug, Clone)]
struct Run {
    filter: Filter,
    len: usize,
    /// The entries, in the order of the log.
    pages: StoredPages,
    index: StoredPages,
    /// The first tag on each page of the index.
    first_tags: Box<[u32]>,
    oldest: Keyed,
    newest: Keyed,
}

fn entries_of(page: Vec<u8>) -> impl DoubleEndedIterator<Item = (Hash, Keyed)> {
    (0..page.len() / KEY_BYTES).filter_map(move |at| take_key(&page[at * KEY_BYTES..]))
}

impl Run {
    fn memory(&self) -> usize {
        size_of::<Self>()
            + self.filter.memory()
            + self.pages.memory()
            + self.index.memory()
            + size_of_val(&*self.first_tags)
    }

    /// The newest entry of this key.
    fn get(&self, hash: &Hash, tag: u32) -> Option<Keyed> {
        let first = self
            .first_tags
            .partition_point(|it| *it < tag)
            .saturating_sub(1);
        let end = self.first_tags.partition_point(|it| *it <= tag);
        (first..end).rev().find_map(|number| {
            let index = self.index.read(number);
            let pointers = Pointer::all_in(&index).filter(|it| it.tag() == tag);
            let mut entries = pointers.flat_map(|it| entries_of(self.pages.read(it.page())));
            Some(entries.rfind(|(found, _)| found == hash)?.1)
        })
    }
}

/// The runs of one log, the oldest first. A key that was used again has several entries, of which the newest counts.
#[derive(Debug, Clone, Default)]
pub(super) struct ColdKeys {
    runs: VecDeque<Run>,
}

impl ColdKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.runs.iter().map(|it| it.len).sum()
    }

    pub(super) fn memory(&self) -> usize {
        self.runs.iter().map(Run::memory).sum()
    }

    pub(super) fn get(&self, hash: &Hash) -> Option<Keyed> {
        if self.is_empty() {
            return None;
        }
        let tag = tag_of(hash);
        let probe = Probe::of(tag);
        let candidates = self.runs.iter().filter(|it| it.filter.may_contain(&probe));
        candidates.rev().find_map(|run| run.get(hash, tag))
    }

    /// The entries in the order of the log, after the first `skipped`.
    pub(super) fn iter(&self, mut skipped: usize) -> impl Iterator<Item = (Hash, Keyed)> {
        let mut runs = self.runs.iter().peekable();
        while let Some(run) = runs.next_if(|it| it.len <= skipped) {
            skipped -= run.len;
        }
        runs.flat_map(|it| it.pages.iter())
            .flat_map(entries_of)
            .skip(skipped)
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = (Hash, Keyed)> {
        self.runs
            .iter()
            .flat_map(|it| it.pages.iter())
            .flat_map(entries_of)
            .rev()
    }

    pub(super) fn push(&mut self, mut keys: Unindexed, host: &Arc<dyn Host>) {
        while let Some(earlier) = self.runs.pop_back_if(|it| keys.should_join(it)) {
            keys.join(earlier);
        }
        self.runs.reserve_exact(1);
        self.runs.push_back(keys.into_run(host));
    }

    /// The length of the oldest run, and its newest entry.
    pub(super) fn oldest_run(&self) -> Option<(usize, Keyed)> {
        self.runs.front().map(|it| (it.len, it.newest))
    }

    pub(super) fn remove_oldest_run(&mut self) {
        self.runs.pop_front();
        self.runs.shrink_to_fit();
    }

    /// Trades memory for reads: with smaller filters, more new keys are looked up on disk.
    pub(super) fn shrink_filters(&mut self, bytes: usize) {
        while bytes < self.memory() {
            let filters = self.runs.iter_mut().map(|it| &mut it.filter);
            match filters
                .filter(|it| it.halvings().is_some())
                .min_by_key(|it| it.halvings())
            {
                Some(filter) => filter.halve(),
                None => return,
            }
        }
    }
}
