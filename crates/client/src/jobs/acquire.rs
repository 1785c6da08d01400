//! The acquire of a jobs worker, which from cluster level 9 sets a timeout and asks for the last attempts.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize, Serializer};

use super::deadline::node_timeout;
use super::{JobWorker, span};
use pilgrimage_api::v1::{AcquireRequest, Message};
use pilgrimage_core::types::Capability;

#[derive(Serialize)]
pub(super) struct JobAcquire<'a> {
    #[serde(flatten)]
    request: &'a AcquireRequest,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    last_attempts: bool,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_span")]
    timeout: Option<Duration>,
    #[serde(skip)]
    requested: Instant,
}

#[derive(Deserialize)]
pub(super) struct AcquiredJobs {
    pub(super) messages: Vec<Message>,
    #[serde(default)]
    pub(super) last_attempts: HashSet<String>,
}

/// An acquired job.
pub(super) struct Delivery {
    pub(super) message: Message,
    pub(super) is_last_attempt: Option<bool>,
    /// The timeout of its acquire, and when that was sent.
    pub(super) timeout: Option<Duration>,
    pub(super) requested: Instant,
}

impl<'a> JobAcquire<'a> {
    /// One that is about to be sent.
    pub(super) fn new(worker: &JobWorker, request: &'a AcquireRequest) -> Self {
        let is_allowed = worker.jobs.client.level.allows(Capability::JobHistory);
        Self {
            request,
            last_attempts: is_allowed,
            timeout: node_timeout(worker.timeout, worker.at_once).filter(|_| is_allowed),
            requested: Instant::now(),
        }
    }

    pub(super) fn deliveries(
        &self,
        messages: Vec<Message>,
        last: &HashSet<String>,
    ) -> Vec<Delivery> {
        Vec::from_iter(messages.into_iter().map(|message| Delivery {
            is_last_attempt: self.last_attempts.then(|| last.contains(&message.token)),
            message,
            timeout: self.timeout,
            requested: self.requested,
        }))
    }
}

fn as_span<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    duration.map(span).serialize(to)
}
