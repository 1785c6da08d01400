//! The due times and key hashes of parked messages. It is never stored: a new coordinator reads it from the log.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Range;

use pilgrimage_core::types::Timestamp;

use super::offsets::{BLOCK, OffsetSet, block_range};
use super::sorted::{SortedSet, insert_at, remove_at};
use crate::queue::Key;
use crate::queue::delivery::read::AT_ONCE;

/// A parked message.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Waiting {
    pub(crate) offset: u64,
    pub(crate) key: Key,
    pub(crate) due: Timestamp,
}

/// A message in 16 bytes.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Entry {
    key: Key,
    /// From the highest bit: the due time, its [`Hold`], and the offset within its block.
    packed: u64,
}

/// Why the search for due messages passes an entry.
#[derive(Debug, Clone, Copy, PartialEq)]
#[repr(u64)]
pub(super) enum Hold {
    None = 0,
    /// An earlier message of its key is unfinished, in a queue with `key_ordered`.
    Blocked = BLOCK,
    /// It is due, and in its lane of a fair queue.
    LinedUp = 2 * BLOCK,
}

const HOLD_BITS: u64 = 3 * BLOCK;
const DUE_SHIFT: u32 = HOLD_BITS.ilog2() + 1;
/// The latest due time that fits, over 15,000 years ahead.
pub(super) const LATEST: Timestamp = Timestamp(i64::MAX >> DUE_SHIFT);

impl Entry {
    fn due(self) -> Timestamp {
        Timestamp((self.packed >> DUE_SHIFT) as i64)
    }

    fn has(self, hold: Hold) -> bool {
        self.packed & HOLD_BITS == hold as u64
    }

    fn unpack(self, block: u64) -> Waiting {
        Waiting {
            offset: block * BLOCK + self.packed % BLOCK,
            key: self.key,
            due: self.due(),
        }
    }
}

const NEVER: Timestamp = Timestamp(i64::MAX);

#[derive(Debug, Clone, PartialEq)]
struct Block {
    /// By offset.
    entries: Vec<Entry>,
    /// No entry without a hold is due before this time.
    earliest: Timestamp,
    /// What `take_earliest` has last returned.
    taken: Option<Timestamp>,
    held: usize,
}

impl Block {
    /// When a new coordinator needs it, in a queue that blocks no message.
    fn needed_at(&self) -> Timestamp {
        if self.held == 0 {
            self.earliest
        } else {
            AT_ONCE
        }
    }

    fn release(&mut self, index: usize, hold: Hold) {
        let entry = &mut self.entries[index];
        if entry.has(hold) {
            entry.packed &= !HOLD_BITS;
            self.held -= 1;
            self.earliest = self.earliest.min(entry.due());
        }
    }

    fn position(&self, offset: u64) -> Result<usize, usize> {
        let entries = &self.entries;
        entries.binary_search_by_key(&(offset % BLOCK), |it| it.packed % BLOCK)
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Index {
    /// By `offset / BLOCK`. No block is empty.
    blocks: BTreeMap<u64, Block>,
    /// Only in a queue with `key_ordered` or `latest_per_key`.
    by_key: SortedSet<[u32; 3]>,
    lined_up: usize,
    len: usize,
    /// The offsets that the current search for due messages has yet to visit. Starting at the lowest each time would
    /// let retries that are parked again starve the rest.
    sweep: Range<u64>,
}

/// Half of the hash, and the offset. A lookup compares the other half in the entry.
fn key_item(hash: NonZeroU64, offset: u64) -> [u32; 3] {
    [hash.get() as u32, (offset >> 32) as u32, offset as u32]
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn block_len(&self, block: u64) -> usize {
        self.blocks.get(&block).map_or(0, |it| it.entries.len())
    }

    /// The earliest due times that have changed since the last call, of the blocks that have all their `parked` messages.
    pub(super) fn take_earliest(&mut self, parked: &OffsetSet) -> BTreeMap<u64, Timestamp> {
        let changed = self.blocks.iter_mut().filter(|(number, it)| {
            it.taken != Some(it.needed_at())
                && it.entries.len() as u64 == parked.count(block_range(**number))
        });
        let times = changed.map(|(number, it)| (*number, *it.taken.insert(it.needed_at())));
        times.collect()
    }

    fn entry(&self, offset: u64) -> Option<Entry> {
        let block = self.blocks.get(&(offset / BLOCK))?;
        Some(block.entries[block.position(offset).ok()?])
    }

    pub(crate) fn get(&self, offset: u64) -> Option<Waiting> {
        Some(self.entry(offset)?.unpack(offset / BLOCK))
    }

    pub(crate) fn get_lined_up(&self, offset: u64) -> Option<Waiting> {
        let entry = self.entry(offset).filter(|it| it.has(Hold::LinedUp))?;
        Some(entry.unpack(offset / BLOCK))
    }

    /// Whether the message is indexed, and is neither blocked nor lined up.
    pub(crate) fn is_free(&self, offset: u64) -> bool {
        self.entry(offset).is_some_and(|it| it.has(Hold::None))
    }

    pub(crate) fn has_lined_up(&self) -> bool {
        0 < self.lined_up
    }

    /// The messages from `start` on that are lined up.
    pub(crate) fn lined_up(&self, start: u64) -> impl Iterator<Item = Waiting> {
        let blocks = self
            .blocks
            .range(start / BLOCK..)
            .filter(|(_, it)| self.has_lined_up() && it.held != 0);
        let all = blocks.flat_map(|(number, block)| {
            block
                .entries
                .iter()
                .filter(|it| it.has(Hold::LinedUp))
                .map(|it| it.unpack(*number))
        });
        all.skip_while(move |it| it.offset < start)
    }

    /// Marks a message that [`pick_due`](Self::pick_due) has returned.
    pub(crate) fn line_up(&mut self, offset: u64) {
        if let Some(block) = self.blocks.get_mut(&(offset / BLOCK))
            && let Ok(index) = block.position(offset)
        {
            block.entries[index].packed |= Hold::LinedUp as u64;
            block.held += 1;
            self.lined_up += 1;
        }
    }

    /// Lets all messages that are lined up fall due again.
    pub(crate) fn release_lined_up(&mut self) {
        self.lined_up = 0;
        for block in self.blocks.values_mut() {
            (0..block.entries.len()).for_each(|index| block.release(index, Hold::LinedUp));
        }
    }

    /// Returns whether the message is new. [`of_key`](Self::of_key) finds it only if it is inserted `by_key`.
    pub(super) fn insert(&mut self, message: Waiting, hold: Hold, by_key: bool) -> bool {
        let Waiting { offset, key, due } = message;
        let block = self.blocks.entry(offset / BLOCK).or_insert(Block {
            entries: Vec::new(),
            earliest: NEVER,
            taken: None,
            held: 0,
        });
        let Err(index) = block.position(offset) else {
            return false;
        };
        let due = due.clamp(AT_ONCE, LATEST).0 as u64;
        let packed = (due << DUE_SHIFT) | hold as u64 | (offset % BLOCK);
        let entry = Entry { key, packed };
        insert_at(&mut block.entries, index, entry);
        match hold {
            Hold::None => block.earliest = block.earliest.min(entry.due()),
            Hold::Blocked | Hold::LinedUp => block.held += 1,
        }
        if let Some(hash) = key.filter(|_| by_key) {
            self.by_key.insert(key_item(hash, offset));
        }
        self.lined_up += usize::from(hold == Hold::LinedUp);
        self.len += 1;
        true
    }

    /// Returns the message's key, and whether it was lined up.
    pub(super) fn remove(&mut self, offset: u64) -> Option<(Key, bool)> {
        let block = self.blocks.get_mut(&(offset / BLOCK))?;
        let index = block.position(offset).ok()?;
        let entry = remove_at(&mut block.entries, index);
        block.held -= usize::from(!entry.has(Hold::None));
        self.lined_up -= usize::from(entry.has(Hold::LinedUp));
        if block.entries.is_empty() {
            self.blocks.remove(&(offset / BLOCK));
        }
        if let Some(hash) = entry.key {
            self.by_key.remove(key_item(hash, offset));
        }
        self.len -= 1;
        Some((entry.key, entry.has(Hold::LinedUp)))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let entries = self.blocks.values().flat_map(|block| &block.entries);
        entries.map(|entry| entry.key)
    }

    /// The messages of a key, by offset.
    pub(crate) fn of_key(&self, key: Key) -> impl Iterator<Item = Waiting> {
        let items = key.into_iter().flat_map(|hash| {
            let first = key_item(hash, 0);
            let items = self.by_key.starting_at(first);
            items.take_while(move |item| item[0] == first[0])
        });
        let offsets = items.map(|[_, high, low]| (u64::from(high) << 32) | u64::from(low));
        let messages = offsets.filter_map(|offset| self.get(offset));
        messages.filter(move |message| message.key == key)
    }

    pub(crate) fn first_of(&self, key: Key) -> Option<Waiting> {
        self.of_key(key).next()
    }

    /// Lets the first message of a key fall due.
    pub(crate) fn unblock(&mut self, key: Key) {
        if let Some(first) = self.first_of(key)
            && let Some(block) = self.blocks.get_mut(&(first.offset / BLOCK))
            && let Ok(index) = block.position(first.offset)
        {
            block.release(index, Hold::Blocked);
        }
    }

    /// Makes a message due at once, because its timer has ended.
    pub(crate) fn set_due(&mut self, offset: u64) {
        if let Some(block) = self.blocks.get_mut(&(offset / BLOCK))
            && let Ok(index) = block.position(offset)
        {
            block.entries[index].packed %= 1 << DUE_SHIFT;
            block.earliest = AT_ONCE;
        }
    }

    /// No message falls due before this time.
    pub(crate) fn earliest(&self) -> Option<Timestamp> {
        let earliest = self.blocks.values().map(|block| block.earliest).min();
        earliest.filter(|it| *it != NEVER)
    }

    /// Up to `most` messages that are due and have no hold. The caller must remove them or line them up.
    pub(crate) fn pick_due(&mut self, wall: Timestamp, most: usize) -> Vec<Waiting> {
        let mut picked = self.continue_sweep(wall, most);
        if picked.is_empty() && 0 < most {
            let last = self.blocks.last_key_value();
            let last = last.and_then(|(number, it)| Some(it.entries.last()?.unpack(*number)));
            self.sweep = 0..last.map_or(0, |it| it.offset + 1);
            picked = self.continue_sweep(wall, most);
        }
        picked
    }

    fn continue_sweep(&mut self, wall: Timestamp, most: usize) -> Vec<Waiting> {
        let (mut picked, sweep) = (Vec::new(), &mut self.sweep);
        for (number, block) in self.blocks.range_mut(sweep.start / BLOCK..) {
            if picked.len() == most || sweep.end <= sweep.start.max(number * BLOCK) {
                break;
            } else if wall < block.earliest {
                continue;
            }
            block.earliest = NEVER;
            for entry in block.entries.iter().filter(|it| it.has(Hold::None)) {
                let message = entry.unpack(*number);
                if message.due <= wall && picked.len() < most && sweep.contains(&message.offset) {
                    sweep.start = message.offset + 1;
                    picked.push(message);
                } else {
                    block.earliest = block.earliest.min(message.due);
                }
            }
        }
        if picked.len() < most {
            *sweep = 0..0;
        }
        picked
    }

    /// The messages from `start` on whose time has come, blocked or not.
    pub(crate) fn past_due(&self, start: u64, wall: Timestamp) -> impl Iterator<Item = Waiting> {
        self.past_due_or_blocked(start, wall)
            .map(|(message, _)| message)
    }

    /// The same, each with whether it is blocked.
    pub(crate) fn past_due_or_blocked(
        &self,
        start: u64,
        wall: Timestamp,
    ) -> impl Iterator<Item = (Waiting, bool)> {
        let blocks = self.blocks.range(start / BLOCK..);
        let blocks = blocks.filter(move |(_, block)| block.earliest <= wall || block.held != 0);
        let all = blocks.flat_map(|(number, block)| {
            block
                .entries
                .iter()
                .map(|it| (it.unpack(*number), it.has(Hold::Blocked)))
        });
        all.filter(move |(it, _)| start <= it.offset && it.due <= wall)
    }
}
