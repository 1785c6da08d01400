//! What brokers ask one another: one type per message, shared by who asks and who answers.
//!
//! A message is a JSON part and, where there are records, their batches behind it as they are.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ask::{AskError, Peering};
use crate::broker::{FetchError, From, NodeReport, PartitionProgress, PartitionStatus};
use crate::cluster::Lane;
use crate::metadata::NodeEntry;
use crate::partition::{AppendError, Appended, MaintainError, PartitionHandle};
use crate::record::PartOf;
use crate::replication::control::Extent;
use crate::storage::{Digest, Gap};
use crate::types::{
    Acks, BrokerId, Incarnation, LeaderEpoch, NodeId, Offset, Partition, Timestamp, TopicId,
};

/// A question, its place and its answer.
pub(in crate::broker) trait Ask:
    Serialize + DeserializeOwned + Send + Sync + 'static
{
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
        impl Ask for $request {
            const PATH: &'static str = $path;
            const LANE: Lane = Lane::$lane;
            const REPEATABLE: bool = $repeatable;
            type Answer = $answer;
        }
    };
}

/// One partition, by the identity of its topic: a topic made anew under the same name is another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::broker) struct PartitionKey {
    pub(in crate::broker) topic: TopicId,
    pub(in crate::broker) partition: Partition,
}

impl PartitionKey {
    pub(in crate::broker) fn of(handle: &PartitionHandle) -> Self {
        Self {
            topic: handle.reader().topic_id(),
            partition: handle.name().partition,
        }
    }
}

/// The node that was asked does not lead the partition, as far as it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::broker) struct NotLeader {
    /// Who does.
    pub(in crate::broker) leader: Option<NodeId>,
    /// In which reign.
    pub(in crate::broker) epoch: LeaderEpoch,
}

/// Append the batches that follow; `lengths` are theirs.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Append {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) acks: Acks,
    pub(in crate::broker) expected: Option<Offset>,
    pub(in crate::broker) lengths: Vec<u32>,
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
pub(in crate::broker) struct Appends {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) lengths: Vec<Vec<u32>>,
}
ask!(
    Appends,
    "/partition/appends",
    Bulk,
    Vec<<Append as Ask>::Answer>,
    false
);

/// Batches from the one that holds `from`.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Fetch {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) from: Offset,
    /// Of the record before, which the reader has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::broker) epoch: Option<LeaderEpoch>,
    pub(in crate::broker) max_bytes: usize,
}
/// What was found; the batches follow.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct FetchedAt {
    pub(in crate::broker) next: Offset,
    /// Of the record before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::broker) epoch: Option<LeaderEpoch>,
    pub(in crate::broker) high_watermark: Offset,
}
ask!(
    Fetch,
    "/partition/fetch",
    Bulk,
    Result<Result<FetchedAt, FetchError>, NotLeader>
);

/// The offset at which a reader begins.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Resolve {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) from: From,
    /// Of the record before an offset, which the reader has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::broker) epoch: Option<LeaderEpoch>,
}
ask!(
    Resolve,
    "/partition/resolve",
    Bulk,
    Result<Result<Offset, FetchError>, NotLeader>
);

/// First readable offset and high watermark; and when the record at `next`, or the first behind it, was
/// appended.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Bounds {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) next: Option<Offset>,
}
ask!(
    Bounds,
    "/partition/bounds",
    Bulk,
    Result<(Offset, Offset, Option<Timestamp>), NotLeader>
);

/// A transaction is complete of which the partition has a part: readers may see it.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Complete {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) part: PartOf,
}
ask!(
    Complete,
    "/partition/complete",
    Control,
    Result<(), NotLeader>
);

/// How far the node's copy goes, whoever leads; none if it cannot say.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct AskExtent {
    pub(in crate::broker) key: PartitionKey,
    /// The reign of which nobody is the leader. Who has not heard of it may still follow one that cuts its
    /// log.
    #[serde(default)]
    pub(in crate::broker) epoch: LeaderEpoch,
}
ask!(AskExtent, "/partition/extent", Control, Option<Extent>);

/// How far the node's copies go of the partitions that `leader` leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct FollowerEnds {
    pub(in crate::broker) leader: NodeId,
}
ask!(
    FollowerEnds,
    "/partition/follower-ends",
    Control,
    Vec<(PartitionKey, Offset)>
);

/// Delete the records below `before`.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Trim {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) before: Offset,
}
/// Why a partition was not trimmed.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) enum TrimError {
    BeyondEnd(Offset),
    Maintain(MaintainError),
}
ask!(
    Trim,
    "/partition/trim",
    Bulk,
    Result<Result<Offset, TrimError>, NotLeader>
);

/// Records that another copy cannot read: whole batches follow, from the first that this one has of
/// them. The answer is whether it could look.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Lacking {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) offsets: Range<Offset>,
}
ask!(Lacking, "/partition/lacking", Bulk, bool);

/// What these records of a follower's copy come to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Compare {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) offsets: Range<Offset>,
}
ask!(Compare, "/partition/compare", Bulk, Option<Digest>);

/// How the partitions of these topics stand that the node leads.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::broker) struct Describe {
    pub(in crate::broker) topics: Vec<TopicId>,
}
ask!(
    Describe,
    "/partition/describe",
    Bulk,
    Vec<(TopicId, Vec<PartitionStatus>)>
);

/// A node that wants to be one of the cluster, or is back with another address.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Join {
    pub(in crate::broker) id: NodeId,
    pub(in crate::broker) name: BrokerId,
    pub(in crate::broker) disk: Uuid,
    /// `HOST:PORT` on this plane.
    pub(in crate::broker) peer: String,
    /// It has forgotten the cluster that it was in, and brings copies to the one that goes on.
    pub(in crate::broker) follows: bool,
}
/// What a node of the cluster tells one that joins.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) enum Joined {
    /// It follows the metadata from now on.
    Welcome {
        cluster: Uuid,
        members: Vec<NodeEntry>,
    },
    /// The node that was asked has no cluster yet.
    NoCluster,
    /// It may not join, and why.
    Refused(String),
    /// Not now: nobody leads the metadata.
    Later(String),
}
ask!(Join, "/cluster/join", Control, Joined);

/// A sign of life (PROTOCOL N4). The answer grants no lease.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Heartbeat {
    pub(in crate::broker) node: NodeId,
    pub(in crate::broker) incarnation: Incarnation,
    /// Number of metadata commands that the node has applied.
    pub(in crate::broker) applied: u64,
    /// Whether its disk takes records.
    pub(in crate::broker) can_write: bool,
    /// Nodes with copies of what it holds that it cannot reach (E5).
    #[serde(default)]
    pub(in crate::broker) unreachable: BTreeSet<NodeId>,
    /// Whether its disk takes seconds to sync (E6).
    #[serde(default)]
    pub(in crate::broker) slow: bool,
    /// What its clock says (C3).
    #[serde(default)]
    pub(in crate::broker) wall: Timestamp,
}
/// Whether the node that was asked is the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) enum HeartbeatAnswer {
    /// It is. The sender's clock is so many milliseconds behind the middle one of the cluster.
    Heard(Option<i64>),
    NotController(Option<NodeId>),
    /// It is, and the cluster does not count on the sender any more: it was removed, or a later process has
    /// its place.
    Replaced,
}
ask!(Heartbeat, "/cluster/heartbeat", Control, HeartbeatAnswer);

/// Are you there?
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct Greet {}
ask!(Greet, "/cluster/greet", Control, ());

/// Which process of a node registered last, as far as who is asked has heard.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct Latest {
    pub(in crate::broker) node: NodeId,
}
ask!(Latest, "/node/latest", Control, Option<(Uuid, Incarnation)>);

/// End in order, as somebody has asked this node for.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct End {}
ask!(End, "/node/end", Control, ());

/// How the node is.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct Report {}
ask!(Report, "/node/report", Control, NodeReport);

/// How far the copies are of those of these partitions that the node leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct Progress {
    pub(in crate::broker) keys: Vec<PartitionKey>,
}
ask!(
    Progress,
    "/partition/progress",
    Control,
    Vec<(PartitionKey, PartitionProgress)>
);

/// A raft message, as it is (PROTOCOL 2.3): the last part of the path says which.
pub(in crate::broker) const RAFT: &str = "/raft/";
/// A follower's requests flow one way and the leader's answers the other.
pub(in crate::broker) const REPLICATE: &str = "/partition/replicate";
/// Word of each change that readers of a topic may see, for as long as somebody listens.
pub(in crate::broker) const WATCH: &str = "/partition/watch";

/// One follower's request in the stream.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct FetchRequest {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) fetch: Fetched,
    /// Whether an answer is wanted.
    pub(in crate::broker) wants: bool,
}
/// A replica's position, as [`replication`](crate::replication) has it.
pub(in crate::broker) type Fetched = crate::replication::Fetch;

/// One answer in the stream; batches follow.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct FetchResponse {
    pub(in crate::broker) key: PartitionKey,
    pub(in crate::broker) fetch: Fetched,
    pub(in crate::broker) answer: crate::replication::FetchAnswer,
    /// Whether the first batch is not chained to the one before it.
    pub(in crate::broker) begins_chain: bool,
    /// Bytes before the batches that tell what is remembered of producers.
    pub(in crate::broker) producers: u32,
    /// In the place of batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::broker) gap: Option<Gap>,
}

/// Which topic's readers want word.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::broker) struct Watch {
    pub(in crate::broker) topic: TopicId,
}
