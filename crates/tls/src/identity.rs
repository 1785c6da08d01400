//! A private key with its certificate chain, from certificates in any order.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use crate::Certificate;

/// `key` with its own certificate first, then that certificate's issuers in order, then any others.
///
/// # Errors
/// [`Error::InconsistentKeys`] if no certificate is the key's, [`Error::InvalidCertificate`] if none is valid, and
/// another error for an unsupported key.
pub fn certified_key(
    mut certificates: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let key = crate::provider().key_provider.load_private_key(key)?;
    let check = |one: &CertificateDer<'static>| {
        match CertifiedKey::new(vec![one.clone()], key.clone()).keys_match() {
            // Not every provider can tell.
            Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(()),
            checked => checked,
        }
    };
    // A renewed certificate may have been appended to the old one.
    let own = certificates.iter().rev().filter(|one| check(one).is_ok());
    let Some(leaf) = own.max_by_key(|one| Certificate::parse(one).map(|it| it.not_after())) else {
        let refused = certificates.first().and_then(|first| check(first).err());
        return Err(refused.unwrap_or(Error::NoCertificatesPresented));
    };
    let mut chain = vec![leaf.clone()];
    certificates.retain(|one| check(one).is_err());
    while !certificates.is_empty() {
        let last = chain.last().and_then(|last| Certificate::parse(last));
        let is_issuer = |one: &CertificateDer<'_>| {
            let both = last.as_ref().zip(Certificate::parse(one));
            both.is_some_and(|(last, one)| last.names_issuer(&one))
        };
        let next = certificates.remove(certificates.iter().position(is_issuer).unwrap_or(0));
        certificates.retain(|one| *one != next);
        chain.push(next);
    }
    Ok(CertifiedKey::new(chain, key))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};

    use super::*;

    fn named(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    #[test]
    fn a_chain_is_put_in_order_and_begins_with_the_newest_certificate_of_the_key() {
        let generate = || KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(named("root"), generate()).unwrap();
        let middle = CertifiedIssuer::signed_by(named("middle"), generate(), &root).unwrap();
        let (key, mut params) = (generate(), named("leaf"));
        let leaf = params.signed_by(&key, &middle).unwrap();
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        let old = params.signed_by(&key, &middle).unwrap();
        let all = [leaf.der(), middle.der(), root.der(), old.der()];
        let chain = |order: &[usize]| {
            let certificates = order.iter().map(|at| all[*at].clone()).collect();
            let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
            certified_key(certificates, key).map(|certified| certified.cert)
        };
        let expected: Vec<_> = all[..3].iter().copied().cloned().collect();
        for order in [
            &[0, 1, 2][..],
            &[2, 1, 0],
            &[0, 2, 1, 0, 1],
            &[3, 1, 2, 0, 3],
        ] {
            assert_eq!(chain(order).as_ref(), Ok(&expected), "{order:?}");
        }
        assert_eq!(chain(&[1, 2]), Err(InconsistentKeys::KeyMismatch.into()));
    }
}
