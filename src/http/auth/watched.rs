//! Requests that last or that count against a byte quota: long polls and streams end when their caller's
//! credentials or rights do.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use axum::response::IntoResponse;
use axum::routing::Route;
use bytes::Bytes;
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::time::{Instant, Sleep};
use tower::Service;

use crate::auth::Operation;
use crate::broker::UserBroker;
use crate::http::error::ApiError;
use crate::types::Outcome;

/// How often a request is checked again while no data flows. Data is checked piece by piece.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A body up to this size is not a stream: the timeouts for request bodies end it soon.
const SMALL_BODY: u64 = 16 * 1024;

/// Whether a request may wait for records, or be a stream.
pub(super) fn may_last(operation: Operation, body: &Body) -> bool {
    match operation {
        Operation::Read => true,
        Operation::Write => body
            .size_hint()
            .exact()
            .is_none_or(|bytes| SMALL_BODY < bytes),
        _ => false,
    }
}

pub(super) async fn call(
    user: &Arc<UserBroker>,
    request: Request<Body>,
    mut route: Route,
) -> Response<Body> {
    let request = request.map(|body| match body.is_end_stream() {
        true => body,
        // Not paced: the node would take that for a slow client.
        false => Watched::wrap(body, user, false),
    });
    let revoked = async {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            if let Err(error) = user.recheck() {
                return error;
            }
        }
    };
    let checked = tokio::select! {
        biased;
        Ok(response) = route.call(request) => match response.status().is_success() {
            true => user.recheck().map(|()| response),
            false => Ok(response),
        },
        error = revoked => Err(error),
    };
    match checked {
        Ok(response) => response.map(|body| match body.size_hint().exact() {
            Some(bytes) => {
                user.count_bytes(bytes);
                body
            }
            None => Watched::wrap(body, user, true),
        }),
        // It may have appended or committed before that.
        Err(error) => ApiError::from(error)
            .with_outcome(Outcome::Unknown)
            .into_response(),
    }
}

/// A body that is counted, and that fails once its caller is no longer allowed what it was.
struct Watched {
    body: Body,
    user: Arc<UserBroker>,
    is_paced: bool,
    /// When the byte quota allows the next piece.
    resume_at: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl Watched {
    fn wrap(body: Body, user: &Arc<UserBroker>, is_paced: bool) -> Body {
        Body::new(Self {
            body,
            user: user.clone(),
            is_paced,
            resume_at: None,
            timer: Box::pin(tokio::time::sleep(RECHECK_INTERVAL)),
        })
    }

    fn recheck(&self) -> Result<(), axum::Error> {
        let ended = |error| ApiError::from(error).with_outcome(Outcome::Unknown);
        self.user
            .recheck()
            .map_err(|error| axum::Error::new(ended(error)))
    }

    fn reset_timer(&mut self) {
        let recheck_at = Instant::now() + RECHECK_INTERVAL;
        let at = self
            .resume_at
            .map_or(recheck_at, |resume_at| resume_at.min(recheck_at));
        self.timer.as_mut().reset(at);
    }
}

impl hyper::body::Body for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        while self.timer.as_mut().poll(cx).is_ready() {
            self.recheck()?;
            self.resume_at.take_if(|at| *at <= Instant::now());
            self.reset_timer();
        }
        if self.resume_at.is_some() {
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(data) = frame
            .as_ref()
            .and_then(|frame| frame.as_ref().ok()?.data_ref())
        {
            self.recheck()?;
            if let Some(pause) = self
                .user
                .count_bytes(data.len() as u64)
                .filter(|_| self.is_paced)
            {
                self.resume_at = Instant::now().checked_add(pause);
                self.reset_timer();
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
