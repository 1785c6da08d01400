//! The bounds of the codec. The caller chooses those of a frame and of a decompressed batch.

/// Most array elements and tagged fields of one request, at all depths together. A fetch of all partitions of a node
/// fits, even if each belongs to another topic.
pub const REQUEST_ELEMENTS: usize = 250_000;
/// As [`REQUEST_ELEMENTS`], for a response. Metadata lists every replica twice.
pub const RESPONSE_ELEMENTS: usize = 4_000_000;
/// As [`REQUEST_ELEMENTS`], for one member's subscription or assignment.
pub const CONSUMER_ELEMENTS: usize = REQUEST_ELEMENTS;
/// Longest string, in bytes. Kafka applies this bound to flexible versions too.
pub const STRING_BYTES: usize = i16::MAX as usize;
/// Base-2 logarithm of the largest zstd window. Level 22 declares this much, however small the batch is; only the
/// part that is decompressed into is ever touched.
pub const ZSTD_WINDOW_LOG: u32 = 27;
