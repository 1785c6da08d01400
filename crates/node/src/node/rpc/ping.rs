//! Checks that another node can be reached, also with large packets.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Peering, ask};
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;

/// More than fits into an Ethernet frame.
const PADDING: &[u8] = &[0; 2048];

/// The response repeats the bytes that follow the request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Ping {}

ask!(Ping, "/cluster/greet", Control, ());

impl Peering {
    /// Whether the node responds in time.
    pub(crate) async fn ping(&self, node: NodeId, timeout: Duration) -> bool {
        self.ping_with(node, true, timeout).await
    }

    /// As [`ping`](Self::ping). Without padding it costs less, but does not show whether large packets arrive.
    pub(crate) async fn ping_with(&self, node: NodeId, is_padded: bool, timeout: Duration) -> bool {
        let padding = [Bytes::from_static(if is_padded { PADDING } else { &[] })];
        let response = tokio::time::timeout(
            tuning::deadline(timeout),
            self.ask(node, &Ping {}, &padding),
        );
        matches!(response.await, Ok(Ok(_)))
    }
}
