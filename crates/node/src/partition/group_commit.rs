//! Group commit across partitions: one thread runs the small appends of all logs of a node, and makes them durable
//! with one flush of the journal.
//!
//! Whatever may take long stays on the partition's own blocking thread: large appends, new segments, reserving
//! space, and the flush of a log that the journal could not take.
//!
//! An append never waits for the journal's file or for its log's marker. While either is missing, it flushes its own
//! segment. Both are prepared in the background, and only while the node is busy.

mod flusher;
mod load;
mod lone;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use self::flusher::Flusher;
use self::load::Load;
use self::lone::SharedWriter;
use super::job::{self, Done, Job, Outcome, Surroundings, Waiting};
use super::{AppendError, chain, once};
use pilgrimage_core::record;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::{Durability, TopicPartition};
use pilgrimage_storage::{
    FileCache, Journal, JournalFile, NewMarker, PartitionLog, Replayed, StorageError,
};

/// The age at which a journal file is retired. This bounds how long deleted records remain in it, and how long
/// the journal pauses after a failure.
const FILE_AGE: Duration = Duration::from_secs(5);
/// A file that has taken so much is reused, which triples the time that records may remain in it.
const REUSED_BYTES: u64 = 1024 * 1024;
/// Poll interval while the previous file is still being discarded.
const DISCARD_POLL: Duration = Duration::from_millis(100);
/// Poll interval while the next file is being created.
const CREATE_POLL: Duration = Duration::from_millis(2);
/// Most bytes and appends that share a flush.
const GROUP_BYTES: usize = 1024 * 1024;
const GROUP_APPENDS: usize = 512;
/// After a group of so many logs, writes to segments are deferred for so long. With fewer, they are cheap beside
/// the flush.
const DEFERRING_LOGS: usize = 8;
const DEFERRING_TIME: Duration = Duration::from_secs(1);

/// A handle to the thread. It ends with the last handle.
#[derive(Clone)]
pub(crate) struct GroupCommit {
    /// Bounded by the number of partitions: each has one job at a time. [`Request::Bypassed`] is sent only while
    /// the thread has no file that it could wait for.
    requests: mpsc::Sender<Request>,
    has_file: Arc<AtomicBool>,
    replayed: Arc<Replayed>,
    /// The thread owns it.
    writer: Weak<SharedWriter>,
}

enum Request {
    Append(Box<Work>, oneshot::Sender<Unflushed>),
    /// A small append has found no file.
    Bypassed,
    Close(oneshot::Sender<bool>),
}

/// A job with all that it needs.
pub(super) struct Work {
    pub(super) job: Job,
    pub(super) log: Box<PartitionLog>,
    pub(super) around: Surroundings,
}

impl GroupCommit {
    /// Starts the thread. It holds `files`, and with it the lock of the storage directory, until it is closed.
    pub(crate) fn start(
        (journal, replayed): (Journal, Replayed),
        stats: Arc<Stats>,
        files: Arc<FileCache>,
    ) -> Self {
        let (requests, received) = mpsc::channel();
        let has_file = Arc::new(AtomicBool::new(false));
        let writer = Writer {
            journal,
            has_file: has_file.clone(),
            load: Load::new(Instant::now()),
            stats,
            files: Some(files),
            state: State::Running,
            defers_until: Instant::now(),
            change_at: None,
            flusher: Flusher::new(),
        };
        let thread = thread::Builder::new().name("journal".into());
        let shared = Arc::new(SharedWriter::new(writer));
        let writer = Arc::downgrade(&shared);
        if let Err(error) = thread.spawn(move || shared.run(&received)) {
            tracing::warn!(%error, "cannot start the journal; every log is flushed separately");
        }
        let replayed = Arc::new(replayed);
        Self {
            requests,
            has_file,
            replayed,
            writer,
        }
    }

    /// The answer may be outdated. An append that then finds no file is flushed separately.
    pub(super) fn has_file(&self) -> bool {
        self.has_file.load(Ordering::Relaxed)
    }

    pub(super) fn report_bypass(&self) {
        let _ = self.requests.send(Request::Bypassed);
    }

    /// Has the journal take an append, whose outcome goes to `reply`. Gives the work back if the thread is gone.
    fn append(&self, work: Box<Work>, reply: oneshot::Sender<Unflushed>) -> Option<Box<Work>> {
        let writer = work.is_single().then(|| self.writer.upgrade()).flatten();
        let mut request = Request::Append(work, reply);
        if let Some(writer) = writer {
            request = writer.serve_if_lone(request, &self.requests)?;
        }
        match self.requests.send(request) {
            Err(mpsc::SendError(Request::Append(work, _))) => Some(work),
            _ => None,
        }
    }

    #[cfg(test)]
    pub(super) fn as_lone_writer<T>(&self, flush: impl FnOnce() -> T) -> Option<T> {
        self.writer.upgrade()?.as_lone_writer(flush)
    }

    pub(crate) fn replayed(&self) -> &Replayed {
        &self.replayed
    }

    /// Discards the journal, after the logs are closed. Returns whether nothing is left to replay.
    pub(crate) async fn close(&self) -> bool {
        let (reply, closed) = oneshot::channel();
        self.requests.send(Request::Close(reply)).is_err() || closed.await.unwrap_or(false)
    }
}

impl Work {
    /// Runs the job, through the journal if it can. None if it panicked, which loses the log.
    pub(super) async fn run(
        mut self: Box<Self>,
        group: Option<GroupCommit>,
        writers: Arc<Semaphore>,
    ) -> Option<Done> {
        let (Some(group), Some(bytes)) = (group, self.journal_bytes()) else {
            return blocking(writers, move || self.job.run(self.log, self.around)).await;
        };
        if !group.has_file() {
            group.report_bypass();
            let permit = writers.clone().acquire_owned().await.ok();
            // In a burst over many logs, the file is there before most of them get their turn.
            if !group.has_file() {
                return self.run_separately(permit, None).await;
            }
        }
        let mut marker = None;
        if !self.log.is_ready_for_journal(bytes) {
            let run = group.replayed.run();
            let prepare = move || (self.prepare(bytes, run), self);
            (marker, self) = blocking(writers.clone(), prepare).await?;
        }
        if self.log.is_ready_for_journal(bytes) {
            let (reply, done) = oneshot::channel();
            match group.append(self, reply) {
                Some(work) => self = work,
                None => return done.await.ok()?.finish(writers).await,
            }
        }
        let permit = writers.acquire_owned().await.ok();
        self.run_separately(permit, marker).await
    }

    /// Reserves space and joins the journal. Blocking, but it flushes nothing.
    fn prepare(&mut self, bytes: usize, run: u64) -> Option<NewMarker> {
        let prepared = self.log.prepare_for_journal(bytes, run);
        prepared.inspect_err(log_not_joined).ok().flatten()
    }

    /// Runs the job with a flush of its own log. The same thread then flushes `marker`, which nobody waits for.
    async fn run_separately(
        self: Box<Self>,
        permit: Option<OwnedSemaphorePermit>,
        marker: Option<NewMarker>,
    ) -> Option<Done> {
        let (reply, done) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let _ = reply.send(self.job.run(self.log, self.around));
            if let Some(Err(error)) = marker.map(NewMarker::flush) {
                log_not_joined(&error);
            }
        });
        done.await.ok()
    }

    /// The job's size, if it is a small append that needs a flush and nothing else.
    fn journal_bytes(&self) -> Option<usize> {
        let Self { job, log, around } = self;
        let (bytes, marked) = match job {
            Job::Commit(commit) => (
                commit.group.iter().map(Waiting::bytes).sum(),
                once::is_marked(&commit.group),
            ),
            Job::Copy {
                batches, log_start, ..
            } if *log_start <= log.log_start()
                && !batches.begins_chain
                && batches.gap.is_none() =>
            {
                (batches.batches.len(), record::is_marked(&batches.batches))
            }
            _ => return None,
        };
        let suits = around.durability == Durability::Fsync
            && log.suits_journal(bytes, around.now)
            // Loading producer state reads up to a segment.
            && (!marked || log.has_producers_loaded());
        suits.then_some(bytes)
    }

    /// Runs the job up to its flush. Blocking.
    fn append(mut self) -> Unflushed {
        self.around.durability = Durability::Replicated;
        Unflushed {
            name: self.around.name.clone(),
            stats: self.around.stats.clone(),
            done: self.job.run(self.log, self.around),
        }
    }
}

/// The outcome of a job, which holds only once its append is durable.
struct Unflushed {
    done: Done,
    name: TopicPartition,
    stats: Arc<Stats>,
}

impl Unflushed {
    /// Flushes the job's own log if the journal has not made the append durable.
    async fn finish(self, writers: Arc<Semaphore>) -> Option<Done> {
        match self.done.log.durable_end() < self.done.log.log_end() {
            true => blocking(writers, move || self.flush()).await,
            false => Some(self.done),
        }
    }

    /// Blocking. On failure, takes back every response that relies on the append.
    fn flush(self) -> Done {
        let mut done = self.done;
        let Err(error) = job::sync(&mut done.log, &self.stats) else {
            return done;
        };
        let (durable, reason) = (done.log.durable_end(), chain(&error));
        done.bytes = 0;
        match &mut done.outcome {
            Outcome::Committed {
                written, answers, ..
            } => {
                let partition = self.name;
                let unknown = AppendError::Sync { partition, reason };
                for (_, answer) in answers.iter_mut() {
                    if matches!(answer, Err(AppendError::OffsetMismatch { end, .. }) if durable < *end)
                    {
                        *answer = Err(job::not_appended(unknown.clone()));
                    }
                }
                let failed = written.extract_if(.., |written| durable < written.end);
                answers.extend(failed.map(|written| (written.reply, Err(unknown.clone()))));
            }
            Outcome::Copied { result, .. } => *result = Err(reason),
            _ => {}
        }
        done
    }
}

async fn blocking<T: Send + 'static>(
    writers: Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let permit = writers.acquire_owned().await.ok();
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.ok()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// The journal could not be written. It is tried again with the next file.
    Paused,
    /// A file has to stay for the next start. No further ones are created, so that the journal stays bounded.
    Failed,
    Closed,
}

struct Writer {
    journal: Journal,
    /// Shows the partitions whether `journal` has a file.
    has_file: Arc<AtomicBool>,
    load: Load,
    stats: Arc<Stats>,
    files: Option<Arc<FileCache>>,
    state: State,
    defers_until: Instant,
    /// When the file is next changed. None while there is no file, and none is on its way.
    change_at: Option<Instant>,
    flusher: Flusher,
}

impl Writer {
    fn is_journaling(&self) -> bool {
        self.state == State::Running && self.journal.has_file() && !self.journal.is_full()
    }

    /// Runs the appends that wait, or arrive meanwhile, and commits them as one group.
    fn serve(&mut self, requests: impl Iterator<Item = Request>) {
        let (journaling, now) = (self.is_journaling(), Instant::now());
        let (mut group, mut bytes, mut close) = (Vec::new(), 0, None);
        let defers = now < self.defers_until;
        for request in requests.take(GROUP_APPENDS) {
            self.load.count_append(now);
            let (mut work, reply) = match request {
                Request::Append(work, reply) => (work, reply),
                Request::Bypassed => continue,
                Request::Close(reply) => {
                    close = Some(reply);
                    break;
                }
            };
            if journaling {
                self.journal.stage(&mut work.log, defers);
            }
            // The other appends of the group still get their responses. The partition reports the panic.
            if let Ok(appended) = catch_unwind(AssertUnwindSafe(move || work.append())) {
                bytes += appended.done.bytes;
                group.push((appended, reply));
            }
            if GROUP_BYTES <= bytes {
                break;
            }
        }
        if journaling {
            let logs = group.iter_mut().map(|(it, _)| &mut *it.done.log);
            self.commit(&mut logs.collect::<Vec<_>>(), bytes);
        }
        for (appended, reply) in group {
            // The task is gone only if the runtime is.
            let _ = reply.send(appended);
        }
        if let Some(reply) = close {
            let _ = reply.send(self.close());
        }
    }

    fn commit(&mut self, logs: &mut [&mut PartitionLog], bytes: usize) {
        let (began, flushes) = (Instant::now(), bytes != 0);
        if DEFERRING_LOGS <= logs.len() {
            self.defers_until = began + DEFERRING_TIME;
        }
        let begun = &self.stats.fsyncs_begun;
        begun.fetch_add(u64::from(flushes), Ordering::Relaxed);
        let early = self.flusher.next_early(logs);
        if let Err(error) = self.journal.commit(logs) {
            self.pause(&error);
        }
        if flushes {
            self.stats.fsynced(began.elapsed());
        }
        // Only now, or this group would wait for it.
        if let Some(segment) = early {
            self.flusher.flush_early(segment);
        }
    }

    fn pause(&mut self, error: &dyn std::error::Error) {
        let error = chain(error);
        tracing::warn!(error, "the journal pauses; every log is flushed separately");
        self.state = State::Paused;
    }

    fn wants_file(&self, now: Instant) -> bool {
        self.state == State::Running && self.load.is_busy(now)
    }

    fn should_change_file(&self, now: Instant) -> bool {
        match self.change_at {
            Some(at) if at <= now => true,
            _ if self.journal.has_file() => self.journal.is_full(),
            _ => self.wants_file(now),
        }
    }

    /// Goes on with a recycled file, with a new one if the node is busy, or with none. The current file takes
    /// entries until the previous one is discarded and the next one is ready.
    fn change_file(&mut self, now: Instant) {
        if self.flusher.is_discarding() {
            self.flusher.hurry();
            self.change_at = Some(now + DISCARD_POLL);
            return;
        }
        if self.flusher.is_creating() {
            self.change_at = Some(now + CREATE_POLL);
            return;
        }
        if self.state == State::Paused {
            self.state = State::Running;
        }
        let next = match self.flusher.await_created() {
            Some(created) => created.inspect_err(|error| self.pause(error)).ok(),
            None => self.await_discarded(),
        };
        if next.is_none() && self.wants_file(now) {
            match self.flusher.create(&self.journal) {
                Ok(()) => {
                    self.change_at = Some(now + CREATE_POLL);
                    return;
                }
                Err(error) => self.pause(&error),
            }
        }
        self.switch_to(next, now);
    }

    /// Has the current file discarded or recycled in the background.
    fn switch_to(&mut self, next: Option<JournalFile>, now: Instant) {
        let has_next = next.is_some();
        self.has_file.store(has_next, Ordering::Relaxed);
        let retired = match next {
            Some(next) => self.journal.switch_to(next),
            None => self.journal.retire(),
        };
        let recycles = retired
            .as_ref()
            .is_some_and(|file| REUSED_BYTES <= file.written_bytes());
        // Also without further appends, so that an idle node deletes its files.
        let goes_on = has_next || recycles || self.state == State::Paused;
        self.change_at = goes_on.then_some(now + FILE_AGE);
        let Some(file) = retired else {
            return;
        };
        if let Err(error) = self.flusher.discard(file, recycles) {
            tracing::error!(%error, "cannot start a thread; the journal stops until the next start");
            self.state = State::Failed;
        }
    }

    /// Returns the previous file if it was recycled.
    fn await_discarded(&mut self) -> Option<JournalFile> {
        let Ok(Ok(recycled)) = self.flusher.await_discarded()? else {
            self.state = State::Failed;
            return None;
        };
        recycled
    }

    /// Returns whether no file is left.
    fn close(&mut self) -> bool {
        self.flusher.await_early();
        self.has_file.store(false, Ordering::Relaxed);
        let created = self.flusher.await_created().and_then(Result::ok);
        let files = [created, self.await_discarded(), self.journal.retire()];
        for file in files.into_iter().flatten() {
            if file.discard().inspect_err(log_kept_file).is_err() {
                self.state = State::Failed;
            }
        }
        if self.state != State::Failed {
            self.state = State::Closed;
        }
        (self.change_at, self.files) = (None, None);
        self.state == State::Closed
    }
}

fn log_not_joined(error: &StorageError) {
    tracing::debug!(error = chain(error), "cannot join the journal");
}

fn log_kept_file(error: &StorageError) {
    let error = chain(error);
    tracing::error!(
        error,
        "a journal file stays for the next start, and the journal stops"
    );
}
