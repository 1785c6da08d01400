//! Produce and InitProducerId.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use tokio::time::{Instant, timeout_at};

use super::transactions::Verifier;
use super::{Call, Reply, transactions};
use crate::error::Failure;
use crate::frames::Closed;
use crate::limits::{DECOMPRESSED_BYTES, SHORTAGE_TIMEOUT};
use crate::record_rules::RecordRules;
use crate::telemetry::{count_converted, count_unreadable_delays};
use pilgrimage_broker::budget::{Exhausted, Share, UNAWAITED_BYTES};
use pilgrimage_broker::{Acks, LedPartition, Once, OrderedAppend};
use pilgrimage_core::auth::{Operation, Scope};
use pilgrimage_core::record::kafka::{Payload, binary_from_kafka};
use pilgrimage_core::record::{Batch, Fingerprint, Producer, TransactionKey};
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::types::{Code, TimestampType, limits};
use pilgrimage_kafka_wire::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
    ProduceResponsePartition, ProduceResponseRecordError, ProduceResponseTopic,
};
use pilgrimage_kafka_wire::{self as wire, Compression, ErrorCode, PayloadCrc};

/// The first version with record batches.
const FIRST_VERSION: i16 = 3;

/// Refusals of one request that keep their messages. Those of thousands of partitions would outweigh it.
const MESSAGES: usize = 32;

/// The first guess of what a small batch expands to.
const LEAST_GUESS_BYTES: usize = 256 * 1024;
/// Few batches expand by more.
const USUAL_RATIO: usize = 8;
/// How many times larger a batch is taken to be than its compressed form, or than the last guess.
const GUESSED_RATIO: usize = 16;

/// One partition of a request, after it was enqueued or refused.
struct Part {
    index: i32,
    append: Result<(LedPartition, OrderedAppend), Failure>,
}

/// Enqueues the request's batches, and returns what waits for their acknowledgements; none with `acks=0`. If it
/// `is_oversized`, its null batches are those that were too large to read.
pub(crate) async fn produce(
    call: Call<'_>,
    request: ProduceRequest,
    is_oversized: bool,
    frame_share: Share,
    share: Share,
) -> Result<Option<BoxFuture<'_, Result<Reply, Closed>>>, Closed> {
    let is_awaited = request.acks == 0
        && call.features.budgets.is_limited()
        && UNAWAITED_BYTES < frame_share.bytes();
    let acks = acks(
        call.header.version,
        if is_awaited { 1 } else { request.acks },
    );
    let is_transactional = request.transactional_id.is_some();
    // A commit relies on these records, so they must be replicated.
    let acks = acks.map(|acks| match acks {
        Acks::Leader if is_transactional => Acks::All,
        acks => acks,
    });
    let mut refusals = 0;
    let mut intake = Intake {
        call: &call,
        share,
        decompressed: 0,
        verifier: Verifier::new(request.transactional_id),
    };
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for sent in request.topic_data {
        let topic = call.topic(Operation::Write, &sent.name).await;
        let mut parts = Vec::with_capacity(sent.partition_data.len());
        for data in sent.partition_data {
            let append = async {
                let acks = acks.clone()?;
                let partition = call.led(&topic, data.index).await?;
                if is_oversized && data.records.is_none() {
                    return Err(Failure::above_cap());
                }
                let batch = intake
                    .convert(&partition, data.records.unwrap_or_default())
                    .await?;
                let append = partition.enqueue(batch, acks).await?;
                Ok((partition, append))
            };
            let (index, mut append): (_, Result<_, Failure>) = (data.index, append.await);
            if let Err(failure) = &mut append {
                refusals += 1;
                if MESSAGES < refusals {
                    failure.message = String::new();
                }
            }
            parts.push(Part { index, append });
        }
        topics.push((sent.name, parts));
    }
    let share = intake.into_share();
    if request.acks == 0 {
        unacknowledged(&call, &topics)?;
        if is_awaited {
            for (_, parts) in topics {
                for part in parts {
                    if let Ok((_, append)) = part.append {
                        let _ = append.wait().await;
                    }
                }
            }
        }
        return Ok(None);
    }
    let deadline = (request.acks == -1 && 0 < request.timeout_ms)
        .then(|| Instant::now() + Duration::from_millis(request.timeout_ms.unsigned_abs().into()));
    let acknowledged = async move {
        let mut response = ProduceResponse::default();
        for (name, parts) in topics {
            let mut partition_responses = Vec::with_capacity(parts.len());
            for part in parts {
                partition_responses
                    .push(acknowledge(&call, part, deadline, is_transactional).await);
            }
            response.responses.push(ProduceResponseTopic {
                name,
                partition_responses,
            });
        }
        drop(frame_share);
        let Reply { frame, .. } = call.respond(response)?;
        Ok(Reply { frame, share })
    };
    Ok(Some(acknowledged.boxed()))
}

fn acks(version: i16, acks: i16) -> Result<Acks, Failure> {
    match acks {
        _ if version < FIRST_VERSION => Err(Failure::new(
            ErrorCode::UNSUPPORTED_VERSION,
            "the record formats from before Kafka 0.11 are not supported",
        )),
        -1 => Ok(Acks::All),
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        _ => Err(Failure::new(
            ErrorCode::INVALID_REQUIRED_ACKS,
            "acks must be all, 1 or 0",
        )),
    }
}

/// Without a response, closing the connection is the only way to tell the client of an error.
fn unacknowledged(call: &Call<'_>, topics: &[(String, Vec<Part>)]) -> Result<(), Closed> {
    let mut parts = topics.iter().flat_map(|(_, parts)| parts);
    let Some(failure) = parts.find_map(|part| part.append.as_ref().err()) else {
        return Ok(());
    };
    let telemetry = &call.session.shared.telemetry;
    telemetry.errors(call.header.api, std::iter::once(failure.code));
    let why = format!("a produce request with acks=0 failed: {}", logged(failure));
    Err(Closed::Refused(why))
}

/// What the node's log may say. Of `record N: RULE: DETAIL` it lacks the detail, which can quote the record.
fn logged(failure: &Failure) -> &str {
    let message = &failure.message;
    match failure.record.and(message.match_indices(": ").nth(1)) {
        Some((detail, _)) => &message[..detail],
        None => message,
    }
}

async fn acknowledge(
    call: &Call<'_>,
    part: Part,
    deadline: Option<Instant>,
    is_transactional: bool,
) -> ProduceResponsePartition {
    let mut response = ProduceResponsePartition {
        index: part.index,
        base_offset: -1,
        ..ProduceResponsePartition::default()
    };
    let acknowledged = async {
        let (partition, append) = part.append?;
        response.log_start_offset = partition.log_start().0.cast_signed();
        // As in Kafka, the request's timeout is for the wait for followers.
        let has_followers = 1 < partition.topic().entry().settings.replication_factor;
        let appended = match deadline.filter(|_| has_followers) {
            Some(deadline) => timeout_at(deadline, append.wait()).await.map_err(|_| {
                let why = "the in-sync replicas did not acknowledge the batch within the request's timeout";
                Failure::new(ErrorCode::REQUEST_TIMED_OUT, why)
            })?,
            None => append.wait().await,
        };
        let appended = appended.map_err(|error| match error.code() {
            // librdkafka then aborts and starts a new epoch. The usual code would be fatal.
            Code::SequenceReuse if is_transactional => {
                Failure::new(ErrorCode::UNKNOWN_PRODUCER_ID, error)
            }
            _ => Failure::from(error),
        })?;
        response.base_offset = appended.base_offset.0.cast_signed();
        if partition.topic().entry().settings.timestamp_type == TimestampType::Append {
            response.log_append_time_ms = appended.append_time.0;
        }
        Ok::<_, Failure>(())
    };
    if let Err(failure) = acknowledged.await {
        // librdkafka and older clients show only the code.
        if [ErrorCode::INVALID_RECORD, ErrorCode::MESSAGE_TOO_LARGE].contains(&failure.code) {
            call.warn(logged(&failure));
        }
        let error = failure.record.map(|index| ProduceResponseRecordError {
            batch_index: index as i32,
            batch_index_error_message: Some(failure.message.clone()),
        });
        response.record_errors.extend(error);
        (response.error_code, response.error_message) = (failure.code, Some(failure.message));
    }
    response
}

/// The producer, the transaction and the checksum of a batch.
#[derive(Clone)]
struct Origin {
    once: Once,
    transaction: Option<TransactionKey>,
    crc: PayloadCrc,
}

/// Converts the batches of one request, and accounts for their memory.
struct Intake<'a> {
    call: &'a Call<'a>,
    share: Share,
    decompressed: usize,
    verifier: Verifier,
}

impl Intake<'_> {
    fn into_share(self) -> Share {
        self.share
    }

    async fn convert(
        &mut self,
        partition: &LedPartition,
        records: Bytes,
    ) -> Result<Batch, Failure> {
        let sent = wire::Batch::produced(records.clone())?;
        let crc = PayloadCrc::of_batch(&records).ok_or(wire::BatchError::NotOneBatch)?;
        if sent.is_control {
            return Err(Failure::new(
                ErrorCode::INVALID_RECORD,
                "only a coordinator writes control batches",
            ));
        }
        let mut once = sent.producer.map_or(Ok(Once::No), sequence)?;
        if let Some(user) = self.call.user() {
            once = once.within(Scope(user.name().as_bytes()));
        }
        let origin = Origin {
            once,
            crc,
            transaction: self.verifier.verify(self.call, partition, &sent).await?,
        };
        let rules = RecordRules::new(self.call.topics(), partition.topic(), &sent);
        if sent.compression != Compression::None {
            self.decompress(partition, sent, origin, rules).await
        } else if sent.payload.len() <= inline_bytes(Compression::None) {
            let records = sent.records(limits::BATCH_BYTES)?;
            build(partition, &sent, &records, &origin, rules)
        } else {
            let partition = partition.clone();
            let convert = move || {
                build(
                    &partition,
                    &sent,
                    &sent.records(limits::BATCH_BYTES)?,
                    &origin,
                    rules,
                )
            };
            on_blocking_thread(convert).await?
        }
    }

    async fn decompress(
        &mut self,
        partition: &LedPartition,
        sent: wire::Batch,
        origin: Origin,
        rules: RecordRules,
    ) -> Result<Batch, Failure> {
        let retry = || Failure::new(ErrorCode::REQUEST_TIMED_OUT, Exhausted::Requests);
        if DECOMPRESSED_BYTES <= self.decompressed {
            return Err(retry());
        }
        let (budgets, sent_len) = (&self.call.features.budgets, sent.payload.len());
        // Only decompression shows a batch's size, so each attempt takes the memory for a larger one.
        let inline_bytes = inline_bytes(sent.compression);
        let most = match USUAL_RATIO * sent_len <= inline_bytes {
            true => inline_bytes,
            false => limits::BATCH_BYTES,
        };
        let mut limit = (GUESSED_RATIO * sent_len).clamp(LEAST_GUESS_BYTES, most);
        let (bytes, built, mut turn) = loop {
            let turn = budgets.decompression.take(limit).await;
            let (attempt, turn) = if limit <= inline_bytes {
                (build_within(limit, partition, &sent, &origin, rules), turn)
            } else {
                let (partition, sent, origin) = (partition.clone(), sent.clone(), origin.clone());
                let attempt =
                    move || (build_within(limit, &partition, &sent, &origin, rules), turn);
                on_blocking_thread(attempt).await?
            };
            match attempt {
                Some((bytes, built)) => break (bytes, built, turn),
                None => limit = (GUESSED_RATIO * limit).min(limits::BATCH_BYTES),
            }
        };
        // A batch that is refused has cost as much as one that is stored.
        self.decompressed += bytes;
        if let Some(user) = self.call.user() {
            user.count_written(bytes.saturating_sub(sent_len));
        }
        let built = built?;
        count_converted("produce", (!built.header.has_kafka_payload()).into());
        let growth = built.bytes().len().saturating_sub(sent_len);
        let (decoded, wanted) = (budgets.decoded.of_caller(), self.share.bytes() + growth);
        if decoded.cover(&mut self.share, wanted).is_err() {
            // The turn pays for the batch meanwhile.
            turn.shrink(growth);
            self.share = Share::default();
            // With a timeout, because requests that all have a share and wait for more would wait for ever.
            let share = decoded.take_within(wanted, SHORTAGE_TIMEOUT).await;
            self.share = share.map_err(|_| retry())?;
        }
        Ok(built)
    }
}

/// Records up to this size are converted on the connection's own thread. That takes less than a millisecond, and saves
/// the way to another thread and back.
fn inline_bytes(codec: Compression) -> usize {
    match codec {
        Compression::None | Compression::Gzip => LEAST_GUESS_BYTES,
        Compression::Snappy | Compression::Lz4 | Compression::Zstd => 4 * LEAST_GUESS_BYTES,
    }
}

fn sequence(producer: wire::Producer) -> Result<Once, Failure> {
    match (producer.epoch.try_into(), producer.base_sequence.try_into()) {
        (Ok(epoch), Ok(base_sequence)) if producer.id != 0 => Ok(Once::Sequence(Producer {
            id: producer.id.cast_unsigned(),
            epoch,
            base_sequence,
        })),
        _ => Err(Failure::new(
            ErrorCode::INVALID_RECORD,
            "an idempotent batch needs an id from InitProducerId, an epoch and a sequence number",
        )),
    }
}

async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let done = bulk::spawn(work).await;
    done.map_err(|error| Failure::new(ErrorCode::REQUEST_TIMED_OUT, error))
}

/// Converts a compressed batch, and says how many bytes that may have decompressed. None if it has more than `limit`,
/// and a higher one is allowed.
fn build_within(
    limit: usize,
    partition: &LedPartition,
    sent: &wire::Batch,
    origin: &Origin,
    rules: RecordRules,
) -> Option<(usize, Result<Batch, Failure>)> {
    match sent.records(limit) {
        Ok(records) => Some((
            records.bytes().len(),
            build(partition, sent, &records, origin, rules),
        )),
        Err(wire::BatchError::TooLarge(_)) if limit < limits::BATCH_BYTES => None,
        Err(error) => Some((limit, Err(error.into()))),
    }
}

fn build(
    partition: &LedPartition,
    sent: &wire::Batch,
    records: &wire::Records,
    origin: &Origin,
    rules: RecordRules,
) -> Result<Batch, Failure> {
    // Without the batch's base timestamp, which kafkajs sets again when it retries.
    let fingerprint = || {
        let mut sum = Fingerprint::default();
        sum.add_bytes(records.bytes());
        sum.finish()
    };
    let payload = match partition.keeps_payload(sent.compression != Compression::None) {
        true => Payload::of(sent, records, origin.crc),
        false => None,
    };
    let mut batch = partition.batch(
        payload,
        records.bytes().len() + 256,
        &origin.once,
        origin.transaction,
        fingerprint,
    )?;
    for (index, record) in records.iter().enumerate() {
        let record = binary_from_kafka(record?, records.bytes());
        let record = record.map_err(|why| Failure::of_record(index, why))?;
        if record.has_unreadable_due(batch.now()) {
            count_unreadable_delays(1);
        }
        rules.push(&mut batch, index, record)?;
    }
    Ok(batch.finish().ok_or(wire::BatchError::NotOneBatch)?)
}

/// Without a transactional id it needs no right, as over HTTP: the producer id is of no use without the right to write to a topic.
pub(super) async fn init_producer_id(
    call: &Call<'_>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    if let Some(id) = request
        .transactional_id
        .as_ref()
        .filter(|id| !id.is_empty())
    {
        return transactions::init(call, id, &request).await;
    }
    let mut response = InitProducerIdResponse::default();
    match call.features.writer.new_producer().await {
        Ok(producer) => response.producer_id = producer.id.cast_signed(),
        Err(_) => response.error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    }
    response
}
