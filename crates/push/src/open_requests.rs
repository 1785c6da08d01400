//! The requests that endpoints have not responded to yet. To a queue, the records that only wait in a runner are in
//! flight too, so a trace needs these to tell them apart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Subscriptions;
use crate::pending::Pending;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId};
use pilgrimage_node::node::rpc::ask;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) type Place = (TopicId, Partition, Offset);
/// The records in open requests, by the queue of their subscription.
pub(crate) type OpenRecords = BTreeMap<GroupName, BTreeSet<Place>>;

/// Returns which of the records are in open requests, once the attempts of all ended requests are stored. The response
/// lacks the queues for which the node cannot tell.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindOpen {
    queues: Vec<GroupName>,
    records: BTreeSet<Place>,
}

ask!(FindOpen, "/subscription/open-requests", Bulk, OpenRecords);

#[derive(Clone)]
struct Request {
    queue: GroupName,
    records: Arc<[Place]>,
}

/// Those of this node. Their memory is part of what a runner is charged for each message.
#[derive(Default)]
pub(crate) struct OpenRequests(Mutex<BTreeMap<u64, Request>>);

/// Lists a request as open until it is dropped.
pub(crate) struct OpenRequest<'a> {
    all: &'a OpenRequests,
    id: u64,
}

impl OpenRequests {
    fn with<T>(&self, work: impl FnOnce(&mut BTreeMap<u64, Request>) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn open(&self, queue: &GroupName, messages: &[Pending]) -> OpenRequest<'_> {
        let place = |it: &Pending| (it.topic, it.message.partition, it.message.record.offset);
        let request = Request {
            queue: queue.clone(),
            records: messages.iter().map(place).collect(),
        };
        let id = self.with(|all| {
            let id = all.last_key_value().map_or(0, |(last, _)| last + 1);
            all.insert(id, request);
            id
        });
        OpenRequest { all: self, id }
    }

    fn find(&self, wanted: FindOpen) -> OpenRecords {
        let mut found =
            OpenRecords::from_iter(wanted.queues.into_iter().map(|it| (it, BTreeSet::new())));
        for request in self.with(|all| Vec::from_iter(all.values().cloned())) {
            if let Some(open) = found.get_mut(&request.queue) {
                let records = request.records.iter().copied();
                open.extend(records.filter(|it| wanted.records.contains(it)));
            }
        }
        found
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.all.with(|all| all.remove(&self.id));
    }
}

impl Subscriptions {
    /// Sends [`FindOpen`] to the runners of these queues. The queues of a node that does not respond are missing.
    #[boxed]
    pub(crate) async fn open_records(
        &self,
        queues: &[GroupName],
        records: &BTreeSet<Place>,
    ) -> OpenRecords {
        let by_node = self.by_runner(queues.iter());
        let each = by_node.into_iter().map(|(node, queues)| async move {
            let records = records.clone();
            let request = FindOpen { queues, records };
            if node == self.node.id() {
                return Some(self.open_records_here(request).await);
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

    /// Serves [`FindOpen`].
    pub(crate) async fn open_records_here(&self, request: FindOpen) -> OpenRecords {
        let found = self.open_requests.find(request);
        let Some(recorder) = self.history.recorder.load_full() else {
            return OpenRecords::new();
        };
        let flushed = timeout(FLUSH_TIMEOUT, recorder.flushed()).await;
        flushed.map(|()| found).unwrap_or_default()
    }
}
