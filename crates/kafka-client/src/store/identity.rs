//! Pairs a private key with its certificate chain. Unlike rustls, this accepts X.509 version 1.

use pilgrimage_tls::Certificate;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::{elements, octets};

/// Most certificates in a chain. Java accepts no more by default.
const MAX_CHAIN: usize = 10;

/// The key with each of its certificates and that one's issuers. An error continues a sentence about a setting.
pub(crate) fn certify(
    certificates: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'_>,
) -> Result<Vec<CertifiedKey>, &'static str> {
    let complete = any_supported_type(key).ok();
    let parsed = certificates
        .iter()
        .filter_map(|it| Some((it, Certificate::parse(it)?)));
    let parsed = Vec::from_iter(parsed);
    let own = Vec::from_iter(parsed.iter().filter_map(|leaf| {
        let public_key = leaf.1.public_key();
        let key = complete
            .clone()
            .or_else(|| any_supported_type(&with_public_half(key, public_key)?).ok())?;
        let is_own = *key.public_key()? == *public_key;
        is_own.then(|| CertifiedKey::new(chain(leaf, &parsed), key))
    }));
    match (
        own.is_empty(),
        complete.is_some() || certificates.is_empty(),
    ) {
        (false, _) => Ok(own),
        (true, true) => Err(
            "has a key without its certificate; add it, or set ssl.keystore.certificate.chain or ssl.certificate.location",
        ),
        (true, false) => Err(
            "has no supported key with its certificate; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        ),
    }
}

type Parsed<'a> = (&'a CertificateDer<'static>, Certificate<'a>);

/// A keystore also holds unrelated certificates, and Java refuses a chain with those.
fn chain<'a>(leaf: &'a Parsed<'a>, all: &'a [Parsed<'a>]) -> Vec<CertificateDer<'static>> {
    let (mut chain, mut last) = (vec![leaf.0.clone()], &leaf.1);
    while chain.len() < MAX_CHAIN && !last.is_signed_by(last) {
        let mut unused = all.iter().filter(|it| !chain.contains(it.0));
        // Several CAs may have one name. It alone decides where the signature cannot be checked, as with SHA-1.
        let signer = unused.clone().find(|it| last.is_signed_by(&it.1));
        let named = || unused.find(|it| !last.is_self_issued() && last.names_issuer(&it.1));
        let Some((der, issuer)) = signer.or_else(named) else {
            break;
        };
        chain.push((*der).clone());
        last = issuer;
    }
    chain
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
