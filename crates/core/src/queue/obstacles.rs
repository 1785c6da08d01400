//! What the counts of a queue do not say about its health.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Queue;
use super::share::Stage;
use crate::types::Timestamp;

/// Deliveries from which a message counts as failing again and again.
const RETRIED: u32 = 3;
/// The most that are reported.
const LISTED: usize = 16;

impl Queue {
    /// The messages that have failed most often, each under a name that lasts across deliveries.
    #[doc(hidden)]
    pub fn retried(&self) -> Vec<String> {
        let mut most = BTreeSet::new();
        for (slot, share) in self
            .slots()
            .filter_map(|slot| Some((slot, self.share(slot)?)))
        {
            for (offset, entry) in share.open.iter().filter(|(_, it)| RETRIED <= it.attempt) {
                most.insert((Reverse(entry.attempt), slot, *offset));
                if LISTED < most.len() {
                    most.pop_last();
                }
            }
        }
        most.into_iter()
            .map(|(_, slot, offset)| format!("{}/{}/{offset}", slot.0, slot.1))
            .collect()
    }

    /// The messages that wait only because an earlier one of their key is not due yet.
    #[doc(hidden)]
    pub fn behind_delays(&self, wall: Timestamp) -> u64 {
        let mut count = 0;
        for share in self
            .slots()
            .filter(|_| self.settings.key_ordered)
            .filter_map(|slot| self.share(slot))
        {
            let mut delayed = BTreeSet::new();
            for entry in share.open.values().filter(|it| it.key != 0) {
                match entry.stage {
                    Stage::Kept { at } if wall < at => _ = delayed.insert(entry.key),
                    _ => count += u64::from(delayed.contains(&entry.key)),
                }
            }
        }
        count
    }
}
