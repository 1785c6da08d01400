//! Opening the Raft log off the runtime's threads.

use std::path::Path;
use std::sync::Arc;

use super::database::OpenError;
use super::raft::{self, LogError, OpenedLog, RaftLog};
use pilgrimage_core::types::NodeId;
use pilgrimage_storage::Disk;

pub(super) async fn open_log(
    disk: Arc<dyn Disk>,
    dir: &Path,
    node: NodeId,
) -> Result<OpenedLog, OpenError> {
    let dir = dir.to_owned();
    let open = move || RaftLog::open(disk, &dir, node.0.into(), raft::SEGMENT);
    let joined = tokio::task::spawn_blocking(open).await;
    let opened = joined.map_err(|error| OpenError::Raft {
        why: error.to_string(),
    })?;
    opened.map_err(log_error)
}

fn log_error(error: LogError) -> OpenError {
    let why = error.to_string();
    match error {
        LogError::Amnesia { .. } => OpenError::Amnesia { why },
        LogError::Damaged { .. } => OpenError::RaftLog { why },
        LogError::Storage { dir, source } => OpenError::Directory { path: dir, source },
    }
}
