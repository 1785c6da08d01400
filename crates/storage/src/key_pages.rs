//! One temporary file for the pages of idempotency keys and producers of all logs. It has no name and is never flushed,
//! because a log can always be read again.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk::{Disk, DiskFile, OpenMode, read_full};
use pilgrimage_account::Gauge;
use pilgrimage_core::producer::memory::{PAGE_BYTES, Slot};

/// A slot has the length of its page, and the page. No slot crosses a block of the file system.
const SLOT_BYTES: usize = (size_of::<u16>() + PAGE_BYTES).next_power_of_two();
/// The file is cut once so many slots at its end are free.
const SPARE_SLOTS: u32 = 4_096;

pub(super) struct KeyPages {
    slots: Mutex<Slots>,
    gauge: Gauge,
}

struct Slots {
    disk: Arc<dyn Disk>,
    /// Where the file is created with the first page.
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    /// The slots in the file, and those up to the last one in use.
    allocated: u32,
    count: u32,
    /// The lowest is used first, so that the file can shrink after a burst.
    free: BTreeSet<u32>,
    /// The pages that the disk has refused. They stay few, because it then refuses records too.
    unwritten: BTreeMap<u32, Vec<u8>>,
}

fn position(number: u32) -> u64 {
    u64::from(number) * SLOT_BYTES as u64
}

impl KeyPages {
    /// Pages that have to stay in memory are charged to `gauge`.
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf, gauge: Gauge) -> Self {
        let slots = Mutex::new(Slots {
            disk,
            path,
            file: None,
            allocated: 0,
            count: 0,
            free: BTreeSet::new(),
            unwritten: BTreeMap::new(),
        });
        Self { slots, gauge }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self, page: &[u8]) -> Slot {
        let (file, number) = self.slots().take();
        let len = (page.len() as u16).to_le_bytes();
        let parts = &mut [IoSlice::new(&len), IoSlice::new(page)];
        if file.is_none_or(|it| it.write_all_at(parts, position(number)).is_err()) {
            self.gauge.exchange(0, page.len());
            self.slots().unwritten.insert(number, page.to_vec());
        }
        Slot {
            number,
            crc: crc32c::crc32c(page),
        }
    }

    pub(super) fn read(&self, slot: Slot) -> Option<Vec<u8>> {
        let slots = self.slots();
        if let Some(page) = slots.unwritten.get(&slot.number) {
            return Some(page.clone());
        }
        let (file, mut bytes) = (slots.file.clone()?, [0; SLOT_BYTES]);
        drop(slots);
        read_full(file.as_ref(), &mut bytes, position(slot.number)).ok()?;
        let (len, rest) = bytes.split_first_chunk()?;
        let page = rest.get(..usize::from(u16::from_le_bytes(*len)))?;
        (crc32c::crc32c(page) == slot.crc).then(|| page.to_vec())
    }

    pub(super) fn free(&self, slot: Slot) {
        let mut slots = self.slots();
        if let Some(page) = slots.unwritten.remove(&slot.number) {
            self.gauge.exchange(page.len(), 0);
        }
        slots.give_back(slot.number);
    }
}

impl Slots {
    fn take(&mut self) -> (Option<Arc<dyn DiskFile>>, u32) {
        if self.file.is_none() {
            // A crash between the next two calls may have left one.
            let _ = self.disk.remove(&self.path);
            self.file = self.disk.open(&self.path, OpenMode::Create).ok();
            let _ = self.disk.remove(&self.path);
        }
        let number = self.free.pop_first().unwrap_or(self.count);
        self.count = self.count.max(number + 1);
        self.allocated = self.allocated.max(self.count);
        (self.file.clone(), number)
    }

    fn give_back(&mut self, number: u32) {
        self.free.insert(number);
        while self.free.last().is_some_and(|last| last + 1 == self.count) {
            self.free.pop_last();
            self.count -= 1;
        }
        if let Some(file) = &self.file
            && self.count + SPARE_SLOTS < self.allocated
        {
            // A file that stays longer does no harm.
            let _ = file.set_len(position(self.count));
            self.allocated = self.count;
        }
    }
}

impl std::fmt::Debug for KeyPages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyPages").finish_non_exhaustive()
    }
}
