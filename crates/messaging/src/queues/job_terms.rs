//! What a worker of jobs asks of an acquire besides its messages (PROTOCOL Q37 and Q40).

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{MessageReader, Take, find, keep};
use crate::GroupError;
use crate::coordinators::error::Denial;
use crate::coordinators::{CoordinatorRequest, coordinator_request};
use pilgrimage_core::types::Capability;
use pilgrimage_engine::queue::{Lease, Marks, Token};
use pilgrimage_node::coordinator::Context;

/// The terms of the deliveries of one acquire.
#[derive(Debug)]
pub struct JobTerms {
    /// After how many milliseconds each delivery ends, however often its lock is renewed.
    pub timeout_ms: Option<NonZeroU32>,
    /// The acquire fills in those of the deliveries that have any.
    pub marks: Vec<Marks>,
}

/// A [`Take`] with a timeout. The response also has the marks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TakeMarkedJobs(Take, Option<NonZeroU32>);

coordinator_request!(
    TakeMarkedJobs,
    "/queue/take-marked-jobs",
    (Vec<Lease>, Vec<Marks>),
    |request, context| take_jobs(request.0, request.1, context)
);

/// The same at cluster level 9, whose response has only the last attempts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TakeJobs(Take, Option<NonZeroU32>);

coordinator_request!(
    TakeJobs,
    "/queue/take-jobs",
    (Vec<Lease>, Vec<Token>),
    |request, context| {
        let (leases, marks) = take_jobs(request.0, request.1, context)?;
        let last = marks.iter().filter(|it| it.is_last).map(|it| it.token);
        Ok((leases, last.collect()))
    }
);

fn take_jobs(
    take: Take,
    timeout_ms: Option<NonZeroU32>,
    context: &mut Context<'_>,
) -> Result<(Vec<Lease>, Vec<Marks>), Denial> {
    let (name, now) = (take.queue.clone(), context.now);
    let leases = take.apply(context)?;
    let (queue, tokens) = (find(context, &name)?, leases.iter().map(|it| it.token));
    let marks = tokens.clone().filter_map(|it| queue.marks_of(it)).collect();
    let change = queue.set_timeouts(tokens.filter_map(|it| Some((it, timeout_ms?))), now);
    keep(context, name, Vec::from_iter(change), false);
    Ok((leases, marks))
}

impl MessageReader {
    /// Locks jobs on these terms, and fills in their marks.
    pub(super) async fn lock_jobs(
        &self,
        take: Take,
        terms: &mut JobTerms,
    ) -> Result<Vec<Lease>, GroupError> {
        let queue = take.queue.clone();
        if self.node.allows(Capability::Tasks) {
            let request = TakeMarkedJobs(take, terms.timeout_ms);
            let (leases, marks) = self.coordinators.request(&queue, request).await?;
            terms.marks = marks;
            return Ok(leases);
        }
        let request = TakeJobs(take, terms.timeout_ms);
        let (leases, last) = self.coordinators.request(&queue, request).await?;
        terms.marks = Vec::from_iter(last.into_iter().map(|token| Marks {
            token,
            failures: 0,
            is_last: true,
            is_suspect: false,
        }));
        Ok(leases)
    }
}
