//! Tells a queue that it gets jobs with terms, so that it scans for them even without a consumer (PROTOCOL Q41).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{find, store_whole};
use crate::coordinators::error::Denial;
use crate::coordinators::{Coordinators, coordinator_request};
use pilgrimage_core::types::GroupName;
use pilgrimage_node::coordinator::Context;

/// A queue that is not told learns it from its first read of such a job.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn expect_terms(context: &mut Context<'_>, name: &GroupName) -> Result<(), Denial> {
    match find(context, name)?.allow_terms(rand::random) {
        true => store_whole(context, name),
        false => Ok(()),
    }
}

/// From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExpectTerms(GroupName);

coordinator_request!(
    ExpectTerms,
    "/queue/expect-terms",
    (),
    |request, context| {
        expect_terms(context, &request.0)?;
        if !context.changes() {
            context.defer();
        }
        Ok(())
    }
);

impl Coordinators {
    /// Tells the queue of this name, if it exists and its coordinator responds. From cluster level 10.
    pub async fn announce_terms(&self, queue: &GroupName) {
        if self.has_groups() {
            let _ = timeout(TIMEOUT, self.request(queue, ExpectTerms(queue.clone()))).await;
        }
    }
}
