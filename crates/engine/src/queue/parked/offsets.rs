//! A large set of offsets that fits into one record: at most 3 bytes each, and under 2 bits where they are dense.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::sorted::{insert_at, remove_at};

/// Offsets per block.
pub(super) const BLOCK: u64 = 4_096;
const BITMAP_BYTES: usize = BLOCK as usize / 8;
/// Roughly the JSON around the contents of a block.
const BLOCK_OVERHEAD: usize = 20;

pub(super) fn block_range(block: u64) -> Range<u64> {
    block * BLOCK..(block + 1) * BLOCK
}

/// Stored as pairs of a block's number and its contents in Base64. Those are a bitmap if they have 512 bytes, and
/// otherwise a list of little-endian `u16`.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct OffsetSet {
    /// By `offset / BLOCK`, the sorted remainders. No block is empty.
    blocks: BTreeMap<u64, Vec<u16>>,
    len: usize,
    /// The bytes of all contents, before Base64.
    content_bytes: usize,
}

impl OffsetSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Roughly its size as JSON. Removing an offset never raises it.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.blocks.len() * BLOCK_OVERHEAD + self.content_bytes / 3 * 4
    }

    /// The number and the length of each block.
    pub(super) fn blocks(&self) -> impl ExactSizeIterator<Item = (u64, usize)> {
        self.blocks.iter().map(|(number, it)| (*number, it.len()))
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        let block = self.blocks.get(&(offset / BLOCK));
        block.is_some_and(|block| block.binary_search(&((offset % BLOCK) as u16)).is_ok())
    }

    pub(crate) fn insert(&mut self, offset: u64) {
        let block = self.blocks.entry(offset / BLOCK).or_default();
        let low = (offset % BLOCK) as u16;
        if let Err(index) = block.binary_search(&low) {
            self.content_bytes += 2 * usize::from(2 * block.len() < BITMAP_BYTES);
            self.len += 1;
            insert_at(block, index, low);
        }
    }

    pub(super) fn remove(&mut self, offset: u64) {
        if let Some(block) = self.blocks.get_mut(&(offset / BLOCK))
            && let Ok(index) = block.binary_search(&((offset % BLOCK) as u16))
        {
            remove_at(block, index);
            self.len -= 1;
            self.content_bytes -= 2 * usize::from(2 * block.len() < BITMAP_BYTES);
            if block.is_empty() {
                self.blocks.remove(&(offset / BLOCK));
            }
        }
    }

    /// The parts of the blocks that lie within `range`, each with the block's first offset.
    fn slices(&self, range: Range<u64>) -> impl DoubleEndedIterator<Item = (u64, &[u16])> {
        let Range { start, end } = range;
        let blocks = self.blocks.range(start / BLOCK..=end.max(start) / BLOCK);
        blocks.map(move |(number, block)| {
            let base = number * BLOCK;
            let index = |offset| block.partition_point(|low| base + u64::from(*low) < offset);
            (base, &block[index(start)..index(end.max(start))])
        })
    }

    pub(crate) fn within(&self, range: Range<u64>) -> impl DoubleEndedIterator<Item = u64> {
        let slices = self.slices(range);
        slices.flat_map(|(base, lows)| lows.iter().map(move |low| base + u64::from(*low)))
    }

    pub(crate) fn count(&self, range: Range<u64>) -> u64 {
        self.slices(range).map(|(_, lows)| lows.len() as u64).sum()
    }
}

impl Serialize for OffsetSet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.blocks.iter().map(|(number, block)| {
            if 2 * block.len() < BITMAP_BYTES {
                let list = Vec::from_iter(block.iter().flat_map(|low| low.to_le_bytes()));
                return (number, STANDARD.encode(list));
            }
            let mut bitmap = [0_u8; BITMAP_BYTES];
            for low in block {
                bitmap[usize::from(low / 8)] |= 1 << (low % 8);
            }
            (number, STANDARD.encode(bitmap))
        }))
    }
}

impl<'de> Deserialize<'de> for OffsetSet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut set = Self::default();
        for (number, text) in Vec::<(u64, String)>::deserialize(from)? {
            let bytes = STANDARD.decode(text).map_err(de::Error::custom)?;
            let mut block = Vec::new();
            if bytes.len() == BITMAP_BYTES {
                let is_set = |low: &u16| bytes[usize::from(low / 8)] & (1 << (low % 8)) != 0;
                block.extend((0..BLOCK as u16).filter(is_set));
            } else {
                block.extend(bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes));
            }
            let is_valid = number < u64::MAX / BLOCK
                && !set.blocks.contains_key(&number)
                && block.is_sorted_by(|low, next| low < next)
                && block.last().is_some_and(|low| u64::from(*low) < BLOCK);
            if !is_valid {
                return Err(de::Error::custom("a block of offsets is malformed"));
            }
            block.shrink_to_fit();
            set.len += block.len();
            set.content_bytes += BITMAP_BYTES.min(2 * block.len());
            set.blocks.insert(number, block);
        }
        Ok(set)
    }
}
