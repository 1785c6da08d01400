//! The usual verification of certificates, with the exceptions that OpenSSL and Java make and rustls does not.
//!
//! `openssl req -x509` marks its certificate as a CA, and by default puts the host name only into the common name.
//! OpenSSL accepts both in a self-signed certificate that is itself among the roots.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::Certificate;

/// A certificate that Java accepts from a CA, but for which rustls builds no chain.
#[derive(Debug, thiserror::Error)]
enum Unverifiable {
    #[error("it is marked as the certificate of a CA")]
    Ca,
    #[error("it has X.509 version 1, and its issuer is not itself in the truststore")]
    Version1,
}

impl From<Unverifiable> for Error {
    fn from(cause: Unverifiable) -> Self {
        CertificateError::Other(OtherError(Arc::new(cause))).into()
    }
}

/// Revises the result of verifying a chain, if the certificate is self-signed.
fn allow_self_signed(
    verified: Result<(), Error>,
    certificate: &CertificateDer<'_>,
    roots: &[CertificateDer<'static>],
    now: UnixTime,
) -> Result<(), Error> {
    // rustls has no variant of its own for a CA's certificate that is used as an end entity's.
    let Err(Error::InvalidCertificate(CertificateError::Other(_))) = verified else {
        return verified;
    };
    let Some(parsed) = Certificate::parse(certificate).filter(Certificate::is_self_issued) else {
        return verified;
    };
    match is_root(certificate, roots) {
        true => Ok(parsed.check_validity(now)?),
        false => Err(CertificateError::UnknownIssuer.into()),
    }
}

fn is_root(certificate: &[u8], roots: &[CertificateDer<'static>]) -> bool {
    roots.iter().any(|root| root[..] == *certificate)
}

fn has_issuer(certificate: &Certificate<'_>, among: &[CertificateDer<'_>]) -> bool {
    let mut issuers = among.iter().filter_map(|it| Certificate::parse(it));
    issuers.any(|it| certificate.is_signed_by(&it))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)
}

/// Whether a common name, whose first label may be `*`, names the host.
fn names_host(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Decides which servers a client trusts.
#[derive(Debug)]
pub struct ServerVerifier {
    roots: Vec<CertificateDer<'static>>,
    store: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    is_truststore: bool,
    checks_name: bool,
}

impl ServerVerifier {
    /// Trusts the certificates that `roots` have issued, and those of them that are self-signed.
    pub fn new(roots: Vec<CertificateDer<'static>>) -> Self {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        Self {
            roots,
            store,
            algorithms: crate::provider().signature_verification_algorithms,
            is_truststore: false,
            checks_name: true,
        }
    }

    /// Also accepts what Java does with a truststore, and what guides to Kafka therefore produce: any certificate that is
    /// itself among the roots, one of X.509 version 1, and a host name that is only in the common name.
    pub fn for_truststore(roots: Vec<CertificateDer<'static>>) -> Self {
        Self {
            is_truststore: true,
            ..Self::new(roots)
        }
    }

    /// With false, a trusted certificate is accepted for any host.
    pub fn checking_name(self, checks_name: bool) -> Self {
        Self {
            checks_name,
            ..self
        }
    }

    fn verify_issuer(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = Certificate::parse(certificate);
        if let Some(leaf) = &leaf {
            // rustls builds no chain for version 1, so only a root can have issued such a certificate.
            let is_trusted = is_root(certificate, &self.roots)
                || (leaf.is_version_1() && has_issuer(leaf, &self.roots));
            if is_trusted && self.is_truststore {
                return Ok(leaf.check_validity(now)?);
            }
            if !is_trusted && leaf.is_version_1() {
                return Err(
                    match self.is_truststore && has_issuer(leaf, intermediates) {
                        true => Unverifiable::Version1.into(),
                        false => CertificateError::UnknownIssuer.into(),
                    },
                );
            }
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let verified = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.store,
            intermediates,
            now,
            self.algorithms.all,
        );
        let Some(leaf) = leaf.filter(|_| self.is_truststore && verified.is_err()) else {
            return allow_self_signed(verified, certificate, &self.roots, now);
        };
        // This only chooses the error. A certificate may have the subject of its CA without being self-signed.
        match has_issuer(&leaf, &self.roots) || has_issuer(&leaf, intermediates) {
            true if leaf.is_ca() => Err(Unverifiable::Ca.into()),
            false if leaf.is_self_issued() => Err(CertificateError::UnknownIssuer.into()),
            _ => verified,
        }
    }

    fn verify_name(
        &self,
        certificate: &CertificateDer<'_>,
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate);
        let Err(refusal) = parsed.and_then(|it| verify_server_name(&it, host)) else {
            return Ok(());
        };
        let (leaf, text) = (parse(certificate)?, host.to_str());
        let (name, text) = (leaf.common_name(), text.trim_end_matches('.'));
        if self.is_truststore {
            let counts = matches!(host, ServerName::DnsName(_)) && leaf.lacks_dns_name();
            return match counts && name.is_some_and(|name| names_host(name, text)) {
                true => Ok(()),
                false => Err(CertificateError::NotValidForName.into()),
            };
        }
        match &refusal {
            // The common name counts only in a root without alternative names.
            Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            }) if presented.is_empty()
                && is_root(certificate, &self.roots)
                && name.is_some_and(|name| name.eq_ignore_ascii_case(text)) =>
            {
                Ok(())
            }
            _ => Err(refusal),
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_issuer(certificate, intermediates, now)?;
        if self.checks_name {
            self.verify_name(certificate, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.is_truststore {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        // rustls cannot parse version 1, and for TLS 1.2 has no function that takes only the key.
        let mut schemes = self.algorithms.mapping.iter();
        let algorithms = schemes.find(|it| it.0 == signed.scheme).map(|it| it.1);
        let algorithms = algorithms.unwrap_or_default();
        match parse(certificate)?.has_signed(algorithms, message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.is_truststore {
            return crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms);
        }
        let key = parse(certificate)?.public_key().into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies client certificates against `roots`, and admits clients without one. None if there is no root, or one
/// is not valid.
pub fn client_verifier(
    roots: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Option<Arc<dyn ClientCertVerifier>> {
    let mut store = RootCertStore::empty();
    for root in &roots {
        store.add(root.clone()).ok()?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(store.into(), provider);
    let usual = builder.build().ok()?;
    Some(Arc::new(ClientVerifier { roots, usual }))
}

#[derive(Debug)]
struct ClientVerifier {
    roots: Vec<CertificateDer<'static>>,
    usual: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self
            .usual
            .verify_client_cert(certificate, intermediates, now);
        allow_self_signed(verified.map(drop), certificate, &self.roots, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    /// In 2033.
    const VALID: u64 = 2_000_000_000;

    /// As `openssl req -x509` makes it, for the years 2030 to 2039.
    fn params(alternative_names: &[&str]) -> CertificateParams {
        let names: Vec<String> = alternative_names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, "own.test");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2030, 1, 1);
        params.not_after = rcgen::date_time_ymd(2040, 1, 1);
        params
    }

    fn self_signed(alternative_names: &[&str]) -> CertificateDer<'static> {
        let key = KeyPair::generate().unwrap();
        params(alternative_names).self_signed(&key).unwrap().into()
    }

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    fn accepts(
        root: &CertificateDer<'static>,
        shown: &CertificateDer<'_>,
        host: &str,
        now: u64,
    ) -> bool {
        let verifier = ServerVerifier::new(vec![root.clone()]);
        let host = ServerName::try_from(host).unwrap();
        verifier
            .verify_server_cert(shown, &[], &host, &[], at(now))
            .is_ok()
    }

    #[test]
    fn a_self_signed_server_is_trusted_only_as_itself_for_its_names_and_in_its_time() {
        let (own, bare) = (self_signed(&["127.0.0.1"]), self_signed(&[]));
        assert!(accepts(&own, &own, "127.0.0.1", VALID));
        assert!(!accepts(&own, &own, "127.0.0.2", VALID));
        assert!(!accepts(&own, &own, "own.test", VALID));
        assert!(!accepts(&own, &own, "127.0.0.1", VALID / 2));
        assert!(!accepts(&own, &own, "127.0.0.1", VALID * 2));
        assert!(!accepts(
            &own,
            &self_signed(&["127.0.0.1"]),
            "127.0.0.1",
            VALID
        ));
        assert!(accepts(&bare, &bare, "own.test", VALID));
        assert!(!accepts(&bare, &bare, "other.test", VALID));
    }

    #[test]
    fn a_certificate_from_a_ca_still_needs_an_alternative_name() {
        let (mut ca, key) = (params(&[]), KeyPair::generate().unwrap());
        ca.distinguished_name.push(DnType::CommonName, "ca");
        let root = ca.self_signed(&key).unwrap().into();
        let issuer = Issuer::new(ca, key);
        for (names, expected) in [(&["own.test"][..], true), (&[], false)] {
            let mut leaf = params(names);
            leaf.is_ca = IsCa::ExplicitNoCa;
            let leaf = leaf
                .signed_by(&KeyPair::generate().unwrap(), &issuer)
                .unwrap();
            assert_eq!(accepts(&root, leaf.der(), "own.test", VALID), expected);
        }
    }

    #[test]
    fn a_certificate_with_the_subject_of_its_ca_is_trusted_only_with_that_cas_signature() {
        let generate = || KeyPair::generate().unwrap();
        let (ca, key) = (params(&[]), generate());
        let verifier = ServerVerifier::for_truststore(vec![ca.self_signed(&key).unwrap().into()]);
        let (issuer, forger) = (Issuer::new(ca.clone(), key), Issuer::new(ca, generate()));
        let verify = |issuer: &Issuer<'_, KeyPair>, is_ca: IsCa, now: u64| {
            let mut leaf = params(&["own.test"]);
            leaf.is_ca = is_ca;
            let leaf = leaf.signed_by(&generate(), issuer).unwrap();
            verifier.verify_issuer(leaf.der(), &[], at(now))
        };
        assert_eq!(verify(&issuer, IsCa::NoCa, VALID), Ok(()));
        assert!(verify(&issuer, IsCa::NoCa, VALID * 2).is_err());
        assert_eq!(
            verify(&forger, IsCa::NoCa, VALID),
            Err(CertificateError::UnknownIssuer.into())
        );
        let marked = verify(&issuer, IsCa::Ca(BasicConstraints::Unconstrained), VALID);
        let Err(Error::InvalidCertificate(CertificateError::Other(cause))) = marked else {
            panic!("{marked:?}");
        };
        assert!(matches!(cause.0.downcast_ref(), Some(Unverifiable::Ca)));
    }

    #[test]
    fn a_self_signed_client_is_trusted_only_as_itself_and_in_its_time() {
        let own = self_signed(&[]);
        let verifier = client_verifier(vec![own.clone()], crate::provider()).unwrap();
        let verify = |shown, now| verifier.verify_client_cert(shown, &[], at(now)).map(drop);
        let other = self_signed(&[]);
        assert_eq!(verify(&own, VALID), Ok(()));
        assert!(verify(&own, VALID * 2).is_err());
        assert_eq!(
            verify(&other, VALID),
            Err(CertificateError::UnknownIssuer.into())
        );
    }
}
