//! Separates the records that a topic refuses from those that it takes.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::staged::Staged;
use super::{Once, Produce, Writer, validate};
use crate::enforcement::Checked;
use crate::error::Refusals;
use crate::{ProduceError, RecordRefusal};
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::TraceContext;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::TopicName;
use pilgrimage_node::node::TopicError;

impl Writer {
    /// Stages the records that the topic takes, if there are any, and returns the refusals of the others. It fails only
    /// for a cause that is not one record's.
    #[boxed]
    pub async fn stage_valid(
        &self,
        topic: &TopicName,
        mut records: Vec<Addressed>,
        (encode, trace, compress): (bool, Option<TraceContext>, bool),
        how: &Produce,
    ) -> Result<(Option<Staged>, Refusals), ProduceError> {
        let mut indexes: Vec<usize> = (0..records.len()).collect();
        let mut refusals = Refusals::new();
        // A check stops at its first refusal. Each round removes all records that are refused in the same way.
        while !records.is_empty() {
            let checked = self
                .enforcement
                .check_records(topic, records.clone(), encode);
            let mut checked = checked.await?.traced(trace.clone()).compressed(compress);
            let (first, mut found) = match checked.refusal.take() {
                Some(refusal) => {
                    let all = self.enforcement.refusals(topic, &records, encode).await?;
                    (refusal, all)
                }
                None => match self.stage_if_valid(topic, &mut checked, how).await {
                    Ok(staged) => return Ok((Some(staged), refusals)),
                    Err(error) => (error, self.invalid_records(topic, &checked.records)),
                },
            };
            match &first {
                ProduceError::Record {
                    source: RecordRefusal::NoSchema(_),
                    ..
                } => return Err(first),
                ProduceError::Record { index, .. } => drop(found.insert(*index, first)),
                ProduceError::Partition(_) if !found.is_empty() => {}
                _ => return Err(first),
            }
            let mut kept = Vec::new();
            for (at, both) in indexes.into_iter().zip(records).enumerate() {
                match found.remove(&at) {
                    Some(refusal) => drop(refusals.insert(both.0, refusal)),
                    None => kept.push(both),
                }
            }
            (indexes, records) = kept.into_iter().unzip();
        }
        Ok((None, refusals))
    }

    /// An idempotency key stands for the valid records alone, so it must not be looked up with others among them.
    async fn stage_if_valid(
        &self,
        topic: &TopicName,
        checked: &mut Checked,
        how: &Produce,
    ) -> Result<Staged, ProduceError> {
        if how.once != Once::No
            && let Some((_, refusal)) = self.invalid_records(topic, &checked.records).pop_first()
        {
            return Err(refusal);
        }
        self.stage(topic, checked, how).await
    }

    fn invalid_records(&self, name: &TopicName, records: &[Addressed]) -> Refusals {
        let (topic, now) = (self.node.find_topic(name), self.node.now());
        let defaults = &self.node.options().defaults;
        let refusal = |(index, record)| {
            let checked = match &topic {
                Some(topic) => validate::record(topic, index, record, now, None),
                None => validate::for_new_topic(name, defaults, std::slice::from_ref(record), now),
            };
            Some((index, checked.err()?.in_request(&[index])))
        };
        records.iter().enumerate().filter_map(refusal).collect()
    }

    /// The `max_record_bytes` that a topic has, or would get from its first write. None if it has a schema or is
    /// compacted, and so does not keep whatever it is given.
    #[boxed]
    pub async fn room_for_any_record(&self, name: &TopicName) -> Result<Option<u32>, TopicError> {
        if name.is_internal() {
            return Err(TopicError::Reserved(name.clone()));
        }
        if self.topics.would_create(name).await? {
            return Ok(Some(self.node.options().defaults.max_record_bytes));
        }
        let topic = self.node.existing_topic(name).await?;
        topic.check_writable()?;
        let has_rules = topic.cleanup.compacts() || self.enforcement.has_schema(topic.entry.id);
        Ok((!has_rules).then_some(topic.entry.settings.max_record_bytes))
    }
}
