//! Reads keystores and truststores: JKS, PKCS12 and PEM. Nothing here does I/O.
//!
//! The libraries for these formats would turn on features of the ciphers that encrypt records.

mod identity;
mod jks;
mod pbe;
mod pkcs12;

use base64::prelude::{BASE64_STANDARD, Engine};
use pilgrimage_core::text_file;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::der::{Der, SEQUENCE};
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

/// A private key as it is stored. It is decrypted on demand, because a truststore may hold one with another password.
pub(crate) enum Key {
    Plain(Vec<u8>),
    /// An `EncryptedPrivateKeyInfo` of PKCS #8.
    Encrypted(Vec<u8>),
}

impl Key {
    pub(crate) fn decrypt(&self, password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
        let plain = match self {
            Self::Plain(bytes) => bytes.clone(),
            Self::Encrypted(bytes) => {
                let [scheme, data] = need(Der::parse(bytes).and_then(Der::children))?[..] else {
                    return Err(StoreError::Format);
                };
                pbe::decrypt(scheme, data.contents, password)?
            }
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
    /// Recognises the format by the contents. As in Java, the integrity is checked only if there is a password.
    pub(crate) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Self, StoreError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, password),
            [SEQUENCE, 0x80..=0x84, ..] => pkcs12::parse(bytes, password),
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
                "CERTIFICATE" => store.certificates.push(bytes.into()),
                "ENCRYPTED PRIVATE KEY" => store.keys.push(Key::Encrypted(bytes)),
                _ if label.ends_with("PRIVATE KEY") => store.keys.push(Key::Plain(bytes)),
                _ => {}
            }
        }
        Some(store)
    }
}
