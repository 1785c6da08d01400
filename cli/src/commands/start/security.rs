//! The flags of `start` for authentication, TLS and encryption at rest.

use std::env::VarError;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use pilgrimage::config::NodeOptions;
use pilgrimage::types::Secret;

use crate::failure::Failure;
use crate::input;

/// The admin password has no flag, because every local user can read a process's arguments.
pub(crate) const ADMIN_PASSWORD: &str = "PILGRIMAGE_ADMIN_PASSWORD";

// No doc comment: clap would show it as the description of `start`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Security")]
pub(super) struct SecurityArgs {
    /// Require credentials [default: beyond loopback, with --oidc-issuer, and with --tls-client-ca].
    #[arg(long, env = "PILGRIMAGE_AUTH", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    auth: Option<bool>,
    /// Accept credentials without TLS beyond loopback, behind a proxy that terminates TLS.
    #[arg(long, env = "PILGRIMAGE_ALLOW_PLAINTEXT", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    allow_plaintext: Option<bool>,
    /// File with the first password of the user admin [default: PILGRIMAGE_ADMIN_PASSWORD, or generated].
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_ADMIN_PASSWORD_FILE",
        hide_env_values = true
    )]
    admin_password_file: Option<PathBuf>,
    /// Replace the password of admin with the given or a generated one, and restore its role.
    #[arg(long, env = "PILGRIMAGE_RESET_ADMIN_PASSWORD", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    reset_admin_password: Option<bool>,
    /// How long a login session lasts, 1s to 365d [default: 12h].
    #[arg(long, value_name = "DURATION", env = "PILGRIMAGE_SESSION_TTL", hide_env_values = true, value_parser = input::span)]
    session_ttl: Option<Duration>,
    /// Encrypts new records at rest with the master key in this file (`pilgrimage keys generate`).
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_MASTER_KEY_FILE",
        hide_env_values = true
    )]
    master_key_file: Option<PathBuf>,
    /// Serve HTTPS with this certificate chain (PEM); reloaded when the file changes.
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_TLS_CERT",
        hide_env_values = true
    )]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key (PEM).
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_TLS_KEY",
        hide_env_values = true
    )]
    tls_key: Option<PathBuf>,
    /// Accept client certificates of these CAs (PEM); the subject's common name is the user.
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_TLS_CLIENT_CA",
        hide_env_values = true
    )]
    tls_client_ca: Option<PathBuf>,
    /// Accept tokens of this OpenID Connect provider.
    #[arg(
        long,
        value_name = "URL",
        env = "PILGRIMAGE_OIDC_ISSUER",
        hide_env_values = true
    )]
    oidc_issuer: Option<String>,
    /// The audience (aud) that those tokens must have.
    #[arg(
        long,
        value_name = "AUDIENCE",
        env = "PILGRIMAGE_OIDC_AUDIENCE",
        hide_env_values = true
    )]
    oidc_audience: Option<String>,
    /// The claim that names the user [default: sub].
    #[arg(
        long,
        value_name = "CLAIM",
        env = "PILGRIMAGE_OIDC_USER_CLAIM",
        hide_env_values = true
    )]
    oidc_user_claim: Option<String>,
    /// The claim that lists the user's roles [default: roles].
    #[arg(
        long,
        value_name = "CLAIM",
        env = "PILGRIMAGE_OIDC_ROLES_CLAIM",
        hide_env_values = true
    )]
    oidc_roles_claim: Option<String>,
    /// The console's client id at that provider; turns single sign-on on.
    #[arg(
        long,
        value_name = "ID",
        env = "PILGRIMAGE_OIDC_CLIENT_ID",
        hide_env_values = true
    )]
    oidc_client_id: Option<String>,
    /// File with that client's secret, unless it is a public client.
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_OIDC_CLIENT_SECRET_FILE",
        hide_env_values = true
    )]
    oidc_client_secret_file: Option<PathBuf>,
    /// All scopes that single sign-on asks for, in place of the default ones [default: "openid profile email"].
    #[arg(
        long,
        value_name = "SCOPES",
        env = "PILGRIMAGE_OIDC_SCOPES",
        hide_env_values = true
    )]
    oidc_scopes: Option<String>,
}

impl SecurityArgs {
    pub(super) fn options(&self) -> NodeOptions {
        let mut options = NodeOptions::default();
        options.auth = self.auth;
        options.allow_plaintext = self.allow_plaintext;
        options.admin_password_file = self.admin_password_file.clone();
        options.reset_admin_password = self.reset_admin_password;
        options.session_ttl = self.session_ttl;
        options.master_key_file = self.master_key_file.clone();
        options.tls_cert = self.tls_cert.clone();
        options.tls_key = self.tls_key.clone();
        options.tls_client_ca = self.tls_client_ca.clone();
        options.oidc_issuer = self.oidc_issuer.clone();
        options.oidc_audience = self.oidc_audience.clone();
        options.oidc_user_claim = self.oidc_user_claim.clone();
        options.oidc_roles_claim = self.oidc_roles_claim.clone();
        options.oidc_client_id = self.oidc_client_id.clone();
        options.oidc_client_secret_file = self.oidc_client_secret_file.clone();
        options.oidc_scopes = self.oidc_scopes.clone();
        options
    }
}

/// The admin password in the environment. An empty one, as Compose passes for an unset variable, is none.
pub(super) fn admin_password() -> Result<Option<Secret>, Failure> {
    match std::env::var(ADMIN_PASSWORD) {
        Ok(text) => {
            // A secret that was made from a file often has that file's byte order mark and line end.
            let password = pilgrimage_core::text_file::trim_secret(&text);
            Ok((!password.is_empty()).then(|| password.into()))
        }
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(Failure::usage(format!(
            "{ADMIN_PASSWORD} is not UTF-8 text"
        ))),
    }
}
