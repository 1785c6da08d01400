//! The embedded API for users, API keys and ACLs.

use std::path::PathBuf;

use crate::{AuthOptions, Broker, UserBroker};
use pilgrimage_api::v1::{Acl, ApiKey, ApiKeyRotation, NewApiKey, Session, User, UserPatch};
use pilgrimage_core::auth::{AclRule, AuthError, Credentials};
use pilgrimage_core::types::Secret;

impl Broker {
    /// Whether [`enable_auth`](Self::enable_auth) was called.
    pub fn requires_auth(&self) -> bool {
        self.features.access.requires_auth()
    }

    /// Whether authentication was ever enabled on any node of this cluster, or of the one that it was restored from.
    pub async fn was_secured(&self) -> bool {
        self.node().latest_catalog().await.was_secured()
    }

    /// Creates a user or changes one. The first value says whether the user is new.
    ///
    /// # Errors
    /// If a field is not valid, or the last admin would lose that role.
    pub async fn put_user(&self, name: &str, patch: &UserPatch) -> Result<(bool, User), AuthError> {
        self.features.access.put_user(name, patch).await
    }

    /// One user.
    ///
    /// # Errors
    /// If there is no such user.
    pub async fn user(&self, name: &str) -> Result<User, AuthError> {
        self.features.access.user(name).await
    }

    /// All users, by name.
    pub async fn users(&self) -> Vec<User> {
        self.features.access.users().await
    }

    /// Deletes a user, with the user's sessions, API keys and ACLs.
    ///
    /// # Errors
    /// If there is no such user, or it is the last admin.
    pub async fn delete_user(&self, name: &str) -> Result<(), AuthError> {
        self.features.access.delete_user(name).await
    }

    /// Creates an API key. Only this result has the key itself.
    ///
    /// # Errors
    /// If there is no such user, or a field is not valid.
    pub async fn create_api_key(&self, new: &NewApiKey) -> Result<ApiKey, AuthError> {
        self.features.access.create_api_key(new, false).await
    }

    /// Gives an API key a new secret, which only this result has. All that the key owns keeps running.
    ///
    /// # Errors
    /// If there is no key with this id, a field is not valid, or too many replaced secrets still work.
    pub async fn rotate_api_key(
        &self,
        id: &str,
        rotation: &ApiKeyRotation,
    ) -> Result<ApiKey, AuthError> {
        self.features.access.rotate_api_key(id, rotation).await
    }

    /// All API keys, by id.
    pub async fn api_keys(&self) -> Vec<ApiKey> {
        self.features.api_keys().await
    }

    /// Revokes an API key.
    ///
    /// # Errors
    /// If there is no key with this id.
    pub async fn delete_api_key(&self, id: &str) -> Result<(), AuthError> {
        self.features.access.delete_api_key(id).await
    }

    /// Adds an ACL. The first value is false if an equal rule existed. A rule for a user who does not exist is added,
    /// and has a [`warning`](Acl::warning).
    ///
    /// # Errors
    /// If the rule is not valid.
    pub async fn create_acl(&self, rule: AclRule) -> Result<(bool, Acl), AuthError> {
        self.features.access.create_acl(rule).await
    }

    /// All ACLs, by principal and name.
    pub async fn acls(&self) -> Vec<Acl> {
        self.features.access.acls().await
    }

    /// Deletes an ACL, and returns its rule.
    ///
    /// # Errors
    /// If there is no ACL with this id.
    pub async fn delete_acl(&self, id: &str) -> Result<AclRule, AuthError> {
        self.features.access.delete_acl(id).await
    }

    /// Verifies credentials, and returns a handle that is limited to the caller's rights.
    ///
    /// # Errors
    /// [`AuthError::Unauthenticated`]; [`AuthError::Throttled`] after many wrong passwords.
    pub async fn authenticate(&self, credentials: &Credentials) -> Result<UserBroker, AuthError> {
        let access = &self.features.access;
        let user = match credentials.parts() {
            (Some(name), password) => access.authenticate_password(name, password, None).await?,
            (None, token) => {
                access
                    .authenticate_token(token.expose().trim(), None)
                    .await?
            }
        };
        let broker = self.clone();
        Ok(UserBroker { broker, user })
    }

    /// Verifies a password, and returns a session token that every node of the cluster accepts.
    ///
    /// # Errors
    /// As [`authenticate`](Self::authenticate).
    pub async fn login(&self, username: &str, password: &Secret) -> Result<Session, AuthError> {
        self.features
            .access
            .login_from(username, password, None)
            .await
    }

    /// Makes this broker's HTTP API require credentials, starts the audit log, and closes the storage
    /// directory to other local users. The first call in a cluster
    /// creates the user `admin`. Returns the path of the password file if this call generated one.
    ///
    /// The methods of `Broker` stay unrestricted; [`authenticate`](Self::authenticate) gives a limited handle.
    ///
    /// # Errors
    /// If the options are not valid, if it was called before, or if the first user cannot be stored.
    pub async fn enable_auth(&self, options: AuthOptions) -> Result<Option<PathBuf>, AuthError> {
        self.features.access.enable_auth(options).await
    }
}
