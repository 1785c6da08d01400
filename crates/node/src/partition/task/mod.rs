//! The owner of one partition's log.

mod collect;
mod early;
mod intake;
mod start;
mod upkeep;
mod warmth;

use std::collections::{BTreeSet, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use collect::Pace;
use warmth::Warmth;

use crate::partition::follow::{Follow, Next, Upstreams};
use crate::partition::group_commit::{GroupCommit, Work};
use crate::partition::handle::{
    Assignment, Message, PartitionHandle, Reply, Role as Seen, Shared, State,
};
use crate::partition::job::{Commit, Done, Grown, Job, Outcome, Surroundings, Waiting};
use crate::partition::lead::{Lead, Proposal};
use crate::partition::once::Early;
use crate::partition::sought::{Forbidden, Sought};
use crate::partition::{AppendError, Executor, MaintainError, chain};
use pilgrimage_core::producer::Resumptions;
use pilgrimage_core::replication::{
    EpochCache, FetchAnswer, Follower, Leader, LogPosition, Timing,
};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::{Acks, Clock, Durability, NodeId, Offset, TopicPartition, limits};
use pilgrimage_storage::{HighWatermark, PartitionLog, StorageError};

/// What a partition shares with its neighbours on the node.
#[derive(Clone)]
pub struct Hosted {
    /// Where the partition's tasks run.
    pub tasks: Tasks,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The node's counters.
    pub stats: Arc<Stats>,
    /// Fires whenever readers of the topic may see more.
    pub progress: watch::Sender<u64>,
    /// The same, for readers that wait on other nodes.
    pub led: watch::Sender<u64>,
    /// Bounds how many logs of the node write at once.
    pub writers: Arc<Semaphore>,
    /// Bounds how many segments of the node are recompressed at once.
    pub compressors: Arc<Semaphore>,
    /// Takes what leaders ask the controller for.
    pub proposals: mpsc::Sender<Proposal>,
}

impl std::fmt::Debug for Hosted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hosted")
    }
}

/// Starts the task that owns `log`. It takes nothing before it is told what to do
/// ([`PartitionHandle::assume`]), and ends when it is closed, destroyed, or all handles are gone.
pub fn spawn(name: TopicPartition, log: PartitionLog, hosted: Hosted) -> PartitionHandle {
    spawn_with(name, log, hosted, None, None, &Executor::default())
}

/// As [`spawn`]; it shares flushes with other partitions through `group_commit`, and wake-ups through `executor`.
pub(crate) fn spawn_with(
    name: TopicPartition,
    log: PartitionLog,
    hosted: Hosted,
    group_commit: Option<GroupCommit>,
    forbidden: Option<Arc<Forbidden>>,
    executor: &Executor,
) -> PartitionHandle {
    let (mailbox, messages) = mpsc::unbounded_channel();
    let (state, state_seen) = watch::channel(State::Online);
    let (role, role_seen) = watch::channel(Seen::default());
    let shared = Arc::new(Shared {
        name,
        role: role_seen,
        room: Arc::new(Semaphore::new(limits::PARTITION_QUEUE_BYTES)),
        reader: log.reader(),
        state: state_seen,
        hot: AtomicU64::new(log.log_end().0),
        committed_start: AtomicU64::new(0),
        is_mirror: Default::default(),
        recent: Default::default(),
        tail: Default::default(),
        slow: Default::default(),
        pauses: Default::default(),
        keeps: Default::default(),
        transfer: Arc::new(Semaphore::new(1)),
        cold: Default::default(),
    });
    let tasks = hosted.tasks.clone();
    let task = Task {
        shared: shared.clone(),
        hosted,
        group_commit,
        messages,
        mailbox: mailbox.downgrade(),
        state,
        seen: role,
        began: Instant::now(),
        warmth: Warmth {
            shared: shared.clone(),
            marks: VecDeque::from([log.log_end()]),
            bytes: 0,
        },
        high_watermark: log.publisher(),
        durability: Durability::default(),
        role: Role::None,
        epochs: EpochCache::new(),
        epochs_known: false,
        caught_up: false,
        upstreams: Upstreams::new(),
        assignment: None,
        held_out: None,
        appends: VecDeque::new(),
        pace: Pace::default(),
        sought: Sought::new((shared.reader.topic_id(), shared.name.partition), forbidden),
        early: Vec::new(),
        resumptions: Resumptions::default(),
        upkeep: VecDeque::new(),
        commits: 0,
        must_sync: false,
        poisoned: false,
        running: None,
        written: None,
        recompressing: false,
        resign_at: None,
        ending: None,
    };
    // Boxed, because the future stores each argument twice.
    executor.spawn(&tasks, Box::pin(Box::new(task).run(Box::new(log))));
    PartitionHandle { mailbox, shared }
}

enum Role {
    None,
    Lead(Box<Lead>),
    Follow(Box<Follow>),
}

type Running = Pin<Box<dyn Future<Output = Option<Done>> + Send>>;

struct Task {
    shared: Arc<Shared>,
    hosted: Hosted,
    group_commit: Option<GroupCommit>,
    messages: mpsc::UnboundedReceiver<Box<Message>>,
    mailbox: mpsc::WeakUnboundedSender<Box<Message>>,
    state: watch::Sender<State>,
    seen: watch::Sender<Seen>,
    /// Zero of the monotonic clock that the replication core is given.
    began: Instant,
    warmth: Warmth,
    high_watermark: HighWatermark,
    durability: Durability,
    role: Role,
    /// Where epochs begin in the log.
    epochs: EpochCache,
    /// Whether they were read: a log that has no other copy is spared that until it gets one.
    epochs_known: bool,
    /// What readers were told of the leader's knowledge.
    caught_up: bool,
    upstreams: Upstreams,
    /// What the metadata says and was not taken up yet, because the log is away.
    assignment: Option<Box<Assignment>>,
    held_out: Option<Arc<BTreeSet<NodeId>>>,
    appends: VecDeque<Waiting>,
    pace: Pace,
    sought: Sought,
    /// Idempotent producers' batches that wait for those before them.
    early: Vec<Early>,
    resumptions: Resumptions,
    upkeep: VecDeque<Message>,
    /// Writes since the last upkeep.
    commits: u32,
    /// Records that were copied under another leader may not be durable yet.
    must_sync: bool,
    running: Option<Running>,
    /// The log end of the running job's batches, told before they are synced.
    written: Option<oneshot::Receiver<Grown>>,
    recompressing: bool,
    /// When a leader whose storage has failed asks again to be replaced.
    resign_at: Option<Instant>,
    /// Whether the log was so when it last came back from a job.
    poisoned: bool,
    ending: Option<End>,
}

enum End {
    Close(Reply<(), MaintainError>),
    Destroy(Reply<(), MaintainError>),
    /// Every handle is gone.
    Dropped,
}

/// Messages taken in before the log gets its next job.
const DRAIN: usize = 1024;
/// Writes after which upkeep that waits has its turn, however many appends wait: retention that
/// never ran would fill the disk.
const COMMITS: u32 = 16;
/// How often a leader whose storage has failed asks to be replaced.
const RESIGN: Duration = Duration::from_secs(1);

impl Task {
    async fn run(mut self: Box<Self>, log: Box<PartitionLog>) {
        let mut log = Some(log);
        let mut timer = pin!(tokio::time::sleep_until(self.began));
        loop {
            if let Some(home) = log.take() {
                log = self.proceed(home);
                // What was taken in before the end was asked for is done.
                if log.is_some() && self.ending.is_some() {
                    break;
                }
            }
            if let Some(reached) = self.settle() {
                self.publish(reached);
            }
            self.tell_caught_up();
            let wake = self.wake_at();
            // A timer that fires too early does no harm, and costs less than setting it for every write.
            if let Some(at) = wake.filter(|at| *at < timer.deadline() || timer.is_elapsed()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                done = running(&mut self.running) => {
                    self.running = None;
                    self.written = None;
                    // A panic in the storage took the log with it. The appends get no response, which
                    // means an unknown outcome, and only a restart can open the log again.
                    let Some(done) = done else {
                        self.offline("its writer stopped unexpectedly");
                        return self.hosted.tasks.report_panic("partition");
                    };
                    log = Some(self.finished(done));
                }
                grown = written(&mut self.written) => {
                    self.written = None;
                    if let Some(grown) = grown {
                        self.log_grew(grown);
                    }
                }
                message = self.messages.recv(), if self.ending.is_none() => {
                    self.take_all(message.map(|message| *message));
                }
                () = timer.as_mut(), if wake.is_some() => self.woken(),
            }
        }
        if let (Some(log), Some(end)) = (log, self.ending.take()) {
            // Boxed, so that an idle partition does not carry its state.
            Box::pin(self.end(*log, end)).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// A handle to itself, while anybody else holds one.
    fn own(&self) -> Option<PartitionHandle> {
        let mailbox = self.mailbox.upgrade()?;
        Some(PartitionHandle {
            mailbox,
            shared: self.shared.clone(),
        })
    }

    fn take_all(&mut self, first: Option<Message>) {
        let Some(first) = first else {
            self.ending = Some(End::Dropped);
            return;
        };
        self.take(first);
        for _ in 0..DRAIN {
            match self.messages.try_recv() {
                Ok(message) if self.ending.is_none() => self.take(*message),
                _ => return,
            }
        }
    }

    /// Gives the log its next job, or keeps it at home.
    fn proceed(&mut self, mut log: Box<PartitionLog>) -> Option<Box<PartitionLog>> {
        match self.missed_start(&log) {
            None => self.take_up(&mut log),
            // A replica that cannot delete the records must not lead.
            Some(_) if self.resign_at.is_some() => {}
            Some(start) => {
                self.role = Role::None;
                self.start(Job::ApplyStart { start }, log);
                return None;
            }
        }
        let own = self.own();
        // A change of settings may be acknowledged already, so no write may overtake it.
        let has_options = (self.upkeep.iter()).any(|it| matches!(it, Message::SetOptions(..)));
        let upkeep_is_due = has_options || (COMMITS <= self.commits && !self.upkeep.is_empty());
        let mut committed = None;
        let next = match &mut self.role {
            Role::Follow(follow) if self.resign_at.is_some() => {
                follow.discard_responses();
                None
            }
            Role::Follow(_) if upkeep_is_due => None,
            Role::Follow(follow) => {
                let next = own.as_ref().map(|own| follow.next(own, &self.epochs));
                committed = Some(follow.high_watermark());
                match next {
                    Some(Next::Run(job)) => Some(*job),
                    Some(Next::Stop(refused)) => {
                        metrics::counter!(pilgrimage_core::telemetry::INVARIANT_VIOLATIONS)
                            .increment(1);
                        self.offline(&refused.to_string());
                        None
                    }
                    Some(Next::Nothing) | None => None,
                }
            }
            Role::None | Role::Lead(_) => None,
        };
        committed.into_iter().for_each(|end| self.publish(end));
        let job = match next {
            Some(job) => Some(job),
            None if self.must_sync => {
                self.must_sync = false;
                Some(Job::Sync)
            }
            None if !upkeep_is_due && self.group_is_due() => self.group(),
            None => self.upkeep.pop_front().map(Job::Maintain),
        };
        match &job {
            Some(Job::Maintain(_)) => {
                self.commits = 0;
                // Maintenance is periodic, so an idle partition gives its queues' memory back.
                self.upkeep.shrink_to_fit();
                self.appends.shrink_to_fit();
            }
            Some(_) => self.commits = self.commits.saturating_add(1),
            None => {}
        }
        // What failed here would fail again: the copy waits for the next start.
        if let (Role::Follow(follow), Some(own), None) = (&mut self.role, &own, self.resign_at) {
            follow.ask(own, &self.epochs, &self.upstreams);
        }
        let Some(job) = job else {
            return Some(log);
        };
        self.start(job, log);
        None
    }

    /// The job's batches are in the log and not synced yet.
    fn log_grew(&mut self, grown: Grown) {
        let (own, end) = (self.own(), grown.end);
        for (epoch, start) in grown.epochs {
            self.epochs.assign(epoch, start);
        }
        match &mut self.role {
            Role::Lead(lead) => lead.appended(end, own.as_ref()),
            Role::Follow(follow) => {
                follow.core.appended(end);
                follow.settled();
                // F4: the next records are on their way while these are synced.
                let goes_on = own.iter().filter(|_| self.resign_at.is_none());
                goes_on.for_each(|own| follow.ask(own, &self.epochs, &self.upstreams));
            }
            Role::None => {}
        }
    }

    /// Takes the log back from a job.
    fn finished(&mut self, done: Done) -> Box<PartitionLog> {
        let log = done.log;
        if done.bytes != 0 {
            self.warmth.grew(done.bytes, log.log_end());
        }
        let (end, durable_end) = (log.log_end(), log.durable_end());
        self.poisoned = log.is_poisoned();
        let own = self.own();
        match done.outcome {
            Outcome::Committed {
                epoch,
                written,
                early,
                answers,
            } => {
                self.park(early);
                let failed = answers.iter().find_map(|(_, answer)| match answer {
                    Err(AppendError::Sync { reason, .. } | AppendError::Offline { reason, .. }) => {
                        Some(reason.clone())
                    }
                    _ => None,
                });
                for (reply, answer) in answers {
                    // A requester that has gone away does not want its answer.
                    let _ = reply.send(answer);
                }
                match &mut self.role {
                    Role::Lead(lead) if lead.epoch() == epoch => {
                        if !written.is_empty() {
                            lead.appended(end, own.as_ref());
                        }
                        lead.synced(durable_end);
                        let reached = lead.settle(own.as_ref(), &self.hosted);
                        if let Some(reached) = reached {
                            self.publish(reached);
                        }
                        if let Role::Lead(lead) = &mut self.role {
                            lead.written(written);
                        }
                    }
                    // The reign ended meanwhile: the records are in a log that another now leads.
                    _ => {
                        for written in written {
                            let _ = written.reply.send(Err(AppendError::LeadershipLost {
                                partition: self.shared.name.clone(),
                            }));
                        }
                    }
                }
                if let Some(reason) = failed.filter(|_| log.is_poisoned()) {
                    self.offline(&reason);
                }
            }
            Outcome::Copied {
                result: copied,
                epochs,
            } => {
                for (epoch, start) in epochs {
                    self.epochs.assign(epoch, start);
                }
                if let Role::Follow(follow) = &mut self.role {
                    follow.settled();
                    follow.core.appended(end);
                    follow.core.synced(durable_end);
                    self.shared.slow.stored(follow.core.is_behind());
                    match (&copied, &own) {
                        (Ok(()), Some(own)) => {
                            follow.copied();
                            // Otherwise the next fetch follows at once, with the durable end.
                            if !follow.may_ask() || self.resign_at.is_some() {
                                follow.tell_durable(own, &self.epochs, &self.upstreams);
                            }
                        }
                        _ => follow.retry(),
                    }
                    let reached = follow.high_watermark();
                    self.publish(reached);
                }
                self.failed(&log, copied);
            }
            Outcome::Cut {
                restarted,
                result: cut,
            } => {
                // Cut to its beginning, a log knows as little of what was before as one that begins anew.
                let emptied = restarted || log.last_epoch().is_none();
                match (&cut, emptied) {
                    (Ok(()), true) => self.epochs.clear(),
                    (Ok(()), false) => self.epochs.truncate(end),
                    (Err(_), _) => {}
                }
                if let Role::Follow(follow) = &mut self.role {
                    follow.settled();
                    follow.leave_pipeline();
                    match (&cut, restarted) {
                        (Ok(()), true) => follow.core.restarted(log.log_start()),
                        (Ok(()), false) => follow.core.truncated(end),
                        (Err(_), _) => follow.retry(),
                    }
                }
                self.failed(&log, cut);
            }
            Outcome::StartApplied { restarted, result } => {
                if restarted {
                    self.epochs.clear();
                }
                result.unwrap_or_else(|reason| self.offline(&reason));
            }
            Outcome::Synced(synced) => {
                self.durable(durable_end, own.as_ref());
                self.failed(&log, synced);
            }
            Outcome::Maintained {
                installed,
                mended,
                refilled,
                failed,
            } => {
                self.epochs_known &= !(mended || refilled);
                if refilled {
                    self.refilled(&log);
                }
                if installed {
                    self.recompressing = false;
                }
                self.durable(durable_end, own.as_ref());
                // Who asked for the work may have been told what failed, and nobody else.
                if failed.is_none() && log.is_poisoned() {
                    self.offline("its storage has failed");
                }
                self.failed(&log, failed.map_or(Ok(()), Err));
                self.announce();
                self.recompress(&log);
            }
        }
        log
    }

    /// The log is on stable storage up to `end`.
    fn durable(&mut self, end: Offset, own: Option<&PartitionHandle>) {
        match &mut self.role {
            Role::Lead(lead) => lead.synced(end),
            Role::Follow(follow) if follow.core.log().durable_end < end => {
                follow.core.synced(end);
                if let Some(own) = own {
                    follow.tell_durable(own, &self.epochs, &self.upstreams);
                }
            }
            Role::Follow(_) | Role::None => {}
        }
    }

    fn failed(&mut self, log: &PartitionLog, result: Result<(), String>) {
        let Err(reason) = result else { return };
        tracing::warn!(partition = %self.shared.name, reason, "a log operation failed");
        if log.is_poisoned() {
            self.offline(&reason);
        }
    }

    /// Carries out what the leader's core asked for.
    fn settle(&mut self) -> Option<Offset> {
        let own = self.own();
        let Role::Lead(lead) = &mut self.role else {
            return None;
        };
        lead.settle(own.as_ref(), &self.hosted)
    }

    /// Shows readers everything below `reached`, then answers whoever waited for that.
    fn publish(&mut self, reached: Offset) {
        let moved = self.high_watermark.raise(reached);
        if let Role::Lead(lead) = &mut self.role {
            lead.acknowledge();
        }
        self.tell_caught_up();
        if moved {
            if !self.has_waiting_readers() {
                self.shared.recent.clear_below(reached);
            }
            self.announce();
        }
    }

    /// H4: a leader may know all that earlier ones committed without its high watermark moving.
    fn tell_caught_up(&mut self) {
        let caught_up = matches!(&self.role, Role::Lead(lead) if lead.core.caught_up());
        if caught_up != self.caught_up {
            self.caught_up = caught_up;
            self.seen.send_modify(|seen| seen.caught_up = caught_up);
        }
    }

    fn announce(&self) {
        for word in [&self.hosted.progress, &self.hosted.led] {
            word.send_modify(|version| *version = version.wrapping_add(1));
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        let of_role = match &self.role {
            Role::Lead(lead) => lead.wake_at(),
            Role::Follow(_) if self.resign_at.is_some() => None,
            Role::Follow(follow) => follow.wake_at(),
            Role::None => None,
        };
        let resign_at = self.resign_at.filter(|_| self.others_can_go_on());
        let of_all = [of_role, resign_at, self.collects_until()];
        of_all.into_iter().flatten().min()
    }

    fn woken(&mut self) {
        let (own, now_ms) = (self.own(), self.now_ms());
        self.resign();
        match &mut self.role {
            Role::Lead(lead) => lead.woken(own.as_ref(), now_ms),
            Role::Follow(follow) => {
                follow.woken();
                let goes_on = own.iter().filter(|_| self.resign_at.is_none());
                goes_on.for_each(|own| follow.ask(own, &self.epochs, &self.upstreams));
            }
            Role::None => {}
        }
    }
}

/// The running job's end; never, if none runs.
async fn running(running: &mut Option<Running>) -> Option<Done> {
    match running {
        Some(running) => running.await,
        None => std::future::pending().await,
    }
}

/// What the running job tells of the log; never, if it tells none.
async fn written(written: &mut Option<oneshot::Receiver<Grown>>) -> Option<Grown> {
    match written {
        Some(written) => written.await.ok(),
        None => std::future::pending().await,
    }
}
