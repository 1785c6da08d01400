//! Carries Raft messages over the connections between nodes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::client::Peering;
use crate::partition;
use pilgrimage_cluster::{Lane, PeerError, full};
use pilgrimage_core::types::{NodeId, Outcome};
use pilgrimage_metadata::{RaftRpc, RaftTransport, Unreachable};

/// A raft message, as it is (PROTOCOL 2.3): the last part of the path says which.
pub const RAFT: &str = "/raft/";
/// How long a raft message may take; raft itself gives up earlier on most.
const RAFT_PATIENCE: Duration = Duration::from_secs(10);
/// How long a piece of a snapshot may take on a slow network: as long as raft allows.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(60);

/// Carries raft's messages over the plane between nodes. It exists before the store does, whose
/// view says where the nodes are.
#[derive(Default)]
pub(in crate::node) struct Wires(std::sync::OnceLock<Peering>);

impl Wires {
    pub(in crate::node) fn connect(&self, peering: Peering) {
        // Called once, by `Opened::connect`.
        let _ = self.0.set(peering);
    }
}

impl RaftTransport for Wires {
    fn call(
        &self,
        to: NodeId,
        rpc: RaftRpc,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Unreachable>> {
        Box::pin(async move {
            let unknown = || Unreachable {
                sent: false,
                why: "the node's address is not known".into(),
            };
            let peer = self.0.get().and_then(|peering| peering.peer(to));
            let peer = peer.ok_or_else(unknown)?;
            let lane = match rpc {
                RaftRpc::Snapshot | RaftRpc::State => Lane::Bulk,
                _ => Lane::Control,
            };
            let path = format!("{RAFT}{}", rpc.as_str());
            let patience = match rpc {
                RaftRpc::Snapshot | RaftRpc::State => SNAPSHOT_PATIENCE,
                _ => RAFT_PATIENCE,
            };
            let answer = peer.call(lane, &path, full(body), patience).await;
            answer.map_err(|error: PeerError| Unreachable {
                sent: error.outcome() != Outcome::Refused,
                why: partition::chain(&error),
            })
        })
    }
}
