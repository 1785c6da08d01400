//! Schedules: records that the cluster writes on a timetable.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::NewRecord;
use pilgrimage_core::types::{Code, cron, time_zone};

/// Header of a schedule's record: the schedule's name.
pub const SCHEDULE_NAME: &str = "schedule-name";
/// Header of a schedule's record: its due time, in RFC 3339 and UTC.
pub const SCHEDULE_TIME: &str = "schedule-time";
/// Header of a schedule's record: `true` if it was written on request.
pub const SCHEDULE_MANUAL: &str = "schedule-manual";

/// The whole definition of a schedule. Give exactly one of `cron` and `every`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ScheduleSettings {
    /// The topic that gets the records; a missing one is created.
    pub topic: String,
    /// The record, at most 16 KiB as JSON and without `timestamp`.
    pub record: NewRecord,
    /// Five fields (minute, hour, day, month, weekday), or a name such as `@daily`. The forms of EventBridge, Spring,
    /// Quartz and Kubernetes are translated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The IANA time zone of `cron`, such as `Europe/Berlin`; by default `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// An interval from `1s` to `366d`. The due times are its multiples since 1970, so `1h` is due on the hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Which missed times are written late; by default `latest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<MissedTimes>,
    /// Stores a JSON key and value in the wire format of the topic's subjects; off by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encode: Option<bool>,
}

impl ScheduleSettings {
    /// Settings that still lack `cron` or `every`.
    pub fn new(topic: impl Into<String>, record: NewRecord) -> Self {
        Self {
            topic: topic.into(),
            record,
            cron: None,
            timezone: None,
            every: None,
            missed: None,
            encode: None,
        }
    }

    /// Spells `cron` and `timezone` as a node stores them. What a node would refuse is left for it to refuse.
    pub fn normalize_timing(&mut self) {
        let given = self.cron.clone();
        if let Some(Ok((expression, named))) = given.as_deref().map(cron::translate) {
            let zones = named.zip(self.timezone.as_deref());
            if zones.is_none_or(|(named, stated)| named.eq_ignore_ascii_case(stated)) {
                self.cron = Some(expression);
                self.timezone = self.timezone.take().or(named.map(str::to_owned));
            }
        }
        if let Some((name, _)) = self.timezone.as_deref().and_then(time_zone) {
            self.timezone = Some(name.to_owned());
        }
    }
}

/// What happens to due times that could not be written within five seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissedTimes {
    /// The newest of them is written.
    #[default]
    Latest,
    /// The newest 1,000 of them are written, oldest first.
    All,
    /// None of them is written.
    Skip,
}

/// What a schedule is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleState {
    /// It writes a record at each due time.
    Active,
    /// Its last attempt to write failed, or the next one would; see `error`.
    Failing,
    /// It has no due times until it is resumed.
    Paused,
    /// Its coordinator did not respond, so its last time and its counts are absent.
    Unknown,
}

/// Why a schedule cannot write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleProblem {
    /// The kind of error.
    pub code: Code,
    /// The cause. A caller who may not change the schedule gets only the meaning of `code`.
    pub detail: String,
}

/// A schedule. Times are in RFC 3339 and UTC.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Schedule {
    /// The schedule's name.
    pub name: String,
    /// What it is doing.
    pub state: ScheduleState,
    /// Why it is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ScheduleProblem>,
    /// The topic that gets the records.
    pub topic: String,
    /// The record; absent for a caller who may not change the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<NewRecord>,
    /// Its cron expression, unless it has an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of `cron`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// Its interval in milliseconds, unless it has a cron expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// Which missed times are written late.
    pub missed: MissedTimes,
    /// Whether the record is stored in the wire format of the topic's subjects.
    pub encode: bool,
    /// The user with whose permissions it writes; absent without authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When it was created.
    pub created_at: String,
    /// The next due time; absent while it is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_time: Option<String>,
    /// That time and the four after it, each with the offset of `timezone` instead of UTC.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next_times: Vec<String>,
    /// The due time of its last record, not counting those written on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_time: Option<String>,
    /// Due times that have a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<u64>,
    /// Missed times that got no record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<u64>,
    /// The node that runs it; absent while none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether the caller may pause, resume and replace it.
    pub may_change: bool,
    /// Whether the caller may run it now.
    pub may_run: bool,
    /// Whether the caller may delete it.
    pub may_delete: bool,
}

/// The schedules, by name.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ScheduleList {
    /// The schedules.
    pub schedules: Vec<Schedule>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// The schedule of a task.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskSchedule {
    /// The task's name. Its jobs have the value `{}`.
    pub task: String,
    /// As that of any schedule.
    pub cron: String,
    /// The IANA time zone of `cron`; by default `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// The topic that gets its jobs; by default that of the queue's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// All schedules that one release of an app has.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskSchedules {
    /// Up to 1,000, each of another task.
    pub schedules: Vec<TaskSchedule>,
}

/// The response to a declaration of schedules.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SchedulesDeclared {
    /// After how many milliseconds the worker declares them again. They last three times as long.
    pub renew_ms: u64,
}
