//! The one deadline of a graceful shutdown, and the steps that share it.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A server's default, which fits the grace periods of Compose and Kubernetes.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(25);
/// Also the default of an embedded broker, which no service manager is about to kill.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// A part of the shutdown. It ends early enough to leave `reserve` to the later ones, or less of a short timeout.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub name: &'static str,
    reserve: Duration,
}

impl Step {
    pub const REQUESTS: Self = Self::new("requests", 13);
    pub const AUDIT: Self = Self::new("audit-log", 11);
    pub const FINAL_UPLOAD: Self = Self::new("final-upload", 6);
    pub const HANDOVER: Self = Self::new("leadership-handover", 4);
    pub const UPLOAD_CHECK: Self = Self::new("final-upload-check", 3);
    pub const LOGS: Self = Self::new("log-flush", 1);
    pub const TASKS: Self = Self::new("tasks-and-metadata", 0);

    const fn new(name: &'static str, reserve_seconds: u64) -> Self {
        let reserve = Duration::from_secs(reserve_seconds);
        Self { name, reserve }
    }
}

#[derive(Debug)]
pub struct Shutdown {
    pub configured: Option<Duration>,
    began: OnceLock<Instant>,
    running: watch::Sender<&'static str>,
    late: watch::Sender<Vec<&'static str>>,
}

/// Keeps an embedded broker open for as long as a handle that it has returned exists.
pub type KeepOpen = Option<Arc<dyn Any + Send + Sync>>;

impl Shutdown {
    pub fn new(configured: Option<Duration>) -> Self {
        Self {
            configured,
            began: OnceLock::new(),
            running: watch::Sender::new(Step::REQUESTS.name),
            late: watch::Sender::default(),
        }
    }

    pub fn timeout(&self) -> Duration {
        self.configured.unwrap_or(MAX_TIMEOUT).min(MAX_TIMEOUT)
    }

    fn began(&self) -> Instant {
        *self.began.get_or_init(Instant::now)
    }

    pub fn has_begun(&self) -> bool {
        self.began.get().is_some()
    }

    /// Takes the deadline of another broker of the process.
    pub fn begin_with(&self, other: &Self) {
        let _ = self.began.set(other.began());
    }

    /// The time that `step` has from now on. The first call starts the shutdown's time.
    pub fn time_for(&self, step: Step) -> Duration {
        let scale = self.timeout().div_duration_f64(DEFAULT_TIMEOUT).min(1.0);
        self.timeout()
            .saturating_sub(step.reserve.mul_f64(scale) + self.began().elapsed())
    }

    /// None if `work` was cancelled at the end of its time.
    pub async fn run<T>(&self, step: Step, work: impl Future<Output = T>) -> Option<T> {
        self.running.send_replace(step.name);
        let ended = tokio::time::timeout(self.time_for(step), work).await.ok();
        if ended.is_none() {
            tracing::error!(step = step.name, timeout = ?self.timeout(), "still running at its share of shutdown_timeout; cancelled");
            self.add_late([step.name]);
        }
        ended
    }

    pub fn add_late(&self, names: impl IntoIterator<Item = &'static str>) {
        self.late.send_modify(|late| {
            for name in names {
                if !late.contains(&name) {
                    late.push(name);
                }
            }
        });
    }

    /// The name of the step that runs.
    pub fn running(&self) -> watch::Receiver<&'static str> {
        self.running.subscribe()
    }

    /// The steps and tasks that did not finish.
    pub fn late(&self) -> Vec<&'static str> {
        self.late.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_step_that_hangs_is_named_and_the_next_still_runs() {
        let shutdown = Shutdown::new(Some(Duration::from_millis(50)));
        assert_eq!(
            shutdown
                .run(Step::HANDOVER, std::future::pending::<()>())
                .await,
            None
        );
        assert_eq!(shutdown.run(Step::LOGS, async { 7 }).await, Some(7));
        assert_eq!(shutdown.late(), ["leadership-handover"]);
        assert_eq!(*shutdown.running().borrow(), "log-flush");
    }
}
