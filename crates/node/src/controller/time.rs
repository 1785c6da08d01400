//! Requests to the controller about cluster time, apart from the regular heartbeats (PROTOCOL C5, C6).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Controller;
use super::heartbeat::{Heartbeat, HeartbeatAnswer};
use pilgrimage_core::tuning;

/// How long a starting node waits for the controller's time.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request to end the hold is retried; longer than the election of a controller takes.
const END_HOLD_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

impl Controller {
    /// Returns when this node has a time: the cluster's, or else its own as a guess.
    pub async fn await_time(self: Arc<Self>) {
        let (clock, deadline) = (self.node.clock(), Instant::now() + START_TIMEOUT);
        loop {
            let is_older = self.request_time(false).await == Some(HeartbeatAnswer::Replaced);
            if clock.shared().is_some() {
                return;
            }
            if is_older || deadline <= Instant::now() {
                return clock.guess_own();
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Ends the hold on deletion by age in the whole cluster. False if no controller responds.
    pub async fn end_hold(&self) -> bool {
        let deadline = Instant::now() + tuning::deadline(END_HOLD_TIMEOUT);
        while Instant::now() < deadline {
            match self.request_time(true).await {
                None | Some(HeartbeatAnswer::NotController(_)) => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Some(_) => {
                    // An older controller knows no hold, and leaves this node's as it is.
                    self.node.clock().end_hold();
                    return true;
                }
            }
        }
        false
    }

    /// Sends a heartbeat of no process, which an older controller answers with `Replaced` and otherwise ignores.
    async fn request_time(&self, ends_hold: bool) -> Option<HeartbeatAnswer> {
        let controller = (*self.node.store().leader().borrow())?;
        let beat = Heartbeat {
            ends_hold,
            ..Heartbeat::of_no_process(&self.node)
        };
        self.send(controller, beat).await
    }
}
