//! Watches a request while it runs: it counts against the byte quota, and ends when its caller's credentials or
//! rights do.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::extract::MatchedPath;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use bytes::Bytes;
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::time::{Instant, Sleep};

use super::tokens::without_issuer;
use crate::codec::response_encoding::WasWhole;
use crate::error::ApiError;
use pilgrimage_broker::Authenticated;
use pilgrimage_broker::budget::Holder;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::tuning;
use pilgrimage_core::types::Outcome;

/// How often a request is checked again while no data flows. Data is checked piece by piece.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Marks a response that reports on the request's body while that arrives. When the caller's rights end, the request's
/// body fails, and the response must still say what was stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndsWithRequestBody;

/// Calls the handler. A request body is checked piece by piece, so opening a request early gains nothing.
pub(super) async fn call<F: Future<Output = Response<Body>>>(
    user: &Arc<Authenticated>,
    operation: Operation,
    request: Request<Body>,
    handler: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    let request = request.map(|body| match body.is_end_stream() {
        true => body,
        // Not paced: the node would take that for a slow client.
        false => Watched::wrap(body, user, false, true),
    });
    let response = match operation == Operation::Read || is_redrive(&request) {
        true => Box::pin(while_allowed(user, handler(request))).await,
        false => handler(request).await,
    };
    // Otherwise a client that retries would never pay off its debt.
    if response.status() == StatusCode::TOO_MANY_REQUESTS {
        return response;
    }
    // Only streams slow down: the locks of an acquire would expire while its response is on the way.
    let is_stream = response.extensions().get::<WasWhole>().is_none();
    let is_checked = response.extensions().get::<EndsWithRequestBody>().is_none();
    response.map(|body| match body.size_hint().exact() {
        Some(bytes) => {
            user.count_bytes(bytes);
            body
        }
        None => Watched::wrap(body, user, is_stream, is_checked),
    })
}

fn is_redrive(request: &Request<Body>) -> bool {
    let route = request.extensions().get::<MatchedPath>();
    route.is_some_and(|it| it.as_str().ends_with("/redrive"))
}

/// The response to a read or a redrive. Both may take long, and can be dropped at any point.
async fn while_allowed(
    user: &Authenticated,
    response: impl Future<Output = Response<Body>>,
) -> Response<Body> {
    let revoked = async {
        loop {
            tokio::time::sleep(tuning::interval(RECHECK_INTERVAL)).await;
            if let Err(error) = recheck(user) {
                return error;
            }
        }
    };
    let checked = tokio::select! {
        biased;
        response = response => match response.status().is_success() {
            true => recheck(user).map(|()| response),
            false => Ok(response),
        },
        error = revoked => Err(error),
    };
    checked.into_response()
}

fn recheck(user: &Authenticated) -> Result<(), ApiError> {
    // The request may have appended or committed before.
    user.recheck()
        .map_err(|error| without_issuer(user, error).with_outcome(Outcome::Unknown))
}

/// A body that is counted, and that fails once its caller is no longer allowed what it was.
struct Watched {
    body: Body,
    user: Arc<Authenticated>,
    /// A response is made while it is sent, after the scope of its request has ended.
    holder: Holder,
    is_paced: bool,
    is_checked: bool,
    /// When the byte quota allows the next piece.
    resume_at: Option<Instant>,
    /// Made when the body first waits; most never do.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Watched {
    fn wrap(body: Body, user: &Arc<Authenticated>, is_paced: bool, is_checked: bool) -> Body {
        Body::new(Self {
            body,
            user: user.clone(),
            holder: Holder::current(),
            is_paced,
            is_checked,
            resume_at: None,
            timer: None,
        })
    }

    fn recheck(&self) -> Result<(), BoxError> {
        match self.is_checked {
            true => recheck(&self.user).map_err(BoxError::from),
            false => Ok(()),
        }
    }

    /// Waits until the next check is due, and makes it.
    fn poll_recheck(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let timer = self.timer.get_or_insert_with(|| {
            let recheck_at = Instant::now() + tuning::interval(RECHECK_INTERVAL);
            let at = self
                .resume_at
                .map_or(recheck_at, |resume_at| resume_at.min(recheck_at));
            Box::pin(tokio::time::sleep_until(at))
        });
        timer.as_mut().poll(cx).map(|()| {
            self.timer = None;
            // The quota may have been raised.
            let is_over = |at| at <= Instant::now() || self.user.count_bytes(0).is_none();
            if self.resume_at.is_some_and(is_over) {
                self.resume_at = None;
            }
            self.recheck()
        })
    }
}

impl hyper::body::Body for Watched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = loop {
            if self.resume_at.is_none()
                && let Poll::Ready(frame) =
                    (self.holder.clone()).enter(|| Pin::new(&mut self.body).poll_frame(cx))
            {
                break frame;
            }
            std::task::ready!(self.poll_recheck(cx))?;
        };
        // The end of a request body is checked too: only then is the request acted on.
        if frame.is_some() || !self.is_paced {
            self.recheck()?;
        }
        let data = frame
            .as_ref()
            .and_then(|frame| frame.as_ref().ok()?.data_ref());
        let bytes = data.map_or(0, |data| data.len() as u64);
        if !self.is_paced {
            self.user.count_received(bytes);
        } else if let Some(pause) = data.and_then(|_| self.user.count_bytes(bytes)) {
            (self.resume_at, self.timer) = (Instant::now().checked_add(pause), None);
        }
        // `Body` wraps errors again, and handlers look for the cause one level down.
        Poll::Ready(frame.map(|frame| frame.map_err(axum::Error::into_inner)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
