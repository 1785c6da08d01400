//! Publishes the names of the queues whose waiting consumers should ask again (PROTOCOL Q28).

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::Subject;
use super::context::Context;
use super::state::State;
use pilgrimage_core::types::{GroupName, Timestamp};
use pilgrimage_engine::queue::Forecast;

/// A reader that is further behind wakes the consumers of all queues.
const MAX_NAMES: usize = 64;

/// The latest wake-ups of one coordinator.
#[derive(Debug)]
pub struct WakeupLog {
    /// It starts at random, so that a position in another log fits nowhere.
    end: u64,
    queues: VecDeque<GroupName>,
}

/// The wake-ups after a position.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Woken {
    /// The position for the next read.
    pub end: u64,
    /// None if the log does not have the position, so that any queue may have been woken.
    pub queues: Option<Vec<GroupName>>,
}

impl WakeupLog {
    fn new() -> Self {
        Self {
            end: rand::random(),
            queues: VecDeque::new(),
        }
    }

    fn push(&mut self, queue: GroupName) {
        if self.queues.len() == MAX_NAMES {
            self.queues.pop_front();
        }
        self.queues.push_back(queue);
        self.end = self.end.wrapping_add(1);
    }

    /// The position after the last wake-up.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Reads from a position on.
    pub fn since(&self, position: Option<u64>) -> Woken {
        let length = self.queues.len() as u64;
        let first = position.and_then(|it| length.checked_sub(self.end.wrapping_sub(it)));
        Woken {
            end: self.end,
            queues: first.map(|first| self.queues.range(first as usize..).cloned().collect()),
        }
    }
}

/// What one request has done with queues.
#[derive(Default)]
pub(super) struct Visits {
    used: Vec<GroupName>,
    woken: Option<GroupName>,
    awaited: Option<(GroupName, Forecast)>,
}

impl Visits {
    pub(super) fn add(&mut self, queue: &GroupName) {
        if self.used.last() != Some(queue) {
            self.used.push(queue.clone());
        }
    }
}

impl Context<'_> {
    /// Has the queue's consumers woken once this forecast is outdated.
    pub fn await_messages(&mut self, queue: GroupName, forecast: Forecast) {
        self.visits.awaited = Some((queue, forecast));
    }

    /// Wakes the queue's consumers, for a reason that its forecast does not show.
    pub fn wake_consumers(&mut self, queue: GroupName) {
        self.visits.woken = Some(queue);
    }
}

/// Checks a queue's forecast after everything that uses the queue, so that no request can forget to wake its consumers.
pub(super) struct Wakeups {
    forecasts: BTreeMap<GroupName, Forecast>,
    log: watch::Sender<WakeupLog>,
}

impl Wakeups {
    pub(super) fn new() -> (Self, watch::Receiver<WakeupLog>) {
        let (log, reader) = watch::channel(WakeupLog::new());
        let forecasts = BTreeMap::new();
        (Self { forecasts, log }, reader)
    }

    /// Wakes all consumers, because the state is dropped.
    pub(super) fn reset(&mut self) {
        self.forecasts.clear();
        self.log.send_replace(WakeupLog::new());
    }

    pub(super) fn on_request(&mut self, context: &mut Context<'_>) {
        let (visits, has_changes) = (std::mem::take(&mut context.visits), context.changes());
        if let Some(queue) = &visits.woken {
            self.wake(queue);
        }
        for queue in &visits.used {
            self.check(context.state, queue, has_changes, context.now, context.wall);
        }
        self.forecasts.extend(visits.awaited);
    }

    /// For changes that no request has made.
    pub(super) fn on_changes<T>(
        &mut self,
        state: &mut State,
        entries: &[(Subject, T)],
        now: u64,
        wall: Timestamp,
    ) {
        for (subject, _) in entries {
            if let Subject::Group(queue) = subject {
                self.check(state, queue, true, now, wall);
            }
        }
    }

    fn check(
        &mut self,
        state: &mut State,
        name: &GroupName,
        has_changes: bool,
        now: u64,
        wall: Timestamp,
    ) {
        let Some(forecast) = self.forecasts.get(name) else {
            return;
        };
        let queue = state.existing_queue(&Subject::Group(name.clone()));
        if queue.is_none_or(|it| forecast.is_outdated_by(&it.forecast(now, wall), has_changes)) {
            self.wake(name);
        }
    }

    fn wake(&mut self, queue: &GroupName) {
        if let Some((queue, _)) = self.forecasts.remove_entry(queue) {
            self.log.send_modify(|log| log.push(queue));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_the_names_after_its_position_or_learns_that_it_has_missed_some() {
        let name = |number: usize| format!("q{number}").parse::<GroupName>().unwrap();
        let mut log = WakeupLog::new();
        log.end = u64::MAX;
        log.push(name(0));
        log.push(name(1));
        let read = [None, Some(0), Some(1), Some(2)].map(|it| log.since(it).queues);
        assert_eq!(read, [None, Some(vec![name(1)]), Some(vec![]), None]);
        (2..=MAX_NAMES).for_each(|number| log.push(name(number)));
        assert_eq!(log.since(Some(u64::MAX)).queues, None);
        let stored = Vec::from_iter((1..=MAX_NAMES).map(name));
        assert_eq!(log.since(Some(0)).queues, Some(stored));
    }
}
