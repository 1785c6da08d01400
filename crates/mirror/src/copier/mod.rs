//! Copies the selected topics. One task owns all state, and polls the surveys, fetches and appends that are under way.

mod fetch;
mod partition;
mod progress;
mod records;
mod topics;

pub use progress::Progress;

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::cursor::Origin;
use crate::survey::{Standing, Survey, Surveyor};
use crate::{Error, Patterns, Sides};
use fetch::{Fetched, Pace};
use partition::{Copy, Phase};
use pilgrimage_api::v1::{MirrorAppended, MirrorPartition};
use pilgrimage_client::ClientError;
use pilgrimage_kafka_client::{self as kafka, Address, Connection, Metadata};

/// How often it looks for new topics and partitions.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3);
/// How long a partition waits after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Appends that are under way at once. They share the node's flushes.
const APPENDS: usize = 64;

/// Names a partition until its topic is forgotten, so that a late response finds none.
type Id = u64;

/// What a copier does with its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It copies them, and stops where records would be missing.
    Copy,
    /// The same, but it goes on after offsets that Kafka has deleted before they were copied.
    SkipDeleted,
    /// It compares each with its origin once, and changes nothing.
    Verify,
}

/// What an operator should hear of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A topic or partition is not copied further, for this reason.
    Stopped(String),
    /// A topic is new, has grown or has moved, or offsets are skipped.
    Changed(String),
}

/// The fetches of one pace from one broker, one at a time.
#[derive(Default)]
struct Lane {
    connection: Option<Connection>,
    is_busy: bool,
    ready: VecDeque<Id>,
}

struct Topic {
    standing: Standing,
    partitions: Vec<Id>,
}

type Ends = Result<(MirrorPartition, Origin), Error>;

enum Done {
    Surveyed(Box<Surveyor>, Result<Survey, Error>),
    Synced(Box<Surveyor>, Metadata, Vec<(Id, Ends)>),
    Fetched(
        (i32, Pace),
        Vec<Id>,
        Box<Result<(Connection, Fetched), kafka::Error>>,
    ),
    Appended(Id, usize, Result<MirrorAppended, ClientError>),
}

/// Copies for as long as it is [driven](Self::alongside).
pub struct Copier {
    sides: Sides,
    patterns: Patterns,
    mode: Mode,
    /// None while a survey has it.
    surveyor: Option<Box<Surveyor>>,
    /// None before the first survey that succeeds.
    surveyed_at: Option<Instant>,
    next_survey: Instant,
    /// Since when surveys fail, and why the last one did.
    failing: Option<(Instant, String)>,
    brokers: BTreeMap<i32, Address>,
    topics: BTreeMap<String, Topic>,
    copies: BTreeMap<Id, Copy>,
    next_id: Id,
    lanes: BTreeMap<(i32, Pace), Lane>,
    /// By pace.
    memory: [Arc<Semaphore>; 2],
    appends: Arc<Semaphore>,
    work: FuturesUnordered<LocalBoxFuture<'static, Done>>,
    records: u64,
    bytes: u64,
    events: Vec<Event>,
}

impl Copier {
    /// A copier for the topics that match, now or later.
    pub fn new(sides: &Sides, patterns: Patterns, mode: Mode) -> Self {
        Self {
            surveyor: Some(Surveyor::new(sides).into()),
            sides: sides.clone(),
            patterns,
            mode,
            surveyed_at: None,
            next_survey: Instant::now(),
            failing: None,
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            copies: BTreeMap::new(),
            next_id: 0,
            lanes: BTreeMap::new(),
            memory: [Pace::Behind, Pace::CaughtUp].map(Pace::memory),
            appends: Arc::new(Semaphore::new(APPENDS)),
            work: FuturesUnordered::new(),
            records: 0,
            bytes: 0,
            events: Vec::new(),
        }
    }

    /// Copies until `other` is done.
    ///
    /// # Errors
    /// One that concerns all topics and that no retry would end, such as a wrong password.
    pub async fn alongside<T>(&mut self, other: impl Future<Output = T>) -> Result<T, Error> {
        let mut other = pin!(other);
        loop {
            self.begin_fetches();
            tokio::select! {
                result = &mut other => return Ok(result),
                () = sleep_until(self.next_survey), if self.surveyor.is_some() => self.begin_survey(),
                Some(done) = self.work.next() => self.take(done)?,
            }
        }
    }

    /// What has happened since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Selects other topics from the next survey on.
    pub(crate) fn select(&mut self, patterns: Patterns) {
        self.patterns = patterns;
        if self.topics.is_empty() {
            self.survey_soon();
        }
    }

    fn take(&mut self, done: Done) -> Result<(), Error> {
        match done {
            Done::Surveyed(surveyor, survey) => return self.on_surveyed(surveyor, survey),
            Done::Synced(surveyor, metadata, ends) => self.on_synced(surveyor, &metadata, ends),
            Done::Fetched(lane, ids, fetched) => self.on_fetched(lane, ids, *fetched),
            Done::Appended(id, bytes, appended) => self.on_appended(id, bytes, appended),
        }
        Ok(())
    }

    fn survey_soon(&mut self) {
        self.next_survey = self.next_survey.min(Instant::now() + RETRY_BACKOFF);
    }

    fn retry(&mut self, id: Id, why: impl ToString) {
        if let Some(copy) = self.copies.get_mut(&id) {
            copy.retry(why);
        }
        self.survey_soon();
    }

    fn stop(&mut self, id: Id, why: impl ToString) {
        if let Some(copy) = self.copies.get_mut(&id) {
            let why = format!("{}/{}: {}", copy.pair.name, copy.index, why.to_string());
            self.events.push(Event::Stopped(why.clone()));
            (copy.phase, copy.failing) = (Phase::Stopped(why), None);
        }
    }

    /// Queues a partition for its next fetch. One that `is_starved` comes first, where even a large batch fits.
    fn queue(&mut self, id: Id, is_starved: bool) {
        if let Some(lane) = self.copies.get_mut(&id).and_then(Copy::lane) {
            let ready = &mut self.lanes.entry(lane).or_default().ready;
            match is_starved {
                true => ready.push_front(id),
                false => ready.push_back(id),
            }
        }
    }
}
