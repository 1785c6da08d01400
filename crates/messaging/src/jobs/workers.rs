//! What workers do with their jobs: report progress, snooze, and say why they have failed.

use std::num::NonZeroU32;

use serde_json::value::RawValue;

use super::requests::{CheckToken, ExplainLosses, NoteFailures, SetTimeouts, SnoozeJobs};
use super::{JobError, Jobs, Located};
use crate::queues::results::records::{Delivery, progress_key, results_topic};
use crate::{GroupError, Once, Produce};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, TopicName, limits};
use pilgrimage_engine::queue::{
    LockLost, Loss, Position, Snooze, Token, TokenCheck, shorten_stack,
};

/// Why a delivery has failed.
#[expect(missing_docs, reason = "their names describe them")]
pub struct Failure<'a> {
    pub token: Token,
    pub reason: &'a str,
    pub stack: Option<&'a str>,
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
        self.require_level("the progress or result of a job")
            .await?;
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
            let how = Produce {
                once,
                ..Produce::default()
            };
            let produced = self.writer.produce_once(&results, records, &how).await;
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
        self.require_level("a snooze").await?;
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
        if !stacks.is_empty() {
            self.require_history("a stack trace").await?;
        }
        // The coordinator may have heard of the level before this node, and have taken snoozes.
        if !self.node.allows_by_now(Capability::Jobs).await {
            let most = self.queues.queue_settings(queue).await?.max_deliveries;
            return Ok(failures
                .iter()
                .map(|it| most <= it.token.attempt())
                .collect());
        }
        let cut = |reason: &str| {
            reason[..reason.floor_char_boundary(limits::QUEUE_REASON_BYTES)].to_owned()
        };
        let reasons = failures
            .iter()
            .map(|it| (it.token, cut(it.reason)))
            .collect();
        let request = NoteFailures(queue.clone(), reasons, stacks);
        Ok(self.coordinators.request(queue, request).await?)
    }

    /// Lets each of these deliveries end so many milliseconds from now.
    #[boxed]
    pub async fn set_timeouts(
        &self,
        queue: &GroupName,
        timeouts: Vec<(Token, NonZeroU32)>,
    ) -> Result<(), JobError> {
        self.require_history("a timeout").await?;
        let request = SetTimeouts(queue.clone(), timeouts);
        Ok(self.coordinators.request(queue, request).await?)
    }

    /// Why these tokens are lost, as far as that can be learnt.
    #[boxed]
    pub async fn explain_losses(&self, queue: &GroupName, lost: Vec<Token>) -> Vec<(Token, Loss)> {
        if !self.node.allows(Capability::JobHistory) {
            return Vec::new();
        }
        let request = ExplainLosses(queue.clone(), lost);
        self.coordinators
            .request(queue, request)
            .await
            .unwrap_or_default()
    }
}
