//! The ids of events, in an internal topic that is searched through the key index.
//!
//! Idempotency keys settle concurrent requests, but other traffic can push them out within minutes. This topic needs
//! no memory for an id. The requests of a node share their lookups and their appends.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::event::Identity;
use crate::settings::Settings;
use crate::{Result, SourceError};
use pilgrimage_core::auth::EVENT_IDS_TOPIC;
use pilgrimage_core::record::{Record, hash_key};
use pilgrimage_core::types::{
    Code, Compression, LeaderEpoch, Partition, Timestamp, TimestampType, TopicId, TopicName,
    TopicPatch,
};
use pilgrimage_messaging::write::Writer;
use pilgrimage_messaging::{Messaging, Placed, Reader};
use pilgrimage_node::node::{Node, Topic};

const DAY_MS: u64 = 24 * 3_600_000;
/// Stripe's users can resend an event for this long.
pub(crate) const RETENTION_MS: u64 = 30 * DAY_MS;
const PARTITION: Partition = Partition(0);
/// Most ids of one lookup or append.
pub(crate) const BATCH: usize = 512;
/// How long an entry that no request awaits is held back for the next append.
const LINGER: Duration = Duration::from_millis(100);
/// Lookups that have failed for longer than this do not fail because of a failover.
const OUTAGE_MS: i64 = 60_000;

/// Where an event is stored, or was about to be.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Entry {
    #[serde(rename = "p")]
    pub(crate) partition: Partition,
    #[serde(rename = "t")]
    pub(crate) time: Timestamp,
    /// Present once the write has succeeded: the partition's [`history`] before it.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<LeaderEpoch>,
    /// Only under a [`claim_key`]: the hash of the identity that the record is taken to have.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<[u8; 16]>,
}

impl Entry {
    /// For a record that is stored.
    pub(crate) fn of(topic: &Topic, place: Placed) -> Self {
        Self {
            partition: place.partition,
            time: place.timestamp,
            history: history(topic, place.partition),
            identity: None,
        }
    }

    pub(crate) fn is_stored(&self, topic: &Topic) -> bool {
        self.history.is_some() && self.history == history(topic, self.partition)
    }
}

/// It changes with each unclean election or restore, which may lose stored events.
fn history(topic: &Topic, partition: Partition) -> Option<LeaderEpoch> {
    let record = &topic.place(partition).ok()?.record;
    Some(*record.unclean_epochs.last().unwrap_or(&record.first_epoch))
}

/// Names an event whatever its topic is.
pub(crate) fn event_key(identity: Identity) -> String {
    STANDARD_NO_PAD.encode(identity.hash())
}

/// A topic that is created again has none of the earlier events.
pub(crate) fn entry_key(topic: TopicId, event_key: &str) -> String {
    STANDARD_NO_PAD.encode(hash_key(
        &[&topic.0.as_bytes()[..], event_key.as_bytes()].concat(),
    ))
}

/// Where it is noted which identity the record of an entry has under these later settings.
pub(crate) fn claim_key(entry_key: &str, settings: &Settings) -> String {
    let read = serde_json::json!([
        entry_key,
        settings.verify,
        settings.id_from,
        settings.event_type_from
    ]);
    STANDARD_NO_PAD.encode(hash_key(read.to_string().as_bytes()))
}

type Reply<T> = oneshot::Sender<Result<T>>;
type Lookup = (String, Reply<Option<Entry>>);
type Write = (String, Entry, Option<Reply<()>>);

pub(crate) struct EventIds {
    node: Arc<Node>,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    lookups: mpsc::Sender<Lookup>,
    writes: mpsc::Sender<Write>,
    /// When the first lookup since the last successful one began.
    failing_since: AtomicI64,
}

pub(crate) fn unavailable() -> SourceError {
    let detail = format!(
        "the topic {EVENT_IDS_TOPIC}, which has the ids of earlier events, does not respond"
    );
    SourceError::Failed(Code::NotReady, detail)
}

fn copy(error: &SourceError) -> SourceError {
    SourceError::Failed(error.code(), error.to_string())
}

impl EventIds {
    pub(crate) fn start(node: &Arc<Node>, messaging: &Messaging) -> Arc<Self> {
        let (lookups, to_look_up) = mpsc::channel(BATCH);
        let (writes, to_write) = mpsc::channel(8 * BATCH);
        let ids = Arc::new(Self {
            node: node.clone(),
            reader: messaging.reader.clone(),
            writer: messaging.writer.clone(),
            lookups,
            writes,
            failing_since: AtomicI64::new(i64::MAX),
        });
        let (own, stop) = (ids.clone(), node.tasks().stopping());
        node.tasks().spawn("event-ids", async move {
            let serving = join(own.serve_lookups(to_look_up), own.serve_writes(to_write));
            stop.run_until_cancelled(serving).await;
        });
        ids
    }

    /// Whether the ids of events from that time may still be there.
    pub(crate) fn reaches(&self, time: Timestamp) -> bool {
        let name = TopicName::try_from(EVENT_IDS_TOPIC).ok();
        let topic = name.and_then(|it| self.node.find_topic(&it));
        let kept = topic.and_then(|it| it.entry.settings.retention_ms);
        kept.is_none_or(|kept| self.node.now().0 <= time.0.saturating_add_unsigned(kept))
    }

    pub(crate) fn is_down(&self) -> bool {
        self.failing_since.load(Relaxed) < self.node.now().0 - OUTAGE_MS
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<Entry>> {
        let (reply, found) = oneshot::channel();
        let _ = self.lookups.send((key.to_owned(), reply)).await;
        found.await.map_err(|_| unavailable())?
    }

    pub(crate) async fn put(&self, key: &str, entry: Entry) -> Result<()> {
        let (reply, written) = oneshot::channel();
        let _ = self.writes.send((key.to_owned(), entry, Some(reply))).await;
        written.await.map_err(|_| unavailable())?
    }

    /// If this entry is lost, the one from before the write still leads to the record.
    pub(crate) fn put_later(&self, key: String, entry: Entry) {
        let _ = self.writes.try_send((key, entry, None));
    }

    pub(crate) async fn get_all(&self, keys: &[String]) -> Result<Vec<Option<Entry>>> {
        let Some(topic) = self
            .node
            .known_topic(&TopicName::try_from(EVENT_IDS_TOPIC)?)
            .await?
        else {
            return Ok(vec![None; keys.len()]);
        };
        let texts = self.reader.last_texts(&topic, PARTITION, keys).await?;
        Ok(texts
            .into_iter()
            .map(|it| serde_json::from_str(&it?).ok())
            .collect())
    }

    async fn serve_lookups(&self, mut requests: mpsc::Receiver<Lookup>) {
        let mut batch = Vec::new();
        while requests.recv_many(&mut batch, BATCH).await != 0 {
            let (keys, replies): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
            self.failing_since.fetch_min(self.node.now().0, Relaxed);
            let found = self.get_all(&keys).await;
            if found.is_ok() {
                self.failing_since.store(i64::MAX, Relaxed);
            }
            for (at, reply) in replies.into_iter().enumerate() {
                let _ = reply.send(
                    found
                        .as_ref()
                        .map(|all| all.get(at).copied().flatten())
                        .map_err(copy),
                );
            }
        }
    }

    async fn serve_writes(&self, mut requests: mpsc::Receiver<Write>) {
        let (mut batch, mut has_failed) = (Vec::<Write>::new(), false);
        loop {
            let due = Instant::now() + LINGER;
            while batch.len() < BATCH && batch.iter().all(|it| it.2.is_none()) {
                if batch.is_empty() {
                    requests.recv_many(&mut batch, BATCH).await;
                } else if timeout_at(due, requests.recv_many(&mut batch, BATCH))
                    .await
                    .is_err()
                {
                    break;
                }
            }
            let written = self.append(&batch).await;
            if let (Err(error), false) = (&written, has_failed) {
                tracing::warn!(%error, "the ids of events cannot be stored, so a late retry may be stored twice");
            }
            has_failed = written.is_err();
            let mut again = Vec::new();
            for (key, entry, reply) in batch.drain(..) {
                match reply {
                    Some(reply) => drop(reply.send(written.as_ref().copied().map_err(copy))),
                    None if has_failed && again.len() < BATCH - 1 => again.push((key, entry, None)),
                    None => {}
                }
            }
            batch = again;
        }
    }

    async fn append(&self, batch: &[Write]) -> Result<()> {
        let records = Vec::from_iter(batch.iter().filter_map(|(key, entry, _)| {
            let record = Record::text(serde_json::to_string(entry).ok()?);
            Some((Some(PARTITION), record.with_key(key.clone())))
        }));
        let settings = TopicPatch {
            partitions: Some(1),
            auto_replication: Some(true),
            retention_ms: Some(Some(RETENTION_MS)),
            retention_bytes: Some(None),
            segment_ms: Some(DAY_MS),
            compression: Some(Compression::Producer),
            timestamp_type: Some(TimestampType::Append),
            ..TopicPatch::default()
        };
        let topic = TopicName::try_from(EVENT_IDS_TOPIC)?;
        Ok(self
            .writer
            .append_internal(&topic, settings, &records)
            .await?)
    }
}
