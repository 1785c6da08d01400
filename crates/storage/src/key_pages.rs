//! One temporary file for the pages of idempotency keys of all logs. It has no name and is never flushed, because a log
//! can always be read again.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk::{Disk, DiskFile, OpenMode, read_full};
use pilgrimage_core::producer::memory::PAGE_BYTES;

/// No page crosses a block of the file system.
const SLOT_BYTES: u64 = PAGE_BYTES.next_power_of_two() as u64;

/// Where a page is, and its checksum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    number: u32,
    crc: u32,
}

pub(super) struct KeyPages(Mutex<Slots>);

struct Slots {
    disk: Arc<dyn Disk>,
    /// Where the file is created with the first page.
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    count: u32,
    free: Vec<u32>,
}

impl KeyPages {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self(Mutex::new(Slots {
            disk,
            path,
            file: None,
            count: 0,
            free: Vec::new(),
        }))
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// None if the disk is full or has failed.
    pub(super) fn write(&self, page: &[u8]) -> Option<Slot> {
        let (file, number) = self.slots().take()?;
        let slot = Slot {
            number,
            crc: crc32c::crc32c(page),
        };
        let written = file.write_all_at(&mut [IoSlice::new(page)], u64::from(number) * SLOT_BYTES);
        written.inspect_err(|_| self.free(slot)).ok().map(|()| slot)
    }

    pub(super) fn read(&self, slot: Slot) -> Option<Vec<u8>> {
        let (file, mut page) = (self.slots().file.clone()?, vec![0; PAGE_BYTES]);
        read_full(
            file.as_ref(),
            &mut page,
            u64::from(slot.number) * SLOT_BYTES,
        )
        .ok()?;
        (crc32c::crc32c(&page) == slot.crc).then_some(page)
    }

    pub(super) fn free(&self, slot: Slot) {
        self.slots().free.push(slot.number);
    }
}

impl Slots {
    fn take(&mut self) -> Option<(Arc<dyn DiskFile>, u32)> {
        if self.file.is_none() {
            // A crash between the next two calls may have left one.
            let _ = self.disk.remove(&self.path);
            self.file = self.disk.open(&self.path, OpenMode::Create).ok();
            let _ = self.disk.remove(&self.path);
        }
        let file = self.file.clone()?;
        let number = self.free.pop().unwrap_or(self.count);
        self.count = self.count.max(number.checked_add(1)?);
        Some((file, number))
    }
}

impl std::fmt::Debug for KeyPages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyPages").finish_non_exhaustive()
    }
}
