//! The changes that take messages from a queue: each waits for uncopied letters, and is counted (PROTOCOL Q13, Q14).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Configure, Queues, find, keep, store_whole};
use crate::GroupError;
use crate::coordinators::error::Denial;
use crate::coordinators::{CoordinatorRequest, coordinator_request};
use crate::topics::letters::{CopyWait, drain};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Exits, Extent, Position, Settings, Uncopied};
use pilgrimage_node::coordinator::Context;

pub(super) fn check_copied(
    context: &mut Context<'_>,
    name: &GroupName,
    extents: &[Extent],
) -> Result<(), Denial> {
    Ok(drain(context, name, extents).check(name)?)
}

/// Changes the settings of a queue, unless that would destroy letters.
pub(super) fn reconfigure(
    context: &mut Context<'_>,
    name: GroupName,
    settings: Settings,
    starts: &[Position],
) -> Result<(), Denial> {
    let (topics, now) = (context.topics.clone(), context.now);
    let queue = find(context, &name)?;
    let current = queue.settings();
    let extents = if current.dead_letter.is_some() && settings.dead_letter.is_none() {
        vec![Extent::All]
    } else {
        let removed = &queue.consumed(current) - &queue.consumed(&settings);
        Vec::from_iter(
            removed
                .iter()
                .filter_map(|it| Some(Extent::Topic(topics.get(it)?.id))),
        )
    };
    check_copied(context, &name, &extents)?;
    let keeps_finished = name.subscription().is_none();
    // A topic that returns brings its outcomes, which must be of the kind that the queue then keeps.
    if keeps_finished && find(context, &name)?.keep_outcomes() {
        store_whole(context, &name)?;
    }
    let queue = find(context, &name)?;
    let (changes, has_kept) = if keeps_finished {
        queue.configure_keeping_finished(settings, &topics, starts, now)?
    } else {
        queue.configure_keeping_cancellations(settings, &topics, starts, now)?
    };
    keep(context, name.clone(), changes, true);
    if has_kept {
        store_whole(context, &name)?;
    }
    Ok(())
}

/// Restarts partitions of a queue at these positions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ResetQueue {
    queue: GroupName,
    positions: Vec<Position>,
}

coordinator_request!(ResetQueue, "/queue/reset", (), |asked, context| {
    // A reset keeps the letters before its positions.
    let rest = |at: &Position| Extent::Offsets(at.topic, at.partition, at.offset.0..u64::MAX);
    let (now, extents) = (
        context.now,
        Vec::from_iter(asked.positions.iter().map(rest)),
    );
    find(context, &asked.queue)?.check_reset(&asked.positions)?;
    check_copied(context, &asked.queue, &extents)?;
    let changes = find(context, &asked.queue)?.reset(asked.positions, now)?;
    keep(context, asked.queue, changes, true);
    Ok(())
});

/// Tells a queue that logs were truncated at these positions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CutQueue {
    pub(crate) queue: GroupName,
    pub(crate) positions: Vec<Position>,
}

coordinator_request!(CutQueue, "/queue/cut", (), |asked, context| {
    let now = context.now;
    let queue = find(context, &asked.queue)?;
    queue.truncate(asked.positions, now);
    store_whole(context, &asked.queue)?;
    context.notify();
    Ok(())
});

/// Deletes a queue that has no uncopied letters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DeleteQueue(GroupName);

coordinator_request!(DeleteQueue, "/queue/delete", (), |asked, context| {
    check_copied(context, &asked.0, &[Extent::All])?;
    ForceDelete(asked.0).apply(context)
});

/// Deletes any queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ForceDelete(GroupName);

coordinator_request!(ForceDelete, "/queue/force-delete", (), |asked, context| {
    let letters = find(context, &asked.0)?.uncopied(&[Extent::All]).count;
    if letters != 0 {
        tracing::warn!(queue = %asked.0, letters, "deleting a queue with its uncopied dead letters");
    }
    context.delete_queue(asked.0);
    Ok(())
});

/// Finishes the messages below these positions as expired.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExpireBelow(pub(super) GroupName, pub(super) Vec<Position>);

coordinator_request!(ExpireBelow, "/queue/expire-below", (), |asked, context| {
    let now = context.now;
    let changes = find(context, &asked.0)?.expire_below(&asked.1, now);
    keep(context, asked.0, changes, true);
    Ok(())
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadExits(GroupName);

coordinator_request!(
    ReadExits,
    "/queue/exits",
    (Exits, Uncopied),
    |asked, context| {
        let queue = find(context, &asked.0)?;
        Ok((queue.exits(), queue.uncopied(&[Extent::All])))
    }
);

impl Queues {
    /// Repeats a request while the coordinator refuses it for uncopied letters, and they get fewer.
    pub(super) async fn after_letters<Q: CoordinatorRequest>(
        &self,
        queue: &GroupName,
        request: Q,
    ) -> Result<Q::Response, GroupError> {
        let mut wait = CopyWait::new();
        loop {
            let error = match self.coordinators.request(queue, request.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if let GroupError::Denied(Denial::Uncopied(refusal)) = &error
                && wait.retries(refusal).await
            {
                continue;
            }
            return Err(error);
        }
    }

    /// Creates or changes a queue, and returns whether it is new. None if it is not as the request expects.
    #[boxed]
    pub(super) async fn apply_settings(
        &self,
        request: Configure,
    ) -> Result<Option<bool>, GroupError> {
        let queue = [request.queue.clone()];
        if !request.only_make
            && let Ok(current) = self.consumed_topics(&queue[0]).await
        {
            let kept = self.with_priorities(&queue[0], request.change.settings.topics.clone());
            for removed in &current - &kept {
                self.topics.report_bounds(&removed, &queue).await;
            }
        }
        let (topics, is_plain) = (request.change.settings.topics.clone(), request.only_make);
        let is_new = self.after_letters(&queue[0], request).await?;
        if is_new.is_some() && !is_plain && self.queue_details(&queue[0]).await.is_ok_and(|it| it.0)
        {
            for topic in topics {
                if let Some(topic) = self.node.find_topic(&topic) {
                    Box::pin(self.reminder_topics.mark(topic.entry.id)).await;
                }
            }
        }
        Ok(is_new)
    }

    /// Restarts partitions of a queue at these positions.
    pub(crate) async fn reset(
        &self,
        queue: &GroupName,
        positions: Vec<Position>,
    ) -> Result<(), GroupError> {
        let topics = BTreeSet::from_iter(positions.iter().map(|at| at.topic));
        for topic in self.node.names(topics.into_iter()).into_values() {
            self.check_reminder_reset(queue, &topic, &positions).await?;
            self.topics
                .report_bounds(&topic, std::slice::from_ref(queue))
                .await;
        }
        let request = ResetQueue {
            queue: queue.clone(),
            positions,
        };
        self.after_letters(queue, request).await
    }

    /// Waits until the queue's dead letters are copied, or fails as its deletion would. A missing queue has none.
    #[boxed]
    pub async fn await_letters(&self, queue: &GroupName) -> Result<(), GroupError> {
        let mut wait = CopyWait::new();
        loop {
            let uncopied = match self.exits(queue).await {
                Ok((_, uncopied)) => uncopied,
                Err(GroupError::Denied(Denial::NoQueue(_))) => return Ok(()),
                Err(error) => return Err(error),
            };
            let Err(refusal) = uncopied.check(queue) else {
                return Ok(());
            };
            if !wait.retries(&refusal).await {
                return Err(GroupError::Denied(refusal.into()));
            }
        }
    }

    /// Deletes a queue once its dead letters are copied.
    pub async fn delete_queue(&self, queue: &GroupName) -> Result<(), GroupError> {
        self.delete_queue_with(queue, false).await
    }

    /// As [`delete_queue`](Self::delete_queue). With `force`, uncopied letters are deleted too.
    #[boxed]
    pub async fn delete_queue_with(
        &self,
        queue: &GroupName,
        force: bool,
    ) -> Result<(), GroupError> {
        let deleted = match force {
            false => self.after_letters(queue, DeleteQueue(queue.clone())).await,
            true => {
                self.coordinators
                    .request(queue, ForceDelete(queue.clone()))
                    .await
            }
        };
        // A refused deletion must leave the SQS attributes, and a retry must remove what an earlier attempt left.
        if matches!(
            deleted,
            Ok(()) | Err(GroupError::Denied(Denial::NoQueue(_)))
        ) {
            self.full.forget(queue);
            self.message_reader.wait_times.forget(queue);
            self.message_reader.task_metrics.forget(queue);
            Box::pin(self.topics.sqs().clear(queue.as_str())).await?;
        }
        deleted
    }

    /// How messages have left the queue, and its uncopied letters.
    #[boxed]
    pub async fn exits(&self, queue: &GroupName) -> Result<(Exits, Uncopied), GroupError> {
        let request = ReadExits(queue.clone());
        self.coordinators.request(queue, request).await
    }
}
