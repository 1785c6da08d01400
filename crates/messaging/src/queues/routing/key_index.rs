//! Which subscribers with `latest_per_key` may have an unfinished message with a given key, in one partition.

use std::collections::{BTreeMap, BTreeSet};

use super::table::Id;
use pilgrimage_engine::queue::{Claim, ParkingBudget};

/// A hint, or none for every key.
type Key = Option<u32>;

pub(super) struct KeyIndex {
    by_key: BTreeSet<(Key, Id)>,
    by_subscriber: BTreeMap<Id, Vec<Key>>,
    /// An entry takes about as much memory as a parked message.
    claim: Claim,
}

impl KeyIndex {
    pub(super) fn new(budget: &ParkingBudget) -> Self {
        Self {
            by_key: BTreeSet::new(),
            by_subscriber: BTreeMap::new(),
            claim: Claim::new(budget),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_subscriber.is_empty()
    }

    pub(super) fn contains(&self, id: Id) -> bool {
        self.by_subscriber.contains_key(&id)
    }

    /// Replaces the hints of a subscriber. Without a list, or without room for it, it may have every key.
    pub(super) fn set(&mut self, id: Id, hints: Option<&[u32]>) {
        self.remove(id);
        let keys = match hints {
            Some(hints) if hints.is_empty() || self.claim.can_spare(hints.len()) => {
                hints.iter().copied().map(Some).collect()
            }
            _ => vec![None],
        };
        self.by_key.extend(keys.iter().map(|key| (*key, id)));
        self.by_subscriber.insert(id, keys);
        self.claim.hold(self.by_key.len());
    }

    /// Adds the key of a match, if the subscriber is here.
    pub(super) fn add(&mut self, id: Id, hint: u32) {
        let Some(keys) = self.by_subscriber.get_mut(&id) else {
            return;
        };
        if keys[..] == [None] || self.by_key.contains(&(Some(hint), id)) {
            return;
        }
        if !self.claim.can_spare(1) {
            return self.set(id, None);
        }
        keys.push(Some(hint));
        self.by_key.insert((Some(hint), id));
        self.claim.hold(self.by_key.len());
    }

    pub(super) fn remove(&mut self, id: Id) {
        for key in self.by_subscriber.remove(&id).unwrap_or_default() {
            self.by_key.remove(&(key, id));
        }
        self.claim.hold(self.by_key.len());
    }

    /// Whether this subscriber may have a key with this hint.
    pub(super) fn holds(&self, id: Id, hint: u32) -> bool {
        self.by_key.contains(&(Some(hint), id)) || self.by_key.contains(&(None, id))
    }

    /// The subscribers that may have a key with this hint.
    pub(super) fn holders(&self, hint: u32) -> impl Iterator<Item = Id> {
        let of = |key| self.by_key.range((key, 0)..=(key, Id::MAX));
        of(Some(hint)).chain(of(None)).map(|(_, id)| *id)
    }
}
