//! What a worker of jobs asks of an acquire besides its messages (PROTOCOL Q37).

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{Take, find, keep};
use crate::coordinators::coordinator_request;
use pilgrimage_engine::queue::{Lease, Token};

/// The terms of the deliveries of one acquire.
#[derive(Debug)]
pub struct JobTerms {
    /// After how many milliseconds each delivery ends, however often its lock is renewed.
    pub timeout_ms: Option<NonZeroU32>,
    /// The acquire fills in the deliveries after whose failure their jobs are dead.
    pub last_attempts: Vec<Token>,
}

/// A [`Take`] with a timeout. The response also has the last attempts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TakeJobs(pub(super) Take, pub(super) Option<NonZeroU32>);

coordinator_request!(
    TakeJobs,
    "/queue/take-jobs",
    (Vec<Lease>, Vec<Token>),
    |request, context| {
        let TakeJobs(take, timeout_ms) = request;
        let (name, now) = (take.queue.clone(), context.now);
        let leases = take.apply(context)?;
        let (queue, tokens) = (find(context, &name)?, leases.iter().map(|it| it.token));
        let last = tokens
            .clone()
            .filter(|it| queue.is_last_attempt(*it))
            .collect();
        let change = queue.set_timeouts(tokens.filter_map(|it| Some((it, timeout_ms?))), now);
        keep(context, name, Vec::from_iter(change), false);
        Ok((leases, last))
    }
);
