//! Health as the API reports it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Holdup, QueueReport};
use crate::types::Priority;

/// What a health report is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ConsumerKind {
    /// A consumer group.
    Group,
    /// A queue.
    Queue,
    /// A push subscription.
    Subscription,
    /// A schedule.
    Schedule,
    /// A source of webhooks.
    Source,
}

impl ConsumerKind {
    /// The value as it is written in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Queue => "queue",
            Self::Subscription => "subscription",
            Self::Schedule => "schedule",
            Self::Source => "source",
        }
    }
}

/// A state of health. Where several apply, the first in this list is reported first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HealthState {
    /// A subscription's endpoint is down, a schedule cannot write, or a source refuses events.
    Failing,
    /// A subscription or a schedule is paused.
    Paused,
    /// A queue has reached its limit of unfinished messages.
    Full,
    /// Records wait, and their consumer finishes none, or one keeps failing.
    Stuck,
    /// There are dead letters that were neither redriven nor discarded.
    DeadLetters,
    /// Within the last hour, unfinished records were found to be deleted or dropped.
    RecordsLost,
    /// Records arrive faster than they are finished, or a queue's higher priorities starve a lower one.
    FallingBehind,
    /// Records wait, and no consumer takes them.
    NoConsumers,
    /// A node does not respond, or there are too few samples.
    Unknown,
    /// It makes progress, or has nothing to do.
    Healthy,
}

impl HealthState {
    /// The value as it is written in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Paused => "paused",
            Self::Full => "full",
            Self::Stuck => "stuck",
            Self::DeadLetters => "dead_letters",
            Self::RecordsLost => "records_lost",
            Self::FallingBehind => "falling_behind",
            Self::NoConsumers => "no_consumers",
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
        }
    }
}

/// The health of one group, queue, subscription or schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConsumerHealth {
    /// Its kind.
    pub kind: ConsumerKind,
    /// Its name.
    pub name: String,
    /// The state of its first problem; without one, `healthy` or `unknown`.
    pub state: HealthState,
    /// The state has lasted at least this long. The count restarts when its node restarts or changes.
    pub duration_ms: u64,
    /// Everything that is wrong.
    pub problems: Vec<ConsumerProblem>,
    /// Whether it has problems, and a subscription's endpoint is the cause of them all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub endpoint: bool,
}

/// One thing that is wrong with a group, queue, subscription or schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConsumerProblem {
    /// The kind of problem.
    pub state: HealthState,
    /// It has lasted at least this long.
    pub duration_ms: u64,
    /// What is wrong.
    pub detail: String,
    /// What to do about it.
    pub hint: String,
    /// Of a group's affected partitions, the one that has waited longest, as `TOPIC/PARTITION`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// Only nodes up to version 0.8.0 report it: how much longer they keep the unfinished records of an idle consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_for_ms: Option<u64>,
    /// Whether the cause is a subscription's endpoint, and not the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub endpoint: bool,
    /// What holds a queue back, if that is the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub held_by: Option<Holdup>,
}

impl ConsumerProblem {
    /// Takes the cause and the remedy from a queue's report, if that explains this problem.
    pub(super) fn explained_by(mut self, report: Option<&QueueReport>) -> Self {
        let Some(QueueReport {
            held_by: Some(cause),
            detail: Some(detail),
            hint: Some(hint),
            ..
        }) = report
        else {
            return self;
        };
        match (self.state, cause) {
            (HealthState::FallingBehind, _)
            | (HealthState::Stuck, Holdup::KeyOrder | Holdup::Full)
            | (HealthState::Stuck | HealthState::NoConsumers, Holdup::WorkersRefused) => {
                self.detail = format!("{}, because {detail}", self.detail)
            }
            (HealthState::Paused, Holdup::Paused)
            | (HealthState::Full, Holdup::Full)
            | (HealthState::NoConsumers, Holdup::NoWorker) => {}
            _ => return self,
        }
        (self.held_by, self.hint) = (Some(*cause), hint.clone());
        self
    }

    /// Names an open transaction as the cause, which hides `count` records.
    pub(super) fn blocked(mut self, (kind, name): (ConsumerKind, &str), count: u64) -> Self {
        let (noun, plural) = (kind.as_str(), if count == 1 { "" } else { "s" });
        let partition = self.partition.as_deref().unwrap_or_default();
        self.detail = format!(
            "{noun} {name} is blocked by an open Kafka transaction, which hides {count} record{plural} in {partition}"
        );
        self.hint = "find it with `pilgrimage transaction list`, and abort it unless its producer will commit".into();
        self
    }

    /// Names a priority whose `count` jobs get no worker.
    pub(super) fn starved(mut self, queue: &str, priority: Priority, count: u64) -> Self {
        let plural = if count == 1 { "" } else { "s" };
        self.detail = format!(
            "queue {queue} starves {count} job{plural} of priority {priority}: only higher priorities have run for {} s",
            self.duration_ms / 1_000
        );
        self.hint = "priorities are strict: add workers or raise the queue's limits, or give those jobs a queue of their own".into();
        self
    }

    pub(super) fn without_topics(mut self, group: &str) -> Self {
        self.detail = format!("group {group} has no offsets and no assigned partitions");
        self.hint = "check that its consumer does not exit before it commits".into();
        self
    }

    pub(super) fn with_warning(mut self, warning: &str) -> Self {
        self.detail = format!("{}: {warning}", self.detail);
        self
    }

    /// `count` is the number of records that it is about.
    pub(super) fn new(
        (kind, name): (ConsumerKind, &str),
        state: HealthState,
        duration_ms: u64,
        count: u64,
        partition: Option<String>,
    ) -> Self {
        use ConsumerKind::{Group, Schedule, Subscription};
        let noun = kind.as_str();
        let plural = if count == 1 { "" } else { "s" };
        let records = match &partition {
            Some(partition) => format!("{count} record{plural} in {partition}"),
            None => format!("{count} record{plural}"),
        };
        let describe = format!("to see why: pilgrimage {noun} describe {name}");
        let errors = format!(
            "its messages are not acknowledged, or cannot be read; `pilgrimage job list {name} --state running,retrying` shows their errors, and otherwise the node's log does"
        );
        let (what, hint): (String, &str) = match (state, kind) {
            (HealthState::Failing, Schedule) => ("cannot write".into(), &describe),
            (HealthState::Failing, ConsumerKind::Source) => {
                ("fails to store events".into(), &describe)
            }
            (HealthState::Failing, _) => ("has a failing endpoint".into(), &describe),
            (HealthState::Paused, _) => ("is paused".into(), "it does nothing until it is resumed"),
            (HealthState::Full, _) => (
                "is full".into(),
                "it reads no newer records until some are finished",
            ),
            (HealthState::Stuck, _) => (
                format!("is stuck with a backlog of {records}"),
                match kind {
                    Group => {
                        "its consumer commits nothing; a record that it cannot process blocks the partition"
                    }
                    Subscription => &describe,
                    _ => &errors,
                },
            ),
            (HealthState::DeadLetters, _) => (
                format!("has {count} dead letter{plural}"),
                "fix the cause, then redrive or discard them",
            ),
            (HealthState::RecordsLost, _) => (
                format!("has lost {records}"),
                match kind {
                    Group => "retention deleted them before they were processed",
                    Subscription => {
                        "a trim deleted them, or they failed and it has no dead-letter topic"
                    }
                    _ => {
                        "a trim deleted them, they expired without keep_unfinished, or they failed and the queue has no dead-letter topic"
                    }
                },
            ),
            (HealthState::FallingBehind, _) => (
                format!("is falling behind with a backlog of {records}"),
                match kind {
                    Group => "add members, up to one per partition",
                    Subscription => "raise its concurrency, batch or rate_limit",
                    _ => &describe,
                },
            ),
            (HealthState::NoConsumers, _) => (
                match count {
                    0 => "has no consumer".into(),
                    _ => format!("has no consumer for {records}"),
                },
                "start a consumer, or delete what is no longer used",
            ),
            (HealthState::Unknown, Group) if partition.is_some() => (
                format!("has a lag of {records}, where it has never committed"),
                "that is normal if its consumer starts at the end; otherwise it has not finished its first record",
            ),
            (HealthState::Unknown, ConsumerKind::Source) => (
                "verifies none of its requests, so its secret may be wrong".into(),
                &describe,
            ),
            (HealthState::Unknown | HealthState::Healthy, _) => (
                "cannot be checked".into(),
                "the leader of one of its partitions does not respond",
            ),
        };
        Self {
            state,
            duration_ms,
            detail: format!("{noun} {name} {what}"),
            hint: hint.to_owned(),
            partition,
            kept_for_ms: None,
            endpoint: false,
            held_by: None,
        }
    }
}
