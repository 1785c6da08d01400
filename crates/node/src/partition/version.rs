//! Tells a cache whether the records that it has read are still what a read would return.

use super::PartitionHandle;
use pilgrimage_core::types::{LeaderEpoch, Offset};

/// Within one process, committed records stay the same for as long as their version does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordsVersion {
    epoch: LeaderEpoch,
    /// None on a leader, which truncates nothing. A follower may do so after it has heard of the epoch.
    truncations: Option<u64>,
    is_local: bool,
    /// The id of their segment, or the last upload that dropped records from the object store.
    number: u64,
}

impl RecordsVersion {
    /// Whether the records are read from the disk.
    pub fn is_local(self) -> bool {
        self.is_local
    }
}

impl PartitionHandle {
    /// The version of the batch that has `offset`, unless that offset is deleted. Get it before reading the batch.
    pub fn version_at(&self, offset: Offset) -> Option<RecordsVersion> {
        self.check_not_trimmed(offset).ok()?;
        let is_local = self.reader().log_start() <= offset && !self.prefers_store(offset);
        let number = match is_local {
            true => self.reader().segment_id(offset)?,
            false if offset < self.start() => return None,
            false => self.shared.cold.get()?.pointer(self.dir())?.upload.dropped,
        };
        let role = self.role();
        Some(RecordsVersion {
            epoch: role.epoch,
            truncations: (!role.leads).then(|| self.reader().truncations()),
            is_local,
            number,
        })
    }
}
