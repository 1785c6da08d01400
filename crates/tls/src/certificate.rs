//! The fields of an X.509 certificate that rustls does not show.

use jiff::civil::{DateTime, date};
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, Tag};

use pilgrimage_core::types::Timestamp;

/// The names and the period of validity of a certificate. Nothing here is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fields {
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// When the certificate becomes valid.
    pub not_before: Timestamp,
    /// When it expires.
    pub not_after: Timestamp,
}

impl Fields {
    /// Reads a certificate in DER.
    pub fn parse(certificate: &[u8]) -> Option<Self> {
        let signed = elements(elements(certificate)?.first()?)?;
        let first = yasna::parse_der(signed.first()?, |reader| reader.read_tagged_der());
        // RFC 5280, 4.1: an optional version, serial number, algorithm, issuer, validity, subject.
        let has_version = first.ok()?.tag() == Tag::context(0);
        let [issuer, validity, subject, ..] = signed.get(2 + usize::from(has_version)..)? else {
            return None;
        };
        let validity = elements(validity)?;
        Some(Self {
            issuer: issuer.clone(),
            subject: subject.clone(),
            not_before: time(validity.first()?)?,
            not_after: time(validity.get(1)?)?,
        })
    }

    /// The subject's common name. None if there are several: which one is the user?
    pub fn common_name(&self) -> Option<String> {
        let mut names = yasna::parse_der(&self.subject, common_names).ok()?;
        names.pop().filter(|_| names.is_empty())?
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }
}

fn elements(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    let read = |reader: BERReader<'_, '_>| reader.collect_sequence_of(|element| element.read_der());
    yasna::parse_der(sequence, read).ok()
}

/// A UTCTime or a GeneralizedTime, in the forms of RFC 5280, 4.1.2.5.
fn time(der: &[u8]) -> Option<Timestamp> {
    let value = yasna::parse_der(der, |reader| reader.read_tagged_der()).ok()?;
    let text = str::from_utf8(value.value()).ok()?;
    let century = match value.tag() == TAG_UTCTIME {
        true if text < "50" => "20",
        true => "19",
        false => "",
    };
    // Not a `jiff::Timestamp`: that ends a day before 9999-12-31, which stands for "never".
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    let since_epoch = time.duration_since(date(1970, 1, 1).at(0, 0, 0, 0));
    Some(Timestamp(since_epoch.as_secs() * 1000))
}

/// The common names in a distinguished name; none for one in an obsolete string type.
fn common_names(name: BERReader<'_, '_>) -> ASN1Result<Vec<Option<String>>> {
    const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
    let mut names = Vec::new();
    name.read_sequence_of(|part| {
        part.read_set_of(|attribute| {
            attribute.read_sequence(|fields| {
                let kind = fields.next().read_oid()?;
                let value = fields.next().read_tagged_der()?;
                if kind.components()[..] == COMMON_NAME {
                    names.push(value.as_str().map(str::to_owned));
                }
                Ok(())
            })
        })
    })?;
    Ok(names)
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
            Fields::parse(params.signed_by(&key, &issuer).unwrap().der())?.common_name()
        };
        let company = (DnType::OrganizationName, DnValue::from("CN=admin"));
        let ada = (DnType::CommonName, DnValue::from("ada"));
        let printable = DnValue::PrintableString("bob".try_into().unwrap());
        let second = (DnType::CustomDnType(vec![2, 5, 4, 3]), "admin".into());
        assert_eq!(name(&[company.clone(), ada.clone()]).unwrap(), "ada");
        assert_eq!(name(&[(DnType::CommonName, printable)]).unwrap(), "bob");
        assert_eq!(name(&[company]), None);
        assert_eq!(name(&[ada, second]), None);
        assert_eq!(Fields::parse(b"\x30\x00"), None);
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
            let fields = Fields::parse(certificate.der()).unwrap();
            assert_eq!(
                (fields.not_before, fields.not_after),
                (Timestamp(86_400_000), Timestamp(seconds * 1000))
            );
        }
    }
}
