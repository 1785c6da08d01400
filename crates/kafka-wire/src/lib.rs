//! The Kafka protocol as bytes: frames, messages and record batches. Nothing here does I/O.
//!
//! A server reads four bytes, checks them with [`frame_len`], passes that many further bytes to [`decode_request`], and
//! sends the [`Frame`] from [`RequestHeader::respond`]. A client uses [`encode_request`] and [`decode_response`].
//!
//! No input causes a panic, and [`limits`] bounds what it can allocate. Decoded [`bytes::Bytes`] are slices of their
//! frame and keep all of it in memory, so copy those that outlive the request.

mod api;
mod batch;
mod chunks;
mod consumer;
mod declare;
mod declined;
mod error_code;
mod features;
mod field;
mod frame;
mod header;
pub mod limits;
pub mod messages;
mod reader;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod writer;

pub use api::{ApiKey, Request, RequestBody, ResponseBody};
pub use batch::{
    Batch, BatchError, BatchWriteError, BatchWriter, Batches, Compression, ConvertedMessages,
    Header, Headers, PayloadCrc, Producer, Record, RecordIter, Records, TimestampType,
    convert_messages, is_message_set,
};
pub use chunks::Chunks;
pub use consumer::{Assignment, CONSUMER_PROTOCOL_TYPE, Subscription, TopicPartitions};
pub use declined::decline;
pub use error_code::ErrorCode;
pub use features::WithFeatures;
pub use field::Float;
pub use frame::{Frame, FrameError, frame_len};
pub use header::{
    RequestError, RequestHeader, decode_request, decode_request_within, decode_response,
    encode_request, unsupported_api_versions,
};
pub use reader::{DecodeError, Malformed};
pub use writer::EncodeError;
