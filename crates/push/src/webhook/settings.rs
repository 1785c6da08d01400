//! The settings of a subscription, and their validation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::{SubscriptionFilter, SubscriptionPatch};
use pilgrimage_core::types::{Code, Secret, TopicName, duration_hint, limits, parse_span};
use pilgrimage_engine::queue::Fairness;
use pilgrimage_messaging::definitions::Refused;
use pilgrimage_messaging::queues::FairnessPatch;
use pilgrimage_render::filter::Filter;

const CONCURRENCY_MAX: u32 = 256;
const RATE_LIMIT_MAX: u32 = 1_000_000;
const TIMEOUT_MAX: Duration = Duration::from_secs(15 * 60);
const DELIVERIES_MAX: u32 = 100;
const BACKOFF_MAX: Duration = Duration::from_secs(12 * 3600);
/// For `give_up_after` and `pause_after`.
const LIMIT_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
const BATCH_MAX: u32 = 1_000;
const FILTER_BYTES: usize = 4 * 1024;
const EXTRA_HEADERS: usize = 32;
const EXTRA_HEADER_BYTES: usize = 8 * 1024;

/// Headers that frame the request or describe the record.
const RESERVED_HEADERS: [&str; 11] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const RESERVED_PREFIXES: [&str; 3] = ["ce-", "pilgrimage-", "webhook-"];

/// The settings that are no secret; [`SubscriptionPatch`] explains them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub topics: BTreeSet<TopicName>,
    /// Only stored here below cluster level 3. Read the filter from the secrets.
    pub filter: SubscriptionFilter,
    pub concurrency: u32,
    pub rate_limit: u32,
    pub key_ordered: bool,
    pub timeout_ms: u32,
    pub max_deliveries: u32,
    pub backoff_ms: u32,
    pub max_backoff_ms: u32,
    pub batch: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub latest_per_key: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub give_up_after_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_after_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stable_ids: bool,
    #[serde(default, skip_serializing_if = "Fairness::is_off")]
    pub fairness: Fairness,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            topics: BTreeSet::new(),
            filter: SubscriptionFilter::default(),
            concurrency: 16,
            rate_limit: 0,
            key_ordered: false,
            timeout_ms: 30_000,
            max_deliveries: 10,
            backoff_ms: 1_000,
            max_backoff_ms: 600_000,
            batch: 1,
            latest_per_key: false,
            give_up_after_ms: None,
            pause_after_ms: None,
            stable_ids: false,
            fairness: Fairness::default(),
        }
    }
}

impl Settings {
    /// These settings with the fields of `patch`.
    pub fn with(&self, patch: &SubscriptionPatch) -> Result<Self, Refused> {
        let topics: Result<_, Refused> = match &patch.topics {
            Some(names) => names.iter().map(|name| topic(name)).collect(),
            None => Ok(self.topics.clone()),
        };
        let duration = |name, text: &Option<String>, current: u32, max| match text {
            Some(text) => millis(name, text, max),
            None => Ok(current),
        };
        let limit = |name, text: &Option<String>, current: Option<u64>| match text {
            Some(text) => millis_or_never(name, text),
            None => Ok(current),
        };
        let key_ordered = patch.key_ordered.unwrap_or(self.key_ordered);
        let fairness =
            FairnessPatch::new(patch.fair, patch.key_concurrency, patch.key_rate.clone());
        let fairness = fairness.apply(self.fairness, key_ordered);
        let mut settings = Self {
            topics: topics?,
            filter: self.filter.clone(),
            concurrency: patch.concurrency.unwrap_or(self.concurrency),
            rate_limit: patch.rate_limit.unwrap_or(self.rate_limit),
            key_ordered,
            timeout_ms: duration("timeout", &patch.timeout, self.timeout_ms, TIMEOUT_MAX)?,
            max_deliveries: patch.max_deliveries.unwrap_or(self.max_deliveries),
            backoff_ms: duration("backoff", &patch.backoff, self.backoff_ms, BACKOFF_MAX)?,
            max_backoff_ms: duration(
                "max_backoff",
                &patch.max_backoff,
                self.max_backoff_ms,
                BACKOFF_MAX,
            )?,
            batch: patch.batch.unwrap_or(self.batch),
            latest_per_key: patch.latest_per_key.unwrap_or(self.latest_per_key),
            give_up_after_ms: limit("give_up_after", &patch.give_up_after, self.give_up_after_ms)?,
            pause_after_ms: limit("pause_after", &patch.pause_after, self.pause_after_ms)?,
            stable_ids: patch.stable_ids.unwrap_or(self.stable_ids),
            fairness: fairness?,
        };
        // The one that was not given yields.
        match (&patch.backoff, &patch.max_backoff) {
            _ if settings.backoff_ms <= settings.max_backoff_ms => {}
            (None, _) => settings.backoff_ms = settings.max_backoff_ms,
            (_, None) => settings.max_backoff_ms = settings.backoff_ms,
            _ => {
                return Err(invalid(
                    "backoff",
                    "backoff must not be longer than max_backoff",
                ));
            }
        }
        settings.check()?;
        Ok(settings)
    }

    fn check(&self) -> Result<(), Refused> {
        let (topics, max_topics) = (self.topics.len() as u32, limits::QUEUE_TOPICS as u32);
        for (field, value, min, max) in [
            ("topics", topics, 1, max_topics),
            ("concurrency", self.concurrency, 1, CONCURRENCY_MAX),
            ("rate_limit", self.rate_limit, 0, RATE_LIMIT_MAX),
            ("max_deliveries", self.max_deliveries, 1, DELIVERIES_MAX),
            ("batch", self.batch, 1, BATCH_MAX),
        ] {
            if !(min..=max).contains(&value) {
                let name = if field == "topics" {
                    "the number of topics"
                } else {
                    field
                };
                return Err(invalid(
                    field,
                    format!("{name} must be between {min} and {max}, not {value}"),
                ));
            }
        }
        if self.timeout_ms == 0 {
            return Err(invalid("timeout", "timeout must be more than 0"));
        }
        Ok(())
    }
}

pub(crate) fn compile_filter(filter: &SubscriptionFilter) -> Result<Filter, Refused> {
    let lines = |all: &[String]| (!all.is_empty()).then(|| all.join("\n"));
    let (header, json) = (lines(&filter.header), lines(&filter.json));
    let texts = [&filter.key, &header, &json, &filter.text];
    let alternatives = filter.any_header.iter().chain(&filter.any_json);
    let texts = texts.into_iter().flatten().chain(alternatives);
    if FILTER_BYTES < texts.map(String::len).sum::<usize>() {
        return Err(invalid(
            "filter",
            format!("a filter has at most {FILTER_BYTES} bytes"),
        ));
    }
    let key = filter.key.clone().map(Bytes::from);
    let parsed = Filter::parse(key, header.as_deref().map(str::as_bytes), json.as_deref());
    let parsed = parsed.and_then(|it| it.with_any(&filter.any_header, &filter.any_json));
    let parsed = parsed.map_err(|why| invalid("filter", format!("filter: {why}")))?;
    Ok(parsed.containing(filter.text.as_deref()))
}

fn invalid(field: &'static str, detail: impl Into<String>) -> Refused {
    Refused::new(field, Code::InvalidSettings, detail)
}

fn topic(name: &str) -> Result<TopicName, Refused> {
    match TopicName::try_from(name) {
        Ok(topic) if topic.is_internal() => {
            Err(invalid("topics", format!("topic {topic} is internal")))
        }
        parsed => parsed.map_err(|it| Refused::new("topics", Code::InvalidName, it.to_string())),
    }
}

fn millis_or_never(name: &'static str, text: &str) -> Result<Option<u64>, Refused> {
    match parse_span(text) {
        Some(after) if !after.is_zero() && after <= LIMIT_MAX => Ok(Some(after.as_millis() as u64)),
        _ if text.trim().eq_ignore_ascii_case("never") => Ok(None),
        _ => Err(invalid(
            name,
            format!(
                "{name} must be a duration from 1ms to 366d, or never{}",
                duration_hint(text)
            ),
        )),
    }
}

/// A duration of at most `max`, in milliseconds.
pub(crate) fn millis(name: &'static str, text: &str, max: Duration) -> Result<u32, Refused> {
    let duration = parse_span(text).filter(|duration| *duration <= max);
    let millis = duration.and_then(|duration| u32::try_from(duration.as_millis()).ok());
    millis.ok_or_else(|| {
        invalid(
            name,
            format!(
                "{name} must be a duration such as 500ms or 10s, of at most {} s{}",
                max.as_secs(),
                duration_hint(text)
            ),
        )
    })
}

/// Validates extra headers. An error quotes no value, and no name that could be a whole header line.
pub(crate) fn extra_headers(given: &BTreeMap<String, Secret>) -> Result<HeaderMap, Refused> {
    let sizes = given.iter();
    let bytes: usize = sizes
        .map(|(name, value)| name.len() + value.expose().len())
        .sum();
    if EXTRA_HEADERS < given.len() || EXTRA_HEADER_BYTES < bytes {
        return Err(invalid(
            "headers",
            format!(
                "a subscription has at most {EXTRA_HEADERS} extra headers of {EXTRA_HEADER_BYTES} bytes in all"
            ),
        ));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let name = HeaderName::from_bytes(name.trim().as_bytes()).map_err(|_| {
            invalid(
                "headers",
                "the name of an extra header is not valid in HTTP",
            )
        })?;
        let has_prefix = |prefix: &&str| name.as_str().starts_with(prefix);
        if RESERVED_HEADERS.contains(&name.as_str()) || RESERVED_PREFIXES.iter().any(has_prefix) {
            return Err(invalid(
                "headers",
                format!("header {name} is set by the delivery"),
            ));
        }
        let mut value =
            HeaderValue::from_bytes(value.expose().trim().as_bytes()).map_err(|_| {
                invalid(
                    "headers",
                    format!("the value of header {name} has control characters"),
                )
            })?;
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}
