//! Certificates, and which of them the HTTP clients and the listeners of this project trust.
//!
//! This crate is internal to `pilgrimage`. A reqwest client starts with no roots of ours: it gets them here.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod certificate;
mod expiry;
mod identity;
mod listener;
mod verify;

use std::sync::Arc;

use reqwest::{ClientBuilder, Url};
use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

pub use certificate::Certificate;
pub use identity::certified_key;
pub use listener::{Tls, TlsError, TlsFiles, TlsStream, client_name, starts_handshake};
use pilgrimage_core::text_file;
pub use verify::{ServerVerifier, client_verifier};

/// The provider that the embedding program has installed, or else ring.
pub fn provider() -> Arc<CryptoProvider> {
    let installed = CryptoProvider::get_default().cloned();
    installed.unwrap_or_else(ring_provider)
}

#[expect(
    deprecated,
    reason = "the post-quantum provider would add AWS-LC, a large C library"
)]
fn ring_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Begins the configuration of a client that trusts what `verifier` accepts.
///
/// # Errors
/// The installed provider has no usable cipher suite.
pub fn trusting(
    verifier: ServerVerifier,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Makes `builder` trust `roots`, and no others. Its HTTPS connections use HTTP/1.1.
pub fn trust_only(builder: ClientBuilder, roots: Vec<CertificateDer<'static>>) -> ClientBuilder {
    configure(builder, roots, None, false)
}

/// The same for a client that opens its connections itself.
///
/// # Errors
/// The installed provider has no usable cipher suite.
pub fn client_config(roots: Vec<CertificateDer<'static>>) -> Result<ClientConfig, rustls::Error> {
    let mut config = trusting(ServerVerifier::new(roots))?.with_no_client_auth();
    config.alpn_protocols = vec!["http/1.1".into()];
    Ok(config)
}

/// As [`trust_only`], with a client certificate and a choice of HTTP/2.
pub fn configure(
    builder: ClientBuilder,
    roots: Vec<CertificateDer<'static>>,
    identity: Option<CertifiedKey>,
    is_http2: bool,
) -> ClientBuilder {
    let Ok(config) = trusting(ServerVerifier::new(roots)) else {
        // The installed provider has no usable cipher suite. With this, `build` fails instead of trusting other roots.
        return builder.use_preconfigured_tls(());
    };
    let mut config = match identity {
        Some(key) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![if is_http2 { "h2" } else { "http/1.1" }.into()];
    builder.use_preconfigured_tls(config)
}

/// The certificates in PEM text. None if it is malformed, or if one of them cannot serve as a root.
pub fn roots(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let pem = text_file::normalize_pem(pem);
    let roots = CertificateDer::pem_slice_iter(pem.as_bytes());
    let roots = roots.map(|root| root.ok().filter(is_usable_root));
    roots.collect::<Option<_>>().unwrap_or_default()
}

fn is_usable_root(root: &CertificateDer<'_>) -> bool {
    RootCertStore::empty().add(root.clone()).is_ok()
}

/// The system's CA certificates, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Blocks while it reads them.
///
/// # Errors
/// The system has none.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    // That parser skips certificates behind a byte order mark or a missing newline.
    let file = std::env::var_os("SSL_CERT_FILE");
    if let Some(Ok(pem)) = file.map(|file| text_file::read_pem(file.as_ref())) {
        roots.extend(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
        roots.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
        roots.dedup();
    }
    // A system's store can hold certificates that rustls rejects.
    roots.retain(is_usable_root);
    if roots.is_empty() {
        return Err("No CA certificates were loaded from the system");
    }
    Ok(roots)
}

/// Whether requests to `url` stay on this machine.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}
