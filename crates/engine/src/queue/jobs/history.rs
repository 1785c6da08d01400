//! What a queue stores about its jobs only to show them: their times, retries and stack traces, and which of them had a
//! result (PROTOCOL Q38). No delivery depends on it.

use std::collections::BTreeMap;
use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};
use serde::{Deserialize, Serialize};

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::agenda::Agenda;
use crate::queue::state::partition::SharePartition;
use crate::queue::{
    Cause, Change, Lapse, MessageId, Moment, Outcome, Position, Queue, Ranges, Status, Step, Token,
    bounds,
};

/// The stack traces that wait for their dead letters. A queue must fit into one record.
pub(super) const DYING_STACK_BYTES: usize = 1024 * 1024;
/// What a stack trace takes besides its text.
pub(super) const STACK_OVERHEAD: usize = 128;
/// The times or the retry of a job take as much memory as so many outcomes.
const NOTE_WEIGHT: usize = 3;
/// By how many milliseconds the clocks may drift apart before a running job's start is corrected.
const MAX_DRIFT_MS: u64 = 250;

/// When a job's latest attempt began, and when the job ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobTimes {
    /// None if it was not running, or had begun just before a failover.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Timestamp>,
    /// None while it runs.
    #[serde(rename = "e", default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// Present if it died without a word from its worker.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub lapse: Option<Lapse>,
}

/// The copy that retries a job, in the same topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RetriedAs {
    /// The timestamp of the retried record. A dead letter may come from an earlier topic of the same name.
    #[serde(rename = "o")]
    pub original: Timestamp,
    /// The position and the timestamp of the copy.
    #[serde(rename = "c")]
    pub copy: (Partition, Offset, Timestamp),
}

/// An addition to the history of a job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Note {
    /// It has these times.
    Times(JobTimes),
    /// Its dead letter gets this stack trace.
    Stack(String),
    /// It was retried.
    Retry(RetriedAs),
}

/// The history of one partition's jobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// Of dead and cancelled jobs, and of running ones whose lock was renewed. A result has its own times.
    #[serde(rename = "t", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) times: BTreeMap<u64, JobTimes>,
    #[serde(rename = "r", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) retries: BTreeMap<u64, RetriedAs>,
    /// Of dying jobs. They are stored so that every coordinator writes the same letter.
    #[serde(rename = "s", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) stacks: BTreeMap<u64, String>,
    /// An accepted job had a result if it is here. Other jobs may be here too, so this is usually a single range.
    #[serde(rename = "c")]
    pub(crate) completed: Ranges,
}

/// Keeps the `most` newest notes, whatever their offsets are. It lets an eighth more gather, so that it rarely sorts.
fn keep_newest<T, A: Ord>(notes: &mut BTreeMap<u64, T>, most: usize, time: impl Fn(&T) -> A) {
    if most + most / 8 < notes.len() {
        let mut ages = Vec::from_iter(notes.iter().map(|(offset, it)| (time(it), *offset)));
        ages.sort_unstable();
        for (_, offset) in ages.iter().rev().skip(most) {
            notes.remove(offset);
        }
    }
}

impl History {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Forgets the oldest entries of each list that has more than about `most`.
    pub(crate) fn limit(&mut self, most: usize) {
        keep_newest(&mut self.retries, most, |it| it.copy.2);
        self.limit_endings(most);
    }

    /// The same without the retries, which [`Queue::limit_retries`] bounds for all partitions together.
    pub(crate) fn limit_endings(&mut self, most: usize) {
        let most_times = most.min(limits::QUEUE_ENDS_PER_PARTITION);
        keep_newest(&mut self.times, most_times, |it| it.ended.or(it.started));
        let forgotten = self.completed.iter().rev().nth(most.max(1));
        if let Some(end) = forgotten.map(|it| it.end) {
            self.completed.remove(0..end);
        }
    }

    pub(crate) fn halve(&mut self) {
        let longest = self.times.len().max(self.retries.len());
        self.limit(longest.max(self.completed.iter().count()) / 2);
    }

    /// Its memory, counted in outcomes.
    pub(crate) fn entries(&self) -> usize {
        NOTE_WEIGHT * (self.times.len() + self.retries.len())
            + self.completed.iter().count().saturating_sub(1)
    }
}

impl Step {
    pub(crate) fn notes_retry(&self) -> bool {
        matches!(self, Self::Noted(note) if matches!(**note, Note::Retry(_)))
    }
}

impl SharePartition {
    /// The fold of [`Step::Noted`].
    pub(crate) fn add_note(&mut self, offset: u64, note: &Note) {
        match note {
            Note::Times(times) => {
                self.history.times.insert(offset, *times);
                if let Some(dying) = self.dying.get_mut(&offset) {
                    dying.lapse = times.lapse;
                }
            }
            Note::Retry(retry) => _ = self.history.retries.insert(offset, *retry),
            Note::Stack(stack) if self.dying.contains_key(&offset) => {
                self.history.stacks.insert(offset, stack.clone());
            }
            Note::Stack(_) => {}
        }
    }

    /// Notes that these jobs have results, before they are finished.
    pub(crate) fn note_completed(&mut self, offsets: Range<u64>) {
        if self.history.completed.first().is_none() {
            let (done, tail) = (self.done(), self.unseen.last().map_or(0, |it| it.start));
            let has_gaps = tail < done || self.unfinished(done..tail) < tail - done;
            self.history.completed = Ranges::from(if has_gaps { tail } else { done });
        }
        self.history.completed.insert(offsets);
    }

    /// The jobs from `end` on are unfinished again, unless they stay cancelled.
    pub(crate) fn cut_history(&mut self, end: u64) {
        let stays = |offset: &u64| *offset < end || self.cancelled.offsets.contains(*offset);
        self.history.times.retain(|offset, _| stays(offset));
        self.history.retries.retain(|offset, _| stays(offset));
        self.history.stacks.split_off(&end);
    }
}

impl Agenda {
    /// Small differences are ignored, so that each read of a running job shows the same start.
    pub(crate) fn align_clocks(&mut self, now: Moment, wall: Timestamp) {
        if MAX_DRIFT_MS < self.wall_at(now).0.abs_diff(wall.0) {
            self.wall_at_zero = Timestamp(wall.0.saturating_sub_unsigned(now.0));
        }
    }

    fn wall_at(&self, moment: Moment) -> Timestamp {
        Timestamp(self.wall_at_zero.0.saturating_add_unsigned(moment.0))
    }
}

impl Queue {
    /// Switches the history on, and returns whether it was off. The queue must then be written as a whole.
    pub fn keep_history(&mut self) -> bool {
        !std::mem::replace(&mut self.keeps_history, true)
    }

    /// When the present delivery of this token's message began.
    pub fn started_at(&self, token: Token) -> Option<Timestamp> {
        self.times_of(self.share(token.slot)?, token.offset).started
    }

    pub(super) fn times_of(&self, share: &SharePartition, offset: u64) -> JobTimes {
        share
            .history
            .times
            .get(&offset)
            .copied()
            .unwrap_or_else(|| {
                let since = share.entry(offset).and_then(|it| it.stage.leased_since());
                // A new coordinator has restarted the locks that it found.
                let since = since.filter(|it| Some(*it) != self.agenda.resumed_at);
                JobTimes {
                    started: since.map(|it| self.agenda.wall_at(it)),
                    ..JobTimes::default()
                }
            })
    }

    /// Adds the notes that follow from the steps of a draft, before those are taken.
    pub(crate) fn annotate(&self, draft: &mut Draft, now: Moment) {
        if !self.keeps_history {
            return;
        }
        let (mut notes, mut stack_bytes) = (Vec::new(), None);
        let is_noted = |step: &Step| {
            matches!(
                step,
                Step::Renewed(1..) | Step::Died(_) | Step::Cancelled | Step::Interrupted
            )
        };
        for (id, step) in draft.steps(is_noted) {
            notes.extend(
                self.times_after(id, step, now)
                    .map(|it| (id, Note::Times(it))),
            );
            if let Step::Died(Cause::Rejected(reason)) = step
                && let Some(stack) = self.agenda.errors.stack_of(id, reason)
            {
                let bytes = stack_bytes.get_or_insert_with(|| self.dying_stack_bytes());
                *bytes += STACK_OVERHEAD + stack.len();
                notes
                    .extend((*bytes <= DYING_STACK_BYTES).then(|| (id, Note::Stack(stack.into()))));
            }
        }
        draft.extend(
            notes
                .into_iter()
                .map(|(id, note)| (id, Step::Noted(Box::new(note)))),
        );
    }

    /// None if the step leaves the stored times as they are.
    fn times_after(&self, id: MessageId, step: &Step, now: Moment) -> Option<JobTimes> {
        let (share, offset) = (self.share(id.slot)?, id.offset.0);
        let times = self.times_of(share, offset);
        if let Step::Renewed(_) = step {
            let is_new = times.started.is_some() && !share.history.times.contains_key(&offset);
            return is_new.then_some(times);
        }
        let stage = share.entry(offset).map(|it| it.stage);
        let silent = stage.filter(|_| *step == Step::Died(Cause::MaxDeliveries));
        Some(JobTimes {
            ended: Some(self.agenda.wall_at(now)),
            lapse: silent.and_then(|it| it.lapse(now)),
            ..times
        })
    }

    pub(super) fn dying_stack_bytes(&self) -> usize {
        let shares = self
            .agenda
            .dying
            .iter()
            .filter_map(|slot| self.share(*slot));
        let stacks = shares.flat_map(|it| it.history.stacks.values());
        stacks.map(|it| STACK_OVERHEAD + it.len()).sum()
    }

    /// The stack trace for the letter of a dying message.
    pub fn stack_of_letter(&self, token: Token) -> Option<&str> {
        let stacks = &self.share(token.slot)?.history.stacks;
        stacks.get(&token.offset).map(String::as_str)
    }

    /// The error for the letter of a dying message whose lock or timeout has expired.
    pub fn lapse_of_letter(&self, token: Token) -> Option<&'static str> {
        let dying = self.share(token.slot)?.dying.get(&token.offset)?;
        dying.lapse.map(Lapse::error)
    }

    /// Keeps the newest retries, whatever their partitions are. It lets an eighth more gather, so that it rarely sorts.
    pub(crate) fn limit_retries(&mut self) {
        let most = bounds::outcomes();
        let shares = self.topics.values_mut().flat_map(|topic| &mut topic.shares);
        let mut lists = Vec::from_iter(shares.map(|it| &mut it.history.retries));
        if lists.iter().map(|it| it.len()).sum::<usize>() <= most + most / 8 {
            return;
        }
        let mut ages = Vec::new();
        for (index, list) in lists.iter().enumerate() {
            ages.extend(list.iter().map(|(offset, it)| (it.copy.2, index, *offset)));
        }
        ages.sort_unstable();
        for (_, index, offset) in ages.iter().rev().skip(most) {
            lists[*index].remove(offset);
        }
    }

    /// Stores which job retries a dead or cancelled one, or one of which only its letter tells that it has died.
    pub fn note_retry(&mut self, at: Position, retry: RetriedAs, now: u64) -> Vec<Change> {
        let job = self.job_status(at, now, self.agenda.wall).filter(|it| {
            matches!(
                it.status,
                Status::Dying(_)
                    | Status::Ended(Outcome::Dead | Outcome::Cancelled)
                    | Status::Forgotten
            )
        });
        let mut draft = Draft::default();
        draft.extend(job.map(|it| {
            (
                it.token.message(),
                Step::Noted(Box::new(Note::Retry(retry))),
            )
        }));
        Vec::from_iter(self.take(&mut draft, Moment(now)))
    }
}
