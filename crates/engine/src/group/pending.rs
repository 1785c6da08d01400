//! A group's part in Kafka transactions: offsets that count once their transaction commits (KIP-447).

#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;

use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::transaction::{OPEN, TransactionalId};
use pilgrimage_core::types::{Offset, Partition, TopicId, limits};
use serde::{Deserialize, Serialize};

use super::classic::{self, CommitDetails, Commits, Refusal};
use super::{Change, Group, Offsets};

/// Most pending offsets of one group.
const OFFSETS: usize = 100_000;

/// The offsets of one transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Pending {
    pub(super) key: TransactionKey,
    pub offsets: CommitDetails,
}

/// A durable change of the pending offsets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PendingChange {
    Added(Pending),
    Ended(TransactionKey, Decision),
}

impl Group {
    fn commit_pending(&mut self, commits: &CommitDetails) {
        let mut offsets = Offsets::new();
        for (topic, at, commit) in commits {
            if let Ok(offset) = commit.offset.try_into().map(Offset) {
                offsets.entry(*topic).or_default().insert(*at, offset);
            }
        }
        self.apply(&Change::Committed(offsets), 0);
        for (topic, at, commit) in commits {
            classic::apply_details(self, *topic, *at, commit);
        }
    }

    /// As in Kafka, the offset that was sent last wins, whenever its transaction ends.
    pub(super) fn supersede_pending(&mut self, newer: &Offsets) {
        for pending in &mut self.pending {
            pending
                .offsets
                .retain(|(topic, at, _)| !newer.get(topic).is_some_and(|it| it.contains_key(at)));
        }
    }

    pub(super) fn pending_metadata_bytes(&self) -> usize {
        let all = self.pending.iter().flat_map(|it| &it.offsets);
        all.map(|(.., commit)| commit.metadata.len()).sum()
    }

    pub(super) fn check_pending_bounds(&self, more: &Commits) -> Result<(), Refusal> {
        let count: usize = self.pending.iter().map(|it| it.offsets.len()).sum();
        let bytes: usize = more.values().map(|it| it.metadata.len()).sum();
        let fits = self.pending.len() < OPEN
            && count + more.len() <= OFFSETS
            && self.pending_metadata_bytes() + bytes <= limits::GROUP_OFFSET_METADATA_BYTES;
        if fits {
            Ok(())
        } else {
            Err(Refusal::CommitTooLarge)
        }
    }
}

impl Pending {
    pub(super) fn new(key: TransactionKey, commits: Commits) -> Self {
        let offsets = commits
            .into_iter()
            .map(|((topic, at), commit)| (topic, at, commit));
        Self {
            key,
            offsets: offsets.collect(),
        }
    }
}

/// The kinds of state in a coordinator's log are fixed, so a transactional id is stored as a group.
pub fn of_transactional_id(state: TransactionalId) -> Group {
    Group {
        transactional_id: Some(Box::new(state)),
        ..Group::default()
    }
}

pub fn transactional_id_of(group: &Group) -> Option<&TransactionalId> {
    group.transactional_id.as_deref()
}

pub fn pending_transactions(group: &Group) -> impl Iterator<Item = TransactionKey> {
    group.pending.iter().map(|it| it.key)
}

/// The partitions whose offsets an open transaction may change.
pub fn unstable(group: &Group) -> BTreeSet<(TopicId, Partition)> {
    let all = group.pending.iter().flat_map(|it| &it.offsets);
    all.map(|(topic, partition, _)| (*topic, *partition))
        .collect()
}

pub fn apply_pending(group: &mut Group, change: &PendingChange) {
    match change {
        PendingChange::Added(added) => {
            let earlier = group
                .pending
                .extract_if(.., |it| it.key == added.key)
                .flat_map(|it| it.offsets);
            let all = earlier.chain(added.offsets.iter().cloned());
            let latest: Commits = all
                .map(|(topic, at, commit)| ((topic, at), commit))
                .collect();
            group.pending.push(Pending::new(added.key, latest));
        }
        PendingChange::Ended(key, decision) => {
            let Some(at) = group.pending.iter().position(|it| it.key == *key) else {
                return;
            };
            // A commit replaces only what was sent before it.
            let later = group.pending.split_off(at + 1);
            if let (Some(ended), Decision::Commit) = (group.pending.pop(), decision) {
                group.commit_pending(&ended.offsets);
            }
            group.pending.extend(later);
        }
    }
}
