//! Marks a client's record that has the headers of a dead letter, so that compaction does not take it for one.
//!
//! The mark is a redundant byte in the length of the first header's name. It changes nothing that a reader sees, every
//! release accepts it, and rewrites copy it with the headers. Layout: `docs/internals/log_format.md`, "Record".

use super::{DEAD_LETTER_QUEUE, varint};

/// The fewest headers that a dead letter has.
const LETTER_HEADERS: usize = 7;

/// Whether a record with these `count` header names needs the mark, unless a queue writes it.
#[inline]
pub(super) fn needs_mark<'a>(count: usize, mut names: impl Iterator<Item = &'a str>) -> bool {
    LETTER_HEADERS <= count && names.any(|name| name == DEAD_LETTER_QUEUE)
}

/// Whether these encoded headers have the mark.
pub(super) fn has_mark(headers: &[u8]) -> bool {
    matches!(headers[..varint::len_at(headers)], [_, .., 0])
}

/// Marks the encoded headers that begin at `start`.
pub(super) fn mark(bytes: &mut Vec<u8>, start: usize) {
    let len = varint::len_at(&bytes[start..]);
    if len != 0 && !has_mark(&bytes[start..]) {
        bytes[start + len - 1] |= 0x80;
        bytes.insert(start + len, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Batch, BatchBuilder, Codec, Producer, Record, Span};
    use crate::types::{Timestamp, TopicSettings};

    const NOW: Timestamp = Timestamp(5);

    fn letter(first_header: &str) -> Record {
        let mut record = Record::text("x".repeat(500)).with_key("k");
        record.timestamp = Some(NOW);
        let names = [first_header, DEAD_LETTER_QUEUE, "a", "b", "c", "d", "e"];
        names
            .into_iter()
            .fold(record, |record, name| record.with_header(name, "v"))
    }

    /// Each record, and whether it has the mark.
    fn read(batch: &Batch) -> Vec<(Record, bool)> {
        let batch = Batch::take(&mut batch.bytes().clone()).unwrap();
        batch.verify().unwrap();
        let unpacked = batch.unpack().unwrap();
        let records = unpacked.records().map(Result::unwrap);
        Vec::from_iter(records.map(|it| (it.to_stored().record, it.is_lookalike())))
    }

    #[test]
    fn the_mark_is_one_redundant_byte() {
        for (plain, marked) in [
            (&[0, 9][..], &[0x80, 0, 9][..]),
            (&[1, b'a'], &[0x81, 0, b'a']),
            (&[0x80, 1, b'a'], &[0x80, 0x81, 0, b'a']),
        ] {
            let mut bytes = plain.to_vec();
            mark(&mut bytes, 0);
            mark(&mut bytes, 0);
            assert_eq!(bytes, marked);
            assert!(has_mark(marked) && !has_mark(plain));
        }
    }

    #[test]
    fn only_a_queue_writes_a_letter_without_the_mark() {
        let (short, long) = (letter("h"), letter(&"h".repeat(200)));
        let mut other = short.clone();
        other.headers.truncate(2);
        for codec in [Codec::None, Codec::Zstd] {
            let mut builder = BatchBuilder::default();
            builder.push(&short, NOW);
            builder.push(&other, NOW);
            builder.push_from_queue(&long, NOW);
            let batch = builder.build(codec, Producer::default()).unwrap();
            let mut expected = [
                (short.clone(), true),
                (other.clone(), false),
                (long.clone(), false),
            ];
            assert_eq!(read(&batch), expected);

            let unpacked = batch.unpack().unwrap();
            let records = Vec::from_iter(unpacked.records().map(Result::unwrap));
            let mut span = Span::new(&batch.header, batch.header.base_offset);
            span.add(&batch.header, &records);
            assert_eq!(read(&span.build(Some(9), None).unwrap()), expected);

            let admitted = batch
                .clone()
                .admit(&TopicSettings::default(), NOW, |_| Ok(()));
            let admitted = admitted.unwrap();
            expected[2].1 = true;
            assert_eq!(read(&admitted), expected);
            assert_eq!(admitted.header.codec, codec);
        }
    }
}
