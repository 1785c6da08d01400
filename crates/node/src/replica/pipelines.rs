//! The leader's end of a replication stream: a [`Pipeline`] for each partition (PROTOCOL F7).

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::node::Node;
use crate::node::rpc::PartitionKey;
use crate::partition::{PartitionHandle, Ready};
use pilgrimage_core::record::Header;
use pilgrimage_core::replication::Fetch;
use pilgrimage_core::replication::pipeline::{Link, Pipeline, Records, Response};

/// Shared by the task that reads a stream's requests and the one that writes its responses.
///
/// Both send to a partition while they hold the lock. A continuation could otherwise arrive there after the fetch that
/// has replaced it, and take its place.
pub(super) struct Pipelines {
    by_partition: Mutex<HashMap<PartitionKey, Pipeline>>,
    /// Weak, so that the writing task ends when no request can be answered any more.
    session: mpsc::WeakUnboundedSender<Ready>,
    began: Instant,
}

impl Pipelines {
    pub(super) fn new(session: mpsc::WeakUnboundedSender<Ready>) -> Self {
        Self {
            by_partition: Default::default(),
            session,
            began: Instant::now(),
        }
    }

    /// Hands a fetch, or a report if it `wants` no records, to its partition.
    pub(super) fn on_request(&self, node: &Node, to: &PartitionHandle, fetch: Fetch, wants: bool) {
        let Some(session) = self.session.upgrade() else {
            return;
        };
        let (mut pipelines, key) = (self.lock(), PartitionKey::of(to));
        if !pipelines.contains_key(&key) {
            if !wants {
                // Only a fetch begins a pipeline.
                return to.fetch(fetch, wants, session);
            }
            if pipelines.len() == pipelines.capacity() {
                // A stream outlives topics, so deleted ones make room before the map grows.
                pipelines.retain(|key, _| node.hosted(*key).is_some());
            }
        }
        let pipeline = pipelines.entry(key).or_default();
        match wants {
            true => pipeline.on_fetch(fetch, self.now_ms()),
            false => pipeline.on_report(fetch.fetch_offset, self.now_ms()),
        }
        to.fetch(fetch, wants, session);
        self.continue_fetch(pipeline, to);
    }

    /// Notes the response to `fetch`, which is about to be sent. None if it is obsolete, and must not be.
    pub(super) fn on_response(
        &self,
        from: &PartitionHandle,
        fetch: Fetch,
        response: impl FnOnce() -> Response,
    ) -> Option<Link> {
        let mut pipelines = self.lock();
        let Some(pipeline) = pipelines.get_mut(&PartitionKey::of(from)) else {
            return Some(Link::default());
        };
        let link = pipeline.on_response(fetch, response(), self.now_ms())?;
        self.continue_fetch(pipeline, from);
        Some(link)
    }

    fn continue_fetch(&self, pipeline: &mut Pipeline, partition: &PartitionHandle) {
        if let Some(continuation) = pipeline.poll_continuation()
            && let Some(session) = self.session.upgrade()
        {
            partition.continue_fetch(continuation, session);
        }
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PartitionKey, Pipeline>> {
        self.by_partition
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Describes whole batches that were read from a log; none if there are none.
pub(super) fn records_of(batches: &[u8]) -> Option<Records> {
    let (mut rest, mut last) = (batches, None);
    while let Ok(header) = Header::parse(rest) {
        rest = rest
            .get((header.batch_len as usize).max(1)..)
            .unwrap_or_default();
        last = Some(header);
    }
    last.map(|last| Records {
        end: last.end_offset(),
        last_epoch: last.leader_epoch,
        bytes: batches.len() as u64,
    })
}
