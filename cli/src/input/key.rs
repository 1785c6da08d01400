//! A record's key as an argument.

use std::ffi::OsStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::failure::Failure;

/// The bytes of a key that is given as it is, or in base64.
pub(crate) fn key_bytes(given: &OsStr, is_base64: bool) -> Result<Vec<u8>, Failure> {
    let given = given.as_encoded_bytes();
    let key = match is_base64 {
        true => STANDARD.decode(given.trim_ascii()),
        false => Ok(given.to_vec()),
    };
    key.map_err(|error| Failure::usage(format!("KEY is not base64: {error}")))
}
