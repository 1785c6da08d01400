//! Forwards a whole client request to the leader when its body is too long to buffer here.
//!
//! One node must buffer and validate what is appended together. For a long body that is the leader:
//! bytes are forwarded while the client sends, and this node holds only what fits in the connection. A
//! short body is buffered here, so that it can be retried on a new leader.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Writer;
use crate::ProduceError;
use crate::budget::{Budget, Exhausted};
use pilgrimage_cluster::{Body, Lane, Peer, body_of, decode};
use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{NodeId, Partition, TopicName, TopicPartition};
use pilgrimage_metadata::NodeStatus;
use pilgrimage_node::node::rpc::{AskError, Messages, behind, frame, refuse};
use pilgrimage_node::node::{RouteError, Site, Topic};

/// Where it is done.
pub(crate) const PATH: &str = "/clients/produce";
/// Requests that a node passes on at once: they take streams of the connections on which records travel.
const AT_ONCE: usize = 64;
/// Longer than the slowest client may take for the longest body.
const PATIENCE: Duration = Duration::from_secs(3600);
/// How long a partition's leader is waited for.
const LEADER: Duration = Duration::from_secs(5);
/// How long a connection to it may take.
const CONNECT: Duration = Duration::from_secs(1);
/// How soon it is looked for again.
const AGAIN: Duration = Duration::from_millis(20);
/// How long a node may take to hear of what the one that passes a request on knows.
const CATCH_UP: Duration = Duration::from_secs(5);
/// How long a node that shuts down goes on with forwarded writes.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it is waited between two looks at what is known.
const LOOK: Duration = Duration::from_millis(5);

/// A client's request without its body. The node that was asked has judged whether its sender may do this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedRequest {
    /// Path and query.
    pub target: String,
    /// Where its records go, if the client left that open.
    pub chosen: Option<Partition>,
    /// Headers, in order.
    pub headers: Vec<(String, Vec<u8>)>,
}

/// The head of a request on its way.
#[derive(Serialize, Deserialize)]
struct Sent<R> {
    /// How much of the metadata the sender knows: what it speaks of may be new.
    applied: u64,
    request: R,
}

/// What it is answered with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedAnswer {
    /// HTTP status.
    pub status: u16,
    /// Headers, in order.
    pub headers: Vec<(String, Vec<u8>)>,
}

/// A request that another node has passed on, to be answered.
#[derive(Debug)]
pub struct Passed {
    /// What is asked for.
    pub request: PassedRequest,
    /// Its body, as it comes in.
    pub body: Body,
    /// Takes the answer.
    pub reply: oneshot::Sender<(PassedAnswer, Bytes)>,
}

/// The way of such requests, in both directions.
#[derive(Debug)]
pub(crate) struct Passing {
    /// Memory budget for records that other nodes forward to leaders here, in bytes.
    pub(crate) records: Budget,
    room: Arc<Semaphore>,
    /// Whoever answers clients here.
    front: ArcSwapOption<mpsc::Sender<Passed>>,
    /// Has a receiver for each write of another node that is being served here.
    serving: watch::Sender<()>,
}

impl Passing {
    pub(super) fn new(memory: MemoryPlan) -> Self {
        Self {
            records: Budget::within(memory, memory.requests(), Exhausted::Requests),
            room: Arc::new(Semaphore::new(AT_ONCE)),
            front: ArcSwapOption::empty(),
            serving: watch::Sender::default(),
        }
    }

    /// Makes [`finish`](Self::finish) wait while the result exists.
    pub(crate) fn serve(&self) -> impl Send + use<> {
        self.serving.subscribe()
    }

    /// Waits a while for the writes that other nodes have forwarded here.
    pub(crate) async fn finish(&self) {
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.serving.closed()).await;
    }

    /// Leave to pass one more request on, if not too many are.
    pub(super) fn turn(&self) -> Option<OwnedSemaphorePermit> {
        self.room.clone().try_acquire_owned().ok()
    }
}

/// The node that leads where a request goes, if it is another one.
#[derive(Debug)]
pub struct Elsewhere {
    node: NodeId,
    partition: TopicPartition,
    _room: OwnedSemaphorePermit,
}

impl Writer {
    /// The requests that other nodes pass on to this one from now on.
    pub fn passed_requests(&self) -> mpsc::Receiver<Passed> {
        let (front, requests) = mpsc::channel(AT_ONCE);
        self.passing.front.store(Some(Arc::new(front)));
        requests
    }

    /// A partition for records that may go into any, if they go there together.
    pub fn any_partition(&self, topic: &TopicName, bytes: usize) -> Option<Partition> {
        let topic = self.node.find_topic(topic);
        let topic = topic.filter(|topic| !topic.cleanup.compacts())?;
        let partitions = topic.entry.settings.partitions;
        Some(Partition(topic.sticky.choose(bytes, partitions)))
    }

    /// The node that leads the partition of a request's records, if that is another one that answers clients, and the
    /// partition is known: from its name, from the key that they have in common, or as the only one.
    pub async fn elsewhere(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        key: Option<&[u8]>,
    ) -> Option<Elsewhere> {
        let topic = self.node.find_topic(topic)?;
        let partitions = topic.entry.settings.partitions;
        let by_key = || match key {
            _ if partitions == 1 => Some(Partition(0)),
            Some(key) => Some(Partition(partition_for_key(key, partitions))),
            None => None,
        };
        let partition = partition.or_else(by_key)?;
        let room = self.passing.turn()?;
        let node = self.leader_at_hand(&topic, partition).await?;
        let view = self.node.view();
        let answers_clients = !view.node(node)?.http.is_empty();
        answers_clients.then(|| Elsewhere {
            node,
            partition: topic.name_of(partition),
            _room: room,
        })
    }

    /// The node that leads the partition, if that is another one, once there is a connection to it.
    pub(super) async fn leader_at_hand(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
    ) -> Option<NodeId> {
        let until = Instant::now() + tuning::deadline(LEADER);
        while Instant::now() < until {
            let Ok(Site::There(node)) = self.node.site(topic, partition).await else {
                return None;
            };
            let peer = self.node.peering().peer(node)?;
            if peer
                .connect(Lane::Bulk, tuning::deadline(CONNECT))
                .await
                .is_ok()
            {
                return Some(node);
            }
            tokio::time::sleep(AGAIN).await;
        }
        None
    }

    /// Has another node do a request, and gives its answer.
    pub async fn pass_on(
        &self,
        there: Elsewhere,
        request: PassedRequest,
        body: Body,
    ) -> Result<(PassedAnswer, Bytes), ProduceError> {
        let asked = async {
            let (peer, body) = self.introduced(there.node, request, body)?;
            let answer = peer.call(Lane::Bulk, PATH, body, PATIENCE).await?;
            decode(answer).map_err(|error| AskError::Lost(error.to_string()))
        };
        let asked = self.while_counted_on(there.node, asked).await;
        let unanswered = |error| self.unanswered(there.partition, there.node, error);
        Ok(asked.map_err(unanswered)?)
    }

    /// The way to a node, and a body that flows behind its request, for the node to [`hear_out`].
    pub(super) fn introduced(
        &self,
        node: NodeId,
        request: impl Serialize,
        body: Body,
    ) -> Result<(Peer, Body), AskError> {
        let unknown = || AskError::NotSent("its address is not known".into());
        let peer = self.node.peering().peer(node).ok_or_else(unknown)?;
        let applied = self.node.peering().view.borrow().applied;
        let head = frame(&Sent { applied, request }, &[]);
        let head = head.map_err(|error| AskError::NotSent(error.to_string()))?;
        Ok((peer, behind(head, body)))
    }

    /// What is asked of a node, unless that is given up first.
    pub(super) async fn while_counted_on<T>(
        &self,
        node: NodeId,
        asked: impl Future<Output = Result<T, AskError>>,
    ) -> Result<T, AskError> {
        tokio::select! {
            biased;
            asked = asked => asked,
            () = self.given_up(node) => Err(AskError::Lost("it was declared dead".into())),
        }
    }

    /// What it means for a partition that its leader's node has not answered.
    pub(super) fn unanswered(
        &self,
        partition: TopicPartition,
        node: NodeId,
        error: AskError,
    ) -> RouteError {
        let node = self.node.name_of(node);
        match error {
            AskError::NotSent(reason) => RouteError::Unreachable {
                partition,
                node,
                reason,
            },
            AskError::Lost(reason) => RouteError::ConnectionLost {
                partition,
                node,
                reason,
            },
        }
    }

    /// Ends when the node is fenced and fails a ping: it may hang long before its connection is given up. One that
    /// shuts down is fenced too, and finishes its requests.
    async fn given_up(&self, node: NodeId) {
        let mut views = self.node.store().view();
        let given_up = views.wait_for(|view| {
            let node = view.node(node);
            node.is_none_or(|node| node.status == NodeStatus::Fenced)
        });
        let is_closing = given_up.await.is_err();
        if is_closing {
            // The broker closes; whoever was asked answers or not.
            std::future::pending().await
        }
        self.node.unresponsive(node).await;
    }
}

/// The head of a request whose body flows, once this node knows what its sender knows.
pub(super) async fn hear_out<R: DeserializeOwned>(
    writer: &Writer,
    messages: &mut Messages<Incoming>,
) -> Result<R, String> {
    let read = messages.next().await.map_err(|error| error.to_string())?;
    let (Sent { applied, request }, _) = read.ok_or("no request")?;
    let views = writer.node.store().view();
    // Not every change is told to those who wait for one.
    let caught_up = async {
        while views.borrow().applied < applied {
            tokio::time::sleep(LOOK).await;
        }
    };
    // If it takes longer, the request is judged by what is known here.
    let _ = tokio::time::timeout(tuning::deadline(CATCH_UP), caught_up).await;
    writer.node.settle().await;
    Ok(request)
}

/// Takes a request that another node passes on, and answers it.
pub(crate) async fn take(writer: &Writer, incoming: Incoming) -> Result<Response<Body>, String> {
    let _serving = writer.passing.serve();
    let mut messages = Messages::new(incoming);
    let request = hear_out(writer, &mut messages).await?;
    let (reply, answered) = oneshot::channel();
    let passed = Passed {
        request,
        body: messages.rest(),
        reply,
    };
    let front = writer.passing.front.load_full();
    if front.is_none_or(|front| front.try_send(passed).is_err()) {
        let reason = "this node is not serving clients now";
        return Ok(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
    }
    match answered.await {
        Ok((head, bytes)) => {
            let answer = body_of(&head, &[bytes]);
            Ok(Response::new(answer.map_err(|error| error.to_string())?))
        }
        Err(_) => Ok(refuse(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the request was abandoned",
        )),
    }
}
