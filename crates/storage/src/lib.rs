//! The partition log on disk (layer 3).
//!
//! One [`PartitionLog`] per partition is its only writer and is owned by one task; any number of
//! [`LogReader`]s read beside it. Everything here blocks, nothing reads a wall clock, and every
//! access to files goes through [`Disk`]. The formats are specified in [`crate::docs::log_format`].
//!
//! What an fsync has confirmed is found again after a crash, byte for byte; what the disk has
//! damaged since is reported and stepped over, never served and never silently cut off.

mod append;
mod checkpoint;
mod compaction;
mod disk;
mod encryption;
mod epochs;
mod error;
mod files;
mod index;
pub mod inspect;
mod journal;
mod keys;
mod listing;
mod log;
mod loss;
mod parts;
mod producers;
mod quarantine;
mod reader;
mod recompress;
mod recovery;
mod repair;
mod replicate;
mod retention;
mod rewrite;
mod segment;
mod truncate;
mod walk;

pub(crate) use compaction::{CompactionRules, CompactionStats, Horizon, INDEX_BYTES, LogOwner};
pub(crate) use disk::create_dirs;
pub use disk::{Disk, DiskDir, DiskFile, OpenMode, StdDisk};
pub(crate) use encryption::KeySource;
pub use error::{AppendError, OpenError, ReadError, ReplicateError, StorageError};
pub use files::FileCache;
pub(crate) use journal::{Journal, Replayed};
pub use keys::KnownKeys;
pub use log::{LogOptions, PartitionLog};
pub use loss::loss_is_known;
pub use reader::{HighWatermark, LogReader, LogStats};
pub use recompress::Recompression;
pub use recovery::Recovery;
pub use repair::{Damage, Mended, Survey};
pub use replicate::{Digest, Gap, ReplicaBatches};
pub use retention::{Deleted, destroy};
pub use rewrite::Recompressed;
pub(crate) use rewrite::RecordDigest;
pub use segment::SegmentHeader;

#[cfg(test)]
pub(crate) mod tests;
