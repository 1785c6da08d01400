//! Connects subscriptions to the router, which applies their filters before their queues see a record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::{Definition, Endpoint, Subscriptions};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, NodeId};
use pilgrimage_messaging::queues::feed::Feed;
use pilgrimage_messaging::queues::routing::{Excluded, Route, Subscriber};
use pilgrimage_node::node::rpc::ask;

const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a paused subscription finishes the records that its filter excludes.
const PAUSED_SKIP_MS: usize = 30_000;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns what the filters of these queues' subscriptions exclude.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindExcluded(Vec<GroupName>);

ask!(FindExcluded, "/subscription/excluded", Bulk, Excluded);

impl Subscriptions {
    /// The consumer of the subscription's queue.
    pub(crate) fn feed_of(&self, endpoint: &Endpoint) -> Feed {
        let (of, queues) = (&endpoint.definition, self.queues.clone());
        let limits_keys = of.settings.key_ordered || of.settings.fairness.key_concurrency.is_some();
        let feed = Feed::new(
            queues,
            of.queue.clone(),
            of.settings.topics.len(),
            limits_keys,
        );
        feed.with_route(self.route_of(of, endpoint))
    }

    /// Keeps applying the filter of a paused subscription, so that retention does not wait for the records that it
    /// excludes. It returns only if there is no filter to apply.
    pub(crate) async fn skip_while_paused(self: &Arc<Self>, of: &Arc<Definition>) {
        let endpoint = Endpoint::new(self, of).ok();
        let Some(mut route) = endpoint.and_then(|it| self.route_of(of, &it)) else {
            return;
        };
        let interval = tuning::chosen("paused_skip_ms", PAUSED_SKIP_MS);
        // The first request goes at once. Until the queue has had one, its scans keep excluded records too (PROTOCOL Q20).
        loop {
            let mut pause = Duration::from_millis(interval as u64);
            // The backlog would tell an owner who has lost access which records match.
            let is_permitted = self.check_permitted(of).is_ok();
            if is_permitted && let Err(error) = route.skip_excluded(&self.queues).await {
                tracing::debug!(subscription = %of.name, %error, "cannot skip excluded records");
                pause = pause.min(RETRY_PAUSE);
            }
            sleep(pause).await;
        }
    }

    /// None if the subscription needs every record.
    fn route_of(&self, of: &Definition, endpoint: &Endpoint) -> Option<Route> {
        if endpoint.selection.is_open() {
            return None;
        }
        Some(self.router.load_full()?.subscribe(Subscriber {
            queue: of.queue.clone(),
            owner: of.owner.as_ref().map(|it| it.name.as_str().into()),
            filter: endpoint.selection.filter.clone(),
            earlier: endpoint.selection.earlier.clone(),
            latest_per_key: of.settings.latest_per_key,
            entry: of.entry(),
            revision: of.revision.to_string(),
        }))
    }

    /// The excluded records that the queues still count. Those of a node that does not respond are missing.
    pub(crate) async fn excluded(&self, by_node: BTreeMap<NodeId, Vec<GroupName>>) -> Excluded {
        let each = by_node.into_iter().map(|(node, queues)| async move {
            let request = FindExcluded(queues);
            if node == self.node.id() {
                return Some(self.excluded_here(request).await);
            }
            let response = self.node.peering().ask(node, &request, &[]);
            Some(
                timeout(tuning::deadline(PEER_TIMEOUT), response)
                    .await
                    .ok()?
                    .ok()?
                    .0,
            )
        });
        let found = join_all(each).await;
        found.into_iter().flatten().flatten().collect()
    }

    /// Serves [`FindExcluded`].
    pub(crate) async fn excluded_here(&self, request: FindExcluded) -> Excluded {
        match self.router.load_full() {
            Some(router) => router.excluded(request.0).await,
            None => Excluded::new(),
        }
    }
}
