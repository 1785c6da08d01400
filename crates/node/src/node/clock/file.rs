//! The file in which a node saves cluster time for its next start.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::hold::Hold;
use super::keeper::Saved;
use crate::node::replace_file;
use pilgrimage_core::producer::jumps::Jumps;
use pilgrimage_core::types::Timestamp;
use pilgrimage_storage::platform::boot_id;

const NAME: &str = "clock";

#[derive(Serialize, Deserialize)]
struct Contents {
    time: Timestamp,
    /// Cluster time minus the boot clock, which means something only in the boot `boot_id`.
    offset: Option<i64>,
    boot_id: String,
    hold: Option<Hold>,
    #[serde(default, skip_serializing_if = "Jumps::is_empty")]
    jumps: Jumps,
    is_restored: bool,
}

/// None if the file is absent or unreadable. Blocking.
pub(super) fn read(storage: &Path) -> Option<Saved> {
    let path = storage.join(NAME);
    let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    let contents: Contents = match read {
        Ok(contents) => contents,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the saved time: using that of the last append");
            return None;
        }
    };
    let is_same_boot = !contents.boot_id.is_empty() && contents.boot_id == boot_id();
    Some(Saved {
        time: contents.time,
        offset: contents.offset.filter(|_| is_same_boot),
        hold: contents.hold,
        jumps: contents.jumps,
        is_restored: contents.is_restored,
    })
}

/// Blocking.
pub(super) fn write(storage: &Path, saved: Saved) -> io::Result<()> {
    let contents = Contents {
        time: saved.time,
        offset: saved.offset,
        boot_id: boot_id(),
        hold: saved.hold,
        jumps: saved.jumps,
        is_restored: saved.is_restored,
    };
    replace_file(storage, NAME, &serde_json::to_vec(&contents)?)
}

/// Makes the next start of this directory hold deletion by age at `taken_at`. Blocking.
pub(crate) fn mark_restored(
    storage: &Path,
    taken_at: Timestamp,
    hold: Option<super::Hold>,
) -> io::Result<()> {
    let saved = Saved {
        time: taken_at,
        offset: None,
        hold,
        jumps: Jumps::default(),
        is_restored: true,
    };
    write(storage, saved)
}
