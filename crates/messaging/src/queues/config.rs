//! The configuration of a queue, and the rules for changing it. Pure.

use serde::{Deserialize, Serialize};

use super::{FairnessPatch, QueueControls};
use crate::coordinators::error::Denial;
use pilgrimage_api::v1::QueuePatch;
use pilgrimage_engine::queue::{Fairness, Queue, QueueConfig, Refusal, Settings};

/// What a change needs to know about an existing queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConfigState {
    /// Its present configuration.
    pub config: QueueConfig,
    /// Whether it [has work in progress](Queue::has_work_in_progress).
    pub is_busy: bool,
    /// Whether it is [provisional](Queue::is_provisional), so that a change creates it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

impl ConfigState {
    pub(super) fn of(queue: &Queue) -> Self {
        Self {
            config: queue.config(),
            is_provisional: queue.is_provisional(),
            is_busy: queue.has_work_in_progress(),
        }
    }
}

/// A change of a [`QueueConfig`], as peers exchange it. An absent setting keeps its value.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct QueueChange {
    /// These are replaced as a whole, because the caller is authorised for the result.
    pub settings: Settings,
    /// Whether a newer record replaces the message of its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_per_key: Option<bool>,
    /// The fairness and the limits.
    #[serde(default, skip_serializing_if = "FairnessPatch::is_empty")]
    pub fairness: FairnessPatch,
}

impl From<Settings> for QueueChange {
    fn from(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }
}

impl From<QueueConfig> for QueueChange {
    fn from(config: QueueConfig) -> Self {
        Self {
            settings: config.settings,
            latest_per_key: config.latest_per_key.then_some(true),
            fairness: FairnessPatch::replacing(config.fairness),
        }
    }
}

impl QueueChange {
    /// The change that gives a new queue this configuration.
    pub(super) fn creating(config: QueueConfig) -> Self {
        let all = QueueControls::new(config.fairness, false);
        let urgent = config.urgent.intersection(&config.settings.topics);
        let urgent = Vec::from_iter(urgent.map(ToString::to_string));
        if config.fairness.is_off() {
            return Self {
                fairness: FairnessPatch::default(),
                ..config.into()
            };
        }
        let mut change = Self::from(config);
        change.fairness.concurrency = Some(all.concurrency);
        change.fairness.rate = Some(all.rate);
        change.fairness.urgent = Some(urgent);
        change
    }

    /// The change that a request asks for. `settings` are the result of its other fields.
    pub fn requested(settings: Settings, patch: &QueuePatch) -> Self {
        let fairness = FairnessPatch {
            concurrency: patch.concurrency,
            rate: patch.rate.clone(),
            urgent: patch.urgent.clone(),
            ..FairnessPatch::new(patch.fair, patch.key_concurrency, patch.key_rate.clone())
        };
        Self {
            settings,
            latest_per_key: patch.latest_per_key,
            fairness,
        }
    }

    /// The configuration of a queue in this state after the change. A new queue has the default state.
    pub(super) fn apply(&self, state: &ConfigState) -> Result<QueueConfig, Denial> {
        let before = &state.config;
        self.settings.check().map_err(Refusal::Settings)?;
        let fairness = self
            .fairness
            .apply(before.fairness, self.settings.key_ordered);
        let urgent = self
            .fairness
            .apply_urgent(&before.urgent, &self.settings.topics);
        let urgent = urgent.map_err(Refusal::Settings)?;
        let after = QueueConfig {
            settings: self.settings.clone(),
            latest_per_key: self.latest_per_key.unwrap_or(before.latest_per_key),
            fairness: Fairness {
                has_urgent: !urgent.is_empty(),
                ..fairness.map_err(Refusal::Settings)?
            },
            urgent,
        };
        let is_refused = |was_on: bool, is_on: bool| was_on != is_on && (was_on || state.is_busy);
        if is_refused(before.latest_per_key, after.latest_per_key) {
            let why =
                "cannot be turned off, and can be turned on only while no message is unfinished";
            return Err(Denial::LatestPerKey(why.into()));
        }
        if is_refused(before.settings.key_ordered, after.settings.key_ordered) {
            return Err(Refusal::KeyOrderIsFixed.into());
        }
        Ok(after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupError;

    fn modes(key_ordered: bool, latest_per_key: Option<bool>) -> QueueChange {
        let settings = Settings {
            key_ordered,
            ..Settings::of(&"jobs".parse().unwrap())
        };
        QueueChange {
            latest_per_key,
            ..settings.into()
        }
    }

    #[test]
    fn a_key_mode_is_turned_on_only_in_an_idle_queue_and_never_off() {
        for (was_on, is_busy, change, expected) in [
            (false, false, modes(true, Some(true)), Ok((true, true))),
            (false, true, modes(false, Some(false)), Ok((false, false))),
            (false, true, modes(true, None), Err("key_ordered")),
            (false, true, modes(false, Some(true)), Err("latest_per_key")),
            (true, true, modes(true, None), Ok((true, true))),
            (true, false, modes(false, None), Err("key_ordered")),
            (true, false, modes(true, Some(false)), Err("latest_per_key")),
        ] {
            let config = modes(was_on, Some(was_on))
                .apply(&ConfigState::default())
                .unwrap();
            let after = change
                .apply(&ConfigState {
                    config,
                    is_busy,
                    is_provisional: false,
                })
                .map_err(GroupError::Denied);
            let after = after
                .as_ref()
                .map(|it| (it.settings.key_ordered, it.latest_per_key));
            assert_eq!(after.map_err(|it| it.setting().unwrap()), expected);
        }
    }
}
