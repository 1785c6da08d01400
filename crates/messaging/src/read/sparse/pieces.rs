//! A batch in a temporary file, as small uncompressed batches that can be read and verified alone.
//!
//! Each *piece* covers equally many offsets, and a table before them has their positions. So the memory for a batch
//! does not depend on its size. No part of a file is written twice.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::Instant;

use crate::read::LentBatch;
use pilgrimage_account::Gauge;
use pilgrimage_core::record::seal::SealingKey;
use pilgrimage_core::record::{Batch, Header, RedrivenCopy, Span};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Offset;
use pilgrimage_storage::{Disk, DiskFile, OpenMode, StdDisk};

/// The average bytes of records in a piece.
const PIECE_BYTES: u64 = 1024;
const POSITION_BYTES: usize = size_of::<u32>();

/// A file without a name, which is never flushed.
pub(super) struct PieceFile {
    file: Arc<dyn DiskFile>,
    bytes: AtomicUsize,
    gauge: Gauge,
    /// It exists only in memory.
    key: SealingKey,
    pub(super) created_at: Instant,
}

impl PieceFile {
    /// Its bytes are charged to `gauge`.
    pub(super) fn create(dir: &Path, gauge: &Gauge) -> io::Result<Self> {
        let path = dir.join("split-batches.tmp");
        // A crash between the next two calls may have left one.
        let _ = StdDisk.remove(&path);
        let file = StdDisk.open(&path, OpenMode::Create)?;
        let _ = StdDisk.remove(&path);
        Ok(Self {
            file,
            bytes: AtomicUsize::new(0),
            gauge: gauge.clone(),
            key: SealingKey::generate().0,
            created_at: Instant::now(),
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let position = self.bytes.fetch_add(bytes.len(), Ordering::Relaxed) as u64;
        self.gauge.exchange(0, bytes.len());
        self.file
            .write_all_at(&mut [IoSlice::new(bytes)], position)?;
        Ok(position)
    }

    fn read(&self, buffer: &mut [u8], position: u64) -> Option<()> {
        (self.file.read_at(buffer, position).ok()? == buffer.len()).then_some(())
    }
}

impl Drop for PieceFile {
    fn drop(&mut self) {
        self.gauge.exchange(self.bytes(), 0);
    }
}

/// Where the pieces of one batch are.
#[derive(Clone)]
pub(super) struct Pieces {
    pub(super) file: Arc<PieceFile>,
    pub(super) base: Offset,
    offsets_each: u64,
    position: u64,
    bytes: u32,
    /// The checksum of the batch's header. It ties the pieces to this batch.
    batch_crc: u32,
    is_encrypted: bool,
}

impl Pieces {
    /// None if the batch cannot be split or the disk refuses it. Blocking, and the caller must hold a turn to decompress it.
    pub(super) fn write(file: Arc<PieceFile>, batch: &Batch, is_encrypted: bool) -> Option<Self> {
        let batch = LentBatch::in_callers_turn(batch.clone());
        let (header, unpacked) = (&batch.header, batch.decompress().ok()?);
        let (base, end) = (header.base_offset, header.end_offset());
        let piece_bytes = threshold("piece_bytes", 32, PIECE_BYTES);
        let offsets_each = ((end.0 - base.0) * piece_bytes)
            .checked_div(header.unpacked_len.into())?
            .max(1);
        let count = (end.0 - base.0).div_ceil(offsets_each) as usize;
        let batch_crc = header.header_crc;
        let mut pieces = Self {
            file,
            base,
            offsets_each,
            position: 0,
            bytes: 0,
            batch_crc,
            is_encrypted,
        };
        let mut bytes = Vec::with_capacity(header.unpacked_len as usize / 4 * 5);
        bytes.resize((count + 1) * POSITION_BYTES, 0);
        let mark_start = |bytes: &mut [u8], number: usize| {
            let position = (bytes.len() as u32).to_le_bytes();
            bytes[number * POSITION_BYTES..][..POSITION_BYTES].copy_from_slice(&position);
        };
        let (mut rest, mut records) = (unpacked.records().peekable(), Vec::new());
        for number in 0..count {
            let from = Offset(base.0 + number as u64 * offsets_each);
            let to = end.min(Offset(from.0 + offsets_each));
            records.clear();
            while let Some(record) = rest.next_if(|it| !it.as_ref().is_ok_and(|it| to <= it.offset))
            {
                records.push(record.ok()?);
            }
            let mut span = Span::new(header, from);
            span.add(header, &records);
            span.end_at(to);
            let piece = span.build(None, None).ok()?;
            // A client's record with the headers of a redriven copy would become one by being alone in its batch.
            if records
                .iter()
                .any(|it| RedrivenCopy::of(&piece.header, it).is_some())
            {
                return None;
            }
            mark_start(&mut bytes, number);
            let context = pieces.context(number as u64);
            if is_encrypted {
                bytes.extend(pieces.file.key.seal(piece.bytes(), &context).ok()?);
            } else {
                bytes.extend_from_slice(piece.bytes());
                bytes.extend(checksum(piece.bytes(), &context));
            }
        }
        mark_start(&mut bytes, count);
        (pieces.position, pieces.bytes) = (pieces.file.append(&bytes).ok()?, bytes.len() as u32);
        Some(pieces)
    }

    /// What a piece is verified with, so that a corrupt table cannot lead to another one.
    fn context(&self, number: u64) -> [u8; 8] {
        (u64::from(self.batch_crc) << 32 | number).to_le_bytes()
    }

    /// Appends the piece that covers `offset` if it is valid, and returns its end. Blocking.
    pub(super) fn read(&self, offset: Offset, to: &mut Vec<u8>) -> Option<Offset> {
        let number = offset.0.checked_sub(self.base.0)? / self.offsets_each;
        let mut bounds = [[0; POSITION_BYTES]; 2];
        self.file.read(
            bounds.as_flattened_mut(),
            self.position + number * POSITION_BYTES as u64,
        )?;
        let [start, end] = bounds.map(u32::from_le_bytes);
        let mut piece = vec![0; end.min(self.bytes).checked_sub(start)? as usize];
        self.file
            .read(&mut piece, self.position + u64::from(start))?;
        let context = self.context(number);
        let verified = if self.is_encrypted {
            piece = self.file.key.open(&piece, &context).ok()?;
            &piece[..]
        } else {
            let (piece, stored) = piece.split_last_chunk::<4>()?;
            (checksum(piece, &context) == *stored).then_some(piece)?
        };
        let end = Header::parse(verified).ok()?.end_offset();
        to.extend_from_slice(verified);
        Some(end)
    }
}

fn checksum(piece: &[u8], context: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(context), piece).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_account::Meter;
    use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record, StoredRecord};
    use pilgrimage_core::types::Timestamp;

    fn file(gauge: &Gauge) -> Arc<PieceFile> {
        Arc::new(PieceFile::create(tempfile::tempdir().unwrap().path(), gauge).unwrap())
    }

    fn batch(codec: Codec, records: impl Iterator<Item = Record>) -> Batch {
        let mut builder = BatchBuilder::default();
        for (record, time) in records.zip(0..) {
            builder.push(&record, Timestamp(time));
        }
        builder.build(codec, Producer::default()).unwrap()
    }

    fn jobs(count: usize) -> impl Iterator<Item = Record> {
        (0..count)
            .map(|it| Record::text("secret".repeat(it % 40)).with_header("number", it.to_string()))
    }

    fn record_in(batch: &Batch, offset: u64) -> Option<StoredRecord> {
        let unpacked = batch.unpack().unwrap();
        let mut records = unpacked.records().map(Result::unwrap);
        records
            .find(|it| it.offset.0 == offset)
            .map(|it| it.to_stored())
    }

    fn piece(pieces: &Pieces, offset: u64) -> Option<Batch> {
        let mut bytes = Vec::new();
        let end = pieces.read(Offset(offset), &mut bytes)?;
        assert!(offset < end.0);
        Some(Batch::take(&mut bytes.into()).unwrap())
    }

    #[test]
    fn small_pieces_have_the_records_and_the_gaps_of_their_batch() {
        let [plain, compressed] = [Codec::None, Codec::Zstd].map(|codec| batch(codec, jobs(200)));
        let (unpacked, mut span) = (
            plain.unpack().unwrap(),
            Span::new(&plain.header, Offset::ZERO),
        );
        let kept = unpacked
            .records()
            .map(Result::unwrap)
            .skip(50)
            .step_by(2)
            .take(50);
        span.add(&plain.header, &Vec::from_iter(kept));
        let (compacted, gauge) = (span.build(None, None).unwrap(), Gauge::new(0));
        let file = file(&gauge);
        for (batch, encrypts) in [(&plain, false), (&compressed, true), (&compacted, false)] {
            let pieces = Pieces::write(file.clone(), batch, encrypts).unwrap();
            for offset in 0..200 {
                let piece = piece(&pieces, offset).unwrap();
                assert!(piece.bytes().len() < 4096);
                assert_eq!(record_in(&piece, offset), record_in(batch, offset));
            }
        }
        assert_eq!(gauge.used(), file.bytes());
        drop(file);
        assert_eq!(gauge.used(), 0);
    }

    #[test]
    fn no_corrupt_byte_is_served_and_an_encrypted_file_has_no_plaintext() {
        for encrypts in [false, true] {
            let file = file(&Gauge::new(0));
            let pieces =
                Pieces::write(file.clone(), &batch(Codec::None, jobs(20)), encrypts).unwrap();
            let mut stored = vec![0; file.bytes()];
            file.read(&mut stored, 0).unwrap();
            assert_eq!(stored.windows(6).any(|it| it == b"secret"), !encrypts);
            let valid = piece(&pieces, 19).unwrap();
            let mut refused = 0;
            for (byte, position) in stored.into_iter().zip(0..) {
                let put = |byte: u8| {
                    file.file
                        .write_all_at(&mut [IoSlice::new(&[byte])], position)
                        .unwrap()
                };
                put(byte ^ 4);
                match piece(&pieces, 19) {
                    Some(piece) => assert_eq!(piece, valid),
                    None => refused += 1,
                }
                put(byte);
            }
            assert!(valid.bytes().len() < refused);
        }
    }

    #[test]
    fn no_record_becomes_a_redriven_copy() {
        let topic = batch(Codec::None, jobs(1)).header.topic_id;
        let record = Record::text("x".repeat(2000));
        let marked = RedrivenCopy::mark(&record, topic, &"jobs".parse().unwrap());
        let batch = batch(Codec::None, [record, marked].into_iter());
        assert!(Pieces::write(file(&Gauge::new(0)), &batch, false).is_none());
    }
}
