//! Appends that require only that one key was not written since an offset (PROTOCOL Q12).

use super::job::Waiting;
use super::sought::ASKS;
use pilgrimage_core::record::Batch;
use pilgrimage_core::types::{Offset, limits};
use pilgrimage_storage::LogReader;

const READ_BYTES: usize = 256 * 1024;
/// The most that one condition reads while other appends wait.
const TAIL_BYTES: usize = 2 * limits::GROUP_COMMIT_BYTES;

/// Whether the log certainly has no record with `key` from `since` on, committed or not. False if that
/// takes more than `max_bytes` to read, or a read fails. Blocking.
pub fn lacks_key(log: &LogReader, key: &[u8], since: Offset, max_bytes: usize) -> bool {
    let search = || {
        let (mut at, end, mut left) = (since, log.log_end(), max_bytes);
        while at < end {
            let stored = log.read_replica(at, READ_BYTES).ok()?.batches;
            let mut batches = log.decrypt(stored).ok().filter(|it| !it.is_empty())?;
            while !batches.is_empty() {
                let batch = Batch::take(&mut batches).ok()?;
                left =
                    left.checked_sub(batch.bytes().len().max(batch.header.unpacked_len as usize))?;
                for record in batch.unpack().ok()?.records() {
                    if record.ok()?.key == Some(key) {
                        return Some(false);
                    }
                }
                at = batch.header.end_offset();
            }
        }
        Some(since <= end)
    };
    search().unwrap_or(false)
}

/// Decides the key conditions of a group, and moves their appends to its front, where only the log precedes them.
/// One whose condition fails can still be recognised as a retry.
pub(super) fn decide(log: &LogReader, group: &mut [Waiting]) {
    if group.iter().all(|it| it.condition_key.is_none()) {
        return;
    }
    group.sort_by_key(|it| it.condition_key.is_none());
    let mut written = Vec::new();
    for waiting in group {
        if let (Some(key), Some(since)) = (waiting.condition_key.take(), waiting.request.expected) {
            let holds = !written.contains(&key) && lacks_key(log, &key, since, TAIL_BYTES);
            waiting.request.expected = (!holds).then_some(ASKS);
            written.extend(holds.then_some(key));
        }
    }
}
