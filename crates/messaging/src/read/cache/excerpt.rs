//! The batches of one read in a form from which a few records can be taken without decompressing or walking the others.

use std::ops::Range;

use bytes::Bytes;

use crate::read::{Amount, LentBatch, RecordCursor};
use pilgrimage_core::record::{Batch, Header, Span};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Offset;

/// The bytes of records from which a piece ends.
const PIECE_BYTES: usize = 4096;
/// What a record usually takes in a batch besides its key, value and headers.
const RECORD_OVERHEAD: usize = 8;
/// Splitting a batch costs as much as a few reads of it, so it must be enough for this many.
const READS_TO_SPLIT: u32 = 4;
/// Further batches are split only up to here, because their reader may not come back.
const SPLIT_AHEAD_BYTES: usize = 256 * 1024;

/// Adjacent batches. Those that have many more records than their reader wanted are split into small uncompressed *pieces*.
#[derive(Debug, Default)]
pub(super) struct Excerpt {
    batches: Vec<u8>,
    /// The first offset and the position of each batch.
    starts: Vec<(Offset, usize)>,
    end: Offset,
    /// The most records in a large or compressed batch that was not split.
    unsplit_records: u32,
}

fn is_costly(batch: &Header) -> bool {
    batch.is_compressed() || 2 * piece_bytes() < batch.batch_len as usize
}

fn is_worth_splitting(batch_records: u32, wanted: u32) -> bool {
    wanted.max(1) <= batch_records / READS_TO_SPLIT
}

fn will_split(batch: &Header, wanted: u32) -> bool {
    is_costly(batch) && is_worth_splitting(batch.record_count, wanted)
}

fn piece_bytes() -> usize {
    threshold("cached_piece_bytes", 256, PIECE_BYTES)
}

/// The bytes of a batch's pieces, with room for their headers.
fn split_bytes(batch: &Header) -> usize {
    batch.unpacked_len as usize / 4 * 5 + PIECE_BYTES
}

impl Excerpt {
    /// The first batches of a read that are worth keeping for a reader of `wanted` records, and the bytes of their
    /// excerpt, up to `most_bytes`. None if that would not serve at least two such reads.
    pub(super) fn plan(read: &Bytes, wanted: u32, most_bytes: usize) -> Option<(Bytes, usize)> {
        let (mut taken, mut bytes, mut records) = (0, 0, 0);
        while let Some(Ok(batch)) = read.get(taken..).map(Header::parse) {
            let splits = will_split(&batch, wanted);
            let needs = match splits {
                true => split_bytes(&batch),
                false => batch.batch_len as usize,
            };
            let count = u64::from(batch.record_count);
            if taken == 0 && splits && most_bytes < needs {
                // A window of it has to do.
                let fitting = count * most_bytes as u64 / needs as u64;
                (taken, bytes, records) = (batch.batch_len as usize, most_bytes, fitting);
                break;
            }
            if most_bytes < bytes + needs || (splits && SPLIT_AHEAD_BYTES < bytes) {
                break;
            }
            taken += batch.batch_len as usize;
            (bytes, records) = (bytes + needs, records + count);
        }
        let is_partial = 2 * u64::from(wanted.max(1)) <= records && taken <= read.len();
        is_partial.then(|| (read.slice(..taken), bytes))
    }

    /// Up to `most_bytes` of the batches. None if that does not cover `from`. It ends before a corrupt record, which its
    /// reader then meets in the log.
    pub(super) fn of(
        mut cursor: RecordCursor,
        from: Offset,
        wanted: u32,
        most_bytes: usize,
    ) -> Option<Self> {
        let mut builder = Builder {
            excerpt: Self::default(),
            from,
            most_bytes,
        };
        builder.excerpt.batches.reserve_exact(most_bytes);
        while let Ok(batch) = cursor.next_batch()
            && builder.add(&batch, wanted).is_some()
        {}
        let mut excerpt = builder.excerpt;
        excerpt.batches.shrink_to_fit();
        excerpt.starts.shrink_to_fit();
        excerpt.offsets().contains(&from).then_some(excerpt)
    }

    pub(super) fn offsets(&self) -> Range<Offset> {
        self.starts.first().map_or(self.end, |it| it.0)..self.end
    }

    pub(super) fn memory(&self) -> usize {
        self.batches.len() + size_of_val(&self.starts[..])
    }

    /// Whether it is of use to a reader of `wanted` records at `from`. One that wants all of it gets the stored batches.
    pub(super) fn suits(&self, from: Offset, wanted: u32) -> bool {
        let Range { start, end } = self.offsets();
        let wants_all = from == start && end.0 - start.0 <= wanted.into();
        !wants_all && !is_worth_splitting(self.unsplit_records, wanted)
    }

    /// The batches from the one that covers `from`, at least one, and their offsets. They are a copy, so that a slow
    /// client does not hold the whole excerpt.
    pub(super) fn part(&self, from: Offset, amount: Amount) -> (Bytes, Range<Offset>) {
        let first = self.starts.partition_point(|it| it.0 <= from);
        let (start, position) = self.starts[first.saturating_sub(1)];
        let until = from.0.saturating_add(amount.wanted().into());
        let later = &self.starts[first..];
        let next = later.partition_point(|it| it.0.0 < until && it.1 - position < amount.bytes);
        let (end, end_position) = *later.get(next).unwrap_or(&(self.end, self.batches.len()));
        let batches = Bytes::copy_from_slice(&self.batches[position..end_position]);
        (batches, start..end)
    }
}

struct Builder {
    excerpt: Excerpt,
    from: Offset,
    most_bytes: usize,
}

/// Each method returns none if the excerpt ends there.
impl Builder {
    fn add(&mut self, batch: &LentBatch<'_>, wanted: u32) -> Option<()> {
        let header = &batch.header;
        if will_split(header, wanted) {
            return self.split(batch);
        }
        self.push(batch)?;
        if is_costly(header) {
            self.excerpt.unsplit_records = self.excerpt.unsplit_records.max(header.record_count);
        }
        Some(())
    }

    fn split(&mut self, batch: &LentBatch<'_>) -> Option<()> {
        let (header, unpacked) = (&batch.header, batch.decompress().ok()?);
        let mut base = self.window_start(header);
        let (mut rest, mut records, mut bytes) = (unpacked.records().skip_to(base), Vec::new(), 0);
        let piece_bytes = piece_bytes();
        // Each piece has two records at least, because one that is alone in its batch could be taken for a redriven copy.
        while let Some(record) = rest.next() {
            let record = record.ok()?;
            bytes += record.size() + RECORD_OVERHEAD;
            records.push(record);
            if piece_bytes <= bytes && 1 < records.len() && rest.clone().nth(1).is_some() {
                let end = Offset(record.offset.0 + 1);
                self.push(&Span::piece(header, base..end, &records).ok()?)?;
                records.clear();
                (base, bytes) = (end, 0);
            }
        }
        let last = (1 < records.len()).then_some(base..header.end_offset())?;
        self.push(&Span::piece(header, last, &records).ok()?)
    }

    /// A batch that is too large has fixed windows, so that readers who go backwards gain too.
    fn window_start(&self, batch: &Header) -> Offset {
        let windows = split_bytes(batch).div_ceil(self.most_bytes.max(1)) as u64;
        let each = (u64::from(batch.last_offset_delta) + 1).div_ceil(windows);
        let inside = self.from.0.saturating_sub(batch.base_offset.0);
        Offset(batch.base_offset.0 + inside / each * each)
    }

    fn push(&mut self, batch: &Batch) -> Option<()> {
        let (excerpt, bytes) = (&mut self.excerpt, batch.bytes());
        // The records before the wanted one may be larger than the others.
        if self.most_bytes < excerpt.batches.len() + bytes.len() && excerpt.end <= self.from {
            excerpt.batches.clear();
            excerpt.starts.clear();
        }
        if self.most_bytes < excerpt.batches.len() + bytes.len() {
            return None;
        }
        let start = (batch.header.base_offset, excerpt.batches.len());
        excerpt.starts.push(start);
        excerpt.batches.extend_from_slice(bytes);
        excerpt.end = batch.header.end_offset();
        Some(())
    }
}
