//! Subscriptions in the catalog.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::time::Duration;

use reqwest::Url;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{SubscriptionError, Subscriptions};
use crate::webhook::secrets;
use crate::webhook::secrets::Secrets;
use crate::webhook::sender::parse_url;
use crate::webhook::settings::Settings;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Code, GroupName, Timestamp, TopicName, limits};
use pilgrimage_engine::queue;
use pilgrimage_messaging::From as Start;
use pilgrimage_messaging::auth::Owner;
use pilgrimage_messaging::definitions::{Owned, Plaintext, Protected};
use pilgrimage_messaging::objects::EntryCost;
use pilgrimage_metadata::Catalog;

/// What follows a subscription's name in that of its dead-letter topic.
pub const DEAD_LETTERS_SUFFIX: &str = ".push-dead-letters";

pub(crate) const COST: EntryCost = EntryCost {
    bytes: cost::SUBSCRIPTION,
    queue_topics: Some(|value| {
        let definition = serde_json::from_str::<Definition>(value);
        definition
            .into_iter()
            .flat_map(|it| it.settings.topics)
            .collect()
    }),
    ..EntryCost::new("a subscription", |key| key.starts_with(Definition::PREFIX))
};
/// The lock on a record that is being delivered: how long it waits after its node has died.
pub(crate) const LOCK: Duration = Duration::from_secs(6);
/// How long after a request `latest` still means the end of the log, rather than the time of the request.
const LATEST_MS: i64 = 5_000;
/// The reasons of the pauses that an endpoint causes. They are stored, so their texts must not change.
pub(crate) const PAUSED_AS_GONE: &str = "the endpoint responded 410 Gone";
pub(crate) const PAUSED_AS_DOWN: &str = "the endpoint was down for longer than pause_after";

/// A subscription as it is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Definition {
    pub name: GroupName,
    /// The queue behind it. A later subscription of the same name has another.
    pub queue: GroupName,
    /// Changes with every write, except one that records an outage or one that prunes the earlier filters.
    pub revision: Uuid,
    pub settings: Settings,
    /// The URL's scheme, host and port. One that was stored at cluster level 2 has its path too, until it is sealed again.
    pub(super) shown_url: String,
    pub header_count: u32,
    pub owner: Option<Owner>,
    /// Why it is paused, if it is.
    pub paused: Option<String>,
    /// Whether the endpoint was last found to be down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_down: bool,
    /// For at least how long its requests have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) down_ms: Option<u64>,
    /// The end of the endpoint's last long `Retry-After`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) held_until: Option<Timestamp>,
    /// Counts the changes after which an endpoint that is down is tried at once.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) probes: u32,
    /// Counts those of them that also end a `Retry-After`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) retries: u32,
    /// When the filter or the event types were last replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) filter_changed_at: Option<Timestamp>,
    pub created_at: Timestamp,
    pub previous_secret_expires_at: Option<Timestamp>,
    /// Where it starts in new topics, and when the last of them was added.
    pub(super) start: (Start, Timestamp),
    pub(super) secrets: Protected<Secrets>,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// What a runner stores about its endpoint for the next one: the fields of [`Definition`] with these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) is_down: bool,
    pub(super) down_ms: Option<u64>,
    pub(super) held_until: Option<Timestamp>,
}

impl Plaintext for Secrets {}

impl Owned for Definition {
    type Error = SubscriptionError;
    type Secrets = Secrets;
    const NOUN: &'static str = "subscription";
    const PREFIX: &'static str = "subscription/name/";
    const GUARD: &'static str = Catalog::SUBSCRIPTIONS;

    fn failed(code: Code, detail: String) -> SubscriptionError {
        SubscriptionError::Failed(code, detail)
    }

    fn name(&self) -> &GroupName {
        &self.name
    }

    fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    fn protected(&self) -> &Protected<Secrets> {
        &self.secrets
    }

    fn protected_mut(&mut self) -> &mut Protected<Secrets> {
        &mut self.secrets
    }

    fn audit_detail(&self) -> String {
        let topics = Vec::from_iter(self.settings.topics.iter().map(TopicName::as_str));
        format!("topics {} to {}", topics.join(", "), self.origin())
    }

    fn encryption_context(&self) -> String {
        self.queue.to_string()
    }
}

impl Definition {
    /// None for a name that no subscription has.
    pub fn dead_letter_topic(&self) -> Option<TopicName> {
        format!("{}{DEAD_LETTERS_SUFFIX}", self.name).parse().ok()
    }

    /// Lets the runner try an endpoint that is down at once. `pause_after` starts over.
    pub(super) fn probe_at_once(&mut self) {
        (self.probes, self.down_ms) = (self.probes.wrapping_add(1), None);
    }

    /// The same, and the endpoint's `Retry-After` no longer counts.
    pub(super) fn end_waits(&mut self) {
        self.probe_at_once();
        (self.retries, self.held_until) = (self.retries.wrapping_add(1), None);
    }

    /// Notes what follows from a change of the secret parts.
    pub(super) fn note_changes(
        &mut self,
        before: &Secrets,
        after: &Secrets,
        now: Timestamp,
    ) -> Result<(), SubscriptionError> {
        let (old, new) = (parse_url(&before.url)?, parse_url(&after.url)?);
        if old.origin() != new.origin() {
            // Another server has not asked for a break.
            self.end_waits();
        } else if old != new || before.headers != after.headers {
            self.probe_at_once();
        }
        if before.conditions() != after.conditions() {
            self.filter_changed_at = Some(now);
        }
        Ok(())
    }

    pub(super) fn set_secrets(&mut self, secrets: Secrets) -> Result<(), SubscriptionError> {
        let url = parse_url(&secrets.url)?;
        (self.shown_url, self.settings.filter) = (origin_of(&url), Default::default());
        self.header_count = secrets.headers.len() as u32;
        self.secrets = Protected::new(secrets);
        Ok(())
    }

    /// Its key in the catalog.
    pub(super) fn entry(&self) -> String {
        Self::key_of(&self.name)
    }

    /// Whether the catalog still has this revision. It compares text, so that the entry need not be parsed.
    pub(super) fn is_current(&self, catalog: &Catalog) -> bool {
        let stored = catalog.get(&self.entry());
        stored.is_some_and(|text| text.contains(&self.revision.to_string()))
    }

    /// The URL with only its scheme, host and port.
    pub(super) fn origin(&self) -> String {
        let url = Url::parse(&self.shown_url);
        url.as_ref().map(origin_of).unwrap_or_default()
    }

    /// Whether storing its secrets again would now protect more of it.
    pub(super) fn exposes_secrets(&self, catalog: &Catalog) -> bool {
        let has_path = 3 < self.shown_url.matches('/').count() || !self.shown_url.ends_with('/');
        let has_filter = !secrets::is_empty(&self.settings.filter);
        self.secrets.is_exposed(catalog) || has_path || has_filter
    }

    /// The runner decides on backoff and on dead letters, so that a restart or a pause costs no record its life.
    pub(super) fn queue_settings(&self) -> queue::Settings {
        queue::Settings {
            topics: self.settings.topics.clone(),
            lock_ms: LOCK.as_millis() as u32,
            max_deliveries: limits::QUEUE_DELIVERIES_MAX,
            backoff_ms: 0,
            key_ordered: self.settings.key_ordered,
            dead_letter: self.dead_letter_topic(),
            keep_unfinished: true,
            ..queue::Settings::default()
        }
    }

    /// Where the queue starts if it is configured at `now`, which a failure may have delayed.
    pub(super) fn start_at(&self, now: Timestamp) -> Start {
        match self.start {
            (Start::Latest, at) if at.0 + LATEST_MS < now.0 => Start::Timestamp(at),
            (start, _) => start,
        }
    }
}

fn origin_of(url: &Url) -> String {
    format!("{}/", url.origin().ascii_serialization())
}

impl Subscriptions {
    /// The id of the API key and the name of each subscription that runs with a key.
    pub fn api_key_uses(&self) -> Vec<(String, GroupName)> {
        self.definitions.api_key_uses()
    }

    pub(super) fn load_secrets(
        &self,
        catalog: &Catalog,
        definition: &Definition,
    ) -> Result<Secrets, SubscriptionError> {
        let mut secrets = definition.open_secrets(&self.node, catalog)?;
        if secrets::is_empty(&secrets.filter) {
            secrets.filter = definition.settings.filter.clone();
        }
        Ok(secrets)
    }
}
