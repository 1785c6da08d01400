//! The task of one replica of a coordinator. It refuses requests until it leads, then loads the state and serves them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::announcements::AnnouncementLog;
use super::checkpoints::Checkpoints;
use super::handle::{Coordinator, Work};
use super::leader::{Leader, Stop};
use super::snapshots::Compactor;
use super::state::State;
use super::stopwatch::Stopwatch;
use super::table::Table;
use super::wakeups::Wakeups;
use crate::partition::{PartitionHandle, Role};
use crate::space::Space;
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::{Clock, LeaderEpoch, Offset, Timestamp, limits};
use pilgrimage_engine::group::Topics;
use pilgrimage_metadata::View;

/// The bytes of one read of the log.
pub(super) const READ_BYTES: usize = 4 * 1024 * 1024;
/// If a replay changes more subjects, they are not listed, and the table is written again as a whole.
const REPLAYED_SUBJECTS: usize = 20_000;
/// How often a new leader checks whether the end of its log is committed.
pub(super) const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long requests wait for the state to load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after the log could not be read.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The time by which something may be forgotten for its age; none while no clock can be believed
/// (PROTOCOL C3). If it is after the present, nothing is forgotten by more than the present.
pub type DeletesBy = Arc<dyn Fn() -> Option<Timestamp> + Send + Sync>;

/// Starts the coordinator of a partition that this node hosts. It works whenever the node leads it,
/// and ends when `tasks` do, or the partition is closed.
pub fn spawn(
    partition: PartitionHandle,
    views: watch::Receiver<Arc<View>>,
    clock: Arc<dyn Clock>,
    deletes_by: DeletesBy,
    table: Table,
    space: Arc<Space>,
    tasks: &Tasks,
) -> Coordinator {
    let (mailbox, requests) = mpsc::channel(limits::COORDINATOR_WAITING);
    let (notifier, notifications) = watch::channel(0);
    let (has_chores, chores) = watch::channel(false);
    let (waking, wakeups) = Wakeups::new();
    let (announcer, announcements) = watch::channel(AnnouncementLog::new());
    let (hasten_copies, hastened_copies) = watch::channel(());
    let restored_at = views.borrow().catalog.restored_at();
    let replica = Replica {
        unclean_epoch: None,
        restored_at,
        log: partition,
        views,
        seen: Arc::default(),
        topics: Arc::default(),
        clock,
        deletes_by,
        stopwatch: Stopwatch::start(Instant::now()),
        requests,
        notifier,
        has_chores,
        wakeups: waking,
        announcements: announcer,
        hasten_copies,
        checkpoints: Checkpoints::new(table),
        compactor: Compactor::new(space),
    };
    let stop = tasks.stopping();
    tasks.spawn("coordinator", async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = replica.run() => {}
        }
    });
    Coordinator {
        mailbox,
        notifications,
        chores,
        wakeups,
        announcements,
        hastened_copies,
    }
}

/// What a coordinator keeps from one leadership to the next.
pub(super) struct Replica {
    pub(super) log: PartitionHandle,
    pub(super) views: watch::Receiver<Arc<View>>,
    /// The view that `topics` are from.
    pub(super) seen: Arc<View>,
    pub(super) topics: Arc<Topics>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) deletes_by: DeletesBy,
    pub(super) stopwatch: Stopwatch,
    pub(super) requests: mpsc::Receiver<Work>,
    notifier: watch::Sender<u64>,
    pub(super) has_chores: watch::Sender<bool>,
    pub(super) wakeups: Wakeups,
    pub(super) announcements: watch::Sender<AnnouncementLog>,
    pub(super) hasten_copies: watch::Sender<()>,
    pub(super) checkpoints: Checkpoints,
    pub(super) compactor: Compactor,
    pub(super) restored_at: u64,
    pub(super) unclean_epoch: Option<LeaderEpoch>,
}

impl Replica {
    async fn run(mut self) {
        let mut roles = self.log.roles();
        loop {
            let role = *roles.borrow_and_update();
            if !(role.leads && role.caught_up) {
                tokio::select! {
                    changed = roles.changed() => if changed.is_err() { return },
                    work = self.requests.recv() => match work {
                        Some(work) => { work(None); }
                        None => return,
                    },
                }
                continue;
            }
            match self.load_while_leading(&mut roles).await {
                Some(Ok((state, end))) => {
                    let leader = Leader::new(&mut self, role.epoch, state, end);
                    if leader.run(&mut roles).await == Stop::Closed {
                        return;
                    }
                    self.wakeups.reset();
                    self.compactor.step_down();
                    self.announcements.send_replace(AnnouncementLog::new());
                    self.has_chores.send_replace(false);
                    self.checkpoints.step_down(&self.log).await;
                }
                Some(Err(reason)) => {
                    tracing::error!(partition = %self.log.name(), reason, "cannot load the groups");
                    let retry_at = Instant::now() + RETRY_BACKOFF;
                    while let Ok(Some(work)) =
                        tokio::time::timeout_at(retry_at, self.requests.recv()).await
                    {
                        work(None);
                    }
                }
                None if roles.has_changed().is_err() || self.requests.is_closed() => return,
                None => {}
            }
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.stopwatch.read(Instant::now())
    }

    /// See [`Coordinator::notifications`].
    pub(super) fn notify(&self) {
        self.notifier.send_modify(|it| *it = it.wrapping_add(1));
    }

    /// Loads the state, unless the role changes first or the node stops. Requests wait for it only briefly, because the
    /// entries of an earlier leader may not be committed until another node is back.
    async fn load_while_leading(
        &mut self,
        roles: &mut watch::Receiver<Role>,
    ) -> Option<Result<(State, Offset), String>> {
        // An append of an earlier leader epoch no longer stops the clock.
        self.stopwatch.append_ends(Instant::now());
        let (stopwatch, clock) = (self.stopwatch, self.clock.clone());
        let now = move || (stopwatch.read(Instant::now()), clock.now());
        let mut loading = std::pin::pin!(load(&self.log, &mut self.checkpoints, now));
        let late = Instant::now() + LOAD_TIMEOUT;
        let mut is_late = false;
        loop {
            tokio::select! {
                loaded = &mut loading => return Some(loaded),
                _ = roles.changed() => return None,
                () = tokio::time::sleep_until(late), if !is_late => is_late = true,
                work = self.requests.recv(), if is_late => {
                    work?(None);
                }
            }
        }
    }
}

/// Replays the log from the last checkpoint, and returns the state with the log's end. It waits until all entries are
/// committed, including those that were never acknowledged. `now` reads both clocks.
async fn load(
    log: &PartitionHandle,
    checkpoints: &mut Checkpoints,
    now: impl Fn() -> (u64, Timestamp),
) -> Result<(State, Offset), String> {
    let reader = log.reader();
    let end = reader.log_end();
    let known = checkpoints.load(log).await;
    let (mut state, mut at) = known.unwrap_or_else(|| (checkpoints.empty(), reader.log_start()));
    let mut is_table_outdated = false;
    while at < end {
        if reader.high_watermark() <= at {
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
            continue;
        }
        let batches = log.read(at, READ_BYTES).await;
        let batches = batches.map_err(|error| crate::partition::chain(&error))?;
        at = state.replay(batches, at, now().0)?;
        if REPLAYED_SUBJECTS < state.changed.len() {
            state.changed.clear();
            is_table_outdated = true;
        }
    }
    if state.subjects.ended.has_failed() {
        return Err("the temporary file of idempotency keys cannot be read".into());
    }
    if is_table_outdated {
        // An invalid checkpoint is not loaded, and the next one replaces all its rows.
        checkpoints.invalidate();
        checkpoints.load(log).await;
    }
    let (now, wall) = now();
    state.resume(now, wall);
    Ok((state, at))
}
