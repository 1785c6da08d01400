//! Sees to it that a submitted job has a queue that will run it (PROTOCOL Q39).

use std::time::Duration;

use super::{JobError, Jobs};
use crate::coordinators::error::Denial;
use crate::queues::Presence;
use crate::{Authenticated, GroupError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, GroupName, TopicName};

/// How long a submission waits to learn its queue's topics from a coordinator on this node, which can only be busy.
const LOCAL_PRESENCE_TIMEOUT: Duration = Duration::from_secs(5);

impl Jobs {
    /// How long a submission waits for its queue's coordinator.
    pub(super) fn patience(&self, queue: &GroupName) -> Duration {
        tuning::deadline(match self.coordinators.is_here(queue) {
            true => LOCAL_PRESENCE_TIMEOUT,
            false => self.node.options().cluster.round_trip.get() * 5 / 2,
        })
    }

    /// Refuses a topic whose records the queue would never run, and creates a missing queue. `user` may write the topic.
    /// Jobs are taken unchecked while the queue's coordinator is unavailable.
    #[boxed]
    pub async fn admit(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        user: Option<&Authenticated>,
    ) -> Result<(), JobError> {
        let reading = tokio::time::timeout(self.patience(queue), self.queues.presence(queue));
        let mut presence = match reading.await {
            Ok(Ok(presence)) => presence,
            Ok(Err(error @ GroupError::Denied(Denial::IsGroup(_)))) => return Err(error.into()),
            Ok(Err(_)) | Err(_) => return Ok(()),
        };
        let lacks_queue = match &presence {
            Presence::Settled(_) => false,
            Presence::Provisional(_) => !presence.has_topic(topic),
            Presence::Deleted(_) | Presence::Missing => true,
        };
        if lacks_queue {
            if !self.node.allows(Capability::ImplicitQueues) {
                return Ok(());
            }
            // A subscription's queue has a name that no topic can have.
            TopicName::try_from(queue.as_str()).map_err(GroupError::from)?;
            // Otherwise the writer of any topic could give jobs to the workers of any queue.
            let is_own = topic.as_str() == queue.as_str() || presence.has_topic(topic);
            if !is_own && user.is_some_and(|it| !may_create(it, queue)) {
                return Err(JobError::NoQueueFor(queue.clone(), topic.clone()));
            }
            self.queues.create_for_job(queue, topic, presence).await?;
            // A worker may have been first, with other topics.
            presence = self.queues.presence(queue).await?;
        }
        match presence {
            Presence::Settled(settings) if !settings.topics.contains(topic) => {
                Err(JobError::ForeignTopic(queue.clone(), topic.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Prepares a queue that has admitted jobs with terms.
    #[boxed]
    pub async fn admit_terms(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        has_names: bool,
    ) -> Result<(), GroupError> {
        let what = "a job that is unique or expires";
        self.node.require(Capability::JobTerms, what).await?;
        // A replaced job leads to its successor through that topic.
        if has_names && self.node.options().auto_create_topics {
            self.ensure_results_topic(queue, topic).await?;
        }
        self.coordinators.announce_terms(queue).await;
        Ok(())
    }
}

/// Whether the user could create the queue with an acquire or a `PUT`.
fn may_create(user: &Authenticated, queue: &GroupName) -> bool {
    let queue = Resource::Group(queue.clone());
    user.may(Operation::Read, &queue) || user.may(Operation::Create, &queue)
}
