//! The limits for the records of a produced batch, where Kafka's differ from those of HTTP.

use crate::configs::Tolerance;
use crate::error::Failure;
use pilgrimage_broker::{LocalTopic, LocalTopics, OrderedBatch};
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Code, TimestampType, limits};
use pilgrimage_kafka_wire::{self as wire, ErrorCode};

#[derive(Debug, Clone, Copy)]
pub(crate) struct RecordRules {
    max_bytes: u32,
    tolerance: Tolerance,
}

impl RecordRules {
    pub(crate) fn new(topics: &LocalTopics, topic: &LocalTopic, sent: &wire::Batch) -> Self {
        let settings = &topic.entry().settings;
        // Kafka limits the batch as it was sent, so compression admits larger records.
        let max_bytes = match sent.encoded_len() <= settings.max_record_bytes as usize {
            true => limits::RECORD_BYTES_MAX,
            false => settings.max_record_bytes,
        };
        let tolerance = match settings.timestamp_type {
            TimestampType::Create => Tolerance::of(topics.kafka_configs(topic.entry().id)),
            TimestampType::Append => Tolerance::default(),
        };
        Self {
            max_bytes,
            tolerance,
        }
    }

    /// Validates the record at `index`, and adds it to the batch.
    pub(crate) fn push(
        self,
        batch: &mut OrderedBatch<'_>,
        index: usize,
        record: Record,
    ) -> Result<(), Failure> {
        if record
            .timestamp
            .is_some_and(|time| !self.tolerance.allows(time, batch.now()))
        {
            let why = "the timestamp is beyond the topic's message.timestamp.before.max.ms or after.max.ms";
            return Err(Failure {
                code: ErrorCode::INVALID_TIMESTAMP,
                ..Failure::of_record(index, why)
            });
        }
        let is_capped = self.max_bytes == limits::RECORD_BYTES_MAX;
        batch
            .push(record, self.max_bytes)
            .map_err(|error| match error.code() {
                Code::TooLarge if is_capped => Failure::above_cap(),
                _ => error.into(),
            })
    }
}
