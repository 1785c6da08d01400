//! Runs log maintenance: deletes what is too old or too large, once every queue has finished it
//! (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::node::{KnowsCatalog, Node};
use pilgrimage_core::types::{Compression, Offset, Partition, TopicId};

/// From where on queues need the records of partitions.
pub type Needed = BTreeMap<(TopicId, Partition), Offset>;

/// None until all coordinators have said so once: so long everything stays.
pub(crate) type Known = Option<Arc<Needed>>;

/// How long a node may take to show its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether all other nodes are known to read rewritten batches. Those that know the catalog do.
async fn all_are_upgraded(local: &Node) -> bool {
    if !local.store().catalog().is_empty() {
        return true;
    }
    let view = local.view();
    let others = view
        .nodes()
        .filter(|node| node.id != local.id() && !node.written_off);
    let others: Vec<_> = others.map(|node| node.id).collect();
    for node in others {
        let request = KnowsCatalog {};
        let response = local.peering().ask(node, &request, &[]);
        if !matches!(
            tokio::time::timeout(VERSION_TIMEOUT, response).await,
            Ok(Ok(_))
        ) {
            return false;
        }
    }
    true
}

/// Looks after all logs, again and again.
pub(super) async fn run(local: Arc<Node>, needed: watch::Receiver<Known>) {
    let stop = local.tasks().stopping();
    let mut every = tokio::time::interval(local.options().maintenance);
    let mut is_upgraded = false;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        if !is_upgraded {
            let recompresses = local.topics().values().any(|topic| {
                let settings = &topic.entry.settings;
                settings.compression == Compression::Zstd && topic.hosted().next().is_some()
            });
            is_upgraded = recompresses && all_are_upgraded(&local).await;
        }
        let needed = needed.borrow().clone();
        let now = local.cluster_time().deletes_by();
        for topic in local.topics().values() {
            for partition in topic.hosted().filter(|p| p.reader().stats().bytes != 0) {
                let keep = needed.as_ref().map_or(Offset::ZERO, |needed| {
                    let key = (topic.entry.id, partition.name().partition);
                    needed.get(&key).copied().unwrap_or(Offset(u64::MAX))
                });
                partition.reader().set_has_older_peers(!is_upgraded);
                partition.maintain(now, keep);
            }
        }
    }
}
