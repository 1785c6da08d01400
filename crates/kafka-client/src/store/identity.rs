//! Pairs a private key with its certificate chain. Unlike rustls, this accepts X.509 version 1.

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::der::{Der, SEQUENCE};
use crate::verify::Parts;

/// The key with its own certificate and that certificate's issuers. An error continues a sentence about a setting.
pub(crate) fn certify(
    mut certificates: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<CertifiedKey, &'static str> {
    let complete = any_supported_type(key).ok();
    let own = certificates.iter().enumerate().find_map(|(at, it)| {
        let public_key = Parts::parse(it)?.public_key;
        let key = complete
            .clone()
            .or_else(|| any_supported_type(&with_public_half(key, public_key)?).ok())?;
        (*key.public_key()? == *public_key.whole).then_some((at, key))
    });
    let (at, key) = own.ok_or(match complete.is_some() || certificates.is_empty() {
        true => "has a key without its certificate; add it, or set ssl.keystore.certificate.chain or ssl.certificate.location",
        false => "has no supported key with its certificate; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
    })?;
    let mut chain = vec![certificates.remove(at)];
    // A keystore also holds unrelated certificates, and Java refuses a chain with those.
    while let Some(next) = (chain.last()).and_then(|last| {
        certificates
            .iter()
            .position(|it| Parts::is_issuer(it, last))
    }) {
        chain.push(certificates.remove(next));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Java stores an EC key without its public half. ring requires that half, and checks that it belongs to the key.
fn with_public_half(
    key: &PrivateKeyDer<'_>,
    public_key: Der<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let wrap = |tag, contents: &[u8]| match u8::try_from(contents.len()).ok()? {
        length @ 0..=0x7f => Some([&[tag, length], contents].concat()),
        length => Some([&[tag, 0x81, length], contents].concat()),
    };
    // RFC 5915: the version, the private key, and the public key under the tag 1.
    let private = Der::parse(key.secret_der())?.at(&[2, 0])?;
    let public = wrap(0xa1, public_key.at(&[1])?.whole)?;
    let fields = [private.at(&[0])?.whole, private.at(&[1])?.whole, &public].concat();
    Some(PrivateKeyDer::Sec1(wrap(SEQUENCE, &fields)?.into()))
}
