//! Frees the disk space of deleted records that share their segment with others. Every replica does so alone.
//!
//! What remains of the segment is [split](super::split) off piece by piece, from the end. Each piece gives its space
//! back before the next is copied, so a nearly full disk has enough.

use super::disk::OpenMode;
use super::error::{Attempt, StorageError};
use super::files::FileId;
use super::index::{self, Entry};
use super::log::{PartitionLog, Standing};
use super::retention::{Deleted, least_excess};
use super::segment::{FIRST, Segment};
use pilgrimage_core::types::Offset;

const MIB: u64 = 1024 * 1024;
/// The largest piece, unless a batch is larger.
const PIECE_BYTES: u64 = 16 * MIB;
/// Bytes after which a call ends while the disk has room, because appends wait for it.
const CALL_BYTES: u64 = 128 * MIB;
/// Free bytes beside the largest batch, with fewer of which the pieces would be too many.
const ROOM_BYTES: u64 = 2 * MIB;

/// The deleted bytes of a segment at one log start. It is kept so that each pass need not load the index.
#[derive(Clone, Copy)]
pub(super) struct DeletedPart {
    of: (FileId, Offset),
    bytes: u64,
}

impl PartitionLog {
    /// Frees the space of records below the log's start, if that is worth copying the rest of their segment. On a disk
    /// without room for that, it leaves them to a later call.
    ///
    /// # Errors
    /// When the disk fails; no record is lost.
    pub fn reclaim(&mut self) -> Result<Deleted, StorageError> {
        self.check_poison()?;
        // Either way of freeing space would seal it.
        let is_spared = self.spares_active_segment();
        if is_spared && self.shared.segments.load().len() == 1 {
            return Ok(Deleted::default());
        }
        // The segment may have reserved much before the limit was lowered.
        let reserved = self.active.as_ref();
        let reserved = reserved.map_or(0, |it| it.allocated.saturating_sub(it.len));
        let most = self.options.allowed_excess().filter(|_| !is_spared);
        if most.is_some_and(|most| most.max(MIB) < reserved) {
            self.roll_if_room()?;
        }
        if !self.is_worth_reclaiming()? {
            return Ok(Deleted::default());
        }
        let before = self.reader().stats().bytes;
        let segments = match self.delete_first_in_part() {
            Err(error) if error.is_full() && !self.poisoned => {
                tracing::warn!(%error, "cannot free the space of deleted records yet");
                0
            }
            done => done?,
        };
        let bytes = before.saturating_sub(self.reader().stats().bytes);
        Ok(Deleted { segments, bytes })
    }

    /// Whether the disk is near the reserve at which a node refuses appends, or within it.
    pub fn is_short_of_space(&self) -> bool {
        let space = self.place().disk.space(&self.place().dir);
        space.is_ok_and(|(free, total)| free < (total / 10).min(3 << 30))
    }

    fn free_bytes(&self) -> u64 {
        let space = self.place().disk.space(&self.place().dir);
        space.map_or(u64::MAX, |(free, _)| free)
    }

    fn is_worth_reclaiming(&mut self) -> Result<bool, StorageError> {
        let segments = self.shared.segments.load_full();
        let Some(first) = segments.first().filter(|it| it.base < self.log_start()) else {
            return Ok(false);
        };
        let (deleted, all) = (self.deleted_bytes(first)?, self.reader().stats().bytes);
        // Otherwise the segment is left to go as a whole, which costs nothing.
        Ok(least_excess() <= deleted
            && (MIB.max(all / 2) <= deleted
                || (self.options.allowed_excess()).is_some_and(|most| most <= deleted)
                || self.is_short_of_space()))
    }

    fn deleted_bytes(&mut self, first: &Segment) -> Result<u64, StorageError> {
        let (start, of) = (self.log_start(), (first.id, self.log_start()));
        if self.log_end() <= start {
            return Ok(first.len());
        }
        if let Some(known) = self.deleted_part.filter(|it| it.of == of) {
            return Ok(known.bytes);
        }
        let point = first.with_points(self.place(), |points| index::floor(points, start))?;
        let bytes = point.map_or(0, |it| it.position - FIRST);
        self.deleted_part = Some(DeletedPart { of, bytes });
        Ok(bytes)
    }

    /// Returns how many segments have gone.
    fn delete_first_in_part(&mut self) -> Result<u32, StorageError> {
        if self.shared.segments.load().len() == 1 {
            self.touched = true;
            self.learn_marks();
            // This also gives reserved space back.
            self.seal_or_poison()?;
        }
        let (start, segments) = (self.log_start(), self.shared.segments.load_full());
        let Some(first) = segments.first() else {
            return Ok(0);
        };
        let points = first.with_points(self.place(), <[Entry]>::to_vec)?;
        let end = segments.get(1).map_or(self.log_end(), |next| next.base);
        // The number of points whose batches go.
        let gone = match end <= start {
            true => points.len(),
            false => (points.partition_point(|it| it.offset <= start)).saturating_sub(1),
        };
        self.make_room(first, &points[gone..])?;
        self.begin_successor()?;
        let next = self.shared.segments.load().get(1).cloned();
        let bytes = self.reader().stats().bytes;
        if next.is_none_or(|next| self.spares_segments_before(&next, bytes)) {
            return Ok(0);
        }
        let (mut left, mut len) = (points.len(), first.len());
        while gone < left && (first.len() - len < CALL_BYTES || self.is_short_of_space()) {
            let most = self.options.allowed_excess().unwrap_or(PIECE_BYTES);
            let most = most.min(PIECE_BYTES).min(self.free_bytes() / 2);
            let most = most.max(least_excess());
            let at = points[..left].partition_point(|it| it.position + most < len);
            left = at.clamp(gone, left - 1);
            self.split_first(&points[..left], points[left])?;
            len = points[left].position;
        }
        Ok(self.delete_before(start)?.segments)
    }

    /// On a disk that is too full for one piece, punches a hole into the deleted part of `first`, which ends where
    /// `kept` begins. It spares the newest of those batches if it can, because their marks are still to be read.
    fn make_room(&mut self, first: &Segment, kept: &[Entry]) -> Result<(), StorageError> {
        let starts = kept.iter().map(|it| it.position);
        let ends = starts.clone().skip(1).chain([first.len()]);
        let largest = starts.zip(ends).map(|(from, to)| to - from).max();
        let largest = largest.unwrap_or(0);
        let (free, wanted) = (self.free_bytes(), largest + ROOM_BYTES);
        let end = kept.first().map_or(first.len(), |it| it.position);
        // A hole that is of no use would stay, and look like corruption to a new replica.
        if wanted <= free || free + end < largest + least_excess() / 2 {
            return Ok(());
        }
        // Recovery takes a hole for a torn write unless it knows that the bytes had been durable.
        self.sync()?;
        self.store_checkpoint(None, Standing::Open, true)?;
        let file = self.place().disk.open(&first.path, OpenMode::Write);
        let file = file.attempt("open", &first.path)?;
        for end in [end.min(largest + PIECE_BYTES), end] {
            // Without holes, smaller pieces may still fit.
            if wanted <= self.free_bytes() || file.punch_hole(FIRST..end).is_err() {
                break;
            }
            file.sync_all().attempt("fsync", &first.path)?;
        }
        Ok(())
    }
}
