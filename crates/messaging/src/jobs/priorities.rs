//! Finds or creates the topic for the jobs of a priority (PROTOCOL Q33).

use super::{JobError, Jobs};
use crate::GroupError;
use crate::queues::priorities::{CheckPriority, Uptake};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, Priority, TopicName};

impl Jobs {
    /// None for `normal`.
    pub(super) fn priority_of(&self, id: &JobId) -> Option<Priority> {
        Some(self.topics.priority_of(&id.topic)?.1)
    }

    /// Refuses priorities below their cluster level.
    pub async fn require_priorities(&self) -> Result<(), GroupError> {
        let what = "a priority other than normal";
        Ok(self.node.require(Capability::Priorities, what).await?)
    }

    /// Sees to it that the queue consumes `topic` as that of a priority. It has [admitted](Self::admit) its `base`.
    #[boxed]
    pub async fn admit_priority(
        &self,
        queue: &GroupName,
        base: &TopicName,
        topic: &TopicName,
    ) -> Result<(), JobError> {
        let refuse = |why| Err(JobError::NoPriorities(queue.clone(), why));
        let request = CheckPriority(queue.clone(), topic.clone());
        let asking = self.coordinators.request(queue, request);
        // A coordinator that is unavailable follows the topic once it is back.
        let uptake = tokio::time::timeout(self.patience(queue), asking).await;
        let uptake = uptake.ok().and_then(Result::ok);
        let unrelated = || Err(JobError::UnrelatedTopic(queue.clone(), topic.clone()));
        match uptake {
            Some(Uptake::LatestPerKey) => return refuse("has latest_per_key"),
            Some(Uptake::KeyOrdered) => return Err(JobError::OrderedPriorities(queue.clone())),
            Some(Uptake::Letters) => return unrelated(),
            Some(Uptake::Consumed | Uptake::Unknown) | None => {}
        }
        let base = self.topics.topic_for_produce(base).await;
        let base = base.map_err(GroupError::from)?;
        base.check_writable().map_err(GroupError::from)?;
        if base.cleanup.compacts() {
            return refuse("consumes a compacted topic");
        }
        let found = self.node.known_topic(topic).await;
        let is_new = found.map_err(GroupError::from)?.is_none();
        if is_new {
            let created = self.topics.create_priority_topic(&base, topic).await;
            created.map_err(GroupError::from)?;
        }
        if self.topics.priority_of(topic).is_none() {
            return unrelated();
        }
        if is_new || uptake == Some(Uptake::Unknown) {
            // So that the job can be followed at once, through any node. One that lags catches up soon.
            let _ = self.node.catch_up_all().await;
        }
        Ok(())
    }
}
