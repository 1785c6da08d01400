//! Compares each sample with the earlier ones. Times are milliseconds on a monotonic clock.

use std::collections::BTreeMap;

use super::report::RETENTION_WARNING_MS;
use super::{ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState};
use crate::types::{GroupName, TopicPartition};

/// How long records may wait without progress, beyond the consumer's usual pause.
const STALL_MS: u64 = 15_000;
/// The longest pause that counts as usual. Kafka Connect commits once a minute.
const USUAL_PAUSE_MAX_MS: u64 = 90_000;
/// How long a usual pause and a loss are remembered.
const MEMORY_MS: u64 = 3_600_000;
/// The window over which arrivals are compared with progress.
const TREND_MS: u64 = 60_000;
/// A smaller backlog has no trend.
const TREND_BACKLOG_MIN: u64 = 100;
/// Older samples say nothing about the present.
const SAMPLE_AGE_MAX_MS: u64 = 60_000;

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
}

/// One group, queue, subscription or schedule at one time.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// Its work.
    pub lanes: Vec<Lane>,
    /// The messages that keep failing, even if others pass.
    pub retried: Vec<String>,
    /// How long a consumer may take for one record.
    pub processing_ms: u64,
    /// Dead letters that were neither redriven nor discarded.
    pub dead_letters: u64,
    /// Records that were deleted or dropped unfinished.
    pub lost: u64,
    /// How much longer retention spares its unfinished records without a consumer, if it has any that could expire.
    pub kept_for_ms: Option<u64>,
    /// The states that need no history, such as paused.
    pub states: Vec<HealthState>,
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
    kept_for_ms: Option<u64>,
    conditions: BTreeMap<HealthState, Condition>,
    healthy_since: Option<u64>,
}

impl History {
    fn observe(&mut self, sample: &Sample, now: u64) {
        let is_partial = sample.states.contains(&HealthState::Unknown);
        // These explain the lack of progress, so it is not reported as well.
        let is_halted = sample
            .states
            .iter()
            .any(|it| matches!(it, HealthState::Paused | HealthState::Failing));
        let lanes = if is_halted { &[][..] } else { &sample.lanes };
        let before = std::mem::take(&mut self.conditions);
        self.track_stalls(lanes, is_partial, now);
        self.report_stalls(lanes, sample.processing_ms, now);
        self.report_retried(
            if is_halted { &[] } else { &sample.retried },
            sample.processing_ms,
            now,
        );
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
                self.is_falling_behind && self.conditions.is_empty(),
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
        self.kept_for_ms = sample.kept_for_ms;
        // An idle queue whose messages are all delayed has no other problem that could carry the warning.
        if !is_halted
            && sample
                .kept_for_ms
                .is_some_and(|left| left <= RETENTION_WARNING_MS)
        {
            let state = HealthState::NoConsumers;
            self.conditions.entry(state).or_insert(Condition {
                since: before.get(&state).map_or(now, |it| it.since),
                count: backlog,
                partition: None,
            });
        }
        // What has not moved since the first sample may have been stuck for days, on another node or before a restart.
        let is_proven = self
            .stalls
            .values()
            .all(|(_, since)| self.first_at < *since);
        self.healthy_since =
            (is_proven && self.conditions.is_empty()).then_some(self.healthy_since.unwrap_or(now));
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
                } else if (self.usual_pause.0.max(STALL_MS)..=USUAL_PAUSE_MAX_MS).contains(&pause) {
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
                && since + allowed + STALL_MS <= now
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
            && since + processing_ms + STALL_MS <= now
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
            history.observe(&sample, now);
            (key, history)
        });
        Self {
            sampled_at: now,
            all: all.collect(),
        }
    }

    /// The health of each, by kind and name.
    pub fn report(&self, now: u64) -> impl Iterator<Item = ConsumerHealth> {
        let stale_at = self.sampled_at + SAMPLE_AGE_MAX_MS;
        self.all.iter().map(move |((kind, name), history)| {
            let problems = history.conditions.iter().map(|(state, it)| {
                let partition = it.partition.as_ref().map(ToString::to_string);
                ConsumerProblem::new(
                    (*kind, name.as_str()),
                    *state,
                    now.saturating_sub(it.since),
                    it.count,
                    partition,
                )
                .kept_for(history.kept_for_ms)
            });
            let (state, since) = match (history.conditions.first_key_value(), history.healthy_since)
            {
                (Some((state, first)), _) => (*state, first.since),
                (None, None) => (HealthState::Unknown, history.first_at),
                (None, Some(_)) if stale_at < now => (HealthState::Unknown, stale_at),
                (None, Some(since)) => (HealthState::Healthy, since),
            };
            ConsumerHealth {
                kind: *kind,
                name: name.to_string(),
                state,
                duration_ms: now.saturating_sub(since),
                problems: problems.collect(),
            }
        })
    }
}
