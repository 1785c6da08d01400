//! Raft between nodes: what openraft asks of the network, over a transport that somebody else
//! implements, and the answering side.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::{BoxFuture, Either, select};
use openraft::alias::SnapshotOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::errors::{Timeout, Unreachable as OpenraftUnreachable};
use openraft::impls::BasicNode;
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::machine::Machine;
use super::snapshot::Meta;
use super::wire::{AppendResponse, Candidacy};
use super::{Types, Vote};
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;

/// An eighth of 2 Mbit/s, since records share the link.
const SLOWEST_BYTES_PER_SECOND: usize = 32_000;

/// What a node asks of another's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RaftRpc {
    /// Take these entries, or know that I lead.
    AppendEntries,
    /// I still lead, and you have these entries.
    Heartbeat,
    /// Vote for me.
    Vote,
    /// Would you vote for me?
    PreVote,
    /// Put this state in place of yours.
    Snapshot,
    /// Stand for election at once.
    TransferLeader,
    /// Put this command into the log.
    Propose,
    /// How far must I have come to see everything that was acknowledged by now?
    ReadIndex,
    /// What is your state? Mine is not to be trusted.
    State,
}

impl RaftRpc {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::AppendEntries,
        Self::Heartbeat,
        Self::Vote,
        Self::PreVote,
        Self::Snapshot,
        Self::TransferLeader,
        Self::Propose,
        Self::ReadIndex,
        Self::State,
    ];

    /// The name, as it may stand in a path.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AppendEntries => "append_entries",
            Self::Heartbeat => "heartbeat",
            Self::Vote => "vote",
            Self::PreVote => "pre_vote",
            Self::Snapshot => "snapshot",
            Self::TransferLeader => "transfer_leader",
            Self::Propose => "propose",
            Self::ReadIndex => "read_index",
            Self::State => "state",
        }
    }

    /// How long a request with a body of `bytes` may take. A dead peer is noticed sooner, by its connection.
    ///
    /// openraft proposes fractions of the lease, but counts a late response. With its timeouts, what takes longer on a
    /// narrow link or a slow disk would be sent again and again, and a controller on a busy link would lose its quorum.
    pub fn timeout(self, bytes: usize) -> Duration {
        let seconds = match self {
            // Its size is that of the response, which is not known.
            Self::State => 1200,
            Self::Snapshot | Self::Vote => 60,
            _ => 10,
        };
        let transfer = (bytes / SLOWEST_BYTES_PER_SECOND) as u64;
        tuning::deadline(Duration::from_secs(seconds + transfer))
    }

    /// The one of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rpc| rpc.as_str() == name)
    }
}

/// There is no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no response from the node: {why}")]
pub struct Unreachable {
    /// Whether the request may have arrived. If not, nothing has happened.
    pub sent: bool,
    /// What went wrong.
    pub why: String,
}

/// Carries requests to the metadata of other nodes.
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends a request and waits for the answer. Whoever waits may give up: dropping the future
    /// must not harm the connection. The other side passes it to
    /// [`Store::handle`](crate::Store::handle).
    fn call(
        &self,
        to: NodeId,
        rpc: RaftRpc,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Unreachable>>;
}

/// The transport of a node that is alone.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTransport;

impl RaftTransport for NoTransport {
    fn call(&self, _: NodeId, _: RaftRpc, _: Bytes) -> BoxFuture<'_, Result<Bytes, Unreachable>> {
        let alone = Unreachable {
            sent: false,
            why: "this node is alone".into(),
        };
        Box::pin(std::future::ready(Err(alone)))
    }
}

/// This node does not answer the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandleError {
    /// The body is not what the request has.
    #[error("the body is not that of a {} request: {why}", rpc.as_str())]
    Malformed {
        /// The request.
        rpc: RaftRpc,
        /// What is wrong.
        why: String,
    },
    /// What the leader knows to be there is not.
    #[error("metadata that this node had acknowledged is gone: its storage is an older copy")]
    Reverted,
    /// The node is stopping, or has failed.
    #[error("the metadata store is closed: {0}")]
    Stopped(String),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, HandleError> {
    serde_json::to_vec(value)
        .map(Bytes::from)
        .map_err(|error| HandleError::Stopped(error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(rpc: RaftRpc, body: &[u8]) -> Result<T, HandleError> {
    serde_json::from_slice(body).map_err(|error| HandleError::Malformed {
        rpc,
        why: error.to_string(),
    })
}

/// A snapshot with the vote under which it is sent: the length of the JSON before it, the JSON,
/// the snapshot's own bytes.
fn encode_snapshot(vote: &Vote, snapshot: &SnapshotOf<Types, Bytes>) -> Result<Bytes, HandleError> {
    let head = encode(&(vote, &snapshot.meta))?;
    let mut body = BytesMut::with_capacity(4 + head.len() + snapshot.snapshot.len());
    let length = u32::try_from(head.len()).unwrap_or(u32::MAX);
    body.put_u32_le(length);
    body.put(head);
    body.put(&snapshot.snapshot[..]);
    Ok(body.freeze())
}

fn decode_snapshot(body: &Bytes) -> Result<(Vote, SnapshotOf<Types, Bytes>), HandleError> {
    let short = || HandleError::Malformed {
        rpc: RaftRpc::Snapshot,
        why: "it is truncated".into(),
    };
    let (length, rest) = body.split_first_chunk::<4>().ok_or_else(short)?;
    let length = u32::from_le_bytes(*length) as usize;
    let head = rest.get(..length).ok_or_else(short)?;
    let (vote, meta): (Vote, Meta) = decode(RaftRpc::Snapshot, head)?;
    let snapshot = body.slice(4 + length..);
    Ok((vote, Snapshot { meta, snapshot }))
}

/// Answers a request of another node's openraft.
pub(crate) async fn handle(
    raft: &openraft::Raft<Types, Machine>,
    rpc: RaftRpc,
    body: &Bytes,
) -> Result<Bytes, HandleError> {
    let stopped = |error: &dyn std::error::Error| HandleError::Stopped(error.to_string());
    let vote_request = || {
        let own = raft.metrics().borrow_watched().vote;
        decode(rpc, body).map(|candidacy: Candidacy| candidacy.into_request(own))
    };
    match rpc {
        RaftRpc::AppendEntries => {
            let answer = raft.append_entries(decode(rpc, body)?).await;
            encode(&AppendResponse::from(
                answer.map_err(|error| stopped(&error))?,
            ))
        }
        RaftRpc::Heartbeat => {
            // It names the last entry of which this node has said that it is on its disk.
            let answer = raft.append_entries(decode(rpc, body)?).await;
            match AppendResponse::from(answer.map_err(|error| stopped(&error))?) {
                AppendResponse::Conflict => Err(HandleError::Reverted),
                answer => encode(&answer),
            }
        }
        RaftRpc::Vote => {
            let answer = raft.vote(vote_request()?).await;
            encode(&answer.map_err(|error| stopped(&error))?)
        }
        RaftRpc::PreVote => {
            let answer = raft.pre_vote(vote_request()?).await;
            encode(&answer.map_err(|error| stopped(&error))?)
        }
        RaftRpc::Snapshot => {
            let (vote, snapshot) = decode_snapshot(body)?;
            let answer = raft.install_full_snapshot(vote, snapshot).await;
            encode(&answer.map_err(|error| stopped(&error))?)
        }
        RaftRpc::TransferLeader => {
            let answer = raft.handle_transfer_leader(decode(rpc, body)?).await;
            encode(&answer.map_err(|error| stopped(&error))?)
        }
        RaftRpc::Propose | RaftRpc::ReadIndex | RaftRpc::State => Err(HandleError::Malformed {
            rpc,
            why: "it is not a Raft request".into(),
        }),
    }
}

/// Makes connections for openraft.
pub(crate) struct Network {
    pub(crate) own: u64,
    pub(crate) transport: Arc<dyn RaftTransport>,
}

/// openraft's way to one other node.
pub(crate) struct Peer {
    own: u64,
    target: u64,
    transport: Arc<dyn RaftTransport>,
    /// What its entries are sent as.
    append: RaftRpc,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        Peer {
            own: self.own,
            target,
            transport: self.transport.clone(),
            append: RaftRpc::AppendEntries,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        Peer {
            append: RaftRpc::Heartbeat,
            ..self.new_client(target, node).await
        }
    }
}

impl Peer {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        rpc: RaftRpc,
        action: RPCTypes,
        request: &Q,
    ) -> Result<A, RPCError<Types>> {
        let body = encode(request).map_err(|error| unreachable(&error))?;
        let answer = self.send(rpc, action, body).await?;
        let answer = answer.map_err(|error| unreachable(&error))?;
        Ok(decode(rpc, &answer).map_err(|error| unreachable(&error))?)
    }

    async fn send(
        &self,
        rpc: RaftRpc,
        action: RPCTypes,
        body: Bytes,
    ) -> Result<Result<Bytes, Unreachable>, Timeout<Types>> {
        let to = u32::try_from(self.target).map(NodeId);
        let Ok(to) = to else {
            let why = "no node has that id".into();
            return Ok(Err(Unreachable { sent: false, why }));
        };
        let timeout = rpc.timeout(body.len());
        let call = self.transport.call(to, rpc, body);
        tokio::time::timeout(timeout, call)
            .await
            .map_err(|_| Timeout {
                action,
                id: self.own,
                target: self.target,
                timeout,
            })
    }
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> OpenraftUnreachable<Types> {
    OpenraftUnreachable::new(error)
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let call = self.call(self.append, RPCTypes::AppendEntries, &request);
        let response: AppendResponse = call.await?;
        let impossible =
            || unreachable(&io::Error::other("a conflict before the first entry")).into();
        response.into_result(&request).ok_or_else(impossible)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Candidacy::from(request);
        self.call(RaftRpc::Vote, RPCTypes::Vote, &request).await
    }

    // The default would grant what nobody was asked for.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = Candidacy::from(request);
        self.call(RaftRpc::PreVote, RPCTypes::PreVote, &request)
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let body = encode_snapshot(&vote, &snapshot).map_err(|error| unreachable(&error))?;
        let send = std::pin::pin!(self.send(RaftRpc::Snapshot, RPCTypes::InstallSnapshot, body));
        let answer = match select(send, std::pin::pin!(cancel)).await {
            Either::Left((answer, _)) => answer,
            Either::Right((closed, _)) => return Err(closed.into()),
        };
        let answer = answer?.map_err(|error| unreachable(&error))?;
        Ok(decode(RaftRpc::Snapshot, &answer).map_err(|error| unreachable(&error))?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(RaftRpc::TransferLeader, RPCTypes::TransferLeader, &request)
            .await
    }
}
