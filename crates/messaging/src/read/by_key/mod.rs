//! Wakes the readers that wait for one key, so that a record costs nothing for those of other keys.
//!
//! One task for each partition reads new records once and gives them to the topic's [`Table`]. That only saves reads:
//! wherever it does not know, or the task has ended, a reader reads the log and meets its errors itself.

mod table;

pub use table::NextRead;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::table::{ReaderId, Table};
use super::{Reader, RecordCursor, Source, report_corrupt};
use crate::FetchError;
use crate::budget::{Budget, Holder};
use pilgrimage_core::record::{RecordRef, partition_for_key};
use pilgrimage_core::types::{
    FetchPosition, Offset, Partition, ReadReplica, Timestamp, TopicId, TopicName,
};

const READ_BYTES: usize = 256 * 1024;
/// How long a partition is followed without readers, which may be between two polls or about to reconnect.
const LINGER: Duration = Duration::from_secs(30);
/// How soon a partition whose end is unknown is read again.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The tables of a node, by topic and by whether they read the local replica.
pub(super) struct KeyTables {
    memory: Budget,
    tables: Mutex<BTreeMap<(TopicId, bool), Weak<Shared>>>,
}

impl KeyTables {
    pub(super) fn new(memory: &Budget) -> Self {
        let (memory, tables) = (memory.clone(), Mutex::default());
        Self { memory, tables }
    }
}

/// What the readers and the tasks of one topic share.
struct Shared {
    reader: Arc<Reader>,
    topic: TopicId,
    name: TopicName,
    replica: ReadReplica,
    table: Mutex<Table>,
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reader {
    /// Each partition that the hash of `key` has chosen as the topic grew, and since when. The oldest comes first.
    pub fn homes_of_key(
        &self,
        name: &TopicName,
        key: &[u8],
    ) -> Result<Vec<(Partition, Timestamp)>, FetchError> {
        let topic = self.heard_topic(name)?;
        let (mut homes, mut count) = (Vec::new(), 0);
        for added in topic
            .partitions
            .chunk_by(|a, b| a.record.added_at == b.record.added_at)
        {
            count += added.len() as u32;
            let since = added[0].record.added_at.unwrap_or(Timestamp(i64::MIN));
            homes.push((Partition(partition_for_key(key, count)), since));
        }
        homes.dedup_by_key(|home| home.0);
        Ok(homes)
    }

    /// Whether one node leads all partitions of the topic, so that their append times come from one clock.
    pub fn has_one_leader(&self, name: &TopicName) -> Result<bool, FetchError> {
        let topic = self.heard_topic(name)?;
        let mut pairs = topic.partitions.windows(2);
        Ok(pairs.all(|pair| pair[0].record.leader == pair[1].record.leader))
    }

    /// Registers a reader of `key`. If it `decodes`, every key in the schema registry's wire format concerns it too.
    pub fn wait_for_key(
        self: &Arc<Self>,
        (name, replica): (&TopicName, ReadReplica),
        key: &[u8],
        decodes: bool,
    ) -> Result<KeyWait, FetchError> {
        let (topic, all) = (self.heard_topic(name)?, &self.key_tables);
        let index = (topic.entry.id, replica == ReadReplica::Local);
        let mut tables = all.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let known = tables.get(&index).and_then(Weak::upgrade);
        let shared = known.unwrap_or_else(|| {
            let shared = Arc::new(Shared {
                reader: self.clone(),
                topic: topic.entry.id,
                name: name.clone(),
                replica,
                table: Table::new(topic.partitions.len(), &all.memory).into(),
            });
            tables.retain(|_, table| table.strong_count() != 0);
            tables.insert(index, Arc::downgrade(&shared));
            shared
        });
        drop(tables);
        let wake = Arc::<Notify>::default();
        let id = shared.table().join(key, decodes, wake.clone());
        Ok(KeyWait { shared, id, wake })
    }
}

/// A reader of one key, until it is dropped. It may be given records of other keys, and must filter them out.
pub struct KeyWait {
    shared: Arc<Shared>,
    id: ReaderId,
    wake: Arc<Notify>,
}

impl KeyWait {
    /// Moves `at` past the records that do not concern the reader, and raises `high_watermark` to the one last seen.
    pub fn next(
        &self,
        partition: Partition,
        at: &mut FetchPosition,
        high_watermark: &mut Offset,
    ) -> NextRead {
        let mut table = self.shared.table();
        table.next((self.id, partition), at, high_watermark)
    }

    /// Whether the record's key is in the schema registry's wire format, and may thus decode to any key.
    pub fn is_encoded(record: &RecordRef<'_>) -> bool {
        table::is_encoded(record)
    }

    /// Must be called when a read that [`next`](Self::next) has asked for has brought the reader to the partition's `end`.
    pub fn on_end(&self, partition: Partition, end: FetchPosition) {
        let shared = &self.shared;
        if shared.table().on_end((self.id, partition), end) {
            let (tasks, task) = (
                shared.reader.node.tasks(),
                TailTask(shared.clone(), partition),
            );
            let (stop, holder) = (tasks.stopping(), Holder::default().task("key readers"));
            tasks.spawn_for_request("key-readers", async move {
                stop.run_until_cancelled(holder.scope(task.run())).await;
            });
        }
    }

    /// Whether [`woken`](Self::woken) is all that a reader of so many partitions needs. Otherwise it must also wait for
    /// the topic's progress.
    pub fn covers(&self, partitions: usize) -> bool {
        self.shared.table().waiting_in(self.id) == partitions
    }

    /// Returns once the reader may have something to do. Cancel-safe.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for KeyWait {
    fn drop(&mut self) {
        self.shared.table().leave(self.id);
    }
}

/// The task of one partition. However it ends, the readers go on by themselves.
struct TailTask(Arc<Shared>, Partition);

impl Drop for TailTask {
    fn drop(&mut self) {
        self.0.table().stop(self.1);
    }
}

impl TailTask {
    async fn run(&self) -> Option<()> {
        let (shared, reader, partition) = (&self.0, &self.0.reader, self.1);
        let source = reader.source(&shared.name, partition, shared.replica);
        let mut progress = reader.progress_of(&*reader.node.topic_by_id(shared.topic)?);
        let mut used_at = Instant::now();
        while used_at.elapsed() <= LINGER {
            progress.mark_unchanged();
            let partitions = reader.node.topic_by_id(shared.topic)?.partitions.len();
            let head = {
                let mut table = shared.table();
                table.set_partitions(partitions);
                if table.has_readers() {
                    used_at = Instant::now();
                }
                table.head(partition)?
            };
            let longest_wait = self.read(&source, head).await?;
            if longest_wait.is_zero() {
                tokio::task::yield_now().await;
            } else if let Ok(changed) = timeout(longest_wait, progress.changed()).await {
                changed.ok()?;
            }
        }
        None
    }

    /// Distributes the records at `head`, and returns how long to wait for more. None if the partition cannot be read.
    async fn read(&self, source: &Source, head: FetchPosition) -> Option<Duration> {
        let (shared, reader, partition) = (&self.0, &self.0.reader, self.1);
        let mut memory = reader.budget.reserve(READ_BYTES).await;
        let fetched = match memory.run(source.fetch(head, READ_BYTES)).await {
            Err(error) if error.leaves_end_open() => {
                shared.table().set_open_end(partition, Some(error));
                return Some(RETRY_BACKOFF);
            }
            fetched => fetched.ok()?,
        };
        shared.table().set_open_end(partition, None);
        let (end, next) = (fetched.high_watermark, fetched.next.offset);
        let corrupt = |cause| report_corrupt(&shared.name, partition, head.offset, cause);
        let mut cursor = RecordCursor::open(reader.decompression(), fetched.batches).await;
        while !cursor.is_empty() {
            let batch = cursor.next_batch().map_err(corrupt).ok()?;
            let unpacked = batch.decompress().map_err(corrupt).ok()?;
            let batch = (&batch.header, unpacked.records());
            let given = shared
                .table()
                .on_batch(partition, batch, end)
                .map_err(corrupt)
                .ok()?;
            let records_out = &reader.node.stats().records_out;
            records_out.fetch_add(given, Ordering::Relaxed);
        }
        let has_more = head.offset < next && next < end;
        Some(if has_more { Duration::ZERO } else { LINGER / 2 })
    }
}
