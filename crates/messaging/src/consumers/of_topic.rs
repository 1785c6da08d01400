//! Finds the consumers of one topic.

use super::{Consumers, ListGroups, ListQueues, ListedQueue};
use crate::groups::offsets::places;
use crate::{GroupError, Listed};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicId};
use pilgrimage_engine::group::REDRIVE;

impl Consumers {
    /// The queues that consume a topic, also those of subscriptions, each with only its partitions of that topic.
    #[boxed]
    pub async fn queues_of(&self, topic: TopicId) -> Listed<ListedQueue> {
        let mut listed = self.coordinators.request_all(ListQueues::all()).await;
        listed.all.retain_mut(|(_, standings)| {
            standings.retain(|it| it.topic == topic);
            !standings.is_empty()
        });
        self.with_bounds(listed).await
    }

    /// Whether a subscription, a consumer group or another queue than `own` reads the topic.
    #[boxed]
    pub async fn has_other_readers(
        &self,
        topic: TopicId,
        own: &GroupName,
    ) -> Result<bool, GroupError> {
        let (queues, groups) = tokio::join!(
            self.coordinators.request_all(ListQueues::all()),
            self.coordinators.request_all(ListGroups::default()),
        );
        let view = self.node.view();
        let has_queue = (queues.all.iter())
            .any(|(name, all)| name != own && all.iter().any(|it| it.topic == topic));
        // The group that tracks the redrives from a dead-letter topic is no reader.
        let has_group = groups.all.iter().any(|(name, group)| {
            !name.as_str().ends_with(REDRIVE) && places(group, &view).keys().any(|it| it.0 == topic)
        });
        match (has_queue || has_group, queues.missing.or(groups.missing)) {
            (false, Some(error)) => Err(error),
            (is_read, _) => Ok(is_read),
        }
    }
}
