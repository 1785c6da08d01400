//! Whether a node can stand in for its previous process (PROTOCOL N12), or for its former self (N8).

use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::{Controller, wiped};
use crate::node::Place;
use crate::partition::State;
use pilgrimage_core::types::{NodeId, Partition, PartitionRecord, TopicId};
use pilgrimage_metadata::{NodeStatus, TopicEntry, View};

impl Controller {
    /// Why this node, which has returned with a new disk, cannot stand in for its former self yet.
    pub fn catching_up(&self) -> Option<String> {
        let voters = self
            .was_wiped()
            .then(|| self.node.store().status().voters)?;
        wiped::catching_up(&self.node.view(), &voters, self.node.id())
    }

    /// Why this node is not in sync yet after its start, or after it was fenced.
    pub fn syncing(&self) -> Option<String> {
        // The view is taken under the lock, so that an older one cannot follow a newer one.
        let mut readiness = self
            .readiness
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let node = &self.node;
        let voters = self.was_wiped().then(|| node.store().status().voters);
        let topics = node.topics();
        let view = node.view();
        // A node that is held out does not join its ISRs. It can stand in if it has their records.
        let is_held = view.catalog.holds().nodes().contains(&node.id());
        let is_excused = |place: &Place| {
            has_failed(place) || is_held && place.hosted.as_ref().is_some_and(|it| !it.is_behind())
        };
        let is_offline = |topic: &TopicEntry, partition| {
            let topic = topics.get(&topic.name).filter(|it| it.entry.id == topic.id);
            topic.is_some_and(|topic| topic.place(partition).is_ok_and(is_excused))
        };
        readiness.check(&view, node.id(), voters.as_ref(), is_offline)
    }
}

/// Whether the replica's storage has failed. One that is still being opened has not.
fn has_failed(place: &Place) -> bool {
    match &place.hosted {
        Some(handle) => handle.state() != State::Online,
        None => place.failed.is_some(),
    }
}

/// Tracks which replicas have yet to join their ISR since the node last became live. Pure.
///
/// A replica that falls behind later does not count, or heavy load could make all nodes unready at once.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// None until the node has been ready. From then on, the replicas that could not catch up at that time.
    excused: Option<Vec<(TopicId, Partition)>>,
}

impl Readiness {
    /// Why node `id` is not ready. `voters` are given only for a node that has lost its storage.
    fn check(
        &mut self,
        view: &View,
        id: NodeId,
        voters: Option<&BTreeSet<NodeId>>,
        is_offline: impl Fn(&TopicEntry, Partition) -> bool,
    ) -> Option<String> {
        let excused = self.excused.take();
        let Some(own) = view.node(id).filter(|own| own.status.is_live()) else {
            return Some("the node waits for the controller to activate it".to_owned());
        };
        if let Some(reason) = voters.and_then(|voters| wiped::catching_up(view, voters, id)) {
            return Some(reason);
        }
        let is_refilled = voters.is_some() && own.status == NodeStatus::Active;
        let was_ready = excused.is_some();
        let all = || Vec::from_iter(view.partitions().map(|(topic, number, _)| (topic, number)));
        let (mut missing, mut behind) = (excused.unwrap_or_else(all), 0);
        missing.retain(|&(topic, partition)| {
            let found = view
                .topic_by_id(topic)
                .zip(view.partition(topic, partition));
            found.is_some_and(|(topic, record)| {
                let is_missing = is_missing(topic, record, id, is_refilled);
                if is_missing && record.leader.is_some() && !is_offline(topic, partition) {
                    behind += 1;
                }
                is_missing
            })
        });
        self.excused = (was_ready || behind == 0).then_some(missing);
        (behind != 0).then(|| {
            format!("the node is catching up: {behind} of its replicas are not in sync yet")
        })
    }
}

/// Whether the partition's ISR lacks node `id` and is expected to have it. A replica that is being added replaces
/// none, unless the node `is_refilled` and the partition is short: it may have dropped the former self already.
fn is_missing(topic: &TopicEntry, record: &PartitionRecord, id: NodeId, is_refilled: bool) -> bool {
    let is_short = |count| is_refilled && count < topic.settings.replication_factor as usize;
    match record.replica(id) {
        None => is_short(record.replicas.len()),
        Some(_) if record.isr.contains(&id) => false,
        Some(_) => !record.adding.contains(&id) || is_short(record.isr.len()),
    }
}

#[cfg(test)]
mod tests;
