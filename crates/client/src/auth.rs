//! Logins, users, API keys and ACLs.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    Acl, AclList, AclRule, ApiKey, ApiKeyList, ApiKeyRotation, Identity, Login, NewApiKey,
    PasswordChange, Permissions, Session, User, UserList, UserPatch,
};
use pilgrimage_core::types::Secret;

/// The path of one item of a collection. The name is escaped, so it cannot reach another route.
fn item(collection: &str, name: &str) -> String {
    let mut path = format!("/v1/{collection}/");
    for byte in name.bytes() {
        match byte.is_ascii_alphanumeric() || b"._-@".contains(&byte) {
            true => path.push(byte.into()),
            false => path.push_str(&format!("%{byte:02X}")),
        }
    }
    path
}

impl Client {
    /// Starts a session. This client does not change: give the token to
    /// [`with_credentials`](Self::with_credentials).
    ///
    /// # Errors
    /// Status 401 for a wrong name or password; `conflict` from a node without authentication; any [`ClientError`].
    pub async fn login(
        &self,
        username: impl Into<String>,
        password: impl Into<Secret>,
    ) -> Result<Session, ClientError> {
        let login = Login {
            username: username.into(),
            password: password.into(),
        };
        // An expired token must not stand in the way of getting a new one.
        let anonymous = Self {
            authorization: None,
            ..self.clone()
        };
        let call = anonymous.request(Method::POST, "/v1/login");
        let call = call.with(|request| request.json(&login)).repeatable(true);
        call.secret_json().await
    }

    /// Revokes the session whose token this client sends.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn logout(&self) -> Result<(), ClientError> {
        let call = self.request(Method::POST, "/v1/logout");
        call.answer().await.map(drop)
    }

    /// The identity that the node gives this client.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn whoami(&self) -> Result<Identity, ClientError> {
        self.request(Method::GET, "/v1/whoami").json().await
    }

    /// The rules that apply to this client.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn permissions(&self) -> Result<Permissions, ClientError> {
        self.request(Method::GET, "/v1/permissions").json().await
    }

    /// Changes the caller's password and ends all of the caller's sessions.
    ///
    /// # Errors
    /// `forbidden` if `current` is wrong; any [`ClientError`].
    pub async fn change_password(
        &self,
        current: impl Into<Secret>,
        new: impl Into<Secret>,
    ) -> Result<(), ClientError> {
        let change = PasswordChange {
            current_password: current.into(),
            password: new.into(),
        };
        let call = self.request(Method::POST, "/v1/password");
        let call = call.with(|request| request.json(&change));
        call.answer().await.map(drop)
    }

    /// All users, by name. This and the following methods need the admin role.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn users(&self) -> Result<UserList, ClientError> {
        self.request(Method::GET, "/v1/users").json().await
    }

    /// One user.
    ///
    /// # Errors
    /// Status 404 if there is no such user; any [`ClientError`].
    pub async fn user(&self, name: &str) -> Result<User, ClientError> {
        self.request(Method::GET, &item("users", name)).json().await
    }

    /// Creates a user, or changes the fields that `patch` sets.
    ///
    /// # Errors
    /// `conflict` if no admin would remain; any [`ClientError`].
    pub async fn put_user(&self, name: &str, patch: &UserPatch) -> Result<User, ClientError> {
        let call = self.request(Method::PUT, &item("users", name));
        call.with(|request| request.json(patch)).json().await
    }

    /// Deletes a user with their sessions, API keys and ACLs.
    ///
    /// # Errors
    /// Status 404 if there is no such user; `conflict` for the last admin; any [`ClientError`].
    pub async fn delete_user(&self, name: &str) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &item("users", name));
        call.answer().await.map(drop)
    }

    /// All API keys, without their secrets.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn api_keys(&self) -> Result<ApiKeyList, ClientError> {
        self.request(Method::GET, "/v1/api-keys").json().await
    }

    /// Creates an API key. Only this response has the key itself.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn create_api_key(&self, key: &NewApiKey) -> Result<ApiKey, ClientError> {
        let call = self.request(Method::POST, "/v1/api-keys");
        call.with(|request| request.json(key)).secret_json().await
    }

    /// Gives the API key with this id a new secret, which only this response has. All that the key owns keeps running.
    ///
    /// # Errors
    /// Status 404 if there is no such key, and 409 if too many replaced secrets still work; any [`ClientError`].
    pub async fn rotate_api_key(
        &self,
        id: &str,
        rotation: &ApiKeyRotation,
    ) -> Result<ApiKey, ClientError> {
        let path = format!("{}/rotate", item("api-keys", id));
        let call = self.request(Method::POST, &path);
        call.with(|request| request.json(rotation))
            .secret_json()
            .await
    }

    /// Revokes the API key with this id.
    ///
    /// # Errors
    /// Status 404 if there is no such key; any [`ClientError`].
    pub async fn delete_api_key(&self, id: &str) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &item("api-keys", id));
        call.answer().await.map(drop)
    }

    /// All ACLs, by principal.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn acls(&self) -> Result<AclList, ClientError> {
        self.request(Method::GET, "/v1/acls").json().await
    }

    /// Adds an ACL, or returns the equal one that exists.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn add_acl(&self, rule: &AclRule) -> Result<Acl, ClientError> {
        let call = self.request(Method::POST, "/v1/acls").repeatable(true);
        call.with(|request| request.json(rule)).json().await
    }

    /// Deletes the ACL with this id.
    ///
    /// # Errors
    /// Status 404 if there is no such ACL; any [`ClientError`].
    pub async fn delete_acl(&self, id: &str) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &item("acls", id));
        call.answer().await.map(drop)
    }
}
