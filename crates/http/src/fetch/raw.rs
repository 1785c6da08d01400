//! Unwrapped records: one value as it was sent, or whole batches as they are stored.

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{self, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::unfold;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::position::{From, Start};
use super::records::{Wanted, put_marks, too_early};
use super::scan::{Bounds, Scan, Sink, Step};
use crate::AdmittedApp;
use crate::codec::body::flowing;
use crate::codec::decoded::DecodeParams;
use crate::codec::native_batches::native;
use crate::conn::response_budget::{ResponseBudget, Room};
use crate::error::ApiError;
use crate::extract::{Params, PathOffset, PathPartition, Topic};
use crate::schemas::Binary;
use pilgrimage_api::v1::{
    BATCHES, HEADER_HIGH_WATERMARK, HEADER_KEY, HEADER_OFFSET, HEADER_PARTITION, HEADER_SCHEMA_ID,
    HEADER_TIMESTAMP, Problem,
};
use pilgrimage_broker::{FetchError, Fetched, Source};
use pilgrimage_core::record::{Header, RecordRef, StoredRecord, count_records, seamless};
use pilgrimage_core::types::{
    Code, FetchPosition, Offset, Partition, ReadReplica, TopicName, limits,
};
use pilgrimage_render::Decoded;
use pilgrimage_render::filter::Filter;
use pilgrimage_render::headers::{content_type, put_record_headers};

/// Takes the first record that comes.
#[derive(Default)]
struct First(Option<Found>);

pub(super) struct Found {
    pub(super) partition: Partition,
    pub(super) stored: StoredRecord,
    /// The schema that decoded its value.
    pub(super) schema_id: Option<u32>,
}

impl Sink for First {
    fn held(&self) -> usize {
        0
    }

    fn put(
        &mut self,
        partition: Partition,
        record: &RecordRef<'_>,
        decoded: &Decoded,
        _: &dyn Fn() -> String,
    ) {
        self.0.get_or_insert_with(|| {
            let mut stored = record.to_stored();
            decoded.apply_to(&mut stored.record);
            Found {
                partition,
                stored,
                schema_id: decoded.value.as_ref().map(|(id, _)| *id),
            }
        });
    }
}

/// One record's value, exactly as it was sent.
///
/// With `decode=true`, a value in the wire format is returned as JSON, with the header `pilgrimage-schema-id`.
#[utoipa::path(get, path = "/v1/topics/{topic}/partitions/{partition}/records/{offset}", tag = "Records",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        ("offset" = u64, Path, description = "Offset of the record"),
        DecodeParams,
    ),
    responses(
        (status = 200, description = "The value, with its original content type", body = Binary, content_type = "application/octet-stream"),
        (status = 204, description = "The record is a tombstone"),
        (status = 404, description = "The offset is beyond the end, or compaction has removed its record", body = Problem, content_type = "application/problem+json"),
        (status = 410, description = "The record is deleted", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_record(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    PathOffset(offset): PathOffset,
    Params(params): Params<DecodeParams>,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let not_found = || {
        ApiError::new(
            Code::RecordNotFound,
            format!("{topic}/{partition} has no record at offset {offset}"),
        )
    };
    let is_beyond = |(_, end): (Offset, Offset)| end <= offset;
    if is_beyond(app.reader.bounds(&topic, partition).await?)
        && is_beyond(app.reader.confirmed_bounds(&topic, partition).await?)
    {
        return Err(not_found());
    }
    let start = Start {
        from: From::At(offset.into()),
        replica: ReadReplica::Leader,
        min_offset: None,
        asked: Instant::now(),
        skips_trimmed: false,
    };
    let bounds = Bounds {
        records: 1,
        bytes: 1,
    };
    let mut scan = Scan::begin(
        app.features.clone(),
        topic.clone(),
        Some(partition),
        &start,
        Filter::default(),
        bounds,
    )
    .await?
    .decoding(params.decode)
    .showing_redriven(true);
    let mut room = budget.take(scan.step_bytes()).await?;
    let mut first = First::default();
    room.run(scan.step(&mut first)).await?;
    match first.0 {
        Some(found) if found.stored.offset == offset => scanned(found, &scan, &budget, room),
        _ => {
            scan.check_end()?;
            let detail = format!(
                "{topic}/{partition} has no record at offset {offset}: compaction has removed it"
            );
            Err(ApiError::new(Code::RecordNotFound, detail))
        }
    }
}

/// The first record that a read finds.
pub(crate) async fn one_record(
    app: AdmittedApp,
    topic: TopicName,
    partition: Option<Partition>,
    wanted: Wanted,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    if wanted.limit != Some(1) || wanted.follow {
        return Err(ApiError::invalid(
            "application/octet-stream returns one record's value: use limit=1",
        ));
    }
    let until = Instant::now() + wanted.wait;
    let bounds = Bounds {
        records: 1,
        bytes: wanted.max_bytes,
    };
    let mut scan = Scan::begin(
        app.features.clone(),
        topic.clone(),
        partition,
        &wanted.start,
        wanted.filter,
        bounds,
    )
    .await?
    .decoding(wanted.decode)
    .showing_redriven(wanted.redriven)
    .waiting(!wanted.wait.is_zero())?;
    let mut first = First::default();
    loop {
        let mut room = budget.take(scan.step_bytes()).await?;
        let step = room.run(scan.step(&mut first)).await?;
        if let Some(found) = first.0 {
            return scanned(found, &scan, &budget, room);
        }
        drop(room);
        let more = match step {
            Step::Went => true,
            Step::Full => {
                let next = scan.next();
                return Err(ApiError::new(
                    Code::RecordNotFound,
                    format!(
                        "there is no such record of topic {topic} within max_bytes; continue with from={next}"
                    ),
                ));
            }
            Step::CaughtUp => tokio::select! {
                more = scan.wait() => more,
                () = tokio::time::sleep_until(until) => false,
                () = app.shared.stop.cancelled() => false,
            },
        };
        if !more {
            scan.pass_other_keys();
            scan.check_end()?;
            if scan.is_early() {
                return Ok(too_early(&scan.next(), scan.high_watermark()));
            }
            return Err(ApiError::new(
                Code::RecordNotFound,
                format!("topic {topic} has no such record yet"),
            ));
        }
    }
}

/// A browser that is given it does nothing with it but save it.
const SANDBOX: HeaderValue =
    HeaderValue::from_static("sandbox; default-src 'none'; frame-ancestors 'none'");

/// As [`raw`], with the position after the record.
fn scanned(
    found: Found,
    scan: &Scan,
    budget: &ResponseBudget,
    room: Room,
) -> Result<Response, ApiError> {
    let mut response = raw(found, budget, room)?;
    put_marks(response.headers_mut(), &scan.next(), scan.high_watermark());
    Ok(response)
}

/// The record's value as the body, and the rest of it in headers.
pub(super) fn raw(found: Found, budget: &ResponseBudget, room: Room) -> Result<Response, ApiError> {
    let Found {
        partition,
        stored,
        schema_id,
    } = found;
    let record = stored.record;
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    let kind = match schema_id {
        Some(_) => content_type(&[], record.format),
        None => content_type(&record.headers, record.format),
    };
    headers.extend(kind.map(|kind| (header::CONTENT_TYPE, kind)));
    headers.insert(header::CONTENT_SECURITY_POLICY, SANDBOX);
    headers.insert(
        header::CONTENT_DISPOSITION,
        HeaderValue::from_static("attachment"),
    );
    headers.insert(HEADER_PARTITION, partition.0.into());
    headers.insert(HEADER_OFFSET, stored.offset.0.into());
    headers.insert(HEADER_TIMESTAMP, stored.timestamp.0.into());
    if let Some(id) = schema_id {
        headers.insert(HEADER_SCHEMA_ID, id.into());
    }
    if let Some(key) = &record.key
        && key.iter().all(|byte| (b' '..=b'~').contains(byte))
        && let Ok(key) = HeaderValue::from_bytes(key)
    {
        headers.insert(HEADER_KEY, key);
    }
    put_record_headers(headers, &record.headers);
    match record.value {
        Some(value) => *response.body_mut() = Body::from(budget.hand_out(room, value)?),
        None => *response.status_mut() = StatusCode::NO_CONTENT,
    }
    Ok(response)
}

/// Bytes of batches that are read and sent on at once.
const CHUNK: usize = 1024 * 1024;
/// Bytes of Kafka payloads that are decompressed for one chunk.
const CONVERTED_CHUNK: usize = 8 * CHUNK;

/// Batches on their way from the log to a client.
struct Batches {
    app: AdmittedApp,
    source: Source,
    at: FetchPosition,
    high_watermark: Offset,
    bytes_left: usize,
    records_left: u64,
    progress: watch::Receiver<u64>,
    budget: ResponseBudget,
    stop: CancellationToken,
    follow: bool,
    /// Whether the reader waits for records, and so needs no batch for a gap at the end of the log.
    waits: bool,
}

impl Batches {
    fn is_full(&self) -> bool {
        self.bytes_left == 0 || self.records_left == 0
    }

    /// Batches that continue at the reader's position. Older clients refuse a batch without records, so there is
    /// one only where nothing else can say that the log ends with a gap.
    async fn fetch(&self, max_bytes: usize) -> Result<Fetched, FetchError> {
        let mut fetched = self.source.fetch_records(self.at, max_bytes).await?;
        if fetched.batches.is_empty() {
            if self.waits || fetched.next.offset <= self.at.offset {
                return Ok(fetched);
            }
            fetched.batches = self.source.fetch(self.at, 1).await?.batches;
        } else if fetched.next.offset < fetched.high_watermark
            && Header::parse(&fetched.batches).is_ok_and(|first| first.is_rewritten())
            && let Ok(rest) = self.source.fetch_records(fetched.next, 1).await
            && rest.batches.is_empty()
        {
            fetched.next = rest.next;
        }
        let turn = self
            .app
            .budgets
            .decompression
            .for_batches(&fetched.batches)
            .await;
        let joined = seamless(fetched.batches, self.at.offset, fetched.next);
        drop(turn);
        match joined {
            Some(batches) => Ok(Fetched { batches, ..fetched }),
            None => self.source.fetch(self.at, max_bytes).await,
        }
    }

    /// The next batches; empty at the end of what readers may see, or when all is read.
    async fn next(&mut self) -> Result<Bytes, ApiError> {
        if self.is_full() {
            return Ok(Bytes::new());
        }
        self.progress.borrow_and_update();
        let want = self.bytes_left.min(CHUNK);
        let mut room = self.budget.take(want).await?;
        let fetched = match room.run(self.fetch(want)).await {
            Err(error) if self.follow && error.leaves_end_open() => return Ok(Bytes::new()),
            fetched => fetched?,
        };
        let mut batches = fetched.batches;
        let (mut kept, mut converted) = (0, 0);
        let turn = self.app.budgets.decompression.for_sparse(&batches).await;
        while let Ok(header) = Header::parse(&batches[kept..]) {
            let unpacked = header.unpacked_len as usize * usize::from(header.has_kafka_payload());
            let fits = converted + unpacked <= self.bytes_left.min(CONVERTED_CHUNK);
            if self.records_left == 0 || (kept != 0 && !fits) {
                break;
            }
            converted += unpacked;
            let records = match self.at.offset <= header.base_offset {
                true => u64::from(header.record_count),
                false => {
                    count_records(
                        &batches.slice(kept..kept + header.batch_len as usize),
                        self.at.offset,
                        u64::MAX,
                    )
                    .0
                }
            };
            self.records_left = self.records_left.saturating_sub(records);
            self.at = FetchPosition {
                offset: header.end_offset(),
                epoch: Some(header.leader_epoch),
            };
            kept += header.batch_len as usize;
        }
        drop(turn);
        batches.truncate(kept);
        self.high_watermark = fetched.high_watermark;
        self.bytes_left = self.bytes_left.saturating_sub(kept.max(converted));
        if batches.is_empty() {
            return Ok(batches);
        }
        self.budget
            .hand_out(room, native(&self.app, batches).await?)
    }

    async fn wait(&mut self, until: Option<Instant>) -> bool {
        let time_is_up = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            more = self.progress.changed() => more.is_ok(),
            () = time_is_up => false,
            () = self.stop.cancelled() => false,
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            let batches = self.next().await?;
            if !batches.is_empty() {
                return Ok(Some(batches));
            }
            if !self.follow || self.is_full() || !self.wait(None).await {
                return Ok(None);
            }
        }
    }
}

/// Batches as they stand in the log, except at the gaps of a compacted one and at a trim. The first may begin below the offset that was asked for. The
/// answer says where the next read begins, unless it is longer than one chunk: then the last batch does.
pub(crate) async fn batches(
    app: AdmittedApp,
    topic: TopicName,
    partition: Partition,
    wanted: Wanted,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let progress = app.reader.progress(&topic).await?;
    if let From::Each(each) = &wanted.start.from
        && !matches!(each[..], [(named, _)] if named == partition)
    {
        return Err(ApiError::invalid(
            "from must name an offset of the partition that is read",
        ));
    }
    let cursor = wanted
        .start
        .cursor(&app.features, &topic, partition)
        .await?;
    let mut batches = Batches {
        app: app.clone(),
        source: cursor.source,
        at: cursor.at,
        high_watermark: cursor.high_watermark,
        bytes_left: if wanted.follow {
            usize::MAX
        } else {
            wanted.max_bytes
        },
        records_left: wanted.limit.map_or(u64::MAX, |limit| limit as u64),
        progress,
        budget,
        stop: app.shared.stop.clone(),
        follow: wanted.follow,
        waits: wanted.follow || !wanted.wait.is_zero(),
    };
    let until = Instant::now() + wanted.wait;
    let mut first = Bytes::new();
    if !wanted.follow {
        first = batches.next().await?;
        while first.is_empty() && batches.wait(Some(until)).await {
            first = batches.next().await?;
        }
        if first.is_empty() && batches.high_watermark < batches.at.offset {
            return Ok(too_early(&batches.at.to_string(), batches.high_watermark.0));
        }
    }
    let whole =
        !wanted.follow && (batches.is_full() || batches.at.offset == batches.high_watermark);
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(BATCHES));
    if whole || first.is_empty() {
        put_marks(headers, &batches.at.to_string(), batches.high_watermark.0);
    } else {
        headers.insert(HEADER_HIGH_WATERMARK, batches.high_watermark.0.into());
    }
    let is_streamed = !whole && (wanted.follow || !first.is_empty());
    *response.body_mut() = if is_streamed {
        stream(batches, first)
    } else {
        Body::from(first)
    };
    Ok(response)
}

fn stream(batches: Batches, first: Bytes) -> Body {
    flowing(unfold((Some(batches), first), |(batches, first)| async {
        let mut batches = batches?;
        if !first.is_empty() {
            return Some((Ok(first), (Some(batches), Bytes::new())));
        }
        match batches.next_chunk().await {
            Ok(chunk) => chunk.map(|chunk| (Ok(chunk), (Some(batches), Bytes::new()))),
            Err(error) => Some((Err(error), (None, Bytes::new()))),
        }
    }))
}

/// Bounds of this file that documentation quotes.
const _: () = assert!(CHUNK <= limits::READ_BYTES_MAX);
