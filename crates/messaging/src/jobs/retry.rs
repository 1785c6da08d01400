//! Runs a dead or cancelled job again, as a redriven copy that only its queue delivers (PROTOCOL Q38).

use super::{FollowedJob, JobError, state};
use crate::dead_letters::MayWrite;
use crate::dead_letters::of_key::{Depth, FoundLetter};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Partition;
use pilgrimage_engine::queue::{JobStatus, Outcome, Status};

impl FollowedJob {
    /// Returns the job that retries this one, which is the same each time.
    #[boxed]
    pub async fn retry(&mut self, may_write: MayWrite<'_>) -> Result<JobId, JobError> {
        let jobs = self.jobs.clone();
        if let Some(copy) = self.summary().retried_as {
            self.settle(&self.letters(Depth::All).await?).await?;
            return Ok(copy);
        }
        let is_unbegun = |it: &JobStatus| {
            it.status == Status::Ended(Outcome::Cancelled) && it.token.attempt() == 0
        };
        if self.child_count().is_some() && self.status().is_some_and(is_unbegun) {
            return Err(JobError::CancelledSpawn(self.id.clone()));
        }
        let (letter, others) = self.letters_to_retry().await?;
        // First, or a concurrent retry could find one of them pending, and send it too.
        self.settle(&others).await?;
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
                let generation = self.status().map_or(0, |it| it.token.generation());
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

    /// Keeps a later redrive from sending the job once more. It has several letters if it has died again after a reset.
    async fn settle(&self, letters: &[FoundLetter]) -> Result<(), JobError> {
        let pending = Vec::from_iter(letters.iter().filter(|it| !it.is_handled).map(|it| it.at));
        if !pending.is_empty() {
            let letters = &self.jobs.dead_letters;
            letters.settle_chosen(&self.queue, &pending).await?;
        }
        Ok(())
    }

    /// The letter that a retry sends, unless it sends the job's record, and the job's other letters.
    async fn letters_to_retry(
        &mut self,
    ) -> Result<(Option<FoundLetter>, Vec<FoundLetter>), JobError> {
        if let Some(Status::Dying(_)) = self.status().map(|it| it.status) {
            self.jobs.dead_letters.await_dead(&self.queue).await?;
            self.refresh().await?;
        }
        let is_forgotten = match self.status().map(|it| it.status) {
            Some(Status::Ended(Outcome::Cancelled)) => {
                return Ok((None, self.letters(Depth::All).await?));
            }
            Some(Status::Ended(Outcome::Dead)) => false,
            Some(Status::Dying(_)) => return Err(JobError::LetterUncopied(self.id.clone())),
            Some(Status::Forgotten) if self.stored_result().await?.is_none() => true,
            _ => return Err(JobError::NotRetryable(self.id.clone())),
        };
        let mut letters = self.letters(Depth::All).await?;
        if letters.is_empty() && is_forgotten {
            return Err(JobError::EndingForgotten(self.id.clone()));
        }
        let chosen = letters.iter().position(|it| !it.is_handled).unwrap_or(0);
        let letter = (!letters.is_empty()).then(|| letters.remove(chosen));
        Ok((letter, letters))
    }
}
