//! Writes checkpoints of the state to the table, and loads them, so that a new leader replays only the end of the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Subject;
use super::state::{State, Stored};
use super::table::{Checkpoint, Position, Table};
use super::task::COMMIT_POLL_INTERVAL;
use crate::partition::PartitionHandle;
use pilgrimage_core::record::Header;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Offset;
use pilgrimage_engine::group::Topics;

/// The shortest pause between two checkpoints. It is also at least so many times as long as the last one took.
const PAUSE: Duration = Duration::from_secs(1);
const SHARE: u32 = 20;
/// Bounds the list of changed subjects, which grows during a pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// A coordinator that is never idle stops for a checkpoint that is so late.
const LATE: Duration = Duration::from_secs(5);
/// A table that is written again gets so many ended transactions with each checkpoint, since all may not fit into memory.
const REFILLED: usize = 4_000;

pub(super) struct Checkpoints {
    table: Table,
    /// The table's file, if that has a valid checkpoint.
    file: Option<u64>,
    /// The table does not know yet that this node leads.
    began: bool,
    due: Instant,
    /// Set until the last checkpoint is written.
    sent: Option<oneshot::Receiver<Duration>>,
    /// The table may differ from the log.
    is_invalid: bool,
    /// The table may lack the ended transactions from this key on.
    missing_from: Option<u128>,
}

impl Checkpoints {
    pub(super) fn new(table: Table) -> Self {
        Self {
            table,
            file: None,
            began: false,
            due: Instant::now(),
            sent: None,
            is_invalid: false,
            missing_from: None,
        }
    }

    /// The state before the first record.
    pub(super) fn empty(&self) -> State {
        State::within(self.table.memory.as_ref())
    }

    /// Has the next load ignore the table, and the next checkpoint replace it.
    pub(super) fn invalidate(&mut self) {
        self.is_invalid = true;
    }

    /// The state and the offset of the last checkpoint, if that is of this log.
    pub(super) async fn load(&mut self, log: &PartitionHandle) -> Option<(State, Offset)> {
        (self.file, self.began, self.sent) = (None, false, None);
        self.missing_from = None;
        if std::mem::take(&mut self.is_invalid) {
            return None;
        }
        let file = self.table.file();
        let (position, state) = self.table.load(log.name().partition).await?;
        // A new leader knows a little later what is committed.
        while log.reader().high_watermark() < position.end && position.end <= log.reader().log_end()
        {
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
        if Position::at(log, position.end).await? != position {
            return None;
        }
        self.file = Some(file);
        Some((state, position.end))
    }

    /// Whether the state has changed, and the pause is over.
    pub(super) fn are_due(&mut self, state: &State) -> bool {
        if let Some(sent) = &mut self.sent {
            match sent.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => return false,
                Ok(took) => self.due = Instant::now() + (took * SHARE).clamp(PAUSE, LONGEST_PAUSE),
                Err(oneshot::error::TryRecvError::Closed) => {
                    (self.file, self.due) = (None, Instant::now() + PAUSE);
                }
            }
            self.sent = None;
        }
        self.has_news(state) && self.due <= Instant::now()
    }

    fn has_news(&self, state: &State) -> bool {
        self.file != Some(self.table.file())
            || !self.began
            || self.missing_from.is_some()
            || !state.changed.is_empty()
    }

    /// How soon a checkpoint may be due, if nothing else changes.
    pub(super) fn due_in(&self, state: &State) -> Option<Duration> {
        let is_open = self.sent.is_some() || self.has_news(state);
        is_open.then(|| self.due.saturating_duration_since(Instant::now()))
    }

    /// Whether requests have to wait for a checkpoint.
    pub(super) fn are_late(&mut self, state: &State) -> bool {
        self.are_due(state) && self.due + LATE <= Instant::now()
    }

    /// Writes what has changed in `state`, which is that of the log up to `end`.
    pub(super) async fn write(
        &mut self,
        state: &mut State,
        log: &PartitionHandle,
        end: Offset,
        topics: &Arc<Topics>,
    ) {
        self.due = Instant::now() + PAUSE;
        let Some(mut position) = Position::at(log, end).await else {
            return;
        };
        let mut subjects = std::mem::take(&mut state.changed);
        let file = self.table.file();
        let replaces_all = self.file != Some(file);
        if replaces_all {
            subjects = state.subjects.live.keys().cloned().collect();
            self.missing_from = Some(0);
        }
        if let Some(first) = self.missing_from {
            let mut keys = state.subjects.ended.keys_from(first);
            let most = threshold("coordinator_refilled", 1, REFILLED);
            subjects.extend(keys.by_ref().take(most).map(Subject::Transaction));
            self.missing_from = keys.next();
        }
        if self.missing_from.is_some() {
            // An incomplete table can replace no part of the log.
            position.end = Offset::ZERO;
        }
        let subjects = subjects.into_iter().map(|subject| {
            let stored = state.subjects.get(&subject).map(|stored| Stored {
                value: stored.value.stored(),
                snapshot: stored.snapshot,
            });
            (subject, stored)
        });
        let (done, sent) = oneshot::channel();
        let checkpoint = Checkpoint {
            position,
            subjects: subjects.collect(),
            replaces_all,
            file,
            topics: topics.clone(),
            done,
        };
        // A table that misses one checkpoint is no longer valid.
        self.file =
            (!state.subjects.ended.has_failed() && self.table.write(checkpoint)).then_some(file);
        (self.began, self.sent) = (true, Some(sent));
    }

    /// This node does not coordinate it any more.
    pub(super) async fn step_down(&self, log: &PartitionHandle) {
        self.table.left(log.name().partition).await;
    }
}

impl Position {
    /// The place in a log where a batch ends; none if that cannot be read.
    async fn at(log: &PartitionHandle, end: Offset) -> Option<Self> {
        let last = Offset(end.0.checked_sub(1)?);
        let batch = log.read(last, 1).await.ok()?;
        let header = Header::parse(&batch).ok();
        let header = header.filter(|header| header.end_offset() == end)?;
        Some(Self {
            topic: log.reader().topic_id(),
            partition: log.name().partition,
            end,
            header_crc: header.header_crc,
        })
    }
}
