//! The task that awaits the jobs of a lane in few requests, and passes each ending to its callers.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::time::Duration;

use reqwest::Method;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::HOLD_MAX;
use super::lines::Lines;
use super::waits::{REQUEST_WAIT_MAX, SHORT_WAIT};
use crate::queues::path;
use crate::worker::span;
use crate::{Client, ClientError};
use pilgrimage_api::v1::{Job, JobId, JobLine, JobSubmission};
use pilgrimage_core::types::GroupName;

const IDS_PER_REQUEST: usize = 10_000;
/// From so many requests on, a new one replaces those of about its size or less. An id is then sent again only when
/// its request grows by half, and the number of requests is logarithmic in that of the ids.
const MERGE_FROM: usize = 8;
/// How often requests without callers are ended. An ending without a caller is kept for one or two such intervals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The lines of the endings that are kept from one interval.
const UNCLAIMED_BYTES: usize = 4 * 1024 * 1024;
/// The lines that are read and not passed on yet.
const EVENTS_MAX: usize = 64;

/// What a request has told about a job.
#[derive(Clone)]
pub(crate) enum Heard {
    Ended(Box<Job>),
    /// The request has waited as long as it was to.
    Unfinished,
    /// The node has ended its response early, as it does when it shuts down.
    Interrupted,
}

type Caller = oneshot::Sender<Result<Heard, ClientError>>;
type Awaited = HashMap<JobId, Vec<Caller>>;

pub(super) enum Command {
    Wait(JobId, Caller),
    /// The response of a submit, which will have the endings of these jobs.
    Follow(Vec<JobId>, Box<Lines>, OwnedSemaphorePermit),
}

enum Event {
    Line(Box<JobLine>, usize),
    /// Whether the response was streamed.
    End(Result<bool, ClientError>),
}

struct Request {
    /// Those without a line yet.
    jobs: Awaited,
    /// Only a submit has one.
    permit: Option<OwnedSemaphorePermit>,
    /// A response that ends before this was interrupted.
    early_until: Instant,
    reader: AbortHandle,
}

impl Drop for Request {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// The endings that came before their callers. Each is used once.
#[derive(Default)]
struct Unclaimed {
    recent: HashMap<JobId, Job>,
    recent_bytes: usize,
    older: HashMap<JobId, Job>,
}

pub(super) struct Listener {
    client: Client,
    queue: GroupName,
    /// The jobs that no request has, and when the next one may leave.
    due: Awaited,
    ask_at: Instant,
    requests: BTreeMap<u64, Request>,
    last_number: u64,
    events: mpsc::Sender<(u64, Event)>,
    unclaimed: Unclaimed,
    /// Until it is known, a request for several jobs is short.
    is_streamed: bool,
}

impl Listener {
    /// It runs until its channel is dropped.
    pub(super) fn start(client: Client, queue: GroupName) -> mpsc::UnboundedSender<Command> {
        let (commands, received) = mpsc::unbounded_channel();
        let (events, read) = mpsc::channel(EVENTS_MAX);
        let listener = Self {
            client,
            queue,
            due: Awaited::new(),
            ask_at: Instant::now(),
            requests: BTreeMap::new(),
            last_number: 0,
            events,
            unclaimed: Unclaimed::default(),
            is_streamed: false,
        };
        tokio::spawn(listener.run(received, read));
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
            let is_idle = self.requests.is_empty() && recent.is_empty() && older.is_empty();
            tokio::select! {
                count = commands.recv_many(&mut received, IDS_PER_REQUEST) => {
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
            Command::Wait(id, caller) => {
                let Unclaimed { recent, older, .. } = &mut self.unclaimed;
                if let Some(job) = recent.remove(&id).or_else(|| older.remove(&id)) {
                    let _ = caller.send(Ok(Heard::Ended(Box::new(job))));
                    return;
                }
                let mut requests = self.requests.values_mut().rev();
                let callers = match requests.find_map(|it| it.jobs.get_mut(&id)) {
                    Some(callers) => callers,
                    None => self.due.entry(id).or_default(),
                };
                if callers.len() == callers.capacity() {
                    callers.retain(|it| !it.is_closed());
                }
                callers.push(caller);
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
        let request = self.requests.get_mut(&number).zip(id);
        let Some(mut callers) = request.and_then(|(it, id)| it.jobs.remove(id)) else {
            return;
        };
        callers.retain(|it| !it.is_closed());
        match (line.job, line.problem) {
            (Some(job), _) => match callers.pop() {
                Some(last) => {
                    let heard = Heard::Ended(Box::new(job));
                    tell(callers, Ok(&heard));
                    let _ = last.send(Ok(heard));
                }
                None if self.unclaimed.recent_bytes + bytes <= UNCLAIMED_BYTES => {
                    self.unclaimed.recent_bytes += bytes;
                    self.unclaimed.recent.insert(job.id.clone(), job);
                }
                None => {}
            },
            (None, Some(problem)) => {
                let (what, problem) = ("wait for a job".to_owned(), Box::new(problem));
                tell(callers, Err(&ClientError::Problem { what, problem }));
            }
            (None, None) => {}
        }
    }

    fn on_end(&mut self, number: u64, end: &Result<bool, ClientError>) {
        let Some(mut request) = self.requests.remove(&number) else {
            return;
        };
        self.is_streamed |= matches!(end, Ok(true));
        let heard = match Instant::now() < request.early_until {
            true => Heard::Interrupted,
            false => Heard::Unfinished,
        };
        for callers in take(&mut request.jobs).into_values() {
            tell(callers, end.as_ref().map(|_| &heard));
        }
    }

    fn sweep(&mut self) {
        self.unclaimed = Unclaimed {
            older: take(&mut self.unclaimed.recent),
            ..Unclaimed::default()
        };
        // A response that is about to end is left to, because that keeps its connection.
        self.requests.retain(|_, it| {
            it.permit.is_some() || it.jobs.is_empty() || it.jobs.values().any(|it| is_awaited(it))
        });
    }

    /// The sizes and numbers of the requests that only wait.
    fn waiting(&self) -> impl Iterator<Item = (usize, u64)> {
        let waiting = self.requests.iter();
        let waiting = waiting.filter(|(_, it)| it.permit.is_none() && !it.jobs.is_empty());
        waiting.map(|(number, it)| (it.jobs.len(), *number))
    }

    /// Sends the jobs that are due.
    fn ask(&mut self) {
        self.ask_at = Instant::now() + HOLD_MAX;
        let mut jobs = Vec::from_iter(take(&mut self.due));
        let mut waiting = Vec::from_iter(self.waiting());
        if MERGE_FROM <= waiting.len() {
            waiting.sort_unstable();
            for (size, number) in waiting {
                if 2 * jobs.len() < size || IDS_PER_REQUEST < jobs.len() + size {
                    break;
                }
                if let Some(mut replaced) = self.requests.remove(&number) {
                    jobs.extend(take(&mut replaced.jobs));
                }
            }
        }
        jobs.retain(|(_, callers)| is_awaited(callers));
        // The node reads neighbours together.
        jobs.sort_unstable_by_key(|(id, _)| (id.partition, id.offset));
        while !jobs.is_empty() {
            let some = jobs.split_off(jobs.len().saturating_sub(IDS_PER_REQUEST));
            let wait = match self.is_streamed || some.len() == 1 {
                true => REQUEST_WAIT_MAX,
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
        let request = Request {
            jobs,
            permit,
            early_until: Instant::now() + wait / 2,
            reader: reader.abort_handle(),
        };
        self.requests.insert(number, request);
    }
}

fn is_awaited(callers: &[Caller]) -> bool {
    callers.iter().any(|it| !it.is_closed())
}

fn tell(callers: Vec<Caller>, heard: Result<&Heard, &ClientError>) {
    for caller in callers {
        let _ = caller.send(heard.cloned().map_err(ClientError::duplicate));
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
