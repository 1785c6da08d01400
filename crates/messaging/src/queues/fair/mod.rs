//! Changes the fairness of queues, and pauses them (PROTOCOL Q27).

pub(crate) mod keys;
mod patch;
mod read_ahead;

pub use patch::{FairnessPatch, QueueControls};

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ConfigState, QueueChange, Queues, find, keep, store_whole};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::{GroupError, Listed};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::{Fairness, Token};
use pilgrimage_node::coordinator::Context;

/// Gives a queue a fairness and urgent topics that are already checked.
pub(super) fn store(
    context: &mut Context<'_>,
    name: &GroupName,
    fairness: Fairness,
    urgent: BTreeSet<TopicName>,
) -> Result<(), Denial> {
    let (now, wall, topics) = (context.now, context.wall, context.topics.clone());
    let queue = find(context, name)?;
    if queue.set_fairness(fairness) | queue.set_urgent(urgent, &topics) {
        // The whole state must show which locks have expired, and includes these changes.
        queue.tick(now, wall);
        store_whole(context, name)?;
        context.notify();
    }
    Ok(())
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SetFairness(GroupName, FairnessPatch);

coordinator_request!(
    SetFairness,
    "/queue/set-fairness",
    (),
    |asked, context| {
        let state = ConfigState::of(find(context, &asked.0)?);
        let change = QueueChange {
            fairness: asked.1,
            ..state.config.settings.clone().into()
        };
        let config = change.apply(&state)?;
        store(context, &asked.0, config.fairness, config.urgent)
    },
    confirmed
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SetPaused(GroupName, bool);

coordinator_request!(
    SetPaused,
    "/queue/set-paused",
    (),
    |asked, context| {
        let now = context.now;
        let queue = find(context, &asked.0)?;
        if queue.set_paused(asked.1) {
            // After a resume, retention spares its messages for a week, even if its workers were stopped long before.
            queue.note_consumer(now);
            store_whole(context, &asked.0)?;
            context.notify();
        }
        Ok(())
    },
    confirmed
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ListPaused;

coordinator_request!(
    ListPaused,
    "/queue/list-paused",
    Vec<(GroupName, ())>,
    |_asked, context| {
        let paused = context.queues().filter(|(_, queue)| queue.is_paused());
        Ok(paused.map(|(name, _)| (name.clone(), ())).collect())
    }
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SetSpentRates(GroupName, Vec<(Token, u64)>);

coordinator_request!(SetSpentRates, "/queue/spent-rates", (), |asked, context| {
    let (now, wall) = (context.now, context.wall);
    let change = find(context, &asked.0)?.set_spent_rates(&asked.1, now, wall);
    keep(context, asked.0, Vec::from_iter(change), false);
    Ok(())
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FreeSlots(GroupName, Vec<Token>);

coordinator_request!(FreeSlots, "/queue/free-slots", (), |asked, context| {
    find(context, &asked.0)?.free_slots(&asked.1);
    Ok(())
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UndoLeases(GroupName, Vec<Token>);

coordinator_request!(UndoLeases, "/queue/undo-leases", (), |asked, context| {
    let changes = find(context, &asked.0)?.undo_leases(&asked.1);
    keep(context, asked.0, changes, true);
    Ok(())
});

impl Queues {
    /// Returns messages to a subscription's queue without using an attempt.
    #[boxed]
    pub async fn undo_leases(
        &self,
        queue: &GroupName,
        tokens: Vec<Token>,
    ) -> Result<(), GroupError> {
        self.coordinators
            .request(queue, UndoLeases(queue.clone(), tokens))
            .await
    }

    /// Changes the fairness and the limits of an existing queue.
    #[boxed]
    pub async fn set_fairness(
        &self,
        queue: &GroupName,
        patch: FairnessPatch,
    ) -> Result<(), GroupError> {
        self.coordinators
            .request(queue, SetFairness(queue.clone(), patch))
            .await
    }

    /// Pauses or resumes a queue.
    #[boxed]
    pub async fn set_paused(&self, queue: &GroupName, is_paused: bool) -> Result<(), GroupError> {
        self.coordinators
            .request(queue, SetPaused(queue.clone(), is_paused))
            .await
    }

    /// The fairness, the limits and the pause of a queue that is known to exist.
    #[boxed]
    pub async fn controls(&self, queue: &GroupName) -> Result<QueueControls, GroupError> {
        let state = self.message_reader.state(queue).await?;
        Ok(QueueControls {
            urgent: state.urgent.iter().map(TopicName::to_string).collect(),
            ..QueueControls::new(state.fairness, state.is_paused)
        })
    }

    /// The paused queues, by name.
    #[boxed]
    pub async fn paused(&self) -> Listed<GroupName> {
        let listed = self.coordinators.request_all(ListPaused).await;
        Listed {
            all: listed.all.into_iter().map(|(name, ())| name).collect(),
            missing: listed.missing,
            more: false,
        }
    }

    /// Tells a subscription's queue that these messages need no slots of their keys until their locks are renewed.
    #[boxed]
    pub async fn free_slots(
        &self,
        queue: &GroupName,
        tokens: Vec<Token>,
    ) -> Result<(), GroupError> {
        let request = FreeSlots(queue.clone(), tokens);
        self.coordinators
            .request_early(queue, request, true)
            .await?;
        Ok(())
    }

    /// Tells a subscription's queue for how many more milliseconds the key of each message has used up its `key_rate`.
    #[boxed]
    pub async fn set_spent_rates(
        &self,
        queue: &GroupName,
        spent: Vec<(Token, u64)>,
    ) -> Result<(), GroupError> {
        let request = SetSpentRates(queue.clone(), spent);
        // The requests have begun already, so a commit is not worth waiting for.
        self.coordinators
            .request_early(queue, request, true)
            .await
            .map(drop)
    }
}
