//! Whether this node's state is the cluster's (PROTOCOL M4). Pure.
//!
//! The members hash their states after the same entries, and each voter puts its hash into the log.
//! What more than half of the voters say is the cluster's state. The leader's word counts for no
//! more than any other: its disk may be the one that lost a write.

use std::collections::{BTreeMap, BTreeSet};

/// Hashes that are remembered until the others' have come.
const KEPT: usize = 16;

/// The hash of the state after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Checksum {
    pub(super) index: u64,
    pub(super) hash: u64,
}

/// What is known once a voter's hash is heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing speaks against this node's state.
    Sound,
    /// Most voters have another state.
    Diverged,
    /// All voters have spoken, and no state is that of most of them.
    Split,
}

/// What this node's state and the voters' were, after the newest entries at which they are compared.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    own: BTreeMap<u64, u64>,
    /// By index, then by voter.
    told: BTreeMap<u64, BTreeMap<u64, u64>>,
}

impl Comparison {
    /// This node's own state is known after one more entry.
    pub(super) fn hashed(&mut self, own: Checksum) {
        self.own.insert(own.index, own.hash);
        if KEPT < self.own.len() {
            self.own.pop_first();
        }
    }

    /// A voter has told its hash. A node that has none of its own for that entry, because it started
    /// or was sent another's state since, cannot judge.
    pub(super) fn heard(&mut self, from: u64, told: Checksum, voters: &BTreeSet<u64>) -> Verdict {
        let Some(own) = self.own.get(&told.index) else {
            return Verdict::Sound;
        };
        let hashes = self.told.entry(told.index).or_default();
        hashes.insert(from, told.hash);
        let says = |hash: &u64| {
            let alike = voters
                .iter()
                .filter(|voter| hashes.get(voter) == Some(hash));
            alike.count()
        };
        let decided = hashes.values().find(|hash| voters.len() < 2 * says(hash));
        let verdict = match decided {
            Some(hash) if hash != own => Verdict::Diverged,
            None if voters.iter().all(|voter| hashes.contains_key(voter)) => Verdict::Split,
            _ => Verdict::Sound,
        };
        if KEPT < self.told.len() {
            self.told.pop_first();
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Diverged, Sound, Split};
    use super::*;

    /// What a node finds that has a hash of 1 and hears these, one after the other.
    fn verdicts(voters: &[u64], told: &[(u64, u64)]) -> Vec<Verdict> {
        let mut comparison = Comparison::default();
        comparison.hashed(Checksum { index: 9, hash: 1 });
        let voters = voters.iter().copied().collect();
        let heard = told.iter().map(|(from, hash)| {
            let told = Checksum {
                index: 9,
                hash: *hash,
            };
            comparison.heard(*from, told, &voters)
        });
        heard.collect()
    }

    #[test]
    fn m4_most_voters_decide_whose_state_is_the_clusters_and_not_whoever_leads() {
        // One that differs convinces nobody; two of three do.
        assert_eq!(verdicts(&[1, 2, 3], &[(1, 2), (2, 1), (3, 1)]), [Sound; 3]);
        assert_eq!(
            verdicts(&[1, 2, 3], &[(1, 2), (2, 1), (3, 2)]),
            [Sound, Sound, Diverged]
        );
        // Saying it twice is not to be two, and who has no vote does not count.
        assert_eq!(verdicts(&[1, 2, 3], &[(1, 2), (1, 2), (4, 2)]), [Sound; 3]);
        assert_eq!(
            verdicts(&[1, 2, 3], &[(1, 2), (2, 3), (3, 1)]),
            [Sound, Sound, Split]
        );
        assert_eq!(verdicts(&[1, 2], &[(1, 2), (2, 1)]), [Sound, Split]);
        assert_eq!(verdicts(&[1], &[(1, 2)]), [Diverged]);
    }

    #[test]
    fn m4_a_node_judges_itself_only_by_what_it_has_hashed() {
        let mut comparison = Comparison::default();
        let voters = BTreeSet::from([1]);
        let told = |index| Checksum { index, hash: 2 };
        assert_eq!(comparison.heard(1, told(9), &voters), Sound);
        for index in 10..100 {
            comparison.hashed(Checksum { index, hash: 1 });
        }
        assert_eq!(comparison.heard(1, told(10), &voters), Sound);
        assert_eq!(comparison.heard(1, told(99), &voters), Diverged);
        assert!(comparison.own.len() <= KEPT && comparison.told.len() <= KEPT);
    }
}
