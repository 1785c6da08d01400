//! Checks changes of schedules without storing them.

use super::UserSchedules;
use crate::Result;
use crate::timetable::Timing;
use pilgrimage_api::v1::{Addressed, ScheduleSettings};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::definitions::Owned;

impl UserSchedules<'_> {
    /// Refuses what `put` would refuse now, apart from what depends on the topic. Returns the record to try there.
    #[boxed]
    pub async fn check_put(
        &self,
        name: &GroupName,
        settings: &ScheduleSettings,
        record: String,
    ) -> Result<Addressed> {
        let (draft, _) = self.validated(name, settings, record).await?;
        draft.given_record_at(self.schedules, self.schedules.node.now())
    }

    /// The next due times of the timing in these settings. It reads nothing of the cluster, and so needs no right.
    pub fn forecast(&self, settings: &ScheduleSettings) -> Result<Vec<String>> {
        let now = self.schedules.node.now();
        Ok(Timing::of(settings, now)?.forecast(now)?)
    }

    pub async fn check_delete(&self, name: &GroupName) -> Result<()> {
        self.definition(name)
            .await?
            .check_managing(self.user, Operation::Delete)
    }
}
