//! The directory of a log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file_name;
use crate::disk::Disk;
use crate::error::{Attempt, StorageError};
use crate::files::FileCache;
use crate::transactions::FirstOpen;
use pilgrimage_core::types::{Offset, Partition, TopicId};

/// Where a log lives: what its writer and readers share.
pub(crate) struct Place {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) files: Arc<FileCache>,
    pub(crate) dir: PathBuf,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: Partition,
    pub(crate) first_open: FirstOpen,
}

impl Place {
    pub(crate) fn segment_path(&self, base: Offset) -> PathBuf {
        self.dir.join(file_name(base))
    }

    pub(crate) fn sync_dir(&self) -> Result<(), StorageError> {
        self.disk
            .sync_dir(&self.dir)
            .attempt("fsync the directory", &self.dir)
    }

    /// Removes a derived or obsolete file; that it is already gone, or stays, does no harm.
    pub(crate) fn remove_quietly(&self, path: &Path) {
        if let Err(error) = self.disk.remove(path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove an obsolete file");
        }
    }
}
