//! Batches in the form that the binary clients of every release read.

use bytes::Bytes;

use crate::error::ApiError;
use pilgrimage_core::record::{BatchError, kafka, split_batches};
use pilgrimage_core::types::Code;

/// Converts the batches that have a Kafka payload. They stay compressed, so their size hardly changes.
pub(crate) async fn native(batches: Bytes) -> Result<Bytes, ApiError> {
    if !kafka::has_payloads(&batches) {
        return Ok(batches);
    }
    let convert = move || {
        let mut converted = Vec::with_capacity(batches.len());
        for batch in split_batches(batches)? {
            converted.extend_from_slice(batch.without_kafka_payload()?.bytes());
        }
        Ok::<_, BatchError>(Bytes::from(converted))
    };
    match tokio::task::spawn_blocking(convert).await {
        Ok(converted) => {
            converted.map_err(|error| ApiError::new(Code::Internal, error.to_string()))
        }
        Err(_) => Err(ApiError::new(Code::NotReady, "the node is shutting down")),
    }
}
