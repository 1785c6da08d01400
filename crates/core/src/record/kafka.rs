//! Kafka's records as ours, and batches that keep them as a Kafka producer has sent them. Layout:
//! `docs/internals/log_format.md`, "Kafka payload".

mod mirrored;
mod produced;
mod uncompressed;

pub use mirrored::{
    Conversion, Converted, Unstorable, mirrored_checksum, mirrored_timestamp, storable,
};
pub use produced::{Payload, ProducedBatch};
pub(super) use uncompressed::{Formats, put_own_records, split_uncompressed};

use bytes::{Buf, Bytes};
use serde::de::IgnoredAny;

use super::header::BODY_AT;
use super::payload::put_record;
use super::{Batch, Format, HEADER_LEN, Header, Record, check_json, flags};
use crate::types::Timestamp;
use pilgrimage_kafka_wire::{self as wire, Compression, PayloadCrc, TimestampType};

/// The most headers of one record. A decoded header takes many times the memory of an empty one on the wire.
const HEADERS: usize = 65_536;
/// Kafka's records may be at most so many times as long as ours, which bounds the memory for converting them.
pub const MAX_GROWTH: usize = 2;

/// Our headers cannot be null, so a null one is stored as an empty value, under its name with this suffix.
const NULL_SUFFIX: &str = ";null";

/// A produced record, whose bytes are slices of `buffer`.
#[inline]
pub fn from_kafka(record: wire::Record<'_>, buffer: &Bytes) -> Result<Record, &'static str> {
    binary_from_kafka(record, buffer).map(with_format)
}

/// The same with a binary value, which saves reading it. A format only describes the value, so it cannot make a record invalid.
#[inline]
pub fn binary_from_kafka(record: wire::Record<'_>, buffer: &Bytes) -> Result<Record, &'static str> {
    let headers = record.headers.take(HEADERS + 1);
    let headers = headers.map(|(name, value)| match value {
        None => Ok((format!("{name}{NULL_SUFFIX}"), Bytes::new())),
        Some([]) if name.ends_with(NULL_SUFFIX) => {
            Err("an empty header whose name ends in \";null\" is reserved for null headers")
        }
        Some(value) => Ok((name.to_owned(), buffer.slice_ref(value))),
    });
    let headers = match headers.len() {
        0 => Vec::new(),
        _ => headers.collect::<Result<_, _>>()?,
    };
    if HEADERS < headers.len() {
        return Err("a record may have at most 65536 headers");
    }
    Ok(Record {
        key: record.key.map(|key| buffer.slice_ref(key)),
        value: record.value.map(|value| buffer.slice_ref(value)),
        format: Format::Binary,
        headers,
        timestamp: record.timestamp.map(Timestamp),
    })
}

#[inline]
fn with_format(mut record: Record) -> Record {
    if let Some(value) = &record.value {
        record.format = format_of(value, &record.headers);
    }
    record
}

/// Chooses as `/publish` does, except that a value never has to match its content type. A compressed payload does not
/// store the result, so a change here would change stored records.
#[inline]
fn format_of(value: &[u8], headers: &[(String, Bytes)]) -> Format {
    // The schema registry's wire format starts with a zero byte, and is often valid UTF-8.
    let Some(text) = str::from_utf8(value)
        .ok()
        .filter(|text| !text.starts_with('\0'))
    else {
        return Format::Binary;
    };
    let mut headers = headers.iter().rev();
    let Some((_, kind)) = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-type"))
    else {
        return Format::Text;
    };
    let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default();
    let kind = kind.trim_ascii().to_ascii_lowercase();
    let says_json = kind == b"application/json" || kind.ends_with(b"+json");
    if says_json && serde_json::from_str::<IgnoredAny>(text).is_ok() && check_json(text).is_ok() {
        Format::Json
    } else if says_json || kind.is_empty() || kind.starts_with(b"text/") {
        Format::Text
    } else {
        Format::Binary
    }
}

/// A stored header as Kafka clients have written it.
#[inline]
pub fn header_to_kafka<'a>((name, value): (&'a str, &'a [u8])) -> wire::Header<'a> {
    match name.strip_suffix(NULL_SUFFIX) {
        Some(name) if value.is_empty() => (name, None),
        _ => (name, Some(value)),
    }
}

/// A decrypted batch with a Kafka payload, as a fetch returns it; none for any other.
pub fn to_kafka(batch: &Batch) -> Option<wire::Batch> {
    let header = Some(&batch.header).filter(|it| it.has_kafka_payload() && it.key_id == 0)?;
    let mut payload = batch
        .bytes()
        .slice(HEADER_LEN + usize::from(header.extension_len)..);
    let compression = Compression::from_id(payload.try_get_u8().ok()?.into()).ok()?;
    let base_timestamp = payload.try_get_i64_le().ok()?;
    if header.has_kafka_records() {
        payload.advance(Formats::bytes_for(header.record_count).min(payload.len()));
    }
    let (timestamp_type, max_timestamp) = match header.log_flags & flags::APPEND_TIME {
        0 => (TimestampType::CreateTime, header.max_timestamp),
        _ => (TimestampType::LogAppendTime, header.append_time),
    };
    Some(wire::Batch {
        base_offset: header.base_offset.0.cast_signed(),
        last_offset_delta: header.last_offset_delta.try_into().ok()?,
        compression,
        timestamp_type,
        is_transactional: false,
        is_control: false,
        base_timestamp,
        max_timestamp: max_timestamp.0,
        producer: None,
        record_count: header.record_count as usize,
        payload,
    })
}

/// The checksum of the records that [`to_kafka`] has returned as `sent`. It follows from the stored one, so a consumer
/// notices any change since they were produced.
pub fn payload_crc(batch: &Batch, sent: &wire::Batch) -> PayloadCrc {
    let body = &batch.bytes()[BODY_AT..];
    PayloadCrc::of_suffix(body, batch.header.body_crc, sent.payload.len())
}

/// The records of a compressed payload, in the bytes that a [`BatchBuilder`](super::BatchBuilder) would make of them. None if
/// it is damaged.
pub(super) fn convert(batch: &Batch) -> Option<Vec<u8>> {
    let (len, base) = (
        batch.header.unpacked_len as usize,
        batch.header.base_timestamp,
    );
    let sent = wire::Batch {
        timestamp_type: TimestampType::CreateTime,
        ..to_kafka(batch)?
    };
    let records = sent.accepted_records(MAX_GROWTH * len).ok()?;
    let mut converted = Vec::with_capacity(len.min(MAX_GROWTH * records.bytes().len()));
    let mut scratch = Vec::new();
    for (record, index) in records.iter().zip(0..) {
        let record = from_kafka(record.ok()?, records.bytes()).ok()?;
        let time_delta = record.timestamp?.0.wrapping_sub(base.0);
        put_record(
            &mut converted,
            &mut scratch,
            index,
            time_delta,
            &record,
            false,
        );
        if len < converted.len() {
            return None;
        }
    }
    Some(converted)
}

/// Whether any of these batches has a Kafka payload.
pub fn has_payloads(mut batches: &[u8]) -> bool {
    while let Ok(header) = Header::parse(batches) {
        if header.has_kafka_payload() {
            return true;
        }
        batches = batches.get(header.batch_len as usize..).unwrap_or_default();
    }
    false
}

#[cfg(test)]
mod tests;
