//! One connection: its requests take effect in order, and are answered in order.
//!
//! A produce request is enqueued at its partitions before the next request is read, and its acknowledgement is awaited
//! by the half that writes. Any other request runs alone, after all earlier ones have been answered.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, FutureExt, poll_immediate};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::admit::{Entry, admit, admit_unacknowledged};
use crate::frames::{self, Closed, Input, Output, Stream};
use crate::handlers::{self, Call, Fetches, Reply, Session};
use crate::limits::{
    FRAME_BYTES, LOGIN_TIMEOUT, OVERSIZED_FRAME_BYTES, PIPELINED_REQUESTS, SHORTAGE_TIMEOUT,
    SMALL_FRAME_BYTES,
};
use crate::response::{Decoded, decode};
use crate::sasl::Login;
use crate::server::Shared;
use pilgrimage_broker::budget::{RESPONSE_TIMEOUT, Share, Slot};
use pilgrimage_broker::{AuthError, Authenticated};
use pilgrimage_kafka_wire::{ApiKey, Request, RequestHeader};

/// A response that is due, and its permit, which bounds their number.
type Due<'a> = (BoxFuture<'a, Result<Reply, Closed>>, SemaphorePermit<'a>);

/// Serves a connection until the client leaves or `closing` is cancelled. `certificate` is the common name of the
/// client's.
pub(crate) async fn serve(
    shared: &Shared,
    stream: Stream,
    (peer, slot): (SocketAddr, &Slot),
    certificate: Option<String>,
    closing: CancellationToken,
) {
    let (mut input, mut output) = frames::split(shared, stream);
    let served = async {
        let mut login = Login::new(shared, peer);
        let mut user = None;
        let mut fetches = Fetches::default();
        if shared.admission.requires_auth() {
            let first = login.first(
                certificate.as_deref(),
                &mut fetches.client,
                (&mut input, &mut output),
            );
            user = Some(in_time(&closing, first.boxed()).await?);
        }
        loop {
            let claimed = slot
                .connection()
                .claim(user.as_ref().map(Authenticated::name));
            let holder = claimed.map_err(Closed::refused)?;
            let session = Session {
                shared,
                peer,
                user,
                closing: closing.child_token(),
            };
            let (header, request) = holder
                .scope(exchange(
                    &session,
                    &login,
                    &mut input,
                    &mut output,
                    &mut fetches,
                ))
                .await?;
            let handled = login.handle(&header, request, (&mut input, &mut output));
            user = in_time(&closing, handled.boxed()).await?.or(session.user);
        }
    };
    let Err(closed): Result<Infallible, _> = served.await;
    shared.telemetry.closed(peer, &closed);
    frames::close(input, output).await;
}

async fn in_time<T>(
    closing: &CancellationToken,
    login: BoxFuture<'_, Result<T, Closed>>,
) -> Result<T, Closed> {
    let timed = closing.run_until_cancelled(timeout(LOGIN_TIMEOUT, login));
    let late = |_| Closed::refused("the client did not authenticate in time");
    timed.await.ok_or(Closed::Quietly)?.map_err(late)?
}

/// Serves requests until one is for `login`, and returns it once all earlier ones have been answered.
async fn exchange(
    session: &Session<'_>,
    login: &Login<'_>,
    input: &mut Input<'_>,
    output: &mut Output<'_>,
    fetches: &mut Fetches,
) -> Result<(RequestHeader, Request), Closed> {
    let permits = Semaphore::new(PIPELINED_REQUESTS as usize);
    let (due, responses) = mpsc::unbounded_channel();
    let write = async {
        let written = write_responses(responses, output).await;
        session.closing.cancel();
        written
    };
    let read = read_requests(session, login, input, &permits, due, fetches);
    let (written, read) = tokio::join!(write, read);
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
    login: &Login<'_>,
    input: &mut Input<'_>,
    permits: &'a Semaphore,
    due: mpsc::UnboundedSender<Due<'a>>,
    fetches: &mut Fetches,
) -> Result<(RequestHeader, Request), Closed> {
    let closing = &session.closing;
    loop {
        let permit = permits.acquire().await.map_err(Closed::refused)?;
        if fetches.ahead.is_planned() {
            // Sending the response comes first.
            drop(permits.acquire_many(PIPELINED_REQUESTS - 1).await);
            let read = fetches
                .ahead
                .read(session.shared.admission.budgets())
                .boxed();
            closing.run_until_cancelled(read).await;
        }
        let received = {
            let next = std::pin::pin!(closing.run_until_cancelled(receive(session, input)));
            fetches.ahead.expire_during(next).await
        };
        let (entry, frame, len, share) = received.ok_or(Closed::Quietly)??;
        let (decoded, decoded_share) = decode(session.shared, frame).await?;
        if !matches!(decoded, Decoded::Request(_, Request::Fetch(_))) {
            fetches.ahead.discard();
        }
        let reply = match decoded {
            Decoded::Negotiation(frame) | Decoded::Declined(frame) => {
                std::future::ready(Ok(budgeted(session.shared, frame.into()).await?)).boxed()
            }
            // Also with expired credentials: an idle client renews them only when it has something to send.
            Decoded::Request(header, request) if login.takes(&request) => {
                return Ok((header, request));
            }
            Decoded::Request(header, Request::Produce(request)) => {
                let entry = match entry {
                    Err(AuthError::Throttled(..)) if request.acks == 0 => {
                        admit_unacknowledged(session, len).await
                    }
                    entry => entry,
                };
                let call = Call::new(session, header, entry)?;
                match handlers::produce(call, request, FRAME_BYTES < len, share, decoded_share)
                    .boxed()
                    .await?
                {
                    Some(reply) => reply,
                    None => continue,
                }
            }
            Decoded::Request(header, request) => {
                drop(permits.acquire_many(PIPELINED_REQUESTS - 1).await);
                let call = Call::new(session, header, entry)?;
                let handled = handlers::handle(call, request, fetches).boxed();
                let reply = attend(session, input, handled, [&share, &decoded_share]).await?;
                std::future::ready(Ok(budgeted(session.shared, reply).await?)).boxed()
            }
        };
        // Credentials that ended meanwhile read as a missing right, on which clients give up. They do reconnect.
        if let Some(Err(error @ AuthError::Unauthenticated(_))) =
            session.user.as_ref().map(Authenticated::recheck)
        {
            return Err(Closed::refused(error));
        }
        due.send((reply, permit)).map_err(|_| Closed::Quietly)?;
    }
}

/// The next frame with its admission, its length as it was sent, and its share of the request budget. Waiting for the budget or the quota leaves a
/// large frame in the socket, which slows the client down.
async fn receive(
    session: &Session<'_>,
    input: &mut Input<'_>,
) -> Result<(Result<Entry, AuthError>, Bytes, usize, Share), Closed> {
    let start = input.start(OVERSIZED_FRAME_BYTES).await?;
    // Clients would keep asking this node for leaders, which it can no longer learn.
    if session.shared.admission.is_abandoned() {
        return Err(Closed::Quietly);
    }
    let (api, len) = (start.api(), start.len);
    if FRAME_BYTES < len && api != Some(ApiKey::Produce) {
        let why = format!("a request of {len} bytes exceeds the limit of {FRAME_BYTES}");
        return Err(Closed::refused(why));
    }
    let requests = || session.shared.admission.budgets().requests.of_caller();
    if SMALL_FRAME_BYTES < len {
        let entry = admit(session, api, len).await;
        if let Err(error @ AuthError::Unauthenticated(_)) = &entry {
            return Err(session.refuse(api, error));
        }
        let share = requests().take(len.min(FRAME_BYTES)).await;
        let frame = match FRAME_BYTES < len {
            true => input.finish_oversized(start).boxed().await?,
            false => input.finish(start, true).await?,
        };
        return Ok((entry, frame, len, share));
    }
    let frame = input.finish(start, false).await?;
    // Not at once, or leaving would be a way around the quota for acks=0.
    let left = async {
        sleep(SHORTAGE_TIMEOUT).await;
        input.ended().await;
    };
    let entry = tokio::select! {
        biased;
        entry = admit(session, api, len) => entry,
        () = left => Err(AuthError::Throttled("the client left while it was throttled".into(), Duration::ZERO)),
    };
    let share = match api {
        Some(ApiKey::Produce) => requests().take(len).await,
        _ => Share::default(),
    };
    Ok((entry, frame, len, share))
}

/// Runs a handler, and ends its waits and the connection if the client leaves or others need the request's memory.
async fn attend(
    session: &Session<'_>,
    input: &mut Input<'_>,
    mut handled: BoxFuture<'_, Result<Reply, Closed>>,
    [frame, decoded]: [&Share; 2],
) -> Result<Reply, Closed> {
    let budgets = session.shared.admission.budgets();
    let is_needed = || {
        (frame.bytes() != 0 && budgets.requests.is_short())
            || (decoded.bytes() != 0 && budgets.decoded.is_short())
    };
    let shortage = async {
        sleep(SHORTAGE_TIMEOUT).await;
        while !is_needed() {
            sleep(SHORTAGE_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        reply = &mut handled => return reply,
        () = input.ended() => {}
        () = shortage, if frame.bytes() + decoded.bytes() != 0 => {}
    }
    session.closing.cancel();
    handled.await
}

/// Takes a share of the response budget for a large response that has none.
async fn budgeted(shared: &Shared, mut reply: Reply) -> Result<Reply, Closed> {
    let len = reply.frame.remaining();
    if SMALL_FRAME_BYTES < len && reply.share.bytes() == 0 {
        let responses = shared.admission.budgets().responses.of_caller();
        let share = responses.take_within(len.min(FRAME_BYTES), RESPONSE_TIMEOUT);
        reply.share = share.await.map_err(Closed::refused)?;
    }
    Ok(reply)
}
