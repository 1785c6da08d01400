//! The scrubber verifies every record periodically and compares replicas (PROTOCOL D6). Otherwise
//! corruption in records that are never read would show only when the other replicas are gone.
//!
//! The leader reads its partition piece by piece, and each follower returns a digest of the same piece,
//! so every replica is read once. Where the bytes differ because of a rewrite, the records are compared.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Replicas;
use super::repair::{DamageState, Discovery};
use crate::node::Scrub;
use crate::node::rpc::{PartitionKey, ask};
use crate::partition::PartitionHandle;
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, Offset, Timestamp, TopicPartition};
use pilgrimage_storage::{Digest, ReadError, RecordDigest};

/// What these records of a follower's copy come to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Compare {
    pub(crate) key: PartitionKey,
    pub(crate) offsets: Range<Offset>,
}

ask!(Compare, "/partition/compare", Bulk, Option<Digest>);

/// Requests a digest of the records instead of the bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CompareRecords(Compare);

ask!(
    CompareRecords,
    "/partition/compare-records",
    Bulk,
    Option<RecordDigest>
);

/// Bytes that are read at once.
const PIECE: usize = 1024 * 1024;
/// How long until a partition is found that has become due, or is led here now.
const LOOK: Duration = Duration::from_secs(5);
/// How long a follower may take to read a piece.
const PATIENCE: Duration = Duration::from_secs(10);
/// The file in the storage that says how far it is, and how often that is written.
const FILE: &str = "scrub.json";
const NOTE: Duration = Duration::from_secs(60);

/// How far it has come in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// When the last time through it began.
    began: Timestamp,
    /// What comes next; none once the end was reached.
    next: Option<Offset>,
}

struct Scrubber {
    replicas: Arc<Replicas>,
    scrub: Scrub,
    file: PathBuf,
    progress: BTreeMap<TopicPartition, Progress>,
    noted: Instant,
}

/// Reads again what is led here, for as long as the broker is open.
pub(super) async fn run(replicas: Arc<Replicas>) {
    let local = &replicas.node;
    let (stop, scrub) = (local.tasks().stopping(), local.options().scrub);
    let file = local.options().storage.join(FILE);
    if scrub.bytes_per_second == 0 {
        return;
    }
    // Without the file, everything is due.
    let known = std::fs::read(&file).unwrap_or_default();
    let known: Vec<_> = serde_json::from_slice(&known).unwrap_or_default();
    let scrubber = Scrubber {
        replicas,
        scrub,
        file,
        progress: known.into_iter().collect(),
        noted: Instant::now(),
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = scrubber.run() => {}
    }
}

impl Scrubber {
    async fn run(mut self) {
        loop {
            wait_while_held("scrub").await;
            let due = self.due();
            let is_done = due.is_empty();
            for partition in due {
                self.go_through(partition).await;
                self.note(NOTE).await;
            }
            if !is_done {
                self.note(Duration::ZERO).await;
            }
            tokio::time::sleep(tuning::interval(LOOK)).await;
        }
    }

    /// The partitions whose turn it is, those first that have waited longest.
    fn due(&mut self) -> Vec<PartitionHandle> {
        let local = &self.replicas.node;
        let now = local.now();
        let every = i64::try_from(self.scrub.every.as_millis()).unwrap_or(i64::MAX);
        let mut due = Vec::new();
        let mut known = BTreeMap::new();
        for partition in local.topics().values().flat_map(|topic| topic.hosted()) {
            let name = partition.name();
            if !partition.role().leads || partition.reader().stats().bytes == 0 {
                // It goes on there when the lead is back, as after every restart.
                known.extend(self.progress.remove_entry(name));
                continue;
            }
            let progress = self.progress.remove(name).unwrap_or(Progress {
                began: Timestamp(0),
                next: None,
            });
            // A clock that was set back must not end it.
            let age = now.0.saturating_sub(progress.began.0);
            if progress.next.is_some() || !(0..every).contains(&age) {
                due.push((progress.began, partition.clone()));
            }
            known.insert(name.clone(), progress);
        }
        self.progress = known;
        due.sort_by_key(|(began, _)| *began);
        due.into_iter().map(|(_, partition)| partition).collect()
    }

    async fn go_through(&mut self, partition: PartitionHandle) {
        let reader = partition.reader().clone();
        let end = reader.high_watermark();
        let (mut piece, mut last) = (PIECE, None);
        loop {
            let now = self.replicas.node.now();
            let Some(progress) = self.progress.get_mut(partition.name()) else {
                return;
            };
            if !partition.role().leads {
                break;
            }
            let at = match progress.next {
                Some(next) => next,
                None => {
                    progress.began = now;
                    reader.log_start()
                }
            };
            if end <= at {
                progress.next = None;
                break;
            }
            let (next, bytes) = self
                .replicas
                .read_again(&partition, at, end, &mut piece)
                .await;
            // What cannot be read, and is no damage, has its turn next time.
            let tried = Some((at, piece));
            let next = if next <= at && last == tried {
                end
            } else {
                next
            };
            last = tried;
            if let Some(progress) = self.progress.get_mut(partition.name()) {
                progress.next = Some(next);
            }
            self.note(NOTE).await;
            let seconds = bytes as f64 / self.scrub.bytes_per_second as f64;
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        }
    }
}

impl Scrubber {
    /// Writes down how far it is, if that was not done for so long.
    async fn note(&mut self, after: Duration) {
        if self.noted.elapsed() < after {
            return;
        }
        self.noted = Instant::now();
        let progress: Vec<_> = self.progress.iter().collect();
        let (file, text) = (self.file.clone(), serde_json::to_vec(&progress));
        let written = tokio::task::spawn_blocking(move || {
            let new = file.with_extension("new");
            std::fs::write(&new, text?)?;
            std::fs::rename(&new, &file)
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(%error, "cannot store the scrubber's progress");
        }
    }
}

impl Replicas {
    /// Reads one more piece of a partition, here and on its followers. Returns what comes next, and
    /// how many bytes were read in all.
    async fn read_again(
        &self,
        partition: &PartitionHandle,
        at: Offset,
        end: Offset,
        piece: &mut usize,
    ) -> (Offset, u64) {
        let own = match self.digest(partition, at, end, *piece).await {
            Ok(own) if own.end <= at => return (end, 0),
            Ok(own) => own,
            Err(ReadError::Corrupt { offset }) => {
                return (self.see_to(partition, offset).await.unwrap_or(at), 0);
            }
            Err(ReadError::Trimmed { start }) => return (start, 0),
            Err(_) => return (at, 0),
        };
        let view = self.node.view();
        let key = PartitionKey::of(partition);
        let record = view.partition(key.topic, key.partition);
        let in_sync = record.map(|record| record.isr.clone()).unwrap_or_default();
        let compare = Compare {
            key,
            offsets: at..own.end,
        };
        let followers = in_sync.into_iter().filter(|node| *node != self.node.id());
        let followers: Vec<NodeId> = followers.collect();
        let asks = followers.iter().map(|node| async {
            let asked = self.node.peering().ask(*node, &compare, &[]);
            let told = tokio::time::timeout(PATIENCE, asked).await;
            let told = told.ok()?.ok()?.0.filter(|told| *told != own)?;
            let differs = self.differs(*node, &compare, told.end == own.end).await;
            differs?.then_some(*node)
        });
        let differ = futures_util::future::join_all(asks).await;
        let read = own.bytes * (1 + followers.len() as u64);
        let mut differ = differ.into_iter().flatten().peekable();
        if differ.peek().is_some() && 1 < own.batches {
            // Which of them it is.
            *piece = (*piece / 2).max(1);
            return (at, read);
        }
        *piece = PIECE.min(2 * *piece);
        for node in differ {
            tracing::error!(partition = %partition.name(), from = %at, to = %own.end, %node,
                "a follower has diverged from its leader");
            let found = Discovery::Noted {
                partition: partition.clone(),
                offsets: at..own.end,
                bytes: own.bytes,
                state: DamageState::Differs(node),
            };
            let _ = self.discoveries.send(found).await;
        }
        (own.end, read)
    }

    /// Whether a follower whose digest differs has other records. None if they cannot be compared, because they
    /// may be compacted or the follower does not know yet that they are committed.
    async fn differs(&self, node: NodeId, compare: &Compare, has_same_end: bool) -> Option<bool> {
        let request = CompareRecords(compare.clone());
        let own = self.compare_records(request.clone()).await?;
        let response = tokio::time::timeout(PATIENCE, self.node.peering().ask(node, &request, &[]));
        let theirs = response.await.ok()?.ok()?.0?;
        Some(match own.is_rewritten || theirs.is_rewritten {
            true => own.hash != theirs.hash,
            false => has_same_end,
        })
    }

    pub async fn compare_records(&self, request: CompareRecords) -> Option<RecordDigest> {
        let Compare { key, offsets } = request.0;
        let reader = self.node.hosted(key)?.reader().clone();
        let digest = tokio::task::spawn_blocking(move || reader.digest_records(offsets));
        digest.await.ok()?.ok()?
    }

    /// What records of this node's copy come to.
    async fn digest(
        &self,
        partition: &PartitionHandle,
        from: Offset,
        to: Offset,
        max_bytes: usize,
    ) -> Result<Digest, ReadError> {
        let reader = partition.reader().clone();
        let digest = tokio::task::spawn_blocking(move || reader.digest(from, to, max_bytes));
        let digest = digest.await.unwrap_or(Err(ReadError::Closed))?;
        let scrubbed = &self.node.stats().scrubbed_bytes;
        scrubbed.fetch_add(digest.bytes, Ordering::Relaxed);
        Ok(digest)
    }

    pub async fn compare(&self, ask: Compare) -> Option<Digest> {
        let handle = self.node.hosted(ask.key)?;
        let (from, to) = (ask.offsets.start, ask.offsets.end);
        let mut mended = None;
        loop {
            match self.digest(&handle, from, to, usize::MAX).await {
                Ok(digest) => return Some(digest),
                // One segment after the other: who is not waited for any longer has mended them all the same.
                Err(ReadError::Corrupt { offset }) if mended < Some(offset) => {
                    self.see_to(&handle, offset).await;
                    mended = Some(offset);
                }
                Err(error) => {
                    self.read_failed(&handle, from, &error);
                    return None;
                }
            }
        }
    }
}
