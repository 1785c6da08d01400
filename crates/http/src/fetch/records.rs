//! `GET …/records`: pages, NDJSON lines and events, over one partition or a whole topic.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::unfold;
use serde::Deserialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use utoipa::IntoParams;

use super::formats::Renderer;
use super::position::Start;
use super::raw;
use super::scan::{Bounds, Counter, Scan, Step};
use crate::auth::tokens;
use crate::codec::accept::preference;
use crate::codec::body::flowing;
use crate::codec::decoded::batches_are_not_decoded;
use crate::codec::query;
use crate::codec::raw_values::layout_of;
use crate::conn::holding::keep_while_streamed;
use crate::conn::pages::Audience;
use crate::conn::response_budget::{ResponseBudget, Room};
use crate::error::ApiError;
use crate::extract::{PathPartition, Topic, wait, within};
use crate::redirect::Direct;
use crate::schemas::{Binary, ValuesHeader};
use crate::{AdmittedApp, App};
use pilgrimage_api::v1::{
    BATCHES, HEADER_HIGH_WATERMARK, HEADER_NEXT, NDJSON, Problem, RAW_VALUES, Record, RecordPage,
    SSE, compact,
};
use pilgrimage_broker::budget::Share;
use pilgrimage_core::types::{Code, Partition, ReadReplica, Secret, Timestamp, TopicName, limits};
use pilgrimage_render::filter::Filter;
use pilgrimage_render::json_out::Layout;

/// Start position, limits, wait time and filters of a read.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ReadParams {
    /// `earliest` (the default), `latest`, an offset, a time (`2026-01-31`, RFC 3339, `-1h`,
    /// `timestamp:MILLISECONDS`), or the `next` of an earlier response.
    pub(crate) from: Option<String>,
    /// The replica to read: the leader, or the one on this node if it is in sync.
    #[serde(default)]
    #[param(inline, required = false)]
    pub(crate) replica: ReadReplica,
    /// Read only from a replica that has reached this position: an offset, or the `next` of an earlier response.
    /// Gives monotonic reads across nodes.
    pub(crate) min_offset: Option<String>,
    /// Maximum number of records, 1 to 100,000. Default: 100, or unbounded with `follow`.
    pub(crate) limit: Option<usize>,
    /// Maximum bytes to read, up to 64 MiB. Default: 1 MiB, or 64 MiB with a filter. Records that a filter
    /// rejects count too. One batch is always read whole.
    #[serde(default, deserialize_with = "pilgrimage_api::v1::size::optional")]
    pub(crate) max_bytes: Option<usize>,
    /// How long to wait for the first record, such as `10s` or `500ms`; at most 60 s.
    pub(crate) wait: Option<String>,
    /// Keep the response open and send new records. For NDJSON and SSE.
    pub(crate) follow: Option<bool>,
    /// Only records with this key.
    pub(crate) key: Option<String>,
    /// Only records with this header: `NAME:VALUE`; separate several with line feeds, and all must match. A
    /// name or value therefore cannot contain a line feed.
    pub(crate) header: Option<String>,
    /// Only JSON records with this value at a pointer: `/POINTER:VALUE`; or several, as with `header`.
    pub(crate) json: Option<String>,
    /// Only records whose key, value or headers contain this text. Ignores case and JSON escapes.
    pub(crate) text: Option<String>,
    /// Returns keys and values in the schema registry's wire format as JSON, and adds `key_schema_id` and
    /// `schema_id` to their records. Filters see the JSON.
    #[serde(default)]
    #[param(required = false)]
    pub(crate) decode: bool,
    /// Also returns the copies that a redrive has appended for one queue or subscription. Binary batches always have them.
    #[serde(default)]
    #[param(required = false)]
    redriven: bool,
    /// A browser token from `POST /v1/tokens`, in place of other credentials. If it is for one key, only that
    /// key's records are read. No other credential is accepted here.
    #[param(value_type = Option<String>)]
    #[expect(dead_code, reason = "the gate has read it")]
    access_token: Option<Secret>,
    /// With `skip`, a read continues after deleted records instead of failing with 410. A page lists them in `gaps`, and
    /// an event stream sends a `gap` event.
    trimmed: Option<String>,
    /// The header `Last-Event-ID`, as polyfills of `EventSource` send it. Unless it is empty, it overrides `from`.
    #[serde(rename = "lastEventId", alias = "evs_last_event_id")]
    last_event_id: Option<String>,
    /// Any text. Polyfills of `EventSource` add it to bypass caches.
    #[serde(rename = "r", alias = "evs_buffer_size_limit")]
    #[expect(dead_code, reason = "it asks nothing of the node")]
    cache_buster: Option<String>,
}

/// What to read, checked.
pub(crate) struct Wanted {
    pub(crate) start: Start,
    pub(crate) limit: Option<usize>,
    pub(crate) max_bytes: usize,
    pub(crate) wait: Duration,
    pub(crate) follow: bool,
    pub(crate) filter: Filter,
    pub(crate) decode: bool,
    pub(crate) redriven: bool,
    audience: Audience,
}

impl FromRequestParts<Arc<App>> for Wanted {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, ApiError> {
        let app = &AdmittedApp::from_request_parts(parts, app).await?;
        let now = app.admin.time().now();
        let params = query::parse(&parts.uri)?;
        let only_key = tokens::only_key(app.user.as_deref(), parts)?;
        Self::new(params, only_key, &parts.uri, &parts.headers, now)
    }
}

impl Wanted {
    fn new(
        params: ReadParams,
        only_key: Option<Bytes>,
        uri: &Uri,
        headers: &HeaderMap,
        now: Timestamp,
    ) -> Result<Self, ApiError> {
        let limit = params
            .limit
            .map(|limit| within("limit", limit, limits::READ_RECORDS_MAX))
            .transpose()?;
        let key = params.key.and_then(|_| query::bytes(uri, "key"));
        let header = params.header.and_then(|_| query::bytes(uri, "header"));
        let filter = Filter::parse(key, header.as_deref(), params.json.as_deref())
            .map_err(ApiError::invalid)?;
        let filter = filter.containing(params.text.as_deref()).only_key(only_key);
        let max_bytes = params.max_bytes.unwrap_or(if filter.is_open() {
            limits::READ_BYTES_DEFAULT
        } else {
            limits::READ_BYTES_MAX
        });
        // An event stream that broke off goes on where it was.
        let last = headers
            .get("last-event-id")
            .map(HeaderValue::to_str)
            .transpose();
        let last = last.map_err(|_| ApiError::invalid("Last-Event-ID is not a position"))?;
        let mut ids = last.into_iter().chain(params.last_event_id.as_deref());
        let from = ids.find(|id| !id.is_empty()).or(params.from.as_deref());
        let trimmed = params.trimmed.as_deref();
        if trimmed.is_some_and(|it| !it.eq_ignore_ascii_case("skip")) {
            return Err(ApiError::invalid(
                "query parameter trimmed: the only value is skip",
            ));
        }
        Ok(Self {
            start: Start::parse(
                from.unwrap_or("earliest"),
                params.replica,
                params.min_offset.as_deref(),
                trimmed.is_some(),
                now,
            )?,
            limit,
            max_bytes: within("max_bytes", max_bytes, limits::READ_BYTES_MAX)?,
            wait: params
                .wait
                .as_deref()
                .map(wait)
                .transpose()?
                .unwrap_or_default(),
            follow: params.follow.unwrap_or(false),
            filter,
            decode: params.decode,
            redriven: params.redriven,
            audience: Audience::of(uri, headers),
        })
    }
}

/// The forms in which records are given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Page,
    Lines,
    Events,
    Batches,
    Raw,
}

/// The form that the client likes best among those there are.
fn shape(headers: &HeaderMap, follow: bool) -> Result<Shape, ApiError> {
    const JSON: &str = "application/json";
    let offered = [
        (JSON, Shape::Page),
        (NDJSON, Shape::Lines),
        (SSE, Shape::Events),
        (BATCHES, Shape::Batches),
        ("application/octet-stream", Shape::Raw),
        (RAW_VALUES, Shape::Page),
    ];
    // A page ends, so it cannot follow.
    let offered = offered
        .into_iter()
        .filter(|(_, shape)| !follow || *shape != Shape::Page);
    let acceptable = offered.filter_map(|(kind, shape)| Some((preference(headers, kind)?, shape)));
    // Of equals, the first one that is offered.
    match acceptable.rev().max_by_key(|(preference, _)| *preference) {
        None if preference(headers, JSON).is_some() => Err(ApiError::new(
            Code::NotAcceptable,
            format!("follow=true never ends: set Accept to {NDJSON} or {SSE}"),
        )),
        None => Err(ApiError::new(
            Code::NotAcceptable,
            format!(
                "records are available as application/json, {NDJSON}, {SSE}, {BATCHES} or, one at a time, as application/octet-stream"
            ),
        )),

        Some((_, shape)) => Ok(shape),
    }
}

/// Reads records of all partitions of a topic.
///
/// As a page (`application/json`), as lines (`application/x-ndjson`), as events
/// (`text/event-stream`; `Last-Event-ID` resumes), or one record raw (`application/octet-stream`
/// with `limit=1`). `application/vnd.pilgrimage.raw-values` is a page of exact values, in which large binary values are raw
/// bytes, as they can be in a write.
///
/// The event stream of a browser or a browser token can also have `position` events with empty data. In place of 408, 429
/// or 5xx, it gets 200 and one `problem` event, so that `EventSource` reconnects.
#[utoipa::path(get, path = "/v1/topics/{topic}/records", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), ReadParams, ValuesHeader),
    responses(
        (status = 200, description = "In the format that Accept requests", content(
            (RecordPage = "application/json"), (Record = "application/x-ndjson"), (String = "text/event-stream"),
            (Binary = "application/vnd.pilgrimage.raw-values"),
            (Binary = "application/octet-stream"),
        )),
        (status = 204, description = "With `replica=local`: this node's replica has not reached the position; retry. Unlike a raw tombstone it has `Retry-After`"),
        (status = 406, body = Problem, content_type = "application/problem+json"),
        (status = 410, description = "The records at this position were deleted", body = Problem, content_type = "application/problem+json"),
        (status = 416, description = "The offset is beyond the end of the log", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The records at this position are corrupt", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn read_topic(
    app: AdmittedApp,
    Topic(topic): Topic,
    wanted: Wanted,
    budget: ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    read(app, topic, None, wanted, budget, &headers).await
}

/// Reads records of one partition.
///
/// As for a topic; also as binary batches in the log's format (`application/vnd.pilgrimage.batches`).
#[utoipa::path(get, path = "/v1/topics/{topic}/partitions/{partition}/records", tag = "Records",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        ReadParams,
        ValuesHeader,
    ),
    responses(
        (status = 200, description = "In the format that Accept requests", content(
            (RecordPage = "application/json"), (Record = "application/x-ndjson"), (String = "text/event-stream"),
            (Binary = "application/vnd.pilgrimage.raw-values"),
            (Binary = "application/octet-stream"), (Binary = "application/vnd.pilgrimage.batches"),
        )),
        (status = 204, description = "With `replica=local`: this node's replica has not reached the position; retry. Unlike a raw tombstone it has `Retry-After`"),
        (status = 307, description = "With `Pilgrimage-Redirect: leader`: the partition's leader is another node"),
        (status = 406, body = Problem, content_type = "application/problem+json"),
        (status = 410, description = "The records at this position were deleted", body = Problem, content_type = "application/problem+json"),
        (status = 416, description = "The offset is beyond the end of the log", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The records at this position are corrupt", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn read_partition(
    app: AdmittedApp,
    _: Direct,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    mut wanted: Wanted,
    budget: ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    wanted.start.from.narrow_to(partition);
    read(app, topic, Some(partition), wanted, budget, &headers).await
}

async fn read(
    app: AdmittedApp,
    topic: TopicName,
    partition: Option<Partition>,
    wanted: Wanted,
    budget: ResponseBudget,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let shape = shape(headers, wanted.follow)?;
    if wanted.start.skips_trimmed && !matches!(shape, Shape::Page | Shape::Events) {
        return Err(ApiError::invalid(
            "trimmed=skip needs a format that can report a gap: set Accept to application/json or text/event-stream",
        ));
    }
    app.jobs.before_read(&topic).await;
    let cursors = match partition {
        None => charge_cursors(&app, &topic)?,
        Some(_) => Share::default(),
    };
    let response = match (shape, partition) {
        (Shape::Batches, _) if !wanted.filter.is_open() => Err(ApiError::invalid(
            "batches are returned as stored and cannot be filtered; remove the filter, or request JSON",
        )),
        (Shape::Batches, _) if wanted.decode => Err(batches_are_not_decoded()),
        (Shape::Batches, Some(partition)) => {
            raw::batches(app, topic, partition, wanted, budget).await
        }
        (Shape::Batches, None) => Err(ApiError::new(
            Code::NotAcceptable,
            "batches are available for one partition at a time: read …/partitions/{partition}/records",
        )),
        (Shape::Raw, _) => raw::one_record(app, topic, partition, wanted, budget).await,
        (Shape::Page | Shape::Lines | Shape::Events, _) => {
            let layout = match shape {
                Shape::Page => layout_of(headers),
                _ => Layout::of_page(headers),
            };
            rendered(app, topic, partition, wanted, shape, layout, budget).await
        }
    };
    Ok(keep_while_streamed(response?, cursors))
}

/// The memory of a reader for each partition.
const CURSOR_BYTES: usize = 200;
/// The partitions that the fixed cost of a request covers.
const PREPAID_CURSORS: u32 = 16;

/// Charges a reader with a browser token for its places in a topic of many partitions.
fn charge_cursors(app: &AdmittedApp, topic: &TopicName) -> Result<Share, ApiError> {
    let user = app.user.as_ref();
    let Some((issuer, token)) = user.and_then(|it| Some((it.name(), it.browser_token()?))) else {
        return Ok(Share::default());
    };
    let partitions = app.reader.partition_count(topic).unwrap_or(0);
    let bytes = partitions.saturating_sub(PREPAID_CURSORS) as usize * CURSOR_BYTES;
    Ok(app.budgets.token_readers.take(issuer, token, bytes)?)
}

/// Bytes of records that are gathered before they are sent on in a stream.
const CHUNK: usize = 64 * 1024;
/// Bytes up to which an answer is finished before its head is sent, so that errors are seen in time.
const WHOLE: usize = 1024 * 1024;
/// How often an event stream with nothing to say says so.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Partitions up to which every event carries its position; beyond that it would outweigh the event. With a
/// browser token every event carries it, because a page that renews its token knows only the id of its last record.
const POSITION_PER_EVENT: usize = 16;

async fn rendered(
    app: AdmittedApp,
    topic: TopicName,
    partition: Option<Partition>,
    wanted: Wanted,
    shape: Shape,
    layout: Layout,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let follow = wanted.follow || shape == Shape::Events;
    let (records, bytes) = if follow {
        (wanted.limit.unwrap_or(usize::MAX), usize::MAX)
    } else {
        (
            wanted.limit.unwrap_or(limits::READ_RECORDS_DEFAULT),
            wanted.max_bytes,
        )
    };
    let bounds = Bounds { records, bytes };
    let has_token = (app.user.as_ref()).is_some_and(|user| user.browser_token().is_some());
    let scan = Scan::begin(
        app.features.clone(),
        topic,
        partition,
        &wanted.start,
        wanted.filter,
        bounds,
    )
    .await?
    .decoding(wanted.decode)
    .showing_redriven(wanted.redriven)
    .waiting(follow || !wanted.wait.is_zero())?;
    let every_position = has_token || scan.partitions() <= POSITION_PER_EVENT;
    let mut flow = Flow {
        scan,
        renderer: Renderer {
            out: Vec::new(),
            shape,
            layout,
            audience: wanted.audience,
            count: 0,
            every_position,
            gaps: wanted.start.skips_trimmed.then(Vec::new),
        },
        budget,
        room: None,
        stop: app.shared.stop.clone(),
        until: Instant::now() + wanted.wait,
        follow,
        ended: false,
        marks: None,
        spoke: Instant::now(),
    };
    flow.renderer.begin(&flow.scan);
    let first = if shape == Shape::Events && wanted.audience == Audience::Page {
        // A page must have its position before the first read, which may wait or fail.
        Some(Bytes::from(std::mem::take(&mut flow.renderer.out)))
    } else if follow {
        None
    } else {
        flow.chunk(WHOLE).await?
    };
    if flow.ended && flow.scan.is_early() {
        return Ok(too_early(&flow.scan.next(), flow.scan.high_watermark()));
    }
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(match shape {
            Shape::Lines => NDJSON,
            Shape::Events => SSE,
            _ => layout.media_type(),
        }),
    );
    if follow {
        // Keeps proxies from holding back what comes in.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    } else if let Some((next, high_watermark)) = flow.marks.take() {
        put_marks(headers, &next, high_watermark);
    } else if flow.ended {
        put_marks(headers, &flow.scan.next(), flow.scan.high_watermark());
    }
    *response.body_mut() = match first {
        Some(whole) if flow.ended => Body::from(whole),
        first => stream(Box::new(flow), first),
    };
    Ok(response)
}

/// Puts on an answer where the next read begins and where readers' view ends.
pub(crate) fn put_marks(headers: &mut HeaderMap, next: &str, high_watermark: u64) {
    if let Ok(next) = HeaderValue::try_from(&*compact::shorten(next)) {
        headers.insert(HEADER_NEXT, next);
    }
    headers.insert(HEADER_HIGH_WATERMARK, high_watermark.into());
}

/// A follower cannot tell an offset that it has not heard of from one that there is not (PROTOCOL R4).
pub(crate) fn too_early(next: &str, high_watermark: u64) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(header::RETRY_AFTER, 1.into());
    put_marks(response.headers_mut(), next, high_watermark);
    response
}

/// `flow` is boxed because the stream's state would hold it several times.
fn stream(flow: Box<Flow>, first: Option<Bytes>) -> Body {
    flowing(unfold((Some(flow), first), |(flow, first)| async {
        let mut flow = flow?;
        if let Some(first) = first {
            return Some((Ok(first), (Some(flow), None)));
        }
        match flow.chunk(CHUNK).await {
            Ok(Some(chunk)) => Some((Ok(chunk), (Some(flow), None))),
            Ok(None) => None,
            Err(error) if flow.renderer.shape == Shape::Events => {
                flow.renderer.problem(&error);
                let last = std::mem::take(&mut flow.renderer.out);
                Some((Ok(last.into()), (None, None)))
            }
            // A page or a list of lines that breaks off must not look whole: the connection is cut.
            Err(error) => Some((Err(error), (None, None))),
        }
    }))
}

/// An answer in the making.
struct Flow {
    scan: Scan,
    renderer: Renderer,
    budget: ResponseBudget,
    /// For what the renderer holds.
    room: Option<Room>,
    stop: CancellationToken,
    /// How long to wait for the first record.
    until: Instant,
    follow: bool,
    ended: bool,
    /// The next position and the high watermark, if they were found before the end.
    marks: Option<(String, u64)>,
    /// When something was last sent.
    spoke: Instant,
}

impl Flow {
    /// The next piece of the answer, of about `size` bytes or what there is; none at its end.
    async fn chunk(&mut self, size: usize) -> Result<Option<Bytes>, ApiError> {
        while !self.ended && self.renderer.out.len() < size {
            let room = match &mut self.room {
                Some(room) => room,
                none => none.insert(self.budget.take(self.scan.step_bytes()).await?),
            };
            room.filled = self.renderer.out.len();
            let step = match room.run(self.scan.step(&mut self.renderer)).await {
                // What was read already is given; the next read meets the error first. Lines whose
                // head is sent must reach the position that it names.
                Err(_)
                    if !self.follow
                        && self.renderer.count != 0
                        && (size == WHOLE || self.renderer.shape == Shape::Page) =>
                {
                    Step::Full
                }
                step => step?,
            };
            match step {
                Step::Went => {
                    self.budget.cover(room, self.renderer.out.len())?;
                    let is_silent =
                        self.renderer.out.is_empty() && HEARTBEAT <= self.spoke.elapsed();
                    if is_silent && self.renderer.shape == Shape::Events {
                        self.renderer.show_life(&self.scan);
                        break;
                    }
                    let (rendered, bytes) = (self.renderer.out.len(), self.scan.step_bytes());
                    // A stream sends what it has, which frees all its room.
                    if self.follow && rendered != 0 && self.budget.is_contended() {
                        break;
                    }
                    if let Some(room) = self.room.take_if(|_| rendered < size) {
                        self.room = Box::pin(self.budget.pass_turn(room, rendered, bytes)).await;
                    }
                }
                Step::Full => self.end(),
                Step::CaughtUp if self.follow => {
                    if !self.renderer.out.is_empty() {
                        break;
                    }
                    self.room = None;
                    self.wait_for_more().await;
                }
                Step::CaughtUp => {
                    if self.renderer.has_news() {
                        self.scan.check_reread()?;
                        self.end();
                    } else if !self.wait_for_first().await {
                        self.scan.pass_other_keys();
                        self.scan.check_end()?;
                        self.end();
                    }
                }
            }
        }
        if self.renderer.out.is_empty() {
            return Ok(None);
        }
        if size == WHOLE && !self.ended && self.renderer.shape == Shape::Lines {
            Box::pin(self.find_end()).await;
        }
        self.renderer.mark_position(&self.scan);
        self.spoke = Instant::now();
        let out = std::mem::take(&mut self.renderer.out);
        let room = match self.room.take() {
            Some(room) => room,
            None => self.budget.take(out.len()).await?,
        };
        self.budget.hand_out(room, out.into()).map(Some)
    }

    /// Lines have their next position only in the head. So the rest of a long page is read twice: now to learn where it
    /// ends, and again while it is sent. That keeps the page whole without holding it in memory.
    async fn find_end(&mut self) {
        let (start, mut rest) = (self.scan.bookmark(), Counter::default());
        let rendered = self.renderer.out.len();
        while let Some(mut room) = self.room.take() {
            room.filled = rendered;
            let step = room.run(self.scan.step(&mut rest)).await;
            self.room = (self
                .budget
                .pass_turn(room, rendered, self.scan.step_bytes()))
            .await;
            // The next read meets an error first.
            if !matches!(step, Ok(Step::Went)) {
                break;
            }
        }
        if rest.records == 0 {
            return self.end();
        }
        self.marks = Some((self.scan.next(), self.scan.high_watermark()));
        self.scan.reread(start, rest.records);
    }

    fn end(&mut self) {
        self.ended = true;
        self.renderer.end(&self.scan);
    }

    /// Whether there may be a record before the time is up.
    async fn wait_for_first(&mut self) -> bool {
        self.room = None;
        tokio::select! {
            more = self.scan.wait() => more,
            () = tokio::time::sleep_until(self.until) => false,
            () = self.stop.cancelled() => false,
        }
    }

    async fn wait_for_more(&mut self) {
        tokio::select! {
            more = self.scan.wait() => self.ended = !more,
            () = self.stop.cancelled() => {
                self.ended = true;
                if self.scan.waits_for_key() && self.renderer.shape == Shape::Events {
                    self.scan.pass_other_keys();
                    self.renderer.show_life(&self.scan);
                }
            }
            () = tokio::time::sleep_until(self.spoke + HEARTBEAT), if self.renderer.shape == Shape::Events => {
                self.scan.pass_other_keys();
                self.renderer.show_life(&self.scan);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_is_the_one_that_the_client_likes_best() {
        let of = |accept: &str, follow| {
            let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
            shape(&headers, follow).map_err(|error| error.code())
        };
        assert_eq!(shape(&HeaderMap::new(), false).unwrap(), Shape::Page);
        for (accept, follow, wanted) in [
            ("*/*", false, Ok(Shape::Page)),
            ("*/*", true, Ok(Shape::Lines)),
            (
                "text/html,application/xhtml+xml,*/*;q=0.8",
                false,
                Ok(Shape::Page),
            ),
            (
                "application/json;q=0.5, application/x-ndjson",
                false,
                Ok(Shape::Lines),
            ),
            ("text/event-stream", false, Ok(Shape::Events)),
            ("Application/JSON", true, Err(Code::NotAcceptable)),
            ("application/json;q=0", false, Err(Code::NotAcceptable)),
            ("text/*", false, Ok(Shape::Events)),
            ("application/json;Q=0, */*", false, Ok(Shape::Lines)),
            ("*/*, text/event-stream", false, Ok(Shape::Events)),
            ("*/*;q=0", false, Err(Code::NotAcceptable)),
            ("", false, Ok(Shape::Page)),
            ("image/png", false, Err(Code::NotAcceptable)),
            (BATCHES, false, Ok(Shape::Batches)),
        ] {
            assert_eq!(of(accept, follow), wanted, "{accept}");
        }
    }

    #[test]
    fn waits_are_times_of_at_most_a_minute() {
        for (text, wanted) in [
            ("500ms", Some(500)),
            ("10s", Some(10_000)),
            ("1m", Some(60_000)),
            ("0s", Some(0)),
            ("61s", None),
            ("10", None),
            ("-1s", None),
            ("1e3ms", None),
            ("18446744073709551615m", None),
            ("s", None),
            ("é", None),
        ] {
            assert_eq!(
                super::wait(text).ok(),
                wanted.map(Duration::from_millis),
                "{text}"
            );
        }
    }
}
