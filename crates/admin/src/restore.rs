//! Elects the newest replica of each partition after a backup was restored (PROTOCOL B2).

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};

use super::Admin;
use pilgrimage_core::replication::control;
use pilgrimage_core::replication::restore::awaits_election;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Offset, Partition, PartitionRecord, TopicId, UncleanElection};
use pilgrimage_engine::group::Offsets;
use pilgrimage_metadata::{Command, View};
use pilgrimage_node::coordinator;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CONCURRENT_PARTITIONS: usize = 64;
/// Attempts to reset the groups and queues that are ahead of the logs. Their own partitions may still lack replicas.
const RESET_ATTEMPTS: usize = 10;

type Awaiting = (TopicId, Partition, Arc<PartitionRecord>);

/// Holds the elections that are due. A node alone does so before it serves.
#[boxed]
pub(crate) async fn start(admin: &Arc<Admin>) {
    let view = admin.node.view();
    if awaiting(&view).is_empty() {
        return;
    }
    if view.nodes().len() == 1 {
        elect_all(admin).await;
    }
    let (tasks, weak) = (admin.node.tasks(), Arc::downgrade(admin));
    let running = tasks.stopping().run_until_cancelled_owned(run(weak));
    tasks.spawn("restore", async {
        running.await;
    });
}

async fn run(admin: Weak<Admin>) {
    while let Some(admin) = admin.upgrade()
        && !awaiting(&admin.node.view()).is_empty()
    {
        if admin.node.store().is_leader() {
            elect_all(&admin).await;
        }
        drop(admin);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn awaiting(view: &View) -> Vec<Awaiting> {
    let all = view.partitions().filter(|(.., it)| awaits_election(it));
    all.map(|(topic, partition, record)| (topic, partition, record.clone()))
        .collect()
}

/// Holds the elections that are due in the partitions of the coordinators, and returns the other awaiting partitions.
async fn elect_coordinators(admin: &Admin) -> Vec<Awaiting> {
    let view = admin.node.view();
    let holds_groups = |(topic, ..): &Awaiting| {
        let topic = view.topic_by_id(*topic);
        topic.is_some_and(|topic| topic.name.as_str() == coordinator::TOPIC)
    };
    let (groups, others): (Vec<_>, _) = awaiting(&view).into_iter().partition(holds_groups);
    elect(admin, choose_all(admin, groups).await).await;
    others
}

/// The partitions of the coordinators go first, since they are needed to reset groups and queues.
async fn elect_all(admin: &Admin) {
    let others = elect_coordinators(admin).await;
    let chosen = choose_all(admin, others).await;
    let mut ends = Offsets::new();
    for (topic, partition, end, _) in &chosen {
        ends.entry(*topic).or_default().insert(*partition, *end);
    }
    for _ in 0..RESET_ATTEMPTS {
        if ends.is_empty() || admin.consumers.set_back_all(&ends).await {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // The nodes that their partitions waited for may have started meanwhile.
        elect_coordinators(admin).await;
    }
    elect(admin, chosen).await;
}

/// A partition, the end of its newest replica, and the command that elects that replica.
type Chosen = (TopicId, Partition, Offset, Command);

async fn choose_all(admin: &Admin, partitions: Vec<Awaiting>) -> Vec<Chosen> {
    let each: Vec<_> = partitions.into_iter().map(|it| choose(admin, it)).collect();
    let each = stream::iter(each).buffer_unordered(CONCURRENT_PARTITIONS);
    each.collect::<Vec<_>>()
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// None until every replica that the partition waits for has reported its end.
async fn choose(admin: &Admin, (topic, partition, record): Awaiting) -> Option<Chosen> {
    let view = admin.node.view();
    let awaited = record.last_known_elr.iter().copied();
    let awaited: Vec<_> = awaited.filter(|id| !view.is_given_up(*id)).collect();
    let is_live = |id: &_| view.node(*id).is_some_and(|node| node.status.is_live());
    if awaited.is_empty() || !awaited.iter().all(is_live) {
        return None;
    }
    let extents = admin.replicas.extents(topic, partition, &record).await;
    let leader = control::unclean_candidate(&record, UncleanElection::Aggressive, &extents);
    let leader = leader.filter(|_| awaited.iter().all(|id| extents.contains_key(id)))?;
    let extent = extents.get(&leader)?;
    let command = Command::ElectUnclean {
        topic,
        partition,
        leader,
        end: (extent.last_epoch, extent.end),
        partition_epoch: record.partition_epoch,
    };
    Some((topic, partition, extent.end, command))
}

async fn elect(admin: &Admin, chosen: Vec<Chosen>) {
    let store = admin.node.store();
    let each: Vec<_> = chosen
        .into_iter()
        .map(|(.., command)| store.apply(command))
        .collect();
    // What fails is decided again in the next round.
    stream::iter(each)
        .buffer_unordered(CONCURRENT_PARTITIONS)
        .count()
        .await;
    admin.node.settle().await;
}
