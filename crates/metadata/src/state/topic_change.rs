//! Applies a [`TopicChange`] to a copy of the state, which replaces the state only if no part is refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Change, State};
use crate::command::Rejected;
use crate::topic_change::{ReplicaChange, TopicChange, kept_replicas_key};
use crate::view::{Key, View};
use pilgrimage_core::replication::control;
use pilgrimage_core::types::{Partition, PartitionRecord};

impl State {
    /// A state without positions, which no change of a topic reads.
    pub(crate) fn of_view(view: &View) -> Self {
        let mut state = Self {
            view: view.clone(),
            ..Self::default()
        };
        for (_, _, record) in view.partitions() {
            state.count(record, |count| *count += 1);
        }
        state
    }

    /// False if the catalog entry that the change expects has changed.
    pub(crate) fn change_topic(
        &mut self,
        change: &TopicChange,
        changes: &mut Vec<Change>,
    ) -> Result<bool, Rejected> {
        let mut trial = Self {
            view: self.view.clone(),
            past_epoch: self.past_epoch,
            load: self.load.clone(),
            ..Self::default()
        };
        let mut rows = Vec::new();
        if let Some((_, refusal)) = trial.try_topic_change(change, &mut rows)?.pop_first() {
            return Err(refusal);
        }
        if let Some(edit) = &change.edit
            && !trial.edit_catalog(edit, &mut rows)
        {
            return Ok(false);
        }
        (self.view, self.load) = (trial.view, trial.load);
        changes.append(&mut rows);
        Ok(true)
    }

    /// Applies the settings and the moves that are not refused, and returns the refusals of the others.
    pub(crate) fn try_topic_change(
        &mut self,
        change: &TopicChange,
        changes: &mut Vec<Change>,
    ) -> Result<BTreeMap<Partition, Rejected>, Rejected> {
        if let Some((command, cleanup, tier)) = &change.settings {
            self.apply_with(command, (*cleanup, *tier), changes)?;
        }
        // A command names its topic, and the name may belong to a newer one by now.
        if self.view.topic_by_id(change.topic).is_none() {
            return Err(Rejected::TopicNotFound);
        }
        let mut refused = BTreeMap::new();
        for (partition, wanted) in &change.moves {
            match self.change_replicas((change.topic, *partition), wanted, changes) {
                Ok(()) => self.view.applied += 1,
                Err(refusal) => drop(refused.insert(*partition, refusal)),
            }
        }
        Ok(refused)
    }

    fn change_replicas(
        &mut self,
        key: Key,
        wanted: &ReplicaChange,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejected> {
        let (record, min) = self.partition_at(key)?;
        match wanted {
            ReplicaChange::To(nodes) => self
                .reassign(key, nodes, true, record.partition_epoch, changes)
                .map(drop),
            ReplicaChange::Cancel => self.cancel_and_keep(key, record, min, changes),
        }
    }

    /// Cancels a move so that the controller does not start it again to reach the topic's factor.
    fn cancel_and_keep(
        &mut self,
        key: Key,
        mut record: PartitionRecord,
        min: u32,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejected> {
        let count = (record.replicas.len() - record.adding.len()) as u32;
        if count < min {
            // The partition could otherwise take no write.
            record.interim_min = Some(count);
            let _ = control::min_changed(&mut record, count);
        }
        let is_live = |id| self.view.node(id).is_some_and(|it| it.status.is_live());
        control::cancel_reassign(&mut record, min.min(count), is_live).map(drop)?;
        self.put_partition(key, record, changes);
        let kept = (!self.is_factor(key, count as usize)).then(|| count.to_string().into());
        self.put_kept_replicas(key, kept, changes);
        Ok(())
    }

    pub(super) fn is_factor(&self, (topic, _): Key, count: usize) -> bool {
        let topic = self.view.topic_by_id(topic);
        topic.is_some_and(|it| it.settings.replication_factor as usize == count)
    }

    pub(super) fn put_kept_replicas(
        &mut self,
        (topic, partition): Key,
        count: Option<Arc<str>>,
        changes: &mut Vec<Change>,
    ) {
        let key = kept_replicas_key(topic, partition);
        if self.view.catalog.get(&key) != count.as_ref() {
            self.write_entry((key, count), changes);
        }
    }
}
