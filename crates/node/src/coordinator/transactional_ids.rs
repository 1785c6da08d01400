//! Stores Kafka's transactional ids, and runs their timers.

#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::{BTreeMap, BTreeSet};

use super::Subject;
use super::desk::Desk;
use super::fold::Held;
use pilgrimage_core::transaction::{IDLE_MS, Phase, Rollback, TransactionalId};
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Capability, Cutoff, Timestamp};
use pilgrimage_engine::group::{of_transactional_id, transactional_id_of};

/// Idle ids that are removed in one step.
const REMOVED_AT_ONCE: usize = 1000;

pub(super) fn state_of(held: &Held) -> Option<&TransactionalId> {
    match held {
        Held::Group(group) => transactional_id_of(group),
        Held::Queue(_) | Held::Transaction(_) | Held::Aborted(_) => None,
    }
}

/// The ids by their hashes, so that timers need not look at all of them.
#[derive(Debug, Default)]
pub(super) struct IdIndex {
    active: BTreeSet<u128>,
    /// By their last use.
    idle: BTreeSet<(Timestamp, u128)>,
    idle_bytes: usize,
    /// The serial of each open transaction, and when this coordinator first saw it. A new coordinator starts over,
    /// because an early abort would lose a commit that is about to be resumed.
    timers: BTreeMap<u128, (u64, u64)>,
}

impl IdIndex {
    pub(super) fn replace(&mut self, id: u128, old: Option<&Held>, new: Option<&Held>) {
        if let Some(old) = old.and_then(state_of) {
            self.active.remove(&id);
            if self.idle.remove(&(old.used, id)) {
                self.idle_bytes -= cost::IDLE_ID + old.name.len();
            }
        }
        if let Some(new) = new.and_then(state_of) {
            if new.is_active() {
                self.active.insert(id);
            } else if self.idle.insert((new.used, id)) {
                self.idle_bytes += cost::IDLE_ID + new.name.len();
            }
        }
    }

    pub(super) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }
}

#[doc(hidden)]
impl Desk<'_> {
    pub fn rollback(&self) -> Rollback {
        Rollback {
            restored_at: self.restored_at,
            unclean_epoch: self.unclean_epoch,
        }
    }

    pub fn transactional_id(&self, id: u128) -> Option<&TransactionalId> {
        state_of(&self.fold.kept.live.get(&Subject::Transaction(id))?.held)
    }

    pub fn active_id_count(&self) -> usize {
        self.fold.ids.active.len()
    }

    /// The ids whose transactions are open or ending.
    pub fn active_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.fold
            .ids
            .active
            .iter()
            .filter_map(|id| self.transactional_id(*id))
    }

    /// The others, the last used first.
    pub fn idle_ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.fold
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
                Held::Group(Box::new(of_transactional_id(state))),
            );
        }
        Some(response)
    }

    /// Removes the idle ids that were used before `expired`, and the oldest of those beyond `most`.
    pub fn remove_idle_ids(&mut self, most: usize, expired: Option<Timestamp>) {
        for _ in 0..REMOVED_AT_ONCE {
            let idle = &self.fold.ids.idle;
            match idle.first() {
                Some(&(used, id)) if most < idle.len() || Some(used) < expired => {
                    self.remove(Subject::Transaction(id))
                }
                _ => return,
            }
        }
    }

    pub fn idle_id_bytes(&self) -> usize {
        self.fold.ids.idle_bytes
    }

    /// Removes the oldest idle ids while they take more than `bytes`, as those with long names can.
    pub fn shrink_idle_ids(&mut self, bytes: usize) {
        for _ in 0..REMOVED_AT_ONCE {
            match self.fold.ids.idle.first() {
                Some(&(_, id)) if bytes < self.idle_id_bytes() => {
                    self.remove(Subject::Transaction(id))
                }
                _ => return,
            }
        }
    }

    /// Aborts the transactions that have timed out or were restored, and removes expired ids.
    pub(super) fn tick_transactions(&mut self, deletes_by: Option<Timestamp>) {
        let timers = std::mem::take(&mut self.fold.ids.timers);
        for id in self.fold.ids.active.clone() {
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
                self.fold.ids.timers.insert(id, timer);
            }
        }
        let expired = deletes_by.map(|counted| Cutoff::held(self.wall, counted).ago(IDLE_MS));
        self.remove_idle_ids(usize::MAX, expired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fold::Fold;

    #[test]
    fn an_id_is_counted_with_its_name_while_it_is_idle() {
        let mut fold = Fold::default();
        let counted = [Phase::Empty, Phase::Empty, Phase::Open].map(|phase| {
            let mut state = TransactionalId::new("four", Rollback::default());
            state.phase = phase;
            let held = Held::Group(Box::new(of_transactional_id(state)));
            fold.put(Subject::Transaction(1), held);
            fold.ids.idle_bytes
        });
        assert_eq!(counted, [cost::IDLE_ID + 4, cost::IDLE_ID + 4, 0]);
    }
}
