//! Sends the events of a job as server-sent events.

use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;

use axum::http::header::{self, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::callers::shown;
use crate::codec::body::flowing;
use crate::conn::pages::problem_event;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use pilgrimage_api::v1::SSE;
use pilgrimage_broker::jobs::{JobEvent, JobEvents};
use pilgrimage_render::json_out::put;

/// How often a stream without events shows that it is alive.
const HEARTBEAT: Duration = Duration::from_secs(15);
const COMMENT: &[u8] = b":\n\n";
/// It also undoes the long wait that a refusal may have asked for.
const RETRY_MS: u32 = 1_000;
/// `EventSource` reconnects whenever a stream ends, unless its page closes it.
const RETRY_AFTER_END_MS: u32 = 24 * 3_600_000;

struct Flow {
    events: JobEvents,
    budget: ResponseBudget,
    is_page: bool,
    stop: CancellationToken,
}

/// The stream of a job's events. It ends after the job, at an error, or when the node stops.
pub(super) fn respond(
    events: JobEvents,
    last_event_id: Option<&str>,
    budget: ResponseBudget,
    is_page: bool,
    stop: CancellationToken,
) -> Response {
    let flow = Box::new(Flow {
        events,
        budget,
        is_page,
        stop,
    });
    let chunks = stream::unfold(Some(flow), |flow| async {
        let mut flow = flow?;
        match flow.chunk().await {
            Ok(chunk) => chunk.map(|(chunk, is_last)| (chunk, (!is_last).then_some(flow))),
            Err(error) => Some((problem_event(&error.to_json()).into(), None)),
        }
    });
    // By the standard, a stream's first event clears the client's position unless it has an id.
    let id = last_event_id
        .map(|id| format!("id: {id}\n"))
        .unwrap_or_default();
    let chunks = stream::iter([format!("retry: {RETRY_MS}\n{id}\n").into()]).chain(chunks);
    let mut response = Response::new(flowing(chunks.map(Ok::<_, Infallible>)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(SSE));
    // Keeps proxies from holding the events back.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

impl Flow {
    /// The next events, and whether they are the last. None when the node stops.
    async fn chunk(&mut self) -> Result<Option<(Bytes, bool)>, ApiError> {
        let heartbeat = Instant::now() + HEARTBEAT;
        while Instant::now() < heartbeat {
            let mut room = self.budget.take(JobEvents::STEP_BYTES).await?;
            match room.run(self.events.step()).await? {
                Some(events) if events.is_empty() => {}
                Some(events) => {
                    let (is_last, mut out) =
                        (matches!(events.last(), Some(JobEvent::End(_))), Vec::new());
                    events.into_iter().for_each(|it| self.render(it, &mut out));
                    self.budget.cover(&mut room, out.len())?;
                    return Ok(Some((self.budget.hand_out(room, out.into())?, is_last)));
                }
                None => {
                    drop(room);
                    tokio::select! {
                        () = self.events.wait() => {}
                        () = sleep_until(heartbeat) => {}
                        () = self.stop.cancelled() => return Ok(None),
                    }
                }
            }
        }
        Ok(Some((Bytes::from_static(COMMENT), false)))
    }

    fn render(&self, event: JobEvent, out: &mut Vec<u8>) {
        // Writing into memory does not fail.
        let _ = match event {
            JobEvent::Start { id, attempt } => write!(
                out,
                "id: {id}\nevent: start\ndata: {{\"attempt\":{attempt}}}"
            ),
            JobEvent::Progress { id, value } => {
                write!(out, "id: {id}\nevent: progress\ndata: {value}")
            }
            JobEvent::Retrying { attempt, due } => write!(
                out,
                "event: retrying\ndata: {{\"attempt\":{attempt},\"due\":{}}}",
                due.0
            ),
            JobEvent::Resumed { attempt } => {
                write!(out, "event: resumed\ndata: {{\"attempt\":{attempt}}}")
            }
            JobEvent::End(job) => write!(out, "retry: {RETRY_AFTER_END_MS}\nevent: end\ndata: ")
                .map(|()| put(out, &shown(*job, self.is_page))),
        };
        out.extend_from_slice(b"\n\n");
    }
}
