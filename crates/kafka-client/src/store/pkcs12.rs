//! The PKCS12 format (RFC 7292), and the encrypted keys of PKCS #8.

use p12_keystore::error::Error;
use p12_keystore::{Pkcs12Archive, Pkcs12Limits};
use yasna::models::ObjectIdentifier;
use yasna::{Tag, construct_der, parse_der};

use super::{Key, Store, StoreError, elements, need};

const VERSION: u8 = 3;
const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
const ENCRYPTED_KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 2];

fn open(bytes: &[u8], password: &str) -> Result<Pkcs12Archive, Error> {
    // With scrypt, a small file could ask for a gigabyte of memory.
    let limits = Pkcs12Limits::default().allow_scrypt(false);
    Pkcs12Archive::from_pkcs12_with_limits(bytes, password, &limits)
}

/// Whether a password has passed the MAC, if there is one, and then failed to decrypt a part.
fn is_undecrypted(cause: &Error) -> bool {
    matches!(
        cause,
        Error::UnpadError | Error::Pkcs5Error(_) | Error::InvalidPrivateKey
    )
}

fn classify(cause: Error) -> StoreError {
    match is_undecrypted(&cause) || matches!(cause, Error::MacError(_)) {
        true => StoreError::Password,
        false => StoreError::Format,
    }
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let (archive, mut keys) = match open(bytes, password) {
        // Java lets a key have a password of its own, and the library takes only one.
        Err(cause) if is_undecrypted(&cause) => {
            let (rest, keys) = need(split_off_keys(bytes))?;
            (open(&rest, password), keys)
        }
        opened => (opened, Vec::new()),
    };
    let archive = archive.map_err(classify)?;
    keys.extend(
        archive
            .keys
            .iter()
            .map(|it| Key::Plain(it.key.as_der().to_vec())),
    );
    let certificates = archive
        .certs
        .iter()
        .map(|it| it.cert.as_der().to_vec().into());
    Ok(Store {
        certificates: certificates.collect(),
        keys,
    })
}

/// The store without its encrypted keys and its MAC, and those keys.
fn split_off_keys(store: &[u8]) -> Option<(Vec<u8>, Vec<Key>)> {
    let (mut parts, mut keys) = (Vec::new(), Vec::new());
    for part in list_in(elements(store)?.get(1)?)? {
        let Some(mut bags) = list_in(&part) else {
            parts.push(part);
            continue;
        };
        bags.retain(|bag| {
            let key = value_of(bag, ENCRYPTED_KEY_BAG);
            key.map(|it| keys.push(Key::Encrypted(it))).is_none()
        });
        parts.push(data(&bags));
    }
    Some((store_of(&parts), keys))
}

/// Decrypts an `EncryptedPrivateKeyInfo` as the only bag of a store. The crate `pkcs8` lacks the scheme PBE-SHA1-3DES,
/// which Java 8 needs.
pub(super) fn decrypt(key: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let store = store_of(&[data(&[typed(ENCRYPTED_KEY_BAG, key)])]);
    let keys = open(&store, password).map_err(classify)?.keys;
    Ok(need(keys.first())?.key.as_der().to_vec())
}

fn store_of(parts: &[Vec<u8>]) -> Vec<u8> {
    sequence(&[construct_der(|it| it.write_u8(VERSION)), data(parts)])
}

fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    construct_der(|list| {
        list.write_sequence(|list| elements.iter().for_each(|it| list.next().write_der(it)));
    })
}

/// A list as unencrypted content.
fn data(list: &[Vec<u8>]) -> Vec<u8> {
    typed(DATA, &construct_der(|it| it.write_bytes(&sequence(list))))
}

/// The reverse of [`data`].
fn list_in(content: &[u8]) -> Option<Vec<Vec<u8>>> {
    elements(&parse_der(&value_of(content, DATA)?, |it| it.read_bytes()).ok()?)
}

fn identifier(kind: &[u64]) -> Vec<u8> {
    construct_der(|it| it.write_oid(&ObjectIdentifier::from_slice(kind)))
}

/// An object identifier, and the value whose type it names.
fn typed(kind: &[u64], value: &[u8]) -> Vec<u8> {
    let value = construct_der(|it| it.write_tagged(Tag::context(0), |it| it.write_der(value)));
    sequence(&[identifier(kind), value])
}

/// The reverse of [`typed`]. None for another kind.
fn value_of(typed: &[u8], kind: &[u64]) -> Option<Vec<u8>> {
    let fields = elements(typed).filter(|it| it.first() == Some(&identifier(kind)))?;
    parse_der(fields.get(1)?, |it| {
        it.read_tagged(Tag::context(0), |it| it.read_der())
    })
    .ok()
}
