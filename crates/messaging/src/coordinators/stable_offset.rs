//! The last stable offset: readers see a transaction whole or not at all (PROTOCOL X4, invariant 27).
//!
//! Each partition hides its part of a transaction until the coordinator's log says that all partitions
//! have theirs. From then on every reader sees it, because a leader asks the coordinator before it
//! reports that there is nothing to read. So a reader that has seen one record of a transaction finds
//! all others, in any order and through any node.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Coordinators, coordinator_request};
use pilgrimage_core::record::PartOf;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_node::coordinator::{self, TransactionAppend};
use pilgrimage_node::node::RouteError;
use pilgrimage_node::node::rpc::{NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;

/// A transaction is complete of which the partition has a part: readers may see it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Complete {
    pub(crate) key: PartitionKey,
    pub(crate) part: PartOf,
}

ask!(
    Complete,
    "/partition/complete",
    Control,
    Result<(), NotLeader>
);

/// The ids of all transactions of a coordinator whose records are not all there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Incomplete {}

coordinator_request!(
    Incomplete,
    "/transaction/incomplete",
    BTreeSet<u128>,
    |_asked, context| {
        let incomplete = context.unfinished();
        let incomplete = incomplete.filter(|(_, known)| !known.appends.is_empty());
        Ok(incomplete.map(|(_, known)| known.id).collect())
    },
    confirmed
);

/// How long a reader who comes to a part waits for the rest of its transaction.
const PATIENCE: Duration = Duration::from_millis(250);
/// How long it is waited between two questions.
const AGAIN: Duration = Duration::from_millis(5);
/// How often it is looked for parts that nobody reads: who waits for them hears nothing else.
const LOOK: Duration = Duration::from_millis(500);

/// Whether a transaction of this coordinator is complete: it is not among those that are not.
fn is_closed(part: &PartOf, coordinator: Partition, incomplete: &BTreeSet<u128>) -> bool {
    part.coordinator == coordinator && !incomplete.contains(&part.transaction)
}

impl Coordinators {
    /// The end of what readers see of this node's copy of a partition. A reader at `from` who would see
    /// nothing because of a part of a transaction waits a moment for the rest.
    ///
    /// # Errors
    /// [`RouteError::EndUnknown`] if nobody can tell whether the transaction is complete.
    pub(crate) async fn stable_end(
        &self,
        handle: &PartitionHandle,
        from: Offset,
    ) -> Result<Offset, RouteError> {
        let reader = handle.reader();
        let until = Instant::now() + PATIENCE;
        let mut asked = false;
        loop {
            let (end, committed) = (reader.last_stable_offset(), reader.high_watermark());
            // Nothing that a coordinator says here ends a Kafka transaction.
            if from < end
                || committed <= end
                || end < reader.end_before_open_parts()
                || (asked && until <= Instant::now())
            {
                return Ok(end);
            }
            if asked {
                tokio::time::sleep(AGAIN).await;
            }
            // What comes after the question is not judged by its answer.
            let open: BTreeSet<PartOf> = reader.open_parts().into_iter().collect();
            let coordinators = open.iter().map(|part| part.coordinator).collect();
            // The first part that is open is where the end is: what is behind it changes nothing.
            let mut answered = BTreeSet::new();
            self.complete(coordinators, |coordinator, incomplete| {
                handle.close_parts(|part| {
                    open.contains(part) && is_closed(part, coordinator, incomplete)
                });
                answered.insert(coordinator);
                let first = reader.open_parts().into_iter().next();
                from < reader.last_stable_offset()
                    || first.is_none_or(|part| answered.contains(&part.coordinator))
            })
            .await;
            let first = reader.open_parts().into_iter().next();
            if reader.last_stable_offset() <= from
                && first.is_some_and(|part| !answered.contains(&part.coordinator))
            {
                return Err(RouteError::EndUnknown {
                    partition: handle.name().clone(),
                });
            }
            asked = true;
        }
    }

    /// Asks the coordinators of these transactions which are complete, and tells `closes` of each answer as it
    /// comes: one that does not answer holds up nothing that others have decided. Ends when all have answered, or
    /// `closes` has enough.
    async fn complete(
        &self,
        coordinators: BTreeSet<Partition>,
        mut closes: impl FnMut(Partition, &BTreeSet<u128>) -> bool,
    ) {
        let name = TopicName::try_from(coordinator::TOPIC).ok();
        let Some(topic) = name.and_then(|name| self.node.find_topic(&name)) else {
            return;
        };
        let asked = coordinators.into_iter().map(|coordinator| {
            let asked = self.request_at(&topic, coordinator, Incomplete {});
            async move { (coordinator, asked.await) }
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        while let Some((coordinator, answer)) = asked.next().await {
            match answer {
                Ok(incomplete) if closes(coordinator, &incomplete) => return,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%coordinator, %error, "cannot determine whether transactions are complete");
                }
            }
        }
    }

    /// Shows the parts of complete transactions in all partitions of this node.
    async fn close_complete(&self) {
        let topics = self.node.topics();
        let hosted = topics.values().flat_map(|topic| topic.hosted());
        let holding = hosted.filter(|handle| handle.reader().has_open_parts());
        let holding: Vec<_> = holding.collect();
        let open = holding
            .iter()
            .flat_map(|handle| handle.reader().open_parts());
        let open: BTreeSet<PartOf> = open.collect();
        if open.is_empty() {
            return;
        }
        let coordinators = open.iter().map(|part| part.coordinator).collect();
        self.complete(coordinators, |coordinator, incomplete| {
            for handle in &holding {
                let is_closed =
                    |part: &PartOf| open.contains(part) && is_closed(part, coordinator, incomplete);
                handle.close_parts(is_closed);
            }
            false
        })
        .await;
    }

    /// Tells the leaders of the partitions that have a part of it that a transaction is complete, so
    /// that who waits there need not wait for the next look.
    pub fn tell_complete(self: &Arc<Self>, complete: PartOf, appends: &[TransactionAppend]) {
        let partitions = appends
            .iter()
            .map(|append| (append.topic, append.partition));
        let partitions: Vec<_> = partitions.collect();
        let coordinators = Arc::downgrade(self);
        self.node.tasks().spawn("complete", async move {
            let Some(coordinators) = coordinators.upgrade() else {
                return;
            };
            let told = partitions.into_iter().map(|(topic, partition)| {
                let coordinators = &coordinators;
                async move {
                    let topic = coordinators.node.topic_by_id(topic)?;
                    let ask = |key| Complete {
                        key,
                        part: complete,
                    };
                    let here = |handle: PartitionHandle| async move {
                        handle.close_parts(|part| *part == complete);
                        Ok(((), Bytes::new()))
                    };
                    let told = coordinators
                        .node
                        .at_leader(&topic, partition, ask, &[], here);
                    told.await.ok()
                }
            });
            join_all(told).await;
        });
    }

    /// Serves [`Complete`].
    pub(crate) async fn serve_complete(&self, request: Complete) -> Result<(), NotLeader> {
        let (_, handle) = self.node.led_partition(request.key)?;
        handle.close_parts(|part| *part == request.part);
        Ok(())
    }
}

/// Does so again and again.
pub(crate) async fn run(coordinators: Weak<Coordinators>) {
    loop {
        let Some(coordinators) = coordinators.upgrade() else {
            return;
        };
        let stop = coordinators.node.tasks().stopping();
        coordinators.close_complete().await;
        drop(coordinators);
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}
