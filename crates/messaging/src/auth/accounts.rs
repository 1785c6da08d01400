//! Managing users, API keys and ACLs.

use uuid::Uuid;

use super::{Access, random_hex};
use pilgrimage_api::v1::{Acl, ApiKey, ApiKeyRotation, NewApiKey, User, UserPatch};
use pilgrimage_core::auth::directory::{
    KEY_PREFIX, KeyRecord, UserChange, UserRecord, key_hash, put,
};
use pilgrimage_core::auth::scram::Verifiers;
use pilgrimage_core::auth::{AclRule, AuthError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Timestamp, duration_hint, parse_span};

/// The longest life of an API key that expires.
const KEY_LIFE_MS: u128 = 100 * 365 * 24 * 3600 * 1000;
const DEFAULT_OVERLAP: &str = "24h";

fn user_of(name: &str, user: &UserRecord) -> User {
    User {
        name: name.to_owned(),
        roles: user.roles.clone(),
        has_password: user.password_hash.is_some(),
        limits: user.limits,
        created_at: user.created_at.rfc3339(),
    }
}

/// The end of the duration `text`, which the request has in `field`.
fn end_of(
    field: &str,
    text: &str,
    shortest_ms: u128,
    now: Timestamp,
) -> Result<Timestamp, AuthError> {
    match parse_span(text).map(|it| it.as_millis()) {
        Some(ms) if (shortest_ms..=KEY_LIFE_MS).contains(&ms) => Ok(Timestamp(now.0 + ms as i64)),
        _ => Err(AuthError::invalid(format!(
            "{field} is a duration such as 12h or 90d, up to 100 years{}",
            duration_hint(text)
        ))),
    }
}

fn key_of(id: &str, key: &KeyRecord, now: Timestamp) -> ApiKey {
    ApiKey {
        id: id.to_owned(),
        key: None,
        subscriptions: Vec::new(),
        schedules: Vec::new(),
        sources: Vec::new(),
        access_key: key.signing.is_some(),
        user: key.user.clone(),
        name: key.name.clone(),
        created_at: key.created_at.rfc3339(),
        expires_at: key.expires_at.map(Timestamp::rfc3339),
        previous_key_expires_at: key.overlap_end(now).map(|end| end.0),
    }
}

impl Access {
    /// Creates a user or changes one.
    #[boxed]
    pub async fn put_user(&self, name: &str, patch: &UserPatch) -> Result<(bool, User), AuthError> {
        let password_hash = match &patch.password {
            Some(password) => Some(self.passwords.hash(password).await?),
            None => None,
        };
        let change = UserChange {
            password_hash,
            roles: patch.roles.clone(),
            limits: patch.limits,
        };
        self.edit_directory(|directory| {
            let (write, user) =
                directory.put_user(name, change.clone(), self.node.now(), Uuid::new_v4())?;
            Ok((
                vec![write],
                (directory.user(name).is_err(), user_of(name, &user)),
            ))
        })
        .await
    }

    /// One user.
    pub async fn user(&self, name: &str) -> Result<User, AuthError> {
        Ok(user_of(name, self.latest_directory().await.user(name)?))
    }

    /// All users, by name.
    #[boxed]
    pub async fn users(&self) -> Vec<User> {
        let directory = self.latest_directory().await;
        directory
            .users
            .iter()
            .map(|(name, (user, _))| user_of(name, user))
            .collect()
    }

    /// Deletes a user, with the user's sessions, API keys and ACLs.
    pub async fn delete_user(&self, name: &str) -> Result<(), AuthError> {
        self.edit_directory(|directory| Ok((directory.delete_user(name)?, ())))
            .await
    }

    /// Generates a secret for the key `id`, and the record that verifies it.
    async fn generate_key(
        &self,
        id: &str,
        new: &NewApiKey,
    ) -> Result<(String, KeyRecord), AuthError> {
        let now = self.node.now();
        let expires_at = new
            .expires_in
            .as_deref()
            .map(|text| end_of("expires_in", text, 1, now));
        let key = format!("{KEY_PREFIX}{id}_{}", random_hex::<32>());
        let mut record = KeyRecord {
            signing: None,
            rotation: None,
            replaced: Vec::new(),
            user: new.user.trim().to_owned(),
            name: new.name.clone(),
            hash: key_hash(&key, true),
            created_at: now,
            expires_at: expires_at.transpose()?,
            scram: Some(Verifiers::new(&key, id.as_bytes())),
        };
        if new.access_key {
            self.make_access_key(id, &key, &mut record).await?;
        }
        Ok((key, record))
    }

    /// Creates an API key. With `needs_free_name`, its user must have no key with that name.
    #[boxed]
    pub async fn create_api_key(
        &self,
        new: &NewApiKey,
        needs_free_name: bool,
    ) -> Result<ApiKey, AuthError> {
        let id = random_hex::<8>();
        let (key, record) = self.generate_key(&id, new).await?;
        let edit = self.edit_directory(|directory| {
            let mut others = directory.keys.iter().filter(|(other, _)| **other != id);
            let namesake = others.find(|(_, it)| it.user == record.user && it.name == record.name);
            if let Some((other, _)) = namesake.filter(|_| needs_free_name) {
                let detail = format!(
                    "user {} has key {other} with this name already: choose another name, or rotate that key if \
                     you do not have its secret",
                    record.user
                );
                return Err(AuthError::Failed(Code::Conflict, detail));
            }
            Ok((vec![directory.add_key(&id, &record)?], ()))
        });
        edit.await?;
        let mut created = key_of(&id, &record, record.created_at);
        created.key = Some(key.into());
        Ok(created)
    }

    /// Gives an API key a new secret. It keeps its id, so all that it owns keeps running.
    #[boxed]
    pub async fn rotate_api_key(
        &self,
        id: &str,
        rotation: &ApiKeyRotation,
    ) -> Result<ApiKey, AuthError> {
        let old = self.latest_directory().await.key(id)?.clone();
        let mut settings = NewApiKey::new(old.user, old.name);
        settings.access_key = old.signing.is_some();
        settings.expires_in.clone_from(&rotation.expires_in);
        let (key, new) = self.generate_key(id, &settings).await?;
        let overlap = rotation.overlap.as_deref().unwrap_or(DEFAULT_OVERLAP);
        let overlap_end = end_of("overlap", overlap, 0, new.created_at)?;
        let edit = self.edit_directory(|directory| {
            let record = directory.key(id)?.rotated(new.clone(), overlap_end)?;
            Ok((
                vec![put(&format!("key/{id}"), &record)],
                key_of(id, &record, new.created_at),
            ))
        });
        let mut rotated = edit.await?;
        rotated.key = Some(key.into());
        Ok(rotated)
    }

    /// All API keys, by id.
    #[boxed]
    pub async fn api_keys(&self) -> Vec<ApiKey> {
        let directory = self.latest_directory().await;
        directory
            .keys
            .iter()
            .map(|(id, key)| key_of(id, key, self.node.now()))
            .collect()
    }

    /// Revokes an API key.
    pub async fn delete_api_key(&self, id: &str) -> Result<(), AuthError> {
        self.edit_directory(|directory| Ok((vec![directory.delete_key(id)?], ())))
            .await
    }

    /// Adds an ACL.
    #[boxed]
    pub async fn create_acl(&self, rule: AclRule) -> Result<(bool, Acl), AuthError> {
        let rule = rule.normalized()?;
        let principal = &rule.principal;
        let edit = self.edit_directory(|directory| {
            let (write, id) = directory.add_acl(&rule)?;
            let is_new = write.is_some();
            // Roles and OIDC names have a colon, and are known only to the provider.
            let is_unknown = !principal.contains(':') && directory.user(principal).is_err();
            Ok((Vec::from_iter(write), (is_new, id, is_unknown)))
        });
        let (is_new, id, is_unknown) = edit.await?;
        let warning = is_unknown.then(|| {
            format!(
                "there is no user {principal}, so this rule has no effect until that user is created; \
                 a role is written role:NAME, and an OIDC user oidc:NAME"
            )
        });
        Ok((is_new, Acl { id, rule, warning }))
    }

    /// All ACLs, by principal and name.
    #[boxed]
    pub async fn acls(&self) -> Vec<Acl> {
        let acls = self.latest_directory().await.acls.clone();
        let mut acls: Vec<_> = acls
            .into_iter()
            .map(|(id, rule)| Acl {
                id,
                rule,
                warning: None,
            })
            .collect();
        acls.sort_by(|a, b| {
            (&a.rule.principal, &a.rule.name).cmp(&(&b.rule.principal, &b.rule.name))
        });
        acls
    }

    /// Deletes an ACL, and returns its rule.
    pub async fn delete_acl(&self, id: &str) -> Result<AclRule, AuthError> {
        self.edit_directory(|directory| {
            let (write, rule) = directory.delete_acl(id)?;
            Ok((vec![write], rule))
        })
        .await
    }
}
