//! Replaces the former self of a wiped node, which has returned under its name with a new disk
//! (PROTOCOL N8), and tells how far that is. Pure.

use std::collections::BTreeSet;

use crate::metadata::{Command, NodeEntry, NodeStatus, View};
use crate::types::{BrokerId, NodeId};

/// The fenced nodes that had the name `name` before node `id`.
pub(super) fn former_selves<'a>(
    view: &'a View,
    id: NodeId,
    name: &'a BrokerId,
) -> impl Iterator<Item = &'a NodeEntry> {
    let nodes = view.nodes().map(|node| &**node);
    nodes.filter(move |node| {
        node.name == *name && node.id != id && node.status == NodeStatus::Fenced
    })
}

/// Partitions of the fenced node `former` without an in-sync replica. Its disk may be their last one.
fn without_in_sync_replica(view: &View, former: NodeId) -> usize {
    let records = view.partitions().map(|(_, _, record)| record);
    records
        .filter(|record| record.replica(former).is_some() && record.isr.is_empty())
        .count()
}

/// The replacements that need no operator, because the other replicas have every record.
pub(super) fn replacements(view: &View) -> Vec<Command> {
    let active = view
        .nodes()
        .filter(|node| node.status == NodeStatus::Active);
    let commands = active.flat_map(|node| {
        former_selves(view, node.id, &node.name)
            .filter(|former| former.successor.is_none())
            .filter(|former| without_in_sync_replica(view, former.id) == 0)
            .map(|former| Command::ReplaceNode {
                id: former.id,
                by: Some(node.id),
            })
    });
    commands.collect()
}

/// Why node `id` cannot stand in for its former self yet; none if it can, or has none.
pub(super) fn catching_up(
    view: &View,
    voters: &BTreeSet<NodeId>,
    id: NodeId,
    name: &BrokerId,
) -> Option<String> {
    former_selves(view, id, name).find_map(|former| {
        let offline = without_in_sync_replica(view, former.id);
        let behind = view.partitions().filter(|(topic, _, record)| {
            record.replica(former.id).is_some()
                && !record.isr.contains(&id)
                && !view.has_lost(*topic, record)
        });
        let state = match behind.count() {
            _ if former.successor.is_none() && 0 < offline => format!(
                "is not refilled, because {offline} of its partitions have no in-sync replica. Start it with its old \
                 storage if that still exists; otherwise see `pilgrimage cluster status`"
            ),
            0 if voters.contains(&former.id) => {
                "is catching up: its former self is still a voter".to_owned()
            }
            0 => return None,
            behind => format!("is catching up: {behind} of its replicas are not in sync yet"),
        };
        Some(format!("the node has lost its storage and {state}"))
    })
}
