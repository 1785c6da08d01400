//! Runs hyper's HTTP/1.1 client on a borrowed connection, so that its buffers last for one request only.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf, Take};
use tokio::sync::mpsc::UnboundedReceiver;

use super::connector::Stream;
use pilgrimage_messaging::budget::{Budget, Share};

/// The size of hyper's first buffer for a response, which a request's share covers.
const SHORT_RESPONSE_BYTES: u64 = 8 * 1024;

/// The body of a request.
pub(super) struct Pieces(pub(super) UnboundedReceiver<Bytes>);

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let piece = ready!(self.0.poll_recv(context));
        Poll::Ready(piece.map(|it| Ok(Frame::data(it))))
    }
}

/// Reads past the limit of `reader` only once it has the share.
struct Charged<R> {
    reader: Take<R>,
    share: MaybeDone<BoxFuture<'static, Share>>,
}

impl<R: AsyncRead + Unpin> AsyncRead for Charged<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.reader.limit() == 0 {
            ready!(Pin::new(&mut self.share).poll(context));
            self.reader.set_limit(u64::MAX);
        }
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

/// A client, and the future that must be polled beside it. A long response is charged to `budget`, and its status line
/// and headers may have up to `head_bytes`.
pub(super) async fn start(
    stream: &mut Stream,
    budget: Budget,
    head_bytes: usize,
) -> hyper::Result<(SendRequest<Pieces>, impl Future<Output = Infallible> + Send)> {
    let (reader, writer) = tokio::io::split(stream);
    // The buffer grows by doubling.
    let share: BoxFuture<'static, _> = Box::pin(async move { budget.take(2 * head_bytes).await });
    let reader = Charged {
        reader: reader.take(SHORT_RESPONSE_BYTES),
        share: maybe_done(share),
    };
    let io = TokioIo::new(tokio::io::join(reader, writer));
    let mut builder = Builder::new();
    // With vectored writes, hyper keeps each piece until it is written, and copies none.
    builder.writev(true).max_buf_size(head_bytes);
    let (sender, connection) = builder.handshake(io).await?;
    Ok((sender, async move {
        // The response reports an error too.
        let _ = connection.await;
        pending().await
    }))
}

/// Reads up to about `bytes` of a body, and returns whether it has ended.
pub(super) async fn discard(body: &mut Incoming, mut bytes: usize) -> bool {
    while let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
        match frame.map(|it| it.data_ref().map_or(0, Bytes::len)) {
            Ok(length) if length <= bytes => bytes -= length,
            _ => return false,
        }
    }
    true
}
