//! Ends transactions that are open in a partition or group, and that their coordinator is done with. A restore, an unclean
//! election or a very late request can leave one.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};

use super::KafkaTransactions;
use super::requests::{DecideOrphan, EndOffsets};
use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::transaction::OpenTransaction;
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::group::pending_transactions;
use pilgrimage_node::coordinator::SubjectState;
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::replica::{DamageState, open_range};
use pilgrimage_storage::ReadError;

/// A transaction is checked once it was open at two looks in a row.
const INTERVAL: Duration = Duration::from_secs(5);
const CONCURRENT_CHECKS: usize = 16;

/// Where on this node a transaction is open.
enum Holder {
    Replica(PartitionHandle, OpenTransaction),
    Group(GroupName),
}

type Holders = std::collections::BTreeMap<TransactionKey, Vec<Holder>>;

pub(crate) async fn run(transactions: Weak<KafkaTransactions>) {
    let Some(stop) = transactions.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let checks = async {
        let mut seen = BTreeSet::new();
        loop {
            tokio::time::sleep(tuning::interval(INTERVAL)).await;
            wait_while_held("orphans").await;
            let Some(this) = transactions.upgrade() else {
                return;
            };
            let mut open = this.holders().await;
            let before = std::mem::replace(&mut seen, open.keys().copied().collect());
            open.retain(|key, _| before.contains(key));
            let check = |(key, holders)| this.end_if_orphan(key, holders).map(drop);
            stream::iter(open)
                .for_each_concurrent(CONCURRENT_CHECKS, check)
                .await;
        }
    };
    stop.run_until_cancelled(checks).await;
}

impl KafkaTransactions {
    async fn holders(&self) -> Holders {
        let mut all = Holders::new();
        for place in self
            .node
            .topics()
            .values()
            .flat_map(|topic| &topic.partitions)
        {
            // A replica that is catching up has yet to copy the markers.
            let Some(replica) = place
                .hosted
                .as_ref()
                .filter(|_| place.record.isr.contains(&self.node.id()))
            else {
                continue;
            };
            replica.reader().open_transactions(|open| {
                for open in open.all() {
                    all.entry(open.key)
                        .or_default()
                        .push(Holder::Replica(replica.clone(), *open));
                }
            });
        }
        for (_, coordinator) in self.coordinators.hosted().values() {
            if coordinator.chores().now_or_never().is_none() {
                continue;
            }
            let pending = coordinator.ask(|context| {
                let mut pending = Vec::new();
                for (name, held) in context.groups() {
                    if let SubjectState::Group(group) = held {
                        pending.extend(pending_transactions(group).map(|key| (key, name.clone())));
                    }
                }
                pending
            });
            for (key, group) in pending.await.unwrap_or_default() {
                all.entry(key).or_default().push(Holder::Group(group));
            }
        }
        all
    }

    /// Whatever fails is tried again at the next look.
    async fn end_if_orphan(&self, key: TransactionKey, holders: Vec<Holder>) -> Option<()> {
        let (topic, partition) = self.locate(key.id).await.ok()?;
        let decision = self
            .coordinators
            .request_at(&topic, partition, DecideOrphan(key))
            .await
            .ok()??;
        for holder in holders {
            match holder {
                Holder::Replica(replica, open) => {
                    self.end_in_replica(&replica, open, decision).await
                }
                // Later transactions may have moved these offsets since.
                Holder::Group(group) => {
                    let end = EndOffsets {
                        group: group.clone(),
                        key,
                        decision: Decision::Abort,
                    };
                    self.coordinators.request(&group, end).await.ok()
                }
            };
        }
        Some(())
    }

    async fn end_in_replica(
        &self,
        replica: &PartitionHandle,
        open: OpenTransaction,
        decision: Decision,
    ) -> Option<()> {
        let (log, partition) = (replica.reader().clone(), replica.name());
        let is_lost = |offset| {
            open_range(&self.replicas.damaged(), partition, offset)
                .is_some_and(|it| it.state == DamageState::Lost)
        };
        let look = move || {
            (
                log.close_if_marked(open.key, open.first),
                log.indexed_decision(open),
            )
        };
        let (closed, indexed) = tokio::task::spawn_blocking(look).await.ok()?;
        let may_be_lost = match closed {
            Ok(true) => {
                replica.wake_readers();
                return Some(());
            }
            Ok(false) => replica.may_lack_marker(open.first).await.ok()?,
            Err(ReadError::Corrupt { offset }) if is_lost(offset) => true,
            // A repair may bring the marker back.
            Err(error) => {
                self.replicas.read_failed(replica, open.first, &error);
                return None;
            }
        };
        let decision = match indexed {
            // The coordinator also says abort for a commit that it has forgotten.
            None if may_be_lost && decision == Decision::Abort => {
                tracing::error!(%partition, offset = %open.first, "the marker of a Kafka transaction is lost; its records are reported as corrupt");
                replica.reader().close_as_unknown(open.key);
                replica.wake_readers();
                return Some(());
            }
            indexed => indexed.unwrap_or(decision),
        };
        tracing::warn!(%partition, offset = %open.first, ?decision, "ending a Kafka transaction that has no marker");
        self.append_marker(
            (replica.reader().topic_id(), partition.partition),
            open.key,
            decision,
        )
        .await
        .ok()
    }
}
