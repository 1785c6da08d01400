//! The list of a partition's objects. Pure.

use serde::{Deserialize, Serialize};

use pilgrimage_core::tier::Oldest;
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_storage::Horizon;

/// A manifest. A page has the same form, with only `objects`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The first page may still list objects that end at or before this offset. They do not count.
    pub(crate) start: Offset,
    /// The older objects, so that an upload need not write their list again.
    pub(crate) pages: Vec<Page>,
    /// In order. Offsets between two of them were lost on every replica.
    pub(crate) objects: Vec<Object>,
    pub(crate) seed: Option<Seed>,
    /// How far the log was compacted when it was last uploaded whole.
    pub(crate) horizon: Horizon,
    /// The size of its own object, once that is written or read.
    #[serde(skip)]
    pub(crate) stored_bytes: u64,
}

/// A data object: its blocks, one after another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) name: String,
    pub(crate) base: Offset,
    pub(crate) first_appended: Timestamp,
    pub(crate) last_appended: Timestamp,
    pub(crate) blocks: Vec<Block>,
}

/// Whole batches as a log stores them: the unit of reading and caching.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) end: Offset,
    pub(crate) len: u32,
    pub(crate) crc: u32,
    pub(crate) max_time: Timestamp,
    /// The data key that seals the block, because some of its batches predate encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<u32>,
    /// A Bloom filter of the Kafka transactions that have markers in it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) markers: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) name: String,
    pub(crate) oldest: Oldest,
    pub(crate) end: Offset,
    pub(crate) bytes: u64,
    pub(crate) objects: u64,
    pub(crate) max_time: Timestamp,
}

/// Where a new replica can start without the records before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seed {
    pub(crate) offset: Offset,
    /// The object with the producer state there; none if that is empty.
    pub(crate) producers: Option<String>,
    pub(crate) len: u64,
    pub(crate) crc: u32,
}

fn is_zero(bits: &u64) -> bool {
    *bits == 0
}

impl Object {
    pub(crate) fn end(&self) -> Offset {
        self.blocks.last().map_or(self.base, |block| block.end)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.blocks.iter().map(|block| u64::from(block.len)).sum()
    }

    pub(crate) fn as_oldest(&self) -> Oldest {
        Oldest {
            end: self.end(),
            bytes: self.bytes(),
            appended: self.last_appended,
        }
    }
}

impl Page {
    /// None without objects.
    pub(crate) fn of(name: String, objects: &[Object]) -> Option<Self> {
        let blocks = objects.iter().flat_map(|object| &object.blocks);
        Some(Self {
            name,
            oldest: objects.first()?.as_oldest(),
            end: objects.last()?.end(),
            bytes: objects.iter().map(Object::bytes).sum(),
            objects: objects.len() as u64,
            max_time: blocks.map(|block| block.max_time).max()?,
        })
    }
}

impl Manifest {
    /// The objects in this list that have records at or after `offset`.
    pub(crate) fn objects_from(&self, offset: Offset) -> &[Object] {
        let first = self.objects.partition_point(|it| it.end() <= offset);
        &self.objects[first..]
    }

    /// The same for its pages.
    pub(crate) fn pages_from(&self, offset: Offset) -> &[Page] {
        &self.pages[self.pages.partition_point(|page| page.end <= offset)..]
    }

    pub(crate) fn oldest(&self) -> Option<Oldest> {
        let paged = self.pages.first().map(|page| page.oldest);
        paged.or(self.objects.first().map(Object::as_oldest))
    }

    pub(crate) fn bytes(&self) -> u64 {
        let paged = self.pages.iter().map(|page| page.bytes);
        paged.chain(self.objects.iter().map(Object::bytes)).sum()
    }

    /// The names in this list, of objects of all kinds.
    fn names(&self, start: Offset) -> impl Iterator<Item = &String> {
        let pages = self.pages.iter().map(|page| &page.name);
        let objects = self.objects_from(start).iter().map(|object| &object.name);
        let producers = self.seed.iter().flat_map(|seed| &seed.producers);
        pages.chain(objects).chain(producers)
    }

    /// How many objects it reaches, through its pages too.
    pub(crate) fn reach(&self) -> u64 {
        let paged: u64 = self.pages.iter().map(|page| page.objects).sum();
        paged + self.names(self.start).count() as u64
    }

    /// Whether it takes more than `bytes` of records to get from the seed to the end, or some of them are gone.
    pub(crate) fn needs_seed(&self, bytes: u64) -> bool {
        let Some(seed) = &self.seed else {
            return true;
        };
        let later = self.objects_from(seed.offset);
        let is_reachable = later.first().is_some_and(|it| it.base == seed.offset);
        !is_reachable || bytes.max(seed.len) < later.iter().map(Object::bytes).sum()
    }

    pub(crate) fn memory(&self) -> u64 {
        let blocks: usize = self.objects.iter().map(|it| it.blocks.len()).sum();
        (256 + 144 * (self.pages.len() + self.objects.len()) + blocks * size_of::<Block>()) as u64
    }
}
