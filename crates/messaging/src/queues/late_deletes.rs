//! What SQS does with a delete that comes after its visibility timeout.

use serde::{Deserialize, Serialize};

use super::{Acknowledge, Deliveries, find, store_whole};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Action, LockLost, Token};

/// Acknowledges only the messages whose locks have not expired.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AcknowledgeInTime(Acknowledge);

coordinator_request!(
    AcknowledgeInTime,
    "/queue/acknowledge-in-time",
    Vec<Result<(), LockLost>>,
    |asked, context| {
        let (now, mut request) = (context.now, asked.0);
        let queue = find(context, &request.queue)?;
        let late = Vec::from_iter(
            request
                .actions
                .iter()
                .map(|it| queue.has_expired(&it.0, now)),
        );
        request.actions.retain(|it| !queue.has_expired(&it.0, now));
        let mut timely = request.apply(context)?.into_iter();
        let results = late.into_iter().map(|is_late| match is_late {
            true => Err(LockLost),
            false => timely.next().unwrap_or(Err(LockLost)),
        });
        Ok(results.collect())
    },
    confirmed
);

/// Lets a queue's messages outlive their last locks until the next acquire.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SpareOverdue(GroupName);

coordinator_request!(
    SpareOverdue,
    "/queue/spare-overdue",
    (),
    |asked, context| {
        let queue = find(context, &asked.0)?;
        if queue.spare_overdue() {
            store_whole(context, &asked.0)?;
        }
        Ok(())
    }
);

/// Asks whether a delivery was accepted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindAccepted(GroupName, Token);

coordinator_request!(FindAccepted, "/queue/accepted", bool, |asked, context| {
    let wall = context.wall;
    Ok(find(context, &asked.0)?.was_accepted(&asked.1, wall))
});

impl Deliveries {
    /// Whether a delivery is known to have been accepted. It is not without a coordinator.
    #[boxed]
    pub async fn was_accepted(&self, queue: &GroupName, token: Token) -> bool {
        let request = FindAccepted(queue.clone(), token);
        matches!(self.coordinators.request(queue, request).await, Ok(true))
    }

    /// From now on, a message whose last lock has expired can be accepted until the next acquire.
    pub async fn spare_overdue(&self, queue: &GroupName) -> Result<(), GroupError> {
        let request = SpareOverdue(queue.clone());
        self.coordinators.request(queue, request).await
    }

    /// As [`acknowledge`](Self::acknowledge), but an expired lock is lost even if its message was not delivered again.
    #[boxed]
    pub async fn acknowledge_in_time(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
    ) -> Result<Vec<Result<(), LockLost>>, GroupError> {
        let request = AcknowledgeInTime(Acknowledge {
            queue: queue.clone(),
            actions,
        });
        self.coordinators.request(queue, request).await
    }
}
