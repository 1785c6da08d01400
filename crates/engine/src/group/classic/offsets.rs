//! Commits of Kafka clients. They set the group's ordinary offsets, to any value.

use std::collections::BTreeMap;

use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::types::{Offset, Partition, TopicId, limits};

use super::rebalance::Phase;
use super::{ClassicGroup, Commits, Committed, Refusal, Sender};
use crate::group::pending::{Pending, PendingChange};
use crate::group::{Change, Group, Offsets, consumer};

impl Committed {
    /// Checks the one bound that fails a single partition instead of the whole commit.
    ///
    /// # Errors
    /// [`Refusal::OffsetMetadataTooLarge`].
    pub fn validate(&self) -> Result<(), Refusal> {
        match self.metadata.len() <= limits::OFFSET_METADATA_BYTES {
            true => Ok(()),
            false => Err(Refusal::OffsetMetadataTooLarge),
        }
    }
}

/// The metadata that was committed with an offset; empty if there is none.
pub fn offset_metadata(group: &Group, topic: TopicId, partition: Partition) -> &str {
    let finished = group.offsets.get(&topic);
    let metadata = finished.and_then(|finished| finished.metadata.get(&partition));
    metadata.map_or("", String::as_str)
}

/// What was committed in a topic, given the group's `offsets` there.
pub fn commits_in(group: &Group, topic: TopicId, offsets: &BTreeMap<Partition, Offset>) -> Commits {
    let finished = group.offsets.get(&topic);
    let negative = finished.iter().flat_map(|it| it.negative.clone());
    let all = negative.chain(offsets.iter().map(|(at, it)| (*at, it.0.cast_signed())));
    let commits = all.map(|(partition, offset)| {
        let epoch = finished.and_then(|it| it.epochs.get(&partition));
        let committed = Committed {
            offset,
            leader_epoch: epoch.copied().unwrap_or(-1),
            metadata: offset_metadata(group, topic, partition).to_owned(),
        };
        ((topic, partition), committed)
    });
    commits.collect()
}

/// Applies a commit's metadata, leader epoch and negative offset, and returns whether any of them was new.
pub fn apply_details(group: &mut Group, topic: TopicId, at: Partition, commit: &Committed) -> bool {
    let finished = group.offsets.entry(topic).or_default();
    let metadata = (!commit.metadata.is_empty()).then(|| commit.metadata.clone());
    let mut is_changed = replace(&mut finished.metadata, at, metadata);
    let epoch = (0 <= commit.leader_epoch).then_some(commit.leader_epoch);
    is_changed |= replace(&mut finished.epochs, at, epoch);
    if commit.offset < 0 {
        finished.offsets.remove(&at);
        is_changed |= replace(&mut finished.negative, at, Some(commit.offset));
    }
    is_changed
}

/// Sets or removes an entry, and returns whether that changed it.
fn replace<T: PartialEq>(all: &mut BTreeMap<Partition, T>, at: Partition, new: Option<T>) -> bool {
    let is_changed = all.get(&at) != new.as_ref();
    match new {
        Some(new) => all.insert(at, new),
        None => all.remove(&at),
    };
    is_changed
}

pub(super) fn metadata_bytes(group: &Group) -> usize {
    let all = group.offsets.values().flat_map(|it| it.metadata.values());
    all.map(String::len).sum()
}

fn check_metadata(group: &Group, commits: &Commits) -> Result<(), Refusal> {
    let added: usize = commits.values().map(|it| it.metadata.len()).sum();
    let removed: usize = commits
        .keys()
        .map(|(topic, at)| offset_metadata(group, *topic, *at).len())
        .sum();
    match removed < added
        && limits::GROUP_OFFSET_METADATA_BYTES < metadata_bytes(group) + added - removed
    {
        true => Err(Refusal::CommitTooLarge),
        false => Ok(()),
    }
}

impl ClassicGroup<'_> {
    /// Commits all offsets or none, and renews the sender's session. The caller has checked that the partitions exist
    /// and called [`Committed::validate`].
    ///
    /// # Errors
    /// See [`Refusal`]. Without a generation, a commit is refused while the group has members of any protocol.
    pub fn commit(&mut self, sender: &Sender, commits: &Commits) -> Result<(), Refusal> {
        let (group, mut commits) = (&mut *self.group, commits);
        let checked;
        if group.has_consumers() {
            checked = consumer::check_commit(group, sender, commits, self.now)?;
            commits = &checked;
        } else if 0 <= sender.generation || group.check_empty().is_err() {
            let classic = group.classic.as_mut().ok_or(Refusal::UnknownMember)?;
            let id = classic.check_sender(sender)?;
            // While a rebalance is prepared, members commit what they are about to give up.
            if classic.phase == Phase::Completing {
                return Err(Refusal::RebalanceInProgress);
            }
            classic.session(id)?.renew(self.now);
        }

        check_metadata(group, commits)?;
        let mut moved = Offsets::new();
        for (&(topic, partition), commit) in commits {
            let is_expiring = group
                .offsets
                .get(&topic)
                .is_some_and(|it| it.unused.is_some());
            if let Ok(offset) = commit.offset.try_into().map(Offset)
                && (is_expiring || group.offset(topic, partition) != Some(offset))
            {
                moved.entry(topic).or_default().insert(partition, offset);
            }
        }

        let change = (!moved.is_empty()).then_some(Change::Committed(moved));
        group.take(change, &mut self.effects.changes, self.now);

        for (&(topic, at), commit) in commits {
            if commit.offset == -1 {
                self.remove_offset(topic, at);
            } else if apply_details(self.group, topic, at, commit) {
                self.effects.details.push((topic, at, commit.clone()));
            }
        }
        Ok(())
    }

    /// Stores offsets that count once their transaction commits.
    ///
    /// # Errors
    /// As [`commit`](Self::commit), but for two that are fatal to Java's producer: a rebalance refuses nothing, and a
    /// stale epoch is an illegal generation. The sender need not be a member.
    pub fn commit_in(
        &mut self,
        key: TransactionKey,
        sender: &Sender,
        mut commits: Commits,
    ) -> Result<(), Refusal> {
        let group = &mut *self.group;
        if sender.generation < 0 && sender.member.is_empty() && sender.instance.is_none() {
            // HTTP members would not wait for the outcome.
            if !group.members.is_empty() && !group.has_consumers() {
                return Err(Refusal::UnknownMember);
            }
        } else if group.has_consumers() {
            commits = match consumer::check_commit(group, sender, &commits, self.now) {
                Err(Refusal::StaleEpoch) => return Err(Refusal::IllegalGeneration),
                checked => checked?,
            };
        } else {
            group
                .classic
                .as_mut()
                .ok_or(Refusal::UnknownMember)?
                .check_sender(sender)?;
        }
        check_metadata(group, &commits)?;
        group.check_pending_bounds(&commits)?;
        self.change_pending(PendingChange::Added(Pending::new(key, commits)));
        Ok(())
    }

    /// Commits or drops the offsets of a transaction, if it has any.
    pub fn end_transaction(&mut self, key: TransactionKey, decision: Decision) {
        if crate::group::pending_transactions(self.group).any(|it| it == key) {
            self.change_pending(PendingChange::Ended(key, decision));
        }
    }

    fn change_pending(&mut self, change: PendingChange) {
        crate::group::apply_pending(self.group, &change);
        self.effects.pending = Some(change);
    }

    /// Deletes the offset of a partition, if there is one.
    ///
    /// # Errors
    /// [`Refusal::Subscribed`].
    pub fn delete_offset(&mut self, topic: TopicId, partition: Partition) -> Result<(), Refusal> {
        if self.group.is_read(topic) {
            return Err(Refusal::Subscribed);
        }
        self.remove_offset(topic, partition);
        Ok(())
    }

    fn remove_offset(&mut self, topic: TopicId, partition: Partition) {
        if let Some(finished) = self.group.offsets.get_mut(&topic) {
            // No `Change` removes a single offset.
            self.effects.store |= finished.offsets.remove(&partition).is_some();
            self.effects.store |= finished.negative.remove(&partition).is_some();
            finished.metadata.remove(&partition);
            finished.epochs.remove(&partition);
            if self.effects.store && finished.offsets.is_empty() && finished.negative.is_empty() {
                self.group.offsets.remove(&topic);
            }
        }
    }
}
