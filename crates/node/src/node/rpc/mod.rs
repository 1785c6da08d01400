//! RPC between nodes. Each message is a type, defined beside its handler.
//!
//! A message is a JSON part, followed by raw batches if it carries records.

mod append_batcher;
mod client;
mod frames;
mod raft;
mod server;

pub(crate) use client::{AskError, Peering, ask_at};
pub(crate) use frames::{Messages, behind, body, frame};
pub(crate) use raft::RAFT;
pub(super) use raft::Wires;
pub(crate) use server::{bare, on, plain, refuse};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::Lane;
use crate::partition::{AppendError, Appended, PartitionHandle};
use crate::types::{Acks, LeaderEpoch, NodeId, Offset, Partition, TopicId};

/// A question, its place and its answer.
pub(crate) trait Ask: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Path on the plane between nodes.
    const PATH: &'static str;
    /// Records travel apart from what is small and urgent.
    const LANE: Lane;
    /// Whether asking twice does no more than asking once.
    const REPEATABLE: bool = true;
    /// What is answered; batches may follow.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Asks the node that leads a partition.
    fn at(
        &self,
        peering: &Peering,
        node: NodeId,
        bytes: &[Bytes],
    ) -> impl Future<Output = Result<(Self::Answer, Bytes), AskError>> + Send {
        peering.ask(node, self, bytes)
    }
}

macro_rules! ask {
    ($request:ty, $path:literal, $lane:ident, $answer:ty) => {
        ask!($request, $path, $lane, $answer, true);
    };
    ($request:ty, $path:literal, $lane:ident, $answer:ty, $repeatable:literal) => {
        impl $crate::node::rpc::Ask for $request {
            const PATH: &'static str = $path;
            const LANE: $crate::cluster::Lane = $crate::cluster::Lane::$lane;
            const REPEATABLE: bool = $repeatable;
            type Answer = $answer;
        }
    };
}
pub(crate) use ask;

/// One partition, by the identity of its topic: a topic made anew under the same name is another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PartitionKey {
    pub(crate) topic: TopicId,
    pub(crate) partition: Partition,
}

impl PartitionKey {
    pub(crate) fn of(handle: &PartitionHandle) -> Self {
        Self {
            topic: handle.reader().topic_id(),
            partition: handle.name().partition,
        }
    }
}

/// The node that was asked does not lead the partition, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct NotLeader {
    /// Who does.
    pub(crate) leader: Option<NodeId>,
    /// In which reign.
    pub(crate) epoch: LeaderEpoch,
}

/// Append the batches that follow; `lengths` are theirs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) key: PartitionKey,
    pub(crate) acks: Acks,
    pub(crate) expected: Option<Offset>,
    pub(crate) lengths: Vec<u32>,
}

impl Ask for Append {
    const PATH: &'static str = "/partition/append";
    const LANE: Lane = Lane::Bulk;
    const REPEATABLE: bool = false;
    type Answer = Result<Result<Vec<Appended>, AppendError>, NotLeader>;

    fn at(
        &self,
        peering: &Peering,
        node: NodeId,
        bytes: &[Bytes],
    ) -> impl Future<Output = Result<(Self::Answer, Bytes), AskError>> + Send {
        peering.append(node, self, bytes)
    }
}

/// Appends of several requests with `acks=all`, each with the lengths of its batches; all the batches follow. Each
/// is appended or refused by itself.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Appends {
    pub(crate) key: PartitionKey,
    pub(crate) lengths: Vec<Vec<u32>>,
}

ask!(
    Appends,
    "/partition/appends",
    Bulk,
    Vec<<Append as Ask>::Answer>,
    false
);

/// Bytes of one answer with records.
pub(crate) const FETCH_BYTES: usize = 16 * 1024 * 1024;
