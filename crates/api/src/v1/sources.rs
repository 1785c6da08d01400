//! Sources: public URLs that verify a provider's webhooks and append them to a topic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use pilgrimage_core::types::{Code, Secret};

/// How a source verifies requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SourceScheme {
    /// Standard Webhooks, which Svix also sends.
    Standard,
    /// Stripe's signature.
    Stripe,
    /// GitHub's signature.
    Github,
    /// Shopify's signature.
    Shopify,
    /// Slack's signature.
    Slack,
    /// A header has the HMAC-SHA256 of the body, or a list of such signatures.
    Hmac,
    /// A header has the secret itself.
    Token,
}

/// How a signature is written in its header.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SignatureEncoding {
    /// Hexadecimal digits in either case.
    #[default]
    Hex,
    /// Base64, with or without padding.
    Base64,
}

/// The settings of a source. A new one needs `topic`, `verify` and `secrets`. An omitted field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SourceSettings {
    /// The topic that gets the events; a missing one is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// How requests are verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<SourceScheme>,
    /// The provider's secret, or the new and the old one during a rotation. They are never returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<Vec<Secret>>,
    /// Where a record's key comes from: a JSON pointer or `header:NAME`. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_from: Option<String>,
    /// Where an event's id comes from, in place of the scheme's own: a JSON pointer, `header:NAME`, or `body` for
    /// the SHA-256 of the body. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_from: Option<String>,
    /// Where an event's type comes from, in place of the scheme's own: a JSON pointer or `header:NAME`. An empty
    /// string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_type_from: Option<String>,
    /// For `hmac` and `token`: the header that has the signature or the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// For `hmac` and `token`: what that header starts with, such as `sha256=`. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// For `hmac`: how the signature is written; by default `hex`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<SignatureEncoding>,
}

/// A request that a source has refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceRefusal {
    /// When it was refused, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The kind of error.
    pub code: Code,
    /// The cause. A caller who may not change the source gets only the meaning of `code`.
    pub detail: String,
    /// The provider's id of a verified event. A caller who may not change the source does not get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
}

/// A source. Its counts are summed over the nodes, each of which counts since it started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Source {
    /// The source's name.
    pub name: String,
    /// The topic that gets the events.
    pub topic: String,
    /// How requests are verified.
    pub verify: SourceScheme,
    /// Where a record's key comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_from: Option<String>,
    /// Where an event's id comes from, unless the scheme decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_from: Option<String>,
    /// Where an event's type comes from, unless the scheme decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_type_from: Option<String>,
    /// For `hmac` and `token`: the header that has the signature or the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// What that header starts with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// For `hmac`: how the signature is written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<SignatureEncoding>,
    /// The path to which the provider sends its requests, on any node.
    pub path: String,
    /// How many secrets it accepts.
    pub secret_count: usize,
    /// The user with whose permissions it writes; absent without authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When it was created, in milliseconds since the epoch.
    pub created_at: i64,
    /// Whether the caller may change it.
    pub may_change: bool,
    /// Whether the caller may delete it.
    pub may_delete: bool,
    /// Requests that were stored.
    pub accepted: u64,
    /// Requests whose event was already stored.
    pub duplicates: u64,
    /// Requests that were refused.
    pub refused: u64,
    /// When it last stored a request, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_accepted_at: Option<i64>,
    /// Why it cannot store events, or could not store one within the last hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Present while it verifies none of its requests. Its secret may be wrong, or strangers may have sent them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// The last 20 refusals, newest first. Only the `GET` of one source fills it.
    pub recent_refusals: Vec<SourceRefusal>,
    /// Up to 1,000 verified events that were refused and have not been stored since, newest first. They outlast a
    /// restart. Only the `GET` of one source fills it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_events: Vec<SourceRefusal>,
    /// The nodes that did not respond, whose counts and refusals are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// The sources, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceList {
    /// The sources.
    pub sources: Vec<Source>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}
