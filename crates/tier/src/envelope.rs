//! The format of every object but records and producer state: a version, a checksum, and JSON in zstd. Pure.

use std::io::Read;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::StoreError;

const MAGIC: &[u8; 4] = b"PLGT";
const VERSION: u8 = 1;
/// Bounds the memory that an object can ask for.
const MAX_JSON_BYTES: u64 = 1 << 30;

pub fn pack(value: &impl Serialize) -> Result<Bytes, StoreError> {
    let json = serde_json::to_vec(value).map_err(StoreError::interrupted)?;
    let body = zstd::bulk::compress(&json, 1).map_err(StoreError::interrupted)?;
    let crc = crc32c::crc32c_append(crc32c::crc32c(&[VERSION]), &body).to_le_bytes();
    Ok([&MAGIC[..], &crc, &[VERSION], &body].concat().into())
}

/// `path` names the object in errors.
pub fn unpack<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, StoreError> {
    let corrupt = || StoreError::Corrupt(path.to_owned());
    let checked = bytes
        .strip_prefix(MAGIC)
        .and_then(<[u8]>::split_first_chunk);
    let checked = checked.filter(|(crc, rest)| u32::from_le_bytes(**crc) == crc32c::crc32c(rest));
    let unknown = || {
        StoreError::Refused(format!(
            "object {path} was written by a newer version: run that version"
        ))
    };
    let (_, rest) = checked.ok_or_else(corrupt)?;
    let body = rest.strip_prefix(&[VERSION]).ok_or_else(unknown)?;
    let mut json = Vec::new();
    let read =
        zstd::Decoder::new(body).and_then(|it| it.take(MAX_JSON_BYTES).read_to_end(&mut json));
    read.map_err(|_| corrupt())?;
    serde_json::from_slice(&json).map_err(|_| unknown())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let packed = pack(&["a", "b"]).unwrap();
        assert_eq!(unpack::<Vec<String>>("x", &packed).unwrap(), ["a", "b"]);
        for at in 0..packed.len() {
            let mut changed = packed.to_vec();
            changed[at] ^= 1;
            for bytes in [&changed[..], &packed[..at]] {
                let read = unpack::<Vec<String>>("x", bytes);
                assert_eq!(read, Err(StoreError::Corrupt("x".into())), "{at}");
            }
        }
    }
}
