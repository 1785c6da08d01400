//! Routes a request to the leader of its partition, on this node or another.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Node;
use super::error::UnknownPartition;
use super::rpc::{Ask, AskError, NotLeader, PartitionKey};
use super::topics::Topic;
use crate::partition::PartitionHandle;
use crate::read_memory;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Code, NodeId, Partition, PartitionRecord, TopicPartition};
use pilgrimage_metadata::View;

/// Where a partition is led.
pub enum Site {
    Here(PartitionHandle),
    There(NodeId),
}

/// Why a partition's leader could not be asked, or did not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RouteError {
    /// No such partition.
    #[error(transparent)]
    Partition(#[from] UnknownPartition),
    /// Nobody leads it.
    #[error("{partition} has no leader: no eligible replica is online")]
    NoLeader {
        /// The partition.
        partition: TopicPartition,
    },
    /// Nobody leads it, and no copy is left that may (PROTOCOL S6).
    #[error(
        "every complete replica of {partition} is lost. To continue without the lost records: pilgrimage \
         topic recover {} --accept-data-loss", .partition.topic
    )]
    DataLost {
        /// The partition.
        partition: TopicPartition,
    },
    /// The leader's node cannot be reached; nothing was sent to it. Or the leader cannot read the object store.
    #[error("{}: {reason}", unreachable(.partition, .node))]
    Unreachable {
        /// The partition.
        partition: TopicPartition,
        /// The node, as people call it; empty for the object store.
        node: String,
        /// What the connection said.
        reason: String,
    },
    /// A new leader has not yet learned how far the one before it had come (PROTOCOL H4): too few
    /// copies are in sync, or the metadata cannot say whether it still leads.
    #[error("the high watermark of {partition} is not known yet")]
    EndUnknown {
        /// The partition.
        partition: TopicPartition,
    },
    /// The connection to the leader's node broke before it answered.
    #[error("node {node}, which leads {partition}, did not respond: {reason}")]
    ConnectionLost {
        /// The partition.
        partition: TopicPartition,
        /// The node, as people call it.
        node: String,
        /// What the connection said.
        reason: String,
    },
}

fn unreachable(partition: &TopicPartition, node: &str) -> String {
    match node {
        "" => format!("these records of {partition} are only in the object store"),
        node => format!("node {node}, which leads {partition}, cannot be reached"),
    }
}

impl RouteError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::Partition(_) => Code::PartitionNotFound,
            Self::NoLeader { .. } | Self::EndUnknown { .. } => Code::NoLeader,
            Self::DataLost { .. } => Code::DataLost,
            Self::Unreachable { .. } => Code::NodeUnreachable,
            Self::ConnectionLost { .. } => Code::ConnectionLost,
        }
    }
}

/// How long a request waits for a partition to get a leader.
const PATIENCE: Duration = Duration::from_secs(5);
/// The first and the longest backoff after a node has said that it does not lead.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_millis(20);
/// How long a former leader that is still in sync may take to answer a request.
const IN_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long any other former leader may take, while it responds to pings.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Where the partition is led, waiting a little while nobody leads it.
    pub async fn site(&self, topic: &Arc<Topic>, partition: Partition) -> Result<Site, RouteError> {
        self.site_until(
            topic,
            partition,
            Instant::now() + tuning::deadline(PATIENCE),
        )
        .await
    }

    async fn site_until(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        deadline: Instant,
    ) -> Result<Site, RouteError> {
        // Most requests find their partition led here: they pay for nothing else.
        if let Some(handle) = topic.leading(partition)? {
            return Ok(Site::Here(handle.clone()));
        }
        self.await_site(topic, partition, deadline).await
    }

    #[boxed]
    async fn await_site(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        deadline: Instant,
    ) -> Result<Site, RouteError> {
        loop {
            tokio::select! {
                biased;
                site = self.watch_site(topic, partition, deadline) => return site,
                () = read_memory::displaced(|| source_of(topic, partition)) => {}
            }
            read_memory::step_aside(&source_of(topic, partition)).await;
        }
    }

    async fn watch_site(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        deadline: Instant,
    ) -> Result<Site, RouteError> {
        let mut changes = self.settled();
        let mut topic = topic.clone();
        loop {
            changes.borrow_and_update();
            if let Some(newer) = self.find_topic(&topic.entry.name)
                && newer.entry.id == topic.entry.id
            {
                topic = newer;
            }
            let view = self.view();
            if view.topic_by_id(topic.entry.id).is_none() {
                return Err(RouteError::Partition(UnknownPartition {
                    topic: topic.entry.name.clone(),
                    partition,
                    partitions: 0,
                }));
            }
            let place = topic.place(partition)?;
            let mut roles = None;
            match place.record.leader {
                Some(leader) if leader == self.id() => match &place.hosted {
                    Some(handle) if handle.role().leads => {
                        return Ok(Site::Here(handle.clone()));
                    }
                    // It is about to: its task has not heard yet.
                    hosted => roles = hosted.as_ref().map(PartitionHandle::roles),
                },
                Some(leader) => return Ok(Site::There(leader)),
                None if view.has_lost(topic.entry.id, &place.record) => {
                    let partition = topic.name_of(partition);
                    return Err(RouteError::DataLost { partition });
                }
                None => {}
            }
            let role_changed = async {
                match &mut roles {
                    Some(roles) => roles.changed().await.is_ok(),
                    None => std::future::pending().await,
                }
            };
            let waited = tokio::time::timeout_at(deadline, async {
                tokio::select! {
                    changed = changes.changed() => changed.is_ok(),
                    changed = role_changed => changed,
                }
            });
            if waited.await != Ok(true) {
                return Err(RouteError::NoLeader {
                    partition: topic.name_of(partition),
                });
            }
        }
    }

    /// What it means that a partition has no leader.
    pub fn unled(&self, partition: TopicPartition) -> RouteError {
        let view = self.view();
        let is_lost = view.topic(&partition.topic).is_some_and(|topic| {
            let record = view.partition(topic.id, partition.partition);
            record.is_some_and(|record| view.has_lost(topic.id, record))
        });
        match is_lost {
            true => RouteError::DataLost { partition },
            false => RouteError::NoLeader { partition },
        }
    }

    /// Waits until the partition is gone, or its record no longer meets the condition.
    async fn wait_while(
        &self,
        key: PartitionKey,
        condition: impl Fn(&View, &PartitionRecord) -> bool,
    ) {
        let mut views = self.store().view();
        let ended = views.wait_for(|view| {
            let record = view.partition(key.topic, key.partition);
            record.is_none_or(|record| !condition(view, record))
        });
        if ended.await.is_err() {
            // The broker closes; whoever was asked answers or not.
            std::future::pending().await
        }
    }

    /// Waits for as long as a former leader can be expected to respond. After a planned handover it stays in sync
    /// and its response is on the way, so a ping that it misses under load must not fail the request.
    #[boxed]
    async fn await_former_leader(&self, key: PartitionKey, node: NodeId) {
        let in_sync = self.wait_while(key, |view, record| {
            record.isr.contains(&node) && view.node(node).is_some_and(|it| it.status.is_live())
        });
        let _ = tokio::time::timeout(tuning::deadline(IN_SYNC_TIMEOUT), in_sync).await;
        let _ = tokio::time::timeout(
            tuning::deadline(FORMER_LEADER_TIMEOUT),
            self.unresponsive(node),
        )
        .await;
    }

    /// Asks the partition's leader, wherever it is: `here` answers if that is this node. Asks anew
    /// while the answer is that the leadership is elsewhere.
    pub async fn at_leader<A, T, F>(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        ask: impl Fn(PartitionKey) -> A,
        bytes: &[Bytes],
        here: impl Fn(PartitionHandle) -> F,
    ) -> Result<(T, Bytes), RouteError>
    where
        A: Ask<Answer = Result<T, NotLeader>>,
        F: Future<Output = Result<(T, Bytes), NotLeader>>,
    {
        let mut route = Route::new(self, topic, partition, A::REPEATABLE);
        loop {
            let response = match route.site().await? {
                Site::Here(handle) => here(handle).await.ok(),
                Site::There(node) => {
                    let request = ask(route.key());
                    let sent = route.send(node, request.at(self.peering(), node, bytes));
                    sent.await?
                        .and_then(|(response, bytes)| Some((response.ok()?, bytes)))
                }
            };
            match response {
                Some(response) => return Ok(response),
                None => route.back_off().await?,
            }
        }
    }
}

/// Names what a slow read waits for. A node may be slow for one topic only, whose records are in the object store.
fn source_of(topic: &Topic, partition: Partition) -> String {
    let leader = topic.place(partition).ok().and_then(|it| it.record.leader);
    format!("{} at {leader:?}", topic.entry.name)
}

/// The attempts of one request to reach a partition's leader. It is not generic, so that it is compiled once.
pub struct Route<'a> {
    node: &'a Node,
    topic: &'a Arc<Topic>,
    partition: Partition,
    is_idempotent: bool,
    deadline: Instant,
    backoff: Duration,
}

impl<'a> Route<'a> {
    pub fn new(
        node: &'a Node,
        topic: &'a Arc<Topic>,
        partition: Partition,
        is_idempotent: bool,
    ) -> Self {
        Self {
            node,
            topic,
            partition,
            is_idempotent,
            deadline: Instant::now() + tuning::deadline(PATIENCE),
            backoff: FIRST_BACKOFF,
        }
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey {
            topic: self.topic.entry.id,
            partition: self.partition,
        }
    }

    /// Where the next attempt goes.
    pub async fn site(&self) -> Result<Site, RouteError> {
        self.node
            .site_until(self.topic, self.partition, self.deadline)
            .await
    }

    /// Awaits the response of another node. Returns none if the request has failed and may be retried.
    pub async fn send<T>(
        &self,
        leader: NodeId,
        request: impl Future<Output = Result<T, AskError>>,
    ) -> Result<Option<T>, RouteError> {
        // A node that hangs is replaced long before its connection is given up.
        match select(pin!(request), self.replaced(leader)).await {
            Either::Left((Ok(response), _)) => Ok(Some(response)),
            Either::Left((Err(error), _)) | Either::Right((error, _)) => {
                self.allow_retry(leader, error).map(|()| None)
            }
        }
    }

    /// Returns once the response of `leader` is no longer worth waiting for: another node leads, or a read has no memory for it.
    #[boxed]
    async fn replaced(&self, leader: NodeId) -> AskError {
        let (node, key) = (self.node, self.key());
        let displaced = read_memory::displaced(|| source_of(self.topic, self.partition));
        tokio::select! {
            _ = node.wait_while(key, |_, it| it.leader == Some(leader)) => {}
            () = displaced, if self.is_idempotent => return AskError::Lost("the node is slow".into()),
        }
        if !self.is_idempotent {
            node.await_former_leader(key, leader).await;
        }
        AskError::Lost("another node has become the leader".into())
    }

    fn allow_retry(&self, leader: NodeId, error: AskError) -> Result<(), RouteError> {
        let has_time = Instant::now() < self.deadline;
        let (partition, node) = (
            self.topic.name_of(self.partition),
            self.node.name_of(leader),
        );
        match error {
            AskError::NotSent(_) if has_time => Ok(()),
            AskError::Lost(_) if has_time && self.is_idempotent => Ok(()),
            AskError::NotSent(reason) => Err(RouteError::Unreachable {
                partition,
                node,
                reason,
            }),
            AskError::Lost(reason) => Err(RouteError::ConnectionLost {
                partition,
                node,
                reason,
            }),
        }
    }

    /// Waits until the next attempt is due, or fails if the deadline has passed.
    #[boxed]
    pub async fn back_off(&mut self) -> Result<(), RouteError> {
        if self.deadline <= Instant::now() {
            let partition = self.topic.name_of(self.partition);
            return Err(RouteError::NoLeader { partition });
        }
        let began = Instant::now();
        read_memory::step_aside(&source_of(self.topic, self.partition)).await;
        self.deadline += began.elapsed();
        let mut settled = self.node.settled();
        settled.mark_unchanged();
        match tokio::time::timeout(self.backoff, settled.changed()).await {
            Ok(Ok(())) => self.backoff = FIRST_BACKOFF,
            // The node is closing.
            Ok(Err(_)) => tokio::time::sleep(MAX_BACKOFF).await,
            Err(_) => self.backoff = MAX_BACKOFF.min(2 * self.backoff),
        }
        Ok(())
    }
}
