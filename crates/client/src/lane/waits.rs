//! The callers' side of shared waits: whether a submit asks for its job's ending, and how a wait learns of it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::Lane;
use super::feeds::{Command, Feeds, Update};
use super::lines::Lines;
use super::period::Period;
use crate::ClientError;
use pilgrimage_api::v1::JobId;

/// The longest wait of one request. Proxies end requests that are silent for much longer.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(20);
/// The wait of a request whose early lines a proxy may hold back until its last.
pub(super) const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Ids that come so late, and together with an ending, were probably held back.
const HELD: Duration = Duration::from_millis(100);
/// How long a lane remembers that the program waits for jobs, or that a proxy holds lines back.
const MEMORY: Duration = Duration::from_secs(600);
/// The submits whose responses are open at once. Each has a connection.
const SUBMIT_FEEDS: usize = 32;

pub(super) struct Waits {
    feeds: OnceLock<mpsc::UnboundedSender<Command>>,
    followed: Arc<Semaphore>,
    expected: Period,
    held_back: Period,
}

/// A submit's permission to ask for its jobs' endings.
pub(super) struct Following {
    permit: OwnedSemaphorePermit,
    since: Instant,
}

impl Default for Waits {
    fn default() -> Self {
        Self {
            feeds: OnceLock::new(),
            followed: Arc::new(Semaphore::new(SUBMIT_FEEDS)),
            expected: Period::default(),
            held_back: Period::default(),
        }
    }
}

impl Waits {
    pub(super) fn following(&self) -> Option<Following> {
        if !self.expected.is_running() || self.held_back.is_running() {
            return None;
        }
        let permit = self.followed.clone().try_acquire_owned().ok()?;
        let since = Instant::now();
        Some(Following { permit, since })
    }
}

impl Lane {
    /// Lets the next submits ask for their jobs' endings.
    pub(crate) fn expect_waits(&self) {
        self.waits.expected.extend(MEMORY);
    }

    /// Waits for a job until a shared request that has it ends. None if only a request of its own can tell more.
    pub(crate) async fn listen(&self, id: &JobId) -> Option<Result<Update, ClientError>> {
        self.expect_waits();
        let (reply, replied) = oneshot::channel();
        self.tell(Command::Wait(id.clone(), reply));
        match replied.await.ok()? {
            Err(error) if !error.retryable() => None,
            update => Some(update),
        }
    }

    /// Passes the rest of a submit's response to the task of the feeds.
    pub(super) fn follow(&self, ids: Vec<JobId>, lines: Lines, following: Following) {
        let took = following.since.elapsed();
        if SHORT_WAIT <= took || (HELD <= took && lines.came_together()) {
            self.waits.held_back.extend(MEMORY);
        }
        self.tell(Command::Follow(ids, Box::new(lines), following.permit));
    }

    fn tell(&self, command: Command) {
        if let Some(queue) = &self.to.queue {
            let start = || Feeds::start(self.client.clone(), queue.clone());
            let _ = self.waits.feeds.get_or_init(start).send(command);
        }
    }
}
