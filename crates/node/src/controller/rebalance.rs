//! Moves replicas and leaderships to where placement wants them, a few at a time.

use std::collections::{BTreeMap, BTreeSet};

use super::failure_detector::Millis;
use super::wiped;
use pilgrimage_core::placement::{self, Node, Placed, Role};
use pilgrimage_core::types::{NodeId, Partition, TopicId};
use pilgrimage_metadata::{Command, NodeStatus, Successor, View};

/// Partitions whose replicas are moved at once, over the whole cluster: what is copied competes
/// with what producers send.
const MOVES: usize = 8;
/// How long they count, and how many there are at most with those that take longer.
const LONG: Millis = 10 * 60_000;
const MOVES_MAX: usize = 8 * MOVES;
/// Leaderships moved at a time.
const TRANSFERS: usize = 32;
/// How often placement is looked at.
const LOOK: Millis = 1_000;
/// How long a returning node follows before it gets leaderships back.
const SETTLE: Millis = 3_000;

/// When placement was looked at, and when the set of nodes last changed.
#[derive(Debug, Default)]
pub(super) struct Balance {
    looked: Option<Millis>,
    live: Vec<(pilgrimage_core::types::NodeId, NodeStatus)>,
    changed: Millis,
    /// Since when copies of a partition are being made.
    moving: BTreeMap<Key, Millis>,
}

impl Balance {
    /// Whether placement is looked at just now, and the nodes are the same for so long that whoever came is
    /// likely to stay.
    pub(super) fn is_settled(&self, now: Millis) -> bool {
        self.looked == Some(now) && SETTLE <= now.saturating_sub(self.changed)
    }

    /// What should be done next; nothing if it was looked a moment ago. Nodes that are `full` get no copies.
    /// `is_calm`: no node reports trouble, so any in-sync replica may be asked to lead.
    pub(super) fn plan(
        &mut self,
        view: &View,
        full: &BTreeSet<NodeId>,
        is_calm: bool,
        now: Millis,
    ) -> Vec<Command> {
        let due = |looked: Millis| LOOK <= now.saturating_sub(looked);
        if !self.looked.is_none_or(due) {
            return Vec::new();
        }
        self.looked = Some(now);
        let live: Vec<_> = view.nodes().map(|node| (node.id, node.status)).collect();
        if self.live != live {
            self.live = live;
            self.changed = now;
        }
        let nodes: Vec<Node> = view
            .nodes()
            .map(|node| Node {
                id: node.id,
                rack: Some(node.place().to_owned()),
                role: match node.status {
                    NodeStatus::Active if node.draining => Role::Leaving,
                    NodeStatus::Active if full.contains(&node.id) => Role::Full,
                    NodeStatus::Active => Role::Open,
                    NodeStatus::Draining => Role::Leaving,
                    NodeStatus::Registered | NodeStatus::Fenced if node.draining => Role::Leaving,
                    NodeStatus::Registered | NodeStatus::Fenced => Role::Away,
                },
            })
            .collect();
        if nodes.len() < 2 {
            return Vec::new();
        }
        // First, or placement would fill a wiped node with the replicas of other nodes.
        let replaced = wiped::replacements(view);
        if !replaced.is_empty() {
            return replaced;
        }
        let mut commands = self.moves(view, &nodes, now);
        // A node that has just come back first catches up; leadership follows it gradually.
        if self.is_settled(now) {
            let is_done = commands.is_empty() && self.moving.is_empty();
            let mut transfers = transfers(view, &nodes, is_calm && is_done);
            if !commands.is_empty() {
                // A new node starts to lead while its other replicas are still being moved.
                let leaders = view.partitions().filter_map(|(_, _, record)| record.leader);
                let leaders: BTreeSet<NodeId> = leaders.collect();
                transfers.retain(
                    |command| matches!(command, Command::MoveLeader { to, .. } if !leaders.contains(to)),
                );
            }
            commands.extend(transfers);
        }
        commands
    }
}

type Key = (TopicId, Partition);

impl Balance {
    fn moves(&mut self, view: &View, nodes: &[Node], now: Millis) -> Vec<Command> {
        let before = std::mem::take(&mut self.moving);
        let mut placed: Vec<Placed<'_, Key>> = Vec::new();
        for (topic, partition, record) in view.partitions() {
            let Some(entry) = view.topic_by_id(topic) else {
                continue;
            };
            // Only copies that are being made take disks and wires: what nobody leads, goes to a node that is
            // away, or waits for another copy to come back holds up nothing else.
            let is_copied = |id: &NodeId| {
                let live = view.node(*id).is_some_and(|node| node.status.is_live());
                live && !record.isr.contains(id)
            };
            if record.leader.is_some() && record.adding.iter().any(is_copied) {
                let key = (topic, partition);
                let since = before.get(&key).copied().unwrap_or(now);
                self.moving.insert(key, since);
            }
            let kept = view.catalog.kept_replicas(topic, partition);
            let replication_factor = kept.unwrap_or(entry.settings.replication_factor);
            placed.push(Placed {
                key: (topic, partition),
                record,
                replication_factor,
                min_insync: entry.settings.min_insync_replicas.min(replication_factor),
            });
        }
        // One that is refused again and again must not keep the others from being planned.
        let mut commands = unstick(view, &placed);
        // Nor may copies that never get on, because something of them cannot be read: what takes long makes room
        // for others, up to a bound.
        let recent = |since: &&Millis| now.saturating_sub(**since) < LONG;
        let recent = self.moving.values().filter(recent).count();
        let limit = MOVES
            .saturating_sub(recent)
            .min(MOVES_MAX.saturating_sub(self.moving.len()));
        let replaced = replacements(view, nodes, &placed, limit);
        if !replaced.is_empty() {
            commands.extend(replaced);
            return commands;
        }
        let moves = placement::rebalance_topics(nodes, &placed, limit, |a, b| a.0 == b.0);
        commands.extend(moves.into_iter().filter_map(|planned| {
            let (topic, partition) = planned.key;
            Some(Command::Reassign {
                topic,
                partition,
                replicas: planned.replicas,
                pinned: false,
                partition_epoch: view.partition(topic, partition)?.partition_epoch,
            })
        }));
        commands
    }
}

/// Moves that cannot end, because a copy that is to stay will never be in sync: its node is to leave,
/// and is gone or was told so before the copy was made. It goes as well, and one that was to go stays
/// in its place.
fn unstick(view: &View, placed: &[Placed<'_, Key>]) -> Vec<Command> {
    let commands = placed.iter().filter_map(|placed| {
        let record = placed.record;
        if record.adding.is_empty() && record.removing.is_empty() {
            return None;
        }
        let gone = |id: NodeId| {
            view.node(id).is_none_or(|node| {
                let in_sync = node.status.is_live() && record.isr.contains(&id);
                node.draining && !in_sync
            })
        };
        let nodes = record.replicas.iter().map(|replica| replica.node);
        let (staying, going): (Vec<_>, Vec<_>) =
            nodes.partition(|id| !record.removing.contains(id));
        let mut replicas: Vec<NodeId> = staying.iter().copied().filter(|id| !gone(*id)).collect();
        let lost = staying.len() - replicas.len();
        if lost == 0 {
            return None;
        }
        replicas.extend(going.into_iter().filter(|id| !gone(*id)).take(lost));
        // Too few are left of it: others take their place, or it would never end.
        let short = (placed.min_insync.max(1) as usize).saturating_sub(replicas.len());
        let at_work = view
            .nodes()
            .filter(|node| node.status == NodeStatus::Active && !node.draining)
            .map(|node| node.id)
            .filter(|id| !replicas.contains(id));
        let others: Vec<NodeId> = at_work.take(short).collect();
        replicas.extend(others);
        let (topic, partition) = placed.key;
        let enough = placed.min_insync.max(1) as usize <= replicas.len();
        enough.then_some(Command::Reassign {
            topic,
            partition,
            replicas,
            pinned: record.pinned,
            partition_epoch: record.partition_epoch,
        })
    });
    commands.collect()
}

/// What a node has that is replaced goes to its successor (N8), as far as that is at work, has room and has
/// no copy yet. The rest is left to placement.
fn replacements(
    view: &View,
    nodes: &[Node],
    placed: &[Placed<'_, Key>],
    limit: usize,
) -> Vec<Command> {
    let heirs: BTreeMap<NodeId, NodeId> = view
        .nodes()
        .filter_map(|node| match node.successor? {
            Successor::Node(heir) => Some((node.id, heir)),
            Successor::Any => None,
        })
        .filter(|(_, heir)| {
            let is_open = |node: &Node| node.id == *heir && node.role == Role::Open;
            nodes.iter().any(is_open)
        })
        .collect();
    if heirs.is_empty() {
        return Vec::new();
    }
    let commands = placed.iter().filter_map(|placed| {
        let record = placed.record;
        if !record.adding.is_empty() || !record.removing.is_empty() {
            return None;
        }
        let mut replicas: Vec<NodeId> = record.replicas.iter().map(|r| r.node).collect();
        let (at, heir) = replicas
            .iter()
            .enumerate()
            .find_map(|(at, node)| Some((at, *heirs.get(node)?)))?;
        if replicas.contains(&heir) {
            return None;
        }
        replicas[at] = heir;
        let (topic, partition) = placed.key;
        Some(Command::Reassign {
            topic,
            partition,
            replicas,
            pinned: false,
            partition_epoch: record.partition_epoch,
        })
    });
    commands.take(limit).collect()
}

/// Evens out the nodes' totals, and then, if `by_topic`, each topic.
fn transfers(view: &View, nodes: &[Node], by_topic: bool) -> Vec<Command> {
    let records: Vec<_> = view
        .partitions()
        .map(|(topic, partition, record)| ((topic, partition), &**record))
        .collect();
    let mut transfers = placement::leaders(nodes, &records, TRANSFERS);
    if transfers.is_empty() && by_topic {
        transfers = placement::topic_leaders(nodes, &records, TRANSFERS);
    }
    let commands = transfers.into_iter().filter_map(|transfer| {
        let (topic, partition) = transfer.key;
        Some(Command::MoveLeader {
            topic,
            partition,
            to: transfer.to,
            partition_epoch: view.partition(topic, partition)?.partition_epoch,
        })
    });
    commands.collect()
}
