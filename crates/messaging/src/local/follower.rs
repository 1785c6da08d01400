//! Reads of a partition that this node follows, for consumers in its rack (PROTOCOL R7).
//!
//! A follower serves committed records from its disk, and nothing else. Only the leader may say that an offset is out
//! of range or that records are lost, so every failure here is `no_leader`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{FetchError, LedPartition, LocalTopic, LocalTopics};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{LeaderEpoch, NodeId, Offset, Partition};
use pilgrimage_metadata::View;
use pilgrimage_node::node::RouteError;

/// How long a follower waits for its leader to say where the partition ends.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

fn is_in_rack(view: &View, node: NodeId, rack: &str) -> bool {
    view.node(node)
        .is_some_and(|it| it.rack.as_deref() == Some(rack))
}

impl LocalTopics {
    /// Whether this node is in the rack.
    pub fn is_in_rack(&self, rack: &str) -> bool {
        is_in_rack(&self.node.view(), self.node.id(), rack)
    }

    /// A partition's leader and its epoch, if that is another node.
    pub fn remote_leader(
        &self,
        topic: &LocalTopic,
        partition: Partition,
    ) -> Option<(NodeId, LeaderEpoch)> {
        let record = topic.record(partition).ok()?;
        let leader = record.leader.filter(|it| *it != self.node.id())?;
        Some((leader, record.leader_epoch))
    }

    /// A partition that this node follows in sync, for reading; [`RouteError::NoLeader`] if it does not.
    pub async fn followed(
        self: &Arc<Self>,
        topic: &LocalTopic,
        partition: Partition,
    ) -> Result<LedPartition, RouteError> {
        let followed = LedPartition {
            local: self.clone(),
            topic: topic.clone(),
            handle: topic.replica(partition)?.0,
            reads_uncommitted: false,
            follows: true,
        };
        if !followed.confirm_following().await {
            let partition = followed.name().clone();
            return Err(RouteError::NoLeader { partition });
        }
        Ok(followed)
    }
}

impl LedPartition {
    /// Whether it is from [`LocalTopics::followed`].
    pub fn follows(&self) -> bool {
        self.follows
    }

    /// The in-sync followers in `rack`, if followers can serve a read at `offset`.
    pub fn followers_in(&self, rack: &str, offset: Offset) -> Vec<NodeId> {
        let node = &self.local.node;
        let (view, record) = (node.view(), self.topic.record(self.name().partition));
        let in_sync = record.into_iter().flat_map(|it| it.isr.iter().copied());
        let near = in_sync.filter(|it| *it != node.id() && is_in_rack(&view, *it, rack));
        near.filter(|_| offset <= self.log().high_watermark() && self.is_on_disk(offset))
            .collect()
    }

    /// Whether [`log_start`](Self::log_start) is not too high. A follower may evict records before its metadata says
    /// that they are in the object store.
    pub fn knows_log_start(&self) -> bool {
        !self.follows || !self.may_have_evicted() || self.log_start() != self.log().log_start()
    }

    /// Whether the leader shows records that this follower hides, or does not respond.
    pub async fn is_behind_leader(&self) -> bool {
        let name = self.name();
        let bounds = Box::pin(self.local.reader.bounds(&name.topic, name.partition));
        let bounds = tokio::time::timeout(tuning::deadline(LEADER_TIMEOUT), bounds).await;
        !matches!(bounds, Ok(Ok((_, end))) if end <= self.last_stable_offset())
    }

    fn may_have_evicted(&self) -> bool {
        self.log().log_start() != Offset::ZERO
            && self.local.node.store().catalog().has_object_store()
    }

    /// Whether a read at `offset` needs no object store. Evicted records may need tombstones that only the store has kept.
    fn is_on_disk(&self, offset: Offset) -> bool {
        let log = self.log();
        log.log_start().max(self.log_start()) <= offset
            && (log.horizon().purged <= offset || !self.may_have_evicted())
    }

    /// Whether the metadata has this replica in sync, in the epoch that it follows. Its log is then a prefix of the leader's.
    pub(super) fn is_in_sync_follower(&self) -> bool {
        let (node, role) = (&self.local.node, self.handle.role());
        let view = node.view();
        let record = view.partition(self.topic.entry().id, self.name().partition);
        !role.leads
            && role.leader.is_some()
            && record.is_some_and(|it| it.leader_epoch == role.epoch && it.isr.contains(&node.id()))
    }

    /// The same by current metadata, whose trims it applies. A node that is cut off would otherwise keep its consumers
    /// waiting, and serve deleted records.
    async fn confirm_following(&self) -> bool {
        let (node, reader) = (&self.local.node, &self.local.reader);
        let is_current = node.contact().is_current() || reader.catch_up_metadata().await;
        self.handle.learn_start(&node.store().catalog());
        is_current && self.is_in_sync_follower()
    }

    /// Stored batches. There are none at an offset whose commit this follower has not heard of yet.
    #[boxed]
    pub(super) async fn read_followed(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, FetchError> {
        let (local, handle, log) = (&self.local, &self.handle, self.log());
        if !self.confirm_following().await || !self.is_on_disk(from) || log.log_end() < from {
            return Err(self.not_leader());
        }
        let stable = local.reader.coordinators.stable_end(handle, from).await;
        stable.map_err(|_| self.not_leader())?;
        let read = match self.reads_uncommitted {
            _ if self.readable_end() <= from => return Ok(Bytes::new()),
            true => handle.read_uncommitted(from, max_bytes).await,
            false => handle.read(from, max_bytes).await,
        };
        match read {
            Ok(batches) if self.is_in_sync_follower() => return Ok(batches),
            Ok(_) => {}
            Err(error) => local.replicas.read_failed(handle, from, &error),
        }
        Err(self.not_leader())
    }
}
