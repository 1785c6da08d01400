//! What readers need for batches from which compaction has removed records.

use std::ops::Range;

use bytes::Bytes;

use super::{Batch, Header};
use crate::types::Offset;

/// Counts the records of `batches` at or after `from`, up to `max`. Also returns where a reader continues
/// after them. It decompresses only a batch with gaps of which it needs a part.
pub fn count_records(batches: &Bytes, from: Offset, max: u64) -> (u64, Offset) {
    let (mut count, mut next, mut position) = (0, from, 0);
    while count < max
        && let Some(Ok(header)) = batches.get(position..).map(Header::parse)
    {
        let (from, end) = (next.max(header.base_offset), header.end_offset());
        let (left, records) = (max - count, u64::from(header.record_count));
        // Exact for a batch without gaps. One that does not decompress is reported by its reader.
        let dense = end.0.saturating_sub(from.0).min(left);
        let mut counted = (dense, Offset(from.0 + dense));
        if from == header.base_offset && records <= left {
            counted = (records, end);
        } else if records <= u64::from(header.last_offset_delta) {
            counted = count_part(batches.slice(position..), from, left).unwrap_or(counted);
        }
        (count, next) = (count + counted.0, counted.1.max(next));
        position += header.batch_len as usize;
    }
    (count, next)
}

/// As [`count_records`], for the first batch. None if it is corrupt.
fn count_part(mut batches: Bytes, from: Offset, max: u64) -> Option<(u64, Offset)> {
    let batch = Batch::take(&mut batches).ok()?;
    let (mut count, mut next) = (0, from);
    for record in batch.unpack().ok()?.records() {
        let offset = record.ok()?.offset;
        if count == max {
            return Some((count, next));
        }
        if from <= offset {
            (count, next) = (count + 1, Offset(offset.0 + 1));
        }
    }
    Some((count, batch.header.end_offset()))
}

/// Leaves out the batches that have no record at or after `from`.
pub fn with_records(batches: Bytes, from: Offset) -> Bytes {
    retain_batches(&batches, |header, range| match from <= header.base_offset {
        true => header.record_count != 0,
        false => count_records(&batches.slice(range), from, 1).0 != 0,
    })
}

/// The batches that `keep` accepts, given the header and the byte range of each. Adjacent ones are not copied.
pub(super) fn retain_batches(
    batches: &Bytes,
    keep: impl Fn(&Header, Range<usize>) -> bool,
) -> Bytes {
    let mut kept: Vec<Range<usize>> = Vec::new();
    let mut position = 0;
    while let Some(Ok(header)) = batches.get(position..).map(Header::parse) {
        let end = batches.len().min(position + header.batch_len as usize);
        match kept.last_mut() {
            _ if !keep(&header, position..end) => {}
            Some(last) if last.end == position => last.end = end,
            _ => kept.push(position..end),
        }
        position = end;
    }
    match &kept[..] {
        [one] => batches.slice(one.clone()),
        _ => {
            let parts: Vec<_> = kept.into_iter().map(|part| &batches[part]).collect();
            parts.concat().into()
        }
    }
}
