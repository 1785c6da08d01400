//! The bytes of a journal entry.

use std::io::BufRead;

use bytes::Bytes;
use uuid::Uuid;

use crate::segment::{array, u32_at, u64_at};
use pilgrimage_core::types::{Offset, Partition, TopicId};

/// The first four bytes of an entry: `PLJ` and the format version.
const MAGIC: [u8; 4] = *b"PLJ\x01";
pub(super) const HEADER_LEN: usize = 64;
/// Most bytes of batches in an entry. This bounds the cost of a search after a corrupt one.
pub(super) const MAX_BATCH_BYTES: usize = 128 * 1024;

/// The segment that an entry belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) topic_id: TopicId,
    pub(super) partition: Partition,
    /// Names the marker file without which the entry is obsolete.
    pub(super) token: Uuid,
    pub(super) segment: Offset,
}

/// Whole batches, and their position in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) position: u64,
    pub(super) batches: Bytes,
}

/// Adds an entry to `out`.
pub(super) fn put(out: &mut Vec<u8>, target: &Target, position: u64, batches: &[u8]) {
    let start = out.len();
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(batches.len() as u32).to_le_bytes());
    out.extend_from_slice(&target.partition.0.to_le_bytes());
    out.extend_from_slice(target.topic_id.0.as_bytes());
    out.extend_from_slice(target.token.as_bytes());
    out.extend_from_slice(&target.segment.0.to_le_bytes());
    out.extend_from_slice(&position.to_le_bytes());
    out.extend_from_slice(batches);
    let crc = crc32c::crc32c(&out[start + 8..]);
    out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
}

/// The valid entries of a file. Entries do not depend on each other, so invalid bytes are skipped. A record that
/// imitates an entry has no effect, because its producer cannot know a token.
pub(super) fn parse(file: &Bytes) -> Vec<(Target, Write)> {
    let (mut entries, mut at) = (Vec::new(), 0);
    // Padding is skipped at the speed of `memchr`.
    while let Ok(skipped @ 1..) = (&file[at..]).skip_until(MAGIC[0]) {
        at += skipped;
        if let Some((target, write)) = parse_one(file, at - 1) {
            at += HEADER_LEN + write.batches.len() - 1;
            entries.push((target, write));
        }
    }
    entries
}

fn parse_one(file: &Bytes, at: usize) -> Option<(Target, Write)> {
    let len = u32_at(file, at + 8) as usize;
    if array(file, at) != MAGIC || MAX_BATCH_BYTES < len {
        return None;
    }
    let b = file.get(at..at + HEADER_LEN + len)?;
    if u32_at(b, 4) != crc32c::crc32c(&b[8..]) {
        return None;
    }
    let target = Target {
        partition: Partition(u32_at(b, 12)),
        topic_id: TopicId(Uuid::from_bytes(array(b, 16))),
        token: Uuid::from_bytes(array(b, 32)),
        segment: Offset(u64_at(b, 48)),
    };
    let write = Write {
        position: u64_at(b, 56),
        batches: file.slice_ref(&b[HEADER_LEN..]),
    };
    Some((target, write))
}
