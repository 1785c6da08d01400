//! Users, API keys and ACLs: how they are stored in the metadata's catalog, and the rules for changing them.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use uuid::Uuid;

use super::credential::Proof;
pub use super::key_record::{KeyRecord, SigningSecret};
use super::rights::{ADMIN, Rights, Subject, role_rules};
use super::{AclRule, AuthError, KafkaRates, Quota, names};
use crate::types::{Code, Cutoff, Secret, Timestamp};

/// What all of these keys start with in the catalog.
pub const PREFIX: &str = "auth/";
/// The entry that every change replaces, and that it expects to be as it saw it.
pub const REVISION: &str = "auth/revision";
/// The entry with the key that signs sessions, until encryption at rest replaces it.
pub const SIGNING_KEY: &str = "auth/signing-key";
/// What API keys start with, so that people and secret scanners recognise them.
pub const KEY_PREFIX: &str = "pgk_";

/// Most users, most API keys and most ACLs.
const ENTRIES: usize = 10_000;
const ROLES: usize = 64;
const KEY_NAME_BYTES: usize = 128;
/// Most logged-out sessions of a user that have not expired. One more ends all of the user's sessions.
const REVOKED_SESSIONS: usize = 256;
/// How long a logout is remembered after its session has expired, for nodes whose clocks are behind.
const REVOKED_MARGIN_MS: u64 = 3_600_000;

/// A catalog key with its new value; none deletes it.
pub type Write = (String, Option<Arc<str>>);

#[derive(Clone, Serialize, Deserialize)]
pub struct UserRecord {
    /// Argon2id, as a PHC string.
    pub password_hash: Option<Secret>,
    pub roles: Vec<String>,
    pub limits: Quota,
    /// What `limits.bytes_per_second` is the sum of, if a Kafka client has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_rates: Option<KafkaRates>,
    pub created_at: Timestamp,
    /// Sessions and cached passwords hold only while this stays the same.
    pub epoch: Uuid,
    /// Logged-out sessions, until they expire.
    revoked: BTreeMap<Uuid, Timestamp>,
}

/// The fields of a user that a change sets.
#[derive(Clone, Default)]
pub struct UserChange {
    pub password_hash: Option<Secret>,
    pub roles: Option<Vec<String>>,
    pub limits: Option<Quota>,
}

/// Everything that authentication and authorization need, at one revision.
#[derive(Default)]
pub struct Directory {
    pub revision: Option<Arc<str>>,
    /// Signs session tokens.
    pub signing_key: Option<Secret>,
    /// Whether a node with authentication has ever started; only the first one creates `admin`.
    pub is_initialized: bool,
    pub users: BTreeMap<String, (UserRecord, Arc<Subject>)>,
    pub keys: BTreeMap<String, KeyRecord>,
    pub acls: BTreeMap<String, AclRule>,
    pub rights: Rights,
    /// Logged-out sessions of OIDC identities, until they expire.
    pub oidc_logouts: BTreeMap<Uuid, Timestamp>,
}

pub fn put(key: &str, value: &impl Serialize) -> Write {
    // These records hold only strings and numbers, so writing them cannot fail.
    let json = serde_json::to_string(value).unwrap_or_default();
    (format!("{PREFIX}{key}"), Some(json.into()))
}

fn delete(key: &str) -> Write {
    (format!("{PREFIX}{key}"), None)
}

/// SHA-256 of a whole API key, in hex; after a prefix if the key has SCRAM verifiers. HMAC replaces a secret of more than
/// 64 bytes by its hash, so the plain hash of such a key would itself be a password for SCRAM-SHA-256.
pub fn key_hash(key: &str, has_scram: bool) -> String {
    let hash = Sha256::new_with_prefix(if has_scram { "api-key:" } else { "" });
    hex::encode(hash.chain_update(key).finalize())
}

fn room_for(count: usize, what: &str) -> Result<(), AuthError> {
    if count < ENTRIES {
        return Ok(());
    }
    let detail = format!("a cluster holds at most {ENTRIES} {what}");
    Err(AuthError::Failed(Code::LimitReached, detail))
}

impl Directory {
    /// Reads the catalog's entries under [`PREFIX`].
    pub fn read<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> serde_json::Result<Self> {
        let mut directory = Self::default();
        for (key, value) in entries {
            let key = key.strip_prefix(PREFIX).unwrap_or(key);
            match key.split_once('/').unwrap_or((key, "")) {
                ("revision", _) => directory.revision = Some(value.into()),
                ("signing-key", _) => directory.signing_key = Some(serde_json::from_str(value)?),
                ("initialized", _) => directory.is_initialized = true,
                ("oidc-logout", _) => {
                    let (id, expires_at) = serde_json::from_str(value)?;
                    directory.oidc_logouts.insert(id, expires_at);
                }
                ("user", name) => {
                    let user: UserRecord = serde_json::from_str(value)?;
                    let subject = Arc::new(Subject {
                        name: name.to_owned(),
                        roles: user.roles.clone(),
                        limits: user.limits,
                    });
                    directory.users.insert(name.to_owned(), (user, subject));
                }
                ("key", id) => drop(
                    directory
                        .keys
                        .insert(id.to_owned(), serde_json::from_str(value)?),
                ),
                ("acl", id) => {
                    let rule = serde_json::from_str(value)?;
                    directory.rights.add(&rule);
                    directory.acls.insert(id.to_owned(), rule);
                }
                _ => return Err(serde::de::Error::custom(format!("unknown entry {key}"))),
            }
        }
        Ok(directory)
    }

    pub fn user(&self, name: &str) -> Result<&UserRecord, AuthError> {
        let found = self.users.get(name).map(|(user, _)| user);
        found.ok_or_else(|| AuthError::not_found("user"))
    }

    /// Who `proof` stands for, if it has neither expired nor been revoked.
    pub fn resolve<'a>(
        &'a self,
        proof: &'a Proof,
        now: Timestamp,
    ) -> Result<&'a Arc<Subject>, AuthError> {
        if proof
            .expires_at()
            .is_some_and(|expires_at| expires_at <= now)
        {
            return Err(AuthError::unauthenticated(
                "the token or API key has expired",
            ));
        }
        let at_epoch = |name, epoch| self.users.get(name).filter(|(user, _)| user.epoch == epoch);
        let (found, otherwise) = match proof {
            Proof::Oidc {
                session: Some(id), ..
            } if self.oidc_logouts.contains_key(id) => {
                (None, "the session has ended; log in again")
            }
            Proof::Oidc {
                subject, profile, ..
            } => return profile.check(self).map(|()| subject),
            Proof::Password { user, epoch } => (
                at_epoch(user, *epoch),
                "the password has changed, or the user was deleted",
            ),
            Proof::Session {
                user, epoch, id, ..
            } => (
                at_epoch(user, *epoch).filter(|(user, _)| !user.revoked.contains_key(id)),
                "the session has ended; log in again",
            ),
            Proof::ApiKey { id, generation, .. } => match self.keys.get(id) {
                Some(key)
                    if key
                        .version(*generation)
                        .is_none_or(|it| !it.is_valid_at(now)) =>
                {
                    (
                        None,
                        "the API key was rotated, and this secret no longer works",
                    )
                }
                key => (
                    key.and_then(|key| self.users.get(&key.user)),
                    "the API key was revoked",
                ),
            },
            Proof::Certificate { user } => (
                self.users.get(user),
                "the client certificate's common name is not a user",
            ),
        };
        let subject = found.map(|(_, subject)| subject);
        subject.ok_or_else(|| AuthError::unauthenticated(otherwise))
    }

    /// When `proof` ends. A rotation can bring that forward after an API key was verified.
    pub fn expiry_of(&self, proof: &Proof) -> Option<Timestamp> {
        let version = match proof {
            Proof::ApiKey { id, generation, .. } => {
                self.keys.get(id).and_then(|key| key.version(*generation))
            }
            _ => None,
        };
        let ends = [proof.expires_at(), version.and_then(|it| it.expires_at)];
        ends.into_iter().flatten().min()
    }

    /// The rules of `subject`'s built-in roles, and the ACLs that name it or one of its roles.
    pub fn rules_of(&self, subject: &Subject) -> Vec<AclRule> {
        let applies = |rule: &&AclRule| match rule.principal.strip_prefix("role:") {
            Some(role) => subject.roles.iter().any(|own| own == role),
            None => rule.principal == subject.name,
        };
        let built_in = subject.roles.iter().flat_map(|role| role_rules(role));
        built_in
            .chain(self.acls.values().filter(applies).cloned())
            .filter(|rule| rule.kafka_operation.is_none())
            .collect()
    }

    /// Verifies an API key, which is `pgk_ID_SECRET`.
    pub fn verify_key(&self, key: &str) -> Result<Proof, AuthError> {
        let id = key.split('_').nth(1).unwrap_or_default();
        let has_secret = |version: &&KeyRecord| {
            let hash = key_hash(key, version.scram.is_some());
            bool::from(version.hash.as_bytes().ct_eq(hash.as_bytes()))
        };
        let stored = self.keys.get(id);
        let proof = stored.and_then(|it| Some(it.proof(id, it.versions().find(has_secret)?)));
        proof.ok_or_else(|| AuthError::unauthenticated("the API key is not valid"))
    }

    /// The access keys that have a secret which is not encrypted.
    pub fn plain_secrets(&self) -> impl Iterator<Item = (&String, &KeyRecord)> {
        self.keys.iter().filter(|(_, key)| {
            key.versions()
                .any(|it| matches!(it.signing, Some(SigningSecret::Plain(_))))
        })
    }

    pub fn key(&self, id: &str) -> Result<&KeyRecord, AuthError> {
        self.keys
            .get(id)
            .ok_or_else(|| AuthError::not_found("API key"))
    }

    /// The API key that a SCRAM client names.
    pub fn scram_key(&self, id: &str) -> Result<&KeyRecord, AuthError> {
        let why = match self.keys.get(id).map(|key| (key, &key.scram)) {
            Some((key, Some(_))) => return Ok(key),
            Some((key, _)) if key.signing.is_some() => "an access key only signs SQS requests",
            Some((_, None)) => {
                "this API key was created by a version without SCRAM, and does not work with it: create a \
                 new key, or use PLAIN"
            }
            None => {
                "the API key is not valid: the SCRAM user name is not the id of an API key, which is the ID in \
                 pgk_ID_SECRET; a user's name and password work only with PLAIN"
            }
        };
        Err(AuthError::unauthenticated(why))
    }

    /// The user after `change`, and the write that stores it. `epoch` is a random value.
    pub fn put_user(
        &self,
        name: &str,
        change: UserChange,
        now: Timestamp,
        epoch: Uuid,
    ) -> Result<(Write, UserRecord), AuthError> {
        let mut user = match self.user(names::user(name)?) {
            Ok(user) => user.clone(),
            Err(_) => {
                room_for(self.users.len(), "users")?;
                UserRecord {
                    password_hash: None,
                    roles: Vec::new(),
                    limits: Quota::default(),
                    kafka_rates: None,
                    created_at: now,
                    epoch,
                    revoked: BTreeMap::new(),
                }
            }
        };
        if let Some(roles) = change.roles {
            if ROLES < roles.len() {
                return Err(AuthError::invalid(format!(
                    "a user has at most {ROLES} roles"
                )));
            }
            let roles = roles.iter().map(|role| names::role(role));
            user.roles = roles.collect::<Result<_, _>>()?;
            user.roles.sort_unstable();
            user.roles.dedup();
            if !user.roles.iter().any(|role| role == ADMIN) {
                self.keep_an_admin(name)?;
            }
        }
        if let Some(limits) = change.limits {
            if [limits.requests_per_second, limits.bytes_per_second].contains(&Some(0)) {
                return Err(AuthError::invalid(
                    "a limit is at least 1; leave it out for no limit",
                ));
            }
            user.kafka_rates
                .take_if(|it| it.total() != limits.bytes_per_second);
            user.limits = limits;
        }
        if change.password_hash.is_some() {
            (user.password_hash, user.epoch) = (change.password_hash, epoch);
            user.revoked.clear();
        }
        Ok((put(&format!("user/{name}"), &user), user))
    }

    /// Refuses to let the last admin go.
    fn keep_an_admin(&self, going: &str) -> Result<(), AuthError> {
        let mut admins = self
            .users
            .iter()
            .filter(|(_, (_, subject))| subject.is_admin());
        match (admins.next(), admins.next()) {
            (Some((name, _)), None) if name == going => Err(AuthError::Failed(
                Code::Conflict,
                format!("{name} is the last admin; give another user the admin role first"),
            )),
            _ => Ok(()),
        }
    }

    /// Deletes the user's keys and ACLs too: a later user of the same name must not inherit them.
    pub fn delete_user(&self, name: &str) -> Result<Vec<Write>, AuthError> {
        self.user(name)?;
        self.keep_an_admin(name)?;
        let keys = self.keys.iter().filter(|(_, key)| key.user == name);
        let acls = self.acls.iter().filter(|(_, rule)| rule.principal == name);
        let mut writes = vec![delete(&format!("user/{name}"))];
        writes.extend(keys.map(|(id, _)| delete(&format!("key/{id}"))));
        writes.extend(acls.map(|(id, _)| delete(&format!("acl/{id}"))));
        Ok(writes)
    }

    /// Revokes a session; nothing for other proofs. `next_epoch` is a random value.
    pub fn end_session(
        &self,
        proof: &Proof,
        (now, cutoff): (Timestamp, Option<Cutoff>),
        next_epoch: Uuid,
    ) -> Option<Write> {
        let Proof::Session {
            user: name,
            id,
            expires_at,
            ..
        } = proof
        else {
            return None;
        };
        self.resolve(proof, now).ok()?;
        let mut user = self.user(name).ok()?.clone();
        user.revoked
            .retain(|_, expires_at| !may_forget_logout(*expires_at, cutoff));
        user.revoked.insert(*id, *expires_at);
        if REVOKED_SESSIONS < user.revoked.len() {
            user.epoch = next_epoch;
            user.revoked.clear();
        }
        Some(put(&format!("user/{name}"), &user))
    }

    /// Revokes the session of an OIDC identity, and forgets expired ones; nothing for other proofs. If the list is
    /// full, the logout that expires first makes room.
    pub fn end_oidc_session(&self, proof: &Proof, cutoff: Option<Cutoff>) -> Vec<Write> {
        let Proof::Oidc {
            session: Some(id),
            expires_at,
            ..
        } = proof
        else {
            return Vec::new();
        };
        let key = |id: &Uuid| format!("oidc-logout/{id}");
        let mut oldest = Vec::from_iter(self.oidc_logouts.iter().map(|(id, at)| (at.0, id)));
        oldest.sort_unstable();
        let expired = oldest.partition_point(|(at, _)| may_forget_logout(Timestamp(*at), cutoff));
        // A few at a time keep the metadata command small.
        let forgotten = expired.clamp(usize::from(ENTRIES <= oldest.len()), 16);
        let mut writes = Vec::from_iter(oldest[..forgotten].iter().map(|(_, id)| delete(&key(id))));
        writes.push(put(&key(id), &(id, expires_at)));
        writes
    }

    pub fn add_key(&self, id: &str, key: &KeyRecord) -> Result<Write, AuthError> {
        self.user(&key.user)?;
        room_for(self.keys.len(), "API keys")?;
        if !(1..=KEY_NAME_BYTES).contains(&key.name.len()) || key.name.chars().any(char::is_control)
        {
            return Err(AuthError::invalid(format!(
                "an API key's name is 1 to {KEY_NAME_BYTES} bytes without control characters"
            )));
        }
        Ok(put(&format!("key/{id}"), key))
    }

    pub fn delete_key(&self, id: &str) -> Result<Write, AuthError> {
        self.key(id).map(|_| delete(&format!("key/{id}")))
    }

    /// The id of a normalized rule, and the write that stores it unless it exists.
    pub fn add_acl(&self, rule: &AclRule) -> Result<(Option<Write>, String), AuthError> {
        let id = hex::encode(&Sha256::digest(rule.to_string())[..12]);
        if self.acls.contains_key(&id) {
            return Ok((None, id));
        }
        room_for(self.acls.len(), "ACLs")?;
        Ok((Some(put(&format!("acl/{id}"), rule)), id))
    }

    pub fn delete_acl(&self, id: &str) -> Result<(Write, AclRule), AuthError> {
        let rule = self
            .acls
            .get(id)
            .ok_or_else(|| AuthError::not_found("ACL"))?;
        Ok((delete(&format!("acl/{id}")), rule.clone()))
    }
}

fn may_forget_logout(expires_at: Timestamp, cutoff: Option<Cutoff>) -> bool {
    cutoff.is_some_and(|cutoff| expires_at <= cutoff.ago(REVOKED_MARGIN_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000);

    /// A catalog that applies writes at once.
    #[derive(Default)]
    struct Stored(BTreeMap<String, Arc<str>>);

    impl Stored {
        fn read(&self) -> Directory {
            Directory::read(self.0.iter().map(|(key, value)| (key.as_str(), &**value))).unwrap()
        }

        fn write(&mut self, (key, value): Write) {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }

        fn put_user(&mut self, name: &str, role: &str, epoch: u128) -> Result<(), AuthError> {
            let change = UserChange {
                roles: Some(vec![role.to_owned()]),
                ..UserChange::default()
            };
            let (write, _) = self
                .read()
                .put_user(name, change, NOW, Uuid::from_u128(epoch))?;
            self.write(write);
            Ok(())
        }
    }

    fn session(id: u128) -> Proof {
        Proof::Session {
            user: "ada".into(),
            epoch: Uuid::from_u128(1),
            id: Uuid::from_u128(id),
            expires_at: Timestamp(2_000),
        }
    }

    #[test]
    fn a_logout_ends_one_oidc_session_and_is_forgotten_after_its_expiry() {
        let session = |id| Proof::Oidc {
            subject: Arc::new(Subject {
                name: "oidc:ada".into(),
                roles: Vec::new(),
                limits: Quota::default(),
            }),
            expires_at: Timestamp(2_000),
            key: [0; 32],
            session: Some(Uuid::from_u128(id)),
            profile: Default::default(),
        };
        let mut stored = Stored::default();
        let mut log_out = |id, now| {
            for write in stored
                .read()
                .end_oidc_session(&session(id), Some(Cutoff::at(now)))
            {
                stored.write(write);
            }
            [1, 2, 3].map(|id| stored.read().resolve(&session(id), NOW).is_ok())
        };
        assert_eq!(log_out(1, NOW), [false, true, true]);
        assert_eq!(log_out(2, NOW), [false, false, true]);
        let later = Timestamp(2_000 + REVOKED_MARGIN_MS as i64);
        assert_eq!(log_out(3, later), [true, true, false]);
    }

    #[test]
    fn a_session_ends_by_expiry_logout_and_a_new_user_of_the_same_name() {
        let mut stored = Stored::default();
        stored.put_user("ada", "viewer", 1).unwrap();
        assert!(
            stored
                .read()
                .resolve(&session(1), Timestamp(2_000))
                .is_err()
        );
        stored.write(
            stored
                .read()
                .end_session(&session(1), (NOW, None), Uuid::nil())
                .unwrap(),
        );
        assert!(stored.read().resolve(&session(1), NOW).is_err());

        stored.put_user("ada", "Producer", 2).unwrap();
        assert_eq!(
            stored.read().resolve(&session(2), NOW).unwrap().roles,
            ["producer"]
        );
        for write in stored.read().delete_user("ada").unwrap() {
            stored.write(write);
        }
        stored.put_user("ada", "producer", 3).unwrap();
        assert!(stored.read().resolve(&session(2), NOW).is_err());
    }

    #[test]
    fn too_many_logouts_end_every_session_instead_of_forgetting_one() {
        let mut stored = Stored::default();
        stored.put_user("ada", "viewer", 1).unwrap();
        for id in 0..=REVOKED_SESSIONS as u128 {
            stored.write(
                stored
                    .read()
                    .end_session(&session(id), (NOW, Some(Cutoff::at(NOW))), Uuid::nil())
                    .unwrap(),
            );
        }
        let directory = stored.read();
        assert!(directory.user("ada").unwrap().revoked.is_empty());
        assert!(directory.resolve(&session(0), NOW).is_err());
    }

    #[test]
    fn a_key_with_scram_verifiers_is_not_stored_as_its_plain_hash() {
        let verifier = r#"{"stored_key":"AA==","server_key":"AA=="}"#;
        for (hashed, is_valid) in [("api-key:pgk_01_s", true), ("pgk_01_s", false)] {
            let hash = hex::encode(Sha256::digest(hashed));
            let key = format!(
                r#"{{"user":"ada","name":"ci","hash":"{hash}","created_at":1000,"expires_at":null,"scram":{{"sha256":{verifier},"sha512":{verifier}}}}}"#
            );
            let directory = Directory::read([("auth/key/01", &*key)].into_iter()).unwrap();
            assert!(directory.scram_key("01").is_ok());
            assert_eq!(directory.verify_key("pgk_01_s").is_ok(), is_valid);
        }
    }

    #[test]
    fn the_last_admin_stays() {
        let mut stored = Stored::default();
        stored.put_user("ada", "admin", 1).unwrap();
        assert_eq!(
            stored.put_user("ada", "viewer", 2).unwrap_err().code(),
            Code::Conflict
        );
        assert!(stored.read().delete_user("ada").is_err());
        stored.put_user("bob", "admin", 3).unwrap();
        assert!(stored.read().delete_user("ada").is_ok());
    }

    #[test]
    fn stored_entries_keep_their_format() {
        let user = r#"{"password_hash":null,"roles":["viewer"],"limits":{},"created_at":1000,"epoch":"00000000-0000-0000-0000-000000000001","revoked":{}}"#;
        let acl = r#"{"principal":"ada","effect":"allow","operations":["write"],"resource":"topic","name":"a*"}"#;
        let hash = hex::encode(Sha256::digest("pgk_01_s"));
        let key = format!(
            r#"{{"user":"ada","name":"ci","hash":"{hash}","created_at":1000,"expires_at":null}}"#
        );
        let entries = [
            ("auth/acl/02", acl),
            ("auth/key/01", &key),
            ("auth/user/ada", user),
        ];
        let directory = Directory::read(entries.into_iter()).unwrap();
        let proof = directory.verify_key("pgk_01_s").unwrap();
        assert_eq!(directory.resolve(&proof, NOW).unwrap().name, "ada");
        assert!(directory.verify_key("pgk_01_t").is_err());
        assert_eq!(serde_json::to_string(&directory.keys["01"]).unwrap(), key);
        let error = directory.scram_key("01").err().unwrap().to_string();
        assert!(error.contains("create a new key"), "{error}");
        assert_eq!(
            directory.acls["02"].to_string(),
            "allow ada to write topic a*"
        );
        assert_eq!(directory.delete_user("ada").unwrap().len(), 3);
    }
}
