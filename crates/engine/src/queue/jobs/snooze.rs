//! Gives a message back without spending a delivery, and lets its key rest meanwhile.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Timestamp, limits};
use serde::{Deserialize, Serialize};

use crate::queue::bounds::threshold;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::agenda::Agenda;
use crate::queue::state::partition::{Entry, Stage};
use crate::queue::{Action, Cause, Change, LockLost, MessageId, Moment, Queue, Step, Token};

/// A message's further snoozes count as releases, so that a handler cannot put it off for ever.
const MAX_SNOOZES: u16 = 1_000;
/// Only a message's first snoozes keep its key's turn, so that a handler that always snoozes holds up no other key for long.
const SNOOZES_IN_TURN: u16 = 5;
/// The longest that a key rests for one snooze.
const MAX_REST_MS: u64 = 3_600_000;

/// A consumer's request to put a message off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snooze {
    /// Its delivery.
    pub token: Token,
    /// Milliseconds until the next one.
    pub delay_ms: u64,
    /// Whether the other messages of its key wait too, if the queue is fair.
    pub whole_key: bool,
}

/// What snoozes have done to a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Snoozes {
    /// How many of its deliveries do not count.
    #[serde(rename = "n")]
    pub(crate) count: u16,
    /// Whether it was last given back for its whole key.
    #[serde(rename = "k")]
    pub(crate) rests_key: bool,
}

fn max_snoozes() -> u16 {
    threshold("snoozes", 1, MAX_SNOOZES)
}

impl Snoozes {
    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// What they are after a step that gives the message back.
    pub(crate) fn after(self, step: &Step) -> Self {
        match *step {
            Step::Snoozed(.., rests_key) => Self {
                count: self.count + u16::from(self.count < max_snoozes()),
                rests_key,
            },
            _ => Self {
                rests_key: false,
                ..self
            },
        }
    }
}

impl Entry {
    /// Whether it was snoozed without a delay, as at a worker's shutdown. It then need not wait for all other keys.
    pub(crate) fn keeps_turn(&self) -> bool {
        matches!(self.stage, Stage::Paused { delay_ms: 0, .. })
            && (1..=SNOOZES_IN_TURN).contains(&self.snoozes.count)
    }

    /// Until when it has its key rest.
    pub(crate) fn rests_until(&self) -> Option<Moment> {
        match self.stage {
            Stage::Paused {
                delay_ms, until, ..
            } if self.snoozes.rests_key && self.key.is_some() => Some(Moment(
                until.0.saturating_sub(delay_ms.saturating_sub(MAX_REST_MS)),
            )),
            _ => None,
        }
    }
}

impl Queue {
    /// Puts messages off, and answers for each in turn. As with a release, a token may do so again.
    pub fn snooze(
        &mut self,
        requests: &[Snooze],
        now: u64,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        self.pass(Moment(now), wall);
        let mut steps = BTreeMap::new();
        let answers = requests.iter().map(|snooze| {
            let step = self.snooze_step(snooze, wall);
            let own = step
                .clone()
                .ok()
                .flatten()
                .map(|it| (snooze.token.message(), it));
            if let Some((id, step)) = own.or_else(|| self.release_interrupted(&snooze.token)) {
                steps.entry(id).or_insert(step);
            }
            step.map(drop)
        });
        let answers = answers.collect();
        let mut draft = Draft::default();
        draft.extend(steps);
        (answers, Vec::from_iter(self.take(&mut draft, Moment(now))))
    }

    fn snooze_step(&self, snooze: &Snooze, wall: Timestamp) -> Result<Option<Step>, LockLost> {
        let (token, delay_ms) = (
            snooze.token,
            snooze.delay_ms.min(limits::QUEUE_DELAY_MS_MAX),
        );
        let release = self.judge(&token, &Action::Release { delay_ms: None }, wall)?;
        let entry = self.share(token.slot).and_then(|it| it.entry(token.offset));
        let is_free = entry.is_some_and(|it| it.snoozes.count < max_snoozes());
        let at = Timestamp(wall.0.saturating_add_unsigned(delay_ms));
        Ok(release.map(|step| match step {
            Step::Died(_) if !is_free => Step::Died(Cause::Rejected(format!(
                "it has used up its {} snoozes, and further ones count as deliveries",
                max_snoozes()
            ))),
            _ => Step::Snoozed(delay_ms, at, snooze.whole_key),
        }))
    }
}

impl Agenda {
    /// Does nothing if that is known.
    pub(crate) fn begin_rest(&mut self, id: MessageId, entry: &Entry) {
        if let Some(turns) = &mut self.turns
            && let Some(until) = entry.rests_until().filter(|it| self.now < *it)
            && self.rests.insert((until, id), entry.key).is_none()
        {
            turns.on_rest(entry.key);
        }
    }

    pub(crate) fn end_rest(&mut self, id: MessageId, entry: &Entry) {
        if let Some(turns) = &mut self.turns
            && let Some(key) = entry
                .rests_until()
                .and_then(|it| self.rests.remove(&(it, id)))
        {
            turns.on_rested(key);
        }
    }

    pub(crate) fn end_due_rests(&mut self) {
        while let Some(turns) = &mut self.turns
            && let Some(first) = self.rests.first_entry().filter(|it| it.key().0 <= self.now)
        {
            turns.on_rested(first.remove());
        }
    }
}
