//! Pairs a private key with its certificate chain. Unlike rustls, this accepts X.509 version 1.

use pilgrimage_tls::Certificate;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::{elements, octets};

/// The key with its own certificate and that certificate's issuers. An error continues a sentence about a setting.
pub(crate) fn certify(
    mut certificates: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<CertifiedKey, &'static str> {
    let complete = any_supported_type(key).ok();
    let own = certificates.iter().enumerate().find_map(|(at, it)| {
        let public_key = Certificate::parse(it)?.public_key();
        let key = complete
            .clone()
            .or_else(|| any_supported_type(&with_public_half(key, public_key)?).ok())?;
        (*key.public_key()? == *public_key).then_some((at, key))
    });
    let (at, key) = own.ok_or(match complete.is_some() || certificates.is_empty() {
        true => "has a key without its certificate; add it, or set ssl.keystore.certificate.chain or ssl.certificate.location",
        false => "has no supported key with its certificate; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
    })?;
    let mut chain = vec![certificates.remove(at)];
    // A keystore also holds unrelated certificates, and Java refuses a chain with those.
    while let Some(next) = (chain.last()).and_then(|last| {
        let last = Certificate::parse(last).filter(|it| !it.is_self_issued())?;
        (certificates.iter())
            .position(|it| Certificate::parse(it).is_some_and(|it| last.names_issuer(&it)))
    }) {
        chain.push(certificates.remove(next));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Java stores an EC key without its public half. ring requires that half, and checks that it belongs to the key.
fn with_public_half(key: &PrivateKeyDer<'_>, public_key: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let (private, public) = (
        elements(&octets(key.secret_der(), 2)?)?,
        elements(public_key)?,
    );
    let ([version, secret, ..], [_, point]) = (&private[..], &public[..]) else {
        return None;
    };
    // RFC 5915: the version, the private key, and the public key under the tag 1.
    let complete = yasna::construct_der(|key| {
        key.write_sequence(|fields| {
            fields.next().write_der(version);
            fields.next().write_der(secret);
            (fields.next()).write_tagged(yasna::Tag::context(1), |it| it.write_der(point));
        });
    });
    Some(PrivateKeyDer::Sec1(complete.into()))
}
