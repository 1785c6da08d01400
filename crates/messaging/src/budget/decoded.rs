//! What a record takes in memory once it is decoded, which can be a hundred times its size in a request or a batch.

use bytes::Bytes;

use pilgrimage_core::record::Record;

/// The memory of a decoded record, of its place in a batch and of its position in a response.
pub const DECODED_RECORD_BYTES: usize = 256;
/// What the allocator adds to the name and the value of a header.
const ALLOCATION_BYTES: usize = 32;

/// The memory of a record's headers.
pub fn header_memory(record: &Record) -> usize {
    let headers = record.headers.iter();
    let texts = headers.map(|(name, value)| name.len() + value.len() + ALLOCATION_BYTES);
    record.headers.capacity() * size_of::<(String, Bytes)>() + texts.sum::<usize>()
}

/// The memory of a record that was copied out of a batch.
pub(crate) fn record_memory(record: &Record) -> usize {
    let parts = [&record.key, &record.value].into_iter().flatten();
    DECODED_RECORD_BYTES + header_memory(record) + parts.map(Bytes::len).sum::<usize>()
}
