//! Repairs corrupt records from other replicas (PROTOCOL D4, D5).
//!
//! Reads, replication, recovery and the scrubber report unreadable records here. One task then surveys
//! the whole segment, fetches what is missing from other replicas, and has the partition install the
//! repaired segment. Findings are stored in a file, so a restart forgets neither the corruption nor
//! when it was found.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Replicas;
use super::repair_source::gather;
use crate::node::Node;
use crate::node::rpc::PartitionKey;
use crate::partition::ColdError;
use crate::partition::{self, PartitionHandle, Proposal};
use pilgrimage_core::types::{NodeId, Offset, Timestamp, TopicPartition};
use pilgrimage_storage::{Damage, Gap, ReadError, Survey};

/// Records of this node's copy of a partition that are, or were, damaged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedRange {
    /// The partition.
    pub partition: TopicPartition,
    /// The records.
    pub offsets: Range<Offset>,
    /// Bytes that are damaged; 0 if they are missing altogether.
    pub bytes: u64,
    /// When that was noticed.
    pub found_at: Timestamp,
    /// What has become of them.
    pub state: DamageState,
    /// Nodes with copies that did not answer when they were last asked for them.
    #[serde(default)]
    pub unheard: BTreeSet<NodeId>,
}

/// What has become of damaged records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DamageState {
    /// They cannot be read here. Other copies that may have them do not answer, and are asked again.
    Damaged,
    /// No copy has them.
    Lost,
    /// They are what they were. The damaged bytes are in the quarantine.
    Repaired,
    /// They can be read, and this follower has others.
    Differs(NodeId),
    /// None: what stood behind the last record when the log was opened was cut off, as a write that
    /// had been cut short. The bytes are in the quarantine.
    CutOff,
}

impl std::fmt::Display for DamagedRange {
    /// As people count: with the last offset.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (first, last) = (self.offsets.start.0, self.offsets.end.0.saturating_sub(1));
        match first < last {
            true => write!(f, "{} at offsets {first} to {last}", self.partition),
            false => write!(f, "{} at offset {first}", self.partition),
        }
    }
}

impl DamageState {
    fn is_open(self) -> bool {
        matches!(self, Self::Damaged | Self::Lost)
    }
}

/// Somebody has looked at records.
pub(super) enum Discovery {
    /// They cannot be read. Who wants to know is told where reading can go on, once everything
    /// that can be done is done.
    Unreadable {
        partition: PartitionHandle,
        at: Offset,
        reply: Option<oneshot::Sender<Offset>>,
    },
    /// Something else about them that people should know.
    Noted {
        partition: PartitionHandle,
        offsets: Range<Offset>,
        bytes: u64,
        state: DamageState,
    },
}

/// What was found, the newest last.
pub(super) type Damaged = Arc<Vec<DamagedRange>>;

/// Findings that may wait. What does not fit is found again.
pub(super) const DISCOVERIES: usize = 256;
/// The file in the storage that keeps them.
const FILE: &str = "damage.json";
/// Ranges that are remembered; of those that are made good, the oldest are forgotten first.
const REMEMBERED: usize = 200;
/// Bytes of other copies that are held at once. What is missing beyond them has its turn next.
const FOUND_BYTES: usize = 64 * 1024 * 1024;
/// How long until the other copies are asked again; doubled each time.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The same at most, while somebody waits for records of which it is not known whether they are lost.
const RETRY_WANTED: Duration = Duration::from_secs(10);

impl Replicas {
    /// Records of this node's copies that are, or were, damaged.
    pub fn damaged(&self) -> Damaged {
        self.damaged.borrow().clone()
    }

    /// Has damage seen to. Returns once all that can be done is done: where reading can go on.
    pub(super) async fn see_to(&self, partition: &PartitionHandle, at: Offset) -> Option<Offset> {
        let (reply, seen_to) = oneshot::channel();
        let found = Discovery::Unreadable {
            partition: partition.clone(),
            at,
            reply: Some(reply),
        };
        let _ = self.discoveries.send(found).await;
        seen_to.await.ok()
    }

    /// What a follower that has come to `at` goes on without. Only what no copy has: it will count as a whole
    /// one, and others may be given up for it. And only what is committed, or it would be acknowledged so;
    /// unless too few complete copies are left to commit anything again without that follower (H2).
    pub(crate) async fn gap_at(&self, partition: &PartitionHandle, at: Offset) -> Option<Gap> {
        let damaged = self.damaged();
        let range = open_range(&damaged, partition.name(), at)?;
        let end = range.offsets.end;
        // Who was not waited for may be back.
        let is_lost = range.state == DamageState::Lost && are_given_up(&self.node, &range.unheard);
        let key = PartitionKey::of(partition);
        let view = self.node.view();
        let record = view.partition(key.topic, key.partition)?;
        let min = record.min_insync(view.topic_by_id(key.topic)?.settings.min_insync_replicas);
        let is_needed = record.elr.is_empty() && record.isr.len() < min as usize;
        if !is_lost || (partition.reader().high_watermark() < end && !is_needed) {
            return None;
        }
        let epoch = partition.epoch_before(end).await?;
        Some(Gap { end, epoch })
    }

    /// A read of `at` has failed. If that is for damage, it is seen to.
    pub fn read_failed(&self, partition: &PartitionHandle, at: Offset, error: &ReadError) {
        let at = match error {
            ReadError::Corrupt { offset } => *offset,
            _ if error.unknown_outcome().is_some() => return,
            ReadError::Io(_) if !error.lacks_key() && ColdError::of(error).is_none() => at,
            _ => return,
        };
        let reads = &self.node.stats().corrupt_reads;
        reads.fetch_add(1, Ordering::Relaxed);
        let _ = self.discoveries.try_send(Discovery::Unreadable {
            partition: partition.clone(),
            at,
            reply: None,
        });
    }
}

/// The open range in which a record lies.
pub fn open_range<'a>(
    damaged: &'a [DamagedRange],
    partition: &TopicPartition,
    at: Offset,
) -> Option<&'a DamagedRange> {
    damaged.iter().find(|range| {
        range.state.is_open() && range.partition == *partition && range.offsets.contains(&at)
    })
}

/// Sees to everything that is found, one segment at a time.
pub(super) async fn run(
    replicas: Arc<Replicas>,
    mut discoveries: mpsc::Receiver<Discovery>,
    proposals: mpsc::Sender<Proposal>,
    shown: watch::Sender<Damaged>,
) {
    let stop = replicas.node.tasks().stopping();
    let mut ledger = Ledger::read(replicas.node.options().storage.join(FILE), proposals, shown);
    loop {
        let open = ledger
            .shown
            .borrow()
            .iter()
            .any(|range| range.state.is_open());
        let discovery = tokio::select! {
            () = stop.cancelled() => return,
            discovery = discoveries.recv() => discovery,
            () = tokio::time::sleep_until(ledger.again), if open => None,
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = ledger.take(&replicas, discovery) => {}
        }
        ledger.write().await;
    }
}

struct Ledger {
    shown: watch::Sender<Damaged>,
    file: PathBuf,
    /// What the file says.
    written: Damaged,
    proposals: mpsc::Sender<Proposal>,
    /// When what is open is tried again.
    again: Instant,
    pause: Duration,
    /// Partitions that this node's own disk keeps from being mended.
    stuck: BTreeSet<TopicPartition>,
}

/// What became of one segment.
struct Seen {
    /// Its records.
    all: Range<Offset>,
    /// What was damaged, and is made good.
    repaired: Vec<Damage>,
    left: Vec<Damage>,
    /// Every other copy has said that it lacks what is left, or is given up.
    lost: bool,
    unheard: BTreeSet<NodeId>,
    /// More is to be had at once.
    more: bool,
    /// What others have of it cannot be written here.
    unwritten: bool,
}

impl Ledger {
    fn read(
        file: PathBuf,
        proposals: mpsc::Sender<Proposal>,
        shown: watch::Sender<Damaged>,
    ) -> Self {
        // Without the file, what is damaged is found again.
        let known = std::fs::read(&file).unwrap_or_default();
        let written: Damaged = serde_json::from_slice(&known).unwrap_or_default();
        shown.send_replace(written.clone());
        Self {
            shown,
            file,
            written,
            proposals,
            again: Instant::now(),
            pause: RETRY,
            stuck: BTreeSet::new(),
        }
    }

    async fn write(&mut self) {
        let now = self.shown.borrow().clone();
        if now == self.written {
            return;
        }
        let (file, text) = (self.file.clone(), serde_json::to_vec(&*now));
        let written = tokio::task::spawn_blocking(move || {
            let new = file.with_extension("new");
            std::fs::write(&new, text?)?;
            std::fs::rename(&new, &file)
        });
        match written.await {
            Ok(Ok(())) => self.written = now,
            Ok(Err(error)) => tracing::warn!(%error, "cannot store the list of corrupt ranges"),
            // The broker closes.
            Err(_) => {}
        }
    }

    /// Sees to a discovery; without one, to everything that is open.
    async fn take(&mut self, replicas: &Replicas, discovery: Option<Discovery>) {
        match discovery {
            Some(Discovery::Noted {
                partition,
                offsets,
                bytes,
                state,
            }) => self.add(DamagedRange {
                partition: partition.name().clone(),
                offsets,
                bytes,
                found_at: replicas.node.now(),
                state,
                unheard: BTreeSet::new(),
            }),
            Some(Discovery::Unreadable {
                partition,
                at,
                reply,
            }) => {
                let behind = |damaged: &[DamagedRange]| {
                    open_range(damaged, partition.name(), at).map(|range| range.offsets.end)
                };
                let known = behind(&self.shown.borrow());
                if known.is_none() {
                    (self.again, self.pause) = (Instant::now() + RETRY, RETRY);
                    self.mend(replicas, &partition, at).await;
                } else if self.stuck.contains(partition.name()) {
                    give_way(replicas, &partition);
                }
                let shown = self.shown.borrow().clone();
                if open_range(&shown, partition.name(), at).is_some_and(|of| !of.unheard.is_empty())
                {
                    self.again = self.again.min(Instant::now() + RETRY_WANTED);
                }
                if let Some(reply) = reply {
                    let now = behind(&self.shown.borrow());
                    // Who asked may have gone away.
                    let _ = reply.send(known.or(now).unwrap_or(at));
                }
            }
            None => {
                self.pause = RETRY_MAX.min(2 * self.pause);
                self.again = Instant::now() + self.pause;
                let is_gone = |range: &DamagedRange| {
                    let topic = replicas.node.find_topic(&range.partition.topic);
                    let place =
                        topic.and_then(|t| t.place(range.partition.partition).ok().cloned());
                    let hosted = place.and_then(|place| place.hosted);
                    hosted.is_some_and(|at| range.offsets.end <= at.reader().log_start())
                };
                if self.shown.borrow().iter().any(is_gone) {
                    self.change(|damaged| damaged.retain(|range| !is_gone(range)));
                }
                let open = self.shown.borrow().clone();
                for range in open.iter().filter(|range| range.state.is_open()) {
                    let (name, at) = (&range.partition, range.offsets.start);
                    // It may have been seen to together with one before.
                    if open_range(&self.shown.borrow(), name, at).is_none() {
                        continue;
                    }
                    let topic = replicas.node.find_topic(&name.topic);
                    let place = topic.and_then(|t| t.place(name.partition).ok().cloned());
                    match place.and_then(|place| place.hosted) {
                        Some(partition) => self.mend(replicas, &partition, at).await,
                        // It is elsewhere by now, or gone.
                        None => self.change(|damaged| damaged.retain(|of| of.partition != *name)),
                    }
                }
            }
        }
    }

    /// Does what can be done about the segment in which `at` lies.
    async fn mend(&mut self, replicas: &Replicas, partition: &PartitionHandle, at: Offset) {
        let (name, mut retries) = (partition.name(), 0..2);
        loop {
            let seen = match look_and_mend(replicas, partition, at).await {
                Ok(Some(seen)) => seen,
                Ok(None) if retries.next().is_some() => continue,
                // The log keeps changing: if it is still damaged, that is found again.
                Ok(None) => return,
                Err(reason) => {
                    tracing::error!(partition = %name, reason, "cannot inspect corrupt records");
                    self.stuck.insert(name.clone());
                    return give_way(replicas, partition);
                }
            };
            self.note(replicas, name, &seen);
            let committed = partition.reader().high_watermark();
            let uncommitted = |left: &Damage| committed < left.offsets().end;
            if partition.role().leads && seen.left.iter().any(uncommitted) {
                // What nobody else has was never acknowledged: others go on without it.
                let (from, poisoned) = (partition.clone(), false);
                let _ = self.proposals.try_send(Proposal::Resign { from, poisoned });
            }
            self.stuck.remove(name);
            if seen.unwritten {
                self.stuck.insert(name.clone());
                give_way(replicas, partition);
            }
            if !seen.more {
                return;
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut Vec<DamagedRange>)) {
        let mut damaged = Vec::clone(&self.shown.borrow());
        change(&mut damaged);
        while REMEMBERED < damaged.len() {
            let settled = damaged.iter().position(|range| !range.state.is_open());
            damaged.remove(settled.unwrap_or(0));
        }
        self.shown.send_replace(Arc::new(damaged));
    }

    /// Notes how a segment is now.
    fn note(&self, replicas: &Replicas, name: &TopicPartition, seen: &Seen) {
        let (stats, now) = (replicas.node.stats(), replicas.node.now());
        let left = match seen.lost {
            true => DamageState::Lost,
            false => DamageState::Damaged,
        };
        let repaired = seen.repaired.iter().map(|of| (of, DamageState::Repaired));
        let all = repaired.chain(seen.left.iter().map(|of| (of, left)));
        self.change(|damaged| {
            let of_segment = |range: &mut DamagedRange| {
                let start = range.offsets.start;
                range.state.is_open() && range.partition == *name && seen.all.contains(&start)
            };
            let before: Vec<_> = damaged.extract_if(.., of_segment).collect();
            for (of, state) in all {
                let offsets = of.offsets();
                let mut known = before.iter();
                let known = known.find(|known| known.offsets.contains(&offsets.start));
                if known.is_none() {
                    stats.damaged_ranges.fetch_add(1, Ordering::Relaxed);
                }
                if state == DamageState::Repaired {
                    stats.repaired_ranges.fetch_add(1, Ordering::Relaxed);
                }
                if known.is_none_or(|known| known.state != state) {
                    tracing::error!(partition = %name, ?offsets, ?state, "found corrupt records");
                }
                damaged.push(DamagedRange {
                    partition: name.clone(),
                    offsets,
                    bytes: of.len(),
                    found_at: known.map_or(now, |known| known.found_at),
                    state,
                    unheard: seen.unheard.clone(),
                });
            }
        });
    }

    fn add(&self, noted: DamagedRange) {
        let DamagedRange {
            partition,
            offsets,
            state,
            ..
        } = &noted;
        let is_known = |of: &DamagedRange| {
            (&of.partition, &of.offsets, of.state) == (partition, offsets, *state)
        };
        let known = self.shown.borrow().iter().any(is_known);
        if !known {
            self.change(|damaged| damaged.push(noted));
        }
    }
}

/// E6, D5: a leader that cannot make its copy whole has the controller told that its disk fails it.
fn give_way(replicas: &Replicas, partition: &PartitionHandle) {
    let failures = u64::from(partition.role().leads);
    replicas
        .node
        .stats()
        .unmended_reads
        .fetch_add(failures, Ordering::Relaxed);
}

/// Looks at the segment in which `at` lies, and mends it as far as other copies have what it lacks.
/// None when the log has changed meanwhile.
async fn look_and_mend(
    replicas: &Replicas,
    partition: &PartitionHandle,
    at: Offset,
) -> Result<Option<Seen>, String> {
    let reader = partition.reader().clone();
    let survey = blocking(move || reader.survey(at)).await?;
    let Some(mut survey) = survey else {
        return Ok(None);
    };
    let key = PartitionKey::of(partition);
    let others = others(&replicas.node, key);
    let mut seen = Seen {
        all: survey.all(),
        repaired: Vec::new(),
        left: survey.damages().to_vec(),
        lost: false,
        unheard: BTreeSet::new(),
        more: false,
        unwritten: false,
    };
    let (mut room, mut sources) = (FOUND_BYTES, Vec::new());
    for damage in survey.damages() {
        let unheard = gather(
            &replicas.node,
            partition,
            &others,
            damage,
            room,
            &mut sources,
        )
        .await;
        seen.unheard.extend(unheard);
        seen.more |= !damage.wanted().is_empty();
        room = room.saturating_sub(damage.found());
    }
    // Nobody was asked for the rest yet.
    seen.lost = !seen.more && are_given_up(&replicas.node, &seen.unheard);
    let mut mended = match blocking(move || Survey::mend(survey)).await {
        Ok(Some(mended)) => mended,
        Ok(None) => return Ok(Some(seen)),
        Err(reason) => {
            tracing::error!(partition = %partition.name(), reason, "cannot repair a segment");
            (seen.lost, seen.more, seen.unwritten) = (false, false, true);
            return Ok(Some(seen));
        }
    };
    let left = mended.left().to_vec();
    mended.sources = sources;
    let installed = partition.install(mended).await;
    if !installed.map_err(|error| error.to_string())? {
        return Ok(None);
    }
    let is_left = |of: &Damage| {
        let mut left = left.iter().map(Damage::offsets);
        left.any(|left| of.offsets().contains(&left.start))
    };
    seen.repaired = std::mem::take(&mut seen.left);
    seen.repaired.retain(|of| !is_left(of));
    seen.left = left;
    Ok(Some(seen))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, pilgrimage_storage::StorageError> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| error.to_string())?;
    done.map_err(|error| partition::chain(&error))
}

/// Whether all of them were away when they were replaced, or are gone. Their word is not waited for: they go when their
/// successors have everything.
pub(super) fn are_given_up(local: &Node, nodes: &BTreeSet<NodeId>) -> bool {
    let view = local.view();
    let mut known = nodes.iter().filter_map(|node| view.node(*node));
    known.all(|node| node.written_off)
}

/// The nodes with other copies: the leader, those in sync, the others.
fn others(local: &Node, key: PartitionKey) -> Vec<NodeId> {
    let view = local.view();
    let Some(record) = view.partition(key.topic, key.partition) else {
        return Vec::new();
    };
    let nodes = record.replicas.iter().map(|replica| replica.node);
    let mut others: Vec<NodeId> = nodes.filter(|node| *node != local.id()).collect();
    others.sort_by_key(|node| (record.leader != Some(*node), !record.isr.contains(node)));
    others
}
