//! An API key as it is stored.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::Proof;
use super::scram::Verifiers;
use crate::types::{Secret, Timestamp};

#[derive(Clone, Serialize, Deserialize)]
pub struct KeyRecord {
    pub user: String,
    pub name: String,
    /// See [`key_hash`](super::directory::key_hash).
    pub hash: String,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
    /// Salted with the key's id. None for a key that was created below cluster level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram: Option<Verifiers>,
    /// Only an access key has it, and then no `hash`. From cluster level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing: Option<SigningSecret>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SigningSecret {
    Plain(Secret),
    Encrypted(String),
}

impl KeyRecord {
    pub fn proof(&self, id: &str) -> Proof {
        Proof::ApiKey {
            id: id.to_owned(),
            expires_at: self.expires_at,
        }
    }
}
