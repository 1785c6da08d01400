//! Appends attempts in the background. No delivery waits for it: what does not fit into its buffer is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::format::{QueueId, Row, Source, encode};
use super::{ACCEPTED, FAILED, History};
use crate::pending::Pending;
use pilgrimage_api::v1::DeliveryAttempt;
use pilgrimage_core::auth::ATTEMPTS_TOPIC;
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::{Compression, Partition, TimestampType, TopicName, TopicPatch};
use pilgrimage_messaging::budget::{Budget, Exhausted, Share};

/// How long attempts collect before they are appended, unless there are many.
const FLUSH_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long a node that stops goes on writing. Its runners take a part of that to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The memory of a waiting row without its error and offsets, and that of an offset. Both cover the encoded form too.
const ROW_BYTES: usize = 384;
const OFFSET_BYTES: usize = 32;
/// The memory of the rows of one append.
const APPEND_BYTES: usize = 1024 * 1024;

fn topic_settings() -> TopicPatch {
    TopicPatch {
        partitions: Some(2),
        auto_replication: Some(true),
        retention_ms: Some(Some(7 * 24 * 3_600_000)),
        retention_bytes: Some(Some(128 << 20)),
        segment_bytes: Some(8 << 20),
        max_record_bytes: Some(2 * APPEND_BYTES as u32),
        // Searches read it fastest so, and stop by these times.
        compression: Some(Compression::Producer),
        timestamp_type: Some(TimestampType::Append),
        ..TopicPatch::default()
    }
}

struct Waiting {
    source: Source,
    row: Row,
    memory: Share,
    _accepted: Share,
}

/// Whether so much waits that it is appended at once.
fn is_filling(buffer: &Budget) -> bool {
    APPEND_BYTES.min(buffer.size() / 4) <= buffer.used()
}

/// Hands attempts to the writer, which ends with the last recorder.
pub(crate) struct Recorder {
    rows: mpsc::Sender<Waiting>,
    buffer: Budget,
    /// The three quarters of the buffer that accepted attempts may take. The rest is for failures.
    accepted: Budget,
    filling: Arc<Notify>,
    /// How many rows the writer was given, and how many of those it has appended.
    queued: AtomicUsize,
    written: watch::Receiver<usize>,
}

impl Recorder {
    /// Waits until the attempts that were kept so far are appended, or the writer has stopped.
    pub(crate) async fn flushed(&self) {
        let (queued, mut written) = (self.queued.load(Ordering::SeqCst), self.written.clone());
        let _ = written.wait_for(|written| queued <= *written).await;
    }

    /// Keeps an attempt with these messages, if the caller has room in the buffer.
    pub(crate) fn keep(&self, queue: QueueId, attempt: &DeliveryAttempt, messages: &[Pending]) {
        let (buffer, accepted) = (self.buffer.of_caller(), self.accepted.of_caller());
        let source = |it: &Pending| Source {
            queue,
            topic: it.topic,
            partition: it.message.partition,
        };
        let error_bytes = 2 * attempt.error.as_ref().map_or(0, String::len);
        let runs = messages.chunk_by(|one, next| source(one) == source(next));
        for (index, run) in runs.enumerate() {
            let bytes = ROW_BYTES + error_bytes + OFFSET_BYTES * run.len();
            let accepted = match attempt.error {
                None => accepted.try_take(bytes),
                Some(_) => Ok(Share::default()),
            };
            let (Ok(accepted), Ok(memory), Ok(slot)) =
                (accepted, buffer.try_take(bytes), self.rows.try_reserve())
            else {
                return;
            };
            let row = Row {
                timestamp: attempt.timestamp,
                id: attempt.id.clone(),
                offsets: run.iter().map(|it| it.message.record.offset.0).collect(),
                records: attempt.records,
                continues: index != 0,
                attempt: attempt.attempt,
                status: attempt.status,
                error: attempt.error.clone(),
                duration_ms: attempt.duration_ms,
            };
            let source = source(&run[0]);
            self.queued.fetch_add(1, Ordering::SeqCst);
            slot.send(Waiting {
                source,
                row,
                memory,
                _accepted: accepted,
            });
        }
        if is_filling(&self.buffer) {
            self.filling.notify_waiters();
        }
    }
}

impl History {
    /// Starts the writer, and sets the recorder.
    pub(crate) fn start(self: &Arc<Self>, tasks: &Tasks, stop: &CancellationToken) {
        let (rows, waiting) = mpsc::channel(self.buffer.size() / ROW_BYTES);
        let filling = Arc::new(Notify::new());
        let written = watch::Sender::new(0);
        self.recorder.store(Some(Arc::new(Recorder {
            rows,
            buffer: self.buffer.clone(),
            accepted: Budget::counted(self.buffer.size() / 4 * 3, Exhausted::Responses),
            filling: filling.clone(),
            queued: AtomicUsize::new(0),
            written: written.subscribe(),
        })));
        let (history, stop) = (self.clone(), stop.clone());
        tasks.spawn("push-history", async move {
            let late = async {
                stop.cancelled().await;
                sleep(STOP_TIMEOUT).await;
            };
            tokio::select! {
                () = history.write(waiting, &filling, &written) => {}
                () = late => {}
            }
        });
    }

    async fn write(
        &self,
        mut waiting: mpsc::Receiver<Waiting>,
        filling: &Notify,
        written: &watch::Sender<usize>,
    ) {
        while let Some(first) = waiting.recv().await {
            if !is_filling(&self.buffer) {
                let _ = timeout(FLUSH_INTERVAL, filling.notified()).await;
            }
            let (mut bytes, mut taken) = (first.memory.bytes(), vec![first]);
            while bytes < APPEND_BYTES
                && let Ok(next) = waiting.try_recv()
            {
                bytes += next.memory.bytes();
                taken.push(next);
            }
            // One after the other, so that only one of them creates the topic.
            self.append(FAILED, &taken).await;
            self.append(ACCEPTED, &taken).await;
            written.send_modify(|count| *count += taken.len());
        }
    }

    /// Appends the rows that belong into this partition, and retries until that works. Searches drop the duplicates.
    async fn append(&self, partition: Partition, taken: &[Waiting]) {
        let mut by_source = BTreeMap::<_, Vec<_>>::new();
        for Waiting { source, row, .. } in taken {
            if row.error.is_some() == (partition == FAILED) {
                by_source.entry(*source).or_default().push(row);
            }
        }
        let records = by_source.into_iter();
        let records = records.filter_map(|(source, rows)| encode(source, &rows));
        let records = Vec::from_iter(records.map(|record| (Some(partition), record)));
        let topic = TopicName::try_from(ATTEMPTS_TOPIC).ok();
        let Some(topic) = topic.filter(|_| !records.is_empty()) else {
            return;
        };
        let mut failures = 0_u64;
        while let Err(error) = (self.writer)
            .append_internal(&topic, topic_settings(), &records)
            .await
        {
            // One failure is usual while a leader moves.
            if failures == 2 {
                tracing::warn!(%error, "delivery attempts cannot be kept; they are dropped once their buffer is full");
            }
            failures += 1;
            sleep(RETRY_BACKOFF).await;
        }
    }
}
