//! Connects subscriptions to the router, which applies their filters before their queues see a record.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{Definition, Endpoint, Subscriptions};
use pilgrimage_core::types::{Capability, GroupName, NodeId};
use pilgrimage_messaging::queues::feed::Feed;
use pilgrimage_messaging::queues::routing::{Excluded, Route, Subscriber};
use pilgrimage_node::node::rpc::ask;

const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns what the filters of these queues' subscriptions exclude. From cluster level 5.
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
        if !self.node.allows(Capability::FilteredQueues) {
            return Excluded::new();
        }
        let each = by_node.into_iter().map(|(node, queues)| async move {
            let request = FindExcluded(queues);
            if node == self.node.id() {
                return Some(self.excluded_here(request).await);
            }
            let response = self.node.peering().ask(node, &request, &[]);
            Some(timeout(PEER_TIMEOUT, response).await.ok()?.ok()?.0)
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
