//! Remembers when the next record of a group was appended, so that the samples of a group at rest read nothing.

use std::time::Duration;

use quick_cache::sync::Cache;

use pilgrimage_core::record::Header;
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::partition::{PartitionHandle, RecordsVersion};

/// The memory of all times, and of one.
const CACHE_BYTES: usize = 4 << 20;
const ENTRY_BYTES: usize = 128;
/// How long a description waits for the object store to learn the age of a record.
const COLD_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) struct AppendTimes(Cache<(PartitionKey, Offset), (RecordsVersion, Timestamp)>);

impl AppendTimes {
    pub(super) fn new(memory: MemoryPlan) -> Self {
        Self(Cache::new(memory.cache(CACHE_BYTES) / ENTRY_BYTES))
    }

    pub(crate) fn clear(&self) {
        self.0.clear();
    }

    /// That of the batch at `offset`. None if it cannot be read, or a rewrite has lost the time.
    pub(super) async fn at(&self, handle: &PartitionHandle, offset: Offset) -> Option<Timestamp> {
        let (key, version) = (
            (PartitionKey::of(handle), offset),
            handle.version_at(offset)?,
        );
        let time = match self.0.get(&key) {
            Some((known, time)) if known == version => time,
            _ => {
                let read = handle.read(offset, 1);
                let batch = match offset < handle.reader().log_start() {
                    true => tokio::time::timeout(tuning::deadline(COLD_TIMEOUT), read)
                        .await
                        .ok()?,
                    false => read.await,
                };
                let time = Header::parse(&batch.ok()?).ok()?.append_time;
                self.0.insert(key, (version, time));
                time
            }
        };
        (time.0 != 0).then_some(time)
    }
}
