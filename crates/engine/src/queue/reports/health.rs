//! What the counts of a queue do not say about its health.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::Timestamp;

use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Key, Moment, Queue};

/// Deliveries from which a message counts as failing again and again.
const RETRIED: u32 = 3;
/// The most that are reported.
const LISTED: usize = 16;
/// The most keys of a partition whose parked messages are examined.
const PARKED_KEYS: usize = 10_000;

impl Stage {
    pub(crate) fn leased_since(self) -> Option<Moment> {
        match self {
            Self::Leased { since, .. } => Some(since),
            _ => None,
        }
    }
}

impl SharePartition {
    /// Whether the first parked message of this key is not due yet, and is no retry.
    pub(super) fn has_parked_delay(&self, key: Key, wall: Timestamp) -> bool {
        let first = self.parked.index.first_of(key).filter(|it| wall < it.due);
        first.is_some_and(|first| self.entry(first.offset).is_none_or(|it| it.attempt == 0))
    }
}

impl Queue {
    /// For how many milliseconds a consumer has had the oldest lock that has not expired.
    pub fn oldest_lock(&self, now: u64) -> Option<u64> {
        let now = Moment(now);
        let running = self.agenda.leases.iter().filter(|(until, _)| now < *until);
        let starts = running.filter_map(|(_, id)| {
            let entry = self.share(id.slot)?.open.get(&id.offset.0)?;
            entry.stage.leased_since()
        });
        Some(now.since(starts.min()?))
    }

    /// The messages that have failed most often, each under a name that lasts across deliveries.
    pub fn retried(&self) -> Vec<String> {
        let mut most = BTreeSet::new();
        for (slot, share) in self
            .slots()
            .filter_map(|slot| Some((slot, self.share(slot)?)))
        {
            let entries = share.open.iter().chain(share.states.entries());
            for (offset, entry) in entries.filter(|(_, it)| RETRIED <= it.counted()) {
                most.insert((Reverse(entry.attempt), slot.message(*offset)));
                if LISTED < most.len() {
                    most.pop_last();
                }
            }
        }
        most.into_iter()
            .map(|(_, id)| format!("{}/{}/{}", id.slot.0, id.slot.1, id.offset))
            .collect()
    }

    /// The messages that wait only because an earlier one of their key is not due yet.
    pub fn behind_delays(&self, wall: Timestamp) -> u64 {
        let mut count = 0;
        for share in self
            .slots()
            .filter(|_| self.settings.key_ordered)
            .filter_map(|slot| self.share(slot))
        {
            let mut delayed = BTreeSet::new();
            for entry in share.open.values().filter(|it| it.key.is_some()) {
                match entry.stage {
                    Stage::Kept { at } if wall < at => _ = delayed.insert(entry.key),
                    _ => count += u64::from(delayed.contains(&entry.key)),
                }
            }
            let (index, mut parked) = (&share.parked.index, BTreeMap::<Key, u64>::new());
            for message in index.past_due(0, wall) {
                *parked.entry(message.key).or_default() += 1;
                if PARKED_KEYS < parked.len() {
                    break;
                }
            }
            for (key, messages) in parked {
                if delayed.contains(&key) || share.has_parked_delay(key, wall) {
                    count += messages;
                }
            }
        }
        count
    }
}
