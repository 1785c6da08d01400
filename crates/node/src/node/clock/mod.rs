//! Cluster time: the one clock behind every timestamp, deadline and deletion (PROTOCOL 2.17).
#![allow(missing_docs, reason = "exported only to our other crates")]

mod file;
mod hold;
mod keeper;
#[cfg(test)]
mod tests;

pub(crate) use file::mark_restored;
pub use hold::{Hold, HoldCause};
pub use keeper::SharedTime;

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::hold::TOLERANCE_MS;
use self::keeper::{Keeper, LONE_DELAY_MS, Reading, Saved};
use super::copy_marker;
use pilgrimage_core::producer::jumps::Jumps;
use pilgrimage_core::telemetry::{CLOCK_OFFSET, RETENTION_PAUSED};
use pilgrimage_core::types::{Clock, Cutoff, NodeId, Timestamp};

const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Stands for no offset in [`ClusterClock::offset`].
const NO_TIME: i64 = i64::MIN;

/// The operating system's clock, which may be wrong. Use [`Node::now`](super::Node::now) once there is a node.
#[expect(clippy::disallowed_types, reason = "cluster time is made from it")]
pub(crate) fn wall_clock() -> Timestamp {
    use pilgrimage_core::types::SystemClock;
    SystemClock.now()
}

/// Milliseconds since the machine started, including the time that it slept.
fn boot_clock() -> i64 {
    millis(pilgrimage_storage::platform::uptime())
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// This node's view of cluster time.
pub struct ClusterClock {
    storage: PathBuf,
    opened: Instant,
    keeper: Mutex<Keeper>,
    /// The keeper's offset, outside the lock because every request reads it.
    offset: AtomicI64,
    /// The keeper's jumps, likewise.
    jumps: ArcSwap<Jumps>,
    /// Fires when there is more to save than the passing of time.
    changed: Notify,
    /// What the log and the file were last told.
    reported: Mutex<Reported>,
    last_run: OnceLock<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Reported {
    is_agreed: bool,
    is_wrong: bool,
    hold_lag_ms: Option<i64>,
}

impl Clock for ClusterClock {
    /// The wall clock, until the node has the time. It serves no client before that.
    #[expect(clippy::disallowed_methods, reason = "cluster time is made from it")]
    fn now(&self) -> Timestamp {
        match self.offset.load(Ordering::Acquire) {
            NO_TIME => wall_clock(),
            offset => keeper::smoothed(offset, boot_clock(), wall_clock()),
        }
    }
}

impl ClusterClock {
    pub(super) fn new(storage: PathBuf) -> Self {
        Self {
            storage,
            opened: Instant::now(),
            keeper: Mutex::default(),
            offset: AtomicI64::new(NO_TIME),
            jumps: ArcSwap::default(),
            changed: Notify::new(),
            reported: Mutex::default(),
            last_run: OnceLock::new(),
        }
    }

    /// The time by which to delete; none while there is no agreed time.
    pub fn cutoff(&self) -> Option<Cutoff> {
        self.with(|keeper, at| keeper.cutoff(at))
    }

    /// The latest jumps, including the one to any time that was read before.
    pub fn jumps(&self) -> Jumps {
        **self.jumps.load()
    }

    /// None until the node has a time.
    pub fn shared(&self) -> Option<SharedTime> {
        self.with(|keeper, at| keeper.shared(at))
    }

    /// Milliseconds by which this machine's clock is ahead of cluster time.
    pub fn own_error_ms(&self) -> i64 {
        let error = |keeper: &mut Keeper, at: Reading| {
            Some(at.wall.0.saturating_sub(keeper.shared(at)?.now.0))
        };
        self.with(error).unwrap_or(0)
    }

    /// The same, if it is so much that the clocks disagree.
    pub fn disagreement_ms(&self) -> Option<i64> {
        Some(self.own_error_ms()).filter(|error| TOLERANCE_MS < error.saturating_abs())
    }

    pub fn uptime(&self) -> Duration {
        self.opened.elapsed()
    }

    /// When a node last ran on this storage. None if it is new.
    pub(crate) fn last_run(&self) -> Option<Timestamp> {
        self.last_run.get().copied()
    }

    /// Whether cluster time began on this node, as it does on the first controller after a start of the whole cluster.
    pub(crate) fn has_begun_time(&self) -> bool {
        self.with(|keeper, _| keeper.has_begun)
    }

    /// Reads the saved time. Data of older versions has none, and uses the time of its `last_append`.
    pub(crate) async fn load(&self, last_append: Option<Timestamp>) {
        let storage = self.storage.clone();
        let read = move || (file::read(&storage), copy_marker::is_copy(&storage));
        let (saved, is_copy) = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        let mut saved = saved.or(last_append.map(|time| Saved {
            time,
            offset: None,
            hold: None,
            jumps: Jumps::default(),
            is_restored: false,
        }));
        if let Some(saved) = &mut saved {
            saved.is_restored |= is_copy;
            let _ = self.last_run.set(saved.time);
        }
        self.change(|keeper, _| keeper.load(saved));
    }

    #[expect(clippy::disallowed_methods, reason = "cluster time is made from it")]
    pub(crate) fn read(&self) -> Reading {
        Reading {
            wall: wall_clock(),
            boot: boot_clock(),
            running: millis(self.opened.elapsed()),
        }
    }

    /// On the controller: takes in a node's wall clock and its time. Returns the cluster's.
    pub(crate) fn hear(
        &self,
        clock: (NodeId, Timestamp),
        theirs: Option<SharedTime>,
        voters: usize,
    ) -> Option<SharedTime> {
        self.change(|keeper, at| keeper.hear(clock, theirs, voters, at))
    }

    /// Takes the time with which the controller has responded to a request of the moment `sent`.
    pub(crate) fn adopt(&self, theirs: SharedTime, sent: Reading) {
        self.change(|keeper, at| keeper.adopt(theirs, sent, at));
    }

    /// An older controller finds this node's clock so many milliseconds `behind` the median.
    pub(crate) fn compare(&self, behind: i64) {
        self.change(|keeper, at| keeper.compare(behind, at));
    }

    /// Goes by this node's own clock, and deletes nothing by age, until a controller has the time.
    pub(crate) fn guess_own(&self) {
        self.change(Keeper::guess_own);
    }

    pub(crate) fn end_hold(&self) {
        self.change(|keeper, at| keeper.set_hold(None, at));
    }

    #[expect(clippy::disallowed_methods, reason = "cluster time is made from it")]
    fn with<T>(&self, work: impl FnOnce(&mut Keeper, Reading) -> T) -> T {
        let mut keeper = self.keeper.lock().unwrap_or_else(PoisonError::into_inner);
        work(&mut keeper, self.read())
    }

    fn change(&self, change: impl FnOnce(&mut Keeper, Reading)) -> Option<SharedTime> {
        let time = self.with(|keeper, at| {
            change(keeper, at);
            if keeper.jumps() != self.jumps() {
                self.jumps.store(Arc::new(keeper.jumps()));
            }
            let offset = keeper.offset().unwrap_or(NO_TIME);
            self.offset.store(offset, Ordering::Release);
            keeper.shared(at)
        })?;
        self.report(time);
        Some(time)
    }

    /// Sets the gauges, and logs and saves what has changed.
    fn report(&self, time: SharedTime) {
        let error_s = self.own_error_ms() as f64 / 1000.0;
        let is_paused = !time.is_agreed || time.hold.is_some_and(|it| LONE_DELAY_MS < it.lag_ms);
        metrics::gauge!(CLOCK_OFFSET).set(error_s);
        metrics::gauge!(RETENTION_PAUSED).set(u8::from(is_paused));
        let new = Reported {
            is_agreed: time.is_agreed,
            is_wrong: self.disagreement_ms().is_some(),
            hold_lag_ms: time.hold.map(|hold| hold.lag_ms),
        };
        let reported = self.reported.lock();
        let old = std::mem::replace(&mut *reported.unwrap_or_else(PoisonError::into_inner), new);
        if old == new {
            return;
        }
        self.changed.notify_one();
        match (old.is_wrong, new.is_wrong) {
            (false, true) => tracing::warn!(
                ahead_s = error_s,
                "this machine's clock differs from cluster time, which the node goes by"
            ),
            (true, false) => tracing::info!("this machine's clock agrees with cluster time again"),
            _ => {}
        }
        match time.hold {
            _ if old.hold_lag_ms == new.hold_lag_ms => {}
            Some(hold) => tracing::warn!(
                cause = ?hold.cause,
                last_time = hold.since.rfc3339(),
                minutes = hold.left_ms / 60_000,
                "deletion by age is held: `pilgrimage cluster status` shows what retention deletes afterwards"
            ),
            None => tracing::info!("deletion by age is no longer held"),
        }
    }

    /// Saves the time every minute, when the hold changes, and a last time at `stop`.
    pub(super) async fn keep_saved(self: Arc<Self>, stop: CancellationToken) {
        let mut has_failed = false;
        loop {
            let is_last = stop.is_cancelled();
            let saved = self.save().await;
            if let (Err(error), false) = (&saved, has_failed) {
                tracing::warn!(%error, "cannot save the time: the next start may hold deletion by age");
            }
            has_failed = saved.is_err();
            if is_last {
                return;
            }
            let due = tokio::time::timeout(SAVE_INTERVAL, self.changed.notified());
            stop.run_until_cancelled(due).await;
        }
    }

    /// A guess is not saved, so that the next start still compares with the last agreed time.
    async fn save(&self) -> std::io::Result<()> {
        let saved = self.with(|keeper, at| {
            let time = keeper.shared(at).filter(|time| time.is_agreed)?;
            Some(Saved {
                time: time.now,
                offset: keeper.offset(),
                hold: time.hold,
                jumps: time.jumps,
                is_restored: false,
            })
        });
        let (Some(saved), storage) = (saved, self.storage.clone()) else {
            return Ok(());
        };
        tokio::task::spawn_blocking(move || file::write(&storage, saved)).await?
    }
}
