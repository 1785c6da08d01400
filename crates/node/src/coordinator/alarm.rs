//! When a coordinator looks at its timers: at a steady pace while it has work, and otherwise when one is due.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::state::{State, SubjectState};
use pilgrimage_engine::group::pending_transactions;

/// The shortest time between two looks.
const TICK: Duration = Duration::from_millis(100);
/// The longest. It bounds the delay of what follows the wall clock, such as forgetting old transactions.
const IDLE: Duration = Duration::from_secs(5);

pub(super) struct Alarm {
    timer: Pin<Box<Sleep>>,
    /// Whether it was set for longer than [`TICK`].
    is_idle: bool,
}

impl Alarm {
    /// One that rings at once.
    pub(super) fn new() -> Self {
        let timer = Box::pin(sleep(Duration::ZERO));
        let is_idle = false;
        Self { timer, is_idle }
    }

    /// Safe to cancel. It must be [`set`](Self::set) again afterwards.
    pub(super) async fn rings(&mut self) {
        self.timer.as_mut().await;
    }

    /// Sets it for the earliest of these waits.
    pub(super) fn set(&mut self, waits: impl IntoIterator<Item = Option<Duration>>) {
        let wait = waits.into_iter().flatten().fold(IDLE, Duration::min);
        self.is_idle = TICK < wait;
        self.timer.as_mut().reset(Instant::now() + wait.max(TICK));
    }

    /// The state may have changed, and with it the timers.
    pub(super) fn hasten(&mut self) {
        if std::mem::take(&mut self.is_idle) {
            let soon = self.timer.deadline().min(Instant::now() + TICK);
            self.timer.as_mut().reset(soon);
        }
    }
}

impl State {
    /// How soon a timer of a group or queue is due.
    pub(super) fn due_in(&self, now: u64) -> Option<Duration> {
        if self.ids.has_active() {
            return Some(Duration::ZERO);
        }
        let timers = self.groups().filter_map(|(_, value)| match value {
            SubjectState::Group(group) => Some(group.next_tick()),
            SubjectState::Queue(queue) => queue.next_tick(),
            SubjectState::Transaction(_) | SubjectState::Aborted(_) => None,
        });
        Some(Duration::from_millis(timers.min()?.saturating_sub(now)))
    }

    /// See [`Coordinator::chores`](super::Coordinator::chores).
    pub(super) fn has_chores(&self) -> bool {
        let mut value = self.groups().map(|(_, value)| value);
        self.open().next().is_some()
            || self.ids.has_active()
            || value.any(|it| match it {
                SubjectState::Queue(queue) => queue.has_chores(),
                SubjectState::Group(group) => pending_transactions(group).next().is_some(),
                SubjectState::Transaction(_) | SubjectState::Aborted(_) => false,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_sleeps_until_the_earliest_timer_or_shortly_after_a_change() {
        let mut alarm = Alarm::new();
        let second = Duration::from_secs(1);
        for (timer, is_changed, wait) in [
            (None, false, IDLE),
            (Some(second), false, second),
            (Some(Duration::ZERO), false, TICK),
            (None, true, TICK),
        ] {
            let before = Instant::now();
            alarm.set([timer, Some(60 * second)]);
            if is_changed {
                alarm.hasten();
            }
            assert!((before..=Instant::now()).contains(&(alarm.timer.deadline() - wait)));
        }
    }
}
