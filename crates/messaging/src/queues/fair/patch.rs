//! The settings of a fair queue as users write and read them. Pure.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::{InvalidSettings, TopicName, duration_hint, parse_span};
use pilgrimage_engine::queue::{Fairness, KeyRate};

/// A change of how a queue shares its consumers among keys. A field that is `None` keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FairnessPatch {
    /// Whether the key with the fewest messages in flight goes next. Every other setting implies it.
    pub fair: Option<bool>,
    /// The most messages of one key in flight; 0 means no limit.
    pub key_concurrency: Option<u32>,
    /// The most deliveries of one key in a period of up to an hour, such as `100/1m`, or `none`.
    pub key_rate: Option<String>,
    /// The most messages of the whole queue in flight; 0 means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The most deliveries of the whole queue in a period, spelled as `key_rate` is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// Those of the queue's topics whose messages go before all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub urgent: Option<Vec<String>>,
}

/// The fairness, the limits and the pause of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueControls {
    /// Whether keys take turns even without a limit.
    pub fair: bool,
    /// The most messages of one key in flight; 0 means no limit.
    pub key_concurrency: u32,
    /// The most deliveries of one key in a period, such as `100/1m`, or `none`.
    pub key_rate: String,
    /// The most messages of the whole queue in flight; 0 means no limit.
    pub concurrency: u32,
    /// The most deliveries of the whole queue in a period, or `none`.
    pub rate: String,
    /// The topics whose messages go first.
    pub urgent: Vec<String>,
    /// Whether the queue looks empty to its consumers.
    pub paused: bool,
}

impl QueueControls {
    /// The controls of a queue with this fairness.
    pub fn new(fairness: Fairness, paused: bool) -> Self {
        Self {
            fair: fairness.fair,
            key_concurrency: fairness.key_concurrency.map_or(0, NonZeroU32::get),
            key_rate: fairness.key_rate.map_or_else(|| "none".into(), rate_text),
            concurrency: fairness.concurrency.map_or(0, NonZeroU32::get),
            rate: fairness.rate.map_or_else(|| "none".into(), rate_text),
            urgent: Vec::new(),
            paused,
        }
    }
}

impl FairnessPatch {
    /// A change of the settings for keys.
    pub fn new(fair: Option<bool>, key_concurrency: Option<u32>, key_rate: Option<String>) -> Self {
        Self {
            fair,
            key_concurrency,
            key_rate,
            ..Self::default()
        }
    }

    /// The change that leads to these settings for keys from any others.
    pub(crate) fn replacing(fairness: Fairness) -> Self {
        let all = QueueControls::new(fairness, false);
        Self::new(
            Some(all.fair),
            Some(all.key_concurrency),
            Some(all.key_rate),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The urgent ones among a queue's `topics` after the change. One that the queue no longer has is dropped.
    pub(crate) fn apply_urgent(
        &self,
        before: &BTreeSet<TopicName>,
        topics: &BTreeSet<TopicName>,
    ) -> Result<BTreeSet<TopicName>, InvalidSettings> {
        let Some(names) = &self.urgent else {
            return Ok(before & topics);
        };
        let find = |name: &String| {
            let topic = topics.iter().find(|it| it.as_str() == name);
            topic.cloned().ok_or_else(|| InvalidSettings {
                setting: "urgent".into(),
                why: format!(
                    "must name only topics of the queue, and {name:.255} is not in its topics"
                ),
            })
        };
        names.iter().map(find).collect()
    }

    /// The checked result of the change, apart from the urgent topics.
    pub fn apply(&self, before: Fairness, key_ordered: bool) -> Result<Fairness, InvalidSettings> {
        let after = Fairness {
            fair: self.fair.unwrap_or(before.fair),
            key_concurrency: self
                .key_concurrency
                .map_or(before.key_concurrency, NonZeroU32::new),
            key_rate: self
                .key_rate
                .as_deref()
                .map_or(Ok(before.key_rate), |it| parse_rate("key_rate", it))?,
            concurrency: self.concurrency.map_or(before.concurrency, NonZeroU32::new),
            rate: self
                .rate
                .as_deref()
                .map_or(Ok(before.rate), |it| parse_rate("rate", it))?,
            has_urgent: before.has_urgent,
        };
        after.check(key_ordered)?;
        Ok(after)
    }
}

fn parse_rate(setting: &'static str, text: &str) -> Result<Option<KeyRate>, InvalidSettings> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(None);
    }
    let (deliveries, period) = text.split_once('/').unwrap_or_default();
    let span = match period.trim() {
        unit if unit.starts_with(char::is_alphabetic) => parse_span(&format!("1{unit}")),
        span => parse_span(span),
    };
    let (Ok(deliveries), Some(span)) = (deliveries.trim().parse(), span) else {
        return Err(InvalidSettings {
            setting: setting.into(),
            why: format!(
                "must be none, or a whole number of deliveries above 0 and a period, such as 100/1m{}",
                duration_hint(period)
            ),
        });
    };
    Ok(Some(KeyRate {
        deliveries,
        period_ms: span.as_millis().try_into().unwrap_or(u32::MAX),
    }))
}

fn rate_text(rate: KeyRate) -> String {
    let mut units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000)].into_iter();
    let unit = units.find(|(_, ms)| rate.period_ms.is_multiple_of(*ms));
    let (unit, ms) = unit.unwrap_or(("ms", 1));
    format!("{}/{}{unit}", rate.deliveries, rate.period_ms / ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(rate: &str) -> Result<String, InvalidSettings> {
        let patch = FairnessPatch::new(None, None, Some(rate.into()));
        Ok(QueueControls::new(patch.apply(Fairness::default(), false)?, false).key_rate)
    }

    #[test]
    fn a_rate_is_described_in_one_spelling_that_can_be_set_again() {
        for (given, shown) in [
            ("None", "none"),
            ("100/m", "100/1m"),
            (" 10 / second ", "10/1s"),
            ("1/60m", "1/1h"),
            ("3/1m30s", "3/90s"),
            ("2/250ms", "2/250ms"),
        ] {
            assert_eq!(described(given).unwrap(), shown);
            assert_eq!(described(shown).unwrap(), shown);
        }
        for invalid in [
            "", "100", "0/s", "1.5/s", "1/", "1/0s", "1/61m", "1/99d", "1/M",
        ] {
            assert_eq!(described(invalid).unwrap_err().setting, "key_rate");
        }
    }
}
