//! A Bloom filter that reads one cache line for a lookup, and can give up half of its memory.

/// With two bytes for each tag, about one absent tag in 700 passes.
const BLOCK_TAGS: usize = 16;

#[derive(Debug, Clone, Copy, Default)]
#[repr(align(32))]
struct Block([u32; 8]);

impl Block {
    fn add(&mut self, other: &Self) {
        self.0
            .iter_mut()
            .zip(other.0)
            .for_each(|(word, bits)| *word |= bits);
    }
}

/// A uniformly distributed tag and its bits, which are the same for all filters.
pub(super) struct Probe {
    tag: u32,
    bits: Block,
}

impl Probe {
    pub(super) fn of(tag: u32) -> Self {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = u64::from(tag).wrapping_mul(ODD);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(ODD);
        let bits = Block(std::array::from_fn(|word| {
            1 << ((mixed >> (24 + 5 * word)) & 31)
        }));
        Self { tag, bits }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Filter {
    blocks: Box<[Block]>,
    original_blocks: u32,
    halvings: u32,
}

impl Filter {
    pub(super) fn with_capacity(tags: usize) -> Self {
        let blocks = tags / BLOCK_TAGS + 1;
        Self {
            blocks: vec![Block::default(); blocks].into(),
            original_blocks: blocks as u32,
            halvings: 0,
        }
    }

    fn position(&self, probe: &Probe) -> usize {
        ((u64::from(probe.tag) * u64::from(self.original_blocks)) >> (32 + self.halvings)) as usize
    }

    pub(super) fn insert(&mut self, probe: &Probe) {
        let position = self.position(probe);
        self.blocks[position].add(&probe.bits);
    }

    #[inline]
    pub(super) fn may_contain(&self, probe: &Probe) -> bool {
        let words = self.blocks[self.position(probe)].0.iter().zip(probe.bits.0);
        words.fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.blocks)
    }

    /// How often it was halved; none if it cannot be halved again.
    pub(super) fn halvings(&self) -> Option<u32> {
        (1 < self.blocks.len()).then_some(self.halvings)
    }

    /// Afterwards more absent tags pass.
    pub(super) fn halve(&mut self) {
        let joined = self.blocks.chunks(2).map(|pair| {
            let mut both = Block::default();
            pair.iter().for_each(|it| both.add(it));
            both
        });
        self.blocks = joined.collect();
        self.halvings += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_absent_tags_pass_and_no_halving_loses_a_tag() {
        let probe =
            |number: u32| Probe::of(twox_hash::XxHash3_128::oneshot(&number.to_le_bytes()) as u32);
        let mut filter = Filter::with_capacity(5_000);
        (0..5_000).for_each(|it| filter.insert(&probe(it)));
        let passed = (5_000..55_000)
            .filter(|it| filter.may_contain(&probe(*it)))
            .count();
        assert!(passed < 120, "{passed}");
        while filter.halvings().is_some() {
            filter.halve();
            assert!((0..5_000).all(|it| filter.may_contain(&probe(it))));
        }
    }
}
