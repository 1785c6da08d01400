//! What rustls does not show of an X.509 certificate.

use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Name, X509Version};

use pilgrimage_core::types::Timestamp;

/// A certificate of any version. Parsing verifies nothing.
#[derive(Debug)]
pub struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    /// Reads a certificate in DER.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, certificate) = X509Certificate::from_der(der).ok()?;
        rest.is_empty().then_some(Self(certificate))
    }

    /// The `SubjectPublicKeyInfo`, in DER.
    pub fn public_key(&self) -> &'a [u8] {
        self.0.subject_pki.raw
    }

    /// Whether this certificate names the subject of `issuer` as its issuer.
    pub fn names_issuer(&self, issuer: &Certificate<'_>) -> bool {
        self.0.issuer.as_raw() == issuer.0.subject.as_raw()
    }

    /// Whether it names itself as its issuer, as a root does.
    pub fn is_self_issued(&self) -> bool {
        self.names_issuer(self)
    }

    /// Whether the key of `issuer` has signed this certificate. False for an algorithm that is not supported.
    pub fn is_signed_by(&self, issuer: &Certificate<'_>) -> bool {
        let algorithms = crate::provider().signature_verification_algorithms.all;
        let (signed, signature) = (self.0.tbs_certificate.as_ref(), &self.0.signature_value);
        self.names_issuer(issuer) && issuer.has_signed(algorithms, signed, &signature.data)
    }

    /// Whether this name, in DER, is its subject or its issuer, whatever the case and the type of its strings.
    pub fn mentions(&self, name: &[u8]) -> bool {
        X509Name::from_der(name).is_ok_and(|(_, name)| {
            let own = [&self.0.subject, &self.0.issuer].map(ToString::to_string);
            (own.iter()).any(|it| it.eq_ignore_ascii_case(&name.to_string()))
        })
    }

    /// The subject's common name. None if there are several: which one is the user?
    pub(crate) fn common_name(&self) -> Option<&'a str> {
        let mut names = self.0.subject.iter_common_name();
        let only = names.next().filter(|_| names.next().is_none());
        only?.as_str().ok()
    }

    pub(crate) fn not_before(&self) -> Timestamp {
        Timestamp(self.0.validity.not_before.timestamp() * 1000)
    }

    pub(crate) fn not_after(&self) -> Timestamp {
        Timestamp(self.0.validity.not_after.timestamp() * 1000)
    }

    /// Checks the period of validity.
    ///
    /// # Errors
    /// `now` is before or after it.
    pub fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = Timestamp(now.as_secs() as i64 * 1000);
        if now < self.not_before() {
            Err(CertificateError::NotValidYet)
        } else if self.not_after() < now {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }

    pub(crate) fn is_version_1(&self) -> bool {
        self.0.version == X509Version::V1
    }

    pub(crate) fn is_ca(&self) -> bool {
        self.0.is_ca()
    }

    /// Whether it has no DNS name among its alternative names. False if those cannot be read.
    pub(crate) fn lacks_dns_name(&self) -> bool {
        let is_dns = |name: &GeneralName<'_>| {
            matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..))
        };
        let names = self.0.subject_alternative_name();
        names.is_ok_and(|names| names.is_none_or(|it| !it.value.general_names.iter().any(is_dns)))
    }

    /// Whether this certificate's key made the signature, with one of the algorithms.
    pub(crate) fn has_signed(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let key = self.public_key().into();
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else {
            return false;
        };
        (algorithms.iter()).any(|it| key.verify_signature(*it, message, signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyPair};

    use super::*;

    #[test]
    fn the_user_is_the_subjects_only_common_name() {
        let name = |attributes: &[(DnType, DnValue)]| {
            let mut params = CertificateParams::default();
            let issuer = Issuer::new(params.clone(), KeyPair::generate().unwrap());
            params.distinguished_name = DistinguishedName::new();
            for (kind, value) in attributes {
                params.distinguished_name.push(kind.clone(), value.clone());
            }
            let key = KeyPair::generate().unwrap();
            let signed = params.signed_by(&key, &issuer).unwrap();
            let name = Certificate::parse(signed.der())?.common_name();
            name.map(str::to_owned)
        };
        let company = (DnType::OrganizationName, DnValue::from("CN=admin"));
        let ada = (DnType::CommonName, DnValue::from("ada"));
        let printable = DnValue::PrintableString("bob".try_into().unwrap());
        let second = (DnType::CustomDnType(vec![2, 5, 4, 3]), "admin".into());
        assert_eq!(name(&[company.clone(), ada.clone()]).unwrap(), "ada");
        assert_eq!(name(&[(DnType::CommonName, printable)]).unwrap(), "bob");
        assert_eq!(name(&[company]), None);
        assert_eq!(name(&[ada, second]), None);
        assert!(Certificate::parse(b"\x30\x00").is_none());
    }

    #[test]
    fn both_forms_of_time_are_read() {
        for (year, seconds) in [
            (1999, 946_598_400),
            (2049, 2_524_521_600),
            (2050, 2_556_057_600),
            (9999, 253_402_214_400),
        ] {
            let mut params = CertificateParams::default();
            params.not_before = rcgen::date_time_ymd(1970, 1, 2);
            params.not_after = rcgen::date_time_ymd(year, 12, 31);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let parsed = Certificate::parse(certificate.der()).unwrap();
            assert_eq!(
                (parsed.not_before(), parsed.not_after()),
                (Timestamp(86_400_000), Timestamp(seconds * 1000))
            );
        }
    }
}
