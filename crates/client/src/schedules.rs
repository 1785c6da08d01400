//! Schedules: records that the cluster writes on a timetable.

use reqwest::Method;

use super::{Client, ClientError, Idempotency};
use pilgrimage_api::v1::{Position, Schedule, ScheduleList, ScheduleSettings};
use pilgrimage_core::types::GroupName;

fn path(name: &GroupName, action: &str) -> String {
    format!("/v1/schedules/{name}{action}")
}

impl Client {
    /// Creates or replaces a schedule. Repeating this with the same timing neither moves nor loses a due time.
    ///
    /// # Errors
    /// Status 400 for an invalid timing, or a record that the topic would refuse; any [`ClientError`].
    pub async fn put_schedule(
        &self,
        name: &GroupName,
        settings: &ScheduleSettings,
    ) -> Result<Schedule, ClientError> {
        let call = self.request(Method::PUT, &path(name, ""));
        let call = call.with(|request| request.json(settings));
        call.repeatable(true).json().await
    }

    /// All schedules, by name.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn schedules(&self) -> Result<ScheduleList, ClientError> {
        let mut all: ScheduleList = self.page("/v1/schedules", None).await?;
        while let Some(token) = all.next_page_token {
            let page: ScheduleList = self.page("/v1/schedules", Some(token)).await?;
            all.schedules.extend(page.schedules);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// A schedule's settings, state, and next and last times.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn schedule(&self, name: &GroupName) -> Result<Schedule, ClientError> {
        self.request(Method::GET, &path(name, "")).json().await
    }

    /// Deletes a schedule. Its topic and its records are kept.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delete_schedule(&self, name: &GroupName) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &path(name, ""));
        call.answer().await.map(drop)
    }

    /// Pauses a schedule.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn pause_schedule(&self, name: &GroupName) -> Result<Schedule, ClientError> {
        let call = self.request(Method::POST, &path(name, "/pause"));
        call.repeatable(true).json().await
    }

    /// Resumes a schedule with its next due time.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn resume_schedule(&self, name: &GroupName) -> Result<Schedule, ClientError> {
        let call = self.request(Method::POST, &path(name, "/resume"));
        call.repeatable(true).json().await
    }

    /// Writes a schedule's record now, once, apart from its timetable.
    ///
    /// # Errors
    /// `group_not_found`; any error of a write to its topic; any [`ClientError`].
    pub async fn run_schedule(&self, name: &GroupName) -> Result<Position, ClientError> {
        let call = self.request(Method::POST, &path(name, "/run"));
        call.under(Idempotency::default().key()).json().await
    }
}
