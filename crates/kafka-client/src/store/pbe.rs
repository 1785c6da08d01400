//! Password-based encryption: PBES2 (RFC 8018), and the older schemes of PKCS12 that Java 8 and OpenSSL 1 write.

use aes::cipher::{Block, BlockCipherDecrypt, KeyInit};
use ring::{digest, hmac, pbkdf2};

use super::{StoreError, jks, need};
use crate::der::{Der, SEQUENCE};

const JKS: &str = "1.3.6.1.4.1.42.2.17.1.1";
const PBES2: &str = "1.2.840.113549.1.5.13";
const PBKDF2: &str = "1.2.840.113549.1.5.12";
const SHA1_3DES: &str = "1.2.840.113549.1.12.1.3";
const SHA1_RC2_40: &str = "1.2.840.113549.1.12.1.6";

/// Java's bound.
const MAX_ITERATIONS: u32 = 5_000_000;

const FOR_KEY: u8 = 1;
const FOR_IV: u8 = 2;
pub(super) const FOR_MAC: u8 = 3;

/// Decrypts a DER sequence. `scheme` is an `AlgorithmIdentifier`.
pub(super) fn decrypt(scheme: Der<'_>, data: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let mut plain = match need(scheme.at(&[0]).and_then(Der::oid))?.as_str() {
        JKS => return jks::decrypt(data, password),
        PBES2 => need(pbes2(scheme, data, password))?,
        kind => need(legacy(kind, scheme, data, password))?,
    };
    let padding = usize::from(*need(plain.last())?);
    plain.truncate(plain.len().saturating_sub(padding));
    // A wrong password gives noise.
    match Der::parse(&plain).is_some_and(|it| it.tag == SEQUENCE && it.whole == plain) {
        true => Ok(plain),
        false => Err(StoreError::Password),
    }
}

fn pbes2(scheme: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    let (derivation, cipher) = (scheme.at(&[1, 0])?, scheme.at(&[1, 1])?);
    if derivation.at(&[0])?.oid()? != PBKDF2 {
        return None;
    }
    let [salt, count, ref optional @ ..] = derivation.at(&[1])?.children()?[..] else {
        return None;
    };
    let algorithm = match optional.iter().find(|it| it.tag == SEQUENCE) {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(function) => match function.at(&[0])?.oid()?.as_str() {
            "1.2.840.113549.2.7" => pbkdf2::PBKDF2_HMAC_SHA1,
            "1.2.840.113549.2.9" => pbkdf2::PBKDF2_HMAC_SHA256,
            "1.2.840.113549.2.10" => pbkdf2::PBKDF2_HMAC_SHA384,
            "1.2.840.113549.2.11" => pbkdf2::PBKDF2_HMAC_SHA512,
            _ => return None,
        },
    };
    // A shorter key is a prefix of a longer one.
    let mut key = [0; 32];
    let count = iterations(count)?.try_into().ok()?;
    pbkdf2::derive(
        algorithm,
        count,
        salt.contents,
        password.as_bytes(),
        &mut key,
    );
    let iv = cipher.at(&[1])?.contents;
    match cipher.at(&[0])?.oid()?.as_str() {
        "2.16.840.1.101.3.4.1.2" => cbc::<aes::Aes128>(&key[..16], iv, data),
        "2.16.840.1.101.3.4.1.22" => cbc::<aes::Aes192>(&key[..24], iv, data),
        "2.16.840.1.101.3.4.1.42" => cbc::<aes::Aes256>(&key, iv, data),
        "1.2.840.113549.3.7" => cbc::<des::TdesEde3>(&key[..24], iv, data),
        _ => None,
    }
}

fn legacy(kind: &str, scheme: Der<'_>, data: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, count) = (
        scheme.at(&[1, 0])?.contents,
        iterations(scheme.at(&[1, 1])?)?,
    );
    let sha1 = &digest::SHA1_FOR_LEGACY_USE_ONLY;
    let derive = |purpose, length| derive(sha1, password, salt, count, purpose, length);
    match kind {
        SHA1_3DES => cbc::<des::TdesEde3>(&derive(FOR_KEY, 24), &derive(FOR_IV, 8), data),
        SHA1_RC2_40 => cbc::<rc2::Rc2>(&derive(FOR_KEY, 5), &derive(FOR_IV, 8), data),
        _ => None,
    }
}

/// Decrypts in CBC mode, and leaves the padding.
fn cbc<C: KeyInit + BlockCipherDecrypt>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let cipher = C::new_from_slice(key).ok()?;
    let (mut previous, mut plain) = (iv, Vec::new());
    for encrypted in data.chunks(C::block_size()) {
        let mut block = Block::<C>::try_from(encrypted).ok()?;
        cipher.decrypt_block(&mut block);
        plain.extend(block.iter().zip(previous).map(|(a, b)| a ^ b));
        previous = encrypted;
    }
    Some(plain)
}

/// The key derivation of RFC 7292, B.2.
pub(super) fn derive(
    algorithm: &'static digest::Algorithm,
    password: &str,
    salt: &[u8],
    iterations: u32,
    purpose: u8,
    length: usize,
) -> Vec<u8> {
    let size = algorithm.block_len();
    let fill = |bytes: &[u8]| -> Vec<u8> {
        let length = bytes.len().next_multiple_of(size);
        bytes.iter().copied().cycle().take(length).collect()
    };
    let mut input = [fill(salt), fill(&utf16(&format!("{password}\0")))].concat();
    let mut key = Vec::new();
    while key.len() < length {
        let first = hash(algorithm, &[&vec![purpose; size], &input]);
        let last = (1..iterations).fold(first, |it, _| hash(algorithm, &[&it]));
        for block in input.chunks_mut(size) {
            let mut carry = 1;
            for (byte, added) in block.iter_mut().zip(fill(&last)).rev() {
                let sum = u16::from(*byte) + u16::from(added) + carry;
                (*byte, carry) = (sum as u8, sum >> 8);
            }
        }
        key.extend(last);
    }
    key.truncate(length);
    key
}

pub(super) fn iterations(count: Der<'_>) -> Option<u32> {
    count.number().filter(|it| *it <= MAX_ITERATIONS)
}

/// The HMAC over the hash function with this identifier.
pub(super) fn hmac_of(function: Der<'_>) -> Option<hmac::Algorithm> {
    match function.oid()?.as_str() {
        "1.3.14.3.2.26" => Some(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
        "2.16.840.1.101.3.4.2.1" => Some(hmac::HMAC_SHA256),
        "2.16.840.1.101.3.4.2.2" => Some(hmac::HMAC_SHA384),
        "2.16.840.1.101.3.4.2.3" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

pub(super) fn hash(algorithm: &'static digest::Algorithm, parts: &[&[u8]]) -> Vec<u8> {
    digest::digest(algorithm, &parts.concat()).as_ref().to_vec()
}

pub(super) fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
