//! What a state lacks because a snapshot has left it out (PROTOCOL P9).
//!
//! A Bloom filter of those entries shows that nearly every other write is no retry of them. All bits of one entry are
//! on one page, so a lookup reads one. The filter is stored, so its hash must never change.

use super::memory::{Kind, PAGE_BYTES, Protection};
use super::pages::StoredPages;
use super::state::Place;

/// With this much, fewer than one in a billion absent entries pass a filter.
const ENTRY_BYTES: usize = 8;
const MOST_PROBES: usize = 16;

/// The entries of one kind that a snapshot has left out.
#[derive(Debug, Clone)]
pub(super) struct Omission {
    pub(super) kind: Kind,
    /// None of them is later.
    pub(super) newest: Place,
    /// The bits for each entry, and the pages. Without a filter, any entry may be among them.
    pub(super) filter: Option<(u8, StoredPages)>,
}

impl Omission {
    /// Whether a retry may still need one of its entries.
    pub(super) fn is_needed(&self, protection: Protection) -> bool {
        protection.covers(self.kind, &self.newest)
    }

    /// `id` is a key's hash or a producer's id.
    pub(super) fn may_contain(&self, id: u128) -> bool {
        self.filter.as_ref().is_none_or(|(probes, pages)| {
            let (number, mut bits) = locate(id, pages.len(), *probes);
            let page = pages.read(number);
            bits.all(|(byte, mask)| page.get(byte).is_none_or(|it| it & mask != 0))
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.filter.as_ref().map_or(0, |(_, pages)| pages.memory())
    }
}

/// A filter that is being filled.
pub(super) struct FilterBuilder {
    pub(super) newest: Place,
    pub(super) probes: u8,
    pub(super) pages: Vec<[u8; PAGE_BYTES]>,
}

impl FilterBuilder {
    /// For up to `entries`, of which one is at `place`, in at most `bytes`.
    pub(super) fn new(entries: usize, place: Place, bytes: usize) -> Self {
        let pages = (entries * ENTRY_BYTES)
            .div_ceil(PAGE_BYTES)
            .min(bytes / PAGE_BYTES);
        let bits = 8 * PAGE_BYTES * pages / entries.max(1);
        Self {
            newest: place,
            probes: (bits * 2 / 3).clamp(1, MOST_PROBES) as u8,
            pages: vec![[0; PAGE_BYTES]; pages],
        }
    }

    pub(super) fn insert(&mut self, id: u128, place: Place) {
        self.newest.offset = self.newest.offset.max(place.offset);
        self.newest.append_time = self.newest.append_time.max(place.append_time);
        if !self.pages.is_empty() {
            let (number, bits) = locate(id, self.pages.len(), self.probes);
            bits.for_each(|(byte, mask)| self.pages[number][byte] |= mask);
        }
    }
}

/// The finaliser of SplitMix64.
fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// An entry's page, and the byte and mask of each of its bits there.
fn locate(id: u128, pages: usize, probes: u8) -> (usize, impl Iterator<Item = (usize, u8)>) {
    let seed = mix(id as u64 ^ mix((id >> 64) as u64));
    let bits = (1..=u64::from(probes)).map(move |probe| {
        let bit = mix(seed.wrapping_add(probe)) % (8 * PAGE_BYTES as u64);
        (bit as usize / 8, 1_u8 << (bit % 8))
    });
    ((seed % pages as u64) as usize, bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_of_an_entry_never_change() {
        let (page, bits) = locate(7 << 64 | 9, 1_000, 2);
        assert_eq!(
            (page, Vec::from_iter(bits)),
            (419, vec![(1749, 1), (1913, 128)])
        );
    }
}
