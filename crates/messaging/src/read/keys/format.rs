//! The format of a run: the sorted key fingerprints of a range of offsets, in checksummed pages.

use std::hash::Hasher;
use std::ops::Range;

use pilgrimage_core::types::{FetchPosition, LeaderEpoch, Offset};

const PAGE_ENTRIES: u64 = 255;
/// The entries and their checksum. The last page is shorter, and may have no entries.
const PAGE_BYTES: u64 = 8 * PAGE_ENTRIES + 4;

/// Returns a range of the bytes of a run, or none if it cannot be read.
pub(super) type ReadRun<'a> = &'a dyn Fn(Range<u64>) -> Option<Vec<u8>>;

/// The key of the fingerprints, and a tag that identifies it in file names.
#[derive(Clone, Copy)]
pub(super) struct Secret {
    key: (u64, u64),
    pub(super) tag: u64,
}

impl Secret {
    pub(super) fn new(bytes: &[u8; 32]) -> Self {
        let word = |at: usize| u64::from_le_bytes(bytes.as_chunks::<8>().0[at]);
        Self {
            key: (word(0), word(1)),
            tag: word(2),
        }
    }

    /// A collision only costs a read.
    #[allow(
        deprecated,
        reason = "its replacement takes no key, and may change its algorithm"
    )]
    pub(super) fn fingerprint(&self, key: &[u8]) -> u32 {
        let mut hasher = std::hash::SipHasher::new_with_keys(self.key.0, self.key.1);
        hasher.write(key);
        hasher.finish() as u32
    }

    /// The second fingerprint of every key in the schema registry's wire format.
    pub(super) fn encoded(&self) -> u32 {
        self.fingerprint(b"\0encoded")
    }
}

/// Describes a run. It is stored as the name of the run's file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The leader epoch of the offset before `end`.
    pub(super) epoch: LeaderEpoch,
    pub(super) entries: u64,
    /// The size of the batches when they were indexed.
    pub(super) log_bytes: u64,
    pub(super) tag: u64,
}

impl Label {
    pub(super) fn name(&self) -> String {
        let Self {
            start,
            end,
            epoch: LeaderEpoch(epoch),
            entries,
            log_bytes,
            tag,
        } = self;
        format!("{start}-{end}-{epoch}-{entries}-{log_bytes}-{tag}.keys")
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(".keys")?.split('-');
        let mut field = || fields.next()?.parse::<u64>().ok();
        let label = Self {
            start: field()?,
            end: field()?,
            epoch: LeaderEpoch(u32::try_from(field()?).ok()?),
            entries: field()?,
            log_bytes: field()?,
            tag: field()?,
        };
        let offsets = u32::try_from(label.end.checked_sub(label.start)?).ok()?;
        (label.entries.max(1) <= 2 * u64::from(offsets) && label.name() == name).then_some(label)
    }

    /// The size of the run.
    pub(super) fn bytes(&self) -> u64 {
        8 * self.entries + 4 * (self.entries / PAGE_ENTRIES + 1)
    }

    /// Where a read continues after the run.
    pub(super) fn next(&self) -> FetchPosition {
        FetchPosition {
            offset: Offset(self.end),
            epoch: Some(self.epoch),
        }
    }

    /// Entries sort by fingerprint, and then by offset.
    pub(super) fn entry(&self, fingerprint: u32, offset: u64) -> u64 {
        (u64::from(fingerprint) << 32) | (offset - self.start)
    }

    /// The label of this run merged with the one that follows it.
    pub(super) fn joined(&self, next: &Self) -> Self {
        Self {
            start: self.start,
            entries: self.entries + next.entries,
            log_bytes: self.log_bytes.saturating_add(next.log_bytes),
            ..*next
        }
    }

    /// Covers the label and the page's number, so that a page is valid in one place only.
    fn checksum(&self, page: u64, entries: &[u8]) -> [u8; 4] {
        let place = [
            self.start,
            self.end,
            u64::from(self.epoch.0),
            self.entries,
            self.tag,
            page,
        ];
        let seed = crc32c::crc32c(place.map(u64::to_le_bytes).as_flattened());
        crc32c::crc32c_append(seed, entries).to_le_bytes()
    }

    /// Writes the pages of the sorted entries that `next` returns. Returns none if either function does.
    pub(super) fn encode(
        &self,
        mut next: impl FnMut() -> Option<u64>,
        write: WriteRun<'_>,
    ) -> Option<()> {
        let mut bytes = Vec::new();
        for page in 0..=self.entries / PAGE_ENTRIES {
            bytes.clear();
            for _ in 0..PAGE_ENTRIES.min(self.entries - page * PAGE_ENTRIES) {
                bytes.extend_from_slice(&next()?.to_le_bytes());
            }
            let checksum = self.checksum(page, &bytes);
            bytes.extend_from_slice(&checksum);
            write(&bytes)?;
        }
        Some(())
    }
}

/// Appends bytes to a run, or returns none if it cannot.
pub(super) type WriteRun<'a> = &'a mut dyn FnMut(&[u8]) -> Option<()>;

/// Which of a key's offsets a probe returns.
#[derive(Clone, Copy)]
pub(super) enum Take {
    First(u64),
    Last(u64),
}

/// Reads a run one page at a time. Its methods return none if a page is missing or corrupt.
pub(super) struct Pages<'a> {
    label: Label,
    read: ReadRun<'a>,
    page: Option<u64>,
    bytes: Vec<u8>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(label: Label, read: ReadRun<'a>) -> Self {
        Self {
            label,
            read,
            page: None,
            bytes: Vec::new(),
        }
    }

    fn load(&mut self, page: u64) -> Option<()> {
        let start = page * PAGE_BYTES;
        let bytes = (self.read)(start..self.label.bytes().min(start + PAGE_BYTES))?;
        let (entries, checksum) = bytes.split_last_chunk::<4>()?;
        if self.label.checksum(page, entries) != *checksum {
            return None;
        }
        (self.page, self.bytes) = (Some(page), bytes);
        Some(())
    }

    fn get(&mut self, number: u64) -> Option<u64> {
        if self.page != Some(number / PAGE_ENTRIES) {
            self.load(number / PAGE_ENTRIES)?;
        }
        let entry = self.bytes.get(8 * (number % PAGE_ENTRIES) as usize..)?;
        Some(u64::from_le_bytes(*entry.first_chunk::<8>()?))
    }

    /// The number of entries below `entry`.
    fn rank(&mut self, entry: u64) -> Option<u64> {
        let (mut low, mut high) = (0, self.label.entries);
        if high == 0 {
            self.load(0)?;
        }
        while low < high {
            let middle = low + (high - low) / 2;
            match self.get(middle)? < entry {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Some(low)
    }

    /// The offsets with this fingerprint among `offsets`, which lie in the run, in ascending order.
    pub(super) fn probe(
        &mut self,
        fingerprint: u32,
        offsets: Range<u64>,
        take: Take,
    ) -> Option<Vec<u64>> {
        let low = self.label.entry(fingerprint, offsets.start);
        let high = self.label.entry(fingerprint, offsets.end);
        let numbers = match take {
            Take::First(most) => {
                let first = self.rank(low)?;
                first..self.label.entries.min(first + most)
            }
            Take::Last(most) => {
                let end = self.rank(high)?;
                end.saturating_sub(most)..end
            }
        };
        let mut found = Vec::new();
        for number in numbers {
            let entry = self.get(number)?;
            if high <= entry {
                break;
            }
            if low <= entry {
                found.push(offsets.start + (entry - low));
            }
        }
        Some(found)
    }

    /// Writes this run merged with the one that follows it.
    pub(super) fn merge(&mut self, next: &mut Pages<'_>, write: WriteRun<'_>) -> Option<()> {
        let (first, second) = (self.label, next.label);
        let (mut left, mut right) = (0, 0);
        let least = || {
            let of_first = if left < first.entries {
                self.get(left)?
            } else {
                u64::MAX
            };
            let of_second = match right < second.entries {
                true => next.get(right)? + (second.start - first.start),
                false => u64::MAX,
            };
            match of_first < of_second {
                true => left += 1,
                false => right += 1,
            }
            Some(of_first.min(of_second))
        };
        first.joined(&second).encode(least, write)
    }
}
