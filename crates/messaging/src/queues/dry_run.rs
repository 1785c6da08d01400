//! Checks a queue's settings without storing them.

use super::{FairnessPatch, Queues};
use crate::coordinators::error::Denial;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code, GroupName};
use pilgrimage_engine::queue::{Fairness, Refusal, Settings};

impl Queues {
    /// Refuses what [`put_queue`](Self::put_queue) would refuse now, apart from missing topics.
    #[boxed]
    pub async fn check_put(
        &self,
        queue: &GroupName,
        settings: &Settings,
        start: From,
        latest_per_key: Option<bool>,
        fairness: &FairnessPatch,
    ) -> Result<(), GroupError> {
        let valid = settings.check().and_then(|()| Settings::check_name(queue));
        valid.map_err(|error| GroupError::Denied(Refusal::Settings(error).into()))?;
        if latest_per_key == Some(true) && !self.node.allows_by_now(Capability::LatestPerKey).await
        {
            let why = "needs cluster level 4: run `pilgrimage cluster finalize`";
            return Err(GroupError::Denied(Denial::LatestPerKey(why.into())));
        }
        self.check_fairness(fairness).await?;
        let check_limits = |before: Fairness| match fairness.apply(before, settings.key_ordered) {
            Ok(_) => Ok(()),
            Err(invalid) => Err(GroupError::Denied(Refusal::Settings(invalid).into())),
        };
        self.check_topic_change(queue, &settings.topics, start)
            .await?;
        self.check_reminder_settings(queue, settings, start, latest_per_key)
            .await?;
        let (before, standings) = match self.coordinated_state(queue).await {
            Err(error) if error.code() == Code::GroupNotFound => {
                return check_limits(Fairness::default());
            }
            state => state?,
        };
        check_limits(self.message_reader.state(queue).await?.fairness)?;
        let was_latest = self.queue_details(queue).await?.0;
        let is_busy = standings.iter().any(|it| it.counts.known() != 0);
        let is_refused = |was_on: bool, is_on: bool| was_on != is_on && (was_on || is_busy);
        if is_refused(before.key_ordered, settings.key_ordered) {
            return Err(GroupError::Denied(Refusal::KeyOrderIsFixed.into()));
        }
        if is_refused(was_latest, latest_per_key.unwrap_or(was_latest)) {
            let why =
                "cannot be turned off, and can be turned on only while no message is unfinished";
            return Err(GroupError::Denied(Denial::LatestPerKey(why.into())));
        }
        Ok(())
    }
}
