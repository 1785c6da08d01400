//! Finds the markers that decide which of some stored batches a reader gets.

use bytes::Bytes;

use super::cache::{Marker, Markers, Source};
use super::unknown_outcome;
use crate::error::ReadError;
use crate::files::FileId;
use crate::reader::LogReader;
use pilgrimage_core::record::{Batch, Header, Span, TransactionTag, split_batches};
use pilgrimage_core::transaction::Filter;
use pilgrimage_core::types::Offset;

/// Pages of the index that a search reads for each chunk of the log. They hold more markers than a chunk can.
const PAGES_PER_CHUNK: usize = 32;

/// The search for the markers that some stored batches need.
pub struct MarkerSearch {
    log: LogReader,
    history: FileId,
    filter: Filter,
}

impl MarkerSearch {
    /// Where it continues, and the Bloom filter bits of each transaction. None if it is over.
    pub fn wanted(&self) -> Option<(Offset, Vec<u64>)> {
        let bits = self
            .filter
            .pending()
            .map(|(open, _)| open.key.filter_bits());
        Some((self.filter.search_from()?, bits.collect()))
    }

    fn consult_cache(&mut self) {
        for (open, _) in self.filter.pending().collect::<Vec<_>>() {
            let cached = self
                .log
                .shared
                .place
                .files
                .searches
                .get(&(self.history, open.key));
            if let Some(cached) = cached.filter(|it| (it.from..it.until).contains(&open.first)) {
                self.filter.on_searched(open.key, cached.until);
                if let Some(decision) = cached.decision {
                    self.filter.on_marker(open.key, cached.until, decision);
                }
            }
        }
    }

    fn on_marker(&mut self, marker: &Marker) {
        if let Some(open) = self
            .filter
            .on_marker(marker.key, marker.at, marker.decision)
        {
            let shared = &self.log.shared;
            shared.cache_search(self.history, open, marker.at, Some(marker.decision));
        }
    }

    /// Takes in the markers at or after `from`.
    fn on_markers(&mut self, markers: &Markers, from: Offset) {
        for marker in markers.found.iter().filter(|it| from <= it.at) {
            self.on_marker(marker);
        }
    }

    /// Continues at `end`, because the object store has no wanted marker below it.
    pub fn skip_to(&mut self, end: Offset) {
        for (open, from) in self.filter.pending().collect::<Vec<_>>() {
            self.filter.on_searched(open.key, end);
            self.log
                .shared
                .cache_search(self.history, open, end.max(from), None);
        }
    }

    /// Passes the object store's block at `from`, and returns true, if its markers are cached.
    pub fn pass_cached_block(&mut self, from: Offset) -> bool {
        let cache = &self.log.shared.place.files.markers;
        let Some(markers) = cache.get(&(self.history, Source::Store(from))) else {
            return false;
        };
        self.on_markers(&markers, from);
        self.skip_to(markers.end);
        true
    }

    /// Passes the object store's block at `from`, which has these batches.
    pub fn pass_block(&mut self, from: Offset, batches: &[Batch]) {
        let marker = |it: &Batch| Marker::of(TransactionTag::of(it.bytes())?, &it.header);
        let markers = Markers {
            found: batches.iter().filter_map(marker).collect(),
            end: batches.last().map_or(from, |it| it.header.end_offset()),
            corrupt: None,
        };
        self.on_markers(&markers, from);
        self.skip_to(markers.end);
        let cache = &self.log.shared.place.files.markers;
        cache.insert((self.history, Source::Store(from)), markers);
    }

    /// Searches the local log. A transaction that has no marker there is open from now on. Blocking.
    ///
    /// The index may lack a marker, so the search reads index and log in turns, and ends with whichever finds it first.
    ///
    /// # Errors
    /// [`ReadError::Trimmed`] if it must continue in the object store.
    pub fn scan_log(&mut self) -> Result<(), ReadError> {
        let Some(mut from) = self.filter.search_from() else {
            return Ok(());
        };
        let (shared, end) = (self.log.shared.clone(), self.log.log_end());
        let mut pages = shared.index_pages(self.history, from);
        while from < end && !self.filter.is_complete() {
            for page in pages.by_ref().take(PAGES_PER_CHUNK) {
                page.found.iter().try_for_each(|it| self.on_indexed(it))?;
                if self.filter.is_complete() {
                    return Ok(());
                }
            }
            let Some(chunk) = shared.scan_chunk(self.history, from)? else {
                break;
            };
            self.on_markers(&chunk, from);
            from = chunk.end;
        }
        self.reopen(end)
    }

    /// Takes in a marker of the index, if the log has it too or is corrupt there.
    fn on_indexed(&mut self, marker: &Marker) -> Result<(), ReadError> {
        let identity = |it: &Marker| (it.at, it.key, it.decision);
        if self
            .filter
            .pending_of(marker.key)
            .is_some_and(|it| marker.ends(it))
            && let Some(chunk) = self.log.shared.scan_chunk(self.history, marker.at)?
            && (chunk
                .found
                .iter()
                .any(|it| identity(it) == identity(marker))
                || chunk.corrupt.is_some_and(|at| at <= marker.at))
        {
            self.on_marker(marker);
        }
        Ok(())
    }

    /// Opens the transactions that have no marker below `end`.
    fn reopen(&self, end: Offset) -> Result<(), ReadError> {
        for (open, _) in self.filter.pending() {
            self.log.shared.transactions.change(|state| {
                if state.history == self.history {
                    state.open.insert(open);
                }
            });
            // The marker may have arrived during the search.
            self.log.close_if_marked(open.key, end)?;
        }
        Ok(())
    }

    /// The batches as readers get them, not yet decrypted.
    pub fn finish(self) -> Bytes {
        let is_gap = self.filter.is_all_aborted();
        let visible = self.filter.finish();
        if !is_gap {
            return visible;
        }
        let mut state = self.log.shared.transactions.lock();
        let extended =
            (state.history == self.history).then(|| extend_gap(&mut state.gap, &visible));
        extended.flatten().unwrap_or(visible)
    }
}

/// Joins empty batches with the known gap, and returns one batch that reaches as far as both do.
fn extend_gap(known: &mut Option<Box<Header>>, empty: &Bytes) -> Option<Bytes> {
    let batches = split_batches(empty.clone()).ok()?;
    let (first, last) = (&batches.first()?.header, batches.last()?);
    let adjoining = known
        .take()
        .filter(|it| (it.base_offset..=it.end_offset()).contains(&first.base_offset));
    let (base, furthest) = match adjoining.as_deref() {
        Some(gap) if last.header.end_offset() < gap.end_offset() => (gap.base_offset, gap),
        Some(gap) => (gap.base_offset, &last.header),
        None => (first.base_offset, &last.header),
    };
    *known = Some(Box::new(Span::gap(furthest, base, None).ok()?.header));
    Span::gap(
        furthest,
        first.base_offset,
        TransactionTag::of(last.bytes()),
    )
    .ok()
    .map(Bytes::from)
}

impl LogReader {
    /// None if readers get the batches as they are.
    ///
    /// # Errors
    /// The first batch has an [unknown outcome](ReadError::unknown_outcome).
    pub fn search_markers(&self, stored: &Bytes) -> Result<Option<MarkerSearch>, ReadError> {
        let Some(mut filter) = Filter::new(stored) else {
            return Ok(None);
        };
        let state = self.shared.transactions.lock();
        if let Some(offsets) = filter.give_up(&state.unknown) {
            return Err(unknown_outcome(offsets, &self.shared.place.dir));
        }
        let history = state.history;
        drop(state);
        let mut search = MarkerSearch {
            log: self.clone(),
            history,
            filter,
        };
        search.consult_cache();
        Ok(Some(search))
    }

    /// Stored batches as readers get them. Blocking.
    pub(crate) fn visible(&self, stored: Bytes) -> Result<Bytes, ReadError> {
        let Some(mut search) = self.search_markers(&stored)? else {
            return self.decrypt(stored);
        };
        search.scan_log()?;
        self.decrypt(search.finish())
    }

    /// The same, with one batch for each stored one.
    pub(crate) fn each_visible(&self, stored: Bytes) -> Result<Bytes, ReadError> {
        let Some(mut search) = self.search_markers(&stored)? else {
            return self.decrypt(stored);
        };
        search.scan_log()?;
        self.decrypt(search.filter.finish())
    }
}
