//! RPC between nodes. Each message is a type, defined beside its handler.
//!
//! A message is a JSON part, followed by raw batches if it carries records.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod append_stream;
mod client;
mod frames;
mod peer_error;
mod ping;
mod raft;
mod server;

pub use append_stream::APPEND_STREAM;
pub use append_stream::serve_append_stream;
pub use client::AskError;
pub use client::Peering;
pub use client::ask_at;
pub use client::decode_response;
pub use frames::Messages;
pub use frames::behind;
pub use frames::body;
pub use frames::frame;
pub(crate) use frames::put_message;
pub use peer_error::PeerError;
pub use ping::Ping;
pub use raft::RAFT;
pub(super) use raft::Wires;
pub use server::bare;
pub use server::on;
pub use server::plain;
pub use server::refuse;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Claim;
use crate::partition::{AppendError, Appended, MaintainError, PartitionHandle};
use pilgrimage_cluster::Lane;
use pilgrimage_core::types::{Acks, LeaderEpoch, NodeId, Offset, Partition, TopicId};

/// A [`MaintainError`] between nodes.
pub type SentMaintainError = PeerError<MaintainError>;

/// A question, its place and its answer.
pub trait Ask: Serialize + DeserializeOwned + Send + Sync + 'static {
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

#[macro_export]
macro_rules! ask {
    ($request:ty, $path:literal, $lane:ident, $answer:ty) => {
        $crate::ask!($request, $path, $lane, $answer, true);
    };
    ($request:ty, $path:literal, $lane:ident, $answer:ty, $repeatable:literal) => {
        impl $crate::node::rpc::Ask for $request {
            const PATH: &'static str = $path;
            const LANE: ::pilgrimage_cluster::Lane = ::pilgrimage_cluster::Lane::$lane;
            const REPEATABLE: bool = $repeatable;
            type Answer = $answer;
        }
    };
}
pub use ask;

/// One partition, by the identity of its topic: a topic made anew under the same name is another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionKey {
    pub topic: TopicId,
    pub partition: Partition,
}

impl PartitionKey {
    pub fn of(handle: &PartitionHandle) -> Self {
        Self {
            topic: handle.reader().topic_id(),
            partition: handle.name().partition,
        }
    }
}

/// The node that was asked does not lead the partition, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NotLeader {
    /// Who does.
    pub leader: Option<NodeId>,
    /// In which reign.
    pub epoch: LeaderEpoch,
}

/// Append the batches that follow; `lengths` are theirs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Append {
    pub key: PartitionKey,
    pub acks: Acks,
    pub expected: Option<Offset>,
    pub lengths: Vec<u32>,
    /// From cluster level 10.
    #[serde(default, skip_serializing_if = "Claim::is_new_work")]
    pub claim: Claim,
}

impl Ask for Append {
    const PATH: &'static str = "/partition/append";
    const LANE: Lane = Lane::Bulk;
    const REPEATABLE: bool = false;
    type Answer = Result<Result<Vec<Appended>, AppendError>, NotLeader>;

    async fn at(
        &self,
        peering: &Peering,
        node: NodeId,
        bytes: &[Bytes],
    ) -> Result<(Self::Answer, Bytes), AskError> {
        match append_stream::suits_stream(bytes) {
            true => peering.append_on_stream(node, self, bytes).await.map(bare),
            // Boxed, so that the future of a small append is small.
            false => Box::pin(peering.ask(node, self, bytes)).await,
        }
    }
}

/// Bytes of one answer with records.
pub const FETCH_BYTES: usize = 16 * 1024 * 1024;
