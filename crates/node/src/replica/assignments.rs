//! Sends each local replica its role and options when the metadata changes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use super::log_dirs::{log_options, shortened};
use super::replication_stream::Following;
use crate::node::rpc::PartitionKey;
use crate::node::{Topic, TopicMap};
use crate::partition::{Assignment, PartitionHandle};
use pilgrimage_core::replication::{PartitionView, Standing};
use pilgrimage_core::types::{
    Incarnation, NodeId, Partition, PartitionRecord, Timestamp, TopicName,
};
use pilgrimage_metadata::{NodeEntry, NodeStatus, TopicEntry, View};

/// What the partition tasks were last sent.
pub(super) struct Assignments {
    node: NodeId,
    incarnation: Incarnation,
    nodes: BTreeMap<NodeId, Standing>,
    /// The nodes that are held out for being slow.
    held: Arc<BTreeSet<NodeId>>,
    spared_until: Option<Timestamp>,
    sent: BTreeMap<PartitionKey, Sent>,
    following: watch::Sender<Following>,
}

struct Sent {
    record: Arc<PartitionRecord>,
    entry: Arc<TopicEntry>,
    spared_until: Option<Timestamp>,
}

/// A partition, and its leader and local replica if this node follows it.
type Followed = (PartitionKey, Option<(NodeId, PartitionHandle)>);

impl Assignments {
    pub(super) fn new(node: NodeId, following: watch::Sender<Following>) -> Self {
        Self {
            node,
            incarnation: Incarnation::default(),
            nodes: BTreeMap::new(),
            held: Arc::default(),
            spared_until: None,
            sent: BTreeMap::new(),
            following,
        }
    }

    /// Updates the replicas of the `changed` topics, or all replicas if the state of a node has changed.
    /// `left` lists the partitions that this node no longer hosts.
    pub(super) fn update(
        &mut self,
        view: &View,
        incarnation: Incarnation,
        topics: &TopicMap,
        changed: &BTreeSet<TopicName>,
        left: &[PartitionKey],
    ) {
        let mut followed = Vec::new();
        for key in left {
            self.sent.remove(key);
            followed.push((*key, None));
        }
        let (nodes, held) = (standings(view), Arc::new(view.catalog.holds().nodes()));
        let spared_until = view.catalog.spared_segments_until();
        let affects_all = incarnation != self.incarnation
            || nodes != self.nodes
            || held != self.held
            || spared_until != self.spared_until;
        self.spared_until = spared_until;
        (self.incarnation, self.nodes, self.held) = (incarnation, nodes, held);
        let affected: Vec<&Arc<Topic>> = match affects_all {
            // N2: no replica leads or follows before the cluster knows this process.
            _ if incarnation == Incarnation::default() => Vec::new(),
            true => topics.values().collect(),
            false => changed.iter().filter_map(|name| topics.get(name)).collect(),
        };
        for topic in affected {
            self.assign(view, topic, affects_all, &mut followed);
        }
        self.following
            .send_if_modified(|following| update_following(following, followed));
    }

    /// Sends a topic's replicas what is new, or their assignment in any case with `force`.
    fn assign(&mut self, view: &View, topic: &Topic, force: bool, followed: &mut Vec<Followed>) {
        let entry = &topic.entry;
        // Who changes a topic after the upgrade asks for its limit as it is now.
        let spared_until = self.spared_until.filter(|it| entry.changed_at <= *it);
        for (partition, place) in (0..).map(Partition).zip(&topic.partitions) {
            let (Some(handle), record) = (&place.hosted, &place.record) else {
                continue;
            };
            let key = PartitionKey {
                topic: entry.id,
                partition,
            };
            let sent = Sent {
                record: record.clone(),
                entry: entry.clone(),
                spared_until,
            };
            let before = self.sent.insert(key, sent);
            let before = before
                .as_ref()
                .filter(|old| Arc::ptr_eq(&old.entry, entry) && old.spared_until == spared_until);
            if !force && before.is_some_and(|old| Arc::ptr_eq(&old.record, record)) {
                continue;
            }
            if before.is_none_or(|old| old.record.replicas.len() != record.replicas.len()) {
                let mut options = log_options(&entry.settings, record);
                let local_ms = view.catalog.tier_of(entry.id).local_retention_ms;
                options.segment_ms = shortened(options.segment_ms, local_ms);
                handle.set_options_sparing(options, spared_until);
            }
            let peers = record.replicas.iter().filter_map(|replica| {
                let standing = self.nodes.get(&replica.node)?;
                Some((replica.node, *standing))
            });
            if force || !self.held.is_empty() {
                handle.hold_out(self.held.clone());
            }
            handle.learn_start(&view.catalog);
            handle.assume(Assignment {
                node: self.node,
                incarnation: self.incarnation,
                view: PartitionView {
                    record: PartitionRecord::clone(record),
                    min_insync: record.min_insync(entry.settings.min_insync_replicas),
                    durability: entry.settings.durability,
                    peers: peers.collect(),
                },
            });
            let leader = record.leader.filter(|leader| *leader != self.node);
            followed.push((key, leader.map(|leader| (leader, handle.clone()))));
        }
    }
}

/// Lists each of these partitions under its leader only. Returns whether the replication streams are affected.
fn update_following(following: &mut Following, followed: Vec<Followed>) -> bool {
    let mut modified = false;
    for (key, source) in followed {
        for partitions in following.values_mut() {
            modified |= partitions.remove(&key).is_some();
        }
        if let Some((leader, handle)) = source {
            following.entry(leader).or_default().insert(key, handle);
            modified = true;
        }
    }
    following.retain(|_, partitions| !partitions.is_empty());
    modified
}

/// What the metadata says of every node, as leaders need it.
fn standings(view: &View) -> BTreeMap<NodeId, Standing> {
    let standing = |node: &Arc<NodeEntry>| Standing {
        incarnation: node.incarnation,
        unfenced: node.status.is_live(),
        may_begin: node.status == NodeStatus::Active,
    };
    view.nodes().map(|node| (node.id, standing(node))).collect()
}
