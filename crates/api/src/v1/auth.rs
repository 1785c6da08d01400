//! Logins, users, API keys and ACLs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use pilgrimage_core::auth::{AclOperation, AclResource, AclRule, AuthMethod, Effect, Quota};
use pilgrimage_core::types::Secret;

/// The body of `POST /v1/login`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The user's name.
    pub username: String,
    /// The user's password.
    pub password: Secret,
}

/// A login session.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// The token, for `Authorization: Bearer`.
    pub token: Secret,
    /// When the token expires (RFC 3339).
    pub expires_at: String,
}

/// How a user can log in, besides with a password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginMethods {
    /// Whether the node offers single sign-on at its OIDC provider.
    pub oidc: bool,
}

/// The body of `POST /v1/login/oidc`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OidcLogin {
    /// The console's URL, as it is registered at the provider.
    pub redirect_uri: String,
}

/// A single sign-on that has started. The node remembers nothing of it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OidcRedirect {
    /// The provider's login page.
    pub url: String,
    /// The `state` with which the browser must come back. The caller compares it.
    pub state: String,
    /// The PKCE verifier, which the caller keeps for the callback.
    pub code_verifier: Secret,
}

/// The body of `POST /v1/login/oidc/callback`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OidcCallback {
    /// The provider's authorization code.
    pub code: Secret,
    /// The verifier from the start of the login.
    pub code_verifier: Secret,
    /// The same as at the start of the login.
    pub redirect_uri: String,
}

/// The caller's identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// The user's name; `oidc:NAME` for an OIDC token; `anonymous` on a node without authentication.
    pub name: String,
    /// The caller's roles.
    pub roles: Vec<String>,
    /// How the caller was authenticated.
    pub method: AuthMethod,
    /// When the credential expires (RFC 3339), if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// After single sign-on, the user's name for display. ACLs and the audit log use `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// After single sign-on, the name of the roles claim if the provider did not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_claim: Option<String>,
}

/// What the caller may do. A request is allowed if a rule allows it and none denies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Permissions {
    /// The caller's built-in roles, written as ACLs, and the ACLs that apply to the caller.
    pub rules: Vec<AclRule>,
    /// Those on transactional ids. They are apart because earlier clients cannot parse that resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transaction_rules: Vec<AclRule>,
}

/// The body of `POST /v1/password`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    /// The caller's present password.
    pub current_password: Secret,
    /// The new password: 8 to 1,024 bytes.
    pub password: Secret,
}

/// The body of `PUT /v1/users/{name}`. A field that is left out keeps its value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct UserPatch {
    /// 8 to 1,024 bytes. Setting it ends the user's sessions. A user without a password can use API keys and
    /// client certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Built-in roles (`admin`, `operator`, `producer`, `consumer`, `viewer`), or names for ACLs to refer to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// Replaces the user's limits; `{}` removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Quota>,
}

impl UserPatch {
    /// Sets the password.
    #[must_use]
    pub fn password(mut self, password: impl Into<Secret>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// Replaces the roles.
    #[must_use]
    pub fn roles(mut self, roles: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.roles = Some(roles.into_iter().map(Into::into).collect());
        self
    }

    /// Replaces the limits.
    #[must_use]
    pub fn limits(mut self, limits: Quota) -> Self {
        self.limits = Some(limits);
        self
    }
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct User {
    /// The name: 1 to 128 letters, digits and `. _ - @ +`.
    pub name: String,
    /// The roles.
    pub roles: Vec<String>,
    /// Whether the user can log in with a password.
    pub has_password: bool,
    /// The limits on each node.
    pub limits: Quota,
    /// When the user was created (RFC 3339).
    pub created_at: String,
}

/// All users, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserList {
    /// The users.
    pub users: Vec<User>,
}

/// The body of `POST /v1/api-keys`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewApiKey {
    /// The user whose rights the key has.
    pub user: String,
    /// What the key is for: 1 to 128 bytes.
    pub name: String,
    /// How long the key is valid, such as `90d`. Without it the key does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
    /// Creates an access key, which only signs SQS requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub access_key: bool,
}

impl NewApiKey {
    /// A key for `user` that does not expire.
    pub fn new(user: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            user: user.into(),
            name: name.into(),
            expires_in: None,
            access_key: false,
        }
    }
}

/// The body of `POST /v1/api-keys/{id}/rotate`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ApiKeyRotation {
    /// The longest time for which the key's earlier secrets still work; by default `24h`. `0s` ends them at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<String>,
    /// How long the key is valid from now, such as `90d`. By default the new secret gets the lifetime that the last one had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
}

/// An API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiKey {
    /// The key's public id.
    pub id: String,
    /// The key itself, for `Authorization: Bearer`. Only the response that creates or rotates the key has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// The user whose rights the key has.
    pub user: String,
    /// What the key is for.
    pub name: String,
    /// When the key was created (RFC 3339).
    pub created_at: String,
    /// When the key expires (RFC 3339), if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// When the last secret that a rotation replaced ends, in milliseconds since the Unix epoch. Absent if none still works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_key_expires_at: Option<i64>,
    /// Whether it only signs SQS requests, with `id` as the access key id and `key` as the secret access key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub access_key: bool,
    /// The push subscriptions that run with this key, and pause when it ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<String>,
    /// The schedules that run with this key, and fail when it ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<String>,
    /// The sources that write with this key, and refuse events when it ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
}

impl ApiKey {
    /// Names up to `limit` subscriptions, schedules and sources that stop with this key, and says how to hand them to
    /// another. None if nothing stops.
    pub fn deletion_warning(&self, limit: usize) -> Option<String> {
        let (mut names, mut steps) = (Vec::new(), Vec::new());
        for (kind, all, step) in [
            (
                "subscription",
                &self.subscriptions,
                "`pilgrimage subscription set NAME --endpoint URL` and `pilgrimage subscription resume NAME`",
            ),
            (
                "schedule",
                &self.schedules,
                "`pilgrimage schedule set` with each schedule's settings",
            ),
            ("source", &self.sources, "`pilgrimage source set NAME`"),
        ] {
            names.extend(all.iter().map(|name| format!("{kind} {name}")));
            steps.extend(all.first().map(|_| step));
        }
        if limit < names.len() {
            let more = names.split_off(limit).len();
            names.push(format!("and {more} more"));
        }
        let (names, steps) = (names.join(", "), steps.join(", and "));
        (!names.is_empty()).then(|| format!("Deleting this key stops {names}. To take over with another key, use it to run {steps}."))
    }
}

/// All API keys, by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiKeyList {
    /// The keys, without their secrets.
    pub api_keys: Vec<ApiKey>,
}

/// A stored ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Acl {
    /// The ACL's id. Equal rules have the same id.
    pub id: String,
    /// The rule.
    #[serde(flatten)]
    pub rule: AclRule,
    /// Why the rule may not do what was meant, such as a user who does not exist. Only in the response that adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// All ACLs, by principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AclList {
    /// The ACLs.
    pub acls: Vec<Acl>,
    /// Those on transactional ids. They are apart because earlier clients cannot parse that resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transaction_acls: Vec<Acl>,
}
