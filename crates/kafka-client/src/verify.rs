//! Verifies a broker's certificate as Java's client does.
//!
//! With a truststore, Java accepts three things that rustls refuses and that guides to Kafka produce: a certificate that
//! is itself in the truststore, one of X.509 version 1, and a host name that is only in the common name.

use pilgrimage_tls::Fields;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::der::{Der, SEQUENCE};

/// The parts of a certificate of any version.
pub(crate) struct Parts<'a> {
    is_version_1: bool,
    signed: Der<'a>,
    algorithm: Der<'a>,
    signature: &'a [u8],
    issuer: Der<'a>,
    subject: Der<'a>,
    pub(crate) public_key: Der<'a>,
    extensions: Vec<Der<'a>>,
}

impl<'a> Parts<'a> {
    pub(crate) fn parse(certificate: &'a [u8]) -> Option<Self> {
        let [signed, algorithm, signature] = Der::parse(certificate)?.children()?[..] else {
            return None;
        };
        let fields = signed.children()?;
        let is_version_1 = fields.first()?.tag != 0xa0;
        let [_, _, issuer, _, subject, public_key, ref rest @ ..] =
            fields[usize::from(!is_version_1)..]
        else {
            return None;
        };
        let extensions = match rest.iter().find(|field| field.tag == 0xa3) {
            Some(field) => field.at(&[0])?.children()?,
            None => Vec::new(),
        };
        let signature = signature.contents.strip_prefix(&[0])?;
        Some(Self {
            is_version_1,
            signed,
            algorithm,
            signature,
            issuer,
            subject,
            public_key,
            extensions,
        })
    }

    /// Whether `certificate` names the subject of `issuer` as its issuer, and is no root.
    pub(crate) fn is_issuer(issuer: &'a [u8], certificate: &'a [u8]) -> bool {
        let both = Self::parse(issuer).zip(Self::parse(certificate));
        both.is_some_and(|(issuer, it)| it.issuer == issuer.subject && it.issuer != it.subject)
    }

    fn has_dns_name(&self) -> Option<bool> {
        for extension in &self.extensions {
            if extension.at(&[0])?.oid()? == "2.5.29.17" {
                let names = extension.children()?.last()?.at(&[0])?;
                return Some(
                    names.tag != SEQUENCE || names.children()?.iter().any(|it| it.tag == 0x82),
                );
            }
        }
        Some(false)
    }

    /// Whether this certificate's key made the signature.
    fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let Some(&[kind, key]) = self.public_key.children().as_deref() else {
            return false;
        };
        let key = key.contents.strip_prefix(&[0]).unwrap_or_default();
        *algorithm.public_key_alg_id() == *kind.contents
            && algorithm.verify_signature(key, message, signature).is_ok()
    }
}

#[derive(Debug)]
pub(crate) struct Verifier {
    /// Empty if the system's roots are used.
    truststore: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(crate) fn new(
        roots: Vec<CertificateDer<'static>>,
        is_truststore: bool,
        checks_name: bool,
    ) -> Self {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        Self {
            truststore: if is_truststore { roots } else { Vec::new() },
            roots: store,
            checks_name,
            algorithms: crypto::ring::default_provider().signature_verification_algorithms,
        }
    }

    fn is_issued_by_truststore(&self, leaf: &Parts<'_>) -> bool {
        let roots = self.truststore.iter().filter_map(|it| Parts::parse(it));
        roots
            .filter(|root| root.subject == leaf.issuer)
            .any(|root| {
                self.algorithms.all.iter().any(|algorithm| {
                    *algorithm.signature_alg_id() == *leaf.algorithm.contents
                        && root.has_signed(*algorithm, leaf.signed.whole, leaf.signature)
                })
            })
    }
}

/// Whether a common name, whose first label may be `*`, names the host.
fn names_host(name: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.');
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let both = Parts::parse(certificate).zip(Fields::parse(certificate));
        let (parts, fields) = both.ok_or(CertificateError::BadEncoding)?;
        let parsed = ParsedCertificate::try_from(certificate);
        let is_listed = self.truststore.iter().any(|it| it[..] == certificate[..]);
        if is_listed || (parts.is_version_1 && self.is_issued_by_truststore(&parts)) {
            let now = now.as_secs() as i64 * 1000;
            if now < fields.not_before.0 {
                return Err(CertificateError::NotValidYet.into());
            } else if fields.not_after.0 < now {
                return Err(CertificateError::Expired.into());
            }
        } else if parts.is_version_1 || parts.issuer == parts.subject {
            return Err(CertificateError::UnknownIssuer.into());
        } else {
            let (parsed, all) = (parsed.as_ref().map_err(Error::clone)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                parsed,
                &self.roots,
                intermediates,
                now,
                all,
            )?;
        }
        let has_alternative_name = || parsed.is_ok_and(|it| verify_server_name(&it, host).is_ok());
        let has_common_name = || {
            !self.truststore.is_empty()
                && matches!(host, ServerName::DnsName(_))
                && parts.has_dns_name() == Some(false)
                && (fields.common_name()).is_some_and(|name| names_host(&name, &host.to_str()))
        };
        match !self.checks_name || has_alternative_name() || has_common_name() {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // rustls has no function for TLS 1.2 that takes the key without parsing the certificate.
        let parts = Parts::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let mapping = self.algorithms.mapping.iter();
        let mut algorithms = mapping
            .filter(|it| it.0 == signed.scheme)
            .flat_map(|it| it.1);
        match algorithms.any(|it| parts.has_signed(*it, message, signed.signature())) {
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
        let parts = Parts::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = parts.public_key.whole.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
