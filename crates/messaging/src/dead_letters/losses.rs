//! Counts the pending letters that a change redrives or gives up, and refuses to drop them unasked.

use super::DeadLetters;
use crate::GroupError;
use pilgrimage_api::v1::Loss;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, InvalidSettings, TopicName};
use pilgrimage_engine::queue::Settings;
use pilgrimage_node::node::TopicError;

impl DeadLetters {
    /// What a queue gives up if `kept` is its dead-letter topic from now on. Letters elsewhere are neither kept from
    /// retention nor redriven.
    #[boxed]
    pub async fn loss_outside(
        &self,
        queue: &GroupName,
        kept: Option<&TopicName>,
    ) -> Result<Option<Loss>, GroupError> {
        let (settings, standings) = match self.queues.coordinated_state(queue).await {
            Err(error) if error.code() == Code::GroupNotFound => return Ok(None),
            state => state?,
        };
        let Some(topic) = settings.dead_letter.filter(|it| Some(it) != kept) else {
            return Ok(None);
        };
        let dead = standings.iter().map(|at| at.counts.dead).sum();
        let count = self.count_pending(queue, &topic, dead).await.ok();
        let loss = Loss::new(format!(
            "gives up the pending dead letters in topic {topic}"
        ));
        Ok((count != Some(0)).then(|| loss.counting(count, "letters")))
    }

    /// What a redrive of up to `max` letters repeats.
    #[boxed]
    pub async fn loss_of_redrive(&self, queue: &GroupName, max: usize) -> Result<Loss, GroupError> {
        let mut pending = 0;
        if let Some(topic) = self.await_dead(queue).await? {
            let (_, standings) = self.queues.coordinated_state(queue).await?;
            let dead = standings.iter().map(|at| at.counts.dead).sum();
            pending = self.count_pending(queue, &topic, dead).await?;
        }
        let count = Some(pending.min(max as u64));
        Ok(Loss::new("delivers dead messages again").counting(count, "messages"))
    }

    /// Refuses settings that leave a queue's unfinished messages or pending letters behind.
    #[boxed]
    pub async fn check_nothing_left(
        &self,
        queue: &GroupName,
        settings: &Settings,
    ) -> Result<(), GroupError> {
        // Force would not help these, and the change itself says why.
        if settings.check().is_err() {
            return Ok(());
        }
        self.queues.check_removal(queue, &settings.topics).await?;
        let kept = settings.dead_letter.as_ref();
        let Some(loss) = self.loss_outside(queue, kept).await? else {
            return Ok(());
        };
        let why = format!("would change, which {loss}. Redrive or discard them first");
        let setting = "dead_letter".into();
        Err(TopicError::NeedsForce(InvalidSettings { setting, why }).into())
    }
}
