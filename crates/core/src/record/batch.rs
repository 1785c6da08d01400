//! A whole batch: checked, unpacked, assigned its place in a log.

use std::borrow::Cow;
use std::cell::Cell;
use std::io::Read;

use bytes::{Bytes, BytesMut};
use zstd::zstd_safe::DCtx;

use super::builder::{BatchBuilder, Producer};
use super::header::{BODY_AT, Codec, HEADER_LEN, Header, HeaderError, flags};
use super::mark::{Extension, Key, Sent};
use super::payload::{RecordRef, Records};
use super::rewrite::REWRITTEN;
use super::{
    Format, InvalidRecord, REPLACEMENT_ESCAPE, RecordShape, TransactionTag, check_due,
    check_due_on_append, check_record, kafka, replace_half_surrogates,
};
use crate::types::{LeaderEpoch, Offset, Partition, Timestamp, TopicId, TopicSettings, limits};
use pilgrimage_kafka_wire::PayloadCrc;

/// Why bytes are not a batch, or not one that may be appended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The header is not one.
    #[error("batch header: {0}")]
    Header(#[from] HeaderError),
    /// Fewer bytes than the header announces.
    #[error("the batch is truncated: {have} of {want} bytes")]
    Truncated {
        /// Bytes that are there.
        have: usize,
        /// Bytes that the header announces.
        want: usize,
    },
    /// Larger than any batch may be.
    #[error("the batch is larger than {} bytes", limits::BATCH_BYTES)]
    TooLarge,
    /// The payload does not match its checksum.
    #[error("the batch does not match its checksum")]
    Checksum,
    /// The payload does not unpack to what the header announces.
    #[error("the batch does not decompress to its declared {0} bytes")]
    Unpack(u32),
    /// The records do not parse, or contradict the header.
    #[error("the records of the batch are malformed")]
    Malformed,
    /// A record breaks a rule.
    #[error("record {index}: {source}")]
    Record {
        /// Which record of the batch, from 0.
        index: usize,
        /// The rule.
        source: InvalidRecord,
    },
}

/// A batch whose header parses and whose length is right; nothing else is known of it yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The header, taken apart.
    pub header: Header,
    bytes: Bytes,
}

impl Batch {
    /// Takes the batch off the front of `from`, without copying.
    ///
    /// # Errors
    /// What keeps the bytes from being a batch. `from` is then unchanged.
    pub fn take(from: &mut Bytes) -> Result<Self, BatchError> {
        let header = Header::parse(from)?;
        let want = header.batch_len as usize;
        if header.is_too_long() || limits::BATCH_BYTES < header.unpacked_len as usize {
            return Err(BatchError::TooLarge);
        }
        if from.len() < want {
            return Err(BatchError::Truncated {
                have: from.len(),
                want,
            });
        }
        Ok(Self {
            header,
            bytes: from.split_to(want),
        })
    }

    /// All bytes of the batch.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Checks the payload against its checksum.
    ///
    /// # Errors
    /// [`BatchError::Checksum`].
    pub fn verify(&self) -> Result<(), BatchError> {
        if crc32c::crc32c(&self.bytes[76..]) != self.header.body_crc {
            return Err(BatchError::Checksum);
        }
        Ok(())
    }

    /// The records' bytes, unpacked if need be. Bounded by the header's `unpacked_len`, whatever
    /// the compressed frame says of itself.
    ///
    /// # Errors
    /// [`BatchError::Unpack`]; [`BatchError::Header`] for an encrypted batch, which only log files hold.
    pub fn unpack(&self) -> Result<Unpacked<'_>, BatchError> {
        if self.header.key_id != 0 {
            return Err(HeaderError::Field("key_id").into());
        }
        let payload = &self.bytes[HEADER_LEN + self.header.extension_len as usize..];
        let len = self.header.unpacked_len;
        let payload = match self.header.codec {
            _ if self.header.has_kafka_records() => {
                return Ok(Unpacked {
                    header: &self.header,
                    payload: Cow::Borrowed(payload),
                });
            }
            _ if self.header.has_kafka_payload() => {
                Cow::Owned(kafka::convert(self).ok_or(BatchError::Unpack(len))?)
            }
            Codec::None => Cow::Borrowed(payload),
            Codec::Zstd => Cow::Owned(decompress(payload, len).ok_or(BatchError::Unpack(len))?),
        };
        if payload.len() != len as usize {
            return Err(BatchError::Unpack(len));
        }
        Ok(Unpacked {
            header: &self.header,
            payload,
        })
    }

    /// Everything that must hold before a producer's batch may be appended: checksum, unpacks,
    /// every record well-formed and within the topic's bounds, no deltas left out, times in order. The topic keeps
    /// records for `retention_ms`, or for ever; each record is taken to be appended at its own timestamp.
    ///
    /// # Errors
    /// The first thing that does not hold.
    pub fn check(
        &self,
        max_record_bytes: u32,
        retention_ms: Option<u64>,
    ) -> Result<(), BatchError> {
        self.check_with(max_record_bytes, |record| {
            let time = record.timestamp;
            check_due(record.headers(), time, time, retention_ms)
        })
    }

    /// A client's batch as it is appended to a topic with these `settings` at `now`. It must pass
    /// [`check`](Self::check), and each record must pass `also`. Half of a surrogate pair in a JSON value is replaced.
    pub fn admit(
        self,
        settings: &TopicSettings,
        now: Timestamp,
        also: impl Fn(&RecordRef<'_>) -> Result<(), InvalidRecord>,
    ) -> Result<Self, BatchError> {
        let mut lacks_mark = false;
        let checked = self.check_with(settings.max_record_bytes, |record| {
            lacks_mark |= record.lacks_lookalike_mark();
            check_due_on_append(record.headers(), record.timestamp, settings, now)?;
            also(record)
        });
        match checked {
            Err(BatchError::Record {
                source: InvalidRecord::HalfSurrogate,
                ..
            }) => self.corrected()?.admit(settings, now, also),
            Err(error) => Err(error),
            Ok(()) if lacks_mark => self.corrected(),
            Ok(()) => Ok(self),
        }
    }

    /// The same batch with its lookalikes marked, and its JSON values well formed.
    fn corrected(&self) -> Result<Self, BatchError> {
        let (unpacked, header) = (self.unpack()?, self.unassigned_header());
        let (mut payload, mut scratch) = (Vec::new(), Vec::new());
        for record in Records::new(&unpacked.payload, &header) {
            let record = record?;
            let json = record.value.filter(|_| record.format == Format::Json);
            let replaced = json.and_then(|it| replace_half_surrogates(it, REPLACEMENT_ESCAPE));
            let mut record: RecordRef<'_> = record;
            record.value = replaced.as_deref().or(record.value);
            let time_delta = record.timestamp.0.wrapping_sub(header.base_timestamp.0);
            record.put_marked(&mut payload, &mut scratch, record.offset.0, time_delta);
        }
        if limits::UNPACKED_BYTES < payload.len() {
            return Err(BatchError::TooLarge);
        }
        let mut resized = self.clone();
        resized.header.unpacked_len = payload.len() as u32;
        let marked = resized.with_payload(self.extension()?, &payload, Some(Codec::None));
        let smaller = match self.header.codec {
            Codec::None => None,
            Codec::Zstd => marked.compressed(zstd::DEFAULT_COMPRESSION_LEVEL)?,
        };
        Ok(smaller.unwrap_or(marked).rechained(self.header.prev_crc))
    }

    /// Positions are the leader's to give: deltas and times are judged as if the log began here.
    fn unassigned_header(&self) -> Header {
        Header {
            base_offset: Offset::ZERO,
            log_flags: 0,
            ..self.header.clone()
        }
    }

    fn check_with(
        &self,
        max_record_bytes: u32,
        mut check_delivery: impl FnMut(&RecordRef<'_>) -> Result<(), InvalidRecord>,
    ) -> Result<(), BatchError> {
        self.verify()?;
        let header = &self.header;
        if limits::BATCH_RECORDS < header.record_count as usize
            || header.record_count.checked_sub(1) != Some(header.last_offset_delta)
            // What stands there is the node's to write.
            || header.extension_len != 0
            || header.has_kafka_payload()
        {
            return Err(BatchError::Malformed);
        }
        let unpacked = self.unpack()?;
        let mut max = i64::MIN;
        let neutral = self.unassigned_header();
        for (index, record) in Records::new(&unpacked.payload, &neutral).enumerate() {
            let record = record?;
            max = max.max(record.timestamp.0);
            let shape = RecordShape {
                key: record.key,
                value: record.value,
                format: record.format,
                timestamp: Some(record.timestamp),
                size: record.size(),
            };
            check_record(shape, record.headers(), max_record_bytes)
                .and_then(|()| check_delivery(&record))
                .map_err(|source| BatchError::Record { index, source })?;
        }
        if max != header.max_timestamp.0 {
            return Err(BatchError::Malformed);
        }
        Ok(())
    }

    /// The same records under zstd, if that makes the batch smaller. All positions, times and
    /// producer fields stay; both checksums and `prev_crc` are the caller's to set anew by [`assign`]
    /// or [`Batch::rechained`].
    ///
    /// # Errors
    /// [`BatchError::Unpack`] when the batch is damaged.
    pub fn compressed(&self, level: i32) -> Result<Option<Self>, BatchError> {
        let records = self.unpack()?.into_own_layout()?;
        let extension = self.extension()?;
        let packed = zstd::bulk::compress(&records, level).map_err(|_| BatchError::Unpack(0))?;
        let smaller = self.with_payload(extension, &packed, Some(Codec::Zstd));
        Ok((smaller.bytes.len() < self.bytes.len()).then_some(smaller))
    }

    /// The same batch in a form that every release reads: a Kafka payload becomes our own records, under zstd if it was
    /// compressed.
    ///
    /// # Errors
    /// When such a batch is damaged.
    pub fn without_kafka_payload(self) -> Result<Self, BatchError> {
        if !self.header.has_kafka_payload() {
            return Ok(self);
        }
        self.verify()?;
        if self.header.has_kafka_records() {
            let mut bytes = Vec::with_capacity(self.bytes.len());
            self.put_without_kafka_payload(&mut bytes)?;
            return Self::take(&mut bytes.into());
        }
        let (records, extension) = (self.unpack()?.payload, self.stored_extension()?);
        let packed = zstd::bulk::compress(&records, 1).ok();
        let converted = match packed.filter(|packed| packed.len() < records.len()) {
            Some(packed) => self.with_payload(extension, &packed, Some(Codec::Zstd)),
            None => self.with_payload(extension, &records, Some(Codec::None)),
        };
        Ok(converted.rechained(self.header.prev_crc))
    }

    /// Appends that form to `to`. The batch must have been verified, as those from a log are.
    ///
    /// # Errors
    /// When its Kafka payload is malformed.
    pub fn put_without_kafka_payload(self, to: &mut Vec<u8>) -> Result<(), BatchError> {
        if !self.header.has_kafka_records() {
            to.extend_from_slice(&self.without_kafka_payload()?.bytes);
            return Ok(());
        }
        let start = to.len();
        to.extend_from_slice(&self.bytes[..HEADER_LEN + usize::from(self.header.extension_len)]);
        kafka::put_own_records(&self.unpack()?.payload, &self.header, to)?;
        let bytes = &mut to[start..];
        let mut header = Header {
            batch_len: bytes.len() as u32,
            log_flags: self.header.log_flags & !flags::KAFKA,
            ..self.header
        };
        seal_body(&mut header, bytes);
        write_assigned(&mut header, bytes);
        Ok(())
    }

    /// The extension as it is stored.
    pub(crate) fn stored_extension(&self) -> Result<Extension, HeaderError> {
        Extension::of(&self.header, &self.bytes)
    }

    /// The extension, and in it what was sent, before the body's checksum changes: it is by that
    /// that a repetition is known.
    pub(super) fn extension(&self) -> Result<Extension, BatchError> {
        let mut extension = self.stored_extension()?;
        if self.header.producer_id != 0 && extension.sent.is_none() {
            extension.sent = Some(Sent {
                fingerprint: self.header.body_crc.into(),
                arrived: self.header.base_timestamp,
            });
        }
        Ok(extension)
    }

    /// The same batch under an idempotency key.
    ///
    /// # Errors
    /// When the batch has an extension that this version does not know.
    pub fn with_key(&self, key: Key) -> Result<Self, BatchError> {
        let mut extension = self.extension()?;
        extension.key = Some(key);
        Ok(self.with_extension(extension))
    }

    /// The same batch as one of several parts of the transaction that goes by its key, decided in
    /// partition `coordinator` of the coordinators' topic.
    ///
    /// # Errors
    /// When the batch has an extension that this version does not know.
    pub fn part_of(&self, coordinator: Partition) -> Result<Self, BatchError> {
        let mut extension = self.extension()?;
        extension.part = Some(coordinator);
        Ok(self.with_extension(extension))
    }

    /// The same batch from another producer. One that fails its checksum stays as it is, and so invalid.
    pub fn with_producer_id(self, producer_id: u64) -> Self {
        if producer_id == self.header.producer_id || self.verify().is_err() {
            return self;
        }
        let producer = super::Producer {
            id: producer_id,
            epoch: self.header.producer_epoch,
            base_sequence: self.header.base_sequence,
        };
        self.with_producer(producer)
    }

    /// The same batch with another id, epoch and sequence number. It gets a new checksum, so it must be valid.
    pub fn with_producer(self, producer: super::Producer) -> Self {
        let mut header = Header {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            ..self.header
        };
        let mut bytes = BytesMut::from(self.bytes);
        seal_body(&mut header, &mut bytes);
        let bytes = bytes.freeze();
        Self { header, bytes }
    }

    fn with_extension(&self, extension: Extension) -> Self {
        let payload = &self.bytes[HEADER_LEN + usize::from(self.header.extension_len)..];
        self.with_payload(extension, payload, None)
    }

    /// With a `codec`, the payload has our own records. Without one, it has the form of the present payload.
    fn with_payload(&self, extension: Extension, payload: &[u8], codec: Option<Codec>) -> Self {
        let mut front = self.bytes[..HEADER_LEN].to_vec();
        TransactionTag::put(TransactionTag::of(&self.bytes), &mut front);
        extension.put(&mut front);
        let mut bytes = BytesMut::with_capacity(front.len() + payload.len());
        bytes.extend_from_slice(&front);
        bytes.extend_from_slice(payload);
        let mut header = Header {
            batch_len: bytes.len() as u32,
            extension_len: (front.len() - HEADER_LEN) as u16,
            ..self.header.clone()
        };
        if let Some(codec) = codec {
            header.codec = codec;
            header.log_flags &= !flags::KAFKA;
        }
        seal_body(&mut header, &mut bytes);
        Self {
            header,
            bytes: bytes.freeze(),
        }
    }

    /// One zstd batch with the records of several neighbours, if that is smaller than they are:
    /// small batches compress far better together, and share one header. Offsets, times, keys,
    /// values and headers stay; the batch carries the last one's append time.
    ///
    /// # Errors
    /// When a batch is damaged.
    pub fn merged(batches: &[Self], level: i32) -> Result<Option<Self>, BatchError> {
        let [first, .., last] = batches else {
            return match batches {
                [one] => one.compressed(level),
                _ => Ok(None),
            };
        };
        let before = batches.iter().map(|batch| batch.bytes.len()).sum::<usize>();
        let mut builder = BatchBuilder::with_capacity(before);
        for batch in batches {
            for record in batch.unpack()?.records() {
                let record = record?;
                builder.push(&record.to_stored().record, record.timestamp);
            }
        }
        let Some(merged) = builder.build_at(Codec::Zstd, level, Producer::default()) else {
            return Ok(None);
        };
        if before <= merged.bytes.len() {
            return Ok(None);
        }
        let mut bytes = BytesMut::from(merged.bytes.as_ref());
        let mut header = Header {
            topic_id: first.header.topic_id,
            partition: first.header.partition,
            leader_epoch: first.header.leader_epoch,
            base_offset: first.header.base_offset,
            durable_at_append: first.header.durable_at_append,
            append_time: last.header.append_time,
            prev_crc: first.header.prev_crc,
            ..merged.header
        };
        write_assigned(&mut header, &mut bytes);
        Ok(Some(Self {
            header,
            bytes: bytes.freeze(),
        }))
    }

    /// The same batch chained to another predecessor: what rewriting a sealed segment needs.
    #[must_use]
    pub fn rechained(&self, prev_crc: u32) -> Self {
        let mut header = Header {
            prev_crc,
            ..self.header.clone()
        };
        let mut bytes = BytesMut::from(self.bytes.as_ref());
        write_assigned(&mut header, &mut bytes);
        Self {
            header,
            bytes: bytes.freeze(),
        }
    }
}

/// A context keeps the window of its last frame. Beside a larger one, a new context costs little.
const KEPT_CONTEXT_BYTES: usize = 512 * 1024;

thread_local! {
    /// Creating a context takes longer than decompressing a small batch.
    static CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// The content of zstd frames, up to one byte more than `len`.
fn decompress(frames: &[u8], len: u32) -> Option<Vec<u8>> {
    let kept = CONTEXT.try_with(Cell::take).ok().flatten();
    let mut context = kept.or_else(DCtx::try_create)?;
    let mut decoder = zstd::stream::read::Decoder::with_context(frames, &mut context);
    decoder.window_log_max(limits::ZSTD_WINDOW_LOG).ok()?;
    // Grows with what really comes out, so that a small forged batch cannot ask for 32 MiB of memory.
    let mut out = Vec::with_capacity((len as usize).min(frames.len().saturating_mul(16)));
    decoder
        .take(u64::from(len) + 1)
        .read_to_end(&mut out)
        .ok()?;
    if context.sizeof() <= KEPT_CONTEXT_BYTES {
        let _ = CONTEXT.try_with(|kept| kept.set(Some(context)));
    }
    Some(out)
}

/// A batch's records, ready to iterate.
#[derive(Debug)]
pub struct Unpacked<'a> {
    header: &'a Header,
    payload: Cow<'a, [u8]>,
}

impl<'a> Unpacked<'a> {
    /// The records, in order of offset.
    pub fn records(&self) -> Records<'_> {
        Records::new(&self.payload, self.header)
    }

    /// The records as a [`BatchBuilder`] would have encoded them.
    fn into_own_layout(self) -> Result<Cow<'a, [u8]>, BatchError> {
        if !self.header.has_kafka_records() {
            return Ok(self.payload);
        }
        let mut records = Vec::with_capacity(self.payload.len());
        kafka::put_own_records(&self.payload, self.header, &mut records)?;
        Ok(records.into())
    }
}

/// What the leader knows and the producer cannot: where a batch goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The reign.
    pub leader_epoch: LeaderEpoch,
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Everything below is on stable storage.
    pub durable_at_append: Offset,
    /// Now, or the previous batch's if that is a little later.
    pub append_time: Timestamp,
    /// Whether records carry `append_time` instead of their own.
    pub use_append_time: bool,
    /// `header_crc` of the batch before.
    pub prev_crc: u32,
}

/// Writes a batch's place into its header. Touches the first 128 bytes and nothing else; returns
/// the header as it now stands.
///
/// # Errors
/// When the bytes do not begin with a batch header.
pub fn assign(bytes: &mut BytesMut, to: &Assignment) -> Result<Header, HeaderError> {
    let parsed = Header::parse(bytes)?;
    let mut header = Header {
        topic_id: to.topic_id,
        partition: to.partition,
        leader_epoch: to.leader_epoch,
        base_offset: to.base_offset,
        durable_at_append: to.durable_at_append,
        append_time: to.append_time,
        log_flags: match to.use_append_time {
            true => parsed.log_flags | flags::APPEND_TIME,
            false => parsed.log_flags & !flags::APPEND_TIME,
        },
        prev_crc: to.prev_crc,
        ..parsed
    };
    write_assigned(&mut header, bytes);
    // A mirror's batch with gaps is stored as if it had been appended and then compacted.
    if parsed.is_rewritten() && header.record_count <= header.last_offset_delta {
        (header.durable_at_append, header.prev_crc) = (REWRITTEN, header.header_crc);
        write_assigned(&mut header, bytes);
    }
    Ok(header)
}

fn write_header(header: &Header, bytes: &mut [u8]) {
    let mut raw = [0; HEADER_LEN];
    header.write(&mut raw);
    bytes[..HEADER_LEN].copy_from_slice(&raw);
}

pub(super) fn write_assigned(header: &mut Header, bytes: &mut [u8]) {
    write_header(header, bytes);
    header.header_crc = crc32c::crc32c(&bytes[8..HEADER_LEN]);
    bytes[4..8].copy_from_slice(&header.header_crc.to_le_bytes());
}

/// Writes the header, then sums the body zone and payload into it.
pub(super) fn seal_body(header: &mut Header, bytes: &mut [u8]) {
    seal_body_before(header, bytes, None);
}

/// The same, without reading the last bytes if their checksum is `known`.
pub(super) fn seal_body_before(header: &mut Header, bytes: &mut [u8], known: Option<PayloadCrc>) {
    write_header(header, bytes);
    header.body_crc = match known {
        Some(known) => known.after(&bytes[BODY_AT..bytes.len() - known.payload_len()]),
        None => crc32c::crc32c(&bytes[BODY_AT..]),
    };
    debug_assert!(known.is_none() || header.body_crc == crc32c::crc32c(&bytes[BODY_AT..]));
    bytes[72..76].copy_from_slice(&header.body_crc.to_le_bytes());
}

/// Takes a body apart into the batches it consists of.
///
/// # Errors
/// The first batch that is not one; nothing may then be appended.
pub fn split_batches(mut bytes: Bytes) -> Result<Vec<Batch>, BatchError> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        batches.push(Batch::take(&mut bytes)?);
    }
    Ok(batches)
}

impl From<Batch> for Bytes {
    fn from(batch: Batch) -> Self {
        batch.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_context() -> bool {
        let context = CONTEXT.take();
        let has_context = context.is_some();
        CONTEXT.set(context);
        has_context
    }

    #[test]
    fn a_thread_keeps_a_small_zstd_context_and_no_frame_affects_the_next() {
        let frame = |bytes| zstd::bulk::compress(&vec![7; bytes], 1).unwrap();
        let small = frame(1000);
        assert_eq!(decompress(&small, 10), Some(vec![7; 11]));
        assert!(has_context());
        assert_eq!(decompress(&small, 1000), Some(vec![7; 1000]));
        assert_eq!(decompress(&small[..small.len() - 1], 1000), None);
        assert_eq!(decompress(&small, 1000), Some(vec![7; 1000]));
        assert_eq!(decompress(&frame(4 << 20), 4 << 20), Some(vec![7; 4 << 20]));
        assert!(!has_context());
    }
}
