//! Has the coordinator of a transaction decide it, or return its earlier decision.

use uuid::Uuid;

use super::draft::Draft;
use super::requests::{Decided, Judge};
use super::{TransactionRequest, Transactions, fingerprint};
use crate::coordinators::error::Denial;
use crate::groups::requests::Commit;
use crate::queues::Acknowledge;
use crate::{GroupError, Once, ProduceError};
use pilgrimage_core::record::{Fingerprint, hash_key};
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::Undecided;

/// What a transaction shares with its retries.
pub(crate) struct Name {
    /// The idempotency key, within its group and queue.
    pub(super) key: String,
    /// The hash of that key.
    pub(crate) number: u128,
    /// The name whose coordinator decides.
    pub(super) coordinator: GroupName,
}

impl Name {
    pub(super) fn of(request: &TransactionRequest) -> Result<Self, GroupError> {
        if let Some(key) = request.key.clone() {
            Once::Key(key).check().map_err(GroupError::Produce)?;
        }
        let key = request
            .key
            .clone()
            .unwrap_or_else(|| Uuid::new_v4().to_string());
        let group = request.offsets.as_ref().map(|finished| &finished.group);
        let queue = request.messages.as_ref().map(|finished| &finished.queue);
        Self::within(group, queue, &key)
    }

    pub(crate) fn within(
        group: Option<&GroupName>,
        queue: Option<&GroupName>,
        key: &str,
    ) -> Result<Self, GroupError> {
        // A key is known to one coordinator: under another group or queue it is another one.
        let key = match (group, queue) {
            // No name has a plus.
            (Some(group), Some(queue)) => format!("{group}+{queue}/{key}"),
            (Some(one), None) | (None, Some(one)) => format!("{one}/{key}"),
            (None, None) => format!("/{key}"),
        };
        let key = format!("transaction/{key}");
        let number = u128::from_le_bytes(hash_key(key.as_bytes()));
        let coordinator = match group.or(queue) {
            Some(name) => name.clone(),
            None => format!("{number:032x}").parse()?,
        };
        Ok(Self {
            key,
            number,
            coordinator,
        })
    }
}

impl Transactions {
    /// What the transaction finishes, with its fingerprint. `sum` covers its records.
    pub(super) async fn judge_of(
        &self,
        request: &TransactionRequest,
        name: &Name,
        mut sum: Fingerprint,
    ) -> Result<Judge, GroupError> {
        let mut commit = None;
        if let Some(finished) = &request.offsets {
            let offsets = self.groups.offsets_of(&finished.places).await?;
            self.groups.check_ends(&finished.places).await?;
            sum.add_bytes(fingerprint::of_offsets(&finished.group, &offsets).as_bytes());
            commit = Some(Commit {
                group: finished.group.clone(),
                member: finished.member,
                offsets,
                begins: self.groups.begins_of(&finished.places).await?,
            });
        }
        let acknowledge = request.messages.as_ref().map(|finished| {
            sum.add_bytes(fingerprint::of_actions(&finished.queue, &finished.actions).as_bytes());
            Acknowledge {
                queue: finished.queue.clone(),
                actions: finished.actions.clone(),
            }
        });
        let transaction = Undecided {
            key: name.number,
            fingerprint: u128::from_le_bytes(sum.finish()),
            decider: self.coordinators.coordinator_of(&name.coordinator).await?.1,
        };
        Ok(Judge {
            transaction,
            commit,
            acknowledge,
        })
    }

    /// Returns the decision. A schema's `refusal` fails only a transaction that was not decided before.
    pub(super) async fn reach_decision(
        &self,
        coordinator: &GroupName,
        mut judge: Judge,
        draft: Draft<'_>,
        refusal: Option<ProduceError>,
    ) -> Result<Decided, GroupError> {
        // Beside a group, the queue has another coordinator, which must hold the messages first.
        let held = judge.acknowledge.take_if(|_| judge.commit.is_some());
        let is_new = |name: &&TopicName| self.node.find_topic(name).is_none();
        if (held.is_some() || refusal.is_some() || draft.topics.keys().any(is_new))
            && let Some(known) = self
                .coordinators
                .request(coordinator, judge.clone())
                .await?
        {
            return Ok(known);
        }
        match (refusal, held) {
            (Some(refusal), _) => Err(GroupError::Produce(refusal)),
            (None, Some(held)) => self.decide_with(coordinator, judge, held, draft).await,
            (None, None) => self.decide_alone(coordinator, judge, draft).await,
        }
    }

    /// Decides a transaction that has one coordinator. Only a queue with `key_ordered` needs two phases.
    async fn decide_alone(
        &self,
        coordinator: &GroupName,
        mut judge: Judge,
        draft: Draft<'_>,
    ) -> Result<Decided, GroupError> {
        let drafted = match self.draft(Uuid::new_v4().as_u128(), draft).await {
            Ok(drafted) => drafted,
            // What was decided before will happen, also if it could not be decided now.
            Err(error) => {
                let known = self.coordinators.request(coordinator, judge).await;
                return known.ok().flatten().ok_or(error);
            }
        };
        match self.decide(coordinator, judge.clone(), drafted).await {
            Err(error @ GroupError::Denied(Denial::KeyOrdered)) => {
                let held = judge.acknowledge.take().ok_or(error)?;
                self.decide_with(coordinator, judge, held, draft).await
            }
            decided => decided,
        }
    }
}
