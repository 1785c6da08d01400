//! A copy that may lack records which it had acknowledged says so in its directory until the cluster
//! knows it: a node that ended before it could tell would find nothing wrong at its next start.

use std::io::ErrorKind;
use std::path::Path;

use super::disk::{Disk, OpenMode};
use super::error::{Attempt, StorageError};
use super::log::remove_if_there;
use super::segment::Place;

const FILE: &str = "lossy";

/// Notes it, durably: before what may be missing is cut off.
pub(super) fn note(place: &Place) -> Result<(), StorageError> {
    let path = place.dir.join(FILE);
    let file = match place.disk.open(&path, OpenMode::Create) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        file => file.attempt("create", &path)?,
    };
    file.sync_all().attempt("fsync", &path)?;
    place.sync_dir()
}

/// Whether a loss is noted.
pub(super) fn is_noted(place: &Place) -> Result<bool, StorageError> {
    let path = place.dir.join(FILE);
    place.disk.exists(&path).attempt("look for", &path)
}

/// The cluster knows by now that the copy in `dir` may lack records ([`Recovery::lossy`](super::Recovery::lossy)).
///
/// # Errors
/// When that cannot be noted: the copy counts as [lossy](super::Recovery::lossy) again when it is opened next.
pub fn loss_is_known(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    remove_if_there(disk, &dir.join(FILE))?;
    match disk.sync_dir(dir) {
        // All of it was lost.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        synced => synced.attempt("fsync", dir),
    }
}
