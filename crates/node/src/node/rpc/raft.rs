//! Carries Raft messages over the connections between nodes.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::client::Peering;
use crate::partition;
use pilgrimage_cluster::{Lane, PeerError, full};
use pilgrimage_core::types::{NodeId, Outcome};
use pilgrimage_metadata::{RaftRpc, RaftTransport, Unreachable};

/// A raft message, as it is (PROTOCOL 2.3): the last part of the path says which.
pub const RAFT: &str = "/raft/";
/// A larger request would delay the heartbeats and votes behind it on a narrow link.
const CONTROL_BYTES: usize = 16 * 1024;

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
                _ if CONTROL_BYTES < body.len() => Lane::Bulk,
                _ => Lane::Control,
            };
            let path = format!("{RAFT}{}", rpc.as_str());
            let timeout = rpc.timeout(body.len());
            let answer = peer.call(lane, &path, full(body), timeout).await;
            answer.map_err(|error: PeerError| Unreachable {
                sent: error.outcome() != Outcome::Refused,
                why: partition::chain(&error),
            })
        })
    }
}
