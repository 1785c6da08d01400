//! A move task as the catalog stores it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::auth::Owner;
use crate::topics::MoveStatus;
use pilgrimage_core::types::{GroupName, Timestamp, TopicId};

/// Stands for the error about an invalid record, which can quote its key or value.
pub(super) const REFUSED: &str = "the destination refuses a message, for example by its schema: receive the message \
                                  and send it there to see why";

/// The order to move the messages of a dead-letter queue, and how far that has come.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MoveTask {
    /// Its id.
    pub id: Uuid,
    /// The dead-letter queue, and the ARN by which the client has named it.
    pub source: (GroupName, String),
    /// The topic of that queue, with which the task is stored.
    pub topic: TopicId,
    /// The same of the destination. Without one, each message returns to the queue that gave it up.
    pub destination: Option<(GroupName, String)>,
    /// Whether the queues are FIFO queues, whose messages are all in partition 0.
    pub is_fifo: bool,
    /// The most messages in a second.
    pub rate: Option<u32>,
    /// Whose rights it uses. None on a node without authentication.
    pub owner: Option<Owner>,
    /// When it started.
    pub started: Timestamp,
    /// The messages that were waiting then. It moves no more, or it would never end while they keep failing.
    pub to_move: u64,
    /// The messages that it has moved. A crash can leave its last batch uncounted.
    pub moved: u64,
    /// Its status.
    pub status: MoveStatus,
    /// Why it has failed. The catalog is not encrypted, so this never quotes a message.
    pub failure: Option<String>,
}

/// The tasks in a catalog entry, the latest first.
pub(super) fn parse(entry: Option<&str>) -> Vec<MoveTask> {
    let parsed = entry.and_then(|it| serde_json::from_str(it).ok());
    let mut tasks: Vec<MoveTask> = parsed.unwrap_or_default();
    // Version 0.4.0 stored those errors.
    let failures = tasks.iter_mut().filter_map(|it| it.failure.as_mut());
    for failure in failures.filter(|it| it.starts_with("record ")) {
        REFUSED.clone_into(failure);
    }
    tasks
}
