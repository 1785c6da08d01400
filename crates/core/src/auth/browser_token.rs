//! Tokens with which a web page reads one key of a topic, or the whole topic.
//!
//! A token is stored nowhere. It is encrypted, because it travels in URLs and names a record key and its issuer's credential.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::credential::{KeyFingerprint, Proof};
use super::sign_on::Profile;
use super::{AuthError, Operation, Quota, Resource, Subject};
use crate::record::seal::{SealingKey, derive};
use crate::types::{
    Code, Secret, Timestamp, TopicId, TopicName, duration_hint, limits, parse_span,
};

/// What browser tokens start with, so that nodes, people and secret scanners recognise them.
pub const PREFIX: &str = "pgt_";

const DEFAULT_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Many proxies refuse a URL of more than 8 KiB, and a position needs space too.
const TOKEN_BYTES: usize = 4096;

/// The contents of a browser token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrowserToken {
    /// The credential whose current rights the token has a part of.
    pub issuer: Arc<Proof>,
    pub topic: TopicName,
    /// Tells the topic from a later one of the same name, whose keys may belong to other people.
    pub topic_id: TopicId,
    /// None for the whole topic.
    pub key: Option<Bytes>,
    /// Never later than the expiry of `issuer`.
    pub expires_at: Timestamp,
}

/// The encrypted form. Nodes of the next version must read it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Claims {
    by: Issuer,
    topic: TopicName,
    id: TopicId,
    /// In base64.
    key: Option<String>,
    exp: Timestamp,
}

/// A [`Proof`] without its expiry.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Issuer {
    Password(String, Uuid),
    Session(String, Uuid, Uuid),
    ApiKey(String),
    /// With the generation of its secret.
    RotatedKey(String, u64),
    Certificate(String),
    Oidc(String, Vec<String>, KeyFingerprint, Option<Uuid>, Profile),
}

impl Issuer {
    fn of(proof: Proof) -> Self {
        match proof {
            Proof::Password { user, epoch } => Self::Password(user, epoch),
            Proof::Session {
                user, epoch, id, ..
            } => Self::Session(user, epoch, id),
            Proof::ApiKey {
                id, generation: 0, ..
            } => Self::ApiKey(id),
            Proof::ApiKey { id, generation, .. } => Self::RotatedKey(id, generation),
            Proof::Certificate { user } => Self::Certificate(user),
            Proof::Oidc {
                subject,
                key,
                session,
                profile,
                ..
            } => {
                let Subject { name, roles, .. } = Arc::unwrap_or_clone(subject);
                Self::Oidc(name, roles, key, session, profile)
            }
        }
    }

    fn into_proof(self, expires_at: Timestamp) -> Proof {
        match self {
            Self::Password(user, epoch) => Proof::Password { user, epoch },
            Self::Session(user, epoch, id) => Proof::Session {
                user,
                epoch,
                id,
                expires_at,
            },
            Self::ApiKey(id) => Self::RotatedKey(id, 0).into_proof(expires_at),
            Self::RotatedKey(id, generation) => Proof::ApiKey {
                id,
                generation,
                expires_at: Some(expires_at),
            },
            Self::Certificate(user) => Proof::Certificate { user },
            Self::Oidc(name, roles, key, session, profile) => Proof::Oidc {
                subject: Arc::new(Subject {
                    name,
                    roles,
                    limits: Quota::default(),
                }),
                expires_at,
                key,
                session,
                profile,
            },
        }
    }
}

/// Each token has a key of its own, because one key of AES-GCM is safe for only 2³² random nonces.
fn sealing_key(signing_key: &Secret, salt: &[u8; 16]) -> SealingKey {
    let secret: [u8; 32] = Sha256::digest(signing_key.expose()).into();
    SealingKey::from_bytes(*derive(&secret, &[b"browser token", salt]))
}

/// The expiry of a token that is requested at the time `now`, with a credential that ends at `issuer_end`.
pub fn expiry(
    issuer_end: Option<Timestamp>,
    expires_in: Option<&str>,
    now: Timestamp,
) -> Result<Timestamp, AuthError> {
    let allowed = Duration::from_secs(1)..=limits::BROWSER_TOKEN_LIFETIME;
    let lifetime = expires_in.map_or(Some(DEFAULT_LIFETIME), parse_span);
    let lifetime = lifetime.filter(|it| allowed.contains(it)).ok_or_else(|| {
        let hint = duration_hint(expires_in.unwrap_or_default());
        AuthError::invalid(format!("expires_in is a duration from 1s to 24h{hint}"))
    })?;
    let wanted = Timestamp(now.0 + lifetime.as_millis() as i64);
    Ok(issuer_end.map_or(wanted, |end| end.min(wanted)))
}

/// The error for a token at or after its expiry.
pub fn expired() -> AuthError {
    AuthError::unauthenticated("the browser token has expired")
}

/// The error for a browser token in any other place than a read of records.
pub fn misplaced() -> AuthError {
    AuthError::unauthenticated("a browser token works only for GET /v1/topics/{topic}/records")
}

impl BrowserToken {
    /// The token as text. `salt` is a random value.
    pub fn seal(&self, signing_key: &Secret, salt: [u8; 16]) -> Result<Secret, AuthError> {
        let most = limits::BROWSER_TOKEN_KEY_BYTES;
        if self.key.as_ref().is_some_and(|key| most < key.len()) {
            let detail = format!("the key of a browser token has at most {most} bytes");
            return Err(AuthError::invalid(detail));
        }
        let claims = Claims {
            by: Issuer::of(Proof::clone(&self.issuer)),
            topic: self.topic.clone(),
            id: self.topic_id,
            key: self.key.as_ref().map(|key| URL_SAFE_NO_PAD.encode(key)),
            exp: self.expires_at,
        };
        let key = sealing_key(signing_key, &salt);
        let sealed = (serde_json::to_vec(&claims).ok())
            .and_then(|json| key.seal(&json, &[]).ok())
            .ok_or_else(|| AuthError::Failed(Code::Internal, "encrypting a token".into()))?;
        let text = URL_SAFE_NO_PAD.encode([&salt[..], &sealed].concat());
        if TOKEN_BYTES < text.len() {
            return Err(AuthError::invalid(
                "the caller's roles do not fit into a browser token: issue it with an API key",
            ));
        }
        Ok(format!("{PREFIX}{text}").into())
    }

    /// Verifies a token, apart from its expiry and its issuer. No error quotes it.
    pub fn open(signing_key: Option<&Secret>, token: &str) -> Result<Self, AuthError> {
        let open = || {
            let bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(PREFIX)?).ok()?;
            let (salt, sealed) = bytes.split_first_chunk()?;
            let json = sealing_key(signing_key?, salt).open(sealed, &[]).ok()?;
            let claims: Claims = serde_json::from_slice(&json).ok()?;
            let key = claims.key.map(|key| URL_SAFE_NO_PAD.decode(key));
            Some(Self {
                issuer: claims.by.into_proof(claims.exp).into(),
                topic: claims.topic,
                topic_id: claims.id,
                key: key.transpose().ok()?.map(Bytes::from),
                expires_at: claims.exp,
            })
        };
        open().ok_or_else(|| AuthError::unauthenticated("the browser token is not valid"))
    }

    /// Refuses everything but a read of the token's topic. The issuer's rights are checked apart.
    pub fn check(&self, operation: Operation, resource: &Resource) -> Result<(), AuthError> {
        match (operation, resource) {
            (Operation::Read, Resource::Topic(topic)) if *topic == self.topic => Ok(()),
            _ => Err(AuthError::Forbidden(format!(
                "the browser token only reads the topic {}",
                self.topic
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: Timestamp = Timestamp(5_000);

    fn token(issuer: Proof, key: Option<&[u8]>) -> BrowserToken {
        BrowserToken {
            issuer: issuer.into(),
            topic: TopicName::try_from("chats").unwrap(),
            topic_id: TopicId(Uuid::from_u128(1)),
            key: key.map(Bytes::copy_from_slice),
            expires_at: END,
        }
    }

    fn api_key() -> Proof {
        Issuer::ApiKey("0123".into()).into_proof(END)
    }

    fn oidc(roles: usize) -> Proof {
        let roles = (0..roles).map(|n| format!("{n:036}")).collect();
        Issuer::Oidc(
            "oidc:ada".into(),
            roles,
            [255; 32],
            None,
            Profile::default(),
        )
        .into_proof(END)
    }

    #[test]
    fn every_issuer_and_key_survives_the_token() {
        let (secret, id) = (Secret::from("k"), Uuid::from_u128(7));
        for issuer in [
            api_key(),
            Issuer::RotatedKey("0123".into(), 2).into_proof(END),
            oidc(10),
            Issuer::Password("ada".into(), id).into_proof(END),
            Issuer::Session("ada".into(), id, Uuid::nil()).into_proof(END),
            Issuer::Certificate("ada".into()).into_proof(END),
        ] {
            for key in [None, Some(&b""[..]), Some(&[0xff; 1024][..])] {
                let token = token(issuer.clone(), key);
                let text = token.seal(&secret, [3; 16]).unwrap();
                assert_eq!(BrowserToken::open(Some(&secret), text.expose()), Ok(token));
            }
        }
        for (token, cause) in [
            (token(api_key(), Some(&[0; 1025])), "at most 1024 bytes"),
            (token(oidc(100), None), "roles do not fit"),
        ] {
            let error = token.seal(&secret, [3; 16]).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_token_opens_only_unchanged_and_under_its_key() {
        let secret = Secret::from("k");
        let text = token(api_key(), Some(b"c17")).seal(&secret, [3; 16]);
        let text = text.unwrap().expose().to_owned();
        assert!(BrowserToken::open(Some(&"l".into()), &text).is_err());
        assert!(BrowserToken::open(None, &text).is_err());
        for at in 0..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
            for wrong in [&changed, &text[..at]] {
                assert!(BrowserToken::open(Some(&secret), wrong).is_err(), "{at}");
            }
        }
    }

    #[test]
    fn a_token_lasts_from_a_second_to_a_day_and_no_longer_than_its_issuer() {
        let lasting = Proof::Certificate { user: "ada".into() };
        for (issuer, expires_in, expected) in [
            (&lasting, None, Some(900_000)),
            (&lasting, Some("1s"), Some(1_000)),
            (&lasting, Some("1d"), Some(86_400_000)),
            (&lasting, Some("999ms"), None),
            (&lasting, Some("25h"), None),
            (&lasting, Some("soon"), None),
            (&api_key(), None, Some(END.0)),
        ] {
            let found = expiry(issuer.expires_at(), expires_in, Timestamp(0));
            assert_eq!(found.ok(), expected.map(Timestamp), "{expires_in:?}");
        }
    }
}
