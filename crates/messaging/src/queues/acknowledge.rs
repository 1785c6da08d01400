//! Acknowledges and expires the messages that consumers have acquired.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Acknowledge, Deliveries, find, keep};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Action, LockLost, Token};

/// How long a rejection or release waits while its queue defers deaths, and how often it is retried.
const DEFERRAL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// Acknowledges, unless the queue defers deaths.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TryAcknowledge(Acknowledge);

coordinator_request!(
    TryAcknowledge,
    "/queue/try-acknowledge",
    Option<Vec<Result<(), LockLost>>>,
    |asked, context| {
        let now = context.now;
        match find(context, &asked.0.queue)?.defers_deaths(now) {
            true => Ok(None),
            false => asked.0.apply(context).map(Some),
        }
    },
    confirmed
);

/// Finishes delivered messages as expired.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Expire(GroupName, Vec<Token>);

coordinator_request!(Expire, "/queue/expire", (), |asked, context| {
    let (now, wall) = (context.now, context.wall);
    let changes = find(context, &asked.0)?.expire(&asked.1, now, wall);
    keep(context, asked.0, changes, true);
    Ok(())
});

/// Finishes delivered messages as excluded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Exclude(GroupName, Vec<Token>);

coordinator_request!(Exclude, "/queue/exclude", (), |asked, context| {
    let (now, wall) = (context.now, context.wall);
    let changes = find(context, &asked.0)?.exclude(&asked.1, now, wall);
    keep(context, asked.0, changes, false);
    Ok(())
});

/// Whether one of these may make its message a dead letter.
pub(super) fn may_kill(actions: &[(Token, Action)]) -> bool {
    let mut actions = actions.iter();
    actions.any(|(_, it)| matches!(it, Action::Release { .. } | Action::Reject { .. }))
}

impl Deliveries {
    /// Finishes messages that a subscription has acquired and will not send.
    #[boxed]
    pub async fn exclude(&self, queue: &GroupName, tokens: Vec<Token>) -> Result<(), GroupError> {
        let request = Exclude(queue.clone(), tokens);
        self.coordinators.request(queue, request).await
    }

    /// Accepts, releases, rejects or renews messages; answers for each in turn.
    #[boxed]
    pub async fn acknowledge(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
    ) -> Result<Vec<Result<(), LockLost>>, GroupError> {
        let acknowledge = Acknowledge {
            queue: queue.clone(),
            actions,
        };
        match may_kill(&acknowledge.actions) {
            true => self.acknowledge_failures(acknowledge).await,
            false => self.coordinators.request(queue, acknowledge).await,
        }
    }

    /// Sends an acknowledgement that may kill messages. It lets a change that waits for letters go first.
    #[boxed]
    async fn acknowledge_failures(
        &self,
        request: Acknowledge,
    ) -> Result<Vec<Result<(), LockLost>>, GroupError> {
        let (queue, began) = (request.queue.clone(), Instant::now());
        while began.elapsed() < DEFERRAL_TIMEOUT {
            let attempt = TryAcknowledge(request.clone());
            if let Some(results) = self.coordinators.request(&queue, attempt).await? {
                return Ok(results);
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.coordinators.request(&queue, request).await
    }

    /// Finishes delivered messages that have outlived their retention.
    #[boxed]
    pub async fn expire(&self, queue: &GroupName, tokens: Vec<Token>) -> Result<(), GroupError> {
        let request = Expire(queue.clone(), tokens);
        self.coordinators.request(queue, request).await
    }
}
