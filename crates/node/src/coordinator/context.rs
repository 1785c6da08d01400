//! The coordinator's state, as one request sees it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::Subject;
use super::announcements::Announcement;
use super::classic::Waiters;
use super::logged::Logged;
use super::state::{Entry, State, SubjectState};
use super::transaction::Transaction;
use super::wakeups::Visits;
use pilgrimage_core::types::{GroupName, LeaderEpoch, Timestamp, TopicName};
use pilgrimage_engine::group::Topics;
use pilgrimage_engine::queue::{Change, ParkingBudget, Queue};
use pilgrimage_metadata::View;

/// The state, and the entries that one request proposes.
pub struct Context<'a> {
    pub(super) state: &'a mut State,
    pub(super) waiters: &'a mut Waiters,
    pub(super) entries: Vec<(Subject, Logged)>,
    pub(super) notifies: bool,
    pub(super) defers: bool,
    pub(super) announcements: Vec<Announcement>,
    pub(super) hastens_copies: bool,
    pub(super) visits: Visits,
    /// The last unclean election of this coordinator.
    pub(super) unclean_epoch: Option<LeaderEpoch>,
    pub(super) view: Arc<View>,
    /// The topics that exist, at least as new as the metadata that gave this node the lead.
    pub topics: Arc<Topics>,
    /// Milliseconds of this coordinator's monotonic clock.
    pub now: u64,
    /// The wall clock, for what is scheduled or long unused.
    pub wall: Timestamp,
    /// When a backup was last restored, in milliseconds since 1970; 0 if never.
    pub restored_at: u64,
    /// The cluster level.
    pub level: u32,
    /// The node's room for parked messages, if the request may use it.
    pub parking: Option<ParkingBudget>,
    /// Changes whenever a coordinator loads its state. Under one id, a commit includes all earlier changes.
    pub state_id: u64,
}

impl Context<'_> {
    /// When a node last started again, in milliseconds since 1970; 0 if never (B5).
    pub fn started_at(&self) -> u64 {
        self.view.catalog.started_at()
    }

    /// The generation below which a group's members may have read records that are lost (B3, B5).
    pub fn least_generation(&self) -> u64 {
        self.restored_at.max(self.view.catalog.outage_ended_at())
    }

    /// The cluster's metadata.
    pub fn view(&self) -> Arc<View> {
        self.view.clone()
    }

    /// The topics that exist for the priorities of a queue of this name.
    pub fn priority_topics(&self, queue: &GroupName) -> BTreeSet<TopicName> {
        self.view.priority_topics(queue.as_str())
    }

    /// The state of a subject.
    pub fn get(&mut self, subject: &Subject) -> Option<&mut SubjectState> {
        self.state.existing(subject)
    }

    /// The names of the groups and queues here, with what they are.
    pub fn groups(&self) -> impl Iterator<Item = (&GroupName, &SubjectState)> {
        self.state
            .groups()
            .filter(|(_, value)| value.as_deleted_queue().is_none())
            .filter_map(|(subject, value)| match subject {
                Subject::Group(name) => Some((name, value)),
                Subject::Transaction(_) | Subject::Aborted(_) => None,
            })
    }

    /// The engine's queue of this name, which from now on is charged to the node's budget.
    pub fn queue(&mut self, name: &GroupName) -> Option<&mut Queue> {
        let queue = self.state.existing_queue(&Subject::Group(name.clone()))?;
        self.visits.add(name);
        if let Some(budget) = &self.parking {
            queue.allow_parking(budget);
        }
        Some(queue)
    }

    /// The engine's queues here.
    pub fn queues(&self) -> impl Iterator<Item = (&GroupName, &Queue)> {
        self.groups().filter_map(|(name, value)| match value {
            SubjectState::Queue(queue) => Some((name, &**queue)),
            SubjectState::Group(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => {
                None
            }
        })
    }

    /// As [`write`](Self::write), for the engine's changes of a queue.
    pub fn write_queue(&mut self, name: GroupName, changes: Vec<Change>) {
        if !changes.is_empty() {
            let record = Logged::Entry(Entry::Queue(changes));
            self.entries.push((Subject::Group(name), record));
        }
    }

    /// Has a queue forget the older half of how its messages ended.
    pub fn halve_outcomes(&mut self, name: GroupName) {
        let subject = Subject::Group(name);
        if let Some(queue) = self.state.queue(&subject) {
            queue.halve_outcomes();
            let checkpoint = SubjectState::Queue(Box::new(queue.stored()));
            self.write(subject, Entry::Whole(checkpoint));
        }
    }

    /// Transactions of which something is still to be done, by the hash of their keys.
    pub fn unfinished(&self) -> impl Iterator<Item = (u128, &Transaction)> {
        self.state.open()
    }

    /// The same for a range of keys.
    pub fn unfinished_in(
        &self,
        keys: Range<u128>,
    ) -> impl DoubleEndedIterator<Item = (u128, &Transaction)> {
        self.state.open_in(keys)
    }

    /// How many transactions will never be decided though somebody may still want to.
    pub fn aborted(&self) -> usize {
        self.state.aborted().count()
    }

    /// Proposes an entry that is already applied to the state.
    pub fn write(&mut self, subject: Subject, entry: Entry) {
        if let Entry::Whole(value @ SubjectState::Transaction(_)) = &entry {
            // The caller has changed only a copy if the transaction had ended.
            self.state.put(subject.clone(), value.clone());
        }
        if !entry.is_empty() {
            self.entries.push((subject, entry.into()));
        }
    }

    /// Replaces the state of a subject, and proposes its snapshot.
    pub fn put(&mut self, subject: Subject, value: SubjectState) {
        let entry = Entry::Whole(value.stored());
        self.entries.push((subject.clone(), entry.into()));
        self.state.put(subject, value);
    }

    /// Deletes a subject.
    pub fn remove(&mut self, subject: Subject) {
        if let Subject::Group(name) = &subject {
            self.visits.add(name);
        }
        self.state.remove(&subject);
        self.write(subject, Entry::Gone);
    }

    /// Whether the request has proposed an entry.
    pub fn changes(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Lets the response go out before a commit, and the changes wait briefly for the append of a later request. The
    /// caller must not rely on them until such a request has seen the same `state_id`.
    pub fn defer(&mut self) {
        self.defers = true;
    }

    /// Sends a [notification](super::Coordinator::notifications) once this request is committed.
    pub fn notify(&mut self) {
        self.notifies = true;
    }
}
