//! Reads and writes the frames of one connection, within time limits.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadHalf,
    WriteHalf,
};
use tokio::time::timeout;

use crate::limits::{FRAME_TIMEOUT, IDLE_TIMEOUT, SHORTAGE_TIMEOUT};
use crate::oversized::without_large_batches;
use crate::server::Shared;
use pilgrimage_kafka_wire::{ApiKey, frame_len};

/// The size of a connection's buffers, through which small frames share system calls.
pub(crate) const BUFFER_BYTES: usize = 16 * 1024;
/// How long a closed connection waits for the client to close its side.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
const PREFIX_BYTES: usize = 4;

/// A connection, with or without TLS.
pub(crate) type Stream = Box<dyn Duplex>;

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Why a connection ends.
#[derive(Debug)]
pub(crate) enum Closed {
    /// The client has left or is idle, or the node shuts down.
    Quietly,
    Io(io::Error),
    /// For a reason that the operator should know.
    Refused(String),
}

impl Closed {
    pub(crate) fn refused(why: impl ToString) -> Self {
        Self::Refused(why.to_string())
    }
}

impl From<io::Error> for Closed {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Quietly,
            _ => Self::Io(error),
        }
    }
}

pub(crate) fn split(shared: &Shared, stream: Stream) -> (Input<'_>, Output<'_>) {
    let (read, write) = tokio::io::split(stream);
    let input = Input {
        shared,
        io: BufReader::with_capacity(BUFFER_BYTES, read),
    };
    let output = Output {
        shared,
        io: write,
        unsent: Vec::new(),
    };
    (input, output)
}

/// Closes the connection. Closing with unread input would reset it, and the last responses might be lost.
pub(crate) async fn close(mut input: Input<'_>, mut output: Output<'_>) {
    let lingered = async {
        output.io.shutdown().await?;
        tokio::io::copy_buf(&mut input.io, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER_TIMEOUT, lingered).await;
}

/// Gives the transfer of a frame its time, or much less while `is_short` says that others need its memory.
async fn paced(
    transfer: impl Future<Output = io::Result<()>>,
    is_short: impl Fn() -> bool,
    what: &str,
) -> Result<(), Closed> {
    let mut transfer = pin!(transfer);
    for _ in 0..FRAME_TIMEOUT.as_secs() / SHORTAGE_TIMEOUT.as_secs() {
        match timeout(SHORTAGE_TIMEOUT, &mut transfer).await {
            Ok(done) => return Ok(done?),
            Err(_) if is_short() => break,
            Err(_) => {}
        }
    }
    Err(Closed::refused(format!("the client is too slow to {what}")))
}

/// A frame of which only the first bytes have been read.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) len: usize,
    key: [u8; 2],
}

impl Start {
    pub(crate) fn api(&self) -> Option<ApiKey> {
        ApiKey::from_key(i16::from_be_bytes(self.key))
    }
}

pub(crate) struct Input<'a> {
    shared: &'a Shared,
    io: BufReader<ReadHalf<Stream>>,
}

impl Input<'_> {
    /// Waits for the next frame, which may have `limit` bytes.
    pub(crate) async fn start(&mut self, limit: usize) -> Result<Start, Closed> {
        let read = async {
            let (mut prefix, mut key) = ([0; PREFIX_BYTES], [0; 2]);
            self.io.read_exact(&mut prefix).await?;
            let len = frame_len(prefix, limit).map_err(Closed::refused)?;
            self.io.read_exact(&mut key[..len.min(2)]).await?;
            Ok(Start { len, key })
        };
        let read = timeout(IDLE_TIMEOUT, read).await;
        read.unwrap_or(Err(Closed::Quietly))
    }

    /// Reads the rest of a frame, and returns it without its length.
    pub(crate) async fn finish(&mut self, start: Start, has_share: bool) -> Result<Bytes, Closed> {
        let Start { len, key } = start;
        let mut frame = Vec::with_capacity(len);
        frame.extend_from_slice(&key[..len.min(2)]);
        let read = async {
            while frame.len() < len {
                let missing = len - frame.len();
                if self.io.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            Ok(())
        };
        let shared = self.shared;
        let is_short = || has_share && shared.admission.budgets().requests.is_short();
        paced(read, is_short, "send its request").await?;
        let received = &shared.telemetry.received_bytes;
        received.increment((PREFIX_BYTES + len) as u64);
        Ok(frame.into())
    }

    /// As [`finish`](Self::finish), for a produce request beyond the limit of frames. Its large batches become null.
    pub(crate) async fn finish_oversized(&mut self, start: Start) -> Result<Bytes, Closed> {
        let (shared, mut frame) = (self.shared, Vec::new());
        let rest = (&mut self.io).take((start.len - start.key.len()) as u64);
        let read = async {
            frame = without_large_batches(rest).await?;
            Ok(())
        };
        let is_short = || shared.admission.budgets().requests.is_short();
        paced(read, is_short, "send its request").await?;
        let received = &shared.telemetry.received_bytes;
        received.increment((PREFIX_BYTES + start.len) as u64);
        Ok(frame.into())
    }

    /// Returns if the client leaves without sending anything more. Cancel-safe.
    pub(crate) async fn ended(&mut self) {
        if self.io.fill_buf().await.is_ok_and(|next| !next.is_empty()) {
            std::future::pending().await
        }
    }
}

pub(crate) struct Output<'a> {
    shared: &'a Shared,
    io: WriteHalf<Stream>,
    unsent: Vec<u8>,
}

impl Output<'_> {
    /// Sends a frame; a small one perhaps only with the next [`flush`](Self::flush).
    pub(crate) async fn send(&mut self, frame: impl Buf) -> Result<(), Closed> {
        let len = frame.remaining();
        self.shared.telemetry.sent_bytes.increment(len as u64);
        if BUFFER_BYTES < self.unsent.len() + len {
            return self.write(frame).await;
        }
        self.unsent.put(frame);
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<(), Closed> {
        match self.unsent.is_empty() {
            true => Ok(()),
            false => self.write(Bytes::new()).await,
        }
    }

    async fn write(&mut self, last: impl Buf) -> Result<(), Closed> {
        // Taken, so that an idle connection has no buffer.
        let unsent = std::mem::take(&mut self.unsent);
        let mut bytes = Buf::chain(unsent.as_slice(), last);
        let write = async {
            self.io.write_all_buf(&mut bytes).await?;
            self.io.flush().await
        };
        // The produce requests behind this response still have their shares.
        let budgets = self.shared.admission.budgets();
        let is_short = || {
            budgets.responses.is_short()
                || budgets.requests.is_short()
                || budgets.decoded.is_short()
        };
        paced(write, is_short, "read its responses").await
    }
}
