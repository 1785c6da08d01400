//! Decides from the settings whether a node requires credentials and speaks TLS.

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use super::NodeConfigError::{self, Conflict, Invalid, Requires};
use super::{Config, ConfigError, NodeOptions};
use pilgrimage_broker::{AuthOptions, OidcOptions};
use pilgrimage_core::auth::names;
use pilgrimage_core::text_file;
use pilgrimage_core::types::Secret;
use pilgrimage_tls::TlsFiles;

const SESSION_TTL: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(365 * 24 * 3600);

/// The first of these settings that was given.
fn first_given<const N: usize>(settings: [(&'static str, bool); N]) -> Option<&'static str> {
    let given = settings.into_iter().find(|(_, is_given)| *is_given);
    given.map(|(name, _)| name)
}

pub(super) fn tls(
    options: &NodeOptions,
    base: &Config,
) -> Result<Option<TlsFiles>, NodeConfigError> {
    let mut files = match (&options.tls_cert, &options.tls_key) {
        (Some(cert), Some(key)) => TlsFiles::new(cert, key),
        (Some(_), None) => return Err(Requires("tls_cert", "tls_key")),
        (None, Some(_)) => return Err(Requires("tls_key", "tls_cert")),
        (None, None) if options.tls_client_ca.is_some() => {
            return Err(Requires("tls_client_ca", "tls_cert and tls_key"));
        }
        (None, None) => return Ok(None),
    };
    if let Some(url) = &base.advertise
        && !url.starts_with("https://")
    {
        return Err(Invalid {
            setting: "advertise",
            why: format!("{url:?} must begin with https://, because the node has tls_cert"),
        });
    }
    files.client_ca.clone_from(&options.tls_client_ca);
    Ok(Some(files))
}

pub(super) fn auth(
    options: &NodeOptions,
    base: &Config,
    kafka: impl Iterator<Item = SocketAddr>,
) -> Result<Option<AuthOptions>, NodeConfigError> {
    let oidc = oidc(options)?;
    let mut addresses = [base.listen].into_iter().chain(kafka);
    let exposed = addresses.find(|address| !address.ip().to_canonical().is_loopback());
    let guarded = exposed.filter(|_| !base.allow_anonymous);
    if let (Some(address), Some(false)) = (guarded, options.auth) {
        return Err(ConfigError::Exposed(address).into());
    }
    let asked_by = first_given([
        ("auth", options.auth == Some(true)),
        ("oidc_issuer", oidc.is_some()),
        ("tls_client_ca", options.tls_client_ca.is_some()),
    ]);
    match asked_by {
        Some(setting) if base.allow_anonymous => return Err(Conflict(setting, "allow_anonymous")),
        Some(setting) if options.auth == Some(false) => {
            return Err(Conflict(setting, "auth = false"));
        }
        Some(_) => {}
        None if guarded.is_some() => {}
        None => {
            // Not the password itself: it may be in the environment for another node.
            let unused = first_given([
                ("admin_password_file", options.admin_password_file.is_some()),
                (
                    "reset_admin_password",
                    options.reset_admin_password == Some(true),
                ),
                ("session_ttl", options.session_ttl.is_some()),
            ]);
            return unused.map_or(Ok(None), |setting| Err(Requires(setting, "auth (--auth)")));
        }
    }
    if let Some(address) = exposed
        && options.tls_cert.is_none()
        && options.allow_plaintext != Some(true)
    {
        return Err(NodeConfigError::Plaintext(address));
    }
    if let Some(ttl) = options.session_ttl
        && !SESSION_TTL.contains(&ttl)
    {
        return Err(Invalid {
            setting: "session_ttl",
            why: format!("must be between 1s and 365d, and is {ttl:?}"),
        });
    }
    let admin_password = admin_password(options)?;
    if let Some(Err(error)) = admin_password.as_ref().map(names::password) {
        return Err(Invalid {
            setting: "admin_password",
            why: format!("is not valid: {error}"),
        });
    }
    let mut auth = AuthOptions::default();
    auth.admin_password = admin_password;
    auth.reset_admin_password = options.reset_admin_password.unwrap_or(false);
    auth.session_ttl = options.session_ttl;
    auth.oidc = oidc;
    Ok(Some(auth))
}

fn oidc(options: &NodeOptions) -> Result<Option<OidcOptions>, NodeConfigError> {
    let details = [
        ("oidc_audience", &options.oidc_audience),
        ("oidc_user_claim", &options.oidc_user_claim),
        ("oidc_roles_claim", &options.oidc_roles_claim),
        ("oidc_client_id", &options.oidc_client_id),
    ];
    let for_sign_on = first_given([
        (
            "oidc_client_secret_file",
            options.oidc_client_secret_file.is_some(),
        ),
        ("oidc_scopes", options.oidc_scopes.is_some()),
    ]);
    if let (Some(setting), None) = (for_sign_on, &options.oidc_client_id) {
        return Err(Requires(setting, "oidc_client_id"));
    }
    let Some(issuer) = &options.oidc_issuer else {
        let unused = first_given(details.map(|(name, value)| (name, value.is_some())));
        return unused.map_or(Ok(None), |setting| Err(Requires(setting, "oidc_issuer")));
    };
    let Some(audience) = &options.oidc_audience else {
        return Err(Requires("oidc_issuer", "oidc_audience"));
    };
    let url = reqwest::Url::parse(issuer);
    if !url.is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
        return Err(Invalid {
            setting: "oidc_issuer",
            why: format!("{issuer:?} is not a URL such as https://login.example.com"),
        });
    }
    let empty = details.map(|(name, value)| (name, value.as_deref() == Some("")));
    if let Some(setting) = first_given(empty) {
        let why = "must not be empty".to_owned();
        return Err(Invalid { setting, why });
    }
    let mut oidc = OidcOptions::new(issuer.clone(), audience.clone());
    if let Some(claim) = &options.oidc_user_claim {
        oidc.user_claim.clone_from(claim);
    }
    if let Some(claim) = &options.oidc_roles_claim {
        oidc.roles_claim.clone_from(claim);
    }
    oidc.client_id.clone_from(&options.oidc_client_id);
    oidc.client_secret_file
        .clone_from(&options.oidc_client_secret_file);
    if let Some(scopes) = &options.oidc_scopes {
        if !scopes.split(' ').any(|scope| scope == "openid") {
            return Err(Invalid {
                setting: "oidc_scopes",
                why: format!("must include openid, and be separated by spaces; it is {scopes:?}"),
            });
        }
        oidc.scopes.clone_from(scopes);
    }
    Ok(Some(oidc))
}

fn admin_password(options: &NodeOptions) -> Result<Option<Secret>, NodeConfigError> {
    match (&options.admin_password, &options.admin_password_file) {
        (password, None) => Ok(password.clone()),
        (Some(_), Some(_)) => Err(Conflict("admin_password_file", "PILGRIMAGE_ADMIN_PASSWORD")),
        (None, Some(path)) => match read_password(path) {
            Ok(password) => Ok(Some(password)),
            Err(source) => Err(NodeConfigError::PasswordFile {
                path: path.clone(),
                source,
            }),
        },
    }
}

fn read_password(path: &Path) -> io::Result<Secret> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let text = text_file::read(path)?;
    match text_file::trim_secret(&text) {
        "" => Err(invalid("the file is empty")),
        line if line.contains(['\r', '\n']) => Err(invalid("the file must hold one line of text")),
        line => Ok(line.into()),
    }
}
