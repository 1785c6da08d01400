//! NDJSON bodies: one record per line, any number of lines, in constant memory.
//!
//! Lines are collected into groups; a group is validated and encoded when it is full or the body pauses, while earlier
//! ones are appended. With an idempotency key a pause does not end a group, so a retried body forms the same groups,
//! each identified by the key and its first line.

mod appends;
mod dead_letters;
mod lines;
mod tally;

pub(crate) use tally::LineRange;

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::unfold;

use self::appends::{Appends, Origin, Ready};
use self::dead_letters::{LETTER_BYTES, RefusedLine, bundles, record_bytes};
use self::lines::{Line, Lines, too_long, uncounted_bytes};
use super::copies::place_by_key;
use super::headers::{CommonHeaders, trace};
use super::idempotency::put_replayed;
use super::publish::{acknowledge, position, proof};
use super::records::{ProduceParams, address};
use crate::AdmittedApp;
use crate::auth::watched::EndsWithRequestBody;
use crate::codec::accept::prefers_to_json;
use crate::codec::body::{announced_length, flowing};
use crate::codec::content_encoding::is_compressed;
use crate::codec::json_in::{record_of_line, value_of_line};
use crate::codec::pieces::Pieces;
use crate::error::ApiError;
use crate::warnings::Warning;
use pilgrimage_api::v1::{Ack, Addressed, NDJSON, StreamAck};
use pilgrimage_broker::budget::{
    DECODED_RECORD_BYTES, Exhausted, SMALL_BYTES, Share, header_memory,
};
use pilgrimage_broker::{Once, Produce, ProduceError, Staged};
use pilgrimage_core::record::{TraceContext, hash_key};
use pilgrimage_core::types::{Acks, Code, Offset, Outcome, Partition, TopicName};

/// Bytes of lines after which a group is full.
const GROUP_BYTES: usize = 1024 * 1024;
/// Lines, apart from blank ones, after which a group is full.
const GROUP_LINES: usize = 1000;
/// Groups that wait or are appended at once.
const GROUPS: usize = 4;
/// How long a stream may wait to begin.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Lines that are appended together.
#[derive(Default)]
struct Group {
    records: Vec<Addressed>,
    /// The line of each record, from 1.
    lines: Vec<u64>,
    /// With a dead-letter topic, the text of those lines.
    texts: Vec<Bytes>,
    /// With a dead-letter topic, the lines that are no records.
    refused: Vec<RefusedLine>,
    bytes: usize,
    /// Its bytes, and under a memory limit what its records have grown by.
    memory: usize,
}

impl Group {
    fn len(&self) -> usize {
        self.records.len() + self.refused.len()
    }

    fn first_line(&self) -> Option<u64> {
        let refused = self.refused.first().map(|it| it.number);
        self.lines.first().copied().into_iter().chain(refused).min()
    }
}

/// Why the body is not taken further, and the line that is to blame, if one is.
type Refused = (ApiError, Option<u64>);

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
    /// Lines that were read to their end.
    line: u64,
    /// Records in the groups so far.
    records: usize,
    group: Group,
    appends: Appends,
    /// The lines that the client has been told of.
    reported: u64,
    body_ended: bool,
    /// Groups that may be pending at once.
    at_once: usize,
}

impl Intake {
    /// Goes on until more is acknowledged. Returns whether all is.
    async fn next_stretch(&mut self) -> Result<bool, ApiError> {
        loop {
            if let Some(refused) = self.appends.failure.take() {
                return Err(self.problem(refused));
            }
            if self.reported < self.appends.tally.acknowledged {
                self.reported = self.appends.tally.acknowledged;
                return Ok(false);
            }
            if self.body_ended && self.appends.pending() == 0 {
                self.appends.tally.acknowledged = self.line;
                return Ok(true);
            }
            if let Err(refused) = self.step().await {
                // The response must say how things stand when it is sent. An append that fails has the earlier lines.
                while self.appends.pending() != 0 {
                    self.appends.settle().await;
                }
                self.appends.failure.get_or_insert(refused);
            }
        }
    }

    async fn step(&mut self) -> Result<(), Refused> {
        if self.body_ended || self.at_once <= self.appends.pending() {
            self.appends.settle().await;
            return Ok(());
        }
        // The body goes first: its pauses are what ends a group early.
        let line = match self.lines.next(&self.app).now_or_never() {
            Some(line) => line,
            None if self.key.is_none() && self.group.len() != 0 => return self.end_group().await,
            None => {
                // A stream whose client pauses must not keep the share of its turn.
                if self.group.memory <= uncounted_bytes(&self.app) {
                    self.lines.group_share = Share::default();
                }
                tokio::select! {
                    line = self.lines.next(&self.app) => line,
                    () = self.appends.settle(), if self.appends.pending() != 0 => return Ok(()),
                }
            }
        };
        let blame = |error: ApiError| {
            // A client leaves out the line that is named, so a lack of rights, memory or time names none.
            let is_of_line = matches!(error.problem().code, Code::TooLarge | Code::InvalidBody);
            (error, is_of_line.then_some(self.line + 1))
        };
        match line.map_err(blame)? {
            Some(line) => self.add_line(line)?,
            None => self.body_ended = true,
        }
        if self.body_ended || GROUP_BYTES <= self.group.bytes || GROUP_LINES <= self.group.len() {
            self.end_group().await
        } else if uncounted_bytes(&self.app) < self.group.memory {
            self.cover_group().await
        } else {
            Ok(())
        }
    }

    fn add_line(&mut self, line: Line) -> Result<(), Refused> {
        let number = self.line + 1;
        self.line += u64::from(!line.continues);
        let parsed = match &line.text {
            _ if line.continues || line.from != 0 => Err(too_long()),
            text if text.iter().all(u8::is_ascii_whitespace) => return Ok(()),
            text if self.params.values => value_of_line(text),
            text => record_of_line(text),
        };
        let (group, keeps_refused) = (&mut self.group, self.params.dead_letter.is_some());
        group.bytes += line.text.len() + self.common.size();
        group.memory += line.text.len() + self.common.size();
        match parsed {
            Ok(mut record) => {
                if self.is_compacted {
                    place_by_key(&mut record, &line.text);
                }
                if self.app.budgets.is_limited() {
                    group.memory += DECODED_RECORD_BYTES + header_memory(&record.1);
                }
                self.common.add_to(&mut record.1);
                group.records.push(record);
                group.lines.push(number);
                group.texts.extend(keeps_refused.then_some(line.text));
            }
            Err(why) if keeps_refused => {
                let refused = RefusedLine::new(number, line, why, &self.topic);
                group.memory += refused.memory();
                group.refused.push(refused);
            }
            Err(why) => return Err((why, Some(number))),
        }
        Ok(())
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
            Ok(()) => Ok(()),
            // A retry must form the same groups.
            Err(error) if self.key.is_some() => Err((error.into(), None)),
            Err(_) => self.end_group().await,
        }
    }

    async fn take_memory(&mut self, bytes: usize) -> Share {
        self.appends.during(self.lines.requests.take(bytes)).await
    }

    /// Validates and encodes the group, and queues its append. Its memory is taken first: that is where a client that
    /// sends faster than the disk writes is slowed down.
    async fn end_group(&mut self) -> Result<(), Refused> {
        let mut group = std::mem::take(&mut self.group);
        let Some(first_line) = group.first_line() else {
            return Ok(());
        };
        let (bytes, memory) = (group.bytes, group.memory);
        self.app.count_written(|| bytes);
        // A key or a condition makes each group depend on the one before, and a line might not fit beside a very long one.
        let is_alone = self.key.is_some()
            || self.params.expected_offset.is_some()
            || self.lines.requests.size() / 8 < memory;
        self.at_once = if is_alone { 1 } else { GROUPS };
        let mut share = std::mem::take(&mut self.lines.group_share).split(memory);
        // The line that fills a group usually exceeds its share by little.
        if share.bytes() + share.bytes() / 4 < memory {
            drop(share);
            share = self.take_memory(memory).await;
        }
        let after_last = self.appends.tally.last.map(|it| Offset(it.offset.0 + 1));
        let expected = self.params.expected_offset.map(Offset);
        let how = Produce {
            acks: self.params.acks.acks(),
            expected: expected.map(|first| after_last.unwrap_or(first)),
            once: match &self.key {
                // No header can contain a line break, so no other request has this key.
                Some(key) => Once::Key(format!("{key}\n{first_line}")),
                None => Once::No,
            },
        };
        address(&mut group.records, &self.params);
        let staged = match self.params.dead_letter {
            Some(_) => self.stage_valid(&mut group, &how).await?,
            None => Some(self.stage_all(&mut group, &how).await?),
        };
        // Lines that the topic has refused have grown by now, so later groups wait for longer.
        if memory < group.memory {
            share.add(self.lines.requests.charge(group.memory - memory));
        }
        let ready = Ready {
            parts: Vec::from_iter(staged),
            last_line: self.line,
            bytes,
            memory: vec![share],
        };
        match self.params.dead_letter.clone() {
            Some(topic) if !group.refused.is_empty() => {
                let pushed = Box::pin(self.push_with_dead_letters(ready, group.refused, &topic));
                pushed.await.map_err(|error| (error, None))
            }
            _ => {
                self.appends.push(ready);
                Ok(())
            }
        }
    }

    fn origin(&mut self, lines: Vec<u64>) -> Origin {
        let before = self.records;
        self.records += lines.len();
        Origin {
            lines,
            before,
            are_dead_letters: false,
        }
    }

    /// Stages all records of the group, or none.
    async fn stage_all(
        &mut self,
        group: &mut Group,
        how: &Produce,
    ) -> Result<(Staged, Origin), Refused> {
        let origin = self.origin(std::mem::take(&mut group.lines));
        let (records, mut culprit) = (std::mem::take(&mut group.records), None);
        let (app, topic, params) = (&self.app, &self.topic, &self.params);
        let (trace, compress) = (self.trace.clone(), self.compress);
        let staging = async {
            let checked = app.enforcement.check_records(topic, records, params.encode);
            let mut checked = checked.await?.traced(trace).compressed(compress);
            let staged = app.writer.stage(topic, &mut checked, how).await;
            if let Err(error @ ProduceError::Partition(unknown)) = &staged
                && !is_about_request(error, params)
            {
                let mut named = checked.records.iter().map(|(named, _)| *named);
                culprit = named.position(|it| it == Some(unknown.partition));
            }
            staged
        };
        match self.appends.during(staging).await {
            Ok(staged) => Ok((staged, origin)),
            Err(error) => {
                let (error, line) = origin.blame(error);
                Err((error, line.or(culprit.map(|index| origin.lines[index]))))
            }
        }
    }

    /// Stages the records that the topic takes, and adds the lines of the others to the group's refused ones.
    async fn stage_valid(
        &mut self,
        group: &mut Group,
        how: &Produce,
    ) -> Result<Option<(Staged, Origin)>, Refused> {
        let storing = (self.params.encode, self.trace.clone(), self.compress);
        let records = std::mem::take(&mut group.records);
        let staging = self
            .app
            .writer
            .stage_valid(&self.topic, records, storing, how);
        let staged = self.appends.during(staging).await;
        let (staged, mut refusals) = staged.map_err(|error| (error.into(), None))?;
        let mut valid = Vec::with_capacity(group.lines.len());
        let lines = group.lines.drain(..).zip(group.texts.drain(..));
        for (index, (number, text)) in lines.enumerate() {
            let Some(error) = refusals.remove(&index) else {
                valid.push(number);
                continue;
            };
            let why = match &error {
                _ if is_about_request(&error, &self.params) => return Err((error.into(), None)),
                ProduceError::Record { source, .. } => {
                    ApiError::new(error.code(), source.to_string())
                }
                _ => error.into(),
            };
            let line = Line {
                text,
                from: 0,
                continues: false,
            };
            let refused = RefusedLine::new(number, line, why, &self.topic);
            group.memory += refused.memory();
            group.refused.push(refused);
        }
        group.refused.sort_by_key(|it| it.number);
        Ok(staged.map(|staged| (staged, self.origin(valid))))
    }

    /// Queues a group with its refused lines. The rest of a very long one follows in further appends.
    async fn push_with_dead_letters(
        &mut self,
        mut ready: Ready,
        refused: Vec<RefusedLine>,
        topic: &TopicName,
    ) -> Result<(), ApiError> {
        let (app, last_line) = (&self.app, ready.last_line);
        let record_bytes = self.appends.during(record_bytes(app, topic)).await?;
        let start = refused.first().map(|it| (it.number, it.line.from));
        let (first_line, from) = start.unwrap_or_default();
        let sent: usize = refused.iter().map(|it| it.line.text.len()).sum();
        let lines = refused.len();
        let bundles = bundles(refused, &self.topic, record_bytes);
        // The group's share covers one record for each line, but a long line has many.
        let parts: usize = bundles.iter().map(|it| it.records.len()).sum();
        let _parts = (self.lines.requests).charge(parts.saturating_sub(lines) * LETTER_BYTES);
        app.count_written(|| {
            bundles
                .iter()
                .map(|it| it.bytes)
                .sum::<usize>()
                .saturating_sub(sent)
        });
        for (index, bundle) in bundles.into_iter().enumerate() {
            let how = Produce {
                acks: self.params.acks.acks(),
                expected: None,
                once: self.key.as_ref().map_or(Once::No, |key| {
                    // Streams to several topics may have the same key.
                    let stream =
                        u128::from_le_bytes(hash_key(format!("{}\n{key}", self.topic).as_bytes()));
                    Once::Key(format!("{stream:x}\n{first_line}\n{from}\n{index}"))
                }),
            };
            let staging = async {
                let checked = app.enforcement.check_records(topic, bundle.records, false);
                let mut checked = checked.await?.compressed(self.compress);
                if let Some(refusal) = checked.refusal.take() {
                    return Err(refusal);
                }
                checked.fingerprint = Some(bundle.fingerprint.finish());
                app.writer.stage(topic, &mut checked, &how).await
            };
            let staged = self.appends.during(staging).await?;
            let origin = Origin {
                lines: bundle.lines,
                before: 0,
                are_dead_letters: true,
            };
            ready.parts.push((staged, origin));
            ready.last_line = bundle.unfinished.map_or(last_line, |line| line - 1);
            ready.bytes += bundle.bytes;
            ready.memory.push(self.lines.requests.charge(bundle.bytes));
            self.appends.push(std::mem::take(&mut ready));
        }
        Ok(())
    }

    /// The problem that ends the stream, with what is stored all the same.
    fn problem(&mut self, (error, line): Refused) -> ApiError {
        let tally = std::mem::take(&mut self.appends.tally);
        let dead_letters = self.params.dead_letter.as_ref().map(|_| tally.dead_letters);
        let error = (error.in_topic(self.topic.as_str()))
            .with_lines(line, tally.acknowledged)
            .with_later_lines(tally.stored, tally.unknown)
            .with_dead_letters(dead_letters);
        // Sending the whole body again would double lines.
        match tally.has_effect {
            true => error.with_outcome(Outcome::Unknown),
            false => error,
        }
    }

    /// What the acknowledged lines are proof of: the less, if they are in two topics.
    fn durability(&self) -> Result<Ack, ApiError> {
        let of = |topic| proof(&self.app, topic, self.params.acks);
        let has_letters = self.appends.tally.dead_letters != 0;
        let letters = self.params.dead_letter.as_ref().filter(|_| has_letters);
        match (of(&self.topic), letters) {
            (Ok(Ack::Fsync), Some(letters)) => of(letters),
            // Nothing was appended to the topic, so it need not exist.
            (Err(_), Some(letters)) if self.records == 0 => of(letters),
            (Err(_), None) if self.line == 0 => Ok(Ack::Fsync),
            (proof, _) => proof,
        }
    }

    fn acknowledgement(&mut self, done: bool) -> Result<(Ack, StreamAck), ApiError> {
        let durability = self.durability().map_err(|it| self.problem((it, None)))?;
        let tally = &mut self.appends.tally;
        let stream = StreamAck {
            acknowledged: tally.acknowledged,
            positions: std::mem::take(&mut tally.newest)
                .values()
                .map(position)
                .collect(),
            durability,
            done,
            dead_lettered: self.params.dead_letter.as_ref().map(|_| tally.dead_letters),
        };
        Ok((durability, stream))
    }
}

/// Whether the partition that a record lacks is the one that the request names for all of them.
fn is_about_request(error: &ProduceError, params: &ProduceParams) -> bool {
    matches!(error, ProduceError::Partition(it) if Some(it.partition) == params.partition.map(Partition))
}

/// While other writers wait for memory, waits for that of the stream's first group. A crowd that waited with their first
/// lines read and parsed would hold more than the limit has for their connections.
pub(crate) async fn await_turn(app: &AdmittedApp, headers: &HeaderMap) -> Result<Share, ApiError> {
    let is_small = announced_length(headers).is_some_and(|it| it <= SMALL_BYTES as u64);
    let requests = app.requests();
    if is_small || !requests.is_limited() || requests.try_take(uncounted_bytes(app)).is_ok() {
        return Ok(Share::default());
    }
    // One at a time, so that the streams that have begun finish before the whole crowd begins.
    let turn = async {
        let _next = app.shared.next_stream.of_caller().take(1).await;
        requests.take(GROUP_BYTES).await
    };
    let turn = tokio::time::timeout(TURN_TIMEOUT, turn).await;
    turn.map_err(|_| Exhausted::Requests.into())
}

/// Appends the lines of a body, which comes with the share of its [turn](await_turn).
pub(crate) async fn produce(
    app: AdmittedApp,
    topic: TopicName,
    params: ProduceParams,
    key: Option<String>,
    (headers, body, turn): (&HeaderMap, Body, Share),
) -> Result<Response, ApiError> {
    if params.expected_offset.is_some() && params.acks.acks() == Acks::None {
        // Where the first lines end is where the next ones have to begin.
        return Err(ApiError::invalid(
            "lines with expected_offset need an acknowledgement: use acks=all or acks=leader",
        ));
    }
    if let Some(dead_letter) = &params.dead_letter {
        // Fail on the first request, and not on the first bad line.
        record_bytes(&app, dead_letter).await?;
    }
    let pieces = Pieces::of_text(headers, body)?.paid_by(app.user.as_ref());
    let mut intake = Intake {
        common: CommonHeaders::without_event(headers)?,
        trace: trace(headers),
        compress: is_compressed(headers),
        is_compacted: app.enforcement.is_compacted(&topic).await?,
        lines: Lines::new(pieces, app.requests(), params.dead_letter.is_some()),
        appends: Appends::new(app.clone(), params.acks.acks(), key.is_none()),
        app,
        topic,
        key,
        line: 0,
        records: 0,
        group: Group::default(),
        params,
        reported: 0,
        body_ended: false,
        at_once: 1,
    };
    intake.lines.group_share = turn;
    if prefers_to_json(headers, NDJSON) {
        return Ok(answer_along(intake));
    }
    while !intake.next_stretch().await? {}
    let (durability, ack) = intake.acknowledgement(true)?;
    let mut response = acknowledge(durability, &ack);
    let tally = &intake.appends.tally;
    put_replayed(&mut response, !tally.is_new && intake.key.is_some());
    if let (Some(topic), count @ 1..) = (&intake.params.dead_letter, tally.dead_letters) {
        let text = format!(
            "refused lines are stored in topic {topic}: {count} of {}",
            intake.line
        );
        Warning(Some(text)).add_to(response.headers_mut());
    }
    Ok(response)
}

/// Answers line by line while the body still comes in.
fn answer_along(intake: Intake) -> Response {
    let answers = unfold(Some(intake), |intake| async {
        let mut intake = intake?;
        let stretch = intake.next_stretch().await;
        let answer = stretch.and_then(|done| Ok((intake.acknowledgement(done)?.1, done)));
        let (mut line, go_on) = match &answer {
            Ok((ack, done)) => (serde_json::to_vec(ack), !done),
            Err(error) => (Ok(error.to_json()), false),
        };
        if let Ok(line) = &mut line {
            line.push(b'\n');
        }
        Some((line.map(Bytes::from), go_on.then_some(intake)))
    });
    let mut response = Response::new(flowing(answers));
    response.extensions_mut().insert(EndsWithRequestBody);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    response
}
