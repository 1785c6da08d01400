//! The records inside a batch.

use bytes::Bytes;

use super::kafka::{self, Formats};
use super::{BatchError, Format, Record, StoredRecord, lookalike, varint};
use crate::types::{Offset, Timestamp};
use pilgrimage_kafka_wire as wire;

const FORMAT_BITS: u8 = 0b0000_0011;

/// Appends one record. Layout: `docs/internals/log_format.md`, "Record".
pub(super) fn put_record(
    to: &mut Vec<u8>,
    scratch: &mut Vec<u8>,
    offset_delta: u32,
    timestamp_delta: i64,
    record: &Record,
    is_lookalike: bool,
) {
    scratch.clear();
    scratch.reserve(64);
    scratch.push(record.format as u8);
    varint::put(scratch, offset_delta.into());
    varint::put_signed(scratch, timestamp_delta);
    let key_len = record.key.as_ref().map_or(0, |key| key.len() as u64 + 1);
    varint::put(scratch, key_len);
    if let Some(key) = &record.key {
        scratch.extend_from_slice(key);
    }
    varint::put(scratch, record.headers.len() as u64);
    let headers_start = scratch.len();
    for (name, value) in &record.headers {
        put_header(scratch, name, value);
    }
    if is_lookalike {
        lookalike::mark(scratch, headers_start);
    }
    let value_len = record
        .value
        .as_ref()
        .map_or(0, |value| value.len() as u64 + 1);
    varint::put(scratch, value_len);
    let value = record.value.as_deref().unwrap_or_default();
    varint::put(to, (scratch.len() + value.len()) as u64);
    to.extend_from_slice(scratch);
    to.extend_from_slice(value);
}

/// One record, borrowed from its batch.
#[derive(Debug, Clone, Copy, Eq)]
pub struct RecordRef<'a> {
    /// Its place.
    pub offset: Offset,
    /// Its time.
    pub timestamp: Timestamp,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value; none = tombstone.
    pub value: Option<&'a [u8]>,
    /// What the value is.
    pub format: Format,
    headers: &'a [u8],
    header_count: u32,
    /// Whether `headers` has Kafka's layout.
    is_from_kafka: bool,
}

impl PartialEq for RecordRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        (self.offset, self.timestamp, self.format) == (other.offset, other.timestamp, other.format)
            && (self.key, self.value) == (other.key, other.value)
            && self.headers().eq(other.headers())
            && self.is_lookalike() == other.is_lookalike()
    }
}

impl<'a> RecordRef<'a> {
    /// Names and values of the headers, in order.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + Clone + use<'a> {
        let (mut rest, is_from_kafka) = (self.headers, self.is_from_kafka);
        // Taken apart once already when the record was parsed, so every step succeeds.
        (0..self.header_count).map_while(move |_| match is_from_kafka {
            true => take_kafka_header(&mut rest),
            false => take_header(&mut rest),
        })
    }

    /// Number of headers.
    pub fn header_count(&self) -> usize {
        self.header_count as usize
    }

    /// Key + value + headers, in bytes.
    pub fn size(&self) -> usize {
        self.key.map_or(0, <[u8]>::len)
            + self.value.map_or(0, <[u8]>::len)
            + self
                .headers()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>()
    }

    /// Whether it is marked as a client's record that only looks like a dead letter.
    pub fn is_lookalike(&self) -> bool {
        !self.is_from_kafka && lookalike::has_mark(self.headers)
    }

    /// Whether it looks like a dead letter and has no such mark.
    #[inline]
    pub(super) fn lacks_lookalike_mark(&self) -> bool {
        let names = self.headers().map(|(name, _)| name);
        lookalike::needs_mark(self.header_count(), names) && !self.is_lookalike()
    }

    /// As [`put`](Self::put), with that mark if it lacks it.
    pub(super) fn put_marked(
        &self,
        to: &mut Vec<u8>,
        scratch: &mut Vec<u8>,
        offset_delta: u64,
        time_delta: i64,
    ) {
        let mut headers = self.headers.to_vec();
        if self.lacks_lookalike_mark() {
            lookalike::mark(&mut headers, 0);
        }
        let headers = &headers;
        RecordRef { headers, ..*self }.put(to, scratch, offset_delta, time_delta);
    }

    /// Appends the record to another batch's payload.
    pub(super) fn put(
        &self,
        to: &mut Vec<u8>,
        scratch: &mut Vec<u8>,
        offset_delta: u64,
        time_delta: i64,
    ) {
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, |bytes| bytes.len() as u64 + 1);
        scratch.clear();
        scratch.push(self.format as u8);
        varint::put(scratch, offset_delta);
        varint::put_signed(scratch, time_delta);
        varint::put(scratch, len(self.key));
        scratch.extend_from_slice(self.key.unwrap_or_default());
        varint::put(scratch, self.header_count.into());
        match self.is_from_kafka {
            true => self
                .headers()
                .for_each(|(name, value)| put_header(scratch, name, value)),
            false => scratch.extend_from_slice(self.headers),
        }
        varint::put(scratch, len(self.value));
        let value = self.value.unwrap_or_default();
        varint::put(to, (scratch.len() + value.len()) as u64);
        to.extend_from_slice(scratch);
        to.extend_from_slice(value);
    }

    /// A copy that owns its bytes.
    pub fn to_stored(&self) -> StoredRecord {
        StoredRecord {
            offset: self.offset,
            timestamp: self.timestamp,
            record: Record {
                key: self.key.map(Bytes::copy_from_slice),
                value: self.value.map(Bytes::copy_from_slice),
                format: self.format,
                headers: self
                    .headers()
                    .map(|(n, v)| (n.to_owned(), Bytes::copy_from_slice(v)))
                    .collect(),
                timestamp: Some(self.timestamp),
            },
        }
    }
}

#[inline]
fn put_header(to: &mut Vec<u8>, name: &str, value: &[u8]) {
    varint::put(to, name.len() as u64);
    to.extend_from_slice(name.as_bytes());
    varint::put(to, value.len() as u64);
    to.extend_from_slice(value);
}

/// Records with a null header are not stored in Kafka's layout.
fn take_kafka_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, &'a [u8])> {
    let (name, value) = wire::Headers::take_first(rest)?;
    Some((name, value?))
}

fn take_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, &'a [u8])> {
    let len = varint::take(rest)?;
    let name = std::str::from_utf8(varint::take_bytes(rest, len)?).ok()?;
    let len = varint::take(rest)?;
    Some((name, varint::take_bytes(rest, len)?))
}

/// Iterates over the records of an unpacked payload.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    rest: &'a [u8],
    left: u32,
    base_offset: Offset,
    base_timestamp: Timestamp,
    append_time: Option<Timestamp>,
    last_offset_delta: u32,
    next_delta: u32,
    /// None unless the records have Kafka's layout, which has no place for them.
    formats: Option<Formats<'a>>,
}

impl<'a> Records<'a> {
    pub(super) fn new(payload: &'a [u8], header: &super::Header) -> Self {
        let append_time =
            (header.log_flags & super::flags::APPEND_TIME != 0).then_some(header.append_time);
        let (base_timestamp, formats, rest) = match header.has_kafka_records() {
            true => {
                // Without its parts, the first record is malformed.
                let parts = kafka::split_uncompressed(payload, header);
                let (base_timestamp, formats, rest) = parts.unwrap_or_default();
                (Timestamp(base_timestamp), Some(formats), rest)
            }
            false => (header.base_timestamp, None, payload),
        };
        Self {
            rest,
            formats,
            left: header.record_count,
            base_offset: header.base_offset,
            base_timestamp,
            append_time,
            last_offset_delta: header.last_offset_delta,
            next_delta: 0,
        }
    }

    /// Skips the records before `offset` without decoding them.
    pub fn skip_to(mut self, offset: Offset) -> Self {
        let wanted = offset.0.saturating_sub(self.base_offset.0);
        if self.formats.is_some() {
            while u64::from(self.next_delta) < wanted
                && self.left != 0
                && wire::Record::skip(&mut self.rest)
            {
                (self.next_delta, self.left) = (self.next_delta + 1, self.left - 1);
            }
            return self;
        }
        let skip = |mut rest: &'a [u8]| {
            let len = varint::take(&mut rest)?;
            let delta = varint::take(&mut varint::take_bytes(&mut rest, len)?.get(1..)?)?;
            (delta < wanted).then_some(rest)
        };
        // The iterator reports a malformed record, at which this stops.
        while self.left != 0
            && let Some(rest) = skip(self.rest)
        {
            (self.rest, self.left) = (rest, self.left - 1);
        }
        self
    }

    #[inline]
    fn take_record(&mut self) -> Option<RecordRef<'a>> {
        let len = varint::take(&mut self.rest)?;
        let mut body = varint::take_bytes(&mut self.rest, len)?;
        let (&attributes, rest) = body.split_first()?;
        body = rest;
        if attributes & !FORMAT_BITS != 0 {
            return None;
        }
        let format = Format::from_bits(attributes & FORMAT_BITS)?;
        let delta = u32::try_from(varint::take(&mut body)?).ok()?;
        if delta < self.next_delta || self.last_offset_delta < delta {
            return None;
        }
        self.next_delta = delta.checked_add(1)?;
        let timestamp = self
            .base_timestamp
            .0
            .checked_add(varint::take_signed(&mut body)?)?;
        let key = match varint::take(&mut body)? {
            0 => None,
            len => Some(varint::take_bytes(&mut body, len - 1)?),
        };
        let header_count = u32::try_from(varint::take(&mut body)?).ok()?;
        let headers = body;
        for _ in 0..header_count {
            take_header(&mut body)?;
        }
        let headers = &headers[..headers.len() - body.len()];
        let value = match varint::take(&mut body)? {
            0 => None,
            len => Some(varint::take_bytes(&mut body, len - 1)?),
        };
        if !body.is_empty() {
            return None;
        }
        let offset = self.base_offset.0.checked_add(delta.into())?;
        let timestamp = self.append_time.unwrap_or(Timestamp(timestamp));
        Some(RecordRef {
            offset: Offset(offset),
            timestamp,
            key,
            value,
            format,
            headers,
            header_count,
            is_from_kafka: false,
        })
    }

    /// Such records have consecutive offsets.
    fn take_kafka_record(&mut self, formats: Formats<'a>) -> Option<RecordRef<'a>> {
        let record = wire::Record::take(&mut self.rest, 0, self.base_timestamp.0)?;
        let delta = self.next_delta;
        if record.offset != i64::from(delta) || record.headers.clone().any(|it| it.1.is_none()) {
            return None;
        }
        self.next_delta = delta.checked_add(1)?;
        Some(RecordRef {
            offset: Offset(self.base_offset.0.checked_add(delta.into())?),
            timestamp: self.append_time.or(record.timestamp.map(Timestamp))?,
            key: record.key,
            value: record.value,
            format: formats.of(delta)?,
            headers: record.headers.bytes(),
            header_count: record.headers.len() as u32,
            is_from_kafka: true,
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordRef<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return match self.rest {
                [] => None,
                _ => {
                    self.rest = &[];
                    Some(Err(BatchError::Malformed))
                }
            };
        }
        self.left -= 1;
        let record = match self.formats {
            None => self.take_record(),
            Some(formats) => self.take_kafka_record(formats),
        };
        let Some(record) = record else {
            (self.left, self.rest) = (0, &[]);
            return Some(Err(BatchError::Malformed));
        };
        Some(Ok(record))
    }
}
