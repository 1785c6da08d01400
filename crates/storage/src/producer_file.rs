//! The file with a log's producer state at one offset. It can be much larger than that state is in memory, so it is
//! read and written in pieces.

use std::io::{self, BufReader, BufWriter, IoSlice, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use crc32c::{Crc32cReader, Crc32cWriter};

use super::disk::{DiskFile, OpenMode, read_full};
use super::error::{Attempt, StorageError};
use super::segment::{PRODUCERS, Place, Segment, u32_at, u64_at};
use pilgrimage_core::producer::Producers;
use pilgrimage_core::producer::memory::{self, Host, Omitted};
use pilgrimage_core::types::Offset;

/// The first four bytes of a file: `PLP` and the format version.
const MAGIC: [u8; 4] = *b"PLP\x01";
/// The same if it has an overflow section.
const EXTENDED_MAGIC: [u8; 4] = *b"PLP\x02";
/// Bytes before the state.
const FILE_HEADER: usize = 40;
/// The checksum covers everything from here on.
const CHECKED_FROM: usize = 8;
const BUFFER_BYTES: usize = 64 * 1024;

/// A file and a position in it.
struct Cursor(Arc<dyn DiskFile>, u64);

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_full(self.0.as_ref(), buffer, self.1).inspect(|count| self.1 += *count as u64)
    }
}

impl Write for Cursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all_at(&mut [IoSlice::new(bytes)], self.1)?;
        self.1 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes the state as of the beginning of the segment at `base`. It is not flushed, because the log can be read again.
pub(super) fn store(
    place: &Place,
    base: Offset,
    prev_crc: u32,
    state: &Producers,
) -> Result<(), StorageError> {
    let path = place.segment_path(base).with_extension(PRODUCERS);
    create(place, &path, (base, prev_crc), state, None).map(drop)
}

/// The same where no earlier segment will have what a full snapshot leaves out. If it fails, the former file stays.
pub(super) fn store_extended(
    place: &Place,
    base: Offset,
    prev_crc: u32,
    state: &Producers,
) -> Result<(), StorageError> {
    if !(place.extends_snapshots() && memory::fills_snapshot(state)) {
        return store(place, base, prev_crc, state);
    }
    let path = place.segment_path(base).with_extension(PRODUCERS);
    let new = path.with_extension("producers.tmp");
    // It must not fill a disk on which a trim is to make room.
    let room = place.disk.space(&place.dir).map_or(0, |(free, _)| free / 2);
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    create(place, &new, (base, prev_crc), state, Some(room))
        .and_then(|file| file.sync_all().attempt("fsync", &new))
        .and_then(|()| place.disk.rename(&new, &path).attempt("rename", &new))
        .inspect_err(|_| place.remove_quietly(&new))
}

fn create(
    place: &Place,
    path: &Path,
    start: (Offset, u32),
    state: &Producers,
    overflow_bytes: Option<usize>,
) -> Result<Arc<dyn DiskFile>, StorageError> {
    place.remove_quietly(path);
    let file = place
        .disk
        .open(path, OpenMode::Create)
        .attempt("create", path)?;
    let rest = Cursor(file.clone(), CHECKED_FROM as u64);
    let first = write_checked(place, start, state, overflow_bytes, rest).attempt("write", path)?;
    Cursor(file.clone(), 0)
        .write_all(&first)
        .attempt("write", path)?;
    Ok(file)
}

/// The file that a log inherits if it begins at `start`.
pub(super) fn to_file(
    place: &Place,
    start: Offset,
    state: &Producers,
    is_extended: bool,
) -> Result<Bytes, StorageError> {
    let overflow_bytes = place
        .files
        .deduplication
        .as_ref()
        .filter(|_| is_extended && memory::fills_snapshot(state))
        .map(|it| it.capacity.overflow_bytes);
    let mut bytes = vec![0; CHECKED_FROM];
    let first = write_checked(place, (start, 0), state, overflow_bytes, &mut bytes)
        .attempt("read", &place.dir)?;
    bytes[..CHECKED_FROM].copy_from_slice(&first);
    Ok(bytes.into())
}

/// Writes what the checksum covers, and returns the bytes that go before it.
fn write_checked(
    place: &Place,
    (base, prev_crc): (Offset, u32),
    state: &Producers,
    overflow_bytes: Option<usize>,
    to: impl Write,
) -> io::Result<Vec<u8>> {
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, Crc32cWriter::new(to));
    to.write_all(place.topic_id.0.as_bytes())?;
    to.write_all(&place.partition.0.to_le_bytes())?;
    to.write_all(&prev_crc.to_le_bytes())?;
    to.write_all(&base.0.to_le_bytes())?;
    memory::write(state, overflow_bytes, &mut to)?;
    to.flush()?;
    let magic = overflow_bytes.map_or(MAGIC, |_| EXTENDED_MAGIC);
    Ok([magic, to.get_ref().crc32c().to_le_bytes()].concat())
}

/// The end of the checksum chain and the state that a file has, if it is of this log and offset.
pub(super) fn parse(place: &Place, base: Offset, mut file: impl Read) -> Option<(u32, Producers)> {
    let mut header = [0; FILE_HEADER];
    file.read_exact(&mut header).ok()?;
    let is_extended = header[..4] == EXTENDED_MAGIC;
    if !(is_extended || header[..4] == MAGIC)
        || header[8..24] != *place.topic_id.0.as_bytes()
        || u32_at(&header, 24) != place.partition.0
        || u64_at(&header, 32) != base.0
    {
        return None;
    }
    let file = Crc32cReader::new_with_seed(file, crc32c::crc32c(&header[CHECKED_FROM..]));
    let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
    let state = memory::read(&mut file, is_extended, place.producers_host())?;
    let is_valid = file.get_ref().crc32c() == u32_at(&header, 4) && state.end() <= base;
    is_valid.then_some((u32_at(&header, 28), state))
}

impl Place {
    /// The host for one more state of this log; none outside a node.
    pub(super) fn producers_host(&self) -> Option<Arc<dyn Host>> {
        Some(
            self.files
                .deduplication
                .as_ref()?
                .host((self.topic_id, self.partition), self.first_open.clone()),
        )
    }

    /// The overflow of a snapshot is bounded by a node's memory, so a log outside a node writes none.
    pub(super) fn extends_snapshots(&self) -> bool {
        self.files.deduplication.is_some()
    }

    /// Whether the segment's snapshot may have left out entries that a retry still needs, so that only earlier segments
    /// have them. None if it cannot be read.
    pub(super) fn needs_earlier_segments(&self, segment: &Segment) -> Option<bool> {
        let header = segment.header.as_ref()?;
        let memory = self.files.deduplication.as_ref();
        let Some(memory) = memory.filter(|_| header.marked && !header.after_gap) else {
            return Some(false);
        };
        let file = self
            .disk
            .open(&segment.producers_path(), OpenMode::Read)
            .ok()?;
        let mut file = BufReader::new(Cursor(file, 0));
        let mut start = [0; FILE_HEADER];
        file.read_exact(&mut start).ok()?;
        if start[..4] == EXTENDED_MAGIC {
            return Some(false);
        }
        let omitted = Omitted::read(&mut file, memory.capacity)?;
        Some(omitted.is_needed(memory.protection(self.first_open.get())))
    }

    pub(super) fn read_state(&self, path: &Path, base: Offset) -> Option<(u32, Producers)> {
        parse(
            self,
            base,
            Cursor(self.disk.open(path, OpenMode::Read).ok()?, 0),
        )
    }
}
