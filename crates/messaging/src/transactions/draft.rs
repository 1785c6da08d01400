//! Builds the batches of a transaction, for its coordinator to decide on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::checks::ByTopic;
use super::requests::Decided;
use super::{Storing, Transactions};
use crate::write::batching::{self, Spread};
use crate::write::rehearse::check_first_append;
use crate::write::validate::RecordLimit;
use crate::{GroupError, Once, ProduceError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Partition, Timestamp, TopicName, limits};
use pilgrimage_node::coordinator::TransactionAppend;
use pilgrimage_node::node::{Claim, Topic, TopicError};
use pilgrimage_node::partition::AppendError;

/// What the batches of a transaction are built from.
#[derive(Clone, Copy)]
pub(super) struct Draft<'a> {
    pub(super) topics: &'a ByTopic<'a>,
    pub(super) once: &'a Once,
    pub(super) storing: Storing<'a>,
    pub(super) now: Timestamp,
    /// The partition of the coordinator that decides.
    pub(super) decider: Partition,
    pub(super) claim: Claim,
}

impl Transactions {
    /// The batches of a transaction. They leave the trace context out if it would make them too large.
    pub(super) async fn draft(
        &self,
        id: u128,
        mut draft: Draft<'_>,
    ) -> Result<Decided, GroupError> {
        loop {
            match self.draft_and_create(id, draft).await {
                Err(GroupError::TransactionTooLarge) if draft.storing.trace.is_some() => {
                    draft.storing.trace = None
                }
                drafted => return drafted,
            }
        }
    }

    /// Builds the batches, and creates their topics if need be.
    async fn draft_and_create(&self, id: u128, draft: Draft<'_>) -> Result<Decided, GroupError> {
        let is_missing = |name: &&TopicName| self.node.find_topic(name).is_none();
        if !draft.storing.are_copies && draft.topics.keys().any(is_missing) {
            // A first pass creates nothing, so that a refusal for one topic leaves no other behind.
            let names = Vec::from_iter(draft.topics.keys().copied());
            let planned = self.topics.plan_missing(&names).await?;
            self.draft_with(id, draft, &planned).await?;
        }
        self.draft_with(id, draft, &BTreeMap::new()).await
    }

    /// Builds the batches, where `planned` topics stand in for missing ones.
    #[boxed]
    async fn draft_with(
        &self,
        id: u128,
        draft: Draft<'_>,
        planned: &BTreeMap<TopicName, Arc<Topic>>,
    ) -> Result<Decided, GroupError> {
        let Draft {
            topics,
            once,
            storing,
            now,
            decider,
            claim,
        } = draft;
        let (mut batches, mut spread) = (Vec::new(), Vec::new());
        for (name, (indexes, records)) in topics {
            let topic = match planned.get(*name) {
                Some(planned) => planned.clone(),
                None if storing.are_copies => self.node.existing_topic(name).await?,
                None => self.topics.topic_for_produce(name).await?,
            };
            // It may have been created since the records were checked.
            if let Some(refusal) = crate::enforcement::missing_key(&topic, records) {
                return Err(refusal.in_request(indexes).into());
            }
            let mut marking = once.marking(records, now, Spread::of(&topic));
            (marking.trace, marking.compress) = (storing.trace.cloned(), storing.compress);
            marking.limit = storing.are_copies.then_some(RecordLimit::FromQueue);
            if let Some(key) = &mut marking.extension.key {
                key.hash = id.to_le_bytes();
            }
            spread.push(topic.entry.settings.partitions);
            let built = batching::batches(&topic, records, now, &marking);
            for (partition, batch, _) in built.map_err(|error| error.in_request(indexes))? {
                match planned.contains_key(*name) {
                    true => check_first_append(&topic, partition, Acks::All)?,
                    false => self.check_takes(&topic, partition, claim).await?,
                }
                batches.push((topic.entry.id, partition, batch));
            }
        }
        let bytes = batches.iter().map(|(.., batch)| batch.bytes().len());
        let bytes = bytes.sum::<usize>();
        if limits::TRANSACTION_BYTES < bytes || limits::TRANSACTION_PARTITIONS < batches.len() {
            return Err(GroupError::TransactionTooLarge);
        }
        // Also a single one: it is appended until that is known, which may take longer than keys are (X4).
        let appends = batches.into_iter().map(|(topic, partition, batch)| {
            Ok(TransactionAppend {
                topic,
                partition,
                batch: Bytes::from(batch.part_of(decider)?),
            })
        });
        let appends: Result<Vec<_>, _> = appends.collect();
        Ok(Decided {
            id,
            spread,
            appends: appends.map_err(|source| ProduceError::Batch { index: 0, source })?,
            holds: None,
            appended: Vec::new(),
        })
    }

    /// What is decided must be appended, and holds readers up until it is: where nobody takes records
    /// nothing is decided.
    pub(crate) async fn check_takes(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        claim: Claim,
    ) -> Result<(), GroupError> {
        self.node.site(topic, partition).await?;
        let record = topic.place(partition).map_err(TopicError::from)?;
        let (in_sync, min) = (
            record.record.isr.len(),
            record
                .record
                .min_insync(topic.entry.settings.min_insync_replicas),
        );
        // A replica that is held out for being slow returns when it is needed (E10).
        let view = self.node.view();
        let returning = view.catalog.holds().nodes().into_iter().filter(|id| {
            let is_live = view.node(*id).is_some_and(|it| it.status.is_live());
            is_live && record.record.replica(*id).is_some() && !record.record.isr.contains(id)
        });
        if in_sync + returning.count() < min as usize {
            let partition = topic.name_of(partition);
            return Err(GroupError::Produce(ProduceError::from(
                AppendError::NotEnoughReplicas {
                    partition,
                    in_sync,
                    min,
                },
            )));
        }
        Ok(self
            .writer
            .check_space_at_leader(topic, partition, claim)
            .await?)
    }
}
