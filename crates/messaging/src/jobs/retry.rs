//! Runs a dead or cancelled job again, as a redriven copy that only its queue delivers (PROTOCOL Q38).

use super::{FollowedJob, JobError, state};
use crate::dead_letters::MayWrite;
use crate::dead_letters::of_key::{Depth, FoundLetter};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Partition;
use pilgrimage_engine::queue::{Outcome, Status};

impl FollowedJob {
    /// Returns the job that retries this one, which is the same each time.
    #[boxed]
    pub async fn retry(&mut self, may_write: MayWrite<'_>) -> Result<JobId, JobError> {
        let jobs = self.jobs.clone();
        jobs.require_history("a retry of a job").await?;
        if let Some(copy) = self.summary().retried_as {
            return Ok(copy);
        }
        let letter = self.letter_to_redrive().await?;
        let retries = match &letter {
            Some(letter) if letter.is_handled => Vec::new(),
            // That settles the letter, so that a later redrive does not send the job once more.
            Some(letter) => {
                jobs.dead_letters
                    .send_chosen(&self.queue, &[letter.at], may_write)
                    .await?
                    .1
            }
            None => {
                let gone = || JobError::NotFound(self.queue.clone(), self.id.clone());
                let original = (
                    Partition(self.id.partition),
                    self.record().await?.ok_or_else(gone)?,
                );
                let generation = self.status.as_ref().map_or(0, |it| it.token.generation());
                jobs.dead_letters
                    .send_original(
                        (&self.queue, generation),
                        &self.id.topic,
                        original,
                        may_write,
                    )
                    .await?
            }
        };
        if let Some(copy) = retries
            .first()
            .and_then(|(_, it)| state::id_of_copy(&self.id, *it))
        {
            return Ok(copy);
        }
        // A concurrent request may have been first.
        self.refresh().await?;
        self.summary().retried_as.ok_or_else(|| match letter {
            Some(letter) if letter.is_handled => JobError::LetterHandled(self.id.clone()),
            _ => JobError::Replaced(self.id.clone()),
        })
    }

    /// None for a job that can be retried, but has no letter.
    async fn letter_to_redrive(&mut self) -> Result<Option<FoundLetter>, JobError> {
        if let Some(Status::Dying(_)) = self.status.as_ref().map(|it| it.status) {
            self.jobs.dead_letters.await_dead(&self.queue).await?;
            self.refresh().await?;
        }
        match self.status.as_ref().map(|it| it.status) {
            Some(Status::Ended(Outcome::Cancelled)) => Ok(None),
            Some(Status::Ended(Outcome::Dead)) => self.letter(Depth::All).await,
            Some(Status::Dying(_)) => Err(JobError::LetterUncopied(self.id.clone())),
            Some(Status::Forgotten) if self.stored_result().await?.is_none() => {
                let letter = self.letter(Depth::All).await?;
                letter
                    .map(Some)
                    .ok_or_else(|| JobError::EndingForgotten(self.id.clone()))
            }
            _ => Err(JobError::NotRetryable(self.id.clone())),
        }
    }
}
