//! Keeps the idempotency keys and producer ids of different principals apart.
//!
//! What a caller sends is replaced by a hash of it and the caller's name, so that nobody can choose a value that
//! replays or fences another principal's writes. These hashes are stored in the logs and must never change.

use sha2::{Digest, Sha256};

use crate::types::limits;

/// The name space of one principal.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a>(pub &'a [u8]);

impl Scope<'_> {
    fn hash(self, value: &[u8]) -> [u8; 16] {
        // Names have no control characters.
        let digest = Sha256::new().chain_update(self.0).chain_update([0]);
        let digest = digest.chain_update(value).finalize();
        std::array::from_fn(|index| digest[index])
    }

    /// A key that is not valid stays as it is, and is refused as without authentication.
    pub fn key(self, key: String) -> String {
        match key.len() {
            1..=limits::IDEMPOTENCY_KEY_BYTES => hex::encode(self.hash(key.as_bytes())),
            _ => key,
        }
    }

    /// Zero means no producer, and stays.
    pub fn producer(self, id: u64) -> u64 {
        match id {
            0 => 0,
            id => (u128::from_le_bytes(self.hash(&id.to_le_bytes())) as u64).max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_are_fixed_and_differ_by_principal() {
        assert_eq!(
            Scope(b"ada").key("job".into()),
            "07522db2cf4bd6d2c4c31d76d8e76de2"
        );
        assert_eq!(Scope(b"ada").producer(1), 12_222_575_759_424_039_137);
        assert_ne!(
            Scope(b"ad").key("ajob".into()),
            Scope(b"ada").key("job".into())
        );
        assert_eq!(Scope(b"ada").producer(0), 0);
    }
}
