//! Rebuilds batches that a node has refused: because they are too large, as a few kilobytes of zstd can be, or for a
//! record that it cannot store.

use std::ops::Range;

use crate::cursor::{Append, Stop};
use crate::records::{self, DECOMPRESSED_BYTES};
use pilgrimage_api::v1::{MirrorChange, MirrorChangeKind};
use pilgrimage_kafka_wire::{BatchWriter, Batches, Compression, Record, Records, TimestampType};

/// With one more record of the greatest size, a piece still fits into a request.
const PIECE_BYTES: usize = 8 * 1024 * 1024;
/// A piece ends with this many ranges of changes, so that their list fits into a request too.
const PIECE_CHANGES: usize = 1000;
/// Keeps the timestamp that a record has at Kafka.
const TIMESTAMP_HEADER: &str = "kafka-timestamp";

/// How a copy may differ from its origin. Anything else stops its partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Allowed {
    /// It may lack the records that Kafka has deleted before they were copied.
    pub skip_deleted: bool,
    /// It may lack the records that cannot be stored.
    pub skip_unstorable: bool,
    /// It may have the timestamp 0 in place of one that is out of range.
    pub zero_bad_timestamps: bool,
}

/// The start of an append, as a node can store it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) append: Append,
    pub(crate) changes: Vec<MirrorChange>,
}

struct Builder<'a> {
    writer: BatchWriter<'a>,
    allowed: Allowed,
    partition: u32,
    /// Up to where the offsets are dealt with.
    end: u64,
    changes: Vec<MirrorChange>,
    was_compressed: bool,
}

/// The first records of `append`, with the changes that are allowed.
///
/// # Errors
/// If the first record needs another change.
pub(crate) fn first_piece(
    append: &Append,
    partition: u32,
    allowed: Allowed,
) -> Result<Piece, Stop> {
    let mut plain = Vec::new();
    let mut builder = Builder {
        writer: BatchWriter::new(&mut plain, TimestampType::CreateTime),
        allowed,
        partition,
        end: append.first.max(append.offsets.start),
        changes: Vec::new(),
        was_compressed: false,
    };
    let start = builder.end;
    let end = match builder.add_all(append) {
        Ok(true) => append.offsets.end,
        Err(stop) if builder.end == start => return Err(stop),
        Ok(false) | Err(_) => builder.end,
    };
    let (changes, was_compressed) = (std::mem::take(&mut builder.changes), builder.was_compressed);
    drop(builder);
    let batches = records::packed(plain, was_compressed);
    let append = Append {
        offsets: append.offsets.start..end,
        first: append.first,
        batches: batches.map_err(|error| Stop::Unreadable(start, error))?,
    };
    Ok(Piece { append, changes })
}

impl Builder<'_> {
    /// Returns false if the piece is full before the end.
    fn add_all(&mut self, append: &Append) -> Result<bool, Stop> {
        for batch in Batches::new(append.batches.clone()) {
            let batch = batch.map_err(|error| Stop::Unreadable(self.end, error))?;
            self.was_compressed |= batch.compression != Compression::None;
            let records = match batch.records(DECOMPRESSED_BYTES) {
                Ok(records) => records,
                Err(error) => {
                    self.skip(records::offsets_of(&batch), error.to_string())?;
                    continue;
                }
            };
            for record in records::each(&batch, &records) {
                if PIECE_BYTES <= self.writer.buffer_len() || PIECE_CHANGES <= self.changes.len() {
                    return Ok(false);
                }
                match record {
                    Ok(record) => self.add(record, &records)?,
                    Err(offsets) => self.skip(
                        offsets,
                        "it is malformed, or has a header whose name is not UTF-8".into(),
                    )?,
                }
            }
        }
        Ok(true)
    }

    fn add(&mut self, record: Record<'_>, records: &Records) -> Result<(), Stop> {
        let offset = record.offset.cast_unsigned();
        let offsets = offset..offset.saturating_add(1);
        if offset < self.end {
            return Ok(());
        } else if let Some(why) = records::flaw(&record, records) {
            return self.skip(offsets, why);
        }
        let pushed = match records::bad_timestamp(&record) {
            None => self.writer.push(record),
            Some(time) if !self.allowed.zero_bad_timestamps => {
                return Err(Stop::Timestamp(offset, time));
            }
            Some(time) => {
                let time = time.to_string();
                let original = [(TIMESTAMP_HEADER, Some(time.as_bytes()))];
                self.note(MirrorChangeKind::Timestamp, &offsets);
                self.writer.push(Record {
                    offset: record.offset,
                    timestamp: Some(0),
                    key: record.key,
                    value: record.value,
                    headers: Vec::from_iter(record.headers.chain(original)).into_iter(),
                })
            }
        };
        pushed.map_err(|error| Stop::Unstorable(offset, error.to_string()))?;
        self.end = offsets.end;
        Ok(())
    }

    fn skip(&mut self, offsets: Range<u64>, why: String) -> Result<(), Stop> {
        let offsets = offsets.start.max(self.end)..offsets.end;
        if offsets.is_empty() {
            return Ok(());
        } else if !self.allowed.skip_unstorable {
            return Err(Stop::Unstorable(offsets.start, why));
        }
        self.note(MirrorChangeKind::Unstorable, &offsets);
        self.end = offsets.end;
        Ok(())
    }

    /// A changed timestamp shows in its record, so one range covers them all. Each skipped offset is named.
    fn note(&mut self, kind: MirrorChangeKind, offsets: &Range<u64>) {
        let (first, last) = (offsets.start, offsets.end - 1);
        match self.changes.iter_mut().rfind(|it| it.kind == kind) {
            Some(known) if kind == MirrorChangeKind::Timestamp || known.last + 1 == first => {
                known.last = last
            }
            _ => self.changes.push(MirrorChange {
                partition: self.partition,
                kind,
                first,
                last,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed::tests::{batch, encode};
    use MirrorChangeKind::{Timestamp, Unstorable};
    use pilgrimage_kafka_wire::Batch;

    const MICROSECONDS: i64 = 1_800_000_000_000_000;

    /// Offset 1 has a bad timestamp, 2 a key that is too long, and 4 a header whose name is not UTF-8.
    fn fetched(from: u64) -> Append {
        let odd = Batch {
            base_timestamp: MICROSECONDS,
            ..batch(&[1], b"odd")
        };
        let mut plain = Vec::new();
        let mut writer = BatchWriter::new(&mut plain, TimestampType::CreateTime);
        for (offset, name) in [(3, "x"), (4, "~"), (5, "y")] {
            let headers = [(name, None)].into_iter();
            let record = Record {
                offset,
                timestamp: Some(7),
                key: None,
                value: None,
                headers,
            };
            writer.push(record).unwrap();
        }
        writer.finish();
        let mut named = Batches::new(plain.into()).next().unwrap().unwrap();
        named.payload = named
            .payload
            .iter()
            .map(|it| if *it == b'~' { 0xff } else { *it })
            .collect();
        Append {
            offsets: from..8,
            first: from,
            batches: encode(&[batch(&[0], b"a"), odd, batch(&[2], &[0; 70_000]), named]),
        }
    }

    fn allowing(skip_unstorable: bool, zero_bad_timestamps: bool) -> Allowed {
        Allowed {
            skip_deleted: true,
            skip_unstorable,
            zero_bad_timestamps,
        }
    }

    #[test]
    fn each_option_allows_only_its_own_change() {
        let end =
            |from, allowed| first_piece(&fetched(from), 0, allowed).map(|it| it.append.offsets.end);
        assert_eq!(end(0, allowing(false, false)), Ok(1));
        assert_eq!(
            end(1, allowing(true, false)),
            Err(Stop::Timestamp(1, MICROSECONDS))
        );
        assert_eq!(end(1, allowing(false, true)), Ok(2));
        assert!(matches!(
            end(2, allowing(false, true)),
            Err(Stop::Unstorable(2, _))
        ));
        assert_eq!(end(3, allowing(false, true)), Ok(4));
        assert_eq!(end(2, allowing(true, false)), Ok(8));
    }

    #[test]
    fn the_neighbours_of_a_changed_record_stay_and_every_change_is_named() {
        let piece = first_piece(&fetched(0), 6, allowing(true, true)).unwrap();
        let changes = piece
            .changes
            .iter()
            .map(|it| (it.partition, it.kind, it.first, it.last));
        let expected = [
            (6, Timestamp, 1, 1),
            (6, Unstorable, 2, 2),
            (6, Unstorable, 4, 4),
        ];
        assert_eq!(Vec::from_iter(changes), expected);
        let batch = Batches::new(piece.append.batches).next().unwrap().unwrap();
        let records = batch.records(DECOMPRESSED_BYTES).unwrap();
        let found = records.iter().map(Result::unwrap);
        let found = Vec::from_iter(
            found.map(|mut it| (it.offset, it.timestamp.unwrap(), it.headers.next())),
        );
        let original = Some((TIMESTAMP_HEADER, Some(&b"1800000000000000"[..])));
        assert_eq!(
            found,
            [
                (0, 7, None),
                (1, 0, original),
                (3, 7, Some(("x", None))),
                (5, 7, Some(("y", None)))
            ]
        );
    }
}
