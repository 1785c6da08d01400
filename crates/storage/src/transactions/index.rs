//! The marker index: a copy of each marker of a segment. See `docs/internals/log_format.md`, "Marker index".
//!
//! It is never flushed or truncated, so entries may be missing or stale. The log overrules it wherever it can be read.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::cache::{Marker, Markers, Source};
use crate::disk::{DiskFile, OpenMode, copy_range, read_readable};
use crate::files::FileId;
use crate::reader::{LogReader, Shared};
use crate::segment::{Place, Segment};
use pilgrimage_core::record::{Batch, Decision, TransactionTag};
use pilgrimage_core::transaction::OpenTransaction;
use pilgrimage_core::types::Offset;

pub(crate) const MARKERS: &str = "markers";
/// Enough for an encrypted marker.
const ENTRY_BYTES: usize = 224;
/// Bytes that are read and cached together.
const PAGE_BYTES: u64 = 16 * ENTRY_BYTES as u64;

fn encode(first: Offset, marker: &[u8]) -> Vec<u8> {
    let mut entry = [&[0; 4][..], &first.0.to_le_bytes(), marker].concat();
    entry.resize(ENTRY_BYTES, 0);
    let crc = crc32c::crc32c(&entry[4..]);
    entry[..4].copy_from_slice(&crc.to_le_bytes());
    entry
}

fn decode(entry: &[u8]) -> Option<(Marker, Batch)> {
    let (crc, rest) = entry.split_first_chunk()?;
    if u32::from_le_bytes(*crc) != crc32c::crc32c(rest) {
        return None;
    }
    let (first, rest) = rest.split_first_chunk()?;
    let batch = Batch::take(&mut Bytes::copy_from_slice(rest)).ok()?;
    let marker = Marker {
        first: Offset(u64::from_le_bytes(*first)),
        ..Marker::of(TransactionTag::of(rest)?, &batch.header)?
    };
    Some((marker, batch))
}

impl Place {
    pub(crate) fn marker_index_path(&self, base: Offset) -> PathBuf {
        self.segment_path(base).with_extension(MARKERS)
    }

    /// Moves the entries from `to` on out of the index of the segment at `base`, into that of a new segment there.
    pub(crate) fn split_marker_index(&self, base: Offset, to: Offset) -> io::Result<()> {
        const ENTRY: u64 = ENTRY_BYTES as u64;
        let old = match self
            .disk
            .open(&self.marker_index_path(base), OpenMode::Write)
        {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let end = old.len()? / ENTRY * ENTRY;
        let (mut cut, mut entry) = (end, [0; ENTRY_BYTES]);
        while 0 < cut {
            read_readable(old.as_ref(), &mut entry, cut - ENTRY);
            if decode(&entry).is_some_and(|(marker, _)| marker.at < to) {
                break;
            }
            cut -= ENTRY;
        }
        if cut < end {
            let new = self
                .disk
                .open(&self.marker_index_path(to), OpenMode::Create)?;
            copy_range(old.as_ref(), cut..end, new.as_ref(), 0)?;
            old.set_len(cut)?;
        }
        Ok(())
    }
}

/// One segment's index, open for reading.
struct IndexFile {
    file: Arc<dyn DiskFile>,
    len: u64,
}

impl IndexFile {
    fn open(place: &Place, segment: &Segment) -> Option<Self> {
        let path = place.marker_index_path(segment.base);
        let file = place.disk.open(&path, OpenMode::Read).ok()?;
        let len = file.len().ok()?;
        Some(Self { file, len })
    }

    fn pages(&self) -> Range<u64> {
        0..self.len.div_ceil(PAGE_BYTES)
    }

    fn read(&self, page: u64) -> Vec<(Marker, Batch)> {
        let mut bytes = [0; PAGE_BYTES as usize];
        let len = read_readable(self.file.as_ref(), &mut bytes, page * PAGE_BYTES);
        bytes[..len]
            .chunks(ENTRY_BYTES)
            .filter_map(decode)
            .collect()
    }
}

impl Shared {
    /// The segment that holds `offset`, and those after it.
    fn segments_from(&self, offset: Offset) -> impl Iterator<Item = Arc<Segment>> + use<> {
        let segments = self.segments.load_full();
        let next = segments.partition_point(|segment| segment.base <= offset);
        (next.saturating_sub(1)..segments.len()).map(move |at| segments[at].clone())
    }

    /// Adds the marker at offset `at`, whose transaction starts at `first`.
    pub(super) fn index_marker(&self, first: Offset, at: Offset, marker: &[u8]) -> io::Result<()> {
        let segment = self.segments_from(at).next().ok_or(ErrorKind::NotFound)?;
        let (disk, path) = (&self.place.disk, self.place.marker_index_path(segment.base));
        let file = match disk.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == ErrorKind::NotFound => disk.open(&path, OpenMode::Create),
            opened => opened,
        }?;
        // This overwrites a torn entry.
        let end = file.len()? / ENTRY_BYTES as u64 * ENTRY_BYTES as u64;
        file.write_all_at(&mut [IoSlice::new(&encode(first, marker))], end)
    }

    /// The pages with the markers from `from` on. A segment without an index has one empty page, so that each step
    /// costs about the same.
    pub(super) fn index_pages(
        &self,
        history: FileId,
        from: Offset,
    ) -> impl Iterator<Item = Markers> {
        self.segments_from(from).flat_map(move |segment| {
            let (index, id) = (IndexFile::open(&self.place, &segment), segment.id);
            let count = index.as_ref().map_or(1, |index| index.pages().end);
            let page = move |page: u64| {
                let Some(index) = &index else {
                    return Markers::default();
                };
                let end = index.len.min((page + 1) * PAGE_BYTES);
                let (cache, key) = (&self.place.files.markers, (history, Source::Index(id, end)));
                cache.get(&key).unwrap_or_else(|| {
                    let markers = Markers {
                        found: index.read(page).into_iter().map(|it| it.0).collect(),
                        ..Markers::default()
                    };
                    cache.insert(key, markers.clone());
                    markers
                })
            };
            let (mut low, mut high) = (0, if segment.base < from { count } else { 0 });
            while low < high {
                let middle = u64::midpoint(low, high);
                match page(middle).found.last() {
                    Some(last) if last.at < from => low = middle + 1,
                    _ => high = middle,
                }
            }
            (low..count).map(page)
        })
    }
}

impl LogReader {
    /// Copies of the markers among a segment's corrupt offsets, as far as batches before those need them. Blocking.
    pub fn marker_copies(&self, corrupt: Range<Offset>) -> Vec<Batch> {
        let segment = self.shared.segments_from(corrupt.start).next();
        let Some(index) = segment.and_then(|it| IndexFile::open(&self.shared.place, &it)) else {
            return Vec::new();
        };
        let entries = index.pages().flat_map(|page| index.read(page));
        entries
            .filter(|(marker, _)| marker.first < corrupt.start && corrupt.contains(&marker.at))
            .map(|(_, batch)| batch)
            .collect()
    }

    /// The decision of a marker that this log once had for a transaction. Blocking.
    pub fn indexed_decision(&self, open: OpenTransaction) -> Option<Decision> {
        let history = self.shared.transactions.lock().history;
        let mut pages = self.shared.index_pages(history, open.first);
        pages.find_map(|page| Some(page.found.iter().find(|it| it.ends(open))?.decision))
    }
}
