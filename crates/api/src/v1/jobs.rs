//! Jobs: the messages of a queue, with an id, progress and a result.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::{DeadLetterId, Message, MessageState, NewRecord, Problem};
pub use pilgrimage_core::types::Priority;
use pilgrimage_core::types::TopicName;

/// What follows a queue's name in that of the topic of its progress and results.
pub const RESULTS_SUFFIX: &str = ".results";

/// Names a job as `TOPIC:PARTITION:OFFSET:TIMESTAMP`. The timestamp tells it from one of an earlier topic of that name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub struct JobId {
    /// The topic of its record.
    pub topic: TopicName,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp: i64,
}

/// A text that is no [`JobId`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvalidJobId;

impl fmt::Display for InvalidJobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "a job's id is TOPIC:PARTITION:OFFSET:TIMESTAMP, as in mails:0:17:1795382203298",
        )
    }
}

impl std::error::Error for InvalidJobId {}

impl JobId {
    /// The id of the record that a write has stored there.
    pub fn new(topic: TopicName, partition: u32, offset: u64, timestamp: i64) -> Self {
        Self {
            topic,
            partition,
            offset,
            timestamp,
        }
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}:{}:{}",
            self.topic, self.partition, self.offset, self.timestamp
        )
    }
}

impl FromStr for JobId {
    type Err = InvalidJobId;

    /// White space around the id is ignored.
    fn from_str(text: &str) -> Result<Self, InvalidJobId> {
        let mut parts = text.trim().split(':');
        let mut parse = || {
            let id = Self {
                topic: parts.next()?.parse().ok()?,
                partition: parts.next()?.parse().ok()?,
                offset: parts.next()?.parse().ok()?,
                timestamp: parts.next()?.parse().ok()?,
            };
            parts.next().is_none().then_some(id)
        };
        parse().ok_or(InvalidJobId)
    }
}

impl TryFrom<String> for JobId {
    type Error = InvalidJobId;

    fn try_from(text: String) -> Result<Self, InvalidJobId> {
        text.parse()
    }
}

impl From<JobId> for String {
    fn from(id: JobId) -> Self {
        id.to_string()
    }
}

impl TryFrom<&Message> for JobId {
    type Error = InvalidJobId;

    fn try_from(message: &Message) -> Result<Self, InvalidJobId> {
        let (topic, record) = (
            message.topic.parse().map_err(|_| InvalidJobId)?,
            &message.record,
        );
        Ok(Self::new(
            topic,
            record.partition,
            record.offset,
            record.timestamp,
        ))
    }
}

/// Keeps a `null` that is there apart from a field that is not.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// A job. The fields that do not apply are absent.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Job {
    /// `TOPIC:PARTITION:OFFSET:TIMESTAMP` of its record.
    #[schema(value_type = String)]
    pub id: JobId,
    /// The priority that it was submitted with. Absent for `normal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub priority: Option<Priority>,
    /// The name of its task, from the header `task` of its record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// Its unique name, from the header `job-unique`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<String>,
    /// Its key as text, if that is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Its key as base64, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Only `not_reached`, `delayed`, `in_flight` and `retrying` are not final.
    pub state: MessageState,
    /// The number of its latest delivery, snoozed ones included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// When a delayed or retrying job is due, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<i64>,
    /// The last value that its latest attempt has reported.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Value, required = false)]
    pub progress: Option<Box<RawValue>>,
    /// What its worker has stored. A job that was only accepted is `done` without one.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Value, required = false)]
    pub result: Option<Box<RawValue>>,
    /// Why it is `done` without a result, although its handler has returned one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result_error: Option<String>,
    /// Why its latest failure failed. After a failover, only dead jobs have it until they fail again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The stack trace of that failure. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// Whether it had a result, which retention has deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub result_expired: bool,
    /// The job that a retry or a redrive has made of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub retried_as: Option<JobId>,
    /// Its place in the dead-letter topic. Only a list with `letters` has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub letter: Option<DeadLetterId>,
    /// The job that has replaced it, or that follows its children. Except in a list, all fields but `id` are then that job's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub successor: Option<JobId>,
    /// The job that has spawned it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub parent: Option<JobId>,
    /// The children that it follows. Lists leave it out until the job has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub children: Option<JobChildren>,
    /// When it expires unless its first attempt has begun, from the header `job-expires`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<i64>,
    /// The timestamp of its record, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<i64>,
    /// When its running or final attempt began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<i64>,
    /// When it got its result, died or was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<i64>,
    /// The value of its record, if that is JSON or text. Only a filtered list and a read with `input=true` have it.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Value, required = false)]
    pub input: Option<Box<RawValue>>,
    /// That value as base64, if it is binary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_base64: Option<String>,
}

/// How far the children of a job are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobChildren {
    /// Their number.
    pub total: u32,
    /// How many of them have ended in any way.
    pub ended: u32,
}

/// The children with which a worker finishes a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobSpawn {
    /// The token of its delivery.
    pub token: String,
    /// Up to 100,000 jobs.
    pub children: Vec<SpawnedJob>,
    /// The job that runs once they have all ended.
    pub then: SpawnedJob,
}

/// A job of a [`JobSpawn`].
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SpawnedJob {
    /// Any JSON value.
    #[schema(value_type = Value)]
    pub value: Box<RawValue>,
    /// The headers of its record, such as `task`. It cannot have `job-unique`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    pub headers: BTreeMap<String, String>,
}

/// Which jobs a list has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobFilter {
    /// Those in any state.
    All,
    /// Those that wait for a worker, which includes the retries that are due.
    #[serde(alias = "not_reached")]
    Waiting,
    /// Those that wait for their due time, which includes the other retries.
    Delayed,
    /// Those that a worker has.
    #[serde(alias = "in_flight")]
    Running,
    /// Those that have failed or were snoozed, and will run again.
    Retrying,
    /// Those that a worker has finished.
    Done,
    /// Those that were rejected, or have used up their deliveries.
    Dead,
    /// Those that were cancelled.
    #[serde(alias = "canceled")]
    Cancelled,
    /// Those that have not begun in time.
    Expired,
}

impl fmt::Display for JobFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for JobFilter {
    type Err = String;

    /// Case and surrounding white space are ignored.
    fn from_str(text: &str) -> Result<Self, String> {
        serde_json::from_value(text.trim().to_lowercase().into()).map_err(|_| {
            "a state is all, waiting, delayed, running, retrying, done, dead, cancelled or expired".into()
        })
    }
}

/// Jobs of a queue. A page may be short or empty although there are more.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// The newest first. Children, and a list without a filter, are ordered by topic, partition and offset.
    pub jobs: Vec<Job>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// How many jobs the list of each state has. A retrying job also counts as waiting or delayed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobCounts {
    /// Those in any state.
    pub all: u64,
    /// Those that wait for a worker.
    pub waiting: u64,
    /// Those that wait for their due time, or for the end of a backoff.
    pub delayed: u64,
    /// Those that a worker has.
    pub running: u64,
    /// Those that have failed or were snoozed, and will run again.
    pub retrying: u64,
    /// Those that a worker has finished.
    pub done: u64,
    /// Those that are dead, whether or not their letters are pending.
    pub dead: u64,
    /// Those that were cancelled.
    pub cancelled: u64,
    /// Those that have not begun in time.
    pub expired: u64,
    /// The states whose counts are only lower bounds.
    #[schema(value_type = Vec<String>)]
    pub at_least: Vec<JobFilter>,
}

/// What a worker reports while it runs a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobProgress {
    /// The token of its delivery.
    pub token: String,
    /// Up to 10,000 JSON values, the oldest first.
    #[schema(value_type = Vec<Value>)]
    pub values: Vec<Box<RawValue>>,
}

/// The result with which a worker finishes a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobResult {
    /// The token of its delivery.
    pub token: String,
    /// Any JSON value that fits into a record of the results' topic. Send either this or `error`.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Value, required = false)]
    pub value: Option<Box<RawValue>>,
    /// Why the job has no result, although it is done. Its first 1,024 bytes become `result_error`. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The result with which an acknowledgement finishes a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobCompletion {
    /// The token of its delivery.
    pub token: String,
    /// The job's id.
    #[schema(value_type = String)]
    pub id: JobId,
    /// Any JSON value that fits into a record of the results' topic. Send either this or `error`.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Value, required = false)]
    pub value: Option<Box<RawValue>>,
    /// Why the job has no result, although it is done. Its first 1,024 bytes become `result_error`. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// False if this delivery has reported no progress, which lets the job's callers have it sooner; absent = true.
    #[serde(default = "yes")]
    #[schema(required = false)]
    pub has_progress: bool,
}

fn yes() -> bool {
    true
}

/// A result that is not stored. Its job is still locked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedResult {
    /// The token of its delivery.
    pub token: String,
    /// Why, and whether a retry may succeed.
    pub problem: Problem,
}

/// New jobs, and earlier ones to wait for.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct JobSubmission {
    /// Up to 10,000 records for the queue's topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<NewRecord>,
    /// The ids of up to 10,000 earlier jobs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub ids: Vec<JobId>,
}

/// A line of the response to a [`JobSubmission`]. It has `ids`, or `job`, or `id` and `problem`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobLine {
    /// The ids of the new jobs, in their order. Only the first line has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, nullable = false)]
    pub ids: Option<Vec<JobId>>,
    /// A job that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub job: Option<Job>,
    /// A job that this response cannot follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false)]
    pub id: Option<JobId>,
    /// Why it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub problem: Option<Problem>,
}

/// A message to put off without spending a delivery. Build it from the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Snooze {
    /// The message's token.
    pub token: String,
    /// Delay before the next delivery, at most 7 days; absent = none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
    /// Whether the other messages of its key wait too, for at most an hour. That needs a fair queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_key: bool,
    /// Why it waits. It is the job's `last_error`, although no attempt has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl From<String> for Snooze {
    fn from(token: String) -> Self {
        Self {
            token,
            delay: None,
            whole_key: false,
            reason: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_four_parts() {
        let id = JobId::new("ai.now".parse().unwrap(), 1, 17, -5);
        assert_eq!(
            (id.to_string(), " ai.now:1:17:-5\n".parse()),
            ("ai.now:1:17:-5".into(), Ok(id))
        );
        for invalid in [
            "",
            "ai",
            "ai:0:1",
            "ai:0:1:2:3",
            "ai:-1:1:2",
            "a b:0:1:2",
            "ai:0:1:2/result",
        ] {
            assert_eq!(invalid.parse::<JobId>(), Err(InvalidJobId), "{invalid}");
        }
    }
}
