//! Carries groups and queues over records that a restore could not get from the object store (PROTOCOL O6).

use std::collections::BTreeSet;

use super::Subject;
use super::state::{self, Entry, State};
use pilgrimage_core::record::Record;
use pilgrimage_engine::group::Change;

/// No transaction has this id, so older versions pass over the filler.
const FILLER: Subject = Subject::Aborted(0);

/// The record that takes the place of each lost one.
pub(crate) fn filler() -> Option<Record> {
    state::record(&FILLER, &Entry::Gone).ok()
}

/// The groups and queues that may have missed changes.
#[derive(Debug, Default)]
pub(super) struct Stale {
    subjects: BTreeSet<Subject>,
    is_in_gap: bool,
}

impl State {
    /// Takes in the subject of the next record, and returns whether it may have missed changes.
    pub(super) fn is_stale(&mut self, subject: &Subject) -> bool {
        let was_in_gap = std::mem::replace(&mut self.stale.is_in_gap, *subject == FILLER);
        if self.stale.is_in_gap && !was_in_gap {
            self.stale.subjects = self.groups().map(|(subject, _)| subject.clone()).collect();
        }
        self.stale.subjects.contains(subject)
    }

    /// Removes the changes that may build on lost ones. A queue thus delivers messages again, and skips none.
    pub(super) fn drop_dependent_changes(&mut self, subject: &Subject, entry: &mut Entry) {
        if !self.is_stale(subject) {
            return;
        }
        match entry {
            Entry::Whole(_) | Entry::Gone => drop(self.stale.subjects.remove(subject)),
            Entry::Group(changes) => changes
                .retain(|it| !matches!(it, Change::SharedOut { .. } | Change::Released { .. })),
            Entry::Queue(changes) => changes.clear(),
        }
    }

    /// The snapshots that a coordinator must append first, so that its own changes count in a replay.
    pub(super) fn renew_stale(&mut self) -> Vec<(Subject, Entry)> {
        let stale = std::mem::take(&mut self.stale).subjects.into_iter();
        let snapshots = stale.filter_map(|subject| {
            let value = self.get(&subject)?.clone();
            Some((subject, Entry::Whole(value)))
        });
        snapshots.collect()
    }
}
