//! The state machine: what a command does to the state. Pure.

mod nodes;
mod partitions;
mod restore;
pub(super) mod snapshot;
mod tier;
mod topic_change;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, CatalogEdit, CatalogEntry};
use super::command::{Applied, Command, Rejected};
use super::view::{DeletedTopic, Key, NodeEntry, TopicEntry, View};
use pilgrimage_core::types::{
    BrokerId, CleanupPatch, LeaderEpoch, NodeId, Offset, Partition, PartitionRecord, TierPatch,
    Timestamp, TopicId, limits,
};

/// A row to write so that the database says what the state says. Rows are written in the order in
/// which they were made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    PutTopic(Arc<TopicEntry>),
    /// The topic's row, its positions and its partitions go; it is listed as deleted.
    DeleteTopic(Arc<DeletedTopic>),
    /// The list of nodes that still hold files of a deleted topic is another.
    PutDeleted(Arc<DeletedTopic>),
    ForgetDeleted(TopicId),
    PutPosition(Position),
    PutNode(Arc<NodeEntry>),
    RemoveNode(NodeId),
    PutPartition(Key, Arc<PartitionRecord>),
    Catalog(CatalogEntry),
}

/// Where a group stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) topic: TopicId,
    pub(super) broker: BrokerId,
    pub(super) group: Arc<str>,
    pub(super) partition: Partition,
    pub(super) offset: Offset,
    pub(super) at: Timestamp,
}

type Groups = BTreeMap<(BrokerId, Arc<str>), BTreeMap<Partition, (Offset, Timestamp)>>;

/// What a node carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Load {
    replicas: u64,
    leaders: u64,
}

/// Everything that commands change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct State {
    /// The part that is published.
    pub(super) view: View,
    /// The latest leader epoch of all partitions that are gone, and of those that a directory of before
    /// there were clusters had: the first node that registers gets them, and none of their epochs may
    /// go back.
    pub(super) past_epoch: LeaderEpoch,
    positions: BTreeMap<TopicId, Groups>,
    /// Number of entries in the innermost maps of `positions`.
    position_count: usize,
    /// Derived from the records: nodes that carry nothing are left out.
    load: BTreeMap<NodeId, Load>,
}

impl State {
    /// Applies one command: changes the state and appends to `changes` what must be written, or
    /// leaves everything as it was.
    pub(super) fn apply(
        &mut self,
        command: &Command,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        self.apply_with(command, Default::default(), changes)
    }

    /// As [`apply`](Self::apply). `extra` applies to the topic that the command creates or alters.
    pub(super) fn apply_with(
        &mut self,
        command: &Command,
        extra: (CleanupPatch, TierPatch),
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let applied = match command {
            Command::CreateTopic {
                name,
                id,
                settings,
                at,
            } => self.create_topic(name, *id, settings, extra, *at, changes),
            Command::AlterTopic { name, patch, at } => {
                self.alter_topic(name, patch, extra, *at, changes)
            }
            Command::DeleteTopic { name, id, at } => self.delete_topic(name, *id, *at, changes),
            Command::FinishDelete { id, node } => self.finish_delete(*id, *node, changes),
            Command::SetPosition {
                broker,
                group,
                topic_id,
                partition,
                offset,
                before,
                at,
            } => {
                let position = Position {
                    topic: *topic_id,
                    broker: broker.clone(),
                    group: group.as_str().into(),
                    partition: *partition,
                    offset: *offset,
                    at: *at,
                };
                self.set_position(position, *before, changes)
            }
            Command::RegisterProducer => Ok(Applied::ProducerRegistered {
                id: self.producer_id(),
            }),
            Command::RegisterNode(asked) => self.register_node(asked, changes),
            Command::ActivateNode { id, incarnation } => {
                self.activate_node(*id, *incarnation, changes)
            }
            Command::FenceNode {
                id,
                incarnation,
                heirs,
            } => self.fence_node(*id, *incarnation, heirs, changes),
            Command::FenceAll => Ok(self.fence_all(changes)),
            Command::DrainNode { id } => self.drain_node(*id, changes),
            Command::UndrainNode { id } => self.undrain_node(*id, changes),
            Command::ReplaceNode { id, by } => self.replace_node(*id, *by, changes),
            Command::RemoveNode { id } => self.remove_node(*id, changes),
            Command::AlterPartition {
                topic,
                partition,
                alter,
            } => self.alter_partition((*topic, *partition), alter, changes),
            Command::ResignReplica {
                topic,
                partition,
                node,
                incarnation,
                lossy,
            } => self.resign_replica((*topic, *partition), *node, *incarnation, *lossy, changes),
            Command::MoveLeader {
                topic,
                partition,
                to,
                partition_epoch,
            } => self.move_leader((*topic, *partition), *to, *partition_epoch, changes),
            Command::Reassign {
                topic,
                partition,
                replicas,
                pinned,
                partition_epoch,
            } => {
                let key = (*topic, *partition);
                self.reassign(key, replicas, *pinned, *partition_epoch, changes)
            }
            Command::CancelReassign {
                topic,
                partition,
                partition_epoch,
            } => self.cancel_reassign((*topic, *partition), *partition_epoch, changes),
            Command::ElectUnclean {
                topic,
                partition,
                leader,
                end,
                partition_epoch,
            } => {
                let key = (*topic, *partition);
                let elected = self.elect_unclean(key, *leader, *end, *partition_epoch, changes)?;
                self.set_back(key, end.1, changes);
                Ok(elected)
            }
        }?;
        self.view.applied += 1;
        Ok(applied)
    }

    /// Applies an edit of the catalog if the entry that it expects is unchanged, and says whether it did.
    pub(super) fn edit_catalog(&mut self, edit: &CatalogEdit, changes: &mut Vec<Change>) -> bool {
        let (key, expected) = &edit.expected;
        if self.view.catalog.0.get(key) != expected.as_ref() {
            return false;
        }
        let mut topics = edit
            .writes
            .iter()
            .filter_map(|(key, _)| Catalog::topic_of(key));
        if topics.any(|topic| self.view.topic_by_id(topic).is_none()) {
            return false;
        }
        for write in &edit.writes {
            self.put_entry(write.clone());
            changes.push(Change::Catalog(write.clone()));
        }
        self.view.applied += 1;
        true
    }

    fn delete_entries_under(&mut self, prefix: String, changes: &mut Vec<Change>) {
        let entries = self.view.catalog.under(prefix);
        let deleted: Vec<CatalogEntry> = entries.map(|(key, _)| (key.to_owned(), None)).collect();
        for entry in deleted {
            self.put_entry(entry.clone());
            changes.push(Change::Catalog(entry));
        }
    }

    pub(super) fn put_entry(&mut self, (key, value): CatalogEntry) {
        let entries = &mut Arc::make_mut(&mut self.view.catalog).0;
        match value {
            Some(value) => entries.insert(key, value),
            None => entries.remove(&key),
        };
    }

    /// The number that the command has which is being applied.
    fn number(&self) -> u64 {
        self.view.applied + 1
    }

    /// The positions of a group in a topic, by partition.
    pub(super) fn positions(
        &self,
        broker: &BrokerId,
        group: &str,
        topic: TopicId,
    ) -> Vec<(Partition, Offset)> {
        self.positions
            .get(&topic)
            .and_then(|groups| groups.get(&(broker.clone(), group.into())))
            .map(|partitions| {
                partitions
                    .iter()
                    .map(|(partition, (offset, _))| (*partition, *offset))
                    .collect()
            })
            .unwrap_or_default()
    }

    fn set_position(
        &mut self,
        position: Position,
        before: Option<Offset>,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let topic = self
            .view
            .topic_by_id(position.topic)
            .ok_or(Rejected::TopicNotFound)?;
        let partitions = topic.settings.partitions;
        if partitions <= position.partition.0 {
            return Err(Rejected::PartitionNotFound {
                partition: position.partition,
                partitions,
            });
        }
        let group = &position.group;
        if group.is_empty()
            || limits::GROUP_NAME_BYTES < group.len()
            || group.chars().any(char::is_control)
        {
            return Err(Rejected::InvalidGroup);
        }
        if i64::try_from(position.offset.0).is_err() {
            return Err(Rejected::InvalidOffset {
                offset: position.offset,
            });
        }
        let known = self
            .positions
            .get(&position.topic)
            .and_then(|groups| groups.get(&(position.broker.clone(), position.group.clone())))
            .and_then(|partitions| partitions.get(&position.partition));
        let at = known.map_or(Offset::ZERO, |(at, _)| *at);
        if before.is_some_and(|before| before != at) {
            return Ok(Applied::PositionMoved);
        }
        if known.is_none() && limits::POSITIONS_PER_NODE <= self.position_count {
            return Err(Rejected::LimitReached {
                what: "positions".into(),
                max: limits::POSITIONS_PER_NODE as u64,
            });
        }

        self.put_position(&position);
        changes.push(Change::PutPosition(position));
        Ok(Applied::PositionSet)
    }

    /// The partition ends there now.
    fn set_back(
        &mut self,
        (topic, partition): (TopicId, Partition),
        end: Offset,
        changes: &mut Vec<Change>,
    ) {
        let groups = self.positions.get(&topic).into_iter().flatten();
        let ahead = groups.filter_map(|((broker, group), partitions)| {
            let (_, at) = partitions.get(&partition).filter(|(at, _)| end < *at)?;
            Some(Position {
                topic,
                broker: broker.clone(),
                group: group.clone(),
                partition,
                offset: end,
                at: *at,
            })
        });
        for position in ahead.collect::<Vec<_>>() {
            self.put_position(&position);
            changes.push(Change::PutPosition(position));
        }
    }

    /// Remembers a position.
    pub(super) fn put_position(&mut self, position: &Position) {
        let groups = self.positions.entry(position.topic).or_default();
        let partitions = groups
            .entry((position.broker.clone(), position.group.clone()))
            .or_default();
        if partitions
            .insert(position.partition, (position.offset, position.at))
            .is_none()
        {
            self.position_count += 1;
        }
    }
}
