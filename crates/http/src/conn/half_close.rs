//! Tells a client that has closed only its sending side from one that has gone.
//!
//! Both look the same until something is sent to them, which a closed socket answers with a reset. So a read that
//! may wait is probed with single bytes that change nothing in its response. A request for messages ends at once, and
//! any other request runs to its end.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::{Method, Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};

use super::io::Io;
use super::timeouts::Activity;

/// How every response begins.
const HEAD_PROBES: &[u8] = b"HTTP/1.1 ";
/// Leading zeros of the next chunk's size. Some clients read at most 16 digits.
const CHUNK_PROBES: &[u8] = b"00000000";
/// A stream that cannot be probed ends after such a pause.
const UNFRAMED_TIMEOUT: Duration = Duration::from_secs(2);
/// Most reads are answered within this time, and so in one piece.
const READ_DELAY: Duration = Duration::from_millis(250);

/// What a connection does that must not go on for a client that has gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serving {
    /// A read whose response has not begun.
    Read,
    /// The same for a request that takes messages, which others then cannot have.
    Take,
    /// A response in chunks.
    Chunks,
    /// A stream of HTTP/1.0, which has no room for a probe.
    Unframed,
}

impl Serving {
    /// None for a write, and in HTTP/2, whose clients cancel their requests.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        if Version::HTTP_2 <= request.version() {
            return None;
        }
        let (method, path) = (request.method(), request.uri().path());
        let takes = || match path.strip_prefix("/v1/") {
            Some(path) => path.ends_with("/acquire") || path.ends_with("/poll"),
            None => {
                let call = request.headers().get(pilgrimage_sqs::TARGET);
                path == "/consume"
                    || call.is_some_and(|it| it.as_bytes().ends_with(b"ReceiveMessage"))
            }
        };
        match method.is_safe() {
            true => Some(Self::Read),
            false => (method == Method::POST && takes()).then_some(Self::Take),
        }
    }

    pub(crate) fn stream(version: Version) -> Self {
        match version {
            Version::HTTP_11 => Self::Chunks,
            _ => Self::Unframed,
        }
    }
}

/// A socket whose flush fails once the client of a waiting request has gone. hyper flushes whenever it is polled.
pub(crate) struct HalfClosable<IO> {
    io: IO,
    activity: Arc<Activity>,
    /// The byte that was read in looking for the end of the input.
    peeked: Option<u8>,
    is_closed: bool,
    /// The number of the request that is watched, and when it began.
    request: Option<(u32, Instant)>,
    /// The probes since the last write, and the timer of the next.
    probes: usize,
    timer: Option<Pin<Box<Sleep>>>,
    /// How many bytes of the next write were sent as probes.
    sent_ahead: usize,
}

impl<IO> HalfClosable<IO> {
    pub(crate) fn new(io: IO, activity: Arc<Activity>) -> Self {
        Self {
            io,
            activity,
            peeked: None,
            is_closed: false,
            request: None,
            probes: 0,
            timer: None,
            sent_ahead: 0,
        }
    }

    /// Begins a write of `bytes`. Returns how many of them need not be sent again.
    fn skip(&mut self, bytes: usize) -> usize {
        (self.probes, self.timer) = (0, None);
        let skipped = self.sent_ahead.min(bytes);
        self.sent_ahead -= skipped;
        skipped
    }
}

fn gone() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the client has gone")
}

impl<IO: AsyncRead + Unpin> HalfClosable<IO> {
    fn read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.io).poll_read(cx, buf)) {
            // TLS ended without `close_notify`. HTTP's own framing shows whether a request is whole.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }

    fn peek(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut byte = [0];
        let mut buf = ReadBuf::new(&mut byte);
        if self.peeked.is_none() && self.read(cx, &mut buf)?.is_ready() {
            self.peeked = buf.filled().first().copied();
            self.is_closed = self.peeked.is_none();
            // hyper may be waiting for what was read here.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<IO: Io> HalfClosable<IO> {
    fn watch(&mut self, serving: Serving, cx: &mut Context<'_>) -> io::Result<()> {
        let number = self.activity.begun();
        let request = self.request.filter(|(it, _)| *it == number);
        let (_, began) = *self
            .request
            .insert(request.unwrap_or_else(|| (number, Instant::now())));
        if !self.is_closed {
            self.peek(cx)?;
            if !self.is_closed {
                return Ok(());
            }
        }
        match serving {
            Serving::Read => self.probe(HEAD_PROBES, began + READ_DELAY, cx)?,
            // A message could be locked while a probe is on its way.
            Serving::Take => return Err(gone()),
            Serving::Chunks => self.probe(CHUNK_PROBES, began, cx)?,
            Serving::Unframed => self.probe(b"", Instant::now() + UNFRAMED_TIMEOUT, cx)?,
        }
        // Otherwise only the next probe would meet a reset.
        match self.io.socket().map(TcpStream::take_error).transpose()? {
            Some(Some(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Sends the probes that are due. The pauses between them grow from 1 ms to 16 s.
    fn probe(
        &mut self,
        bytes: &'static [u8],
        first: Instant,
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        let is_head = bytes == HEAD_PROBES;
        loop {
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep_until(first)));
            if Instant::now() < timer.deadline() && timer.as_mut().poll(cx).is_pending() {
                return Ok(());
            }
            let Some(byte) = bytes.get(self.probes..=self.probes) else {
                // A long poll ends by itself, but a quiet stream would stay for ever.
                return if is_head { Ok(()) } else { Err(gone()) };
            };
            let Poll::Ready(1) = Pin::new(&mut self.io).poll_write(cx, byte)? else {
                return Ok(());
            };
            let pause = Duration::from_millis(1 << (2 * self.probes));
            timer.as_mut().reset(Instant::now() + pause);
            self.probes += 1;
            self.sent_ahead += usize::from(is_head);
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for HalfClosable<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.peeked.take_if(|_| buf.remaining() != 0) {
            Some(byte) => {
                buf.put_slice(&[byte]);
                // Each flush takes the next byte, so with this one alone a whole body would come byte by byte.
                // After an error, the next read fails too or finds the end.
                let _ = self.read(cx, buf);
                Poll::Ready(Ok(()))
            }
            None => self.read(cx, buf),
        }
    }
}

impl<IO: Io> AsyncWrite for HalfClosable<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.skip(buf.len()) {
            0 => Pin::new(&mut self.io).poll_write(cx, buf),
            skipped => Poll::Ready(Ok(skipped)),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.skip(bufs.iter().map(|buf| buf.len()).sum()) {
            0 => Pin::new(&mut self.io).poll_write_vectored(cx, bufs),
            skipped => Poll::Ready(Ok(skipped)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// hyper has written all that it holds, so a probe lands before a head or a chunk.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(serving) = self.activity.serving() {
            self.watch(serving, cx)?;
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, join, sink};

    use super::*;

    #[tokio::test]
    async fn looking_for_the_end_of_the_input_does_not_shorten_the_next_read() {
        for serving in [Serving::Take, Serving::Read, Serving::Chunks] {
            let activity = Arc::new(Activity::default());
            let answering = activity.begin();
            answering.serves(Some(serving));
            let mut io = HalfClosable::new(join(&b"a whole body"[..], sink()), activity);
            io.flush().await.unwrap();
            let mut buffer = [0; 64];
            let read = AsyncReadExt::read(&mut io, &mut buffer).await.unwrap();
            assert_eq!(&buffer[..read], b"a whole body");
        }
    }
}
