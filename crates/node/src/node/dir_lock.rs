//! Locks the data directory for one process, and notices when it is removed or replaced.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::error::OpenError;
use pilgrimage_metadata::make_room_to_start;
use pilgrimage_storage::{close_to_others, create_private_dir};

/// The file that is locked.
const LOCK: &str = "lock";

/// Makes the directory if need be, locks it for this process, closes it to other users, and proves that it can be written.
pub(crate) fn claim(storage: &Path) -> Result<File, OpenError> {
    let unusable = |error: std::io::Error| OpenError::Unusable {
        path: storage.to_owned(),
        reason: format!("{error}; --storage names another directory"),
    };
    match std::fs::metadata(storage) {
        Ok(found) if !found.is_dir() => return Err(OpenError::NotADirectory(storage.to_owned())),
        Ok(_) => {}
        Err(_) => create_private_dir(storage).map_err(unusable)?,
    }
    let lock = File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(storage.join(LOCK))
        .map_err(unusable)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(OpenError::InUse(storage.to_owned())),
        Err(TryLockError::Error(error)) => return Err(unusable(error)),
    }
    close_to_others(storage);
    make_room_to_start(storage);
    // A read-only or full disk shows itself here and not at the first message.
    let probe = storage.join("probe");
    std::fs::write(&probe, [0; 4096]).map_err(unusable)?;
    let synced = File::open(&probe).and_then(|file| file.sync_all());
    synced
        .and_then(|()| std::fs::remove_file(&probe))
        .map_err(unusable)?;
    Ok(lock)
}

/// Knows the directory again.
#[derive(Debug)]
pub(super) struct Claimed {
    lock: PathBuf,
    file: (u64, u64),
}

impl Claimed {
    pub(super) fn new(storage: &Path, lock: &File) -> Result<Self, OpenError> {
        let found = lock.metadata().map_err(|error| OpenError::Unusable {
            path: storage.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(Self {
            lock: storage.join(LOCK),
            file: (found.dev(), found.ino()),
        })
    }

    /// Whether the directory was removed, or another one is in its place: files that are open can be
    /// written and synced all the same, and nobody will ever read them again.
    pub(super) fn is_gone(&self) -> bool {
        match std::fs::metadata(&self.lock) {
            Ok(found) => (found.dev(), found.ino()) != self.file,
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_was_removed_is_gone_also_if_another_takes_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let storage = dir.path().join("node");
        let lock = claim(&storage).unwrap();
        let claimed = Claimed::new(&storage, &lock).unwrap();
        assert!(!claimed.is_gone());
        std::fs::rename(&storage, dir.path().join("away")).unwrap();
        assert!(claimed.is_gone());
        drop(claim(&storage).unwrap());
        assert!(claimed.is_gone());
    }
}
