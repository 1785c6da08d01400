//! Runs the groups of Kafka clients: stores what they change, and holds the joins and syncs that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::oneshot;

use super::Subject;
use super::context::Context;
use super::handle::Respond;
use super::logged::{Details, Logged, PendingOffsets};
use super::state::{Entry, State, SubjectState};
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::group::classic::{self, ClassicGroup, Reply, Ticket};
use pilgrimage_engine::group::{Group, raise_generation};

/// The requests that wait, at most one for each member. Dropping this, as a coordinator does when it loses its
/// leadership, fails them all.
#[derive(Default)]
pub(super) struct Waiters {
    next_ticket: u64,
    waiting: BTreeMap<Ticket, oneshot::Sender<Reply>>,
    /// Replies that are decided, but not yet tied to an append.
    ready: Vec<(Ticket, Reply)>,
    /// The groups whose timeouts run.
    active: BTreeSet<GroupName>,
}

impl Waiters {
    pub(super) fn new(state: &State) -> Self {
        let active = state.groups().filter_map(|value| match value {
            (Subject::Group(name), SubjectState::Group(group)) if classic::needs_ticks(group) => {
                Some(name.clone())
            }
            _ => None,
        });
        Self {
            active: active.collect(),
            ..Self::default()
        }
    }

    /// Classic groups do not say when their next timeout is.
    pub(super) fn due_in(&self) -> Option<Duration> {
        (!self.active.is_empty()).then_some(Duration::ZERO)
    }

    /// Sends the decided replies when it is called with success; none if there are none.
    pub(super) fn take_replies(&mut self) -> Option<Respond> {
        if self.ready.is_empty() {
            return None;
        }
        let ready = self.ready.drain(..);
        let replies: Vec<_> = ready
            .filter_map(|(ticket, reply)| Some((self.waiting.remove(&ticket)?, reply)))
            .collect();
        Some(Box::new(move |committed| {
            for (sender, reply) in replies.into_iter().filter(|_| committed.is_ok()) {
                // The client may have disconnected.
                let _ = sender.send(reply);
            }
        }))
    }
}

impl Context<'_> {
    /// Runs a request on a group, which is created if the request leaves something to remember. None if the name is
    /// that of a queue.
    pub fn classic<T>(
        &mut self,
        name: &GroupName,
        request: impl FnOnce(&mut ClassicGroup<'_>) -> T,
    ) -> Option<T> {
        let subject = Subject::Group(name.clone());
        let (mut created, floor) = (None, self.least_generation());
        let group = match self.state.existing(&subject) {
            Some(SubjectState::Group(group)) => group,
            Some(
                SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_),
            ) => return None,
            None => created.insert(Box::<Group>::default()),
        };
        // B3: members from a restored backup may have read records that are lost.
        let mut changes = raise_generation(group, floor, self.now);
        self.notifies |= !changes.is_empty();
        let mut classic = ClassicGroup::new(group, self.now);
        let response = request(&mut classic);
        let effects = classic.finish();
        changes.extend(effects.changes);
        self.waiters.ready.extend(effects.replies);
        if classic::needs_ticks(group) {
            self.waiters.active.insert(name.clone());
        }
        let entry = match effects.store {
            true => Entry::Whole(SubjectState::Group(group.clone())),
            false => Entry::Group(changes),
        };
        match created {
            Some(group) if group.is_unused() => {}
            Some(group) => self.put(subject, SubjectState::Group(group)),
            None => {
                self.write(subject.clone(), entry);
                if let Some(pending_offsets) = effects.pending.filter(|_| !effects.store) {
                    self.entries.push((
                        subject.clone(),
                        Logged::Pending(PendingOffsets { pending_offsets }),
                    ));
                }
                let commit_details = effects.details;
                if !effects.store && !commit_details.is_empty() {
                    self.entries
                        .push((subject, Logged::Details(Details { commit_details })));
                }
            }
        }
        Some(response)
    }

    /// As [`classic`](Self::classic), for a join or sync. The reply arrives once all that it shows is committed. The
    /// channel closes instead if that fails, or if this node stops coordinating the group.
    pub fn classic_waiting(
        &mut self,
        name: &GroupName,
        request: impl FnOnce(&mut ClassicGroup<'_>, Ticket),
    ) -> Option<oneshot::Receiver<Reply>> {
        let ticket = Ticket(self.waiters.next_ticket);
        self.waiters.next_ticket += 1;
        self.classic(name, |group| request(group, ticket))?;
        let (sender, receiver) = oneshot::channel();
        self.waiters.waiting.insert(ticket, sender);
        Some(receiver)
    }

    /// Applies the timeouts of all classic groups.
    pub(super) fn tick_classic(&mut self) {
        // A group that still needs ticks is added again.
        for name in std::mem::take(&mut self.waiters.active) {
            self.classic(&name, |group| group.tick());
        }
    }
}
