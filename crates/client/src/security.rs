//! A client's credentials and TLS settings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::ClientBuilder;
use reqwest::header::HeaderValue;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, CertificateError};

use pilgrimage_core::auth::Credentials;
use pilgrimage_core::text_file;
use pilgrimage_core::types::Secret;

/// How a client authenticates, and which certificates it trusts. See [`Client::secured`](super::Client::secured).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ClientSecurity {
    /// Sent with every request. Over `http://` they are not encrypted.
    pub credentials: Option<Credentials>,
    /// CA certificates (PEM) to trust in place of the system's, or a node's self-signed certificate.
    pub ca_pem: Option<Vec<u8>>,
    /// A client certificate, its chain and its private key (PEM).
    pub identity_pem: Option<Secret>,
}

impl ClientSecurity {
    /// Sets the credentials.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    /// Sets the CA certificates.
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca_pem = Some(pem.into());
        self
    }

    /// Sets the client certificate and its private key.
    #[must_use]
    pub fn identity_pem(mut self, pem: impl Into<Secret>) -> Self {
        self.identity_pem = Some(pem.into());
        self
    }

    /// Applies the TLS settings for connections to `https://` URLs.
    pub(super) fn configure(
        &self,
        http: ClientBuilder,
        is_http2: bool,
    ) -> Result<ClientBuilder, &'static str> {
        let roots = match &self.ca_pem {
            Some(pem) => Some(pilgrimage_tls::roots(pem))
                .filter(|roots| !roots.is_empty())
                .ok_or("the CA is not a certificate in PEM format")?,
            None => pilgrimage_tls::system_roots()?,
        };
        let identity = self.identity_pem.as_ref().map(identity).transpose()?;
        Ok(pilgrimage_tls::configure(http, roots, identity, is_http2))
    }
}

fn identity(pem: &Secret) -> Result<CertifiedKey, &'static str> {
    const INCOMPLETE: &str =
        "the client certificate needs a certificate and an unencrypted private key in PEM format";
    let pem = text_file::normalize_pem(pem.expose().as_bytes());
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    // The last, because a key file is appended to a certificate file that may have a key too.
    let key = PrivateKeyDer::pem_slice_iter(pem.as_bytes())
        .flatten()
        .last();
    let (chain, key) = chain.ok().zip(key).ok_or(INCOMPLETE)?;
    pilgrimage_tls::certified_key(chain, key).map_err(|error| match error {
        rustls::Error::NoCertificatesPresented => INCOMPLETE,
        rustls::Error::InconsistentKeys(_) => "the private key does not match the client certificate",
        rustls::Error::InvalidCertificate(_) => "the client certificate is not valid X.509 version 3",
        _ => "the client's private key is not RSA (2048 to 4096 bits), ECDSA (P-256, P-384) or Ed25519",
    })
}

/// The `Authorization` header for these credentials, hidden from `Debug`.
pub(super) fn authorization(credentials: &Credentials) -> HeaderValue {
    let text = match credentials.parts() {
        (Some(username), password) => {
            let pair = format!("{username}:{}", password.expose());
            format!("Basic {}", STANDARD.encode(pair))
        }
        // A token that was read from a file ends in a newline.
        (None, token) => format!("Bearer {}", token.expose().trim()),
    };
    // No valid token has control characters. The node rejects the substitute like any other invalid token.
    let mut value =
        HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("Bearer malformed"));
    value.set_sensitive(true);
    value
}

/// What went wrong and what to do, if a TLS handshake is the cause of `error`.
pub(super) fn handshake_failure(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};

    let cause = tls_cause(error)?;
    Some(match cause {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the node's certificate is not signed by a trusted CA; give the client the certificate of the CA that \
             signed it"
                .into()
        }
        InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!("{cause}; use a host name that the certificate lists, or issue one for this name"),
        InvalidCertificate(_) => {
            format!("{cause}; check this machine's clock, or replace the node's certificate")
        }
        AlertReceived(Alert::CertificateRequired) => {
            "the node requires a client certificate; give the client one".into()
        }
        AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError),
        ) => format!(
            "the node rejected the client certificate ({alert:?}); use a valid one from the CA that the node trusts"
        ),
        InvalidMessage(rustls::InvalidMessage::InvalidContentType) if is_connect(error) => {
            "the node does not use TLS on this port; try http://".into()
        }
        _ => return None,
    })
}

fn is_connect(error: &(dyn std::error::Error + 'static)) -> bool {
    error.downcast_ref().is_some_and(reqwest::Error::is_connect)
}

fn tls_cause<'a>(mut error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    loop {
        if let Some(cause) = error.downcast_ref() {
            return Some(cause);
        }
        // The `source` of an I/O error skips the error that it wraps.
        error = match error.downcast_ref::<std::io::Error>() {
            Some(io) => io.get_ref()?,
            None => error.source()?,
        };
    }
}
