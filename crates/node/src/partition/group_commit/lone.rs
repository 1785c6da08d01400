//! Lets a lone writer flush the journal on a worker of the runtime, which saves two hand-overs between threads.
//!
//! That blocks the worker, so it happens only while appends come one at a time, flushes are fast, and the runtime
//! has another worker. The journal's thread watches meanwhile, because the disk may stall at any time.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::{Job, Request, Work, Writer};

/// A writer is lone after so many single appends in a row, each of which took less than [`FAST_COMMIT`].
const LONE_COMMITS: u32 = 8;
const FAST_COMMIT: Duration = Duration::from_millis(2);
/// How often the journal's thread checks for a blocked worker.
const WATCH_INTERVAL: Duration = Duration::from_millis(20);

/// The journal's writer, which its thread and a lone writer use in turns.
pub(super) struct SharedWriter {
    turn: Mutex<Turn>,
    /// None if the runtime cannot spare a worker.
    runtime: Option<Handle>,
}

struct Turn {
    writer: Writer,
    lone_commits: u32,
}

impl Work {
    /// Whether this is one request to a partition without followers, which would not hear of it during the flush.
    pub(super) fn is_single(&self) -> bool {
        let is_single = matches!(&self.job, Job::Commit(commit) if commit.group.len() == 1);
        is_single && self.around.written.is_none()
    }
}

impl SharedWriter {
    pub(super) fn new(writer: Writer) -> Self {
        let turn = Turn {
            writer,
            lone_commits: 0,
        };
        let runtime = Handle::try_current().ok();
        Self {
            turn: turn.into(),
            runtime: runtime.filter(|runtime| 1 < runtime.metrics().num_workers()),
        }
    }

    /// Has a worker serve a single append if its writer is lone. Otherwise gives it back.
    pub(super) fn serve_if_lone(
        self: Arc<Self>,
        request: Request,
        thread: &Sender<Request>,
    ) -> Option<Request> {
        let Some(runtime) = self.runtime.clone().filter(|_| self.lone_turn().is_some()) else {
            return Some(request);
        };
        let thread = thread.clone();
        // The caller shares its task with other partitions, which must not wait for the flush.
        runtime.spawn(async move {
            match self.lone_turn() {
                Some(mut turn) => turn.serve(std::iter::once(request)),
                None => drop(thread.send(request)),
            }
        });
        None
    }

    fn lone_turn(&self) -> Option<MutexGuard<'_, Turn>> {
        self.runtime.as_ref()?;
        self.turn.try_lock().ok().filter(|turn| turn.is_lone())
    }

    /// The journal's thread. It ends with the last sender, or after a panic on a worker.
    pub(super) fn run(&self, requests: &Receiver<Request>) {
        let mut wake_at: Option<Instant> = None;
        loop {
            let first = match wake_at {
                Some(at) => requests.recv_timeout(at.saturating_duration_since(Instant::now())),
                None => requests.recv().map_err(Into::into),
            };
            let Some(mut turn) = self.wait_for_turn(first.is_ok()) else {
                return;
            };
            // Where many logs are written, workers that wait for this core may have more for the group.
            if first.is_ok() && Instant::now() < turn.writer.defers_until {
                std::thread::yield_now();
            }
            match first {
                Ok(first) => turn.serve(std::iter::once(first).chain(requests.try_iter())),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    turn.writer.close();
                    return;
                }
            }
            let (writer, now) = (&mut turn.writer, Instant::now());
            if writer.should_change_file(now) {
                writer.change_file(now);
                // An idle node needs no watch.
                turn.lone_commits = 0;
            }
            wake_at = match self.runtime.is_some() && turn.is_lone() {
                true => Some(now + WATCH_INTERVAL),
                false => turn.writer.change_at,
            };
        }
    }

    fn wait_for_turn(&self, has_request: bool) -> Option<MutexGuard<'_, Turn>> {
        match self.turn.try_lock() {
            Err(TryLockError::WouldBlock) => {}
            turn => return turn.ok(),
        }
        // The blocked worker may be the one that polls sockets and timers. A new task makes another take over.
        if let Some(runtime) = &self.runtime {
            runtime.spawn(async {});
        }
        let mut turn = self.turn.lock().ok()?;
        if has_request {
            turn.lone_commits = 0;
        }
        Some(turn)
    }

    /// Runs `flush` in place of a lone writer's. None if no writer is lone.
    #[cfg(test)]
    pub(super) fn as_lone_writer<T>(&self, flush: impl FnOnce() -> T) -> Option<T> {
        self.lone_turn().map(|_turn| flush())
    }
}

impl Turn {
    fn is_lone(&self) -> bool {
        LONE_COMMITS <= self.lone_commits && self.writer.is_journaling()
    }

    fn serve(&mut self, requests: impl Iterator<Item = Request>) {
        let (began, mut count, mut is_single) = (Instant::now(), 0, true);
        self.writer.serve(requests.inspect(|request| {
            count += 1;
            is_single &= matches!(request, Request::Append(work, _) if work.is_single());
        }));
        self.lone_commits = match count == 1 && is_single && began.elapsed() < FAST_COMMIT {
            true => self.lone_commits.saturating_add(1),
            false => 0,
        };
    }
}
