//! Sends the endings of many jobs as lines.

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::callers::sees_errors;
use crate::auth::caller::Caller;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use pilgrimage_api::v1::JobId;
use pilgrimage_broker::budget::SMALL_BYTES;
use pilgrimage_broker::jobs::{Ending, JobEndings};
use pilgrimage_core::types::TopicName;
use pilgrimage_render::json_out::put;

/// The reads after which the lines so far are sent.
const STEPS_PER_CHUNK: usize = 64;
const REFUSALS_PER_CHUNK: usize = 16;

pub(super) struct Endings {
    pub(super) endings: JobEndings,
    pub(super) caller: Caller,
    pub(super) budget: ResponseBudget,
    pub(super) until: Instant,
    pub(super) stop: CancellationToken,
}

/// The lines of jobs that cannot be followed. They are far longer than the request, so each is made when it is sent.
pub(super) fn refusals(
    ids: impl Iterator<Item = JobId> + Send,
    error: ApiError,
) -> impl Stream<Item = Bytes> + Send {
    stream::iter(ids)
        .chunks(REFUSALS_PER_CHUNK)
        .map(move |ids| {
            let mut out = Vec::new();
            ids.iter().for_each(|id| put_problem(&mut out, id, &error));
            out.into()
        })
}

fn put_problem(out: &mut Vec<u8>, id: &JobId, error: &ApiError) {
    out.extend_from_slice(b"{\"id\":");
    put(out, id);
    out.extend_from_slice(b",\"problem\":");
    out.extend_from_slice(&error.to_json());
    out.extend_from_slice(b"}\n");
}

fn put_ending(out: &mut Vec<u8>, ending: Option<Ending>) {
    match ending {
        Some(Ok(job)) => {
            out.extend_from_slice(b"{\"job\":");
            put(out, &job);
            out.extend_from_slice(b"}\n");
        }
        Some(Err((id, error))) => put_problem(out, &id, &error.into()),
        None => {}
    }
}

impl Endings {
    /// They also end if the node has no memory for the next one. Its caller then asks for the remaining jobs again.
    pub(super) fn chunks(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold(Box::new(self), |mut this| async {
            let chunk = this.chunk().await?;
            Some((chunk, this))
        })
    }

    async fn chunk(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        while !self.endings.is_over() {
            if !self.endings.has_work() {
                tokio::select! {
                    biased;
                    ending = self.endings.wait() => put_ending(&mut out, ending),
                    () = sleep_until(self.until) => return None,
                    () = self.stop.cancelled() => return None,
                }
            }
            while out.len() < SMALL_BYTES / 2
                && let Some(ending) = self.endings.next_announced()
            {
                put_ending(&mut out, Some(ending));
            }
            let mut room = self.budget.take(0).await.ok()?;
            // What is announced does not wait for the reads of other jobs.
            if out.is_empty() {
                let sees_errors = |topic: Option<&TopicName>| sees_errors(&self.caller, topic);
                for _ in 0..STEPS_PER_CHUNK {
                    if !self.endings.has_work() || SMALL_BYTES / 2 <= out.len() {
                        break;
                    }
                    put_ending(&mut out, room.run(self.endings.step(&sees_errors)).await);
                }
            }
            if !out.is_empty() {
                return self.budget.hand_out(room, out.into()).ok();
            }
        }
        None
    }
}
