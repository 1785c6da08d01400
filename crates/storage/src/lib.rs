//! The partition log on disk.
//!
//! One [`PartitionLog`] per partition is its only writer and is owned by one task; any number of
//! [`LogReader`]s read beside it. Everything here blocks, nothing reads a wall clock, and every
//! access to files goes through [`Disk`]. The formats are specified in `log_format.md`.
//!
//! What an fsync has confirmed is found again after a crash, byte for byte; what the disk has
//! damaged since is reported and stepped over, never served and never silently cut off.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod active_index;
mod age;
mod append;
mod checkpoint;
mod compaction;
pub mod deduplication;
mod deferred;
pub mod descriptors;
mod disk;
mod encryption;
mod epochs;
mod error;
mod files;
mod index;
pub mod inspect;
mod journal;
mod key_pages;
mod keys;
mod listing;
mod log;
mod loss;
mod parts;
pub mod platform;
mod private;
mod producer_file;
mod producers;
mod quarantine;
mod reader;
mod reclaim;
mod recompress;
mod recovery;
mod repair;
mod replicate;
mod retention;
mod rewrite;
mod segment;
mod split;
mod transactions;
mod truncate;
mod uncommitted;
mod unstable_seek;
mod walk;

pub use compaction::CompactionRules;
pub use compaction::CompactionStats;
pub use compaction::Horizon;
pub use compaction::INDEX_BYTES;
pub use compaction::LogOwner;
pub use disk::create_dirs;
pub use disk::{Disk, DiskDir, DiskFile, OpenMode, StdDisk};
pub use encryption::KeySource;
pub use error::{AppendError, OpenError, ReadError, ReplicateError, StorageError};
pub use files::FileCache;
pub use journal::Replayed;
pub use journal::{Journal, JournalFile, NewMarker, Unflushed};
pub use keys::KnownKeys;
pub use log::{LogOptions, PartitionLog};
pub use loss::loss_is_known;
pub use private::{close_to_others, create_private_dir};
pub use reader::{HighWatermark, LogReader, LogStats};
pub use recompress::Recompression;
pub use recovery::Recovery;
pub use repair::{Damage, Mended, Survey};
pub use replicate::{Digest, Gap, ReplicaBatches};
pub use retention::{Deleted, destroy};
pub use rewrite::Recompressed;
pub use rewrite::RecordDigest;
pub use segment::SegmentHeader;
pub use transactions::MarkerSearch;

#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
