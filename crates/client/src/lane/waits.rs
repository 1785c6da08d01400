//! The callers' side of shared waits: whether a submit asks for its job's ending, and how a wait learns of it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::Lane;
use super::lines::Lines;
use super::listener::{Command, Heard, Listener};
use super::period::Period;
use crate::ClientError;
use pilgrimage_api::v1::JobId;

/// The longest wait of one request. Proxies end requests that are silent for much longer.
pub(crate) const REQUEST_WAIT_MAX: Duration = Duration::from_secs(20);
/// The wait of a request whose early lines a proxy may hold back until its last.
pub(super) const SHORT_WAIT: Duration = Duration::from_secs(1);
/// Ids that come so late, and together with an ending, were probably held back.
const HELD: Duration = Duration::from_millis(100);
/// How long a lane remembers that the program waits for jobs, or that a proxy holds lines back.
const MEMORY: Duration = Duration::from_secs(600);
/// The submits whose responses are open at once. Each has a connection.
const FOLLOWED_MAX: usize = 32;

pub(super) struct Waits {
    listener: OnceLock<mpsc::UnboundedSender<Command>>,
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
            listener: OnceLock::new(),
            followed: Arc::new(Semaphore::new(FOLLOWED_MAX)),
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
    pub(crate) async fn listen(&self, id: &JobId) -> Option<Result<Heard, ClientError>> {
        self.expect_waits();
        if self.without_route.is_running() {
            return None;
        }
        let (reply, replied) = oneshot::channel();
        self.tell(Command::Wait(id.clone(), reply));
        match replied.await.ok()? {
            Err(error) if self.lacks_route(&error) || !error.retryable() => None,
            heard => Some(heard),
        }
    }

    /// Passes the rest of a submit's response to the listener.
    pub(super) fn follow(&self, ids: Vec<JobId>, lines: Lines, following: Following) {
        let took = following.since.elapsed();
        if SHORT_WAIT <= took || (HELD <= took && lines.came_together()) {
            self.waits.held_back.extend(MEMORY);
        }
        self.tell(Command::Follow(ids, Box::new(lines), following.permit));
    }

    fn tell(&self, command: Command) {
        if let Some(queue) = &self.to.queue {
            let start = || Listener::start(self.client.clone(), queue.clone());
            let _ = self.waits.listener.get_or_init(start).send(command);
        }
    }
}
