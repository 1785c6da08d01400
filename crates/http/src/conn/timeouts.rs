//! Socket timeouts that HTTP itself lacks.
//!
//! hyper cannot tell an idle client from one that sends its request head byte by byte, and does not bound how long
//! a response may stay unread. All three are bounded here, at the socket, for every kind of response. hyper's bare responses to unreadable request heads
//! are also turned into problem documents here.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::half_close::Serving;
use crate::error::ApiError;
use pilgrimage_core::types::Code;

/// How long a connection may take over each thing that it does.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    /// From the first byte of a request head to its last.
    pub(crate) head: Duration,
    /// Without a request, from the last answer on; and before the first byte of all.
    pub(crate) idle: Duration,
    /// Without taking a byte of an answer that waits to be sent.
    pub(crate) unread: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(10),
            idle: Duration::from_secs(75),
            unread: Duration::from_secs(30),
        }
    }
}

/// Which requests of a connection have begun and which have been answered in full.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    begun: AtomicU32,
    answered: AtomicU32,
    /// The client may still be sending the body of a refused request, which is the connection's last.
    is_uploading: AtomicBool,
    serving: Mutex<Option<Serving>>,
}

impl Activity {
    /// A request head is complete. The answer is complete when the returned mark is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> Answering {
        self.begun.fetch_add(1, Ordering::Relaxed);
        Answering(self.clone())
    }

    /// What the request in progress does, if that depends on its client being there.
    pub(super) fn serving(&self) -> Option<Serving> {
        let serving = self.serving.lock().unwrap_or_else(PoisonError::into_inner);
        serving.filter(|_| self.is_busy())
    }

    pub(super) fn begun(&self) -> u32 {
        self.begun.load(Ordering::Relaxed)
    }

    fn is_busy(&self) -> bool {
        self.begun() != self.answered.load(Ordering::Relaxed)
    }
}

/// Lives as long as the answer to one request.
#[derive(Debug)]
pub(crate) struct Answering(Arc<Activity>);

impl Answering {
    pub(crate) fn serves(&self, serving: Option<Serving>) {
        *self
            .0
            .serving
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = serving;
    }

    /// The response may be sent before the request's body has arrived.
    pub(crate) fn precedes_body(&self) {
        self.0.is_uploading.store(true, Ordering::Relaxed);
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.answered.fetch_add(1, Ordering::Relaxed);
    }
}

const SMALL_RESPONSE_BYTES: usize = 1024;

/// How long a closing connection discards the rest of a refused upload, in all and after its last byte.
const LINGER: Duration = Duration::from_secs(5);
const LINGER_IDLE: Duration = Duration::from_secs(1);

const H2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    /// So many bytes of the HTTP/2 preface have come, and nothing else.
    Unknown(usize),
    Http1,
    /// HTTP/2 has keep-alive pings for silent peers, and requests that overlap.
    Http2,
}

/// A socket that gives up on peers that make no progress.
#[derive(Debug)]
pub(crate) struct PatientIo<IO> {
    io: IO,
    patience: Patience,
    activity: Arc<Activity>,
    protocol: Protocol,
    /// When it was opened, or its last response was sent in full.
    idle_since: Instant,
    /// When the first byte of a request head came, and how many requests had begun before it.
    head: Option<(Instant, u32)>,
    read_timer: Timer,
    write_timer: Timer,
    idle_timer: Timer,
    /// Requests that had begun when the last answer was sent in full. What is written before
    /// another one begins answers no request.
    at_rest: Option<u32>,
    /// The problem document that takes the place of such an answer, as far as it is not sent.
    refusal: Vec<u8>,
    linger_until: Option<Instant>,
}

/// A sleep that is allocated when first needed and then used again.
#[derive(Debug, Default)]
struct Timer {
    sleep: Option<Pin<Box<Sleep>>>,
    armed: bool,
}

impl Timer {
    fn disarm(&mut self) {
        self.armed = false;
    }

    /// Whether `deadline` has passed; if not, the task is woken when it has. While the timer stays
    /// armed the first deadline counts.
    fn has_passed(&mut self, deadline: impl FnOnce() -> Instant, cx: &mut Context<'_>) -> bool {
        let sleep = match &mut self.sleep {
            Some(sleep) => {
                if !self.armed {
                    sleep.as_mut().reset(deadline());
                }
                sleep
            }
            none => none.insert(Box::pin(tokio::time::sleep_until(deadline()))),
        };
        self.armed = true;
        sleep.as_mut().poll(cx).is_ready()
    }
}

impl<IO> PatientIo<IO> {
    pub(crate) fn new(io: IO, patience: Patience, activity: Arc<Activity>) -> Self {
        Self {
            io,
            patience,
            activity,
            protocol: Protocol::Unknown(0),
            idle_since: Instant::now(),
            head: None,
            read_timer: Timer::default(),
            write_timer: Timer::default(),
            idle_timer: Timer::default(),
            at_rest: Some(0),
            refusal: Vec::new(),
            linger_until: None,
        }
    }

    fn on_bytes(&mut self, bytes: &[u8]) {
        self.read_timer.disarm();
        if let Protocol::Unknown(seen) = self.protocol {
            let rest = &H2_PREFACE[seen..];
            let common = rest.len().min(bytes.len());
            self.protocol = if rest[..common] != bytes[..common] {
                Protocol::Http1
            } else if common == rest.len() {
                Protocol::Http2
            } else {
                Protocol::Unknown(seen + common)
            };
        }
        self.forget_complete_head();
        if self.protocol == Protocol::Http2 {
            self.head = None;
        } else if self.head.is_none() && !self.activity.is_busy() {
            self.head = Some((Instant::now(), self.activity.begun()));
        }
    }

    fn forget_complete_head(&mut self) {
        if let Some((_, begun)) = self.head
            && (self.activity.is_busy() || self.activity.begun() != begun)
        {
            self.head = None;
        }
    }

    /// Whether a peer that sends nothing now has been silent for too long. If not, the task is woken when it has.
    fn is_overdue(&mut self, cx: &mut Context<'_>) -> bool {
        self.forget_complete_head();
        if let Some((since, _)) = self.head {
            let deadline = since + self.patience.head;
            return self.read_timer.has_passed(|| deadline, cx);
        }
        self.read_timer.disarm();
        // During a request the body's pace is watched.
        if self.protocol == Protocol::Http2 || self.at_rest != Some(self.activity.begun()) {
            return false;
        }
        let deadline = self.idle_since + self.patience.idle;
        // The timer is set again only when it has fired too early.
        while self.idle_timer.has_passed(|| deadline, cx) {
            if deadline <= Instant::now() {
                return true;
            }
            self.idle_timer.disarm();
        }
        false
    }

    fn after_write<T>(
        &mut self,
        result: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.write_timer.disarm();
            return result;
        }
        let unread = self.patience.unread;
        if self.write_timer.has_passed(|| Instant::now() + unread, cx) {
            return Poll::Ready(Err(timed_out("the client is not reading its response")));
        }
        Poll::Pending
    }
}

impl<IO: AsyncWrite + Unpin> PatientIo<IO> {
    /// Whether `buf` is hyper's refusal of a request head, of which no route has heard.
    fn is_refusal(&self) -> bool {
        self.protocol == Protocol::Http1 && self.at_rest == Some(self.activity.begun())
    }

    /// Sends a problem document instead of `said`.
    fn poll_refuse(&mut self, said: &[u8], cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.refusal.is_empty() {
            let refused = if said.starts_with(b"HTTP/1.1 400") {
                ApiError::invalid(
                    "the request head is malformed; in a URL, encode characters such as quotes and spaces as %22 and %20",
                )
            } else {
                ApiError::new(Code::HeadersTooLarge, "the request head is too large")
            };
            self.refusal = refused.last_words();
        }
        while !self.refusal.is_empty() {
            let sent = ready!(Pin::new(&mut self.io).poll_write(cx, &self.refusal))?;
            self.refusal.drain(..sent);
        }
        self.at_rest = None;
        Poll::Ready(Ok(()))
    }
}

fn timed_out(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}

impl<IO: AsyncRead + Unpin> PatientIo<IO> {
    /// Discards input. Closing with unread input resets the connection, and a client that sends its whole body
    /// before it reads would see that instead of the response.
    fn poll_linger(&mut self, until: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let mut discarded = [0; 16 * 1024];
        while Instant::now() < until {
            let mut buf = ReadBuf::new(&mut discarded);
            let idle_at = || until.min(Instant::now() + LINGER_IDLE);
            match Pin::new(&mut self.io).poll_read(cx, &mut buf) {
                Poll::Ready(Ok(())) if !buf.filled().is_empty() => self.read_timer.disarm(),
                Poll::Pending if !self.read_timer.has_passed(idle_at, cx) => return Poll::Pending,
                _ => break,
            }
        }
        Poll::Ready(())
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for PatientIo<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buf.filled().len();
        if let Poll::Ready(result) = Pin::new(&mut this.io).poll_read(cx, buf) {
            if before < buf.filled().len() {
                this.on_bytes(&buf.filled()[before..]);
            }
            return Poll::Ready(result);
        }
        if this.is_overdue(cx) {
            return Poll::Ready(Err(timed_out("the request head did not arrive in time")));
        }
        Poll::Pending
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PatientIo<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_refusal() {
            let refused = self.poll_refuse(buf, cx).map_ok(|()| buf.len());
            return self.after_write(refused, cx);
        }
        let result = Pin::new(&mut self.io).poll_write(cx, buf);
        self.after_write(result, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_refusal() {
            let said = bufs.first().map_or(&[][..], |first| first);
            let all = bufs.iter().map(|buf| buf.len()).sum();
            let refused = self.poll_refuse(said, cx).map_ok(|()| all);
            return self.after_write(refused, cx);
        }
        // `send` skips the file system layer of `writev`, which costs more than copying a small response.
        if let [head, body] = bufs
            && head.len() + body.len() <= SMALL_RESPONSE_BYTES
        {
            return self.poll_write(cx, &[&head[..], &body[..]].concat());
        }
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.after_write(result, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS holds back the end of a response that the peer does not read, and waits here.
        let Poll::Ready(flushed) = Pin::new(&mut self.io).poll_flush(cx) else {
            return self.after_write(Poll::Pending, cx);
        };
        // hyper flushes once all that it has to say is written.
        let begun = Some(self.activity.begun());
        if !self.activity.is_busy() && self.at_rest != begun {
            (self.at_rest, self.idle_since) = (begun, Instant::now());
            // hyper reads again only when it is woken, so the timer must run from now on.
            self.is_overdue(cx);
        }
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger_until.is_none() {
            let result = Pin::new(&mut self.io).poll_shutdown(cx);
            ready!(self.after_write(result, cx))?;
            if !self.activity.is_uploading.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
            self.read_timer.disarm();
        }
        let until = *self.linger_until.get_or_insert(Instant::now() + LINGER);
        self.poll_linger(until, cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const SHORT: Duration = Duration::from_millis(30);
    const LONG: Duration = Duration::from_secs(60);

    async fn read_to_end(patience: Patience, sent: &[u8], begun: bool) -> io::Result<usize> {
        let (mut peer, io) = duplex(1024);
        let activity = Arc::new(Activity::default());
        let mut io = PatientIo::new(io, patience, activity.clone());
        peer.write_all(sent).await.unwrap();
        let mut buf = [0; 1024];
        let mut total = 0;
        while total < sent.len() {
            total += io.read(&mut buf).await?;
        }
        let _answering = begun.then(|| activity.begin());
        tokio::time::timeout(10 * SHORT, io.read(&mut buf))
            .await
            .unwrap_or(Ok(total))
    }

    #[tokio::test]
    async fn half_a_request_head_is_cut_off_and_half_a_preface_too() {
        let patience = Patience {
            head: SHORT,
            idle: LONG,
            unread: LONG,
        };
        for sent in [&b"GET / HTTP/1.1\r\nHost: x"[..], b"P", &H2_PREFACE[..20]] {
            let error = read_to_end(patience, sent, false).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_that_never_speaks_is_cut_off_after_the_idle_time() {
        let patience = Patience {
            head: LONG,
            idle: SHORT,
            unread: LONG,
        };
        let error = read_to_end(patience, b"", false).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_connection_is_cut_off_once_it_is_idle_after_a_response_that_outlasted_the_idle_time()
    {
        let (_peer, io) = duplex(16);
        let (activity, patience) = (Arc::<Activity>::default(), Patience::default());
        let patience = Patience {
            idle: SHORT,
            ..patience
        };
        let mut io = PatientIo::new(io, patience, activity.clone());
        assert!(io.read_u8().now_or_never().is_none());
        let answering = activity.begin();
        assert!(tokio::time::timeout(2 * SHORT, io.read_u8()).await.is_err());
        drop(answering);
        let responded = Instant::now();
        io.flush().await.unwrap();
        let error = io.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(SHORT <= responded.elapsed());
    }

    #[tokio::test]
    async fn a_request_that_is_being_answered_and_http2_are_left_alone() {
        let patience = Patience {
            head: SHORT,
            idle: SHORT,
            unread: SHORT,
        };
        let request = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
        assert_eq!(
            read_to_end(patience, request, true).await.unwrap(),
            request.len()
        );
        assert_eq!(
            read_to_end(patience, H2_PREFACE, false).await.unwrap(),
            H2_PREFACE.len()
        );
    }

    #[tokio::test]
    async fn an_answer_that_nobody_reads_ends_in_an_error() {
        let (_peer, io) = duplex(16);
        let patience = Patience {
            head: LONG,
            idle: LONG,
            unread: SHORT,
        };
        let mut io = PatientIo::new(io, patience, Arc::default());
        let error = io.write_all(&[0; 1024]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_unread_response_times_out_behind_a_buffer_such_as_that_of_tls() {
        let (_peer, io) = duplex(16);
        let patience = Patience {
            unread: SHORT,
            ..Patience::default()
        };
        let mut io = PatientIo::new(tokio::io::BufWriter::new(io), patience, Arc::default());
        io.write_all(&[0; 1024]).await.unwrap();
        let error = io.flush().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
