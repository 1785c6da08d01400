//! The PKCS12 format (RFC 7292), and the encrypted keys of PKCS #8.

use p12_keystore::error::Error;
use p12_keystore::{Pkcs12Archive, Pkcs12Limits};
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, Tag, construct_der};

use super::{Key, Store, StoreError, need};

const VERSION: u8 = 3;
const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
const ENCRYPTED_KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 2];

/// `undecrypted` is the error if a wrong password shows only in what was decrypted.
fn open(
    bytes: &[u8],
    password: &str,
    undecrypted: StoreError,
) -> Result<Pkcs12Archive, StoreError> {
    // With scrypt, a small file could ask for a gigabyte of memory.
    let limits = Pkcs12Limits::default().allow_scrypt(false);
    Pkcs12Archive::from_pkcs12_with_limits(bytes, password, &limits).map_err(|cause| match cause {
        Error::MacError(_) => StoreError::Password,
        Error::UnpadError | Error::Pkcs5Error(_) | Error::InvalidPrivateKey => undecrypted,
        _ => StoreError::Format,
    })
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let Pkcs12Archive { keys, certs, .. } = open(bytes, password, StoreError::SecondPassword)?;
    Ok(Store {
        certificates: Vec::from_iter(certs.iter().map(|it| it.cert.as_der().to_vec().into())),
        keys: Vec::from_iter(keys.iter().map(|it| Key::Plain(it.key.as_der().to_vec()))),
    })
}

/// Decrypts an `EncryptedPrivateKeyInfo` as the only bag of a store. The crate `pkcs8` lacks the scheme PBE-SHA1-3DES,
/// which Java 8 needs.
pub(super) fn decrypt(key: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let bags = list_of(|bag| typed(bag, ENCRYPTED_KEY_BAG, |it| it.write_der(key)));
    let parts = list_of(|part| typed(part, DATA, |it| it.write_bytes(&bags)));
    let store = construct_der(|store| {
        store.write_sequence(|fields| {
            fields.next().write_u8(VERSION);
            typed(fields.next(), DATA, |it| it.write_bytes(&parts));
        });
    });
    let keys = open(&store, password, StoreError::Password)?.keys;
    Ok(need(keys.first())?.key.as_der().to_vec())
}

fn list_of(only: impl FnOnce(DERWriter<'_>)) -> Vec<u8> {
    construct_der(|list| list.write_sequence(|elements| only(elements.next())))
}

/// Writes an object identifier, and the value whose type it names.
fn typed(writer: DERWriter<'_>, kind: &[u64], value: impl FnOnce(DERWriter<'_>)) {
    writer.write_sequence(|fields| {
        fields.next().write_oid(&ObjectIdentifier::from_slice(kind));
        fields.next().write_tagged(Tag::context(0), value);
    });
}
