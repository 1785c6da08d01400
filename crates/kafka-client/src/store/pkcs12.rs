//! The PKCS12 format (RFC 7292), as keytool and OpenSSL write it.

use ring::hmac;

use super::{Key, Store, StoreError, need, pbe};
use crate::der::{Der, OCTET_STRING};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";

pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, StoreError> {
    let file = need(Der::parse(bytes))?;
    let body = need(file.at(&[1, 1, 0]).filter(|it| it.tag == OCTET_STRING))?;
    let mac = file.at(&[2]).zip(password);
    if mac.and_then(|(mac, password)| is_authentic(mac, body.contents, password)) == Some(false) {
        return Err(StoreError::Password);
    }
    let mut store = Store::default();
    for part in need(body.at(&[0]).and_then(Der::children))? {
        let (kind, content) = need(typed(part))?;
        let bags = match kind.as_str() {
            DATA => content.contents.to_vec(),
            ENCRYPTED_DATA => {
                let (scheme, data) = need(content.at(&[1, 1]).zip(content.at(&[1, 2])))?;
                pbe::decrypt(scheme, data.contents, password.unwrap_or_default())?
            }
            _ => return Err(StoreError::Format),
        };
        need(add_bags(&mut store, &bags))?;
    }
    Ok(store)
}

/// An object identifier, and the value whose type it names.
fn typed(element: Der<'_>) -> Option<(String, Der<'_>)> {
    Some((element.at(&[0])?.oid()?, element.at(&[1, 0])?))
}

fn add_bags(store: &mut Store, bags: &[u8]) -> Option<()> {
    for bag in Der::parse(bags)?.children()? {
        let (kind, value) = typed(bag)?;
        match kind.as_str() {
            KEY_BAG => store.keys.push(Key::Plain(value.whole.to_vec())),
            ENCRYPTED_KEY_BAG => store.keys.push(Key::Encrypted(value.whole.to_vec())),
            CERTIFICATE_BAG => store
                .certificates
                .push(typed(value)?.1.contents.to_vec().into()),
            _ => {}
        }
    }
    Some(())
}

/// `None` for an unknown kind of MAC. A wrong password then shows when something is decrypted.
fn is_authentic(mac: Der<'_>, body: &[u8], password: &str) -> Option<bool> {
    let algorithm = pbe::hmac_of(mac.at(&[0, 0, 0])?)?;
    let iterations = mac.at(&[2]).map_or(Some(1), pbe::iterations)?;
    let (digest, salt) = (algorithm.digest_algorithm(), mac.at(&[1])?.contents);
    let key = pbe::derive(
        digest,
        password,
        salt,
        iterations,
        pbe::FOR_MAC,
        digest.output_len(),
    );
    let key = hmac::Key::new(algorithm, &key);
    Some(hmac::verify(&key, body, mac.at(&[0, 1])?.contents).is_ok())
}
