//! The embedded API for fair and paused queues.

use crate::GroupError;
use crate::{Broker, FairnessPatch, QueueControls};
use pilgrimage_api::v1::KeyBacklogs;
use pilgrimage_core::types::GroupName;

impl Broker {
    /// Changes how an existing queue shares its consumers among keys. That also applies to its backlog.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn set_queue_fairness(
        &self,
        queue: &GroupName,
        patch: FairnessPatch,
    ) -> Result<(), GroupError> {
        self.features.queues.set_fairness(queue, patch).await
    }

    /// Makes a queue look empty until it is resumed. Writes and acknowledgements continue.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn pause_queue(&self, queue: &GroupName) -> Result<(), GroupError> {
        self.features.queues.set_paused(queue, true).await
    }

    /// Ends a queue's pause, and wakes its waiting consumers.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn resume_queue(&self, queue: &GroupName) -> Result<(), GroupError> {
        self.features.queues.set_paused(queue, false).await
    }

    /// The fairness, the limits and the pause of a queue.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn queue_controls(&self, queue: &GroupName) -> Result<QueueControls, GroupError> {
        let queues = &self.features.queues;
        // This refuses a missing queue.
        queues.queue_settings(queue).await?;
        queues.controls(queue).await
    }

    /// The 100 keys with the most waiting messages, and the limits that hold them back.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn queue_keys(&self, queue: &GroupName) -> Result<KeyBacklogs, GroupError> {
        self.features.queues.keys(queue).await
    }
}
