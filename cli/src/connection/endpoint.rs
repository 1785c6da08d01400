//! A node's URL with the credentials and TLS settings for it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use pilgrimage::client::{Client, ClientOptions, ClientSecurity, Credentials};
use pilgrimage::types::Secret;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;

/// Everything that is needed to connect to a node or cluster.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    /// One URL, or several with commas.
    pub(crate) url: String,
    pub(crate) security: ClientSecurity,
}

impl Endpoint {
    /// A server that gets no credentials.
    pub(crate) fn anonymous(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            security: ClientSecurity::default(),
        }
    }

    pub(crate) fn new(url: &str, tls: &Tls, token: Option<Secret>) -> Result<Self, Failure> {
        let mut endpoint = Self::anonymous(url);
        endpoint.security.credentials = token.map(Credentials::Token);
        endpoint.security.ca_pem = tls.ca.clone().map(String::into_bytes);
        if let Some(cert) = &tls.client_cert {
            let mut pem = read_pem("the client certificate", cert)?;
            if let Some(key) = &tls.client_key {
                pem = format!("{pem}\n{}", read_pem("the client key", key)?);
            }
            endpoint.security.identity_pem = Some(pem.into());
        }
        Ok(endpoint)
    }

    /// A client with connections of its own.
    pub(crate) fn client(&self, options: ClientOptions) -> Result<Client, Failure> {
        Ok(Client::secured(&self.url, options, self.security.clone())?)
    }

    /// The same for benchmarks, whose figures must not depend on how well their generated records compress.
    pub(crate) fn uncompressed_client(&self, options: ClientOptions) -> Result<Client, Failure> {
        Ok(self.client(options)?.with_compression(false))
    }
}

/// The URLs of a list, validated and in the client's normal form.
pub(crate) fn normalize(list: &str) -> Result<Vec<String>, Failure> {
    Ok(Client::parse_urls(list)?)
}

/// `PILGRIMAGE_TOKEN`. It has no flag, because other users can read a command line.
pub(crate) fn token_from_env() -> Option<Secret> {
    let token = std::env::var_os("PILGRIMAGE_TOKEN")?;
    let token = token.to_string_lossy();
    let token = token.trim_start_matches('\u{feff}').trim();
    (!token.is_empty()).then(|| token.into())
}

// `OsString`, because clap rejects an empty `PathBuf`, and an empty variable means "not set".
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TlsOptions {
    /// CA certificate (PEM) to trust for https URLs, instead of the system's.
    #[arg(
        long,
        env = "PILGRIMAGE_CA_FILE",
        global = true,
        value_name = "FILE",
        hide_env_values = true
    )]
    ca_file: Option<OsString>,
    /// Client certificate (PEM) to authenticate with.
    #[arg(
        long,
        env = "PILGRIMAGE_CLIENT_CERT",
        global = true,
        value_name = "FILE",
        hide_env_values = true
    )]
    client_cert: Option<OsString>,
    /// Private key (PEM) of the client certificate, if it is not in the same file.
    #[arg(
        long,
        env = "PILGRIMAGE_CLIENT_KEY",
        global = true,
        value_name = "FILE",
        hide_env_values = true
    )]
    client_key: Option<OsString>,
}

/// TLS settings, as they are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tls {
    /// The CA certificate itself (PEM).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
    /// A path, since client certificates are renewed in place and a key should not be copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client_cert: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client_key: Option<PathBuf>,
}

impl TlsOptions {
    pub(crate) fn has_client_cert(&self) -> bool {
        self.client_cert
            .as_ref()
            .is_some_and(|path| !path.is_empty())
    }

    /// The stored settings, overridden by these options.
    pub(crate) fn over(&self, mut tls: Tls) -> Result<Tls, Failure> {
        let path = |given: &Option<OsString>| {
            let given = given.as_ref().filter(|path| !path.is_empty());
            given.map(std::path::absolute).transpose()
        };
        if let Some(ca) = path(&self.ca_file)? {
            tls.ca = Some(read_pem("the CA", &ca)?);
        }
        match (path(&self.client_cert)?, path(&self.client_key)?) {
            (None, None) => {}
            (None, Some(_)) => return Err(Failure::usage("--client-key needs --client-cert")),
            (cert, key) => (tls.client_cert, tls.client_key) = (cert, key),
        }
        Ok(tls)
    }
}

fn read_pem(what: &str, path: &Path) -> Result<String, Failure> {
    let cannot = |why: String| Failure::usage(format!("read {what} {}: {why}", path.display()));
    match pilgrimage_core::text_file::read_pem(path) {
        Ok(pem) if pem.contains("-----BEGIN ") => Ok(pem),
        Ok(_) => Err(cannot("it is not in PEM format".into())),
        Err(error) => Err(cannot(error.to_string())),
    }
}
