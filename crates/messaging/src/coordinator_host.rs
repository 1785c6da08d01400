//! Runs a coordinator for each local replica of `__groups`, with its background tasks.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::coordinators::Hosted;
use super::dead_letters::copier;
use super::transactions::{self, two_phase};
use crate::kafka_transactions::completion;
use crate::{Messaging, jobs};
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_node::coordinator::{self, DeletesBy};
use pilgrimage_node::node::Topic;

/// How long the owners of groups are left alone between two looks at what this node hosts.
const LOOK: Duration = Duration::from_secs(5);

/// Gives every partition of [`coordinator::TOPIC`] that this node hosts a coordinator.
pub(super) async fn run(messaging: Weak<Messaging>) {
    let Some((stop, mut settled)) = messaging
        .upgrade()
        .map(|messaging| (messaging.node.tasks().stopping(), messaging.node.settled()))
    else {
        return;
    };
    loop {
        settled.borrow_and_update();
        let Some(messaging) = messaging.upgrade() else {
            return;
        };
        if let Ok(name) = TopicName::try_from(coordinator::TOPIC)
            && let Some(topic) = messaging.node.find_topic(&name)
        {
            messaging.host_coordinators(&topic);
            messaging.coordinators.keep_majority(&topic).await;
        }
        drop(messaging);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = settled.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

impl Messaging {
    fn host_coordinators(&self, topic: &Topic) {
        let local = &self.node;
        let coordinators = &self.coordinators;
        let before = coordinators.hosted();
        let hosted = topic.hosted().map(|handle| {
            let partition = handle.name().partition;
            let known = before
                .get(&partition)
                .filter(|(known, _)| known.is_same(handle));
            let coordinator = known.map(|(_, coordinator)| coordinator.clone());
            let coordinator = coordinator.unwrap_or_else(|| {
                let views = local.store().view();
                let clock = local.clock().clone();
                let table = coordinators.table().clone();
                let tasks = local.tasks();
                let (time, shutdown) = (local.clock().clone(), self.shutdown.clone());
                // What a coordinator notes about ages during a shutdown would come after the final upload, and fail it.
                let deletes_by: DeletesBy = Arc::new(move || {
                    let cutoff = time.cutoff().filter(|_| !shutdown.has_begun());
                    Some(cutoff?.counted())
                });
                let (log, space) = (handle.clone(), local.space().clone());
                let coordinator =
                    coordinator::spawn(log, views, clock, deletes_by, table, space, tasks);
                let burying = copier::run(Arc::downgrade(&self.dead_letters), coordinator.clone());
                local.tasks().spawn("dead-letters", burying);
                let copying =
                    jobs::copier::run(Arc::downgrade(&self.jobs), coordinator.clone(), partition);
                tasks.spawn("job-results", copying);
                let finishing = transactions::completion::run(
                    Arc::downgrade(&self.transactions),
                    coordinator.clone(),
                );
                local.tasks().spawn("transactions", finishing);
                let settling =
                    two_phase::run(Arc::downgrade(&self.transactions), coordinator.clone());
                local.tasks().spawn("undecided", settling);
                let completing = completion::run(
                    Arc::downgrade(&self.kafka_transactions),
                    coordinator.clone(),
                );
                tasks.spawn("kafka-transactions", completing);
                coordinator
            });
            (partition, (handle.clone(), coordinator))
        });
        let hosted: Hosted = hosted.collect();
        let same = |partition: &Partition| {
            let (now, then) = (hosted.get(partition), before.get(partition));
            now.zip(then)
                .is_some_and(|(now, then)| now.1.is_same(&then.1))
        };
        if hosted.len() != before.len() || !hosted.keys().all(same) {
            coordinators.replace(hosted);
        }
    }
}
