//! Reads the settings of a queue, without the cost of counting its messages.

use serde::{Deserialize, Serialize};

use super::{ConfigState, QueueConfig, Queues, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code, GroupName};
use pilgrimage_engine::queue::Settings;

/// From cluster level 7.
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

/// From cluster level 8.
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
        let state = if self.node.allows(Capability::LastingLimits) && self.coordinators.has_groups()
        {
            self.coordinators
                .request(queue, ReadConfig(queue.clone()))
                .await
        } else {
            self.described_config_state(queue).await
        };
        match state {
            Err(error) if error.code() == Code::GroupNotFound => Ok(None),
            state => state.map(Some),
        }
    }

    /// An older coordinator does not say whether a queue is busy, so its counts must tell.
    async fn described_config_state(&self, queue: &GroupName) -> Result<ConfigState, GroupError> {
        let (settings, standings) = self.coordinated_state(queue).await?;
        let state = self.message_reader.state(queue).await?;
        Ok(ConfigState {
            config: QueueConfig {
                settings,
                latest_per_key: state.latest_per_key,
                fairness: state.fairness,
                urgent: state.urgent,
            },
            is_busy: standings.iter().any(|it| it.counts.known() != 0),
        })
    }

    /// The committed settings of a queue.
    pub async fn queue_settings(&self, queue: &GroupName) -> Result<Settings, GroupError> {
        self.read_settings(queue, true).await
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
        if !self.node.allows(Capability::QueueExchanges) || !self.coordinators.has_groups() {
            return Ok(self.coordinated_state(queue).await?.0);
        }
        let request = ReadSettings {
            queue: queue.clone(),
            awaits_commit,
        };
        self.coordinators.request(queue, request).await
    }
}
