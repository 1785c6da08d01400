//! Which servers the HTTP clients of this project trust.
//!
//! This crate is internal to `pilgrimage`. A reqwest client starts with no roots of ours: it gets them here.

use reqwest::{Certificate, ClientBuilder, Url};

/// Makes `builder` trust `roots`, and no others.
pub fn trust_only(builder: ClientBuilder, roots: Vec<Certificate>) -> ClientBuilder {
    // The embedding program may have enabled another TLS backend or built-in roots in reqwest.
    let builder = builder.use_rustls_tls().tls_built_in_root_certs(false);
    roots
        .into_iter()
        .fold(builder, ClientBuilder::add_root_certificate)
}

/// The system's CA certificates, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Blocks while it reads them.
///
/// # Errors
/// The system has none.
pub fn system_roots() -> Result<Vec<Certificate>, &'static str> {
    // A system's store can hold certificates that rustls rejects, and one of them would fail the whole client.
    let mut usable = rustls::RootCertStore::empty();
    let roots: Vec<Certificate> = rustls_native_certs::load_native_certs()
        .certs
        .into_iter()
        .filter(|root| usable.add(root.clone()).is_ok())
        .filter_map(|root| Certificate::from_der(&root).ok())
        .collect();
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
