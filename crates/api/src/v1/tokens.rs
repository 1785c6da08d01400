//! Browser tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use pilgrimage_core::types::{Secret, TopicName};

/// The body of `POST /v1/tokens`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewToken {
    /// The topic, which must exist. Only a queue's topic of results is created, for a token whose key is the id of a job.
    #[schema(value_type = String)]
    pub topic: TopicName,
    /// The only key that the token reads, of up to 1,024 bytes. Without a key, it reads the whole topic.
    #[serde(default, deserialize_with = "not_null")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key: Option<String>,
    /// The same for a key that is not text.
    #[serde(default, deserialize_with = "not_null")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub key_base64: Option<String>,
    /// What the token may do. The only value is `["read"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<String>>,
    /// How long the token is valid, from `1s` to `24h`. Default: `15m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
}

/// A back end whose variable is unset must not hand out the whole topic.
fn not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let why = "the key is null; leave it out for a token that reads the whole topic";
    let key = Option::<String>::deserialize(from)?;
    key.map(Some).ok_or_else(|| serde::de::Error::custom(why))
}

impl NewToken {
    /// A token that reads the records with exactly this key.
    pub fn for_key(topic: TopicName, key: impl AsRef<[u8]>) -> Self {
        Self {
            key_base64: Some(STANDARD.encode(key)),
            ..Self::for_topic(topic)
        }
    }

    /// A token that reads all records of a topic.
    pub fn for_topic(topic: TopicName) -> Self {
        Self {
            topic,
            key: None,
            key_base64: None,
            allow: None,
            expires_in: None,
        }
    }
}

/// A token with which a web page reads records.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct IssuedToken {
    /// The token, for the query parameter `access_token` or for `Authorization: Bearer`.
    pub token: Secret,
    /// When it expires (RFC 3339). That is earlier than requested if the issuer's credential expires first.
    pub expires_at: String,
}
