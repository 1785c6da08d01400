//! Finds leaderless partitions that are due for an unclean election by their topic's policy (PROTOCOL
//! E3).

use std::collections::BTreeMap;

use super::failure_detector::Millis;
use pilgrimage_core::types::{Partition, TopicId, TopicName, UncleanElection};
use pilgrimage_metadata::View;

/// Since when nobody leads them.
#[derive(Debug, Default)]
pub(super) struct Unled {
    since: BTreeMap<(TopicId, Partition), Millis>,
    looked: Millis,
}

const LOOK: Millis = 1_000;
/// How long a leader is waited for that has everything.
const PATIENCE: Millis = 10_000;
/// Elections at once.
const ELECTIONS: usize = 16;

impl Unled {
    /// Those that have waited long enough. Whoever still has no leader later is due again.
    pub(super) fn due(&mut self, view: &View, now: Millis) -> Vec<(TopicName, Partition)> {
        if now.saturating_sub(self.looked) < LOOK {
            return Vec::new();
        }
        self.looked = now;
        let before = std::mem::take(&mut self.since);
        let mut due = Vec::new();
        let decides = |policy| policy != UncleanElection::Manual;
        for entry in view
            .topics()
            .filter(|entry| decides(entry.settings.unclean_election))
        {
            let partitions = view.partitions_of(entry.id);
            for (partition, _) in partitions.filter(|(_, record)| record.leader.is_none()) {
                let key = (entry.id, partition);
                let since = before.get(&key).copied().unwrap_or(now);
                self.since.insert(key, since);
                if PATIENCE <= now.saturating_sub(since) {
                    due.push((since, key, entry.name.clone()));
                }
            }
        }
        due.sort_unstable();
        due.truncate(ELECTIONS);
        let due = due.into_iter().map(|(_, key, name)| {
            self.since.insert(key, now);
            (name, key.1)
        });
        due.collect()
    }
}
