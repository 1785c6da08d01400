//! Checks a write without appending it.

use super::batching::{self, Spread};
use super::{Once, Produce, Writer, validate};
use crate::ProduceError;
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Offset, Partition, TopicName, TopicPartition};
use pilgrimage_metadata::View;
use pilgrimage_node::node::{Topic, TopicError};
use pilgrimage_node::partition::AppendError;

/// Refuses what the empty partition of a topic that is only planned would refuse.
pub(crate) fn check_first_append(
    planned: &Topic,
    partition: Partition,
    acks: Acks,
) -> Result<(), ProduceError> {
    let in_sync = planned
        .place(partition)
        .map_err(TopicError::from)?
        .record
        .isr
        .len();
    let min = planned.entry.settings.min_insync_replicas;
    if acks == Acks::All && in_sync < min as usize {
        let partition = planned.name_of(partition);
        return Err(AppendError::NotEnoughReplicas {
            partition,
            in_sync,
            min,
        }
        .into());
    }
    Ok(())
}

/// Refuses a condition that an empty partition does not meet.
pub(super) fn check_expects_empty(
    topic: &TopicName,
    partition: Option<Partition>,
    expected: Option<Offset>,
) -> Result<(), ProduceError> {
    let Some(expected) = expected.filter(|expected| *expected != Offset::ZERO) else {
        return Ok(());
    };
    let partition = TopicPartition {
        topic: topic.clone(),
        partition: partition.unwrap_or_default(),
    };
    Err(ProduceError::Append(AppendError::OffsetMismatch {
        partition,
        expected,
        end: Offset::ZERO,
    }))
}

impl Writer {
    /// Checks that a topic would take these records, as it is in the draft of a dry run.
    #[boxed]
    pub async fn try_write(
        &self,
        draft: &View,
        name: &TopicName,
        records: Vec<Addressed>,
        encode: bool,
    ) -> Result<(), ProduceError> {
        let topic =
            Topic::planned(draft, name).ok_or_else(|| TopicError::NotFound(name.clone()))?;
        let (catalog, now) = (draft.catalog.clone(), self.node.now());
        self.enforcement
            .check_in_draft(catalog, &topic, records.clone(), encode)
            .await?;
        let marking = Once::No.marking(&records, now, Spread::of(&topic));
        batching::batches(&topic, &records, now, &marking).map(drop)
    }

    /// Checks a write to a missing topic, so that a refused one does not create it.
    #[boxed]
    pub(super) async fn check_first_write(
        &self,
        name: &TopicName,
        records: &[Addressed],
        how: &Produce,
    ) -> Result<(), ProduceError> {
        let now = self.node.now();
        validate::for_new_topic(name, &self.node.options().defaults, records, now)?;
        how.once.check_first(name, records)?;
        check_expects_empty(name, records.first().and_then(|it| it.0), how.expected)?;
        let Some(planned) = self.topics.plan_missing(&[name]).await?.remove(name) else {
            return Ok(());
        };
        let marking = how.once.marking(records, now, Spread::of(&planned));
        let built = batching::batches(&planned, records, now, &marking)?;
        if how.expected.is_some() && 1 < built.len() {
            return Err(ProduceError::ExpectedSpansPartitions);
        }
        (built.iter())
            .try_for_each(|(partition, ..)| check_first_append(&planned, *partition, how.acks))
    }

    /// Checks that the topic would take the records now. If `creates`, a missing topic is created as by a write.
    #[boxed]
    pub async fn rehearse(
        &self,
        name: &TopicName,
        records: Vec<Addressed>,
        encode: bool,
        creates: bool,
    ) -> Result<(), ProduceError> {
        let now = self.node.now();
        let checked = self
            .enforcement
            .check_records(name, records, encode)
            .await?;
        if let Some(refusal) = checked.refusal {
            return Err(refusal);
        }
        if checked.was_missing && creates {
            let defaults = &self.node.options().defaults;
            validate::for_new_topic(name, defaults, &checked.records, now)?;
        }
        let topic = match creates {
            true => self.topics.topic_for_produce(name).await?,
            false => self.node.existing_topic(name).await?,
        };
        let marking = Once::No.marking(&checked.records, now, Spread::of(&topic));
        batching::batches(&topic, &checked.records, now, &marking).map(drop)
    }
}
