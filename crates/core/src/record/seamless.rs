//! Batches of a compacted or trimmed log in the form that every client accepts: each starts where the one before ended.

use bytes::Bytes;

use super::{Batch, BatchError, Header, Span, split_batches};
use crate::types::{FetchPosition, Offset};

/// Stretches `batches` over the holes that empty batches have left between them, so that they cover the offsets from
/// `from` to `end`. A first batch that was rewritten is cut at `from`: the reader may have had its start from an
/// earlier version of the segment. None if a batch would become too large.
pub fn seamless(batches: Bytes, from: Offset, end: FetchPosition) -> Option<Bytes> {
    if is_seamless(&batches, from, end.offset) {
        return Some(batches);
    }
    let mut out = Vec::with_capacity(batches.len());
    let (mut start, mut batches) = (from, split_batches(batches).ok()?.into_iter().peekable());
    while let Some(batch) = batches.next() {
        let next = batches.peek().map_or(end, |next| FetchPosition {
            offset: next.header.base_offset,
            epoch: Some(next.header.leader_epoch),
        });
        let fits = starts_at(&batch.header, start) && batch.header.end_offset() == next.offset;
        match fits {
            true => out.extend_from_slice(batch.bytes()),
            false => out.extend_from_slice(stretch(&batch, start, next)?.bytes()),
        }
        start = next.offset;
    }
    Some(out.into())
}

/// Rewrites the first batch without its records below `start`, if `start` lies within it.
///
/// # Errors
/// That batch is corrupt.
pub fn cut_at(batches: Bytes, start: Offset) -> Result<Bytes, BatchError> {
    let mut rest = batches.clone();
    let first = Batch::take(&mut rest)?;
    if start <= first.header.base_offset || first.header.end_offset() <= start {
        return Ok(batches);
    }
    let unpacked = first.unpack()?;
    let records: Result<Vec<_>, _> = unpacked.records().skip_to(start).collect();
    let mut span = Span::new(&first.header, start);
    span.add(&first.header, &records?);
    let level = span.was_compressed().then_some(1);
    Ok([&span.build(level, None)?.bytes()[..], &rest]
        .concat()
        .into())
}

fn starts_at(header: &Header, offset: Offset) -> bool {
    header.base_offset == offset || (header.base_offset < offset && !header.is_rewritten())
}

fn is_seamless(mut batches: &[u8], mut at: Offset, end: Offset) -> bool {
    while let Ok(header) = Header::parse(batches)
        && starts_at(&header, at)
    {
        at = header.end_offset();
        batches = batches.get(header.batch_len as usize..).unwrap_or_default();
    }
    batches.is_empty() && at == end
}

/// The batch's records from `start` on, in a batch that spans the offsets up to `end`.
fn stretch(batch: &Batch, start: Offset, end: FetchPosition) -> Option<Batch> {
    u32::try_from(end.offset.0.checked_sub(start.0 + 1)?).ok()?;
    let mut header = batch.header.clone();
    // The reader continues from `end` with this epoch, which must not be older than the log's there.
    if header.end_offset() < end.offset {
        header.leader_epoch = end.epoch.unwrap_or(header.leader_epoch);
    }
    let unpacked = batch.unpack().ok()?;
    let records: Result<Vec<_>, _> = unpacked.records().skip_to(start).collect();
    let mut span = Span::new(&header, start);
    span.add(&header, &records.ok()?);
    span.end_at(end.offset);
    let level = span.was_compressed().then_some(1);
    span.build(level, None).ok()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::record::{BatchBuilder, Codec, Producer, Record, count_records, with_records};
    use crate::types::Timestamp;

    /// Rewritten batches with these spans, and records at the offsets in `live`.
    fn log(spans: &[Range<u64>], live: &[u64]) -> Bytes {
        let mut builder = BatchBuilder::default();
        (0..100).for_each(|n| builder.push(&Record::text(n.to_string()), Timestamp(n)));
        let dense = builder.build(Codec::None, Producer::default()).unwrap();
        let unpacked = dense.unpack().unwrap();
        let batches = spans.iter().map(|offsets| {
            let mut records: Vec<_> = unpacked.records().map(Result::unwrap).collect();
            records.retain(|it| offsets.contains(&it.offset.0) && live.contains(&it.offset.0));
            let mut span = Span::new(&dense.header, Offset(offsets.start));
            span.add(&dense.header, &records);
            span.end_at(Offset(offsets.end));
            Bytes::from(span.build(None, None).unwrap())
        });
        batches.collect::<Vec<_>>().concat().into()
    }

    #[test]
    fn records_are_counted_and_not_offsets() {
        let log = log(&[0..10, 10..50, 50..90], &[2, 3, 60, 70]);
        for (from, max, count, next) in [
            (0, 9, 4, 90),
            (0, 2, 2, 10),
            (3, 2, 2, 61),
            (4, 1, 1, 61),
            (71, 5, 0, 90),
        ] {
            let counted = count_records(&log, Offset(from), max);
            assert_eq!(counted, (count, Offset(next)), "{from} {max}");
        }
    }

    #[test]
    fn a_cut_leaves_out_the_records_below_it() {
        let live = [2, 5, 6, 60];
        let stored = log(&[0..10, 10..70], &live);
        for start in [0, 3, 6, 9] {
            let cut = cut_at(stored.clone(), Offset(start)).unwrap();
            assert_eq!(cut, log(&[start..10, 10..70], &live), "{start}");
        }
    }

    #[test]
    fn empty_batches_are_folded_into_their_neighbours() {
        let live = [2, 5, 60];
        let stored = log(&[0..10, 10..50, 50..70, 70..90], &live);
        for (from, spans) in [
            (0, &[0..50, 50..90][..]),
            (3, &[3..50, 50..90]),
            (6, std::slice::from_ref(&(6..90))),
        ] {
            let batches = with_records(stored.clone(), Offset(from));
            let sent = seamless(batches, Offset(from), Offset(90).into());
            assert_eq!(sent, Some(log(spans, &live)), "{from}");
        }
        let too_long = seamless(stored, Offset(0), Offset(1 << 40).into());
        assert_eq!(too_long, None);
    }
}
