//! An API key as it is stored, and the rules for rotating its secret.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::scram::Verifiers;
use super::{AuthError, Proof};
use crate::types::{Code, Secret, Timestamp};

/// Most replaced secrets of one key that work at the same time.
const REPLACED_SECRETS: usize = 4;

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
    /// Only an access key has it, and then no `hash`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing: Option<SigningSecret>,
    /// None until the first rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    /// The earlier versions of this record, newest first. Each expires when its overlap ends, and has an empty list here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<KeyRecord>,
}

/// The rotation that gave a key its secret.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Rotation {
    generation: u64,
    at: Timestamp,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SigningSecret {
    Plain(Secret),
    Encrypted(String),
}

impl KeyRecord {
    /// The number of rotations that led to this version.
    fn generation(&self) -> u64 {
        self.rotation.map_or(0, |it| it.generation)
    }

    /// The current version, and then the replaced ones, whose overlap may have ended.
    pub fn versions(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.replaced)
    }

    pub(super) fn version(&self, generation: u64) -> Option<&Self> {
        self.versions().find(|it| it.generation() == generation)
    }

    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        self.expires_at.is_none_or(|end| now < end)
    }

    /// The proof of a caller who has the secret of `version`.
    pub fn proof(&self, id: &str, version: &Self) -> Proof {
        Proof::ApiKey {
            id: id.to_owned(),
            generation: version.generation(),
            expires_at: self.expires_at,
        }
    }

    /// When the last replaced secret ends, if one still works.
    pub fn overlap_end(&self, now: Timestamp) -> Option<Timestamp> {
        let ends = self.replaced.iter().filter_map(|it| it.expires_at);
        ends.max().filter(|end| now < *end)
    }

    /// This key with the secret of `new`, a key that was generated just now. Unless `new` has an expiry, its secret
    /// gets the lifetime that the last one had.
    ///
    /// Every earlier secret works until `overlap_end`, unless it ends sooner anyway. The caller may never have received
    /// the last one, so an older one can be the one in use.
    pub fn rotated(&self, new: Self, overlap_end: Timestamp) -> Result<Self, AuthError> {
        let now = new.created_at;
        let issued_at = self.rotation.map_or(self.created_at, |it| it.at);
        let renewed = self
            .expires_at
            .map(|end| Timestamp(now.0 + (end.0 - issued_at.0)));
        let expires_at = new.expires_at.or(renewed);
        let earlier = self.versions().map(|it| Self {
            expires_at: [it.expires_at, expires_at, Some(overlap_end)]
                .into_iter()
                .flatten()
                .min(),
            replaced: Vec::new(),
            ..it.clone()
        });
        let replaced = Vec::from_iter(earlier.filter(|it| it.is_valid_at(now)));
        if REPLACED_SECRETS < replaced.len() {
            let detail = format!(
                "{REPLACED_SECRETS} replaced secrets of this key still work: wait until an overlap ends, or end \
                 them all with an overlap of 0s"
            );
            return Err(AuthError::Failed(Code::Conflict, detail));
        }
        Ok(Self {
            created_at: self.created_at,
            expires_at,
            rotation: Some(Rotation {
                generation: self.generation() + 1,
                at: now,
            }),
            replaced,
            ..new
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generated(now: i64, expires_at: Option<i64>) -> KeyRecord {
        let key = serde_json::json!({"user": "ada", "name": "ci", "hash": "", "created_at": now, "expires_at": expires_at});
        serde_json::from_value(key).unwrap()
    }

    fn rotate(key: &KeyRecord, now: i64, overlap: i64) -> Result<KeyRecord, AuthError> {
        key.rotated(generated(now, None), Timestamp(now + overlap))
    }

    /// The generation and the expiry of each secret.
    fn ends(key: &KeyRecord) -> Vec<(u64, Option<i64>)> {
        key.versions()
            .map(|it| (it.generation(), it.expires_at.map(|end| end.0)))
            .collect()
    }

    #[test]
    fn a_rotation_can_shorten_an_earlier_overlap_but_never_extends_it() {
        let key = rotate(&generated(0, None), 10, 100).unwrap();
        let after = |now, overlap| ends(&rotate(&key, now, overlap).unwrap());
        assert_eq!(after(20, 100), [(2, None), (1, Some(120)), (0, Some(110))]);
        assert_eq!(after(20, 5), [(2, None), (1, Some(25)), (0, Some(25))]);
        assert_eq!(after(20, 0), [(2, None)]);
        assert_eq!(after(110, 100), [(2, None), (1, Some(210))]);
        assert_eq!(key.overlap_end(Timestamp(109)), Some(Timestamp(110)));
        assert_eq!(key.overlap_end(Timestamp(110)), None);
    }

    #[test]
    fn a_rotation_renews_the_lifetime_only_for_the_new_secret() {
        let key = rotate(&generated(0, Some(90)), 80, 50).unwrap();
        assert_eq!(ends(&key), [(1, Some(170)), (0, Some(90))]);
        assert_eq!(ends(&rotate(&key, 200, 50).unwrap()), [(2, Some(290))]);
        let brief = key.rotated(generated(100, Some(105)), Timestamp(150));
        assert_eq!(ends(&brief.unwrap()), [(2, Some(105)), (1, Some(105))]);
    }

    #[test]
    fn a_rotation_is_refused_if_it_would_have_to_drop_a_working_secret() {
        let key = (1..=4).fold(generated(0, None), |key, now| {
            rotate(&key, now, 100).unwrap()
        });
        assert_eq!(
            rotate(&key, 5, 100).err().map(|it| it.code()),
            Some(Code::Conflict)
        );
        assert!(rotate(&key, 5, 0).is_ok() && rotate(&key, 101, 100).is_ok());
    }
}
