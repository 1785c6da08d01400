//! Tells a storage directory from a copy of it (PROTOCOL B1).
//!
//! Each start writes a new file that describes itself. Copying the directory keeps the description, but makes
//! another file.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use pilgrimage_storage::platform::file_identity;

const MARKER: &str = "original";

/// Whether no process has registered from this directory since it was copied.
pub(crate) fn is_copy(storage: &Path) -> bool {
    let marker = storage.join(MARKER);
    let differs =
        || Some(std::fs::read(&marker).ok()? != file_identity(&marker.metadata().ok()?).as_bytes());
    differs() == Some(true)
}

/// Makes this directory the original. Not durable until the directory is synced.
pub(crate) fn note_original(storage: &Path) -> io::Result<()> {
    let new = storage.join(format!("{MARKER}.new"));
    remove_if_there(&new)?;
    let mut file = File::create(&new)?;
    file.write_all(file_identity(&file.metadata()?).as_bytes())?;
    file.sync_all()?;
    std::fs::rename(new, storage.join(MARKER))?;
    remove_if_there(&storage.join(pilgrimage_metadata::RECOVERED_MARKER))
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
