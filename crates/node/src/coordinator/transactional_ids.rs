//! Stores Kafka's transactional ids, and runs their timers.

#![allow(missing_docs, reason = "exported only to our other crates")]

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::Subject;
use super::context::Context;
use super::encoded::Kind;
use super::state::{Entry, State, SubjectState};
use pilgrimage_account::RESERVE_PARTS;
use pilgrimage_core::transaction::{IDLE_MS, MIN_IDLE_MS, OPEN, Phase, Rollback, TransactionalId};
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Cutoff, Timestamp};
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

/// The ids in memory by their hashes, so that timers need not look at all of them.
#[derive(Debug, Default)]
pub(super) struct IdIndex {
    active: BTreeSet<u128>,
    /// By their last use.
    idle: BTreeSet<(Timestamp, u128)>,
    idle_bytes: usize,
    /// The most that those may take.
    budget: Option<usize>,
    owners: BTreeMap<Owner, Holding>,
    /// The serial of each open transaction, and when this coordinator first saw it. A new coordinator starts over,
    /// because an early abort would lose a commit that is about to be resumed.
    timers: BTreeMap<u128, (u64, u64)>,
}

impl IdIndex {
    pub(super) fn within(budget: Option<usize>) -> Self {
        Self {
            budget,
            ..Self::default()
        }
    }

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

    /// The oldest idle id of the largest holder, if the idle ids exceed their budget (PROTOCOL Y12).
    pub(super) fn next_displaced(&self) -> Option<u128> {
        if self.idle_bytes <= self.budget? {
            return None;
        }
        let largest = self.owners.values().max_by_key(|it| it.idle_bytes)?;
        largest.idle.first().map(|(_, id)| *id)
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

impl State {
    fn id_in_memory(&self, id: u128) -> Option<&TransactionalId> {
        state_of(&self.subjects.live.get(&Subject::Transaction(id))?.value)
    }

    fn transactional_id(&self, id: u128) -> Option<Cow<'_, TransactionalId>> {
        let displaced = || state_of(&self.subjects.ended.get(id)?.value).cloned();
        self.id_in_memory(id)
            .map(Cow::Borrowed)
            .or_else(|| displaced().map(Cow::Owned))
    }

    /// Removes an id that has been idle for too long, and returns it.
    fn expire_id(&mut self, cutoff: Cutoff) -> Option<u128> {
        match self.ids.idle.first() {
            Some(&(used, id)) if used < cutoff.ago(IDLE_MS) => {
                self.remove(&Subject::Transaction(id));
                Some(id)
            }
            _ => self
                .subjects
                .ended
                .remove_oldest(Kind::IdleId, cutoff.ago(MIN_IDLE_MS)),
        }
    }
}

impl Context<'_> {
    pub fn rollback(&self) -> Rollback {
        Rollback {
            restored_at: self.restored_at,
            unclean_epoch: self.unclean_epoch,
        }
    }

    pub fn transactional_id(&self, id: u128) -> Option<Cow<'_, TransactionalId>> {
        self.state.transactional_id(id)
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
            .filter_map(|id| self.state.id_in_memory(*id))
    }

    /// The others that are not displaced, the last used first.
    pub fn idle_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.state
            .ids
            .idle
            .iter()
            .rev()
            .filter_map(|(_, id)| self.state.id_in_memory(*id))
    }

    /// Runs a request on an id, or else on `absent`, and stores what it changes. None if there is neither.
    pub fn change_id<T>(
        &mut self,
        id: u128,
        absent: Option<&TransactionalId>,
        request: impl FnOnce(&mut TransactionalId) -> T,
    ) -> Option<T> {
        let known = self.transactional_id(id);
        let before = known.as_deref().or(absent)?;
        let mut state = before.clone();
        state.on_rollback(self.rollback());
        let last_unclean = |topic, partition| {
            let record = self.view.partition(topic, partition)?;
            record.unclean_epochs.last().copied()
        };
        state.check_elections(last_unclean);
        let response = request(&mut state);
        state.note_elections(last_unclean);
        if state != *before {
            state.used = self.wall;
            self.put(
                Subject::Transaction(id),
                SubjectState::Group(Box::new(of_transactional_id(state))),
            );
        }
        Some(response)
    }

    pub fn idle_id_bytes(&self) -> usize {
        self.state.ids.idle_bytes
    }

    /// Aborts the transactions that have timed out or were restored, and removes expired ids.
    pub(super) fn tick_transactions(&mut self, deletes_by: Option<Timestamp>) {
        let timers = std::mem::take(&mut self.state.ids.timers);
        for id in self.state.ids.active.clone() {
            let Some(state) = self
                .state
                .id_in_memory(id)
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
        let cutoff = deletes_by.map(|counted| Cutoff::held(self.wall, counted));
        for _ in 0..REMOVED_AT_ONCE {
            let Some(id) = cutoff.and_then(|it| self.state.expire_id(it)) else {
                break;
            };
            self.write(Subject::Transaction(id), Entry::Gone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::ended::tests::memory;
    use pilgrimage_core::types::Offset;

    fn id(owner: &str, phase: Phase, used: i64) -> TransactionalId {
        let mut id = TransactionalId::new("", Rollback::default());
        (id.owner, id.phase, id.used) = (Some(owner.to_owned()), phase, Timestamp(used));
        id
    }

    /// Stores an id whose snapshot is at the offset of its hash.
    fn put(state: &mut State, hash: u128, id: TransactionalId) {
        let subject = Subject::Transaction(hash);
        state.put(
            subject.clone(),
            SubjectState::Group(Box::new(of_transactional_id(id))),
        );
        state.on_snapshot(&subject, Offset(hash as u64));
    }

    /// With room for ten ids, of which Bob has the oldest two. Ada starts the others, one each millisecond.
    fn flooded(mut state: State, count: u128) -> State {
        state.ids = IdIndex::within(Some(10 * cost::IDLE_ID));
        for hash in 0..count {
            let owner = if hash < 2 { "bob" } else { "ada" };
            put(&mut state, hash, id(owner, Phase::Empty, hash as i64));
            assert!(state.subjects.live.len() <= 10);
        }
        state
    }

    #[test]
    fn each_user_leaves_transactions_to_the_next() {
        let mut state = State::default();
        let opened = ["ada", "bob"].map(|name| {
            let before = state.subjects.len();
            while state.ids.has_room_for_transaction(&Some(name.to_owned())) {
                let hash = state.subjects.len() as u128;
                put(&mut state, hash, id(name, Phase::Open, 0));
            }
            state.subjects.len() - before
        });
        assert_eq!(opened, [OPEN, 625]);
    }

    #[test]
    fn ids_beyond_the_budget_stay_for_the_minimum_and_those_of_a_smaller_holder_for_a_week() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = flooded(State::within(Some(&memory(0, &dir))), 1_002);
        for hash in 2..1_002 {
            let known = state.transactional_id(hash).map(Cow::into_owned);
            assert_eq!(known, Some(id("ada", Phase::Empty, hash as i64)));
        }
        // One that is used again returns to memory.
        put(&mut state, 3, id("ada", Phase::Open, 2_000));
        let mut expired = |age: u64| {
            let cutoff = Cutoff::at(Timestamp(age as i64));
            Vec::from_iter(std::iter::from_fn(|| state.expire_id(cutoff)))
        };
        assert_eq!(expired(MIN_IDLE_MS + 6), [2, 4, 5]);
        assert_eq!(expired(IDLE_MS), Vec::from_iter(6..994));
        assert_eq!(expired(IDLE_MS + 2), [0, 1]);
        assert_eq!(state.oldest_snapshot(), Some(Offset(3)));
    }

    #[test]
    fn the_replay_check_ignores_which_ids_are_displaced() {
        let (own, mut log) = (flooded(State::default(), 100), State::default());
        (0..100).for_each(|hash| {
            put(
                &mut log,
                hash,
                own.transactional_id(hash).unwrap().into_owned(),
            )
        });
        assert_eq!(own.differs(&log), None);
        put(&mut log, 5, id("ada", Phase::Empty, 6));
        assert_eq!(own.differs(&log), Some(Subject::Transaction(5)));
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
