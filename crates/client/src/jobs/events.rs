//! Follows the server-sent events of a job.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::{Stream, stream};
use reqwest::header::ACCEPT;
use reqwest::{Method, Response};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::Jobs;
use crate::stream::Comeback;
use crate::{ANSWER_BYTES_MAX, Client, ClientError, parse, unexpected};
use pilgrimage_api::v1::{Job, JobId, SSE};

/// How often a node shows that a stream without events is alive.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// How far the due time of one retry may differ between connections, because nodes compute it from their clocks.
const DUE_JITTER_MS: u64 = 1_000;

/// What happens to a job.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum JobEvent {
    /// An attempt has begun, which voids all earlier progress.
    Start {
        /// The number of the delivery.
        attempt: u32,
    },
    /// A value that the worker has reported.
    Progress(Box<RawValue>),
    /// The job has ended. This is the last event.
    End(Box<Job>),
    /// The attempt has failed, was snoozed or has lost its lock. Only [`JobEvents::with_states`] gives it.
    #[non_exhaustive]
    Retrying {
        /// The number of that delivery.
        attempt: u32,
        /// When the next is due, in milliseconds since 1970.
        due: i64,
    },
    /// The attempt goes on, because its worker has renewed an expired lock. Only [`JobEvents::with_states`] gives it.
    #[non_exhaustive]
    Resumed {
        /// The number of the delivery.
        attempt: u32,
    },
}

/// The events of one job, made by [`Jobs::events`]. After a broken connection it resumes without gaps or duplicates.
#[derive(Debug)]
pub struct JobEvents {
    client: Client,
    path: String,
    last_id: Option<String>,
    connection: Option<Connection>,
    comeback: Comeback,
    has_ended: bool,
    has_states: bool,
    /// The retry that the job waits for. A node repeats it on each connection.
    retry: Option<Retry>,
}

#[derive(Debug)]
struct Connection {
    response: Response,
    url: String,
    buffer: BytesMut,
    /// How much of the buffer is known to have no line break.
    scanned: usize,
    frame: Frame,
}

/// The fields of one event.
#[derive(Debug, Default)]
struct Frame {
    id: Option<String>,
    event: Vec<u8>,
    data: Vec<u8>,
}

#[derive(Deserialize)]
struct Started {
    attempt: u32,
}

#[derive(Debug, Clone, Copy, Deserialize)]
struct Retry {
    attempt: u32,
    due: i64,
}

impl Jobs {
    /// Follows a job from its stored progress to its end.
    pub fn events(&self, id: &JobId) -> JobEvents {
        JobEvents {
            client: self.client.clone(),
            path: self.path(id, ""),
            last_id: None,
            connection: None,
            comeback: Comeback::new(),
            has_ended: false,
            has_states: false,
            retry: None,
        }
    }
}

impl JobEvents {
    /// Also gives [`JobEvent::Retrying`] and [`JobEvent::Resumed`].
    #[must_use]
    pub fn with_states(mut self) -> Self {
        self.has_states = true;
        self
    }

    /// Waits for the next event. None after [`JobEvent::End`]. It is safe to cancel.
    ///
    /// # Errors
    /// As [`Jobs::wait`].
    pub async fn next(&mut self) -> Result<Option<JobEvent>, ClientError> {
        while !self.has_ended {
            match self.step().await {
                Ok(None) => {}
                Ok(event) => {
                    self.comeback = Comeback::new();
                    return Ok(event);
                }
                Err(error) => {
                    self.connection = None;
                    self.comeback.outlast(error, &self.client).await?;
                }
            }
        }
        Ok(None)
    }

    /// The same as a [`Stream`], which ends with the job or after its first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<JobEvent, ClientError>> + Send {
        stream::try_unfold(self, |mut events| async move {
            let event = events.next().await;
            event.map(|event| event.map(|it| (it, events)))
        })
    }

    /// Connects, receives a chunk or decodes a frame.
    async fn step(&mut self) -> Result<Option<JobEvent>, ClientError> {
        let what = format!("GET {}", self.path);
        let stall = self.client.options.stall_timeout + HEARTBEAT;
        let Some(connection) = &mut self.connection else {
            self.connection = Some(self.connect(stall).await?);
            return Ok(None);
        };
        let Some(Frame { id, event, data }) = connection.next_frame() else {
            let received = connection.receive(&what, stall).await;
            if received.is_err() {
                self.client.nodes.pass_over(&connection.url);
            }
            return received.map(|()| None);
        };
        let event = match &event[..] {
            b"start" => {
                let Started { attempt } = parse(&what, 200, &data)?;
                Some(JobEvent::Start { attempt })
            }
            b"retrying" if self.has_states => {
                let retry @ Retry { attempt, due } = parse(&what, 200, &data)?;
                self.comeback.note_contact();
                let is_new = self
                    .retry
                    .replace(retry)
                    .is_none_or(|it| it.attempt != attempt || DUE_JITTER_MS < it.due.abs_diff(due));
                is_new.then_some(JobEvent::Retrying { attempt, due })
            }
            b"resumed" if self.has_states => {
                let Started { attempt } = parse(&what, 200, &data)?;
                self.retry = None;
                Some(JobEvent::Resumed { attempt })
            }
            b"progress" => Some(JobEvent::Progress(parse(&what, 200, &data)?)),
            b"end" => {
                let job = parse(&what, 200, &data)?;
                (self.has_ended, self.connection) = (true, None);
                Some(JobEvent::End(job))
            }
            b"problem" => {
                let problem = parse(&what, 200, &data)?;
                return Err(ClientError::Problem { what, problem });
            }
            _ => {
                self.comeback.note_contact();
                None
            }
        };
        self.last_id = id.or(self.last_id.take());
        Ok(event)
    }

    async fn connect(&self, stall: Duration) -> Result<Connection, ClientError> {
        let resume = [("lastEventId", &self.last_id)];
        let call = self.client.request(Method::GET, &self.path);
        let call = call.with(|call| call.header(ACCEPT, SSE).query(&resume));
        let (what, url) = (call.what.clone(), self.client.url().to_owned());
        let Ok(response) = tokio::time::timeout(stall, call.unbounded().send()).await else {
            self.client.nodes.pass_over(&url);
            return Err(ClientError::Timeout { what, after: stall });
        };
        Ok(Connection {
            response: response?,
            url: self.client.url().to_owned(),
            buffer: BytesMut::new(),
            scanned: 0,
            frame: Frame::default(),
        })
    }
}

impl Connection {
    async fn receive(&mut self, what: &str, stall: Duration) -> Result<(), ClientError> {
        if ANSWER_BYTES_MAX < self.buffer.len() + self.frame.data.len() {
            return Err(unexpected(what, 200, b"an event is too large"));
        }
        let what = what.to_owned();
        match tokio::time::timeout(stall, self.response.chunk()).await {
            Ok(Ok(Some(chunk))) => {
                self.buffer.extend_from_slice(&chunk);
                Ok(())
            }
            Ok(Ok(None)) => {
                let why = "the stream ended before the job".to_owned();
                Err(ClientError::Transport { what, why })
            }
            Ok(Err(error)) => Err(ClientError::from_reqwest(&error, &what, &self.url, None)),
            Err(_) => Err(ClientError::Timeout { what, after: stall }),
        }
    }

    /// The next frame, if all of it has arrived.
    fn next_frame(&mut self) -> Option<Frame> {
        loop {
            let unseen = &self.buffer[self.scanned..];
            let Some(end) = unseen.iter().position(|it| *it == b'\n') else {
                self.scanned = self.buffer.len();
                return None;
            };
            let line = self
                .buffer
                .split_to(std::mem::take(&mut self.scanned) + end + 1);
            let mut parts = line.splitn(2, |it| *it == b':').map(<[u8]>::trim_ascii);
            match (parts.next(), parts.next()) {
                (Some(b""), None) => return Some(std::mem::take(&mut self.frame)),
                (Some(b"id"), Some(id)) => self.frame.id = Some(String::from_utf8_lossy(id).into()),
                (Some(b"event"), Some(event)) => self.frame.event = event.to_vec(),
                (Some(b"data"), Some(data)) => self.frame.data.extend_from_slice(data),
                _ => {}
            }
        }
    }
}
