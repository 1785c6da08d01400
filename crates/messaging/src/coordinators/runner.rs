//! Which node runs the work that is tracked in a hidden group or queue.

use std::sync::Arc;

use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::types::{GroupName, NodeId, Partition, TopicName};
use pilgrimage_metadata::{NodeEntry, View};
use pilgrimage_node::coordinator;

/// The node that coordinates the group or queue. An embedded broker runs no such work, and leaves its share to the
/// first live server.
pub fn runner_of(view: &View, group: &GroupName) -> Option<NodeId> {
    let groups = view.topic(&TopicName::try_from(coordinator::TOPIC).ok()?)?;
    let partition = partition_for_key(group.as_str().as_bytes(), groups.settings.partitions);
    let leader = view.partition(groups.id, Partition(partition))?.leader?;
    let is_server = |node: &&Arc<NodeEntry>| !node.http.is_empty() && node.status.is_live();
    let runner = view.node(leader).filter(is_server);
    Some(runner.or_else(|| view.nodes().find(is_server))?.id)
}
