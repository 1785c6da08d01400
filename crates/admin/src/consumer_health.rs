//! Feeds this node's health monitor, and gathers the reports of all nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Admin;
use pilgrimage_api::v1::ConsumerHealthList;
use pilgrimage_core::health::{ConsumerHealth, ConsumerKind, ConsumerWaits, Monitor, QueueMetrics};
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_node::node::rpc::ask;

/// The interval between samples, and the shortest one while reports are being requested.
const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Request: the node's health reports.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadHealth {
    kind: Option<ConsumerKind>,
    name: Option<GroupName>,
    only_problems: bool,
}

ask!(
    ReadHealth,
    "/node/consumer-health",
    Bulk,
    Vec<ConsumerHealth>
);

#[derive(Default)]
pub(super) struct Sampler {
    monitor: ArcSwap<Monitor>,
    requested: Arc<Notify>,
}

pub(crate) async fn run(weak: Weak<Admin>) {
    let Some((stop, requested)) = weak
        .upgrade()
        .map(|it| (it.node.tasks().stopping(), it.sampler.requested.clone()))
    else {
        return;
    };
    let sampling = async {
        let mut began = Instant::now();
        loop {
            sleep((20 * began.elapsed()).clamp(INTERVAL_MIN, INTERVAL)).await;
            let _ = timeout_at(began + tuning::interval(INTERVAL), requested.notified()).await;
            wait_while_held("health").await;
            began = Instant::now();
            let Some(admin) = weak.upgrade() else { return };
            let (mut samples, subscriptions) =
                tokio::join!(admin.consumers.samples(), admin.subscriptions.samples());
            samples.extend(subscriptions);
            let consumers = Vec::from_iter(samples.iter_mut().map(|it| &mut it.2));
            admin.consumers.add_withheld(consumers).await;
            samples.extend(admin.schedules.samples());
            samples.extend(admin.sources.samples().await);
            let (monitor, now) = (&admin.sampler.monitor, admin.node.clock().uptime());
            monitor.store(Arc::new(
                monitor.load().observe(samples, now.as_millis() as u64),
            ));
        }
    };
    stop.run_until_cancelled(Box::pin(sampling)).await;
}

impl Admin {
    /// The health of the groups, queues, subscriptions and schedules of this node.
    pub fn consumer_health_here(&self) -> Vec<ConsumerHealth> {
        let now = self.node.clock().uptime().as_millis() as u64;
        self.sampler.monitor.load().report(now).collect()
    }

    /// The ages of their locks, and how long transactions have blocked them.
    pub fn consumer_waits_here(&self) -> Vec<ConsumerWaits> {
        let now = self.node.clock().uptime().as_millis() as u64;
        self.sampler.monitor.load().waits(now).collect()
    }

    /// The reports and counters of those queues.
    pub fn queue_metrics_here(&self) -> Vec<(GroupName, QueueMetrics)> {
        let now = self.node.clock().uptime().as_millis() as u64;
        self.sampler.monitor.load().queues(now).collect()
    }

    pub(crate) fn serve_health(&self, request: &ReadHealth) -> Vec<ConsumerHealth> {
        self.sampler.requested.notify_one();
        let mut all = self.consumer_health_here();
        all.retain(|it| {
            request.kind.is_none_or(|kind| kind == it.kind)
                && request
                    .name
                    .as_ref()
                    .is_none_or(|name| name.as_str() == it.name)
                && !(request.only_problems && it.problems.is_empty())
        });
        all
    }

    /// The same of all live nodes.
    #[boxed]
    pub async fn consumer_health(
        &self,
        kind: Option<ConsumerKind>,
        name: Option<GroupName>,
        only_problems: bool,
    ) -> ConsumerHealthList {
        let (view, request) = (
            self.node.view(),
            &ReadHealth {
                kind,
                name,
                only_problems,
            },
        );
        let (mut requests, mut list) = (Vec::new(), ConsumerHealthList::default());
        for node in view.nodes() {
            let peer = node.id;
            if node.status.is_live() && peer != self.node.id() {
                requests.push(async move {
                    (
                        peer,
                        timeout(
                            tuning::deadline(PEER_TIMEOUT),
                            self.node.peering().ask(peer, request, &[]),
                        )
                        .await,
                    )
                });
            }
        }

        let mut all = self.serve_health(request);
        for (peer, response) in futures_util::future::join_all(requests).await {
            match response {
                Ok(Ok((reports, _))) => all.extend(reports),
                _ => list.missing.push(self.name_of(peer)),
            }
        }
        // Just after a coordinator has moved, two nodes report it, and all nodes report a source. The worst report counts.
        all.sort_by(|a, b| (a.kind, &a.name, a.state).cmp(&(b.kind, &b.name, b.state)));
        all.dedup_by(|a, b| (a.kind, &a.name) == (b.kind, &b.name));
        list.consumers = all;
        list
    }
}
