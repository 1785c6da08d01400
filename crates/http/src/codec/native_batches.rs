//! Batches in the form that the binary clients of every release read.

use bytes::Bytes;

use crate::AdmittedApp;
use crate::error::ApiError;
use pilgrimage_core::record::{BatchError, kafka, split_batches};
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::types::Code;

/// Converts the batches that have a Kafka payload. Compressed ones stay compressed, so their size hardly changes, but the caller's
/// quota pays for all that was decompressed.
pub(crate) async fn native(app: &AdmittedApp, batches: Bytes) -> Result<Bytes, ApiError> {
    if !kafka::has_payloads(&batches) {
        return Ok(batches);
    }
    let turn = app.budgets.decompression.for_batches(&batches).await;
    let user = app.user.clone();
    let convert = move || {
        let (_turn, mut converted) = (turn, Vec::with_capacity(batches.len()));
        for batch in split_batches(batches)? {
            let header = &batch.header;
            if let Some(user) = user.as_ref().filter(|_| header.has_kafka_payload()) {
                user.count_bytes(header.unpacked_len.saturating_sub(header.batch_len).into());
            }
            batch.put_without_kafka_payload(&mut converted)?;
        }
        Ok::<_, BatchError>(Bytes::from(converted))
    };
    match bulk::spawn(convert).await {
        Ok(converted) => {
            converted.map_err(|error| ApiError::new(Code::Internal, error.to_string()))
        }
        Err(_) => Err(ApiError::new(Code::NotReady, "the node is shutting down")),
    }
}
