//! Push subscriptions: records that the cluster delivers to HTTP endpoints.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{HeaderValues, QueueCounts};
use pilgrimage_core::types::Secret;

/// Header of a delivery: the subscription's name.
pub const HEADER_SUBSCRIPTION: &str = "pilgrimage-subscription";
/// Header of a delivery: the record's topic.
pub const HEADER_TOPIC: &str = "pilgrimage-topic";
/// Header of a delivery: the number of the attempt, from 1.
pub const HEADER_ATTEMPT: &str = "pilgrimage-attempt";
/// Header of a delivery: `true` if the record has no value.
pub const HEADER_TOMBSTONE: &str = "pilgrimage-tombstone";
/// Header of a delivery: `true` if it is a test and carries no record.
pub const HEADER_TEST: &str = "pilgrimage-test";
/// The default of `event_type_from`.
pub const DEFAULT_EVENT_TYPE_FROM: &str = "header:event-type";

/// The settings of a subscription. An absent field keeps its current or default value. Durations are strings such
/// as `500ms` or `10s`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SubscriptionPatch {
    /// The topics whose records are delivered; missing ones are created. Required for a new subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// The endpoint, an `http` or `https` URL. Required for a new subscription. A caller who gives it becomes the
    /// owner. To change it while extra headers are stored, give `headers` too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<Secret>,
    /// Start position in topics that are new to the subscription: `earliest`, `latest`, or `timestamp:T`. Required
    /// if such a topic has records, unless the subscription's last `start` was `latest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// Which records are delivered; `{}` means all. It replaces the whole filter, but keeps `event_types`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<SubscriptionFilter>,
    /// The event types that are delivered, up to 128; `[]`, the default, means all. A record must also pass `filter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_types: Option<Vec<String>>,
    /// Where a record has its event type: `header:NAME`, or a JSON pointer into its value. By default `header:event-type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type_from: Option<String>,
    /// The signing secret of a new subscription: `whsec_` and the base64 of 16 to 128 bytes. By default one is generated.
    /// An existing subscription accepts only its current secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// Maximum requests in flight, 1 to 256; by default 16.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Maximum requests per second; 0, the default, means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
    /// Deliver records with the same key one at a time, in partition order. Cannot be changed later; off by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_ordered: Option<bool>,
    /// A newer record replaces its key's undelivered one, and a tombstone only cancels it. Cannot be changed later; off
    /// by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest_per_key: Option<bool>,
    /// Whether keys take turns, so that the backlog of one delays no other. Off by default; either limit implies it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// Maximum records of one key in flight; 0, the default, means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_concurrency: Option<u32>,
    /// Maximum deliveries of one key in a period of up to an hour, such as `100/1m`; by default `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<String>,
    /// A record that is still undelivered this long after it was due becomes a dead letter, also during an outage. At
    /// most 366 days, or `never`, the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub give_up_after: Option<String>,
    /// The subscription pauses when its endpoint has been down for this long. At most 366 days, or `never`, the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_after: Option<String>,
    /// Whether a record keeps its `webhook-id` when it is replayed, resent or redriven; by default true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stable_ids: Option<bool>,
    /// How long the endpoint has to respond, at most 15 min; by default 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// Failed deliveries after which a record becomes a dead letter, 1 to 100; by default 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// Retry backoff after the first failed delivery; doubles with each further one. By default 1 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<String>,
    /// Maximum retry backoff, at most 12 h; by default 10 min.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_backoff: Option<String>,
    /// Extra request headers, which replace the stored ones; `{}` removes them. They are never returned.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "secret_headers"
    )]
    pub headers: Option<BTreeMap<String, Secret>>,
    /// Maximum records per request, 1 to 1,000. With 1, the default, the body is the record's value; with more it is
    /// always a JSON batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<u32>,
}

/// Serde's own message would quote a header line that was sent in place of the object.
fn secret_headers<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<BTreeMap<String, Secret>>, D::Error> {
    Option::deserialize(from).map_err(|_| D::Error::custom("headers must be an object of strings"))
}

/// The conditions that a record must all meet to be delivered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SubscriptionFilter {
    /// The record has this key.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub key: Option<String>,
    /// The record has these headers, each as `NAME:VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strings")]
    pub header: Vec<String>,
    /// The value is JSON with these values, each as `/POINTER:VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strings")]
    pub json: Vec<String>,
    /// The key, a header or the value contains this text, in any case.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub text: Option<String>,
    /// The record has at least one of these headers, each as `NAME:VALUE`; up to 64.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "alternatives"
    )]
    pub any_header: Vec<String>,
    /// The value is JSON with at least one of these values, each as `/POINTER:VALUE`.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "alternatives"
    )]
    pub any_json: Vec<String>,
}

/// A service whose variable is unset must not send the records of all its customers to one of them.
fn not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let why = "a condition of the filter is null; give it a value, or leave it out to send records regardless of it";
    let value = Option::<String>::deserialize(from)?;
    value.map(Some).ok_or_else(|| D::Error::custom(why))
}

/// No record matches one of no alternatives, yet an empty list would be stored as no condition.
fn alternatives<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let why = "a list of alternatives in the filter is empty; give it an entry, or leave it out to send records regardless of it";
    let all = Some(strings(from)?).filter(|it| !it.is_empty());
    all.ok_or_else(|| D::Error::custom(why))
}

fn strings<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    match HeaderValues::deserialize(from) {
        Ok(HeaderValues::One(one)) => Ok(vec![one]),
        Ok(HeaderValues::Many(many)) => Ok(many),
        Err(_) => Err(D::Error::custom("expected a string or a list of strings")),
    }
}

/// What a subscription is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SubscriptionState {
    /// It delivers records as they arrive.
    Active,
    /// The endpoint seems to be down, and gets one request at a time until one succeeds.
    Probing,
    /// It delivers nothing until it is resumed.
    Paused,
}

impl SubscriptionState {
    /// The state as it is written in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Probing => "probing",
            Self::Paused => "paused",
        }
    }
}

/// A push subscription. Durations are in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Subscription {
    /// The subscription's name.
    pub name: String,
    /// The signing secret, `whsec_…`. Only the responses that create it or rotate it have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// What it is doing.
    pub state: SubscriptionState,
    /// Why it is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_reason: Option<String>,
    /// What holds up its records or puts them at risk, such as a full queue or a long `Retry-After`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The topics whose records are delivered.
    pub topics: Vec<String>,
    /// The endpoint, without its user name, password and query.
    pub url: String,
    /// Which records are delivered.
    pub filter: SubscriptionFilter,
    /// The event types that are delivered; absent = all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub event_types: Vec<String>,
    /// Where a record has its event type; absent if both this and `event_types` have their defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_type_from: Option<String>,
    /// Whether the path of `url`, the filter and the event types are left out, because the caller may not change the subscription.
    #[serde(default)]
    pub redacted: bool,
    /// Maximum requests in flight.
    pub concurrency: u32,
    /// Maximum requests per second; 0 means no limit.
    pub rate_limit: u32,
    /// Whether records with the same key are delivered one at a time.
    pub key_ordered: bool,
    /// Whether a newer record replaces its key's undelivered one.
    #[serde(default)]
    pub latest_per_key: bool,
    /// Whether keys take turns even without a limit.
    #[serde(default)]
    pub fair: bool,
    /// Maximum records of one key in flight; 0 means no limit.
    #[serde(default)]
    pub key_concurrency: u32,
    /// Maximum deliveries of one key in a period, such as `100/1m`, or `none`.
    #[serde(default = "super::fairness::no_key_rate")]
    pub key_rate: String,
    /// How long after it was due an undelivered record becomes a dead letter; absent = never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub give_up_after_ms: Option<u64>,
    /// How long the endpoint may be down before the subscription pauses; absent = for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_after_ms: Option<u64>,
    /// Whether a record keeps its `webhook-id` when it is replayed, resent or redriven.
    #[serde(default)]
    pub stable_ids: bool,
    /// How long the endpoint has to respond.
    pub timeout_ms: u32,
    /// Failed deliveries after which a record becomes a dead letter.
    pub max_deliveries: u32,
    /// Retry backoff after the first failed delivery.
    pub backoff_ms: u32,
    /// Maximum retry backoff.
    pub max_backoff_ms: u32,
    /// Number of extra request headers.
    pub header_count: u32,
    /// Maximum records per request.
    pub batch: u32,
    /// The topic that holds its dead letters; created with the first one.
    pub dead_letter: String,
    /// The user with whose permissions it reads; absent without authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When it was created, in RFC 3339.
    pub created_at: String,
    /// Until when the secret before the last rotation signs too, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_secret_expires_at: Option<String>,
    /// Records that are neither delivered nor dead, including delayed ones; absent if the coordinator did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog: Option<u64>,
    /// Record counts by state; absent if the coordinator did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counts: Option<QueueCounts>,
    /// The dead letters that are neither redriven nor discarded; absent if they cannot be counted at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_dead_letters: Option<u64>,
    /// The node that runs it; absent while none does. The fields below start over when it moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Records that the endpoint has accepted.
    pub delivered: u64,
    /// Requests that have failed.
    pub failed: u64,
    /// Accepted records per second, over the last ten seconds.
    pub rate: f64,
    /// The last attempt that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<DeliveryAttempt>,
    /// The last 20 attempts, newest first. Lists leave them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_attempts: Vec<DeliveryAttempt>,
}

/// One request to an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeliveryAttempt {
    /// When it was sent, in milliseconds since the epoch.
    pub timestamp: i64,
    /// Its `webhook-id`.
    pub id: String,
    /// The topic of its first record, or of the one that was looked up; absent for a test or a deleted topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The partition of that record; absent for a test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// The offset of that record; absent for a test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The key of that record, if it is UTF-8, has at most 1 KiB and is still stored. Only lists of a subscription's
    /// attempts and resends have it, and only for a caller who may read the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key as base64, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Number of records; 0 for a test.
    pub records: u32,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The response's status; absent if there was no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why it failed; absent if the endpoint accepted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How long it took.
    pub duration_ms: u64,
}

/// Which of a subscription's kept attempts to list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct AttemptQuery {
    /// Only the attempts of this record, as `TOPIC/PARTITION:OFFSET`.
    pub message: Option<String>,
    /// With `true` only the failed attempts, and with `false` only the accepted ones.
    pub failed: Option<bool>,
    /// Only the attempts since this time: RFC 3339, `-1h` or `timestamp:MILLISECONDS`.
    pub since: Option<String>,
    /// Maximum number of attempts of the page.
    pub limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// A page of a subscription's kept attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeliveryAttempts {
    /// The attempts, newest first. An attempt appears a moment after it has ended.
    pub attempts: Vec<DeliveryAttempt>,
    /// Attempts before this time, in milliseconds since the epoch, may have been deleted or were not searched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_from: Option<i64>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A request to send a subscription's records again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayRequest {
    /// The time of the first record: RFC 3339, `-1h`, `timestamp:MILLISECONDS`, or `earliest`.
    pub since: String,
}

/// The subscriptions, by name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SubscriptionList {
    /// The subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A request for a new signing secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RotateSecretRequest {
    /// How long the current secret signs beside the new one, at most 30 days; by default 24 h. Earlier overlaps go
    /// on, unless this is `0s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<String>,
    /// The new secret, `whsec_…`; by default one is generated. Giving the current one starts no new overlap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}
