//! Limits on request bodies: speed, size and share of the memory budget.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep};

use super::pieces::Pieces;
use crate::error::ApiError;
use pilgrimage_broker::Authenticated;
use pilgrimage_broker::budget::{BRIEF_TIMEOUT, Budget, SMALL_BYTES, Share};
use pilgrimage_core::copy::append;
use pilgrimage_core::types::Code;

/// How fast a body must arrive.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// In all, this long and a second more for each `bytes_per_second` received; never [`SILENCE`] without
    /// a byte.
    Rate {
        grace: Duration,
        bytes_per_second: u64,
    },
    /// Never this long without a byte: for streams that are fed as things happen.
    Pulse(Duration),
}

impl Pace {
    /// Bodies that are sent at once.
    pub(crate) const WHOLE: Self = Self::Rate {
        grace: Duration::from_secs(10),
        bytes_per_second: 16 * 1024,
    };
    /// Bodies that are sent as their records come into being.
    pub(crate) const STREAM: Self = Self::Pulse(Duration::from_secs(300));
}

/// What has come in takes memory: who has sent much may not rest on it.
const SILENCE: Duration = Duration::from_secs(30);

/// The body did not keep its pace.
#[derive(Debug, thiserror::Error)]
#[error("the request body did not arrive in time")]
pub(crate) struct TooSlow;

/// A body that ends in [`TooSlow`] when the client does not keep the pace. Only time in which the
/// server waits for the client counts.
pub(crate) struct PacedBody<B> {
    body: B,
    pace: Pace,
    received: u64,
    waited: Duration,
    waiting_since: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl<B> PacedBody<B> {
    pub(crate) fn new(body: B, pace: Pace) -> Self {
        Self {
            body,
            pace,
            received: 0,
            waited: Duration::ZERO,
            waiting_since: None,
            sleep: None,
        }
    }

    fn allowance(&self) -> Duration {
        match self.pace {
            Pace::Rate {
                grace,
                bytes_per_second,
            } => {
                let earned = Duration::from_secs(self.received / bytes_per_second.max(1));
                (grace + earned).saturating_sub(self.waited).min(SILENCE)
            }
            Pace::Pulse(longest) => longest,
        }
    }
}

impl<B> hyper::body::Body for PacedBody<B>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::BoxError>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            if let Some(since) = this.waiting_since.take() {
                this.waited += since.elapsed();
            }
            if let Some(Ok(frame)) = &frame {
                this.received += frame.data_ref().map_or(0, |data| data.len() as u64);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        if this.waiting_since.is_none() {
            let now = Instant::now();
            let deadline = now + this.allowance();
            this.waiting_since = Some(now);
            match &mut this.sleep {
                Some(sleep) => sleep.as_mut().reset(deadline),
                none => *none = Some(Box::pin(tokio::time::sleep_until(deadline))),
            }
        }
        let is_late = this
            .sleep
            .as_mut()
            .is_some_and(|sleep| sleep.as_mut().poll(cx).is_ready());
        if is_late {
            Poll::Ready(Some(Err(TooSlow.into())))
        } else {
            Poll::Pending
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Why a body could not be read, on the wire's terms.
pub(crate) fn read_error(error: axum::Error) -> ApiError {
    let cause = error.into_inner();
    if cause.downcast_ref::<TooSlow>().is_some() {
        return ApiError::new(Code::RequestTimeout, TooSlow.to_string());
    }
    if let Some(api) = cause.downcast_ref::<ApiError>() {
        return api.clone();
    }
    ApiError::new(
        Code::InvalidBody,
        format!("the request body was interrupted: {cause}"),
    )
}

/// How long somebody may rest on much of the memory that others wait for.
const REST: Duration = Duration::from_secs(10);
/// Bytes per second at which who has taken much goes on while others wait.
const BUSY: usize = 64 * 1024;

/// Whether a body that memory is taken for keeps coming.
#[derive(Debug)]
pub(crate) struct Progress {
    rest: Duration,
    since: Instant,
    received: usize,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self::within(REST)
    }

    fn within(rest: Duration) -> Self {
        Self {
            rest,
            since: Instant::now(),
            received: 0,
        }
    }

    /// As [`Pieces::next`], for a body of which `held` bytes are in memory. When there is little left, a few
    /// that hardly move must not keep all others out. Cancel-safe.
    pub(crate) async fn next(
        &mut self,
        pieces: &mut Pieces,
        held: usize,
        admission: &Budget,
    ) -> Result<Option<Bytes>, ApiError> {
        loop {
            let due = self.since + self.rest;
            if due <= Instant::now() {
                let is_slow = self.received < BUSY * self.rest.as_secs().max(1) as usize;
                if is_slow && AHEAD <= held && admission.is_short() {
                    return Err(ApiError::new(
                        Code::RequestTimeout,
                        "the request body is arriving too slowly, and other requests need its memory",
                    ));
                }
                *self = Self::within(self.rest);
            }
            let next = tokio::time::timeout_at(self.since + self.rest, pieces.next());
            if let Ok(piece) = next.await {
                let piece = piece?;
                self.received += piece.as_ref().map_or(0, Bytes::len);
                return Ok(piece);
            }
        }
    }
}

/// What `Content-Length` says, if the body is sent with one.
pub(crate) fn announced_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// Whether a body has more than so many bytes, as they come in; and the body as it was. One that was sent
/// without its length is read so far.
pub(crate) async fn is_longer(
    headers: &HeaderMap,
    mut body: Body,
    bytes: usize,
    admission: &Budget,
) -> Result<(bool, Body), ApiError> {
    let announced =
        announced_length(headers).or_else(|| hyper::body::Body::size_hint(&body).exact());
    if let Some(length) = announced {
        return Ok(((bytes as u64) < length, body));
    }
    // Put together: frames of one byte each would take a hundred times as much.
    let (mut begun, mut share) = (BytesMut::new(), Share::default());
    while begun.len() <= bytes
        && let Some(frame) = body.frame().await
    {
        if let Ok(data) = frame.map_err(read_error)?.into_data() {
            share.add(admission.try_take(data.len())?);
            append(&mut begun, &data);
        }
    }
    let is_longer = bytes < begun.len();
    let begun = stream::iter([Ok(Frame::data(begun.freeze()))]);
    let rest = BodyStream::new(body.map_err(axum::Error::into_inner));
    let whole = StreamBody::new(begun.chain(rest));
    Ok((is_longer, Body::new(whole)))
}

pub(crate) fn too_large(limit: usize) -> ApiError {
    ApiError::new(
        Code::TooLarge,
        format!("the request body is larger than {limit} bytes"),
    )
}

/// Memory that is taken for a body before any of it has come.
const AHEAD: usize = 1024 * 1024;

/// Reads a whole body of at most `limit` bytes (decoded) and takes memory for it as it comes in: one that is
/// announced and never sent keeps nobody out. The quota of `payer` counts what decompression adds.
pub(crate) async fn read_admitted(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    admission: Option<&Budget>,
    payer: Option<&Arc<Authenticated>>,
) -> Result<(Bytes, Share), ApiError> {
    let announced = announced_length(headers);
    if announced.is_some_and(|length| limit as u64 <= length && length != limit as u64) {
        return Err(too_large(limit));
    }
    let mut pieces = Pieces::new(headers, body)?.paid_by(payer);
    let mut share = Share::default();
    let mut admitted = 0;
    if let (Some(admission), Some(length)) = (admission, announced) {
        admitted = usize::try_from(length).unwrap_or(limit).min(AHEAD);
        share = match admission.try_take(admitted) {
            // Kafka producers wait in line, and would get all that becomes free.
            Err(_) if admission.is_limited() && admitted <= SMALL_BYTES => {
                Box::pin(admission.take_within(admitted, BRIEF_TIMEOUT)).await?
            }
            taken => taken?,
        };
    }
    let Some(first) = pieces.next().await? else {
        return Ok((Bytes::new(), share));
    };
    // A small body arrives whole, and needs no timer.
    if first.len() == admitted && announced == Some(admitted as u64) && pieces.is_finished() {
        return Ok((first, share));
    }
    let mut whole = Whole::One(first);
    let mut progress = Progress::new();
    loop {
        let length = whole.len();
        if limit < length {
            return Err(too_large(limit));
        }
        if let Some(admission) = admission
            && admitted < length
        {
            let window = if admission.is_limited() {
                pieces.window_bytes()
            } else {
                0
            };
            admission.cover(&mut share, length + window)?;
            admitted = length;
        }
        let next = match admission {
            Some(admission) => progress.next(&mut pieces, admitted, admission).await?,
            None => pieces.next().await?,
        };
        match next {
            None => return Ok((whole.into_bytes(), share)),
            Some(piece) => {
                let expected = announced.map_or(0, |length| usize::try_from(length).unwrap_or(0));
                whole.push(&piece, expected.min(limit));
            }
        }
    }
}

enum Whole {
    One(Bytes),
    Many(BytesMut),
}

impl Whole {
    fn len(&self) -> usize {
        match self {
            Self::One(bytes) => bytes.len(),
            Self::Many(bytes) => bytes.len(),
        }
    }

    fn push(&mut self, piece: &[u8], expected: usize) {
        if let Self::One(first) = self {
            // Trusts the announced length only as far as bytes have really come in.
            let room = expected.min(16 * (first.len() + piece.len()));
            let mut many = BytesMut::with_capacity(room.max(first.len() + piece.len()));
            many.extend_from_slice(first);
            *self = Self::Many(many);
        }
        if let Self::Many(many) = self {
            append(many, piece);
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Self::One(bytes) => bytes,
            Self::Many(bytes) => bytes.freeze(),
        }
    }
}

/// A body that is made while it is sent. What compresses it asks once more behind its end.
pub(crate) fn flowing<S, E>(chunks: S) -> Body
where
    S: Stream<Item = Result<Bytes, E>> + Send + 'static,
    E: Into<BoxError> + 'static,
{
    Body::from_stream(chunks.fuse())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_broker::budget::Exhausted;
    use pilgrimage_core::types::limits;

    const SHORT: Duration = Duration::from_millis(30);

    fn paced(parts: &'static [&'static str], then_hangs: bool, pace: Pace) -> Body {
        let frames = stream::iter(parts)
            .map(|part| Ok::<_, axum::BoxError>(Frame::data(Bytes::from_static(part.as_bytes()))));
        let hang = stream::pending().take(usize::from(then_hangs));
        let body = StreamBody::new(frames.chain(hang));
        Body::new(PacedBody::new(body, pace))
    }

    async fn read(body: Body, limit: usize) -> Result<Bytes, Code> {
        let whole = read_admitted(&HeaderMap::new(), body, limit, None, None)
            .await
            .map(|(bytes, _)| bytes);
        whole.map_err(|error| error.code())
    }

    #[tokio::test]
    async fn a_body_that_stops_coming_is_given_up_and_a_whole_one_is_read() {
        for pace in [
            Pace::Pulse(SHORT),
            Pace::Rate {
                grace: SHORT,
                bytes_per_second: 1_000_000,
            },
        ] {
            assert_eq!(
                read(paced(&["half"], true, pace), 100).await,
                Err(Code::RequestTimeout)
            );
            assert_eq!(
                read(paced(&["wh", "", "ole"], false, pace), 5).await,
                Ok("whole".into())
            );
            assert_eq!(
                read(paced(&["wh", "ole!"], true, pace), 5).await,
                Err(Code::TooLarge)
            );
        }
    }

    #[tokio::test]
    async fn time_is_earned_by_bytes_and_only_waiting_spends_it() {
        let pace = Pace::Rate {
            grace: SHORT,
            bytes_per_second: 10,
        };
        let mut body = PacedBody::new(Body::empty(), pace);
        body.received = 25;
        assert_eq!(body.allowance(), SHORT + Duration::from_secs(2));
        body.waited = SHORT + Duration::from_secs(1);
        assert_eq!(body.allowance(), Duration::from_secs(1));
        body.waited = Duration::from_secs(60);
        assert_eq!(body.allowance(), Duration::ZERO);
        // What has been sent is no right to rest on it for hours.
        body.received = 1 << 30;
        assert_eq!(body.allowance(), SILENCE);
    }

    #[tokio::test]
    async fn whether_a_body_is_long_is_known_before_all_of_it_has_come() {
        let admission = Budget::new(100, Exhausted::Requests);
        let longer = async |parts, then_hangs, bytes| {
            let body = paced(parts, then_hangs, Pace::Pulse(SHORT));
            let (longer, body) = is_longer(&HeaderMap::new(), body, bytes, &admission)
                .await
                .unwrap();
            assert_eq!(admission.free(), 100);
            (longer, read(body, 100).await)
        };
        const PARTS: &[&str] = &["who", "le"];
        assert_eq!(longer(PARTS, false, 5).await, (false, Ok("whole".into())));
        assert_eq!(longer(PARTS, false, 4).await, (true, Ok("whole".into())));
        let late = Err(Code::RequestTimeout);
        assert_eq!(longer(PARTS, true, 2).await, (true, late));
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, 5.into());
        let announced = async |bytes| {
            let body = paced(&[], true, Pace::WHOLE);
            is_longer(&headers, body, bytes, &admission)
                .await
                .unwrap()
                .0
        };
        assert_eq!((announced(4).await, announced(5).await), (true, false));
    }

    #[tokio::test]
    async fn who_rests_on_memory_that_others_wait_for_is_cut_off() {
        let pace = Pace::Pulse(Duration::from_secs(60));
        let mut pieces = Pieces::new(&HeaderMap::new(), paced(&["x"], true, pace)).unwrap();
        let short = Budget::new(10, Exhausted::Requests);
        let _taken = short.try_take(10).unwrap();
        let mut progress = Progress::within(SHORT);
        let first = progress.next(&mut pieces, AHEAD, &short).await.unwrap();
        assert_eq!(first, Some("x".into()));
        let rests = progress.next(&mut pieces, AHEAD, &short).await;
        assert_eq!(rests.unwrap_err().code(), Code::RequestTimeout);
        // Not while there is enough, or who has taken little.
        let plenty = Budget::new(limits::INFLIGHT_PRODUCE_BYTES, Exhausted::Requests);
        for (held, admission) in [(AHEAD, &plenty), (AHEAD - 1, &short)] {
            let waits = progress.next(&mut pieces, held, admission);
            assert!(tokio::time::timeout(3 * SHORT, waits).await.is_err());
        }
    }

    #[tokio::test]
    async fn memory_is_taken_as_a_body_grows_and_given_back_with_it() {
        let admission = Budget::new(10, Exhausted::Requests);
        let body = paced(&["12345", "67890"], false, Pace::WHOLE);
        let (bytes, share) = read_admitted(&HeaderMap::new(), body, 100, Some(&admission), None)
            .await
            .unwrap();
        assert_eq!((bytes.len(), admission.free()), (10, 0));
        drop(share);
        assert_eq!(admission.free(), 10);
        let body = paced(&["12345", "678901"], false, Pace::WHOLE);
        let refused = read_admitted(&HeaderMap::new(), body, 100, Some(&admission), None).await;
        assert_eq!(refused.unwrap_err().code(), Code::Overloaded);
        assert_eq!(admission.free(), 10);
    }
}
