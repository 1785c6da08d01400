//! Reads the settings of a queue, without the cost of counting its messages.

use serde::{Deserialize, Serialize};

use super::{Queues, find};
use crate::GroupError;
use crate::coordinators::question;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName};
use pilgrimage_engine::queue::Settings;

/// From cluster level 7.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadSettings {
    queue: GroupName,
    awaits_commit: bool,
}

question!(
    ReadSettings,
    "/queue/read-settings",
    Settings,
    |asked, desk| {
        let settings = find(desk, &asked.queue)?.settings().clone();
        if !asked.awaits_commit {
            desk.defer();
        }
        Ok(settings)
    }
);

impl Queues {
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
        self.coordinators.consult(queue, request).await
    }
}
