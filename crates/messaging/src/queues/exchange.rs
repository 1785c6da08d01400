//! Acquires that carry acknowledgements, which share one append with the new locks (PROTOCOL Q29).

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::acknowledge::may_kill;
use super::acquire::overdue_after;
use super::disconnects::Reserving;
use super::results::{ResultOutcome, StoreResults};
use super::{
    Acknowledge, Acquire, Deliveries, JobTerms, Message, Nothing, Receiver, Reserve, find,
};
use crate::GroupError;
use crate::budget::Share;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Action, LockLost, Reservation, Token};

/// The response is none if the acknowledgements have changed nothing, and need a request of their own.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AcknowledgeAndReserve(
    pub(super) Vec<(Token, Action)>,
    pub(super) Reserve,
    #[serde(default, skip_serializing_if = "Option::is_none")] pub(super) Option<StoreResults>,
);

/// A response that does not wait for a commit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub(super) state_id: u64,
    results: Vec<Result<(), LockLost>>,
    pub(super) reserved: Result<Reservation, Nothing>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) stored: Vec<ResultOutcome>,
}

coordinator_request!(
    AcknowledgeAndReserve,
    "/queue/acknowledge-and-reserve",
    Option<Applied>,
    |asked, context| {
        let AcknowledgeAndReserve(actions, reserve, store) = asked;
        let (now, queue) = (context.now, reserve.queue.clone());
        if may_kill(&actions) && find(context, &queue)?.defers_deaths(now) {
            return Ok(None);
        }
        let stored = store.map_or(Ok(Vec::new()), |it| it.apply(context))?;
        let results = Acknowledge { queue, actions }.apply(context)?;
        // Without a change, no commit would show that this node still leads.
        if !context.changes() {
            return Ok(None);
        }
        Ok(Some(Applied {
            state_id: context.state_id,
            results,
            reserved: reserve.apply(context)?,
            stored,
        }))
    }
);

/// Commits the deferred changes, and returns whether the coordinator still has this state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CommitDeferred(pub(super) u64);

coordinator_request!(
    CommitDeferred,
    "/queue/commit-deferred",
    bool,
    |asked, context| Ok(asked.0 == context.state_id)
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// They were not sent, or their outcome is unknown.
    Unconfirmed,
    /// The coordinator's state with this id has them.
    Applied(u64),
    Committed,
}

/// The acknowledgements of one acquire.
pub(super) struct Acknowledgements {
    actions: Vec<(Token, Action)>,
    results: Vec<Result<(), LockLost>>,
    /// The results of jobs, and what has become of each.
    store: Option<StoreResults>,
    stored: Vec<ResultOutcome>,
    stage: Stage,
}

impl Acknowledgements {
    pub(super) fn new(actions: Vec<(Token, Action)>) -> Self {
        Self::with_results(actions, None)
    }

    fn with_results(actions: Vec<(Token, Action)>, store: Option<StoreResults>) -> Self {
        let stage = match actions.is_empty() && store.is_none() {
            true => Stage::Committed,
            false => Stage::Unconfirmed,
        };
        Self {
            actions,
            results: Vec::new(),
            store,
            stored: Vec::new(),
            stage,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.actions.is_empty() && !self.has_results()
    }

    pub(super) fn has_results(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.actions.len()
    }

    pub(super) fn may_kill(&self) -> bool {
        may_kill(&self.actions)
    }

    /// Adds those of another acquire, before any are sent.
    pub(super) fn include(&mut self, other: &Self) {
        self.actions.extend_from_slice(&other.actions);
        if !other.is_empty() {
            self.stage = Stage::Unconfirmed;
        }
    }

    /// What has become of some that were included, for their acquire to [`adopt`](Self::adopt).
    pub(super) fn outcome_of(&self, first: usize, count: usize) -> Self {
        let results = self.results.get(first..first + count).unwrap_or_default();
        Self {
            results: results.to_vec(),
            stage: self.stage,
            ..Self::new(Vec::new())
        }
    }

    pub(super) fn adopt(&mut self, outcome: Self) {
        if !self.is_empty() {
            (self.results, self.stage) = (outcome.results, outcome.stage);
        }
    }

    pub(super) fn has_lost(&self) -> bool {
        self.results.iter().any(Result::is_err)
            || self.stored.iter().any(|it| *it != ResultOutcome::Stored)
    }

    /// The id of the state in which they wait for a commit.
    pub(super) fn applied_in(&self) -> Option<u64> {
        match self.stage {
            Stage::Applied(state_id) => Some(state_id),
            Stage::Unconfirmed | Stage::Committed => None,
        }
    }

    /// A later change of that state is committed.
    pub(super) fn on_commit(&mut self) {
        self.stage = Stage::Committed;
    }
}

/// The outcome of an acquire whose acknowledgements are committed.
#[derive(Debug)]
pub struct Exchanged {
    /// The result of each acknowledgement.
    pub results: Vec<Result<(), LockLost>>,
    /// As from [`Deliveries::acquire`].
    pub acquired: Result<(Vec<Message>, Share), GroupError>,
}

impl Deliveries {
    /// Acknowledges messages and acquires the next ones. It does not wait for any if a lock was lost, or after `stop`.
    /// With acknowledgements, it creates no queue. Safe to cancel.
    ///
    /// # Errors
    /// The acknowledgements may or may not have taken effect, and can be repeated.
    pub async fn exchange(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
        acquire: &Acquire,
        stop: &CancellationToken,
    ) -> Result<Exchanged, GroupError> {
        Ok(self
            .exchange_with(queue, None, actions, acquire, None, stop)
            .await?
            .1)
    }

    /// As [`exchange`](Self::exchange), with the results of jobs. It does not wait unless all of those are stored.
    #[boxed]
    pub(crate) async fn exchange_with(
        &self,
        queue: &GroupName,
        store: Option<StoreResults>,
        actions: Vec<(Token, Action)>,
        acquire: &Acquire,
        terms: Option<&mut JobTerms>,
        stop: &CancellationToken,
    ) -> Result<(Vec<ResultOutcome>, Exchanged), GroupError> {
        let mut acks = Acknowledgements::with_results(actions, store);
        let acquired = tokio::select! {
            acquired = self.acquire_after(queue, acquire, Receiver::Consumer, &mut acks, terms, stop) => acquired,
            () = overdue_after(stop) => Ok(Default::default()),
        };
        match acquired {
            Err(error) if acks.is_empty() || acks.stage == Stage::Unconfirmed => Err(error),
            acquired => {
                self.commit(queue, &mut acks).await?;
                let results = acks.results;
                Ok((acks.stored, Exchanged { results, acquired }))
            }
        }
    }

    /// Reserves messages once the acknowledgements are applied, because those may free some.
    pub(super) async fn reserve_after(
        &self,
        queue: &GroupName,
        reserve: Reserve,
        acks: &mut Acknowledgements,
    ) -> Result<Reserving<Result<Reservation, Nothing>>, GroupError> {
        let reader = &self.queues.message_reader;
        if acks.stage == Stage::Unconfirmed {
            let request =
                AcknowledgeAndReserve(acks.actions.clone(), reserve.clone(), acks.store.clone());
            let reserving = reader.reserve(queue, request, |it| {
                it.as_ref().and_then(|it| it.reserved.as_ref().ok())
            });
            let reserving = reserving.await?;
            if let Some(applied) = reserving.response {
                acks.stage = Stage::Applied(applied.state_id);
                (acks.results, acks.stored) = (applied.results, applied.stored);
                return Ok(Reserving {
                    response: applied.reserved,
                    give_back: reserving.give_back,
                });
            }
            self.commit(queue, acks).await?;
        }
        reader.reserve(queue, reserve, |it| it.as_ref().ok()).await
    }

    /// Returns once the acknowledgements are committed. If their coordinator has dropped its state, it repeats them.
    pub(super) async fn commit(
        &self,
        queue: &GroupName,
        acks: &mut Acknowledgements,
    ) -> Result<(), GroupError> {
        let is_committed = match std::mem::replace(&mut acks.stage, Stage::Unconfirmed) {
            Stage::Unconfirmed => false,
            Stage::Applied(id) => self.coordinators.request(queue, CommitDeferred(id)).await?,
            Stage::Committed => true,
        };
        if let Some(store) = acks.store.clone().filter(|_| !is_committed) {
            acks.stored = self.coordinators.request(queue, store).await?;
        }
        if !is_committed && !acks.actions.is_empty() {
            acks.results = self.acknowledge(queue, acks.actions.clone()).await?;
        }
        acks.on_commit();
        Ok(())
    }
}
