//! Copies the selected topics. One task owns all state, and polls the surveys, fetches and appends that are under way.

mod appends;
mod lane;
mod partition;
mod progress;
mod reports;
mod responses;
mod topics;

pub use appends::describe_change;
pub use progress::Progress;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::cursor::Origin;
use crate::fetch::{Fetched, Pace};
use crate::rebuild::Allowed;
use crate::survey::{Standing, Survey, Surveyor};
use crate::{Error, Patterns, Sides};
use appends::Sent;
use lane::{Lane, Rate};
use partition::{Copy, Phase};
use pilgrimage_api::v1::{Mirror, MirrorPartition};
use pilgrimage_kafka_client::{self as kafka, Address, Connection, Metadata};
use reports::Reporter;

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
pub(crate) enum Mode {
    /// It copies them, and stops where one would differ from its origin in another way.
    Copy(Allowed),
    /// It compares each with its origin once, and changes nothing.
    Verify,
}

impl Mode {
    fn allowed(self) -> Allowed {
        match self {
            Self::Copy(allowed) => allowed,
            Self::Verify => Allowed::default(),
        }
    }
}

/// What an operator should hear of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A topic or partition is not copied further, for this reason.
    Stopped(String),
    /// A topic is new, has grown or has moved, or offsets are skipped.
    Changed(String),
}

struct Topic {
    standing: Standing,
    partitions: Vec<Id>,
    /// Since when Kafka does not list it.
    missing_since: Option<Instant>,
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
    Appended(Id, Sent),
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
    /// When the ends of the stopped partitions are next compared.
    next_recheck: Instant,
    /// Since when surveys fail, and why the last one did.
    failing: Option<(Instant, String)>,
    brokers: BTreeMap<i32, Address>,
    topics: BTreeMap<String, Topic>,
    /// Those of the last survey that copy this Kafka cluster.
    mirrors: BTreeMap<String, Mirror>,
    copies: BTreeMap<Id, Copy>,
    next_id: Id,
    lanes: BTreeMap<(i32, Pace), Lane>,
    rate: Option<Rate>,
    reporter: Reporter,
    /// By pace.
    memory: [Arc<Semaphore>; 2],
    appends: Arc<Semaphore>,
    work: FuturesUnordered<LocalBoxFuture<'static, Done>>,
    records: u64,
    bytes: u64,
    events: Vec<Event>,
}

impl Copier {
    /// The copier of `mirror run`, for the topics that match, now or later. It reports to the cluster.
    pub fn for_run(
        sides: &Sides,
        patterns: Patterns,
        allowed: Allowed,
        bytes_per_second: Option<u64>,
    ) -> Self {
        let mut copier = Self::new(sides, patterns, Mode::Copy(allowed));
        copier.rate = bytes_per_second.map(Rate::new);
        copier.reporter.start();
        copier
    }

    pub(crate) fn new(sides: &Sides, patterns: Patterns, mode: Mode) -> Self {
        Self {
            surveyor: Some(Surveyor::new(sides).into()),
            sides: sides.clone(),
            patterns,
            mode,
            surveyed_at: None,
            next_survey: Instant::now(),
            next_recheck: Instant::now(),
            failing: None,
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            mirrors: BTreeMap::new(),
            copies: BTreeMap::new(),
            next_id: 0,
            lanes: BTreeMap::new(),
            rate: None,
            reporter: Reporter::default(),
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
            let paused_until = self.begin_fetches();
            tokio::select! {
                result = &mut other => return Ok(result),
                () = sleep_until(self.next_survey), if self.surveyor.is_some() => self.begin_survey(),
                () = sleep_until(paused_until.unwrap_or(self.next_survey)), if paused_until.is_some() => {}
                sent = self.reporter.next() => self.on_reporter(sent),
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
            Done::Appended(id, sent) => self.on_appended(id, sent),
        }
        Ok(())
    }

    fn survey_soon(&mut self) {
        self.next_survey = self.next_survey.min(Instant::now() + RETRY_BACKOFF);
    }

    fn verify_again(&mut self, id: Id) {
        if let Some(copy) = self.copies.get_mut(&id) {
            copy.phase = Phase::Unsynced;
        }
        self.survey_soon();
    }

    fn retry(&mut self, id: Id, why: impl ToString) {
        if let Some(copy) = self.copies.get_mut(&id) {
            copy.hinder(why);
        }
        self.verify_again(id);
    }

    fn stop(&mut self, id: Id, why: impl ToString) {
        if let Some(copy) = self.copies.get_mut(&id) {
            (copy.phase, copy.failing) = (Phase::Stopped(why.to_string()), None);
            self.events.extend(copy.why_stopped().map(Event::Stopped));
            self.reporter.hurry();
        }
    }

    /// A right that the copy has had may come back, as when ACLs are replaced.
    fn deny(&mut self, id: Id, why: impl ToString) {
        match self
            .copies
            .get(&id)
            .is_some_and(|it| it.progressed_at.is_some())
        {
            true => self.retry(id, why),
            false => self.stop(id, why),
        }
    }

    fn lane(&mut self, (broker, pace): (i32, Pace)) -> &mut Lane {
        self.lanes
            .entry((broker, pace))
            .or_insert_with(|| Lane::new(pace))
    }

    /// Queues a partition for its next fetch. One that `is_starved` comes first, where even a large batch fits.
    fn queue(&mut self, id: Id, is_starved: bool) {
        if let Some(lane) = self.copies.get_mut(&id).and_then(Copy::lane) {
            let ready = &mut self.lane(lane).ready;
            match is_starved {
                true => ready.push_front(id),
                false => ready.push_back(id),
            }
        }
    }
}
