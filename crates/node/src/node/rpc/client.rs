//! Sends requests to other nodes.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::Ask;
use super::append_stream::AppendStreams;
use pilgrimage_cluster::{Body, Lane, Peer, PeerError, Peers, WireError, body_of, decode};
use pilgrimage_core::tasks::{Tasks, boxed};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, Outcome};
use pilgrimage_metadata::View;

/// Why another node did not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// It cannot be reached, and was not asked.
    #[error("not reached: {0}")]
    NotSent(String),
    /// It was asked, and no answer came: it may have done what it was asked for.
    #[error("no response: {0}")]
    Lost(String),
}

impl From<PeerError> for AskError {
    fn from(error: PeerError) -> Self {
        match error {
            // It is answered so before anybody looked at the request: by the plane, by a node that does not know
            // such requests, and by one that closes or has no room.
            PeerError::Answered {
                status: 404 | 421 | 503,
                ..
            } => Self::NotSent(error.to_string()),
            error if error.outcome() == Outcome::Refused => Self::NotSent(error.to_string()),
            error => Self::Lost(error.to_string()),
        }
    }
}

/// The other nodes, where the metadata says that they are.
#[derive(Debug, Clone)]
pub struct Peering {
    pub(crate) peers: Peers,
    /// What the metadata says of them. Not the store itself, which has its messages carried by these.
    pub view: watch::Receiver<Arc<View>>,
    /// Where nodes were last heard to be; they may have moved since they registered.
    pub(crate) heard: Arc<ArcSwap<BTreeMap<NodeId, String>>>,
    pub(super) streams: Arc<AppendStreams>,
    pub(crate) tasks: Tasks,
}

/// How long an answer may take: longer than a leader waits for its followers.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

impl Peering {
    pub fn new(peers: Peers, view: watch::Receiver<Arc<View>>, tasks: Tasks) -> Self {
        Self {
            peers,
            view,
            heard: Arc::default(),
            streams: Arc::default(),
            tasks,
        }
    }

    /// Where the node is, as it said itself; else as the metadata has it.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        if let Some(address) = self.heard.load().get(&node) {
            return Some(address.clone());
        }
        let view = self.view.borrow();
        let entry = view.node(node).filter(|entry| !entry.peer.is_empty())?;
        Some(entry.peer.clone())
    }

    /// The node, if it is known where it is.
    pub fn peer(&self, node: NodeId) -> Option<Peer> {
        let address = self.address(node)?;
        Some(self.peers.peer(node, &address))
    }

    /// Asks, with these bytes behind the question; gives the answer and the bytes behind that.
    pub async fn ask<A: Ask>(
        &self,
        node: NodeId,
        ask: &A,
        bytes: &[Bytes],
    ) -> Result<(A::Answer, Bytes), AskError> {
        let request = body_of(ask, bytes);
        decode_response(self.send(node, A::LANE, A::PATH, request).await?)
    }

    /// Sends an encoded request, and returns the encoded response.
    #[boxed]
    pub async fn send(
        &self,
        node: NodeId,
        lane: Lane,
        path: &str,
        request: Result<Body, WireError>,
    ) -> Result<Bytes, AskError> {
        let unknown = || AskError::NotSent("its address is not known".into());
        let peer = self.peer(node).ok_or_else(unknown)?;
        let body = request.map_err(|error| AskError::NotSent(error.to_string()))?;
        Ok(peer
            .call(lane, path, body, tuning::deadline(REQUEST_TIMEOUT))
            .await?)
    }

    /// Nodes were heard to be at these addresses.
    pub(crate) fn hear(&self, nodes: impl IntoIterator<Item = (NodeId, String)>) {
        let nodes: BTreeMap<NodeId, String> = nodes
            .into_iter()
            .filter(|(_, address)| !address.is_empty())
            .collect();
        self.heard.rcu(|heard| {
            let mut heard = BTreeMap::clone(heard);
            heard.extend(nodes.clone());
            heard
        });
    }
}

/// Asks a node that is known by its address.
pub async fn ask_at<A: Ask>(
    peer: &Peer,
    ask: &A,
    bytes: &[Bytes],
    patience: Duration,
) -> Result<(A::Answer, Bytes), AskError> {
    let body = body_of(ask, bytes).map_err(|error| AskError::NotSent(error.to_string()))?;
    decode_response(peer.call(A::LANE, A::PATH, body, patience).await?)
}

/// A malformed response counts as a lost one, because the request may have had its effect.
pub fn decode_response<T: DeserializeOwned>(frame: Bytes) -> Result<(T, Bytes), AskError> {
    decode(frame).map_err(|error| AskError::Lost(error.to_string()))
}
