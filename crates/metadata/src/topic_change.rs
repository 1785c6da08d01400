//! A change of a topic's settings, replicas and catalog entry that takes effect whole or not at all (PROTOCOL G-2).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, CatalogEdit};
use super::command::{Command, Rejected};
use super::state::State;
use super::view::View;
use pilgrimage_core::types::{CleanupPatch, NodeId, Partition, TierPatch, TopicId, limits};

/// The size of an encoded move to the greatest number of replicas.
const MOVE_BYTES: usize = 20 + 11 * limits::REPLICATION_FACTOR as usize;

/// What happens to the replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaChange {
    /// They move to these nodes, and are pinned there.
    To(Vec<NodeId>),
    /// The move that is under way ends, and the partition keeps the replicas that it had.
    Cancel,
}

/// The parts apply in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicChange {
    pub topic: TopicId,
    /// A command that creates or alters the topic, with its further settings.
    pub settings: Option<(Command, CleanupPatch, TierPatch)>,
    pub moves: Vec<(Partition, ReplicaChange)>,
    pub edit: Option<CatalogEdit>,
}

/// What a change would do to the settings and replicas.
#[derive(Debug)]
pub struct Rehearsal {
    /// The view after the parts that are not refused.
    pub view: View,
    pub refused_moves: BTreeMap<Partition, Rejected>,
}

impl TopicChange {
    /// An upper bound on the size of the parts that can be large.
    pub(super) fn bytes(&self) -> usize {
        self.moves.len() * MOVE_BYTES + self.edit.as_ref().map_or(0, CatalogEdit::bytes)
    }

    /// Tries the change on a copy of `view`.
    ///
    /// # Errors
    /// The settings are refused, or there is no such topic.
    pub fn rehearse(&self, view: &View) -> Result<Rehearsal, Rejected> {
        let mut state = State::of_view(view);
        let refused_moves = state.try_topic_change(self, &mut Vec::new())?;
        Ok(Rehearsal {
            view: state.view,
            refused_moves,
        })
    }
}

impl Rehearsal {
    /// The view after the whole change.
    ///
    /// # Errors
    /// The refusal of the first move that has one.
    pub fn whole(mut self) -> Result<View, Rejected> {
        match self.refused_moves.pop_first() {
            Some((_, refusal)) => Err(refusal),
            None => Ok(self.view),
        }
    }
}

pub(super) fn kept_replicas_prefix(topic: TopicId) -> String {
    Catalog::topic_key(topic, "kept-replicas/")
}

pub(super) fn kept_replicas_key(topic: TopicId, partition: Partition) -> String {
    format!("{}{partition}", kept_replicas_prefix(topic))
}

impl Catalog {
    /// The number of replicas that a cancelled move left a partition with, if that is not its topic's factor.
    pub fn kept_replicas(&self, topic: TopicId, partition: Partition) -> Option<u32> {
        self.get(&kept_replicas_key(topic, partition))?.parse().ok()
    }
}
