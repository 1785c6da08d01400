//! `DeleteMessage`, `ChangeMessageVisibility` and their batches.

use super::{Call, Done, reply_for_each};
use crate::protocol::error::{Kind, Result, invalid};
use crate::protocol::queue_attributes::Queue;
use crate::protocol::requests::{Entries, VISIBILITY, within};
use crate::service::Reply;
use pilgrimage_engine::queue::{Action, Token};

impl Call<'_> {
    pub(super) async fn delete_messages(
        &self,
        queue: &Queue,
        Entries { ids, items }: Entries<String>,
    ) -> Result<Reply> {
        let actions = items
            .iter()
            .map(|receipt| Ok((queue.name.token(receipt)?, Action::Accept)))
            .collect();
        // In a standard queue, SQS reports success for an old receipt handle.
        let outdated = || match queue.profile.is_fifo {
            true => Err(invalid("the receipt handle has expired")),
            false => Ok(Done {}),
        };
        let results = self.acknowledge(queue, actions, outdated);
        reply_for_each(ids, results.await?, Some(Vec::new()))
    }

    /// A timeout of 0 is a renewal too: after a release, the receipt handle could not delete the message.
    pub(super) async fn change_visibility(
        &self,
        queue: &Queue,
        Entries { ids, items }: Entries<(String, i64)>,
    ) -> Result<Reply> {
        let renew = |(receipt, seconds): (String, i64)| {
            let lock_ms = within("VisibilityTimeout", seconds, VISIBILITY)? * 1000;
            Ok((queue.name.token(&receipt)?, Action::Renew { lock_ms }))
        };
        let outdated = || {
            Err(Kind::MessageNotInflight.because(
                "the message was deleted, moved or received again, or is visible in a FIFO queue",
            ))
        };
        let actions: Vec<Result<(Token, Action)>> = items.into_iter().map(renew).collect();
        let tokens = Vec::from_iter(actions.iter().map(|it| it.as_ref().ok().map(|it| it.0)));
        let mut results = self.acknowledge(queue, actions, outdated).await?;
        let (deliveries, name) = (&self.features.deliveries, &queue.name.queue);
        for (index, token) in tokens.into_iter().enumerate() {
            if results[index].is_err()
                && let Some(token) = token
                && deliveries.was_accepted(name, token).await
            {
                results[index] = Err(invalid("the message of this ReceiptHandle was deleted"));
            }
        }
        reply_for_each(ids, results, Some(Vec::new()))
    }

    /// In a FIFO queue, a receipt handle expires with its timeout, after which another consumer may have the group.
    async fn acknowledge(
        &self,
        queue: &Queue,
        actions: Vec<Result<(Token, Action)>>,
        outdated: impl Fn() -> Result<Done>,
    ) -> Result<Vec<Result<Done>>> {
        if let Some(user) = self.user {
            user.authorize_acknowledge(&queue.name.queue).await?;
        }
        let valid = actions.iter().flatten().cloned().collect();
        let (deliveries, name) = (&self.features.deliveries, &queue.name.queue);
        let outcomes = match queue.profile.is_fifo {
            true => deliveries.acknowledge_in_time(name, valid).await,
            false => deliveries.acknowledge(name, valid).await,
        };
        let mut outcomes = outcomes?.into_iter();
        let results = actions.into_iter().map(|action| {
            action.and_then(|(token, action)| match outcomes.next() {
                Some(Ok(())) => {
                    if matches!(action, Action::Accept) {
                        self.sqs.recent.first().remove(name.as_str(), token.into());
                    }
                    Ok(Done {})
                }
                _ => outdated(),
            })
        });
        Ok(results.collect())
    }
}
