//! Java's own keystore format, and JCEKS, which differs in the cipher of its keys.

use bytes::Buf;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};

use super::{Key, Store, StoreError, need};

const JCEKS: u32 = 0xcece_cece;
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, StoreError> {
    let (body, checksum) = need(bytes.split_last_chunk::<SHA1_OUTPUT_LEN>())?;
    let store = need(entries(body))?;
    let expected = |password| sha1(&[&utf16(password), b"Mighty Aphrodite", body]);
    match password.is_none_or(|password| expected(password) == checksum) {
        true => Ok(store),
        false => Err(StoreError::Password),
    }
}

fn entries(mut rest: &[u8]) -> Option<Store> {
    let mut store = Store::default();
    let rest = &mut rest;
    let (magic, version) = (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
    for _ in 0..rest.try_get_u32().ok()? {
        let kind = rest.try_get_u32().ok()?;
        let (_alias, _created) = (field(rest, 2)?, rest.try_get_u64().ok()?);
        let certificates = match kind {
            PRIVATE_KEY => {
                let key = Key::Jks(field(rest, 4)?);
                store
                    .keys
                    .push(if magic == JCEKS { Key::Jceks } else { key });
                rest.try_get_u32().ok()?
            }
            TRUSTED_CERTIFICATE => 1,
            _ => return None,
        };
        for _ in 0..certificates {
            if 1 < version {
                let _format = field(rest, 2)?;
            }
            store.certificates.push(field(rest, 4)?.into());
        }
    }
    Some(store)
}

/// Takes the bytes that follow a length of `width` bytes.
fn field(rest: &mut &[u8], width: usize) -> Option<Vec<u8>> {
    let length = rest.try_get_uint(width).ok()?;
    rest.split_off(..length as usize).map(<[u8]>::to_vec)
}

/// Decrypts a key: a salt, the key under a stream of chained hashes, and a checksum.
pub(super) fn decrypt(data: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let (salt, rest) = need(data.split_first_chunk::<SHA1_OUTPUT_LEN>())?;
    let (encrypted, checksum) = need(rest.split_last_chunk::<SHA1_OUTPUT_LEN>())?;
    let (password, mut stream, mut key) = (utf16(password), salt.to_vec(), Vec::new());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        stream = sha1(&[&password, &stream]);
        key.extend(block.iter().zip(&stream).map(|(a, b)| a ^ b));
    }
    match sha1(&[&password, &key]) == checksum {
        true => Ok(key),
        false => Err(StoreError::Password),
    }
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    sum.as_ref().to_vec()
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
