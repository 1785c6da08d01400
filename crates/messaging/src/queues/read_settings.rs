//! Reads the settings of a queue, without the cost of counting its messages.

use serde::{Deserialize, Serialize};

use super::{ConfigState, Queues, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, TopicName};
use pilgrimage_engine::queue::Settings;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadSettings {
    queue: GroupName,
    awaits_commit: bool,
}

coordinator_request!(
    ReadSettings,
    "/queue/read-settings",
    Settings,
    |asked, context| {
        let settings = find(context, &asked.queue)?.settings().clone();
        if !asked.awaits_commit {
            context.defer();
        }
        Ok(settings)
    }
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadConfig(GroupName);

coordinator_request!(
    ReadConfig,
    "/queue/read-config",
    ConfigState,
    |asked, context| Ok(ConfigState::of(find(context, &asked.0)?))
);

impl Queues {
    /// The committed configuration of a queue, if that exists.
    #[boxed]
    pub async fn config_state(&self, queue: &GroupName) -> Result<Option<ConfigState>, GroupError> {
        if !self.coordinators.has_groups() {
            return Ok(None);
        }
        let request = ReadConfig(queue.clone());
        match self.coordinators.request(queue, request).await {
            Err(error) if error.code() == Code::GroupNotFound => Ok(None),
            state => state.map(Some),
        }
    }

    /// The committed settings of a queue.
    pub async fn queue_settings(&self, queue: &GroupName) -> Result<Settings, GroupError> {
        self.read_settings(queue, true).await
    }

    /// Whether `source` or another topic of the queue is untiered. The others do not count while they are unknown.
    pub(crate) async fn has_untiered(&self, queue: &GroupName, source: &TopicName) -> bool {
        let others = self.consumed_topics(queue).await;
        let others = others.unwrap_or_default();
        let topics = others.iter().chain([source]);
        let mut topics = topics.filter_map(|name| self.node.find_topic(name));
        topics.any(|it| self.topics.is_untiered(it.entry.id))
    }

    /// The settings that the queue's next request will meet, for authorising that request. Reading them neither starts
    /// a flush nor waits for one.
    pub async fn uncommitted_settings(&self, queue: &GroupName) -> Result<Settings, GroupError> {
        self.read_settings(queue, false).await
    }

    #[boxed]
    async fn read_settings(
        &self,
        queue: &GroupName,
        awaits_commit: bool,
    ) -> Result<Settings, GroupError> {
        if !self.coordinators.has_groups() {
            return Err(GroupError::Denied(Denial::NoQueue(queue.clone())));
        }
        let request = ReadSettings {
            queue: queue.clone(),
            awaits_commit,
        };
        self.coordinators.request(queue, request).await
    }
}
