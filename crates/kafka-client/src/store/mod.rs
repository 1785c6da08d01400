//! Reads keystores and truststores: JKS, PKCS12 and PEM. Nothing here does I/O.

mod choice;
mod identity;
mod jks;
mod pkcs12;

use base64::prelude::{BASE64_STANDARD, Engine};
use pilgrimage_core::text_file;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub(crate) use choice::Identities;
pub(crate) use identity::certify;

/// Why a store cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreError {
    /// The password is wrong or missing.
    Password,
    /// The store is corrupt, or its format or its encryption is not supported.
    Format,
}

/// Turns a missing part into an error.
fn need<T>(part: Option<T>) -> Result<T, StoreError> {
    part.ok_or(StoreError::Format)
}

/// The elements of a DER sequence.
fn elements(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |it| {
        it.collect_sequence_of(|element| element.read_der())
    })
    .ok()
}

/// The contents of the octet string at this index of a DER sequence.
fn octets(sequence: &[u8], index: usize) -> Option<Vec<u8>> {
    yasna::parse_der(elements(sequence)?.get(index)?, |it| it.read_bytes()).ok()
}

/// A private key as it is stored. It is decrypted on demand, because it may have a password of its own.
pub(crate) enum Key {
    Plain(Vec<u8>),
    /// An `EncryptedPrivateKeyInfo` of PKCS #8.
    Encrypted(Vec<u8>),
    /// The same, with the cipher of JKS.
    Jks(Vec<u8>),
    /// A key of JCEKS, whose cipher is not supported.
    Jceks,
}

impl Key {
    pub(crate) fn decrypt(&self, password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
        let plain = match self {
            Self::Plain(bytes) => bytes.clone(),
            Self::Encrypted(bytes) => pkcs12::decrypt(bytes, password)?,
            Self::Jks(bytes) => jks::decrypt(&need(octets(bytes, 1))?, password)?,
            Self::Jceks => return Err(StoreError::Format),
        };
        need(PrivateKeyDer::try_from(plain).ok())
    }
}

#[derive(Default)]
pub(crate) struct Store {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) keys: Vec<Key>,
}

impl Store {
    /// Recognises the format by the contents. As in Java, the integrity of JKS is checked only if there is a password.
    pub(crate) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Self, StoreError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
                jks::parse(bytes, password)
            }
            // A long DER sequence.
            [0x30, 0x80..=0x84, ..] => pkcs12::parse(bytes, password.unwrap_or_default()),
            _ => need(Self::parse_pem(&text_file::normalize_pem(bytes))),
        }
    }

    /// Line breaks are optional, because a properties file joins continued lines.
    fn parse_pem(text: &str) -> Option<Self> {
        let mut store = Self::default();
        let (_, blocks) = text.split_once("-----BEGIN ")?;
        for block in blocks.split("-----BEGIN ") {
            let (label, rest) = block.split_once("-----")?;
            let (body, _) = rest.split_once("-----END ")?;
            let body: String = body.split_whitespace().collect();
            let bytes = BASE64_STANDARD.decode(body).ok()?;
            match label {
                "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                    store.certificates.push(bytes.into())
                }
                "ENCRYPTED PRIVATE KEY" => store.keys.push(Key::Encrypted(bytes)),
                _ if label.ends_with("PRIVATE KEY") => store.keys.push(Key::Plain(bytes)),
                _ => {}
            }
        }
        Some(store)
    }
}
