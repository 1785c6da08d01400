//! One connection: its requests take effect in order, and are answered in order.
//!
//! A produce request is enqueued at its partitions before the next request is read, and its acknowledgement is awaited
//! by the half that writes. Any other request runs alone, after all earlier ones have been answered.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, FutureExt, poll_immediate};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::frames::{self, Closed, Input, Output, Stream};
use crate::handlers::{self, Call, Reply, Session};
use crate::limits::{
    FRAME_BYTES, LOGIN_TIMEOUT, PIPELINED_REQUESTS, SHORTAGE_TIMEOUT, SMALL_FRAME_BYTES,
};
use crate::response::{Decoded, decode};
use crate::sasl::Login;
use crate::server::Shared;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::gate::{Gate, Need};
use pilgrimage_broker::{AuthError, UserBroker};
use pilgrimage_core::auth::Operation;
use pilgrimage_kafka_wire::{ApiKey, Request};

/// A response that is due, and its permit, which bounds their number.
type Due<'a> = (BoxFuture<'a, Result<Reply, Closed>>, SemaphorePermit<'a>);

/// Serves a connection until the client leaves or `closing` is cancelled.
pub(crate) async fn serve(
    shared: &Shared,
    stream: Stream,
    peer: SocketAddr,
    closing: CancellationToken,
) {
    let (mut input, mut output) = frames::split(shared, stream);
    let mut session = Session {
        shared,
        peer,
        user: None,
        closing,
    };
    let served = async {
        if shared.broker.requires_auth() {
            let login = Login {
                shared,
                peer,
                input: &mut input,
                output: &mut output,
            };
            let login = timeout(LOGIN_TIMEOUT, Box::pin(login.run()));
            let user = session.closing.run_until_cancelled(login).await;
            let late = |_| Closed::refused("the client did not authenticate in time");
            session.user = Some(user.ok_or(Closed::Quietly)?.map_err(late)??);
        }
        exchange(&session, &mut input, &mut output).await
    };
    let closed = served.await.err().unwrap_or(Closed::Quietly);
    shared.telemetry.closed(peer, &closed);
    frames::close(input, output).await;
}

async fn exchange(
    session: &Session<'_>,
    input: &mut Input<'_>,
    output: &mut Output<'_>,
) -> Result<(), Closed> {
    let permits = Semaphore::new(PIPELINED_REQUESTS as usize);
    let (due, responses) = mpsc::unbounded_channel();
    let write = async {
        let written = write_responses(responses, output).await;
        session.closing.cancel();
        written
    };
    let (written, read) = tokio::join!(write, read_requests(session, input, &permits, due));
    written.and(read)
}

async fn write_responses(
    mut responses: mpsc::UnboundedReceiver<Due<'_>>,
    output: &mut Output<'_>,
) -> Result<(), Closed> {
    while let Some((reply, _permit)) = flush_before_waiting(output, responses.recv()).await? {
        let Reply { frame, share } = flush_before_waiting(output, reply).await??;
        output.send(frame).await?;
        drop(share);
    }
    output.flush().await
}

/// Responses that are ready together leave together.
async fn flush_before_waiting<T>(
    output: &mut Output<'_>,
    next: impl Future<Output = T>,
) -> Result<T, Closed> {
    let mut next = std::pin::pin!(next);
    if let Some(ready) = poll_immediate(&mut next).await {
        return Ok(ready);
    }
    output.flush().await?;
    Ok(next.await)
}

async fn read_requests<'a>(
    session: &'a Session<'a>,
    input: &mut Input<'_>,
    permits: &'a Semaphore,
    due: mpsc::UnboundedSender<Due<'a>>,
) -> Result<(), Closed> {
    let closing = &session.closing;
    loop {
        let permit = permits.acquire().await.map_err(Closed::refused)?;
        let received = closing.run_until_cancelled(receive(session, input)).await;
        let (frame, share, throttle) = received.ok_or(Closed::Quietly)??;
        let reply = match decode(session.shared, frame)? {
            Decoded::Negotiation(frame) => std::future::ready(Ok(frame.into())).boxed(),
            Decoded::Request(header, Request::Produce(request)) => {
                let call = Call::new(session, header, throttle)?;
                match handlers::produce(call, request, share).boxed().await? {
                    Some(reply) => reply,
                    None => continue,
                }
            }
            Decoded::Request(header, request) => {
                drop(permits.acquire_many(PIPELINED_REQUESTS - 1).await);
                let call = Call::new(session, header, throttle)?;
                let handled = handlers::handle(call, request).boxed();
                let reply = attend(session, input, handled, share).await?;
                std::future::ready(Ok(budgeted(session.shared, reply).await?)).boxed()
            }
        };
        due.send((reply, permit)).map_err(|_| Closed::Quietly)?;
    }
}

/// The next frame, its share of the request budget, and the time for which the user's quota pauses the client. Waiting
/// for either leaves the frame in the socket, which slows the client down.
async fn receive(
    session: &Session<'_>,
    input: &mut Input<'_>,
) -> Result<(Bytes, Share, Duration), Closed> {
    let start = input.start(FRAME_BYTES).await?;
    let mut throttle = Duration::ZERO;
    if let Some(user) = session.user.as_ref().filter(|_| has_quota(start.api())) {
        throttle = admit(user).await;
        throttle = throttle.max(user.count_bytes(start.len as u64).unwrap_or_default());
    }
    let has_share = start.api() == Some(ApiKey::Produce) || SMALL_FRAME_BYTES < start.len;
    let share = match has_share {
        true => {
            session
                .shared
                .options
                .budgets
                .requests
                .take(start.len)
                .await
        }
        false => Share::default(),
    };
    Ok((input.finish(start, has_share).await?, share, throttle))
}

/// A throttled member must not drop out of its group, or hold up a rebalance.
fn has_quota(api: Option<ApiKey>) -> bool {
    use ApiKey::{
        ApiVersions, ConsumerGroupHeartbeat, Heartbeat, JoinGroup, LeaveGroup, SyncGroup,
    };
    !matches!(
        api,
        Some(ApiVersions | ConsumerGroupHeartbeat | Heartbeat | JoinGroup | LeaveGroup | SyncGroup)
    )
}

/// Waits until the user's quota admits a request, and returns how long that took.
async fn admit(user: &UserBroker) -> Duration {
    let need = Need {
        operation: Operation::Describe,
        resource: None,
        is_read_only: true,
        skips_quota: false,
    };
    let mut throttled_since = None;
    while let Err(AuthError::Throttled(_, wait)) = Gate::new(user, String::new).admit(need).await {
        throttled_since.get_or_insert_with(Instant::now);
        sleep(wait).await;
    }
    throttled_since.map_or(Duration::ZERO, |since| since.elapsed())
}

/// Runs a handler, and ends its waits and the connection if the client leaves or others need the request's memory.
async fn attend(
    session: &Session<'_>,
    input: &mut Input<'_>,
    mut handled: BoxFuture<'_, Result<Reply, Closed>>,
    share: Share,
) -> Result<Reply, Closed> {
    let shortage = async {
        sleep(SHORTAGE_TIMEOUT).await;
        while !session.shared.options.budgets.requests.is_short() {
            sleep(SHORTAGE_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        reply = &mut handled => return reply,
        () = input.ended() => {}
        () = shortage, if share.bytes() != 0 => {}
    }
    session.closing.cancel();
    handled.await
}

/// Takes a share of the response budget for a large response that has none.
async fn budgeted(shared: &Shared, mut reply: Reply) -> Result<Reply, Closed> {
    let len = reply.frame.remaining();
    if SMALL_FRAME_BYTES < len && reply.share.bytes() == 0 {
        let share = shared.options.budgets.responses.take(len.min(FRAME_BYTES));
        reply.share = share.await.map_err(Closed::refused)?;
    }
    Ok(reply)
}
