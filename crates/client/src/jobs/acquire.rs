//! The acquire of a jobs worker, which sets a timeout and asks for the last attempts.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::deadline::node_timeout;
use super::{JobWorker, span};
use pilgrimage_api::v1::{AcquireRequest, Message};

#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct JobAcquire {
    request: AcquireRequest,
    #[serde(skip)]
    timeout: Option<Duration>,
    #[serde(skip)]
    requested: Instant,
}

/// An acquired job.
pub(super) struct Delivery {
    pub(super) message: Message,
    pub(super) is_last_attempt: bool,
    /// The timeout of its acquire, and when that was sent.
    pub(super) timeout: Option<Duration>,
    pub(super) requested: Instant,
}

impl JobAcquire {
    /// One that is about to be sent.
    pub(super) fn new(worker: &JobWorker, request: &AcquireRequest) -> Self {
        let timeout = node_timeout(worker.timeout, worker.at_once);
        Self {
            request: AcquireRequest {
                last_attempts: true,
                timeout: timeout.map(span),
                ..request.clone()
            },
            timeout,
            requested: Instant::now(),
        }
    }

    pub(super) fn deliveries(&self, messages: Vec<Message>, last: &[String]) -> Vec<Delivery> {
        let last: HashSet<&String> = last.iter().collect();
        Vec::from_iter(messages.into_iter().map(|message| Delivery {
            is_last_attempt: last.contains(&message.token),
            message,
            timeout: self.timeout,
            requested: self.requested,
        }))
    }
}
