//! Chooses the client certificate for a broker from those of a keystore.

use std::sync::Arc;

use pilgrimage_tls::Certificate;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

/// The keys of a store with their chains, in the store's order.
#[derive(Debug)]
pub(crate) struct Identities {
    pub(crate) all: Vec<Arc<CertifiedKey>>,
    /// Whether a certificate is sent although the broker names other issuers. librdkafka sends it, and Java does not,
    /// which matters where a certificate is optional.
    pub(crate) insists: bool,
}

impl ResolvesClientCert for Identities {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let now = UnixTime::now();
        let ranked = self.all.iter().filter_map(|identity| {
            identity.key.choose_scheme(schemes)?;
            let chain =
                Vec::from_iter(identity.cert.iter().filter_map(|it| Certificate::parse(it)));
            let is_named = |name: &&[u8]| chain.iter().any(|it| it.mentions(name));
            let is_foreign = !issuers.is_empty() && !issuers.iter().any(is_named);
            let is_expired = chain.first()?.check_validity(now).is_err();
            (self.insists || !is_foreign).then_some(((is_foreign, is_expired), identity))
        });
        ranked.min_by_key(|it| it.0).map(|it| it.1.clone())
    }

    fn has_certs(&self) -> bool {
        !self.all.is_empty()
    }
}
