//! Fetch: reads the partitions that this node leads or follows, and waits until they have enough records.

mod racks;
mod read_ahead;
mod response;
mod rotation;
mod session;

use std::cell::LazyCell;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use self::racks::Moves;
use self::read_ahead::ReadAhead;
use self::response::{Offsets, respond};
use self::rotation::Rotation;
use self::session::FetchSession;
use super::{Call, Reply};
use crate::admit::BRIEF_DELAY;
use crate::client::Client;
use crate::codecs::{Codecs, JavaLibraries, Offer};
use crate::configs::topic_codec;
use crate::epochs;
use crate::error::Failure;
use crate::frames::Closed;
use crate::limits::{FETCH_BYTES, FETCH_WAIT, SHORTAGE_TIMEOUT};
use crate::records::{Excerpt, Written};
use crate::settings::{FollowerReads, JavaCodec};
use crate::telemetry::count_converted;
use pilgrimage_broker::budget::{
    BRIEF_TIMEOUT, Budget, ConvertedBatches, Decompression, RESPONSE_TIMEOUT, ReadBudget,
    ReadMemory, SMALL_BYTES, Share,
};
use pilgrimage_broker::{LedPartition, LocalTopic};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::largest_compressed;
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::types::{Capability, NodeId, Offset, Partition, TopicId};
use pilgrimage_kafka_wire::messages::{
    FetchRequest, FetchRequestPartition, FetchResponse, FetchResponseTopic,
};
use pilgrimage_kafka_wire::{Chunks, ErrorCode};

/// Clients of earlier versions, such as kafka-go and kafka-python 2.0, rewind or crash on a batch without records.
const EMPTY_BATCH_VERSION: i16 = 11;

/// From this version, requests name topics by their ids (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;

/// What clients fetch of a partition by default. So much is converted without a second trip to a blocking thread.
const INLINE_FETCH_BYTES: usize = 1024 * 1024;

/// What a connection keeps between its fetches.
#[derive(Default)]
pub(crate) struct Fetches {
    session: FetchSession,
    moves: Moves,
    rotation: Rotation,
    pub(crate) ahead: ReadAhead,
    pub(crate) client: Client,
}

/// One partition, and what has been read of it.
struct Cursor {
    partition: LedPartition,
    /// Where a follower sends the consumer if it cannot serve it.
    leader: Option<NodeId>,
    next: Offset,
    max_bytes: usize,
    batches: Chunks,
    records: u64,
    /// The leader epoch that the client knows.
    known_epoch: i32,
    takes_empty_batch: bool,
    /// The client's isolation level.
    reads_committed: bool,
    codecs: Codecs,
    reads_append_time: bool,
    /// See [`Options::fetch_as_stored`](crate::Options::fetch_as_stored).
    as_stored: bool,
    /// The limit that the client has given for the whole response.
    response_max_bytes: usize,
    /// The end of the log for this client at the last read.
    end: Offset,
    /// Its batches were read ahead, and stand for the next read.
    is_prepared: bool,
    /// It was read without being cut short by the records of other partitions.
    had_turn: bool,
}

type Key = (TopicId, Partition);

/// A partition's index, and its cursor unless it is not served.
type Part = (i32, Result<Cursor, Refusal>);

/// A topic as a request names it. Depending on the version, the name or the id is empty.
#[derive(Clone, PartialEq, Eq)]
struct Named {
    name: String,
    id: Uuid,
}

type Topic = (Named, Vec<Part>);

/// Why a partition is not served.
enum Refusal {
    Failed(Failure),
    /// The consumer is to fetch from this node.
    Redirect(NodeId, Offsets),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// The size of the response so far.
struct Total<'a> {
    memory: &'a Budget,
    reads: &'a ReadBudget,
    decompression: &'a Decompression,
    converted: &'a ConvertedBatches,
    share: Share,
    bytes: usize,
    /// See [`Written::recompressed_bytes`]. It bounds the work for records that compress very well.
    recompressed_bytes: usize,
    max_bytes: usize,
    /// No further partition is read, for lack of space or memory.
    is_full: bool,
    /// Waiting would not help: a partition has failed, or has more than was read.
    is_due: bool,
}

pub(super) async fn fetch(
    mut call: Call<'_>,
    mut request: FetchRequest,
    kept: &mut Fetches,
) -> Result<Reply, Closed> {
    let max_partitions = session::max_partitions(call.features.budgets.is_limited());
    let budget = &call.features.budgets.fetch_sessions;
    let by_id = TOPIC_ID_VERSION <= call.header.version;
    if let Err(error_code) =
        kept.session
            .expand(&mut request, by_id, random_id, max_partitions, budget)
    {
        return call.respond(FetchResponse {
            error_code,
            ..FetchResponse::default()
        });
    }
    let wait = Duration::from_millis(size(request.max_wait_ms) as u64);
    let deadline = Instant::now() + wait.min(FETCH_WAIT);
    let reads_committed = request.isolation_level != 0;
    let rack = Some(request.rack_id.as_str()).filter(|it| !it.is_empty());
    let follower_reads = call.session.shared.options.follower_reads;
    // A follower serves any client, because a leader with another version or setting may have sent it.
    let is_near =
        follower_reads != FollowerReads::Off && rack.is_some_and(|it| call.topics().is_in_rack(it));
    let may_redirect = match follower_reads {
        FollowerReads::Auto => kept.client.returns_from_followers(),
        FollowerReads::All => true,
        FollowerReads::Off => false,
    };
    let client = kept.client;
    let codecs = Codecs::of(client.library, || java_libraries(&call));
    let max_bytes = size(request.max_bytes);
    let (mut topics, mut progress) = (Vec::new(), Vec::new());
    if by_id {
        let ids = request.topics.iter().map(|it| TopicId(it.topic_id));
        call.topics().learn_of(ids).await;
    }
    for wanted in request.topics {
        let (name, id) = (wanted.topic, wanted.topic_id);
        let topic = match by_id {
            true => readable_by_id(&call, TopicId(id)).await,
            false => call.topic(Operation::Read, &name).await,
        };
        let mut parts: Vec<Part> = Vec::with_capacity(wanted.partitions.len());
        for at in wanted.partitions {
            let open = |it| Cursor::new(&call, it, &at, client, codecs, max_bytes, reads_committed);
            let cursor = match (call.led(&topic, at.partition).await, &topic) {
                (Err(failure), Ok(topic))
                    if rack.is_some() && failure.code == ErrorCode::NOT_LEADER_OR_FOLLOWER =>
                {
                    match is_near {
                        true => Box::pin(racks::follow(&call, topic, &at, open)).await,
                        // This node may have changed its rack since the consumer was sent here.
                        false => Err(racks::send_back(
                            racks::leader(&call, topic, &at),
                            Offsets::UNKNOWN,
                            failure,
                        )),
                    }
                }
                (led, _) => led.and_then(open).map_err(Refusal::from),
            };
            parts.push((at.partition, cursor));
        }
        let first = parts.iter().find_map(|(_, cursor)| cursor.as_ref().ok());
        progress.extend(first.map(|cursor| cursor.partition.progress()));
        topics.push((Named { name, id }, parts));
    }
    match rack {
        Some(_) if is_near => {
            Box::pin(kept.moves.release_stalled(&mut topics, max_partitions)).await
        }
        Some(rack) if may_redirect => kept
            .moves
            .redirect(&call, rack, &mut topics, max_partitions),
        _ => {}
    }
    let budgets = call.session.shared.admission.budgets();
    let (reads, memory) = (&budgets.reads, budgets.responses.of_caller());
    let mut total = Total {
        reads,
        decompression: &budgets.decompression,
        converted: &budgets.converted,
        recompressed_bytes: 0,
        memory: &memory,
        share: Share::default(),
        bytes: 0,
        max_bytes: reads.bound(max_bytes.min(FETCH_BYTES)),
        is_full: call.is_over_quota,
        is_due: false,
    };
    kept.ahead.hand_over(&mut topics, &mut total);
    loop {
        read_all(kept.rotation.order(&mut topics), &mut total).await;
        let is_enough = total.is_due || total.is_full || size(request.min_bytes) <= total.bytes;
        let is_needed_elsewhere = total.bytes != 0 && total.memory.is_short();
        let now = Instant::now();
        if is_enough || is_needed_elsewhere || deadline <= now {
            break;
        }
        let changed = timeout_at(
            deadline.min(now + SHORTAGE_TIMEOUT),
            any_changed(&mut progress),
        );
        let closing = &call.session.closing;
        let is_open = closing.run_until_cancelled(changed).await.is_some();
        recheck_rights(&call, &mut topics).await;
        if !is_open {
            break;
        }
    }
    let pause = call
        .user()
        .and_then(|user| user.count_bytes(total.bytes as u64));
    call.throttle = call
        .throttle
        .max(pause.unwrap_or_default())
        .min(BRIEF_DELAY);
    kept.rotation.advance(&topics);
    kept.ahead.plan(&topics, &total, kept.rotation);
    let brokers = LazyCell::new(|| call.brokers());
    let broker_id = |node| brokers.reachable(node).map(|(id, _)| id);
    let responses = topics.into_iter().map(|(topic, parts)| FetchResponseTopic {
        topic: topic.name,
        topic_id: topic.id,
        partitions: parts.into_iter().map(|it| respond(it, broker_id)).collect(),
    });
    let reply = call.respond(kept.session.respond(responses.collect()))?;
    let share = total.share;
    Ok(Reply { share, ..reply })
}

/// As in Kafka, a caller without the right is told so, and not that the id is unknown: clients would retry that.
async fn readable_by_id(call: &Call<'_>, id: TopicId) -> Result<LocalTopic, Failure> {
    let unknown = || {
        Failure::new(
            ErrorCode::UNKNOWN_TOPIC_ID,
            "there is no topic with this id",
        )
    };
    let topic = call.topics().by_id(id).ok_or_else(unknown)?;
    let resource = Resource::Topic(topic.entry().name.clone());
    call.authorize(Operation::Read, &resource).await?;
    Ok(topic)
}

/// An upgrade must not send a codec to consumers that have worked without it.
fn java_libraries(call: &Call<'_>) -> JavaLibraries {
    let (options, topics) = (&call.session.shared.options, call.topics());
    match options.java_codec {
        JavaCodec::Auto => JavaLibraries {
            has_lz4: options.fetch_as_stored || topics.was_founded_with(Capability::JavaLz4),
            has_named_zstd: topics.was_founded_with(Capability::JavaZstd),
        },
        chosen => JavaLibraries {
            has_lz4: chosen == JavaCodec::Lz4,
            has_named_zstd: false,
        },
    }
}

fn random_id() -> i32 {
    ((RandomState::new().hash_one(()) >> 33) as i32).max(1)
}

fn size(number: i32) -> usize {
    usize::try_from(number).unwrap_or(0)
}

async fn any_changed(all: &mut [watch::Receiver<u64>]) {
    let mut changes: FuturesUnordered<_> = all.iter_mut().map(watch::Receiver::changed).collect();
    if changes.next().await.is_none() {
        std::future::pending().await
    }
}

/// A right may be revoked during the wait.
async fn recheck_rights(call: &Call<'_>, topics: &mut [Topic]) {
    for (_, parts) in topics.iter_mut().filter(|_| call.user().is_some()) {
        let Some(cursor) = parts.iter().find_map(|(_, cursor)| cursor.as_ref().ok()) else {
            continue;
        };
        let topic = Resource::Topic(cursor.partition.topic().entry().name.clone());
        if let Err(failure) = call.authorize(Operation::Read, &topic).await {
            parts
                .iter_mut()
                .for_each(|part| part.1 = Err(failure.clone().into()));
        }
    }
}

async fn read_all(parts: Vec<&mut Part>, total: &mut Total<'_>) {
    for (_, part) in parts {
        if let Ok(cursor) = part
            && !total.is_full
            && let Err(failure) = cursor.read(total).await
        {
            *part = Err(cursor.refuse(failure));
        }
        total.is_due |= part.is_err();
    }
    total.share = total.share.split(total.bytes);
}

impl Total<'_> {
    /// Waits for the memory of the first read, and returns how much of `limit` may be read; none if nothing.
    async fn prepare(&mut self, limit: usize) -> Option<usize> {
        let is_limited = self.reads.is_counted();
        if self.share.bytes() == 0 && self.bytes == 0 {
            let timeout = if is_limited {
                BRIEF_TIMEOUT
            } else {
                RESPONSE_TIMEOUT
            };
            match self
                .memory
                .take_within(limit.max(self.reads.batch_bytes()), timeout)
                .await
            {
                Ok(share) => self.share = share,
                Err(_) => {
                    self.is_full = true;
                    return is_limited.then_some(limit.min(SMALL_BYTES));
                }
            }
        }
        self.reserve(limit).then_some(limit)
    }

    /// Grows the share by `more` beyond the response so far, without waiting.
    fn reserve(&mut self, more: usize) -> bool {
        let bytes = self.bytes + more;
        let is_covered = self.memory.cover(&mut self.share, bytes).is_ok();
        self.is_full |= !is_covered;
        is_covered || (self.reads.is_counted() && bytes <= SMALL_BYTES)
    }
}

impl Cursor {
    fn new(
        call: &Call<'_>,
        partition: LedPartition,
        at: &FetchRequestPartition,
        client: Client,
        codecs: Codecs,
        response_max_bytes: usize,
        reads_committed: bool,
    ) -> Result<Self, Failure> {
        let is_offered = call.session.shared.options.read_uncommitted;
        let partition = partition.reading_uncommitted(is_offered && !reads_committed);
        let negative = |_| Failure::new(ErrorCode::OFFSET_OUT_OF_RANGE, "the offset is negative");
        epochs::check(&partition, at.current_leader_epoch)?;
        Ok(Self {
            known_epoch: at.current_leader_epoch,
            takes_empty_batch: EMPTY_BATCH_VERSION <= call.header.version,
            reads_committed,
            codecs,
            reads_append_time: client.reads_append_time(),
            as_stored: call.session.shared.options.fetch_as_stored,
            response_max_bytes,
            end: partition.known_end(),
            partition,
            leader: None,
            next: Offset(at.fetch_offset.try_into().map_err(negative)?),
            max_bytes: size(at.partition_max_bytes),
            batches: Chunks::new(),
            records: 0,
            is_prepared: false,
            had_turn: false,
        })
    }

    fn key(&self) -> Key {
        (
            self.partition.topic().entry().id,
            self.partition.name().partition,
        )
    }

    async fn read(&mut self, total: &mut Total<'_>) -> Result<(), Failure> {
        if std::mem::take(&mut self.is_prepared) {
            return Ok(());
        }
        if self.partition.ends_at(self.next) {
            self.end = self.next;
            return epochs::check(&self.partition, self.known_epoch);
        }
        let total_left = total.max_bytes.saturating_sub(total.bytes);
        let mut memory = ReadMemory::default();
        let mut limit = total_left.min(self.max_bytes.saturating_sub(self.batches.len()));
        let (from, needs_one) = (self.next, total.bytes == 0);
        self.had_turn |= needs_one;
        if from < self.partition.known_end() {
            if limit == 0 && !needs_one {
                total.is_due = true;
                return Ok(());
            }
            let Some(allowed) = total.prepare(limit).await else {
                return Ok(());
            };
            (limit, memory) = (allowed, total.reads.reserve(allowed).await);
        }
        let had_share = total.share.bytes() != 0;
        (memory.response, memory.filled) = (std::mem::take(&mut total.share), total.bytes);
        let fetched = memory.run(self.partition.read(from, limit.max(1))).await;
        total.share = std::mem::take(&mut memory.response);
        if had_share && total.share.bytes() == 0 && fetched.is_ok() {
            // The read gave the share back while it waited for the object store.
            total.prepare(limit).await;
        }
        // An election during the wait may have replaced the records that the client has had.
        epochs::check(&self.partition, self.known_epoch)?;
        let (fetched, last) = fetched?;
        let next = fetched.next.offset;
        if fetched.batches.is_empty() && (next <= from || !self.takes_empty_batch) {
            self.end = from.min(self.partition.readable_end());
            return Ok(());
        }
        self.end = fetched.high_watermark.max(next);
        if !total.reserve(fetched.batches.len()) {
            return Ok(());
        }
        // Clients need the marker at the log's end to commit up to there.
        let lacks_marker = self.end == next && self.partition.may_lack_markers();
        // A compressed batch cannot be stretched over a gap behind it, so the client must take an empty one.
        let offer = if self.takes_empty_batch && largest_compressed(&fetched.batches) != 0 {
            let setting = self.partition.topic().entry().settings.compression;
            let of_topic = topic_codec(setting, self.partition.kafka_configs());
            self.codecs.offer(of_topic, self.as_stored)
        } else {
            Offer::default()
        };
        let excerpt = Excerpt {
            offer,
            reads_append_time: self.reads_append_time,
            max_recompressed_bytes: FETCH_BYTES.saturating_sub(total.recompressed_bytes),
            partition_max_bytes: self.max_bytes,
            response_max_bytes: self.response_max_bytes,
            // A read from the object store may be a small part of a large buffer.
            may_share: self.partition.log().log_start() <= from,
            batches: fetched.batches,
            from,
            next,
            limit,
            needs_one,
            last_epoch: fetched.next.epoch,
            last_producer: last
                .map(|it| it.producer)
                .or(lacks_marker.then_some(0))
                .filter(|_| self.takes_empty_batch),
            timestamp_type: self.partition.topic().entry().settings.timestamp_type,
        };
        let before = self.batches.len();
        let (written, batches) = write(excerpt, total).await?;
        self.batches.append(batches);
        count_converted("fetch", written.converted);
        (self.next, self.records) = (written.next, self.records + written.records);
        self.had_turn |= from < written.next && self.max_bytes <= before + total_left;
        total.bytes += self.batches.len() - before;
        total.is_due |= written.next < fetched.high_watermark;
        total.is_full |= written.next < next && limit == total_left;
        total.recompressed_bytes += written.recompressed_bytes;
        total.is_full |= FETCH_BYTES <= total.recompressed_bytes;
        Ok(())
    }
}

async fn write(excerpt: Excerpt, total: &Total<'_>) -> Result<(Written, Chunks), Failure> {
    let cost = excerpt.cost();
    let turn = total.decompression.take(cost.largest_decompressed).await;
    if cost.work <= INLINE_FETCH_BYTES {
        return excerpt.write(cost, total.converted);
    }
    let cache = total.converted.clone();
    let write = bulk::spawn(move || {
        let _turn = turn;
        excerpt.write(cost, &cache)
    });
    let failed = |error| Failure::new(ErrorCode::REQUEST_TIMED_OUT, error);
    write.await.map_err(failed)?
}
