//! Room that is kept for commands that make room (PROTOCOL D3): on a disk that something else has filled to
//! the last byte, topics and subscriptions can still be deleted.

use std::io;
use std::path::Path;

use super::command::Command;
use super::raft::Proposal;
use pilgrimage_storage::{Disk, OpenMode, StdDisk};

const FILE: &str = "ballast";
const BYTES: u64 = 4 << 20;
/// Free bytes that a disk has when some are put aside.
const PLENTY: u64 = 4 * BYTES;
/// What one command takes at most, in the log and in the database.
const ONE: u64 = 256 << 10;

/// Puts room aside, if there is plenty and none is.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let file = dir.join(FILE);
    if disk.space(dir)?.0 < PLENTY {
        return Ok(());
    }
    let mode = match disk.exists(&file)? {
        true => OpenMode::Write,
        false => OpenMode::Create,
    };
    disk.open(&file, mode)?.allocate(BYTES)
}

/// Gives back what the node whose directory is `storage` has put aside, if it needs that to start.
pub fn make_room_to_start(storage: &Path) {
    if StdDisk.space(storage).is_ok_and(|(free, _)| free < BYTES) {
        drop_all(&StdDisk, &storage.join("raft"));
    }
}

/// Gives back what was put aside, for what is agreed on and must be written.
pub(super) fn drop_all(disk: &dyn Disk, dir: &Path) {
    // Not there: it was given back before.
    let _ = disk.remove(&dir.join(FILE));
}

/// Gives back what was put aside. Whether there is room for a command now.
pub(super) fn drop_for(proposal: &Proposal, disk: &dyn Disk, dir: &Path) -> bool {
    let deletes = |command: &Command| match command {
        Command::DeleteTopic { .. } | Command::FinishDelete { .. } => true,
        Command::AlterTopic { patch, .. } => {
            patch.retention_ms.is_some() || patch.retention_bytes.is_some()
        }
        _ => false,
    };
    let makes_room = match proposal {
        Proposal::Command { command, .. } | Proposal::Topic { command, .. } => deletes(command),
        Proposal::TopicChange { change, .. } => {
            (change.settings.as_ref()).is_some_and(|(command, ..)| deletes(command))
        }
        // A deleted subscription no longer keeps records from retention.
        Proposal::Catalog { edit, .. } => edit.only_deletes(),
        // A tiered topic deletes nothing from the disk without it.
        Proposal::Tier { .. } => true,
        _ => false,
    };
    if !makes_room {
        return false;
    }
    // If that was done before, there may be some left of it.
    drop_all(disk, dir);
    disk.space(dir).is_ok_and(|(free, _)| ONE <= free)
}
