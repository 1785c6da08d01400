//! Stores Kafka's transactional ids, and runs their timers.

#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::{BTreeMap, BTreeSet};

use super::Subject;
use super::context::Context;
use super::state::SubjectState;
use pilgrimage_account::RESERVE_PARTS;
use pilgrimage_core::transaction::{IDLE_MS, MIN_IDLE_MS, OPEN, Phase, Rollback, TransactionalId};
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Capability, Cutoff, Timestamp};
use pilgrimage_engine::group::{of_transactional_id, transactional_id_of};

/// Idle ids that are removed in one step.
const REMOVED_AT_ONCE: usize = 1000;

pub(super) fn state_of(value: &SubjectState) -> Option<&TransactionalId> {
    match value {
        SubjectState::Group(group) => transactional_id_of(group),
        SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => None,
    }
}

/// The user for whom an id counts. None without authentication, and for ids from below cluster level 8.
type Owner = Option<String>;

/// What one owner has at a coordinator.
#[derive(Debug, Default)]
struct Holding {
    active: usize,
    /// By their last use.
    idle: BTreeSet<(Timestamp, u128)>,
    idle_bytes: usize,
}

/// What a holder of this much must leave free for other users.
fn reserve(held: usize) -> usize {
    held / (RESERVE_PARTS - 1)
}

/// The ids by their hashes, so that timers need not look at all of them.
#[derive(Debug, Default)]
pub(super) struct IdIndex {
    active: BTreeSet<u128>,
    /// By their last use.
    idle: BTreeSet<(Timestamp, u128)>,
    idle_bytes: usize,
    owners: BTreeMap<Owner, Holding>,
    /// The serial of each open transaction, and when this coordinator first saw it. A new coordinator starts over,
    /// because an early abort would lose a commit that is about to be resumed.
    timers: BTreeMap<u128, (u64, u64)>,
}

impl IdIndex {
    pub(super) fn replace(
        &mut self,
        id: u128,
        old: Option<&SubjectState>,
        new: Option<&SubjectState>,
    ) {
        if let Some(old) = old.and_then(state_of)
            && let Some(holding) = self.owners.get_mut(&old.owner)
        {
            holding.active -= usize::from(self.active.remove(&id));
            if self.idle.remove(&(old.used, id)) {
                holding.idle.remove(&(old.used, id));
                holding.idle_bytes -= cost::IDLE_ID + old.name.len();
                self.idle_bytes -= cost::IDLE_ID + old.name.len();
            }
            if holding.active == 0 && holding.idle.is_empty() {
                self.owners.remove(&old.owner);
            }
        }
        if let Some(new) = new.and_then(state_of) {
            let holding = self.owners.entry(new.owner.clone()).or_default();
            if new.is_active() {
                holding.active += usize::from(self.active.insert(id));
            } else if self.idle.insert((new.used, id)) {
                holding.idle.insert((new.used, id));
                holding.idle_bytes += cost::IDLE_ID + new.name.len();
                self.idle_bytes += cost::IDLE_ID + new.name.len();
            }
        }
    }

    /// Active ids count too, because nothing can refuse them when they become idle.
    fn has_room_for_id(&self, owner: &Owner, size: usize) -> bool {
        let holding = self.owners.get(owner).filter(|_| owner.is_some());
        let held = holding.map_or(0, |it| it.idle_bytes + it.active * cost::IDLE_ID);
        self.idle_bytes + self.active.len() * cost::IDLE_ID + reserve(held) < size
    }

    /// The oldest idle id of the largest holder, or else of `owner`, unless it was used too recently.
    fn replaceable_id(&self, owner: &Owner, now: Timestamp) -> Option<u128> {
        let largest = self.owners.values().max_by_key(|it| it.idle_bytes);
        let holdings = largest.into_iter().chain(self.owners.get(owner));
        let mut oldest = holdings.filter_map(|it| it.idle.first());
        let found = oldest.find(|(used, _)| MIN_IDLE_MS as i64 <= now.0.saturating_sub(used.0));
        found.map(|(_, id)| *id)
    }

    /// One owner alone can open [`OPEN`] transactions, and the reserve for the others comes on top.
    fn has_room_for_transaction(&self, owner: &Owner) -> bool {
        let held = self.owners.get(owner).map_or(0, |it| it.active);
        self.active.len() + reserve(held) < OPEN + reserve(OPEN)
    }

    pub(super) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }
}

#[doc(hidden)]
impl Context<'_> {
    pub fn rollback(&self) -> Rollback {
        Rollback {
            restored_at: self.restored_at,
            unclean_epoch: self.unclean_epoch,
        }
    }

    pub fn transactional_id(&self, id: u128) -> Option<&TransactionalId> {
        state_of(
            &self
                .state
                .subjects
                .live
                .get(&Subject::Transaction(id))?
                .value,
        )
    }

    pub fn has_room_for_transaction(&self, owner: &Owner) -> bool {
        self.state.ids.has_room_for_transaction(owner)
    }

    /// The ids whose transactions are open or ending.
    pub fn active_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.state
            .ids
            .active
            .iter()
            .filter_map(|id| self.transactional_id(*id))
    }

    /// The others, the last used first.
    pub fn idle_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.state
            .ids
            .idle
            .iter()
            .rev()
            .filter_map(|(_, id)| self.transactional_id(*id))
    }

    /// Runs a request on an id, or else on `absent`, and stores what it changes. None if there is neither.
    pub fn change_id<T>(
        &mut self,
        id: u128,
        absent: Option<&TransactionalId>,
        request: impl FnOnce(&mut TransactionalId) -> T,
    ) -> Option<T> {
        let before = self.transactional_id(id).or(absent)?;
        let mut state = before.clone();
        state.on_rollback(self.rollback());
        let last_unclean = |topic, partition| {
            let record = self.view.partition(topic, partition)?;
            record.unclean_epochs.last().copied()
        };
        let tracks_elections = self.view.catalog.allows(Capability::UncleanEpochs);
        if tracks_elections {
            state.check_elections(last_unclean);
        }
        let response = request(&mut state);
        if tracks_elections {
            state.note_elections(last_unclean);
        }
        if state != *before {
            state.used = self.wall;
            self.put(
                Subject::Transaction(id),
                SubjectState::Group(Box::new(of_transactional_id(state))),
            );
        }
        Some(response)
    }

    /// Removes the idle ids that were used before `expired`.
    fn remove_idle_ids(&mut self, expired: Option<Timestamp>) {
        for _ in 0..REMOVED_AT_ONCE {
            match self.state.ids.idle.first() {
                Some(&(used, id)) if Some(used) < expired => self.remove(Subject::Transaction(id)),
                _ => return,
            }
        }
    }

    pub fn idle_id_bytes(&self) -> usize {
        self.state.ids.idle_bytes
    }

    /// Returns whether `owner` may add an id to a table of `size` bytes, if need be in place of old ones.
    pub fn make_room_for_id(&mut self, owner: &Owner, size: usize) -> bool {
        for _ in 0..REMOVED_AT_ONCE {
            if self.state.ids.has_room_for_id(owner, size) {
                break;
            }
            match self.state.ids.replaceable_id(owner, self.wall) {
                Some(id) => self.remove(Subject::Transaction(id)),
                None => return false,
            }
        }
        true
    }

    /// Aborts the transactions that have timed out or were restored, and removes expired ids.
    pub(super) fn tick_transactions(&mut self, deletes_by: Option<Timestamp>) {
        let timers = std::mem::take(&mut self.state.ids.timers);
        for id in self.state.ids.active.clone() {
            let Some(state) = self
                .transactional_id(id)
                .filter(|it| it.phase == Phase::Open)
            else {
                continue;
            };
            let running = timers
                .get(&id)
                .filter(|(serial, _)| *serial == state.serial());
            let timer = running.copied().unwrap_or((state.serial(), self.now));
            if timer.1 + u64::from(state.timeout_ms) <= self.now || state.predates(self.rollback())
            {
                tracing::warn!(id = ?state.name, "aborting a Kafka transaction that timed out, or whose coordinator lost changes");
                self.change_id(id, None, TransactionalId::abort);
            } else {
                self.state.ids.timers.insert(id, timer);
            }
        }
        let expired = deletes_by.map(|counted| Cutoff::held(self.wall, counted).ago(IDLE_MS));
        self.remove_idle_ids(expired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::state::State;

    fn user(name: &str) -> Owner {
        Some(name.to_owned())
    }

    /// Adds an id, and returns its hash.
    fn add(ids: &mut IdIndex, owner: &str, phase: Phase, used: i64) -> u128 {
        let mut state = TransactionalId::new("", Rollback::default());
        (state.owner, state.phase, state.used) = (user(owner), phase, Timestamp(used));
        let id = (ids.active.len() + ids.idle.len()) as u128;
        ids.replace(
            id,
            None,
            Some(&SubjectState::Group(Box::new(of_transactional_id(state)))),
        );
        id
    }

    /// How many ids two users add, one user after the other.
    fn fill(phase: Phase, has_room: impl Fn(&IdIndex, &Owner) -> bool) -> [usize; 2] {
        let ids = &mut IdIndex::default();
        ["ada", "bob"].map(|name| {
            std::iter::from_fn(|| has_room(ids, &user(name)).then(|| add(ids, name, phase, 0)))
                .count()
        })
    }

    #[test]
    fn each_user_leaves_ids_and_transactions_to_the_next() {
        for phase in [Phase::Empty, Phase::Open] {
            assert_eq!(
                fill(phase, |ids, owner| ids
                    .has_room_for_id(owner, 64 * cost::IDLE_ID)),
                [56, 7]
            );
        }
        assert_eq!(
            fill(Phase::Open, IdIndex::has_room_for_transaction),
            [OPEN, 625]
        );
    }

    #[test]
    fn a_new_id_replaces_neither_a_recent_one_nor_that_of_a_smaller_holder() {
        let ids = &mut IdIndex::default();
        let [of_bob, of_ada, _] = [("bob", 0), ("ada", 10), ("ada", 20)]
            .map(|(name, used)| add(ids, name, Phase::Empty, used));
        let replaced = |late: i64| {
            let now = Timestamp(MIN_IDLE_MS as i64 + late);
            ["ada", "bob", "eve"].map(|name| ids.replaceable_id(&user(name), now))
        };
        assert_eq!(replaced(-1), [None; 3]);
        assert_eq!(replaced(9), [None, Some(of_bob), None]);
        assert_eq!(replaced(10), [Some(of_ada); 3]);
    }

    #[test]
    fn an_id_is_counted_with_its_name_while_it_is_idle() {
        let mut state = State::default();
        let counted = [Phase::Empty, Phase::Empty, Phase::Open].map(|phase| {
            let mut id = TransactionalId::new("four", Rollback::default());
            id.phase = phase;
            let value = SubjectState::Group(Box::new(of_transactional_id(id)));
            state.put(Subject::Transaction(1), value);
            state.ids.idle_bytes
        });
        assert_eq!(counted, [cost::IDLE_ID + 4, cost::IDLE_ID + 4, 0]);
    }
}
