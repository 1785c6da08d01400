//! The cheap end of a partition: appends go through its mailbox, reads go straight to the log.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use super::encrypt::Unmasked;
use super::follow::Heard;
use super::recent::Recent;
use super::tail::Tails;
use super::{AppendError, ColdStore, MaintainError};
use crate::read_memory::read_disk;
use pilgrimage_core::producer::Original;
use pilgrimage_core::record::{Header, PartOf, Producer};
use pilgrimage_core::replication::pipeline::Link;
use pilgrimage_core::replication::{
    AlterAnswer, Fetch, FetchAnswer, LogPosition, PartitionView, TrimmedOn,
};
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::types::{
    Acks, Cutoff, Incarnation, LeaderEpoch, NodeId, Offset, Timestamp, TopicPartition, limits,
};
use pilgrimage_storage::{
    Horizon, LogOptions, LogReader, Mended, PartitionLog, ReadError, Recompressed, ReplicaBatches,
    StorageError,
};

/// Whether a partition takes appends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It does.
    Online,
    /// Its storage failed; reads go on.
    Offline(String),
}

/// Batches for one partition, appended together or not at all.
#[derive(Debug)]
pub struct AppendRequest {
    /// The batches, verified, not yet assigned.
    pub batches: Vec<BytesMut>,
    /// Append only if the partition ends here.
    pub expected: Option<Offset>,
}

/// What a node is to do with a partition, as the metadata says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// This node.
    pub node: NodeId,
    /// This process.
    pub incarnation: Incarnation,
    /// The partition's record and what belongs to it.
    pub view: PartitionView,
}

/// What a node does with a partition now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Role {
    /// It takes appends and answers readers and followers.
    pub leads: bool,
    /// It leads, and knows all that earlier leaders committed (PROTOCOL H4).
    pub caught_up: bool,
    /// Who leads, as far as it knows.
    pub leader: Option<NodeId>,
    /// In which reign.
    pub epoch: LeaderEpoch,
}

/// A follower's part: where its requests to the leader go. A partition keeps one for each node
/// until it is told that it is gone, whatever it does meanwhile.
#[derive(Debug, Clone)]
pub struct Upstream {
    /// Whom the requests reach.
    pub leader: NodeId,
    /// Takes them; the partition's name is with whoever holds the other end.
    pub requests: mpsc::UnboundedSender<Request>,
}

/// What a follower sends to its leader.
#[derive(Debug, Clone)]
pub struct Request {
    /// The partition that asks.
    pub from: PartitionHandle,
    /// Its position.
    pub fetch: Fetch,
    /// Whether records are wanted; if not, nothing is answered.
    pub wants: bool,
}

/// A leader's answer, before the records are read.
#[derive(Debug)]
pub struct Ready {
    /// The partition that answers.
    pub from: PartitionHandle,
    /// The question.
    pub fetch: Fetch,
    /// The answer.
    pub answer: FetchAnswer,
    /// Whether producers may be waiting for this follower: it is in sync.
    pub in_sync: bool,
}

/// How far one follower is, as its leader knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaProgress {
    /// The follower.
    pub node: NodeId,
    /// Its log end; none if it was not heard in this reign.
    pub log_end: Option<Offset>,
    /// Its durable end.
    pub durable_end: Option<Offset>,
}

/// Where one batch went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Number of records.
    pub count: u32,
    /// When the leader appended it.
    pub append_time: Timestamp,
    /// It was sent before, and this is where it stands since then: the time that its records got
    /// which brought none.
    pub replayed: Option<Timestamp>,
}

impl From<&Header> for Appended {
    fn from(header: &Header) -> Self {
        Self {
            base_offset: header.base_offset,
            count: header.record_count,
            append_time: header.append_time,
            replayed: None,
        }
    }
}

impl From<Original> for Appended {
    fn from(original: Original) -> Self {
        Self {
            base_offset: original.offset,
            count: original.count,
            append_time: original.append_time,
            replayed: Some(original.arrived),
        }
    }
}

pub(super) type Reply<T, E> = oneshot::Sender<Result<T, E>>;

pub(super) enum Message {
    Append {
        request: AppendRequest,
        condition_key: Option<Box<[u8]>>,
        unmasked: Option<Unmasked>,
        retries_in_order: bool,
        acks: Acks,
        reply: Reply<Vec<Appended>, AppendError>,
        room: OwnedSemaphorePermit,
    },
    /// What came early may have waited long enough.
    GiveUpEarly,
    Trim {
        before: Offset,
        reply: Reply<Offset, MaintainError>,
    },
    Assume(Box<Assignment>),
    HoldOut(Arc<std::collections::BTreeSet<NodeId>>),
    Upstream(Upstream),
    UpstreamLost(Upstream),
    Fetch {
        fetch: Fetch,
        wants: bool,
        session: mpsc::UnboundedSender<Ready>,
    },
    /// A continuation of an earlier response (F7).
    Continue {
        continuation: Fetch,
        session: mpsc::UnboundedSender<Ready>,
    },
    Copied(Heard),
    AlterAnswered {
        attempt: u64,
        answer: AlterAnswer,
    },
    Replicas(oneshot::Sender<Vec<ReplicaProgress>>),
    CopiedSoFar(oneshot::Sender<Option<LogPosition>>),
    EpochBefore(Offset, oneshot::Sender<Option<LeaderEpoch>>),
    /// Whether no append waits for a commit.
    IsDrained(oneshot::Sender<bool>),
    /// There is no response unless this replica leads.
    TrimmedOn(Offset, oneshot::Sender<TrimmedOn>),
    /// Readers see more, though nothing was committed.
    Shown,
    SetOptions(LogOptions, Option<Timestamp>),
    /// The keys in the log are to be known across partitions.
    ShareKeys(oneshot::Sender<()>),
    Maintain {
        cutoff: Option<Cutoff>,
        keep: Offset,
    },
    Recompressed(Result<Option<Recompressed>, String>),
    /// Maintenance that sends its own reply.
    WithLog(Box<dyn FnOnce(&mut PartitionLog) + Send>),
    /// The same for a log without a leader; it may move the log's ends.
    Refill(Box<dyn FnOnce(&mut PartitionLog) + Send>),
    Mended {
        done: Box<Mended>,
        reply: Reply<bool, MaintainError>,
    },
    Close {
        reply: Reply<(), MaintainError>,
    },
    Destroy {
        reply: Reply<(), MaintainError>,
    },
}

/// A partition that this node hosts. Cheap to clone.
#[derive(Clone)]
pub struct PartitionHandle {
    /// Boxed, because even an idle channel keeps blocks of 32 messages.
    pub(super) mailbox: mpsc::UnboundedSender<Box<Message>>,
    pub(super) shared: Arc<Shared>,
}

/// What all handles of a partition, and its task, have in common.
pub(super) struct Shared {
    pub(super) name: TopicPartition,
    pub(super) role: watch::Receiver<Role>,
    pub(super) room: Arc<Semaphore>,
    pub(super) reader: LogReader,
    pub(super) state: watch::Receiver<State>,
    pub(super) hot: AtomicU64,
    /// The start offset in the metadata, as far as this replica has learned it (C4).
    pub(super) committed_start: AtomicU64,
    /// Whether it takes only the appends of a mirror.
    pub(super) is_mirror: AtomicBool,
    pub(super) recent: Recent,
    pub(super) tail: Tails,
    pub(super) slow: super::slow::Slow,
    /// The number of pauses in force.
    pub(super) pauses: AtomicU32,
    pub(super) keeps: AtomicU32,
    pub(super) transfer: Arc<Semaphore>,
    pub(super) cold: OnceLock<Arc<ColdStore>>,
}

impl std::fmt::Debug for PartitionHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PartitionHandle({})", self.shared.name)
    }
}

/// Reads of at most this many bytes of freshly written records are done on the spot.
const INLINE_READ: usize = 256 * 1024;

impl PartitionHandle {
    /// The topic and partition.
    pub fn name(&self) -> &TopicPartition {
        &self.shared.name
    }

    /// Whether both are handles of one task.
    pub fn is_same(&self, other: &Self) -> bool {
        self.mailbox.same_channel(&other.mailbox)
    }

    /// What this node does with the partition now.
    pub fn role(&self) -> Role {
        *self.shared.role.borrow()
    }

    /// Word of each change of the role.
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.shared.role.clone()
    }

    /// Makes known what the metadata says of the partition.
    pub fn assume(&self, assignment: Assignment) {
        self.tell(Message::Assume(Box::new(assignment)));
    }

    /// Gives the way to a node that leads the partition, or is about to.
    pub fn follow(&self, upstream: Upstream) {
        self.tell(Message::Upstream(upstream));
    }

    /// Takes a way back that leads nowhere any more; a newer one to the same node stays.
    pub fn unfollow(&self, upstream: Upstream) {
        self.tell(Message::UpstreamLost(upstream));
    }

    /// A follower's request to this leader. An answer, if any, goes to `session`: at once, or when
    /// there is something to tell.
    pub fn fetch(&self, fetch: Fetch, wants: bool, session: mpsc::UnboundedSender<Ready>) {
        self.tell(Message::Fetch {
            fetch,
            wants,
            session,
        });
    }

    /// The leader's answer to this follower's `request`, with its batches; `room` is given back
    /// when they are in the log, or not wanted.
    pub fn copied(
        &self,
        request: Fetch,
        answer: FetchAnswer,
        batches: ReplicaBatches,
        room: Option<OwnedSemaphorePermit>,
    ) {
        self.heard(Heard {
            request,
            answer,
            batches,
            horizon: Horizon::default(),
            link: Link::default(),
            room,
        });
    }

    /// As [`copied`](Self::copied), with all that a response can say.
    pub(crate) fn heard(&self, heard: Heard) {
        self.tell(Message::Copied(heard));
    }

    /// As [`fetch`](Self::fetch), for the records after those that a follower was sent and may not have yet (F7).
    pub(crate) fn continue_fetch(
        &self,
        continuation: Fetch,
        session: mpsc::UnboundedSender<Ready>,
    ) {
        self.tell(Message::Continue {
            continuation,
            session,
        });
    }

    /// The controller's answer to an attempt to change the in-sync set.
    pub fn alter_answered(&self, attempt: u64, answer: AlterAnswer) {
        self.tell(Message::AlterAnswered { attempt, answer });
    }

    /// How far the followers are; empty unless this node leads.
    pub async fn replicas(&self) -> Vec<ReplicaProgress> {
        let (reply, answer) = oneshot::channel();
        self.tell(Message::Replicas(reply));
        answer.await.unwrap_or_default()
    }

    /// Where this copy stands; none unless it follows.
    pub async fn copied_so_far(&self) -> Option<LogPosition> {
        let (reply, answer) = oneshot::channel();
        self.tell(Message::CopiedSoFar(reply));
        answer.await.ok()?
    }

    /// The epoch of the last record that the log has had, also if that is deleted.
    pub async fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epoch_before(Offset(u64::MAX)).await
    }

    /// The epoch of the record before `offset`, also if that cannot be read.
    pub async fn epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        let (reply, answer) = oneshot::channel();
        self.tell(Message::EpochBefore(offset, reply));
        answer.await.ok()?
    }

    /// The offset of the first committed record that has a later epoch than this, if it is below `offset` (B5).
    pub async fn later_epoch_below(&self, epoch: LeaderEpoch, offset: Offset) -> Option<Offset> {
        if self.reader().is_within_epoch(epoch, offset) {
            return None;
        }
        let reader = self.reader().clone();
        // A read reports a disk that fails.
        let end = tokio::task::spawn_blocking(move || reader.end_of_epoch(epoch));
        end.await.ok()?.ok()?.filter(|end| *end < offset)
    }

    /// Whether it takes appends.
    pub fn state(&self) -> State {
        self.shared.state.borrow().clone()
    }

    /// The published part of the log.
    pub fn reader(&self) -> &LogReader {
        &self.shared.reader
    }

    /// Wakes the readers that wait, because they may see more.
    pub fn wake_readers(&self) {
        self.tell(Message::Shown);
    }

    /// These transactions are complete: readers see what the partition has of them, and what was
    /// held up by it.
    pub fn close_parts(&self, is_complete: impl Fn(&PartOf) -> bool) {
        if self.shared.reader.close_parts(is_complete) {
            self.tell(Message::Shown);
        }
    }

    /// Batches from the one that holds `from`, at most about `max_bytes`, never beyond the
    /// [last stable offset](LogReader::last_stable_offset). What has left the disk comes from the object store.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        self.check_not_trimmed(from)?;
        if self.prefers_store(from) {
            return self.read_cold(from, max_bytes).await;
        }
        match read_disk(self.read_local(from, max_bytes)).await {
            Err(ReadError::Trimmed { .. }) => self.read_cold(from, max_bytes).await,
            read => read,
        }
    }

    /// Runs several short blocking reads of the records from `from` on, with one thread hop at most.
    pub async fn read_with<T: Send + 'static>(
        &self,
        from: Offset,
        reads: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let reading = async move {
            match self.shared.hot.load(Ordering::Relaxed) <= from.0 {
                true => Some(reads()),
                false => bulk::spawn(reads).await.ok(),
            }
        };
        read_disk(reading).await
    }

    async fn read_local(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        if let Some(batches) = self.shared.recent.read(self.reader(), from, max_bytes) {
            return Ok(batches);
        }
        // What was written moments ago is in the page cache: a thread hop would cost more than the read.
        if max_bytes <= INLINE_READ && self.shared.hot.load(Ordering::Relaxed) <= from.0 {
            return self.shared.reader.read(from, max_bytes);
        }
        let reader = self.shared.reader.clone();
        let read = bulk::spawn(move || reader.read(from, max_bytes)).await;
        read.unwrap_or(Err(ReadError::Closed))
    }

    /// Batches for a follower: from `from`, where one begins, at most about `max_bytes`, up to the
    /// log's end. With `begins`, for a log that has nothing before them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_replica(
        &self,
        from: Offset,
        max_bytes: usize,
        begins: bool,
    ) -> Result<ReplicaBatches, ReadError> {
        let begins = begins && from != Offset::ZERO;
        let recent = &self.shared.recent;
        if !begins && let Some(batches) = recent.read_replica(self.reader(), from, max_bytes) {
            let rest = ReplicaBatches::default();
            return Ok(ReplicaBatches { batches, ..rest });
        }
        if !begins && self.shared.hot.load(Ordering::Relaxed) <= from.0 {
            return self.shared.reader.read_replica(from, max_bytes);
        }
        let reader = self.shared.reader.clone();
        let read = tokio::task::spawn_blocking(move || {
            let mut batches = reader.read_replica(from, max_bytes)?;
            if begins {
                batches.producers = reader.producers_at(from)?;
            }
            Ok(batches)
        });
        read.await.unwrap_or(Err(ReadError::Closed))
    }

    /// What is remembered of producers at `offset`, for a follower that begins anew there.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn producers_at(&self, offset: Offset) -> Result<Bytes, ReadError> {
        let reader = self.shared.reader.clone();
        let read = tokio::task::spawn_blocking(move || reader.producers_at(offset));
        read.await.unwrap_or(Err(ReadError::Closed))
    }

    /// The last sequence number of each producer, and when it was appended.
    pub async fn latest_sequences(&self) -> Result<Vec<(Producer, Timestamp)>, MaintainError> {
        self.with_log(|log| Ok(log.producers()?.latest().collect()))
            .await
    }

    /// The first record at or after `time`, and its time.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset_for_timestamp(
        &self,
        time: Timestamp,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.seek_in_turns(time, |_| std::future::ready(())).await
    }

    /// The same, where `turn` waits until a batch of so many bytes may be decompressed.
    pub async fn seek_in_turns<F: Future<Output: Send + 'static>>(
        &self,
        time: Timestamp,
        turn: impl Fn(usize) -> F,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        loop {
            let reader = self.shared.reader.clone();
            let local_start = reader.log_start();
            if let Some(found) = Box::pin(self.seek_cold(time, local_start, &turn)).await? {
                return Ok(Some(found));
            }
            // Only the search learns how large its batch is.
            let turn = turn(limits::BATCH_BYTES).await;
            let found = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                reader.offset_for_timestamp(time)
            });
            let found = found.await;
            // Otherwise records have left the disk that neither search saw.
            if self.reader().log_start() <= local_start.max(self.start()) {
                return found.unwrap_or(Err(ReadError::Closed));
            }
        }
    }

    /// Deletes everything below `before`; returns the first offset that is left.
    ///
    /// # Errors
    /// See [`MaintainError`].
    pub async fn trim(&self, before: Offset) -> Result<Offset, MaintainError> {
        self.ask(|reply| Message::Trim { before, reply }).await
    }

    /// Returns once the idempotency keys of this log are among the node's
    /// [`KnownKeys`](pilgrimage_storage::KnownKeys), or cannot be read. After a start, that is a look into
    /// the log.
    pub async fn share_keys(&self) {
        let (reply, done) = oneshot::channel();
        self.tell(Message::ShareKeys(reply));
        // A task that has ended has nothing to share.
        let _ = done.await;
    }

    /// Makes new settings of the topic known to the log.
    pub fn set_options(&self, options: LogOptions) {
        self.set_options_sparing(options, None);
    }

    /// The same with the time for [`PartitionLog::spare_segment_begun_by`].
    pub(crate) fn set_options_sparing(&self, options: LogOptions, until: Option<Timestamp>) {
        self.tell(Message::SetOptions(options, until));
    }

    /// Lets the log roll, delete and recompress what is due. Without a `cutoff` the time is not trusted: nothing is deleted
    /// for its age, and append times do not fall. Nothing is deleted from `keep` on.
    pub fn maintain(&self, cutoff: Option<Cutoff>, keep: Offset) {
        self.tell(Message::Maintain { cutoff, keep });
    }

    /// Puts a segment that was written anew in the place of a damaged one; false if the log has
    /// changed so much meanwhile that nothing was done.
    ///
    /// # Errors
    /// See [`MaintainError`].
    pub async fn install(&self, done: Mended) -> Result<bool, MaintainError> {
        let done = Box::new(done);
        self.ask(|reply| Message::Mended { done, reply }).await
    }

    /// Runs `work` on the log between two writes. It must not move the log's ends.
    pub(crate) async fn with_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut PartitionLog) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, MaintainError> {
        let name = self.shared.name.clone();
        let failed = move |error| MaintainError::storage(&name, &error);
        self.ask(|reply| {
            Message::WithLog(Box::new(move |log| {
                drop(reply.send(work(log).map_err(failed)))
            }))
        })
        .await
    }

    /// Runs `work` on the log of a partition that has no leader, which `work` must check.
    pub(crate) async fn refill<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut PartitionLog) -> T + Send + 'static,
    ) -> Result<T, MaintainError> {
        self.ask(|reply| Message::Refill(Box::new(move |log| drop(reply.send(Ok(work(log)))))))
            .await
    }

    /// Syncs the log and ends the task.
    ///
    /// # Errors
    /// See [`MaintainError`].
    pub async fn close(&self) -> Result<(), MaintainError> {
        self.ask(|reply| Message::Close { reply }).await
    }

    /// Deletes the log and ends the task.
    ///
    /// # Errors
    /// See [`MaintainError`].
    pub async fn destroy(&self) -> Result<(), MaintainError> {
        self.ask(|reply| Message::Destroy { reply }).await
    }

    /// A task that has ended wants no news.
    pub(super) fn tell(&self, message: Message) {
        let _ = self.mailbox.send(Box::new(message));
    }

    async fn ask<T>(
        &self,
        message: impl FnOnce(Reply<T, MaintainError>) -> Message,
    ) -> Result<T, MaintainError> {
        let (reply, answer) = oneshot::channel();
        self.tell(message(reply));
        answer
            .await
            .unwrap_or_else(|_| Err(MaintainError::Closed(self.shared.name.clone())))
    }
}
