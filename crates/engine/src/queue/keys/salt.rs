//! Salts the key hashes of a queue with `latest_per_key`, so that no producer can choose a key that replaces the
//! message of another (PROTOCOL Q11).

use std::num::NonZeroU64;

use pilgrimage_core::record::hash_key;

use crate::queue::{Found, Queue, ReadKind, Reservation};

/// How many low bits of a key's hash are salted. The others are its hint, which is the same in every queue.
const SALTED_BITS: u32 = 40;
const SALTED: u64 = (1 << SALTED_BITS) - 1;

/// A short hash by which a record can be compared with the messages of all queues at once.
pub fn key_hint(key: &[u8]) -> u32 {
    hint_of(u128::from_le_bytes(hash_key(key)) as u64)
}

pub(crate) fn hint_of(hash: u64) -> u32 {
    (hash >> SALTED_BITS) as u32
}

impl Queue {
    /// Gives the queue a random salt if it needs one. It must then be written as a whole.
    pub fn ensure_salt(&mut self, random: impl FnOnce() -> [u8; 16]) -> bool {
        let is_missing = self.latest_per_key && self.salt.is_none();
        if is_missing {
            self.salt = Some(random());
        }
        is_missing
    }

    /// Replaces the key hashes that scans have found. Each is the first half of a 128-bit hash, and `tails` has the
    /// second halves for each read.
    pub fn salt_keys(
        &mut self,
        reservation: &Reservation,
        found: &mut [Option<Found>],
        tails: &[Vec<u64>],
    ) {
        let Some(salt) = self.salt else { return };
        for ((read, found), tails) in reservation.reads.iter().zip(found).zip(tails) {
            let slot = self.slot(read.topic, read.partition);
            let (Some(editor), Some(found)) = (slot.and_then(|it| self.edit(it)), found) else {
                continue;
            };
            for (message, tail) in found.messages.iter_mut().zip(tails) {
                let Some(plain) = message.key else { continue };
                let input = [&salt[..], &plain.to_le_bytes(), &tail.to_le_bytes()].concat();
                let salted = u128::from_le_bytes(hash_key(&input)) as u64;
                let salted = (salted & SALTED) | (plain & !SALTED);
                // A key whose message is older than the salt keeps its plain hash until that is finished.
                let (unsalted, salted_key) = (message.key(), NonZeroU64::new(salted));
                let share = &mut *editor.share;
                let is_older = share.latest().contains_key(&unsalted)
                    || editor.agenda.is_begun(unsalted)
                    || !share.states.is_empty() && share.parked.index.first_of(unsalted).is_some();
                if !is_older
                    || read.kind == ReadKind::Index
                    || share.latest().contains_key(&salted_key)
                    || share.parked.index.first_of(salted_key).is_some()
                {
                    message.key = Some(salted);
                } else {
                    share.live.unsalted.insert(unsalted);
                }
            }
        }
    }
}
