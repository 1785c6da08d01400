//! The replication factor of topics that leave it to the cluster: one replica per node, up to
//! [`COPIES`].

use std::sync::Arc;

use pilgrimage_core::types::{COPIES, Timestamp, TopicPatch, TopicSettings, majority_above_two};
use pilgrimage_metadata::{Command, NodeEntry, NodeStatus, View};

/// Topics that are changed at a time.
const AT_ONCE: usize = 32;

/// A broker inside another node's process dies with it.
fn is_node(node: &Arc<NodeEntry>) -> bool {
    !node.http.is_empty()
}

fn stays(node: &Arc<NodeEntry>) -> bool {
    is_node(node) && !node.draining && node.successor.is_none()
}

fn copies_on(nodes: usize) -> u32 {
    COPIES.min(nodes as u32).max(1)
}

/// Lets a topic that is made now have as many copies as there are nodes. Those that are away for a while count:
/// they get theirs when they are back.
pub fn spread(settings: &mut TopicSettings, view: &View, keeps_min_insync: bool) {
    let copies = copies_on(view.nodes().filter(|node| stays(node)).count());
    // Who has chosen how many must be in sync has an opinion on how many there are.
    settings.auto_replication = !keeps_min_insync;
    if settings.replication_factor < copies {
        settings.replication_factor = copies;
        if !keeps_min_insync {
            settings.min_insync_replicas =
                majority_above_two(copies).max(settings.min_insync_replicas);
        }
    }
}

/// What is to be changed where the cluster has grown, or has shrunk for good: a node that is away, or gives its
/// copies away, may come back.
pub(super) fn adapt(view: &View, at: Timestamp) -> Vec<Command> {
    let at_work = |node: &&Arc<NodeEntry>| stays(node) && node.status == NodeStatus::Active;
    let most = copies_on(view.nodes().filter(|node| is_node(node)).count());
    let least = copies_on(view.nodes().filter(at_work).count());
    let topics = view.topics().filter_map(|topic| {
        let copies = topic.settings.replication_factor;
        let wanted = copies.clamp(least, most.max(least));
        (topic.settings.auto_replication && wanted != copies).then(|| Command::AlterTopic {
            name: topic.name.clone(),
            patch: TopicPatch {
                replication_factor: Some(wanted),
                auto_replication: Some(true),
                ..TopicPatch::default()
            },
            at,
        })
    });
    topics.take(AT_ONCE).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_one_copy_for_each_node_up_to_three() {
        assert_eq!([0, 1, 2, 3, 9].map(copies_on), [1, 1, 2, 3, 3]);
    }
}
