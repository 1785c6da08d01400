//! Commits of Kafka clients. They set the group's ordinary offsets, to any value.

use super::rebalance::Phase;
use super::{ClassicGroup, Commits, Committed, Refusal, Sender};
use crate::group::{Change, Group, Offsets, consumer};
use crate::types::{Partition, TopicId, limits};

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

pub(super) fn metadata_bytes(group: &Group) -> usize {
    let all = group.offsets.values().flat_map(|it| it.metadata.values());
    all.map(String::len).sum()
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

        let (mut moved, mut added, mut removed) = (Offsets::new(), 0, 0);
        for (&(topic, partition), commit) in commits {
            added += commit.metadata.len();
            removed += offset_metadata(group, topic, partition).len();
            let is_expiring = group
                .offsets
                .get(&topic)
                .is_some_and(|it| it.unused.is_some());
            if is_expiring || group.offset(topic, partition) != Some(commit.offset) {
                moved
                    .entry(topic)
                    .or_default()
                    .insert(partition, commit.offset);
            }
        }
        if removed < added
            && limits::GROUP_OFFSET_METADATA_BYTES < metadata_bytes(group) + added - removed
        {
            return Err(Refusal::CommitTooLarge);
        }
        let change = (!moved.is_empty()).then_some(Change::Committed(moved));
        group.take(change, &mut self.effects.changes, self.now);

        // A `Change` cannot carry metadata, so new metadata costs a record of the whole group.
        for (&(topic, partition), commit) in commits {
            if offset_metadata(group, topic, partition) != commit.metadata {
                let metadata = &mut group.offsets.entry(topic).or_default().metadata;
                match commit.metadata.is_empty() {
                    true => metadata.remove(&partition),
                    false => metadata.insert(partition, commit.metadata.clone()),
                };
                self.effects.store = true;
            }
        }
        Ok(())
    }

    /// Deletes the offset of a partition, if there is one.
    ///
    /// # Errors
    /// [`Refusal::Subscribed`].
    pub fn delete_offset(&mut self, topic: TopicId, partition: Partition) -> Result<(), Refusal> {
        if self.group.is_read(topic) {
            return Err(Refusal::Subscribed);
        }
        if let Some(finished) = self.group.offsets.get_mut(&topic) {
            // No `Change` removes a single offset.
            self.effects.store |= finished.offsets.remove(&partition).is_some();
            finished.metadata.remove(&partition);
            if self.effects.store && finished.offsets.is_empty() {
                self.group.offsets.remove(&topic);
            }
        }
        Ok(())
    }
}
