//! NDJSON bodies: one record per line, any number of lines, in constant memory.
//!
//! Lines are collected into groups; a group is appended when it is full or the body pauses. A few
//! groups are in flight at once, passed to the broker in body order. With an idempotency key a pause
//! does not end a group, so a retried body forms the same groups, each identified by the key and its
//! first line.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt, unfold};

use super::copies::place_by_key;
use super::headers::{CommonHeaders, trace};
use super::idempotency::put_replayed;
use super::publish::{acknowledge, position, proof};
use super::records::{ProduceParams, address};
use crate::AdmittedApp;
use crate::codec::accept::prefers_to_json;
use crate::codec::body::{Progress, flowing};
use crate::codec::content_encoding::is_compressed;
use crate::codec::json_in::{record_of_line, value_of_line};
use crate::codec::pieces::Pieces;
use crate::error::ApiError;
use pilgrimage_api::v1::{Ack, Addressed, NDJSON, Position, StreamAck};
use pilgrimage_broker::budget::{Budget, DECODED_RECORD_BYTES, Share, header_memory};
use pilgrimage_broker::{Once, Produce, ProduceError, Produced};
use pilgrimage_core::record::TraceContext;
use pilgrimage_core::types::{Acks, Code, Offset, Outcome, TopicName, limits};

/// Bytes of lines after which a group is full.
const GROUP_BYTES: usize = 1024 * 1024;
/// Records after which a group is full.
const GROUP_RECORDS: usize = 1000;
/// Groups under way at once.
const GROUPS: usize = 4;

/// Bytes of a line, and of a group, that are in no budget.
fn uncounted_bytes(app: &AdmittedApp) -> usize {
    match app.budgets.is_limited() {
        true => 32 * 1024,
        false => GROUP_BYTES,
    }
}

/// Takes lines off a body.
struct Lines {
    pieces: Pieces,
    /// The budget for request bodies, on the caller's account.
    requests: Budget,
    piece: Bytes,
    /// The line that the piece begins in the middle of.
    partial: BytesMut,
    /// Memory for a partial line that has grown long.
    share: Share,
    admitted: usize,
    /// Memory for the group that is being collected.
    group_share: Share,
    /// Memory for decompressing the body.
    window_share: Share,
    progress: Progress,
    ended: bool,
}

impl Lines {
    fn new(pieces: Pieces, requests: Budget) -> Self {
        Self {
            pieces,
            requests,
            piece: Bytes::new(),
            partial: BytesMut::new(),
            share: Share::default(),
            admitted: 0,
            group_share: Share::default(),
            window_share: Share::default(),
            progress: Progress::new(),
            ended: false,
        }
    }

    /// The next line without its end; none at the end of the body. Cancel-safe: all that was read
    /// stays here.
    async fn next(&mut self, app: &AdmittedApp) -> Result<Option<Bytes>, ApiError> {
        loop {
            if let Some(at) = self.piece.iter().position(|byte| *byte == b'\n') {
                let end = self.piece.split_to(at + 1).slice(..at);
                return Ok(Some(self.complete(end)));
            }
            if self.ended {
                let rest = std::mem::take(&mut self.piece);
                let line = self.complete(rest);
                return Ok((!line.is_empty()).then_some(line));
            }
            if !self.piece.is_empty() {
                let rest = std::mem::take(&mut self.piece);
                self.partial.extend_from_slice(&rest);
                self.admit_partial(app)?;
            }
            let next = self.progress.next(
                &mut self.pieces,
                self.admitted + self.group_share.bytes(),
                &self.requests,
            );
            match next.await? {
                Some(piece) => self.piece = piece,
                None => self.ended = true,
            }
            self.admit_window(app)?;
        }
    }

    fn admit_window(&mut self, app: &AdmittedApp) -> Result<(), ApiError> {
        let (Some(budget), bytes @ 1..) = (&app.shared.zstd_windows, self.pieces.window_bytes())
        else {
            return Ok(());
        };
        budget
            .of_caller()
            .cover(&mut self.window_share, bytes)
            .map_err(|_| {
                let why = "other streams have all the memory for zstd windows; retry, or use gzip";
                ApiError::new(Code::Overloaded, why)
            })
    }

    fn admit_partial(&mut self, app: &AdmittedApp) -> Result<(), ApiError> {
        if limits::JSON_BODY_BYTES < self.partial.len() {
            let detail = format!("a line is longer than {} bytes", limits::JSON_BODY_BYTES);
            return Err(ApiError::new(Code::TooLarge, detail));
        }
        self.admitted = self.partial.len().saturating_sub(uncounted_bytes(app));
        Ok(self.requests.cover(&mut self.share, self.admitted)?)
    }

    fn complete(&mut self, end: Bytes) -> Bytes {
        let mut line = if self.partial.is_empty() {
            end
        } else {
            self.partial.extend_from_slice(&end);
            (self.share, self.admitted) = (Share::default(), 0);
            std::mem::take(&mut self.partial).freeze()
        };
        if line.last() == Some(&b'\r') {
            line.truncate(line.len() - 1);
        }
        line
    }
}

/// Lines that are appended together.
#[derive(Default)]
struct Group {
    records: Vec<Addressed>,
    /// The line of each record, from 1.
    lines: Vec<u64>,
    bytes: usize,
    /// Its bytes, and under a memory limit what its records have grown by.
    memory: usize,
    /// Lines up to and with its last, counted from the first of the body.
    last_line: u64,
}

struct Appended {
    last_line: u64,
    result: Result<Produced, Refused>,
}

/// Why the body is not taken further, and the line that is to blame, if one is.
type Refused = (ApiError, Option<u64>);

type Appending = Pin<Box<dyn Future<Output = Appended> + Send>>;

enum Event {
    Line(Result<Option<Bytes>, ApiError>),
    Appended(Appended),
    Pause,
}

/// A body on its way into the log.
struct Intake {
    app: AdmittedApp,
    topic: TopicName,
    params: ProduceParams,
    common: CommonHeaders,
    trace: Option<TraceContext>,
    compress: bool,
    is_compacted: bool,
    /// The idempotency key.
    key: Option<String>,
    lines: Lines,
    line: u64,
    /// Records in the groups so far.
    records: usize,
    group: Group,
    under_way: FuturesOrdered<Appending>,
    /// Groups that ended while memory for the next one was waited for.
    done: VecDeque<Appended>,
    expected: Option<Offset>,
    acknowledged: u64,
    /// All that is acknowledged had been appended before.
    replayed: bool,
    /// Where the newest record of each partition stands since the last acknowledgement.
    newest: BTreeMap<u32, Position>,
    body_ended: bool,
    /// Groups that may be under way at once.
    at_once: usize,
}

impl Intake {
    /// Groups that may be under way: one where each depends on the one before, and where the first poll does
    /// not put a group into the partitions' queues. With a key it may first be looked whether the group is
    /// there already, and on their way to other nodes groups overtake each other.
    fn most_under_way(&self) -> usize {
        let waits = self.expected.is_some() || self.key.is_some();
        match waits || !self.app.writer.leads_all(&self.topic) {
            true => 1,
            false => GROUPS,
        }
    }

    async fn next_appended(&mut self) -> Option<Appended> {
        match self.done.pop_front() {
            Some(done) => Some(done),
            None => self.under_way.next().await,
        }
    }

    async fn next_event(&mut self) -> Event {
        if let Some(done) = self.done.pop_front() {
            return Event::Appended(done);
        }
        let room = self.under_way.len() < self.at_once;
        if self.body_ended || !room {
            return match self.under_way.next().await {
                Some(appended) => Event::Appended(appended),
                None => Event::Pause,
            };
        }
        // The body goes first: its pauses are what ends a group early.
        if let Some(line) = self.lines.next(&self.app).now_or_never() {
            return Event::Line(line);
        }
        if self.key.is_none() && !self.group.records.is_empty() {
            return Event::Pause;
        }
        if self.under_way.is_empty() {
            return Event::Line(self.lines.next(&self.app).await);
        }
        tokio::select! {
            line = self.lines.next(&self.app) => Event::Line(line),
            Some(appended) = self.under_way.next() => Event::Appended(appended),
        }
    }

    /// Goes on until more is acknowledged; none once all is.
    async fn next_stretch(&mut self) -> Result<Option<u64>, ApiError> {
        loop {
            let event = self.next_event().await;
            let is_append = matches!(event, Event::Appended(_));
            match self.on_event(event).await {
                Ok(None)
                    if self.body_ended
                        && self.under_way.is_empty()
                        && self.done.is_empty()
                        && self.group.records.is_empty() =>
                {
                    return Ok(None);
                }
                Ok(None) => {}
                Ok(Some(acknowledged)) => return Ok(Some(acknowledged)),
                Err(refused) => return Err(self.give_up(refused, is_append).await),
            }
        }
    }

    async fn on_event(&mut self, event: Event) -> Result<Option<u64>, Refused> {
        match event {
            Event::Line(Ok(Some(line))) => {
                self.line += 1;
                if !line.iter().all(u8::is_ascii_whitespace) {
                    let record = match self.params.values {
                        true => value_of_line(&line),
                        false => record_of_line(&line),
                    };
                    let mut record = record.map_err(|error| (error, Some(self.line)))?;
                    if self.is_compacted {
                        place_by_key(&mut record, &line);
                    }
                    self.group.memory += line.len() + self.common.size();
                    if self.app.budgets.is_limited() {
                        self.group.memory += DECODED_RECORD_BYTES + header_memory(&record.1);
                    }
                    self.common.add_to(&mut record.1);
                    self.group.bytes += line.len() + self.common.size();
                    self.group.records.push(record);
                    self.group.lines.push(self.line);
                }
                self.group.last_line = self.line;
                if GROUP_BYTES <= self.group.bytes || GROUP_RECORDS <= self.group.records.len() {
                    self.append_group().await;
                } else if uncounted_bytes(&self.app) < self.group.memory {
                    self.cover_group().await?;
                }
                Ok(None)
            }
            Event::Line(Ok(None)) => {
                self.body_ended = true;
                self.append_group().await;
                Ok(None)
            }
            Event::Line(Err(error)) => Err((error, Some(self.line + 1))),
            Event::Pause => {
                self.append_group().await;
                Ok(None)
            }
            Event::Appended(appended) => self.on_appended(appended).map(Some),
        }
    }

    fn on_appended(&mut self, appended: Appended) -> Result<u64, Refused> {
        let appended_now = appended.result?;
        self.replayed &= appended_now.replayed;
        for placed in appended_now.places {
            self.newest.insert(placed.partition.0, position(&placed));
            if let Some(expected) = &mut self.expected {
                *expected = Offset(placed.offset.0 + 1);
            }
        }
        self.acknowledged = appended.last_line;
        Ok(self.acknowledged)
    }

    /// Takes the memory of the group that is being collected.
    async fn cover_group(&mut self) -> Result<(), Refused> {
        if self.lines.group_share.bytes() == 0 {
            self.lines.group_share = self.take_memory(GROUP_BYTES).await;
        }
        let lines = &mut self.lines;
        match lines
            .requests
            .cover(&mut lines.group_share, self.group.memory)
        {
            Ok(()) => {}
            // A retry must form the same groups.
            Err(error) if self.key.is_some() => return Err((error.into(), None)),
            Err(_) => self.append_group().await,
        }
        Ok(())
    }

    async fn take_memory(&mut self, bytes: usize) -> Share {
        loop {
            tokio::select! {
                biased;
                share = self.lines.requests.take(bytes) => break share,
                // What is under way has memory, too, and gives it back only while somebody polls it.
                Some(done) = self.under_way.next() => self.done.push_back(done),
            }
        }
    }

    /// Hands the group to the broker. Its memory is taken first: that is where a client that sends
    /// faster than the disk writes is slowed down.
    async fn append_group(&mut self) {
        let Group {
            mut records,
            lines,
            bytes,
            memory,
            last_line,
        } = std::mem::take(&mut self.group);
        if records.is_empty() {
            return;
        }
        self.app.count_written(|| bytes);
        self.at_once = self.most_under_way();
        // The next line might not fit beside a very long one.
        if self.lines.requests.size() / 8 < memory {
            self.at_once = 1;
        }
        address(&mut records, &self.params);
        let mut share = std::mem::take(&mut self.lines.group_share).split(memory);
        // The line that fills a group usually exceeds its share by little.
        if share.bytes() + share.bytes() / 4 < memory {
            drop(share);
            share = self.take_memory(memory).await;
        }
        let (app, topic) = (self.app.clone(), self.topic.clone());
        let before = self.records;
        self.records += records.len();
        // Not as a part of the append: a check on another thread would let groups overtake each other.
        let checked = {
            let checking = app
                .enforcement
                .check_records(&topic, records, self.params.encode);
            let mut checking = std::pin::pin!(checking);
            loop {
                tokio::select! {
                    biased;
                    checked = &mut checking => break checked,
                    Some(done) = self.under_way.next() => self.done.push_back(done),
                }
            }
        };
        if !checked.as_ref().is_ok_and(|valid| valid.refusal.is_none()) {
            // No later line may be appended.
            self.at_once = 1;
        }
        let checked =
            checked.map(|checked| checked.traced(self.trace.clone()).compressed(self.compress));
        let first_line = lines.first().copied().unwrap_or_default();
        let how = Produce {
            acks: self.params.acks.acks(),
            expected: self.expected,
            once: match &self.key {
                // No header can contain a line break, so no other request has this key.
                Some(key) => Once::Key(format!("{key}\n{first_line}")),
                None => Once::No,
            },
        };
        let mut appending: Appending = Box::pin(async move {
            let result = match checked {
                Ok(checked) => {
                    let produced = app.writer.produce_checked(&topic, checked, &how, None);
                    produced.await
                }
                Err(error) => Err(error),
            };
            drop(share);
            let result = result.map_err(|mut error| {
                let line = match &mut error {
                    ProduceError::Record { index, .. } => {
                        let line = lines.get(*index).copied();
                        *index += before;
                        line
                    }
                    _ => None,
                };
                (ApiError::from(error), line)
            });
            Appended { last_line, result }
        });
        // The first poll puts the group into the partitions' queues: groups keep the body's order.
        match appending.as_mut().now_or_never() {
            Some(done) => self.under_way.push_back(Box::pin(std::future::ready(done))),
            None => self.under_way.push_back(appending),
        }
        // A handover may have begun meanwhile, and then the group is not in the queues yet.
        self.at_once = self.at_once.min(self.most_under_way());
    }

    /// Waits for what is under way, so that the answer tells how things stand when it is sent.
    async fn give_up(&mut self, (error, line): Refused, failed_in_log: bool) -> ApiError {
        let error = error.in_topic(self.topic.as_str());
        let mut later = false;
        let mut in_order = !failed_in_log;
        while let Some(appended) = self.next_appended().await {
            let problem = appended
                .result
                .as_ref()
                .err()
                .map(|(error, _)| error.problem());
            later |= problem.is_some_and(|problem| problem.outcome != Outcome::Refused);
            if in_order {
                in_order = self.on_appended(appended).is_ok();
            } else {
                later |= appended.result.is_ok();
            }
        }
        let error = error.with_lines(line, self.acknowledged);
        // Lines before or behind the one that failed are in the log: sending all again would double them.
        if later || self.acknowledged != 0 {
            error.with_outcome(Outcome::Unknown)
        } else {
            error
        }
    }

    fn stretch(&mut self, durability: Ack, done: bool) -> StreamAck {
        let positions = std::mem::take(&mut self.newest).into_values().collect();
        StreamAck {
            acknowledged: self.acknowledged,
            positions,
            durability,
            done,
        }
    }
}

/// Appends the lines of a body.
pub(crate) async fn produce(
    app: AdmittedApp,
    topic: TopicName,
    params: ProduceParams,
    key: Option<String>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    if params.expected_offset.is_some() && params.acks.acks() == Acks::None {
        // Where the first lines end is where the next ones have to begin.
        return Err(ApiError::invalid(
            "lines with expected_offset need an acknowledgement: use acks=all or acks=leader",
        ));
    }
    let pieces = Pieces::of_text(headers, body)?.paid_by(app.user.as_ref());
    let lines = Lines::new(pieces, app.requests());
    let mut intake = Intake {
        common: CommonHeaders::without_event(headers)?,
        trace: trace(headers),
        compress: is_compressed(headers),
        is_compacted: app.enforcement.is_compacted(&topic).await?,
        app,
        topic,
        key,
        lines,
        line: 0,
        records: 0,
        group: Group::default(),
        under_way: FuturesOrdered::new(),
        done: VecDeque::new(),
        expected: params.expected_offset.map(Offset),
        params,
        acknowledged: 0,
        replayed: true,
        newest: BTreeMap::new(),
        body_ended: false,
        at_once: 1,
    };
    if prefers_to_json(headers, NDJSON) {
        return Ok(answer_along(intake));
    }
    while intake.next_stretch().await?.is_some() {}
    intake.acknowledged = intake.line;
    let durability = durability_of(&intake)?;
    let ack = intake.stretch(durability, true);
    let mut response = acknowledge(durability, &ack);
    put_replayed(&mut response, intake.replayed && intake.key.is_some());
    Ok(response)
}

fn durability_of(intake: &Intake) -> Result<Ack, ApiError> {
    match proof(&intake.app, &intake.topic, intake.params.acks) {
        // Nothing was appended, so that the topic need not exist; and nothing can be lost.
        Err(_) if intake.line == 0 => Ok(Ack::Fsync),
        proof => proof,
    }
}

/// Answers line by line while the body still comes in.
fn answer_along(intake: Intake) -> Response {
    let answers = unfold(Some(intake), |intake| async {
        let mut intake = intake?;
        let stretch = intake.next_stretch().await;
        let done = matches!(stretch, Ok(None));
        if done {
            intake.acknowledged = intake.line;
        }
        let answer = stretch.and_then(|_| Ok(intake.stretch(durability_of(&intake)?, done)));
        let (mut line, go_on) = match &answer {
            Ok(ack) => (serde_json::to_vec(ack), !done),
            Err(error) => (Ok(error.to_json()), false),
        };
        if let Ok(line) = &mut line {
            line.push(b'\n');
        }
        Some((line.map(Bytes::from), go_on.then_some(intake)))
    });
    let mut response = Response::new(flowing(answers));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    response
}
