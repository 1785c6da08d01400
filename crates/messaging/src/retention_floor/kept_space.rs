//! Measures the disk space that the floor keeps on this node, and asks the other replicas whether they have room for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{RetentionFloor, Survey, key_of};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, Offset};
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Held, HeldTopic, Holder, Node, Topic, name_of};
use pilgrimage_node::partition::PartitionHandle;

/// A node that takes longer to respond does not count in this round.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns what a node keeps, if its topics must refuse writes for that. Nodes send it from cluster level 10.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindExcess;

ask!(FindExcess, "/space/excess", Bulk, Option<Held>);

/// Serves [`FindExcess`].
pub(crate) fn excess(node: &Node) -> Option<Held> {
    let held = node.space().held.load();
    held.binds_leaders().then(|| Held::clone(&held))
}

#[derive(Clone, Copy)]
enum Cleanup {
    Retention,
    Compaction,
}

/// What one replica keeps from one kind of cleanup.
struct Part<'a> {
    log: &'a PartitionHandle,
    cleanup: Cleanup,
    bytes: u64,
    holder: &'a Holder,
    others: &'a [(Offset, Holder)],
}

impl RetentionFloor {
    /// What each topic keeps for its consumers. The node's own topics are never refused, so they do not count.
    pub(super) async fn measure(
        &self,
        logs: &[(Arc<Topic>, PartitionHandle)],
        survey: &Survey,
    ) -> Vec<HeldTopic> {
        let mut held = Vec::new();
        for of_topic in logs.chunk_by(|one, next| Arc::ptr_eq(&one.0, &next.0)) {
            let (topic, mut parts) = (&of_topic[0].0, Vec::new());
            if topic.entry.name.is_internal() {
                continue;
            }
            for (_, log) in of_topic {
                parts.extend(self.part_of(topic, log, survey).await);
            }
            let Some(largest) = parts.iter().max_by_key(|it| it.bytes) else {
                continue;
            };
            let mut others = Vec::new();
            for (first, holder) in largest.others {
                // A consumer that keeps up has some unfinished records too.
                if self.kept(topic, largest.log, largest.cleanup, *first).await <= largest.bytes / 4
                {
                    break;
                }
                others.push(holder.clone());
            }
            held.push(HeldTopic {
                id: topic.entry.id,
                name: topic.entry.name.clone(),
                bytes: parts.iter().map(|it| it.bytes).sum(),
                holder: largest.holder.clone(),
                others,
            });
        }
        held
    }

    /// The larger of what a replica keeps from retention and from compaction. None if it keeps nothing.
    async fn part_of<'a>(
        &self,
        topic: &Topic,
        log: &'a PartitionHandle,
        survey: &'a Survey,
    ) -> Option<Part<'a>> {
        let mut largest = None::<Part<'a>>;
        for (cleanup, firsts) in [
            (Cleanup::Retention, &survey.retention),
            (Cleanup::Compaction, &survey.compaction),
        ] {
            let firsts = firsts.0.get(&key_of(log));
            let Some(((first, holder), others)) = firsts.and_then(|it| it.split_first()) else {
                continue;
            };
            let bytes = self.kept(topic, log, cleanup, *first).await;
            if largest.as_ref().map_or(0, |it| it.bytes) < bytes {
                largest = Some(Part {
                    log,
                    cleanup,
                    bytes,
                    holder,
                    others,
                });
            }
        }
        largest
    }

    /// The bytes that a consumer keeps which needs the records from `first` on.
    async fn kept(
        &self,
        topic: &Topic,
        log: &PartitionHandle,
        cleanup: Cleanup,
        first: Offset,
    ) -> u64 {
        match cleanup {
            _ if log.reader().high_watermark() <= first => 0,
            Cleanup::Retention => self.replicas.kept_from_retention(topic, log, first).await,
            Cleanup::Compaction if topic.cleanup.compacts() => {
                log.reader().uncompacted_bytes(first)
            }
            Cleanup::Compaction => 0,
        }
    }

    /// The other nodes with replicas of these topics that are over their limits. A follower cannot refuse a record, so
    /// one with less room than its leader would fill up.
    pub(super) async fn limits_elsewhere(&self, held: &[HeldTopic]) -> Vec<(String, Held)> {
        if !self.node.allows(Capability::UnfinishedWork) {
            return Vec::new();
        }
        let view = &self.node.view();
        let partitions = held.iter().flat_map(|it| view.partitions_of(it.id));
        let replicas = partitions.flat_map(|(_, it)| &it.replicas);
        let mut nodes = BTreeSet::from_iter(replicas.map(|it| it.node));
        nodes.remove(&self.node.id());
        let each = Vec::from_iter(nodes.into_iter().map(|node| async move {
            let response = self.node.peering().ask(node, &FindExcess, &[]);
            let held = timeout(tuning::deadline(PEER_TIMEOUT), response)
                .await
                .ok()?
                .ok()?
                .0?;
            Some((name_of(view, node), held))
        }));
        join_all(each).await.into_iter().flatten().collect()
    }
}
