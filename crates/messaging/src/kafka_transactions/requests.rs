//! The requests about Kafka transactions that nodes send to each other's coordinators.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::coordinators::coordinator_request;
use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::transaction::{Participants, ProducerEpoch, Refusal, TransactionalId};
use pilgrimage_core::types::GroupName;

/// Returns a producer's open transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Verify {
    pub(super) id: u128,
    pub(super) producer: ProducerEpoch,
}

coordinator_request!(Verify, "/kafka-transaction/verify", Result<(TransactionKey, Participants), Refusal>, |asked, context| {
    let verify = |it: &mut TransactionalId| Ok((it.verify(asked.producer)?, it.participants.clone()));
    Ok(context.change_id(asked.id, None, verify).unwrap_or(Err(Refusal::UnknownProducer)))
}, confirmed);

/// Returns how to end a transaction; none if its coordinator still will.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DecideOrphan(pub(super) TransactionKey);

coordinator_request!(
    DecideOrphan,
    "/kafka-transaction/orphan",
    Option<Decision>,
    |asked, context| {
        let state = context.transactional_id(asked.0.id);
        Ok(state.map_or(Some(Decision::Abort), |it| it.decision_for_orphan(asked.0)))
    },
    confirmed
);

/// Tells a group the decision.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EndOffsets {
    pub(super) group: GroupName,
    pub(super) key: TransactionKey,
    pub(super) decision: Decision,
}

coordinator_request!(
    EndOffsets,
    "/kafka-transaction/end-offsets",
    (),
    |asked, context| {
        context.classic(&asked.group, |group| {
            group.end_transaction(asked.key, asked.decision)
        });
        Ok(())
    },
    confirmed
);

/// Returns the oldest transactions that are open or ending, at most so many.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ListActive(pub(super) usize);

coordinator_request!(
    ListActive,
    "/kafka-transaction/list",
    Vec<TransactionalId>,
    |asked, context| {
        let mut active: Vec<_> = context.active_ids().collect();
        active.sort_by_key(|it| it.started);
        Ok(active.into_iter().take(asked.0).cloned().collect())
    }
);

/// Aborts the open transaction of an id, and returns its state afterwards.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Abort(pub(super) u128);

coordinator_request!(
    Abort,
    "/kafka-transaction/abort",
    Option<TransactionalId>,
    |asked, context| {
        context.change_id(asked.0, None, TransactionalId::abort);
        Ok(context.transactional_id(asked.0).map(Cow::into_owned))
    },
    confirmed
);
