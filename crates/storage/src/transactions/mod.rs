//! Kafka transactions in a log (PROTOCOL 2.24): which are open, and which batches readers may see.
//!
//! A reader looks ahead for the markers that it needs. If one is missing, the transaction counts as open again, until
//! it gets a marker or its outcome is declared unknown.

#![allow(missing_docs, reason = "exported only to our other crates")]

mod cache;
mod index;
mod scan;
mod search;

pub(super) use cache::{MarkerCache, MarkerWeight, Searched};
pub(super) use index::MARKERS;
pub(super) use scan::tag_at;
pub use search::MarkerSearch;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::error::{ReadError, StorageError};
use super::files::{FileCache, FileId};
use super::reader::{LogReader, Shared};
use pilgrimage_core::record::{Decision, Header, TransactionKey, TransactionTag};
use pilgrimage_core::transaction::{OPEN, OpenTransaction, OpenTransactions};
use pilgrimage_core::types::Offset;

/// Where a log's oldest open transaction starts. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct FirstOpen(Arc<AtomicU64>);

impl Default for FirstOpen {
    fn default() -> Self {
        Self(Arc::new(u64::MAX.into()))
    }
}

impl FirstOpen {
    pub(super) fn get(&self) -> Option<Offset> {
        let first = self.0.load(Ordering::Acquire);
        (first != u64::MAX).then_some(Offset(first))
    }

    fn set(&self, first: Option<Offset>) {
        self.0
            .store(first.map_or(u64::MAX, |it| it.0), Ordering::Release);
    }
}

pub(super) struct Transactions {
    first: FirstOpen,
    state: Mutex<State>,
}

struct State {
    open: OpenTransactions,
    /// Those whose marker is lost, and which may have committed.
    unknown: BTreeSet<TransactionKey>,
    /// Names the log in the cache of searches, until it is truncated or repaired.
    history: FileId,
    /// The last run of aborted batches that a reader crossed. A read that timed out in it resumes at its end.
    gap: Option<Box<Header>>,
}

impl Transactions {
    pub(super) fn new(files: &FileCache, first: FirstOpen) -> Self {
        let state = State {
            open: OpenTransactions::default(),
            unknown: BTreeSet::new(),
            history: files.next_id(),
            gap: None,
        };
        Self {
            first,
            state: state.into(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        self.first.set(state.open.first());
    }

    pub(super) fn truncate(&self, end: Offset, files: &FileCache) {
        self.change(|state| {
            state.open.truncate(end);
            state.unknown.clear();
            (state.history, state.gap) = (files.next_id(), None);
        });
    }
}

/// It travels inside `ReadError::Io`.
#[derive(Debug, thiserror::Error)]
#[error("the marker of the Kafka transaction at offset {} is lost", .0.start)]
struct UnknownOutcome(Range<Offset>);

fn unknown_outcome(offsets: Range<Offset>, dir: &Path) -> ReadError {
    ReadError::Io(StorageError::Io {
        action: "read",
        path: dir.to_owned(),
        source: io::Error::other(UnknownOutcome(offsets)),
    })
}

impl ReadError {
    /// The offsets that are withheld because their transaction's marker is lost, if that is why the read failed.
    pub fn unknown_outcome(&self) -> Option<Range<Offset>> {
        let Self::Io(StorageError::Io { source, .. }) = self else {
            return None;
        };
        let UnknownOutcome(offsets) = source.get_ref()?.downcast_ref::<UnknownOutcome>()?;
        Some(offsets.clone())
    }
}

impl Shared {
    /// Takes in a batch that was just written, before the high watermark passes it.
    pub(super) fn note_batch(&self, batch: &[u8], header: &Header, is_new: bool) {
        if let Some(first) =
            TransactionTag::of(batch).and_then(|it| self.note_tag(it, header, is_new))
            && let Err(error) = self.index_marker(first, header.base_offset, batch)
        {
            tracing::warn!(dir = %self.place.dir.display(), %error, "cannot write the marker index");
        }
    }

    /// Takes in the log's next tag. If that ends a transaction, returns its first offset.
    pub(super) fn note_tag(
        &self,
        tag: TransactionTag,
        header: &Header,
        is_new: bool,
    ) -> Option<Offset> {
        let mut first = None;
        self.transactions.change(|state| {
            state.unknown.remove(&tag.key);
            if let Some(ended) = state.open.on_batch(tag, header, is_new) {
                self.cache_search(state.history, ended, header.base_offset, tag.marker);
                first = Some(ended.first);
            }
        });
        first
    }

    fn cache_search(
        &self,
        history: FileId,
        of: OpenTransaction,
        until: Offset,
        decision: Option<Decision>,
    ) {
        self.place.files.searches.insert(
            (history, of.key),
            Searched {
                from: of.first,
                until,
                decision,
            },
        );
    }
}

impl LogReader {
    /// Where the oldest open Kafka transaction starts.
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.shared.transactions.first.get()
    }

    /// Whether compaction may have removed a marker. It cannot have in a log that never had a marked batch.
    pub fn may_have_purged_markers(&self) -> bool {
        let segments = self.shared.segments.load();
        let last = segments.last().and_then(|last| last.header.as_ref());
        self.horizon().purged != Offset::ZERO && last.is_none_or(|header| header.marked)
    }

    pub fn open_transactions<T>(&self, look: impl FnOnce(&OpenTransactions) -> T) -> T {
        look(&self.shared.transactions.lock().open)
    }

    /// Closes a transaction if the log has its marker at or after `from`, as after a repair, and returns whether it
    /// did. Blocking.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the marker may be among corrupt batches.
    pub fn close_if_marked(&self, key: TransactionKey, from: Offset) -> Result<bool, ReadError> {
        let history = self.shared.transactions.lock().history;
        let (mut from, end, mut corrupt) = (from.max(self.replica_start()), self.log_end(), None);
        while from < end
            && let Some(chunk) = self.shared.scan_chunk(history, from)?
        {
            if chunk.found.iter().any(|it| it.key == key && from <= it.at) {
                self.shared.transactions.change(|state| {
                    state.open.remove(key);
                });
                return Ok(true);
            }
            (from, corrupt) = (chunk.end, corrupt.or(chunk.corrupt));
        }
        corrupt.map_or(Ok(false), |offset| Err(ReadError::Corrupt { offset }))
    }

    /// Closes a transaction without a decision. Reads of its batches fail until a marker or a repair arrives.
    pub fn close_as_unknown(&self, key: TransactionKey) {
        self.shared.transactions.change(|state| {
            if state.open.remove(key).is_some() {
                if OPEN <= state.unknown.len() {
                    state.unknown.pop_first();
                }
                state.unknown.insert(key);
            }
        });
    }
}
