//! The task that awaits the jobs of a lane in few requests, and passes each ending to its waiters.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::time::Duration;

use reqwest::Method;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::GATHER_TIMEOUT;
use super::lines::Lines;
use super::waits::{LONG_WAIT, SHORT_WAIT};
use crate::queues::path;
use crate::worker::span;
use crate::{Client, ClientError};
use pilgrimage_api::v1::{Job, JobId, JobLine, JobSubmission};
use pilgrimage_core::types::GroupName;

const FEED_IDS: usize = 10_000;
/// From so many requests on, a new one replaces those of about its size or less. An id is then sent again only when
/// its request grows by half, and the number of requests is logarithmic in that of the ids.
const MERGE_FROM: usize = 8;
/// How often requests without waiters are ended. An ending without a waiter is kept for one or two such intervals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The lines of the endings that are kept from one interval.
const UNCLAIMED_BYTES: usize = 4 * 1024 * 1024;
/// The lines that are read and not passed on yet.
const EVENTS_MAX: usize = 64;

/// What a request has told about a job.
#[derive(Clone)]
pub(crate) enum Update {
    Ended(Box<Job>),
    /// The request has waited as long as it was to.
    Unfinished,
    /// The node has ended its response early, as it does when it shuts down.
    Interrupted,
}

type Waiter = oneshot::Sender<Result<Update, ClientError>>;
type Awaited = HashMap<JobId, Vec<Waiter>>;

pub(super) enum Command {
    Wait(JobId, Waiter),
    /// The response of a submit, which will have the endings of these jobs.
    Follow(Vec<JobId>, Box<Lines>, OwnedSemaphorePermit),
}

enum Event {
    Line(Box<JobLine>, usize),
    /// Whether the response was streamed.
    End(Result<bool, ClientError>),
}

/// A request whose response has a line for each of its jobs that ends.
struct Feed {
    /// Those without a line yet.
    jobs: Awaited,
    /// Only a submit has one.
    permit: Option<OwnedSemaphorePermit>,
    /// A response that ends before this was interrupted.
    early_until: Instant,
    reader: AbortHandle,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// The endings that came before their waiters. Each is used once.
#[derive(Default)]
struct Unclaimed {
    recent: HashMap<JobId, Job>,
    recent_bytes: usize,
    older: HashMap<JobId, Job>,
}

pub(super) struct Feeds {
    client: Client,
    queue: GroupName,
    /// The jobs that no request has, and when the next one may leave.
    due: Awaited,
    ask_at: Instant,
    feeds: BTreeMap<u64, Feed>,
    last_number: u64,
    events: mpsc::Sender<(u64, Event)>,
    unclaimed: Unclaimed,
    /// Until it is known, a request for several jobs is short.
    is_streamed: bool,
}

impl Feeds {
    /// It runs until its channel is dropped.
    pub(super) fn start(client: Client, queue: GroupName) -> mpsc::UnboundedSender<Command> {
        let (commands, received) = mpsc::unbounded_channel();
        let (events, read) = mpsc::channel(EVENTS_MAX);
        let feeds = Self {
            client,
            queue,
            due: Awaited::new(),
            ask_at: Instant::now(),
            feeds: BTreeMap::new(),
            last_number: 0,
            events,
            unclaimed: Unclaimed::default(),
            is_streamed: false,
        };
        tokio::spawn(feeds.run(received, read));
        commands
    }

    async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<Command>,
        mut events: mpsc::Receiver<(u64, Event)>,
    ) {
        let (mut received, mut sweeps) = (Vec::new(), interval(SWEEP_INTERVAL));
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let Unclaimed { recent, older, .. } = &self.unclaimed;
            let is_idle = self.feeds.is_empty() && recent.is_empty() && older.is_empty();
            tokio::select! {
                count = commands.recv_many(&mut received, FEED_IDS) => {
                    if count == 0 {
                        return;
                    }
                    received.drain(..).for_each(|command| self.on_command(command));
                }
                Some((number, event)) = events.recv() => match event {
                    Event::Line(line, bytes) => self.on_line(number, *line, bytes),
                    Event::End(end) => self.on_end(number, &end),
                },
                () = sleep_until(self.ask_at), if !self.due.is_empty() => {}
                _ = sweeps.tick(), if !is_idle => self.sweep(),
            }
            if !self.due.is_empty()
                && (self.ask_at <= Instant::now() || self.waiting().next().is_none())
            {
                self.ask();
            }
        }
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Wait(id, waiter) => {
                let Unclaimed { recent, older, .. } = &mut self.unclaimed;
                if let Some(job) = recent.remove(&id).or_else(|| older.remove(&id)) {
                    let _ = waiter.send(Ok(Update::Ended(Box::new(job))));
                    return;
                }
                let mut feeds = self.feeds.values_mut().rev();
                let waiters = match feeds.find_map(|it| it.jobs.get_mut(&id)) {
                    Some(waiters) => waiters,
                    None => self.due.entry(id).or_default(),
                };
                if waiters.len() == waiters.capacity() {
                    waiters.retain(|it| !it.is_closed());
                }
                waiters.push(waiter);
            }
            Command::Follow(ids, lines, permit) => {
                let jobs = ids.into_iter().map(|id| (id, Vec::new())).collect();
                let lines = std::future::ready(Ok(*lines));
                self.open(jobs, Some(permit), Duration::ZERO, lines);
            }
        }
    }

    fn on_line(&mut self, number: u64, line: JobLine, bytes: usize) {
        let id = line.job.as_ref().map(|it| &it.id).or(line.id.as_ref());
        let feed = self.feeds.get_mut(&number).zip(id);
        let Some(mut waiters) = feed.and_then(|(it, id)| it.jobs.remove(id)) else {
            return;
        };
        waiters.retain(|it| !it.is_closed());
        match (line.job, line.problem) {
            (Some(job), _) => match waiters.pop() {
                Some(last) => {
                    let update = Update::Ended(Box::new(job));
                    tell(waiters, Ok(&update));
                    let _ = last.send(Ok(update));
                }
                None if self.unclaimed.recent_bytes + bytes <= UNCLAIMED_BYTES => {
                    self.unclaimed.recent_bytes += bytes;
                    self.unclaimed.recent.insert(job.id.clone(), job);
                }
                None => {}
            },
            (None, Some(problem)) => {
                let (what, problem) = ("wait for a job".to_owned(), Box::new(problem));
                tell(waiters, Err(&ClientError::Problem { what, problem }));
            }
            (None, None) => {}
        }
    }

    fn on_end(&mut self, number: u64, end: &Result<bool, ClientError>) {
        let Some(mut feed) = self.feeds.remove(&number) else {
            return;
        };
        self.is_streamed |= matches!(end, Ok(true));
        let update = match Instant::now() < feed.early_until {
            true => Update::Interrupted,
            false => Update::Unfinished,
        };
        for waiters in take(&mut feed.jobs).into_values() {
            tell(waiters, end.as_ref().map(|_| &update));
        }
    }

    fn sweep(&mut self) {
        self.unclaimed = Unclaimed {
            older: take(&mut self.unclaimed.recent),
            ..Unclaimed::default()
        };
        // A response that is about to end is left to, because that keeps its connection.
        self.feeds.retain(|_, it| {
            it.permit.is_some() || it.jobs.is_empty() || it.jobs.values().any(|it| is_awaited(it))
        });
    }

    /// The sizes and numbers of the requests that only wait.
    fn waiting(&self) -> impl Iterator<Item = (usize, u64)> {
        let waiting = self.feeds.iter();
        let waiting = waiting.filter(|(_, it)| it.permit.is_none() && !it.jobs.is_empty());
        waiting.map(|(number, it)| (it.jobs.len(), *number))
    }

    /// Sends the jobs that are due.
    fn ask(&mut self) {
        self.ask_at = Instant::now() + GATHER_TIMEOUT;
        let mut jobs = Vec::from_iter(take(&mut self.due));
        let mut waiting = Vec::from_iter(self.waiting());
        if MERGE_FROM <= waiting.len() {
            waiting.sort_unstable();
            for (size, number) in waiting {
                if 2 * jobs.len() < size || FEED_IDS < jobs.len() + size {
                    break;
                }
                if let Some(mut replaced) = self.feeds.remove(&number) {
                    jobs.extend(take(&mut replaced.jobs));
                }
            }
        }
        jobs.retain(|(_, waiters)| is_awaited(waiters));
        // The node reads neighbours together.
        jobs.sort_unstable_by_key(|(id, _)| (id.partition, id.offset));
        while !jobs.is_empty() {
            let some = jobs.split_off(jobs.len().saturating_sub(FEED_IDS));
            let wait = match self.is_streamed || some.len() == 1 {
                true => LONG_WAIT,
                false => SHORT_WAIT,
            };
            let ids = some.iter().map(|(id, _)| id.clone()).collect();
            let lines = request(self.client.clone(), path(&self.queue, "/jobs"), ids, wait);
            self.open(some.into_iter().collect(), None, wait, lines);
        }
    }

    fn open(
        &mut self,
        jobs: Awaited,
        permit: Option<OwnedSemaphorePermit>,
        wait: Duration,
        lines: impl Future<Output = Result<Lines, ClientError>> + Send + 'static,
    ) {
        self.last_number += 1;
        let (number, events) = (self.last_number, self.events.clone());
        let reader = tokio::spawn(async move {
            let end = match lines.await {
                Ok(lines) => read(lines, number, &events).await,
                Err(error) => Err(error),
            };
            let _ = events.send((number, Event::End(end))).await;
        });
        let feed = Feed {
            jobs,
            permit,
            early_until: Instant::now() + wait / 2,
            reader: reader.abort_handle(),
        };
        self.feeds.insert(number, feed);
    }
}

fn is_awaited(waiters: &[Waiter]) -> bool {
    waiters.iter().any(|it| !it.is_closed())
}

fn tell(waiters: Vec<Waiter>, update: Result<&Update, &ClientError>) {
    for waiter in waiters {
        let _ = waiter.send(update.cloned().map_err(ClientError::duplicate));
    }
}

async fn request(
    client: Client,
    path: String,
    ids: Vec<JobId>,
    wait: Duration,
) -> Result<Lines, ClientError> {
    let mut body = JobSubmission::default();
    body.ids = ids;
    let call = client.request(Method::POST, &path).repeatable(true);
    let call = call.with(|it| it.query(&[("wait", span(wait))]).json(&body));
    drop(body);
    let what = call.what.clone();
    let response = call.waiting(wait).send().await?;
    Ok(Lines::open(&client, what, response).await?.1)
}

async fn read(
    mut lines: Lines,
    number: u64,
    events: &mpsc::Sender<(u64, Event)>,
) -> Result<bool, ClientError> {
    while let Some((line, bytes)) = lines.next().await? {
        let _ = events
            .send((number, Event::Line(Box::new(line), bytes)))
            .await;
    }
    Ok(lines.was_streamed())
}
