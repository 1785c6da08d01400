//! Decides what holds a queue back, and says what to do about it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A message that has been due for less than this is only waiting for its turn.
const SHORT_WAIT_MS: u64 = 5_000;
/// Workers that have sent nothing for this long may be dead, although their locks hold.
const SILENCE_MS: u64 = 30_000;

/// What keeps a queue's due messages from running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Holdup {
    /// The queue is paused.
    Paused,
    /// No worker has a message or asks for one.
    NoWorker,
    /// The queue has no room for more unfinished messages.
    Full,
    /// Its `concurrency`.
    Concurrency,
    /// Its `rate`.
    Rate,
    /// Its `key_concurrency`.
    KeyConcurrency,
    /// Its `key_rate`.
    KeyRate,
    /// A worker has snoozed their keys.
    KeySnooze,
    /// With `key_ordered`, earlier messages of their keys are unfinished.
    KeyOrder,
    /// Its `max_in_flight`.
    MaxInFlight,
    /// All its workers are busy, or between two polls.
    TooFewWorkers,
    /// A node tells its workers to retry later, because of a budget, a quota, a full disk or an outage.
    WorkersRefused,
}

impl Holdup {
    /// The value as it is written in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::NoWorker => "no_worker",
            Self::Full => "full",
            Self::Concurrency => "concurrency",
            Self::Rate => "rate",
            Self::KeyConcurrency => "key_concurrency",
            Self::KeyRate => "key_rate",
            Self::KeySnooze => "key_snooze",
            Self::KeyOrder => "key_order",
            Self::MaxInFlight => "max_in_flight",
            Self::TooFewWorkers => "too_few_workers",
            Self::WorkersRefused => "workers_refused",
        }
    }

    fn counts_locks(self) -> bool {
        matches!(
            self,
            Self::Concurrency | Self::KeyConcurrency | Self::MaxInFlight
        )
    }

    /// Whether refused workers look the same: they keep their messages, or their requests never reach the queue.
    fn may_come_from_refusals(self) -> bool {
        self.counts_locks() || matches!(self, Self::NoWorker | Self::TooFewWorkers)
    }

    /// The cause in words, and its remedy.
    fn explain(self, queue: &str) -> (String, String) {
        let (setting, keys) = (
            self.as_str(),
            format!("`pilgrimage queue keys {queue}` names the keys"),
        );
        let value = if matches!(self, Self::Rate | Self::KeyRate) {
            "N/DURATION"
        } else {
            "N"
        };
        let raise = format!(
            "raise it with `pilgrimage queue set {queue} --{} {value}`",
            setting.replace('_', "-")
        );
        match self {
            Self::Paused => (
                "it is paused".into(),
                format!("resume it with `pilgrimage queue resume {queue}`"),
            ),
            Self::NoWorker => (
                "no worker asks for its messages".into(),
                "start a worker, and check that it names this queue".into(),
            ),
            Self::Full => (
                "it has no room for more unfinished messages".into(),
                "raise the node's memory_limit, or finish its delayed and retrying messages".into(),
            ),
            Self::Concurrency | Self::Rate | Self::MaxInFlight => (
                format!("it is at the limit of its {setting}"),
                format!("further workers would be idle; {raise}"),
            ),
            Self::KeyConcurrency | Self::KeyRate => (
                format!("the waiting keys are at the limit of its {setting}"),
                format!("{raise}; {keys}"),
            ),
            Self::KeySnooze => (
                "a worker has snoozed the waiting keys".into(),
                format!("wait, or cancel the snoozed jobs; {keys}"),
            ),
            Self::KeyOrder => (
                "its messages wait for earlier ones of their keys".into(),
                format!("finish or cancel those; {keys}"),
            ),
            Self::TooFewWorkers => (
                "all its workers are busy".into(),
                "add consumers, or let each take more messages at once".into(),
            ),
            Self::WorkersRefused => (
                "a node refuses requests of its workers".into(),
                "check their user's quota, and look for a full budget, a full disk or an offline partition with \
                 `pilgrimage cluster status`; further workers may be refused too"
                    .into(),
            ),
        }
    }
}

/// What a queue's coordinator knows of its work and its workers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// Messages that are due, and that no worker has.
    pub due: u64,
    /// How many of them its limits would let workers take.
    pub takeable: u64,
    /// The locks that have not expired.
    pub busy: u64,
    /// The messages that waiting acquires ask for.
    pub idle: u64,
    /// Whether there were any lately.
    pub has_spare_workers: bool,
    /// Whether a node has lately told one of its workers to retry later.
    pub has_refused_workers: bool,
    /// The time since a worker's last request.
    pub silent_ms: u64,
    /// Whether a worker has a message, or has sent a request lately.
    pub has_worker: bool,
    /// Whether a worker has sent a request within 30 seconds, and so may only be between two polls.
    pub expects_worker: bool,
    /// Its pause, or the limit that keeps workers from the due messages.
    pub limit: Option<Holdup>,
}

/// A queue's workers, its due messages, and what holds those back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct QueueReport {
    /// Absent if nothing holds it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub held_by: Option<Holdup>,
    /// That cause in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The messages that are due, and that no worker has. A retry counts once its backoff is over.
    pub due: u64,
    /// How long the oldest of them has been due. It is 0 without any, and absent if the logs do not tell in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_due_ms: Option<u64>,
    /// The messages that workers have. A process counts as one worker for each message that it takes at once.
    pub busy_workers: u64,
    /// The further messages that workers have asked for in vain, within the last five seconds.
    pub idle_workers: u64,
    /// The messages in flight, and those that workers could take now. A rate allows those of one second, at least one, and more while no worker is idle.
    pub runnable: u64,
}

impl Demand {
    /// The messages in flight, and those that workers could take now.
    pub fn runnable(&self) -> u64 {
        self.busy + self.takeable
    }

    /// The report of the queue of this name.
    pub fn report(&self, queue: &str, oldest_due_ms: Option<u64>) -> QueueReport {
        let is_late = oldest_due_ms.is_none_or(|ms| SHORT_WAIT_MS <= ms);
        let has_worker = self.has_worker || self.expects_worker;
        let held_by = match self.limit {
            Some(Holdup::Paused) => self.limit,
            _ if self.due == 0 => None,
            // An autoscaler rightly stops the workers of a queue that has nothing for them.
            _ if !has_worker && (self.takeable != 0 || self.limit.is_none()) => {
                Some(Holdup::NoWorker)
            }
            Some(limit) => Some(limit),
            None if !self.has_worker => Some(Holdup::NoWorker),
            None => (!self.has_spare_workers && is_late).then_some(Holdup::TooFewWorkers),
        };
        let held_by = held_by.map(|cause| match self.has_refused_workers {
            true if cause.may_come_from_refusals() => Holdup::WorkersRefused,
            _ => cause,
        });
        let explain = |cause: Holdup| match cause.explain(queue) {
            texts if cause == Holdup::WorkersRefused => texts,
            (_, hint) if cause == Holdup::TooFewWorkers && self.busy == 0 => {
                ("its workers are between two polls".into(), hint)
            }
            (detail, hint)
                if cause != Holdup::Paused && self.busy != 0 && SILENCE_MS <= self.silent_ms =>
            {
                (
                    format!(
                        "{detail}, but no worker has sent a request for {} s",
                        self.silent_ms / 1_000
                    ),
                    format!(
                        "check that its workers are alive, since dead ones keep their messages until the locks expire; if they are, {hint}"
                    ),
                )
            }
            // A worker that has replaced a dead one keeps the queue from being silent.
            (detail, hint) if cause.counts_locks() => (
                detail,
                format!("{hint}. The locks of a worker that has died count until they expire"),
            ),
            texts => texts,
        };
        let (detail, hint) = held_by.map(explain).unzip();
        QueueReport {
            held_by,
            detail,
            hint,
            due: self.due,
            oldest_due_ms,
            busy_workers: self.busy,
            idle_workers: self.idle,
            runnable: self.runnable(),
        }
    }
}
