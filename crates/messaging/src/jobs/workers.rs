//! What workers do with their jobs: report progress, snooze, and say why they have failed.

use std::num::NonZeroU32;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::requests::{
    CheckToken, ExplainLosses, NoteFailures, RejectJobs, SetTimeouts, SnoozeJobs,
};
use super::{JobError, Jobs, Located};
use crate::queues::results::records::{Delivery, progress_key, results_topic};
use crate::write::validate;
use crate::{GroupError, Once};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, TopicName, limits};
use pilgrimage_engine::queue::{
    LockLost, Loss, Position, Rejection, Snooze, Token, TokenCheck, shorten_stack,
};

/// How soon a rejection whose stack trace has no room is retried.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Why a delivery has failed.
#[expect(missing_docs, reason = "their names describe them")]
pub struct Failure<'a> {
    pub token: Token,
    pub reason: &'a str,
    pub stack: Option<&'a str>,
}

pub(super) fn shorten_reason(reason: &str) -> String {
    reason[..reason.floor_char_boundary(limits::QUEUE_REASON_BYTES)].to_owned()
}

impl Jobs {
    /// The topic of results, and whether the token is still valid. It refuses an id that is not the token's, because
    /// nobody would find what is stored under that.
    pub(super) async fn check(
        &self,
        queue: &GroupName,
        id: &JobId,
        token: Token,
    ) -> Result<(TopicName, bool), JobError> {
        let mut memory = self.reader.budget.reserve(0).await;
        let at = match memory.run(self.locate(queue, id)).await? {
            Located::Job(at, _) | Located::Removed(at) => at,
            Located::Nothing => return Err(JobError::NotFound(queue.clone(), id.clone())),
        };
        drop(memory);
        self.check_token(queue, id, at, token).await
    }

    /// The same for a job that is located.
    pub(super) async fn check_token(
        &self,
        queue: &GroupName,
        id: &JobId,
        at: Position,
        token: Token,
    ) -> Result<(TopicName, bool), JobError> {
        let results = results_topic(queue).map_err(GroupError::from)?;
        match self
            .coordinators
            .request(queue, CheckToken(queue.clone(), at, token))
            .await?
        {
            (TokenCheck::Foreign, _) => Err(JobError::ForeignToken(id.clone())),
            (_, true) => Err(JobError::ConsumesResults(results)),
            (check, false) => Ok((results, check == TokenCheck::Current)),
        }
    }

    /// Appends values to the progress of a job.
    #[boxed]
    pub async fn add_progress(
        &self,
        (queue, id): (&GroupName, &JobId),
        token: Token,
        values: Vec<Box<RawValue>>,
        once: Once,
    ) -> Result<(), JobError> {
        let (results, true) = self.check(queue, id, token).await? else {
            return Err(JobError::LockLost(id.clone()));
        };
        let (delivery, key) = (Delivery::of(token), progress_key(id));
        let records = Vec::from_iter(values.into_iter().map(|it| {
            (
                None,
                delivery.record(key.clone(), String::from(Box::<str>::from(it)).into()),
            )
        }));
        if !records.is_empty() {
            let known = self.node.known_topic(&results).await;
            let topic = match known.map_err(GroupError::from)? {
                Some(topic) => topic,
                None => {
                    let defaults = &self.node.options().defaults;
                    validate::for_new_topic(&results, defaults, &records, self.node.now())
                        .map_err(GroupError::Produce)?;
                    self.create_results_topic(queue, &id.topic, &results)
                        .await?
                }
            };
            let sources = [id.topic.clone()].into();
            self.dead_letters.note_job_sources(sources, &topic).await?;
            let produced = self.writer.produce_progress(&results, records, once).await;
            produced.map_err(GroupError::Produce)?;
        }
        Ok(())
    }

    /// Puts messages off without spending a delivery. Returns the result of each, and whether the queue can rest a key.
    #[boxed]
    pub async fn snooze(
        &self,
        queue: &GroupName,
        snoozes: Vec<Snooze>,
    ) -> Result<(Vec<Result<(), LockLost>>, bool), JobError> {
        Ok(self
            .coordinators
            .request(queue, SnoozeJobs(queue.clone(), snoozes))
            .await?)
    }

    /// Notes why deliveries have failed, before they are released. Returns for each whether it was its message's last.
    #[boxed]
    pub async fn note_failures(
        &self,
        queue: &GroupName,
        failures: &[Failure<'_>],
    ) -> Result<Vec<bool>, JobError> {
        let stacks = failures
            .iter()
            .filter_map(|it| Some((it.token, shorten_stack(it.stack?))));
        let stacks = Vec::from_iter(stacks);
        let reasons = failures
            .iter()
            .map(|it| (it.token, shorten_reason(it.reason)))
            .collect();
        let request = NoteFailures(queue.clone(), reasons, stacks);
        Ok(self.coordinators.request(queue, request).await?)
    }

    /// Whether [`reject`](Self::reject) is available.
    pub fn can_reject(&self) -> bool {
        self.node.allows(Capability::RejectedStacks)
    }

    /// Rejects jobs with their stack traces, and returns the result of each. It waits while too many of those are not in
    /// their dead letters yet.
    #[boxed]
    pub async fn reject(
        &self,
        queue: &GroupName,
        failures: &[Failure<'_>],
    ) -> Result<Vec<Result<(), LockLost>>, JobError> {
        let (began, mut results) = (Instant::now(), Vec::new());
        // A request that waits sends only one, so that it costs the coordinator little.
        let mut most = failures.len();
        while results.len() < failures.len() {
            let rest = failures[results.len()..].iter().take(most);
            let rest = Vec::from_iter(rest.map(|it| Rejection {
                token: it.token,
                reason: shorten_reason(it.reason),
                stack: shorten_stack(it.stack.unwrap_or_default()),
            }));
            let (sent, waited_ms) = (rest.len(), began.elapsed().as_millis() as u64);
            let request = RejectJobs(queue.clone(), rest, waited_ms);
            let applied = self.coordinators.request(queue, request).await?;
            most = if applied.len() < sent { 1 } else { usize::MAX };
            if applied.len() < sent {
                sleep(ROOM_POLL_INTERVAL).await;
            }
            results.extend(applied);
        }
        Ok(results)
    }

    /// Lets each of these deliveries end so many milliseconds from now.
    #[boxed]
    pub async fn set_timeouts(
        &self,
        queue: &GroupName,
        timeouts: Vec<(Token, NonZeroU32)>,
    ) -> Result<(), JobError> {
        let request = SetTimeouts(queue.clone(), timeouts);
        Ok(self.coordinators.request(queue, request).await?)
    }

    /// Why these tokens are lost, as far as that can be learnt.
    #[boxed]
    pub async fn explain_losses(&self, queue: &GroupName, lost: Vec<Token>) -> Vec<(Token, Loss)> {
        let request = ExplainLosses(queue.clone(), lost);
        self.coordinators
            .request(queue, request)
            .await
            .unwrap_or_default()
    }
}
