//! What a queue or a subscription with `latest_per_key` may require of its topics.

use std::collections::BTreeSet;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Outcome, TopicName};

/// The topics that a request puts under `latest_per_key`.
pub(crate) struct ReminderTopics(BTreeSet<TopicName>);

impl ReminderTopics {
    /// Authorises a change to these `topics`. `before` has those that were under the setting, if it was on.
    pub(crate) async fn authorize(
        caller: &Caller,
        before: Option<BTreeSet<TopicName>>,
        topics: BTreeSet<TopicName>,
        latest_per_key: Option<bool>,
    ) -> Result<Self, ApiError> {
        if !latest_per_key.unwrap_or(before.is_some()) {
            return Ok(Self(BTreeSet::new()));
        }
        let added = &topics - &before.unwrap_or_default();
        if let Some(user) = caller.user() {
            for topic in &added {
                user.authorize_reminders(topic).await?;
            }
        }
        // A request that names the setting again also covers a topic that was recreated.
        Ok(Self(latest_per_key.map_or(added, |_| topics)))
    }

    /// After the change, gives one key form to those that the caller may alter.
    pub(crate) async fn mark(self, app: &AdmittedApp, caller: &Caller) -> Result<(), ApiError> {
        for topic in self.0 {
            let resource = Resource::Topic(topic.clone());
            let user = caller.user();
            if user.is_none_or(|user| user.may(Operation::Alter, &resource)) {
                let marked = app
                    .queues
                    .reminder_topics
                    .require_one_key_form(&topic)
                    .await;
                marked.map_err(|error| ApiError::from(error).with_outcome(Outcome::Unknown))?;
            }
        }
        Ok(())
    }
}
