//! What searches for markers have read, so that overlapping transactions do not read it again.

use std::sync::Arc;

use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::files::FileId;
use pilgrimage_core::record::{Decision, Header, TransactionKey, TransactionTag};
use pilgrimage_core::transaction::OpenTransaction;
use pilgrimage_core::types::Offset;

/// Keyed by a log's history, and by what was read.
pub(crate) type MarkerCache = Cache<(FileId, Source), Markers, MarkerWeight>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    /// The chunk of a segment that ends at this offset.
    Log(FileId, Offset),
    /// The page of a segment's marker index that ends at this position.
    Index(FileId, u64),
    /// A block in the object store, from this offset on.
    Store(Offset),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Marker {
    pub(super) key: TransactionKey,
    pub(super) decision: Decision,
    pub(super) at: Offset,
    /// Where its transaction starts, which only the index knows. Otherwise the same as `at`.
    pub(super) first: Offset,
}

impl Marker {
    pub(super) fn of(tag: TransactionTag, header: &Header) -> Option<Self> {
        Some(Self {
            key: tag.key,
            decision: tag.marker?,
            at: header.base_offset,
            first: header.base_offset,
        })
    }

    /// Whether it is known to be the first marker after these batches.
    pub(super) fn ends(&self, open: OpenTransaction) -> bool {
        self.key == open.key && (self.first..self.at).contains(&open.first)
    }
}

/// The markers of one [`Source`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Markers {
    pub(super) found: Arc<[Marker]>,
    /// Where the next chunk or block starts.
    pub(super) end: Offset,
    /// The first corrupt offset that may hide a marker.
    pub(super) corrupt: Option<Offset>,
}

#[derive(Clone)]
pub(crate) struct MarkerWeight;

impl Weighter<(FileId, Source), Markers> for MarkerWeight {
    fn weight(&self, _: &(FileId, Source), markers: &Markers) -> u64 {
        128 + size_of_val::<[Marker]>(&markers.found) as u64
    }
}

/// A transaction has no marker in `from..until`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Searched {
    pub(super) from: Offset,
    pub(super) until: Offset,
    /// Present if its marker is at `until`.
    pub(super) decision: Option<Decision>,
}
