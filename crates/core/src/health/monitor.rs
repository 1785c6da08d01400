//! Compares each sample with the earlier ones. Times are milliseconds on a monotonic clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::crash_loop::CrashLoop;
use super::growth::Growth;
use super::starvation::{PriorityLoad, Starvation};
use super::withheld::Waits;
use super::{
    ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState, QueueMetrics, QueueReport, Withheld,
};
use crate::tuning;
use crate::types::{GroupName, Offset, Partition, Priority, TopicId, TopicPartition};

/// The longest pause that counts as usual. Kafka Connect commits once a minute.
const USUAL_PAUSE_MAX_MS: u64 = 90_000;
/// How long a usual pause and a loss are remembered.
const MEMORY_MS: u64 = 3_600_000;
/// The window over which arrivals are compared with progress.
const TREND_MS: u64 = 60_000;
/// A smaller backlog has no trend. For a queue, its [`Growth`] decides then.
const TREND_BACKLOG_MIN: u64 = 100;
/// Older samples say nothing about the present.
const SAMPLE_AGE_MAX_MS: u64 = 60_000;

/// How long records may wait without progress, beyond the consumer's usual pause.
fn stall_ms() -> u64 {
    tuning::chosen("stall_ms", 15_000) as u64
}

/// Work that advances by itself: one partition of a group, or a whole queue.
#[derive(Debug, Clone, Default)]
pub struct Lane {
    /// The partition, for a group.
    pub partition: Option<TopicPartition>,
    /// Grows by one with each finished record.
    pub finished: u64,
    /// Records that are due and not finished.
    pub backlog: u64,
    /// Whether a consumer has taken it on.
    pub has_consumer: bool,
    /// The end of the log, if a Kafka group has committed nothing there. Its consumer may have started at the end.
    pub end_without_commit: Option<u64>,
}

/// One group, queue, subscription or schedule at one time.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Its work.
    pub lanes: Vec<Lane>,
    /// A queue's work by priority.
    pub priorities: BTreeMap<Priority, PriorityLoad>,
    /// The messages that keep failing, even if others pass.
    pub retried: Vec<String>,
    /// How long a consumer may take for one record.
    pub processing_ms: u64,
    /// The age of a queue's oldest lock that has not expired.
    pub oldest_lock_ms: Option<u64>,
    /// Where it continues in each of its partitions.
    pub positions: Vec<(TopicId, Partition, Offset)>,
    /// What open transactions hide from it there.
    pub withheld: Vec<Withheld>,
    /// A consequence of the state `failing` that its owner should know.
    pub failure_warning: Option<String>,
    /// Whether a subscription's endpoint has caused its pause or, without a pause, has failed its last request.
    pub is_held_by_endpoint: bool,
    /// Dead letters that were neither redriven nor discarded.
    pub dead_letters: u64,
    /// Records that were deleted or dropped unfinished.
    pub lost: u64,
    /// Whether a group has neither offsets nor assigned partitions, as when its consumer exits at its first record.
    pub has_unknown_topics: bool,
    /// Whether its whole backlog waits for the limits of its keys. That is no stall, but it can still fall behind.
    pub is_limited: bool,
    /// A queue's report and counters.
    pub queue: Option<Arc<QueueMetrics>>,
    /// The states that need no history, such as paused.
    pub states: Vec<HealthState>,
}

/// How long a consumer's records have waited for something else than their turn.
#[derive(Debug, Clone)]
pub struct ConsumerWaits {
    /// Its kind.
    pub kind: ConsumerKind,
    /// Its name.
    pub name: GroupName,
    /// The age of a queue's oldest lock at the last sample.
    pub oldest_lock_ms: Option<u64>,
    /// How long an open transaction has blocked it, if that is too long.
    pub blocked_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Totals {
    at: u64,
    finished: u64,
    backlog: u64,
}

/// A state that holds.
#[derive(Debug, Clone)]
struct Condition {
    since: u64,
    count: u64,
    partition: Option<TopicPartition>,
}

#[derive(Debug, Clone, Default)]
struct History {
    first_at: u64,
    /// For each lane with a backlog, its `finished` and since when that is unchanged.
    stalls: BTreeMap<Option<TopicPartition>, (u64, u64)>,
    /// Since when each message has kept failing.
    retried: BTreeMap<String, u64>,
    /// The longest recent pause that ended in progress, and when it ended.
    usual_pause: (u64, u64),
    /// The count of lost records, and when it last grew.
    loss: (u64, u64),
    window_start: Option<Totals>,
    is_falling_behind: bool,
    growth: Growth,
    crash_loop: CrashLoop,
    starvation: Starvation,
    /// The priority that is the reason for `falling_behind`.
    starved: Option<Priority>,
    queue: Option<Arc<QueueMetrics>>,
    /// For each lane without a commit, the end of its log at its first sample.
    first_ends: BTreeMap<Option<TopicPartition>, u64>,
    waits: Waits,
    /// Whether an open transaction is the reason for `stuck`.
    is_blocked: bool,
    has_unknown_topics: bool,
    oldest_lock_ms: Option<u64>,
    failure_warning: Option<String>,
    is_held_by_endpoint: bool,
    conditions: BTreeMap<HealthState, Condition>,
    healthy_since: Option<u64>,
}

impl History {
    fn queue_report(&self) -> Option<&QueueReport> {
        self.queue.as_ref()?.report.as_ref()
    }

    fn observe(&mut self, mut sample: Sample, now: u64) {
        self.judge_absent_workers(&mut sample, now);
        let ignored = self.ignore_history(&mut sample.lanes);
        let is_partial = sample.states.contains(&HealthState::Unknown);
        // These explain the lack of progress, so it is not reported as well.
        let is_halted = sample
            .states
            .iter()
            .any(|it| matches!(it, HealthState::Paused | HealthState::Failing));
        let lanes = if is_halted { &[][..] } else { &sample.lanes };
        let before = std::mem::take(&mut self.conditions);
        let unlimited = if sample.is_limited { &[][..] } else { lanes };
        self.track_stalls(unlimited, is_partial, now);
        // A lock gets this old only if its consumer has asked for more time.
        let has_long_job = Some(sample.processing_ms) < sample.oldest_lock_ms;
        if !has_long_job {
            self.report_stalls(unlimited, sample.processing_ms, now);
        }
        self.report_retried(
            if is_halted { &[] } else { &sample.retried },
            sample.processing_ms,
            now,
        );
        self.report_blocked(if is_halted { &[] } else { &sample.withheld }, now);
        let backlog = lanes.iter().map(|it| it.backlog).sum();
        if !is_partial {
            let finished = lanes
                .iter()
                .map(|it| it.finished)
                .fold(0, u64::saturating_add);
            self.track_trend(Totals {
                at: now,
                finished,
                backlog,
            });
            self.loss = (
                sample.lost,
                if self.loss.0 < sample.lost {
                    now
                } else {
                    self.loss.1
                },
            );
        }
        self.queue = sample.queue.take();
        let oldest_due_ms = self.queue_report().and_then(|it| it.oldest_due_ms);
        let is_growing = oldest_due_ms.is_some_and(|ms| {
            self.growth
                .observe(backlog, if is_halted { 0 } else { ms }, now)
        });
        let counted = [
            (HealthState::DeadLetters, sample.dead_letters, true),
            (
                HealthState::RecordsLost,
                self.loss.0,
                now < self.loss.1 + MEMORY_MS,
            ),
            (
                HealthState::FallingBehind,
                backlog,
                (self.is_falling_behind || is_growing) && self.conditions.is_empty(),
            ),
        ];
        let counted = counted
            .into_iter()
            .filter_map(|(state, count, holds)| (holds && count != 0).then_some((state, count)));
        for (state, count) in counted.chain(sample.states.iter().map(|state| (*state, 0))) {
            let since = before.get(&state).map_or(now, |it| it.since);
            self.conditions.insert(
                state,
                Condition {
                    since,
                    count,
                    partition: None,
                },
            );
        }
        if is_halted {
            sample.priorities.clear();
        }
        self.report_starved((!is_partial).then_some(&sample.priorities), now);
        self.oldest_lock_ms = sample.oldest_lock_ms;
        self.failure_warning.clone_from(&sample.failure_warning);
        self.is_held_by_endpoint = sample.is_held_by_endpoint;
        // A consumer that started after these records looks exactly like one that fails on the first of them.
        self.has_unknown_topics = sample.has_unknown_topics;
        if self.conditions.is_empty() && (ignored.is_some() || self.has_unknown_topics) {
            let (partition, count) = ignored.unzip();
            let state = HealthState::Unknown;
            let condition = Condition {
                since: before.get(&state).map_or(now, |it| it.since),
                count: count.unwrap_or(0),
                partition,
            };
            self.conditions.insert(state, condition);
        }
        // What has not moved since the first sample may have been stuck for days, on another node or before a restart.
        let has_moved = self
            .stalls
            .values()
            .all(|(_, since)| self.first_at < *since);
        let is_proven = (has_moved || has_long_job) && !self.waits.has_lasted_since(self.first_at);
        self.healthy_since =
            (is_proven && self.conditions.is_empty()).then_some(self.healthy_since.unwrap_or(now));
    }

    /// A queue lacks no worker if its workers only restart, or if it has nothing that they could take.
    fn judge_absent_workers(&mut self, sample: &mut Sample, now: u64) {
        if let (Some(queue), [lane]) = (&sample.queue, &mut sample.lanes[..]) {
            lane.has_consumer |= self.crash_loop.observe(
                lane.has_consumer,
                lane.finished,
                queue.totals.retries,
                now,
            );
            sample.is_limited |=
                !lane.has_consumer && queue.report.as_ref().is_some_and(|it| it.runnable == 0);
        }
    }

    /// Until a Kafka group commits, its backlog omits the records that were written before it joined. Returns the
    /// first partition that has any, and their number.
    fn ignore_history(&mut self, lanes: &mut [Lane]) -> Option<(TopicPartition, u64)> {
        let mut ignored = None;
        for lane in lanes {
            if let Some(end) = lane.end_without_commit {
                let first = self.first_ends.entry(lane.partition.clone()).or_insert(end);
                let older = lane.backlog.saturating_sub(end.saturating_sub(*first));
                lane.backlog -= older;
                if ignored.is_none() && older != 0 {
                    ignored = lane.partition.clone().map(|partition| (partition, older));
                }
            } else {
                self.first_ends.remove(&lane.partition);
            }
        }
        ignored
    }

    /// Whether a subscription is in this state because of its endpoint.
    fn is_caused_by_endpoint(&self, state: HealthState) -> bool {
        match state {
            HealthState::Failing | HealthState::DeadLetters => true,
            HealthState::Paused | HealthState::Stuck => {
                self.is_held_by_endpoint && !self.is_blocked
            }
            _ => false,
        }
    }

    fn report_blocked(&mut self, withheld: &[Withheld], now: u64) {
        self.waits.observe(withheld, now);
        let overdue = self.waits.overdue(now);
        self.is_blocked = overdue.is_some() && !self.conditions.contains_key(&HealthState::Stuck);
        if let Some((since, partition, wait)) = overdue.filter(|_| self.is_blocked) {
            let condition = Condition {
                since,
                count: wait.offsets.end.0 - wait.offsets.start.0,
                partition: Some(partition.clone()),
            };
            self.conditions.insert(HealthState::Stuck, condition);
        }
    }

    fn report_starved(&mut self, loads: Option<&BTreeMap<Priority, PriorityLoad>>, now: u64) {
        let starved = loads.and_then(|it| self.starvation.observe(it, now));
        self.starved = starved.map(|(priority, since, count)| {
            let condition = Condition {
                since,
                count,
                partition: None,
            };
            self.conditions
                .insert(HealthState::FallingBehind, condition);
            priority
        });
    }

    fn track_stalls(&mut self, lanes: &[Lane], is_partial: bool, now: u64) {
        if self.usual_pause.1 + MEMORY_MS < now {
            self.usual_pause = (0, now);
        }
        let mut before = std::mem::take(&mut self.stalls);
        for lane in lanes {
            let mut since = now;
            if let Some((finished, began)) = before.remove(&lane.partition) {
                let pause = now.saturating_sub(began);
                if finished == lane.finished {
                    since = began;
                } else if (self.usual_pause.0.max(stall_ms())..=USUAL_PAUSE_MAX_MS).contains(&pause)
                {
                    self.usual_pause = (pause, now);
                }
            }
            if lane.backlog != 0 {
                self.stalls
                    .insert(lane.partition.clone(), (lane.finished, since));
            }
        }
        if is_partial {
            self.stalls.append(&mut before);
        }
    }

    fn report_stalls(&mut self, lanes: &[Lane], processing_ms: u64, now: u64) {
        for lane in lanes {
            let (state, allowed) = match lane.has_consumer {
                true => (HealthState::Stuck, processing_ms.max(self.usual_pause.0)),
                false => (HealthState::NoConsumers, self.usual_pause.0),
            };
            if let Some(&(_, since)) = self.stalls.get(&lane.partition)
                && since + allowed + stall_ms() <= now
                && self
                    .conditions
                    .get(&state)
                    .is_none_or(|other| since < other.since)
            {
                self.conditions.insert(
                    state,
                    Condition {
                        since,
                        count: lane.backlog,
                        partition: lane.partition.clone(),
                    },
                );
            }
        }
    }

    fn report_retried(&mut self, retried: &[String], processing_ms: u64, now: u64) {
        let since = |name| self.retried.get(name).map_or(now, |it| *it);
        self.retried = retried
            .iter()
            .map(|name| (name.clone(), since(name)))
            .collect();
        if let Some(&since) = self.retried.values().min()
            && since + processing_ms + stall_ms() <= now
            // A message that no worker tries is not failing.
            && !self.conditions.contains_key(&HealthState::NoConsumers)
        {
            self.conditions
                .entry(HealthState::Stuck)
                .or_insert(Condition {
                    since,
                    count: retried.len() as u64,
                    partition: None,
                });
        }
    }

    fn track_trend(&mut self, now: Totals) {
        let start = self.window_start.filter(|it| {
            TREND_BACKLOG_MIN <= it.backlog.min(now.backlog) && it.finished <= now.finished
        });
        self.is_falling_behind = match start {
            None => false,
            Some(start) if now.at < start.at + TREND_MS => return,
            Some(start) => {
                let finished = now.finished - start.finished;
                // The backlog grew by a tenth of the throughput, and would take half a window to finish.
                finished / 10 < now.backlog.saturating_sub(start.backlog)
                    && finished / 2 < now.backlog
            }
        };
        self.window_start = Some(now);
    }
}

/// The history of everything that one node coordinates or runs.
#[derive(Debug, Clone, Default)]
pub struct Monitor {
    sampled_at: u64,
    all: BTreeMap<(ConsumerKind, GroupName), History>,
}

impl Monitor {
    /// The monitor after these samples. It forgets whatever has none.
    pub fn observe(&self, samples: Vec<(ConsumerKind, GroupName, Sample)>, now: u64) -> Self {
        let all = samples.into_iter().map(|(kind, name, sample)| {
            let key = (kind, name);
            let mut history = self.all.get(&key).cloned().unwrap_or(History {
                first_at: now,
                ..History::default()
            });
            history.observe(sample, now);
            (key, history)
        });
        Self {
            sampled_at: now,
            all: all.collect(),
        }
    }

    /// The waits of those that have any.
    pub fn waits(&self, now: u64) -> impl Iterator<Item = ConsumerWaits> {
        self.all.iter().filter_map(move |((kind, name), history)| {
            let overdue = history.waits.overdue(self.sampled_at);
            let blocked_ms = overdue.map(|(since, ..)| now.saturating_sub(since));
            history.oldest_lock_ms.or(blocked_ms)?;
            Some(ConsumerWaits {
                kind: *kind,
                name: name.clone(),
                oldest_lock_ms: history.oldest_lock_ms,
                blocked_ms,
            })
        })
    }

    /// The metrics of each queue, unless the last sample is too old to tell.
    pub fn queues(&self, now: u64) -> impl Iterator<Item = (GroupName, QueueMetrics)> {
        let fresh = self
            .all
            .iter()
            .filter(move |_| now <= self.sampled_at + SAMPLE_AGE_MAX_MS);
        fresh.filter_map(|((_, name), history)| {
            Some((name.clone(), history.queue.as_deref()?.clone()))
        })
    }

    /// The health of each, by kind and name.
    pub fn report(&self, now: u64) -> impl Iterator<Item = ConsumerHealth> {
        let stale_at = self.sampled_at + SAMPLE_AGE_MAX_MS;
        self.all.iter().map(move |((kind, name), history)| {
            let problems = history.conditions.iter().map(|(state, it)| {
                let partition = it.partition.as_ref().map(ToString::to_string);
                let mut problem = ConsumerProblem::new(
                    (*kind, name.as_str()),
                    *state,
                    now.saturating_sub(it.since),
                    it.count,
                    partition,
                );
                problem.endpoint =
                    *kind == ConsumerKind::Subscription && history.is_caused_by_endpoint(*state);
                if let (HealthState::FallingBehind, Some(priority)) = (state, history.starved) {
                    return problem.starved(name.as_str(), priority, it.count);
                }
                match (state, &history.failure_warning) {
                    (HealthState::Stuck, _) if history.is_blocked => {
                        problem.blocked((*kind, name.as_str()), it.count)
                    }
                    (HealthState::Unknown, _) if history.has_unknown_topics => {
                        problem.without_topics(name.as_str())
                    }
                    (HealthState::Failing, Some(warning)) => problem.with_warning(warning),
                    _ => problem.explained_by(history.queue_report()),
                }
            });
            let (state, since) = match (history.conditions.first_key_value(), history.healthy_since)
            {
                (Some((state, first)), _) => (*state, first.since),
                (None, None) => (HealthState::Unknown, history.first_at),
                (None, Some(_)) if stale_at < now => (HealthState::Unknown, stale_at),
                (None, Some(since)) => (HealthState::Healthy, since),
            };
            let problems: Vec<ConsumerProblem> = problems.collect();
            ConsumerHealth {
                kind: *kind,
                name: name.to_string(),
                state,
                duration_ms: now.saturating_sub(since),
                endpoint: !problems.is_empty() && problems.iter().all(|it| it.endpoint),
                problems,
            }
        })
    }
}
