//! What a queue is told to do.

use std::collections::BTreeSet;

use pilgrimage_core::types::{GroupName, InvalidSettings, TopicName, limits};
use serde::{Deserialize, Serialize};

use super::{Action, Token};

/// The settings of a queue. Times in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The topics whose messages it hands out.
    pub topics: BTreeSet<TopicName>,
    /// How long a consumer has for a message unless it asks for another time.
    pub lock_ms: u32,
    /// Deliveries after which a message that was not accepted is dead.
    pub max_deliveries: u32,
    /// Pause after a first delivery that failed; each further one doubles it.
    pub backoff_ms: u32,
    /// Longest pause after a delivery that failed.
    pub backoff_max_ms: u32,
    /// Whether messages of one key are handed out one after another, those of one partition in its order.
    /// It cannot be turned off.
    pub key_ordered: bool,
    /// Where copies of dead messages go; none = they are dropped and counted.
    pub dead_letter: Option<TopicName>,
    /// Most messages of one partition that consumers have at once.
    pub max_in_flight: u32,
    /// Whether retention and compaction keep unfinished messages and pending dead letters.
    #[serde(default = "yes")]
    pub keep_unfinished: bool,
}

const fn yes() -> bool {
    true
}

/// A queue without topics whose dead messages are dropped. [`Settings::of`] is what people mean.
impl Default for Settings {
    fn default() -> Self {
        Self {
            topics: BTreeSet::new(),
            lock_ms: 30_000,
            max_deliveries: 5,
            backoff_ms: 1_000,
            backoff_max_ms: 60_000,
            key_ordered: false,
            dead_letter: None,
            max_in_flight: 10_000,
            keep_unfinished: true,
        }
    }
}

/// What the name of a queue and this are together is the name of the topic of its dead letters.
const LETTERS: &str = ".dead-letters";

impl Settings {
    /// What a queue of that name does unless it is told otherwise: it hands out the topic of its name, and
    /// its dead go to `QUEUE.dead-letters`.
    pub fn of(queue: &GroupName) -> Self {
        Self {
            topics: TopicName::try_from(queue.as_str()).into_iter().collect(),
            dead_letter: TopicName::try_from(format!("{queue}{LETTERS}")).ok(),
            ..Self::default()
        }
    }

    /// # Errors
    /// When the topic of the queue's dead letters could not be named after it.
    pub fn check_name(queue: &GroupName) -> Result<(), InvalidSettings> {
        let longest = limits::TOPIC_NAME_BYTES - LETTERS.len();
        match queue.as_str().len() {
            length if longest < length => Err(InvalidSettings {
                setting: "name".into(),
                why: format!("must have at most {longest} characters, not {length}"),
            }),
            _ => Ok(()),
        }
    }

    /// # Errors
    /// The first setting that is out of its bounds.
    pub fn check(&self) -> Result<(), InvalidSettings> {
        let refuse = |setting: &'static str, why: String| {
            let setting = setting.into();
            Err(InvalidSettings { setting, why })
        };
        for (setting, value, min, max) in [
            (
                "topics",
                self.topics.len() as u64,
                1,
                limits::QUEUE_TOPICS as u64,
            ),
            (
                "lock_ms",
                self.lock_ms.into(),
                1,
                limits::QUEUE_LOCK_MS_MAX.into(),
            ),
            (
                "max_deliveries",
                match self.max_deliveries {
                    limits::QUEUE_DELIVERIES_UNLIMITED => 1,
                    limited => limited.into(),
                },
                1,
                limits::QUEUE_DELIVERIES_MAX.into(),
            ),
            (
                "backoff_max_ms",
                self.backoff_max_ms.into(),
                0,
                limits::QUEUE_LOCK_MS_MAX.into(),
            ),
            (
                "backoff_ms",
                self.backoff_ms.into(),
                0,
                self.backoff_max_ms.into(),
            ),
            (
                "max_in_flight",
                self.max_in_flight.into(),
                1,
                limits::QUEUE_MESSAGES as u64,
            ),
        ] {
            if !(min..=max).contains(&value) {
                return refuse(
                    setting,
                    format!("must be between {min} and {max}, not {value}"),
                );
            }
        }
        match &self.dead_letter {
            Some(topic) if topic.is_internal() => refuse(
                "dead_letter",
                format!("must not be {topic}, which is an internal topic"),
            ),
            Some(topic) if self.topics.contains(topic) => refuse(
                "dead_letter",
                "must not be one of the queue's own topics".into(),
            ),
            _ => Ok(()),
        }
    }

    /// The action for a release with a reason. After the last delivery, the dead letter gets that reason.
    pub fn release(&self, token: Token, delay_ms: Option<u64>, reason: &str) -> Action {
        match self.max_deliveries <= token.attempt && !reason.is_empty() {
            true => Action::Reject {
                reason: reason.to_owned(),
            },
            false => Action::Release { delay_ms },
        }
    }

    /// Pause after that many deliveries, the last of which failed.
    pub(super) fn backoff(&self, attempt: u32) -> u64 {
        let doubled = 1_u64.checked_shl(attempt.saturating_sub(1));
        let pause = u64::from(self.backoff_ms).saturating_mul(doubled.unwrap_or(u64::MAX));
        pause.min(self.backoff_max_ms.into())
    }
}
