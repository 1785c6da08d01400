//! Has a queue read its backlog apart from an acquire, so that reports need no consumer.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::GroupError;
use crate::queues::{MessageReader, Reserve, Take};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long it leaves a partition to a consumer that is reading there.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

impl MessageReader {
    /// Reads for a bounded time, and does nothing unless the queue is fair. A subscription must have no filter.
    #[boxed]
    pub async fn read_ahead(&self, queue: &GroupName) -> Result<(), GroupError> {
        if self.state(queue).await?.fairness.is_off() {
            return Ok(());
        }
        timeout(TIMEOUT, self.read_to_ends(queue, true))
            .await
            .unwrap_or(Ok(()))
    }

    /// A queue that is not fair reads only past the messages that wait for their keys. Safe to cancel.
    pub(in crate::queues) async fn read_to_ends(
        &self,
        queue: &GroupName,
        is_fair: bool,
    ) -> Result<(), GroupError> {
        let (mut ends, mut has_ends) = (Vec::new(), false);
        let mut starts = BTreeSet::new();
        loop {
            let request = Reserve {
                queue: queue.clone(),
                max: 0,
                ends: std::mem::take(&mut ends),
                runs: false,
                idle: None,
                // Unlike a receive, a report must not end the messages that have outlived their last lock.
                uncounted: true,
                if_empty: None,
            };
            let reserving = self.reserve(queue, request, |it| it.as_ref().ok());
            let reserving = reserving.await?;
            match reserving.response {
                Ok(reservation) => {
                    if !is_fair {
                        let (before, reads) = (starts.len(), reservation.reads.iter());
                        starts.extend(reads.map(|it| (it.topic, it.partition, it.from)));
                        if starts.len() == before {
                            return Ok(());
                        }
                    }
                    self.take(Take::new(queue, reservation), false, None)
                        .await?;
                    reserving.give_back.dismiss();
                }
                Err(nothing) if !has_ends => {
                    let names = self.node.names(nothing.followed.iter().map(|it| it.0));
                    ends = self.ends(&nothing.followed, &names).await;
                    has_ends = true;
                }
                Err(nothing) if nothing.is_looked_at => sleep(RETRY_INTERVAL).await,
                Err(_) => return Ok(()),
            }
        }
    }
}
