//! A group's records as server-sent events: for browsers, and for `curl -N`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::Method;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, unfold};
use serde::Deserialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use utoipa::IntoParams;

use super::event_id::Cursor;
use super::groups::{membership, start};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::body::flowing;
use crate::codec::decoded::{decode_polled, turn_for};
use crate::conn::pages::problem_event;
use crate::conn::response_budget::ResponseBudget;
use crate::conn::tcp_acks::Ends;
use crate::error::ApiError;
use crate::extract::{Group, Params, no_page};
use pilgrimage_api::v1::SSE;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{Admitted, GroupError, Place, Poll, Polled};
use pilgrimage_core::types::{Code, GroupName, Offset};
use pilgrimage_engine::group::{MemberId, Subscription};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_fields};

/// Parameters of a group's event stream.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EventParams {
    /// Topic names or patterns, comma-separated.
    topics: String,
    /// Start position in partitions for which the group has no offset: `earliest` (the default), `latest`,
    /// or `timestamp:T`.
    start: Option<String>,
    /// By default, the node commits only what `Last-Event-ID` confirms. With `manual`, it does not commit that either.
    /// With `auto`, it commits each record three seconds after delivery, so a client that crashes loses those that it
    /// has not processed.
    commit: Option<Commit>,
    /// Returns keys and values in the schema registry's wire format as JSON, and adds `key_schema_id` and
    /// `schema_id` to their records.
    #[serde(default)]
    #[param(required = false)]
    decode: bool,
    /// The header `Last-Event-ID`, as polyfills of `EventSource` send it.
    #[serde(rename = "lastEventId", alias = "evs_last_event_id")]
    last_event_id: Option<String>,
    /// Any text. Polyfills of `EventSource` add it to bypass caches.
    #[serde(rename = "r", alias = "evs_buffer_size_limit")]
    #[expect(dead_code, reason = "it asks nothing of the node")]
    cache_buster: Option<String>,
}

/// Who commits offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Commit {
    /// The node.
    Auto,
    /// The client.
    Manual,
}

/// Who does not come back for so long has left its partitions to others.
const SESSION: Duration = Duration::from_secs(15);
/// Whose system has confirmed what was sent, and who has been connected for so long since, has had it.
const HAD: Duration = Duration::from_secs(3);
/// How often it is looked at what has arrived.
const PAUSE: Duration = Duration::from_millis(500);
/// An id names so many partitions, or only those of which something is not committed: it comes back in a
/// header.
const NAMED: usize = 256;
/// More than HTTP/2 keeps to itself of what the socket has yet to take.
const BUFFERED: u64 = 64 * 1024;
/// Who has not answered so often in a row is gone: after 6 seconds where answers take milliseconds.
const SILENT: u32 = 5;
/// How many partitions are committed at once, after a commit of all was refused.
const CONCURRENT_COMMITS: usize = 16;
/// How often a stream with nothing to say says so.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// Consumes as a group member, as an endless stream of server-sent events (`text/event-stream`).
///
/// Every assignment starts with an `assignment` event. Each record is an event whose `id` holds the
/// member's positions. A client that reconnects with `Last-Event-ID` within 15 seconds, as browsers do
/// automatically, continues right after that event, and thereby commits it. The client can also commit at any time,
/// with the member and generation of the last `assignment` event. Uncommitted records are redelivered to the next member.
///
/// In place of 408, 429 or 5xx, a browser gets 200 and one `problem` event, so that `EventSource` reconnects.
#[utoipa::path(get, path = "/v1/groups/{group}/events", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group; created if it does not exist"), EventParams),
    responses(
        (status = 200, description = "Events", body = String, content_type = "text/event-stream"),
    ))]
pub(crate) async fn group_events(
    app: AdmittedApp,
    Group(group): Group,
    caller: Caller,
    Params(params): Params<EventParams>,
    budget: ResponseBudget,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    no_page(&headers)?;
    let topics: Vec<String> = params
        .topics
        .split(',')
        .map(|name| name.trim().to_owned())
        .collect();
    let topics = Subscription::try_from(topics)?;
    caller.require_reads(topics.names().collect()).await?;
    let last = match headers.get("last-event-id") {
        Some(id) => Some(id.to_str().unwrap_or_default()),
        None => params.last_event_id.as_deref().filter(|id| !id.is_empty()),
    };
    let last = last.map(Cursor::parse).transpose()?;
    if method == Method::HEAD {
        // Whoever only looks does not join.
        return Ok(events_of(Body::empty()));
    }
    let mut poll = Poll::join(&[])?;
    poll.start = Some(start(params.start.as_deref(), &app)?);
    poll.session = SESSION;
    poll.unpacks = true;
    poll.topics = Some(topics);
    let (lives, member_lives) = watch::channel(None);
    app.groups.keep_alive(&group, SESSION / 3, member_lives);
    let mut events = Events {
        commits: params.commit == Some(Commit::Auto),
        decodes: params.decode,
        features: app.features.clone(),
        stop: app.shared.stop.clone(),
        line: Line::new(app, budget, caller.ends()),
        caller,
        group,
        poll,
        cursor: last.unwrap_or_default(),
        lives,
        generation: None,
        sent: VecDeque::new(),
        parting: None,
        again: Vec::new(),
    };
    events.resume(params.commit != Some(Commit::Manual));
    // What is wrong from the start is an answer of its own.
    let first = events.next(Duration::ZERO).await?;
    let body = unfold((Some(events), Some(first)), |(events, first)| async {
        let mut events = events?;
        if let Some(first) = first {
            return Some((Ok::<_, ApiError>(first), (Some(events), None)));
        }
        match events.next(HEARTBEAT).await {
            Ok(chunk) if chunk.is_empty() => None,
            Ok(chunk) => Some((Ok(chunk), (Some(events), None))),
            Err(error) => {
                let event = problem_event(&error.to_json());
                Some((Ok(Bytes::from(event)), (None, None)))
            }
        }
    });
    Ok(events_of(flowing(body)))
}

fn events_of(body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(SSE));
    // Keeps proxies from holding back what comes in.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// The way to the client. Bytes are those of events, without what HTTP puts around them.
struct Line {
    app: AdmittedApp,
    budget: ResponseBudget,
    ends: Ends,
    /// The system tells of it.
    is_known: bool,
    /// Bytes that were handed over to be sent.
    sent: u64,
    /// And how many of them the socket has taken.
    written: Arc<AtomicU64>,
    /// How many it had taken by some time. What has arrived is known of those: one look of the node at
    /// its connections, later than that, serves all of them.
    mark: (Instant, u64),
    arrived: u64,
}

/// A chunk on its way to the socket: gone once it is written there.
struct Chunk {
    bytes: Bytes,
    written: Arc<AtomicU64>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let bytes = self.bytes.len() as u64;
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Line {
    fn new(app: AdmittedApp, budget: ResponseBudget, ends: Ends) -> Self {
        Self {
            app,
            budget,
            ends,
            is_known: false,
            sent: 0,
            written: Arc::default(),
            mark: (Instant::now(), 0),
            arrived: 0,
        }
    }

    async fn send(&mut self, read: Share, bytes: Vec<u8>) -> Result<Bytes, ApiError> {
        self.sent += bytes.len() as u64;
        let mut pieces = self.budget.hand_over(read, vec![bytes.into()]).await?;
        let written = self.written.clone();
        let bytes = pieces.pop().unwrap_or_default();
        Ok(Bytes::from_owner(Chunk { bytes, written }))
    }

    /// How many bytes have arrived, as far as is known; none if there is nobody to take them.
    async fn arrived(&mut self) -> Option<u64> {
        let (since, written) = self.mark;
        if since.elapsed() < PAUSE {
            return Some(self.arrived);
        }
        self.mark = (Instant::now(), self.written.load(Ordering::Relaxed));
        let arrived = match self.app.shared.sockets.look(&self.ends, since).await {
            None if self.is_known => return None,
            // This system keeps it to itself.
            None => written,
            Some(sent) => {
                self.is_known = true;
                match sent.unconfirmed {
                    0 => written,
                    _ if SILENT <= sent.unanswered => return None,
                    // With what HTTP puts around them, bytes are never fewer there than here.
                    unconfirmed => written.saturating_sub(unconfirmed + BUFFERED),
                }
            }
        };
        self.arrived = self.arrived.max(arrived);
        Some(self.arrived)
    }
}

struct Events {
    /// Whether what has arrived is committed here, and not by the client.
    commits: bool,
    decodes: bool,
    features: Admitted,
    stop: CancellationToken,
    line: Line,
    caller: Caller,
    group: GroupName,
    poll: Poll,
    cursor: Cursor,
    /// Who it is, told to what keeps the member alive while nobody takes events.
    lives: watch::Sender<Option<(MemberId, u64)>>,
    /// The newest that the client was told of.
    generation: Option<u64>,
    /// What was sent and is not committed.
    sent: VecDeque<Sent>,
    /// The same of partitions that are to go to others, and the generation in which the member had them.
    parting: Option<(u64, VecDeque<Sent>)>,
    /// How far the client had been when its member was given up, if the node may have committed more for it.
    again: Vec<Place>,
}

fn is_among(place: &Place, places: &[Place]) -> bool {
    let mut others = places.iter();
    others.any(|other| (&other.topic, other.partition) == (&place.topic, place.partition))
}

/// When something was sent, up to which byte, and what the client has had then.
type Sent = (Instant, u64, Vec<Place>);

impl Events {
    /// Goes on as the member that the client says it was, and with `confirms` commits what it has had.
    fn resume(&mut self, confirms: bool) {
        if let Some((member, generation)) = self.cursor.member {
            (self.poll.member, self.poll.generation) = (member, generation);
            if confirms {
                self.poll.commit = self.cursor.places();
            }
            self.poll.position = self.cursor.places();
        }
    }

    /// The next events, or a sign of life after `wait`; nothing when the node closes or the client is
    /// gone.
    async fn next(&mut self, wait: Duration) -> Result<Bytes, ApiError> {
        if let Some((generation, sent)) = self.parting.take() {
            self.part(generation, sent).await;
        }
        if self.due().is_some_and(|due| due.is_zero()) {
            match self.line.arrived().await {
                Some(arrived) => self.poll.commit = self.had(arrived),
                None => return Ok(Bytes::new()),
            }
        }
        self.poll.wait = wait.min(self.due().map_or(wait, |due| due.max(PAUSE)));
        self.caller
            .require_poll(&self.group, &mut self.poll)
            .await?;
        let (mut polled, read) = loop {
            let polled = tokio::select! {
                polled = self.features.groups.poll(&self.group, &self.poll) => polled,
                () = self.stop.cancelled() => return Ok(Bytes::new()),
            };
            match polled {
                Ok((polled, read)) => match self.behind(&polled) {
                    None => break (polled, read),
                    Some(position) => {
                        (self.poll.generation, self.poll.position) = (polled.generation, position);
                    }
                },
                Err(error) => self.mend(error).await?,
            }
        };
        self.caller
            .require_reads(polled.assignment.keys().cloned().collect())
            .await?;
        let decoded = match self.decodes {
            true => decode_polled(&self.features, &mut polled, self.poll.max_bytes).await?,
            false => Vec::new(),
        };
        // Before more is sent: what is on its way cannot be told from what was before it.
        let arrived = self.line.arrived().await;
        if polled.portions.is_empty() && arrived.is_none() {
            return Ok(Bytes::new());
        }
        let member = (polled.member, polled.generation);
        self.cursor.member = Some(member);
        self.lives
            .send_if_modified(|known| known.replace(member) != Some(member));
        let mut parting = VecDeque::new();
        for (at, end, places) in &self.sent {
            let mut places = places.clone();
            places.retain(|place| {
                let has = polled.assignment.get(&place.topic);
                !has.is_some_and(|partitions| partitions.contains(&place.partition))
            });
            if !places.is_empty() {
                parting.push_back((*at, *end, places));
            }
        }
        self.parting = (!parting.is_empty()).then_some((self.poll.generation, parting));
        // What is read again after a reset, or by others after a rebalance, is not finished.
        for (.., places) in &mut self.sent {
            places.retain(|place| {
                let mut from = polled.read_from.iter();
                from.any(|from| {
                    (&from.topic, from.partition) == (&place.topic, place.partition)
                        && place.offset <= from.offset
                })
            });
        }
        let turn = turn_for(&self.features, &polled).await;
        let events = self.write(&polled, &decoded)?;
        drop(turn);
        let events = self.line.send(read, events).await?;
        self.poll.go_on(&polled);
        let mut sent = std::mem::take(&mut self.poll.commit);
        if !sent.is_empty() {
            if !self.commits {
                // Only how far the client has got: it says itself what is finished of that.
                let before = self.sent.drain(..).flat_map(|(.., places)| places);
                let known: Vec<Place> = before.filter(|place| !is_among(place, &sent)).collect();
                sent.extend(known);
            }
            self.sent.push_back((Instant::now(), self.line.sent, sent));
        }
        // What is committed may lie ahead of a client that has come back.
        self.poll.position = polled.reads_on;
        Ok(events)
    }

    /// Commits what the client has had of partitions that go to others with the next poll: they would get it
    /// again. If the commit is refused, they have them already.
    async fn part(&mut self, generation: u64, sent: VecDeque<Sent>) {
        let patience = Instant::now() + 2 * HAD;
        if !self.commits {
            let places: Vec<Place> = sent.into_iter().flat_map(|(.., places)| places).collect();
            while Instant::now() < patience && !self.stop.is_cancelled() {
                if self.are_finished(&places).await {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
            return;
        }
        for (at, end, places) in sent {
            tokio::time::sleep(HAD.saturating_sub(at.elapsed())).await;
            loop {
                match self.line.arrived().await {
                    Some(arrived) if end <= arrived => break,
                    Some(_) if Instant::now() < patience && !self.stop.is_cancelled() => {
                        tokio::time::sleep(PAUSE).await;
                    }
                    _ => return,
                }
            }
            let member = Some((self.poll.member, generation));
            let _ = self
                .features
                .groups
                .commit(&self.group, member, &places)
                .await;
        }
    }

    /// Whether the client has committed all that it had of these partitions.
    async fn are_finished(&self, places: &[Place]) -> bool {
        let Ok(known) = self.features.groups.describe_group(&self.group).await else {
            return true;
        };
        let finished = |place: &Place| {
            let mut known = known.partitions.iter();
            let at = known.find(|at| (&at.topic, at.partition) == (&place.topic, place.partition));
            at.is_none_or(|at| Some(place.offset) <= at.offset)
        };
        places.iter().all(finished)
    }

    /// Where a client goes on whose member was given up while it was away: what was committed meanwhile may
    /// lie ahead of what it has had. None if it is to go on as it was answered.
    fn behind(&mut self, polled: &Polled) -> Option<Vec<Place>> {
        let mut had = std::mem::take(&mut self.again);
        had.retain(|place| {
            let mut from = polled.read_from.iter();
            from.any(|from| {
                (&from.topic, from.partition) == (&place.topic, place.partition)
                    && place.offset < from.offset
            })
        });
        (!had.is_empty()).then_some(had)
    }

    /// How soon the first of what was sent counts as had, if it has arrived.
    fn due(&self) -> Option<Duration> {
        let first = self.sent.front().filter(|_| self.commits);
        first.map(|(at, ..)| HAD.saturating_sub(at.elapsed()))
    }

    /// How far the client has had everything, if so many bytes have arrived.
    fn had(&mut self, arrived: u64) -> Vec<Place> {
        let mut had = BTreeMap::new();
        let is_had = |(at, end, _): &mut (Instant, u64, _)| HAD <= at.elapsed() && *end <= arrived;
        while let Some((_, _, places)) = self.sent.pop_front_if(is_had) {
            for place in places {
                had.insert((place.topic.clone(), place.partition), place);
            }
        }
        had.into_values().collect()
    }

    /// Joins anew if the group has given the member up, and leaves what others have by now to them.
    async fn mend(&mut self, error: GroupError) -> Result<(), ApiError> {
        match error.code() {
            Code::UnknownMember | Code::GroupNotFound => {
                self.poll.member = Poll::join(&[])?.member;
                self.poll.generation = 0;
                if self.commits {
                    self.again = self.cursor.places();
                }
            }
            Code::StaleMember
            | Code::NotOwner
            | Code::TopicNotFound
            | Code::PartitionNotFound
            | Code::OffsetOutOfRange
                if !(self.poll.commit.is_empty() && self.poll.position.is_empty()) =>
            {
                // One partition that was reassigned or reset must not make the others repeat their records.
                let (groups, group) = (&self.features.groups, &self.group);
                let member = Some((self.poll.member, self.poll.generation));
                let commit = |place: Place| async move {
                    let _ = groups.commit(group, member, &[place]).await;
                };
                stream::iter(std::mem::take(&mut self.poll.commit))
                    .for_each_concurrent(CONCURRENT_COMMITS, commit)
                    .await;
            }
            _ => return Err(error.into()),
        }
        self.poll.commit.clear();
        self.poll.position.clear();
        self.sent.clear();
        self.cursor = Cursor::default();
        Ok(())
    }

    fn write(&mut self, polled: &Polled, decoded: &[Decoded]) -> Result<Vec<u8>, ApiError> {
        let mut out = Vec::new();
        if self.generation != Some(polled.generation) {
            // Tells a browser at once that it is connected, and how soon to connect again.
            out.extend_from_slice(b"retry: 1000\nevent: assignment\ndata: ");
            put(&mut out, &membership(polled));
            out.extend_from_slice(b"\n\n");
            self.generation = Some(polled.generation);
        }
        // Also where nothing has come yet: what comes there may be committed when the client comes back
        // with the id of an earlier event.
        let from = polled.read_from.iter();
        let from = from.map(|place| ((place.topic.clone(), place.partition), place.offset));
        let mut from: BTreeMap<_, _> = from.collect();
        if NAMED < from.len() {
            // What is committed need not be named.
            let sent = self.sent.iter().flat_map(|(.., places)| places);
            let sent: BTreeSet<_> = sent.map(|at| (&at.topic, at.partition)).collect();
            from.retain(|(topic, partition), _| sent.contains(&(topic, *partition)));
        }
        self.cursor.had = from;
        let (mut decoded, nothing) = (decoded.iter(), Decoded::default());
        for portion in &polled.portions {
            let place = (portion.topic.clone(), portion.partition);
            portion.each(|record| {
                self.cursor
                    .had
                    .insert(place.clone(), Offset(record.offset.0 + 1));
                out.extend_from_slice(
                    format!("id: {}\ndata: {{\"topic\":", self.cursor).as_bytes(),
                );
                put(&mut out, portion.topic.as_str());
                out.push(b',');
                let decoded = decoded.next().unwrap_or(&nothing);
                put_fields(
                    &mut out,
                    portion.partition,
                    record,
                    decoded,
                    Layout::OneLine,
                );
                out.extend_from_slice(b"\n\n");
            })?;
        }
        if out.is_empty() {
            out.extend_from_slice(b": heartbeat\n\n");
        }
        Ok(out)
    }
}
