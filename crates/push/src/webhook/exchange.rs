//! One request and its response.
//!
//! A request is in memory only while the endpoint takes it. If the endpoint stalls while others need the memory, the
//! request is dropped, and rendered again when the endpoint reads on.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::buf::Chain;
use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use super::Outcome;
use super::capacity::{Halved, Need, Portion};
use super::connector::Stream;
use super::response::Response;
use super::target::Target;

/// An endpoint stalls if it takes less than one of `STALL_PARTS` parts of a request within this time.
const STALL_INTERVAL: Duration = Duration::from_millis(250);
const STALL_PARTS: usize = 16;
/// How much is read at a time, and how much of a dropped request is kept to notice that the endpoint reads on.
const PIECE_BYTES: usize = 1024;
/// How long the body of a response is read, so that its connection can be used again.
const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// The head and the body of a request.
pub(crate) type Rendered = Chain<Bytes, Bytes>;

/// What a request is made of.
pub(crate) trait Source: Send {
    /// The same bytes each time. None if its records cannot be read any more.
    fn render(&mut self) -> impl Future<Output = Option<Rendered>> + Send;

    /// Frees the records that it has in memory.
    fn unload(&mut self);
}

/// Why a request has got no response.
pub(super) enum Failure {
    TimedOut,
    /// It could not be rendered, so the endpoint has not got all of it.
    Unreadable,
    Broken(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

pub(super) struct Exchange<'a, S> {
    source: &'a mut S,
    target: &'a Target,
    memory: &'a Halved,
    need: Need,
    /// What is left of the request, while that is in memory.
    rest: Option<(Rendered, Portion)>,
    length: usize,
    written: usize,
    /// It moves by the time that the node takes to render the request again.
    deadline: Instant,
}

impl<'a, S: Source> Exchange<'a, S> {
    /// Renders the request within its `share` of `memory`. The endpoint has `timeout` from then on.
    pub(super) async fn new(
        source: &'a mut S,
        target: &'a Target,
        memory: &'a Halved,
        (need, mut share): (Need, Portion),
        timeout: Duration,
    ) -> Option<Self> {
        let rendered = source.render().await?;
        let length = rendered.remaining();
        share.shrink(length);
        Some(Self {
            source,
            target,
            memory,
            need,
            rest: Some((rendered, share)),
            length,
            written: 0,
            deadline: Instant::now() + timeout,
        })
    }

    /// When to check next whether the endpoint stalls.
    fn next_check(&self) -> Result<Instant, Failure> {
        let now = Instant::now();
        match now < self.deadline {
            true => Ok(self.deadline.min(now + STALL_INTERVAL)),
            false => Err(Failure::TimedOut),
        }
    }

    /// Waits for something that depends on the endpoint.
    pub(super) async fn wait<T>(&mut self, event: impl Future<Output = T>) -> Result<T, Failure> {
        let mut event = pin!(event);
        let mut check = self.next_check()?;
        loop {
            if let Ok(done) = timeout_at(check, &mut event).await {
                return Ok(done);
            }
            self.source.unload();
            self.rest.take_if(|_| self.memory.is_in_demand());
            check = self.next_check()?;
            if self.rest.is_none() {
                check = self.deadline;
            }
        }
    }

    async fn render_again(&mut self) -> Result<(Rendered, Portion), Failure> {
        let (began, Need { lane, bytes }) = (Instant::now(), self.need);
        let mut share = self.memory.take(self.target, lane, bytes).await;
        let rendered = self.source.render().await;
        let rendered = rendered.filter(|it| it.remaining() == self.length);
        let mut rendered = rendered.ok_or(Failure::Unreadable)?;
        share.shrink(self.length);
        rendered.advance(self.written);
        self.deadline += began.elapsed();
        Ok((rendered, share))
    }

    async fn write(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> Result<(), Failure> {
        while self.written < self.length {
            let (mut rest, share) = match self.rest.take() {
                Some(rest) => rest,
                None => Box::pin(self.render_again()).await?,
            };
            let (before, check) = (self.written, self.next_check()?);
            timeout_at(check, to.write_all_buf(&mut rest))
                .await
                .unwrap_or(Ok(()))?;
            self.written = self.length - rest.remaining();
            if !rest.has_remaining() {
                break;
            }
            self.source.unload();
            if self.written - before < self.length / STALL_PARTS && self.memory.is_in_demand() {
                let mut piece = vec![0; PIECE_BYTES.min(rest.remaining())];
                rest.copy_to_slice(&mut piece);
                drop((rest, share));
                self.wait(to.write_all(&piece)).await??;
                self.wait(to.flush()).await??;
                self.written += piece.len();
            } else {
                self.rest = Some((rest, share));
            }
        }
        Ok(self.wait(to.flush()).await??)
    }

    /// Sends the request. Also returns whether the connection can take another.
    pub(super) async fn run(mut self, stream: &mut Stream) -> Result<(Outcome, bool), Failure> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut response = Response::default();
        let (outcome, is_written) = {
            let mut head = pin!(read_head(&mut reader, &mut response));
            let (early, written) = {
                let mut writing = pin!(self.write(&mut writer));
                tokio::select! {
                    biased;
                    written = &mut writing => (None, written),
                    outcome = &mut head => match outcome? {
                        // An endpoint may accept a request before it reads the body.
                        accepted @ Outcome::Status(200..300, _) => (Some(accepted), writing.await),
                        refused => return Ok((refused, false)),
                    },
                }
            };
            match (early, written) {
                (_, Err(Failure::Unreadable)) => return Err(Failure::Unreadable),
                (Some(outcome), written) => (outcome, written.is_ok()),
                (None, Err(Failure::TimedOut)) => return Err(Failure::TimedOut),
                // An endpoint that has closed the connection may have said why.
                (None, written) => (self.wait(head).await??, written.is_ok()),
            }
        };
        if !response.has_ended() {
            let discard = async {
                while !response.has_ended() && read(&mut reader, &mut response).await.is_ok() {}
            };
            let _ = timeout(RESPONSE_BODY_TIMEOUT, discard).await;
        }
        Ok((outcome, is_written && response.leaves_connection_open()))
    }
}

async fn read_head(
    from: &mut (impl AsyncRead + Unpin),
    response: &mut Response,
) -> io::Result<Outcome> {
    loop {
        read(from, response).await?;
        if let Some(outcome) = response.outcome() {
            return Ok(outcome);
        }
    }
}

async fn read(from: &mut (impl AsyncRead + Unpin), response: &mut Response) -> io::Result<()> {
    let mut piece = [0; PIECE_BYTES];
    match from.read(&mut piece).await? {
        0 => Err(io::Error::other("the endpoint has closed the connection")),
        length => response.feed(&piece[..length]).map_err(io::Error::other),
    }
}
