//! Checks the records of a transaction before anything is created or decided.

use std::collections::BTreeMap;

use super::{Storing, TransactionRequest, Transactions};
use crate::write::validate;
use crate::{GroupError, ProduceError};
use pilgrimage_core::record::{Fingerprint, Record};
use pilgrimage_core::types::{Partition, TopicName, limits};
use pilgrimage_node::node::TopicError;

/// For each topic, the indexes of its records in the request, and the records.
pub(super) type ByTopic<'a> =
    BTreeMap<&'a TopicName, (Vec<usize>, Vec<(Option<Partition>, Record)>)>;

/// Records that were checked against their topics' schemas.
pub(super) struct CheckedRecords<'a> {
    pub(super) topics: ByTopic<'a>,
    /// Their part of the transaction's fingerprint.
    pub(super) sum: Fingerprint,
    /// Why a schema refuses one. That does not apply to the retry of a decided transaction.
    pub(super) refusal: Option<ProduceError>,
}

/// Groups the records, unless there are too many for a transaction.
pub(super) fn by_topic(request: &TransactionRequest) -> Result<ByTopic<'_>, GroupError> {
    let mut topics = ByTopic::new();
    for (index, (topic, partition, record)) in request.records.iter().enumerate() {
        let of_topic = topics.entry(topic).or_default();
        of_topic.0.push(index);
        of_topic.1.push((*partition, record.clone()));
    }
    let bytes = request.records.iter().map(|(.., record)| record.size());
    if limits::TRANSACTION_BYTES < bytes.sum() || limits::TRANSACTION_PARTITIONS < topics.len() {
        return Err(GroupError::TransactionTooLarge);
    }
    Ok(topics)
}

impl Transactions {
    /// Checks that each record's partition exists, or would if its topic were created.
    pub(super) async fn check_destinations(
        &self,
        topics: &ByTopic<'_>,
        storing: Storing<'_>,
    ) -> Result<(), GroupError> {
        for (name, (indexes, records)) in topics {
            let checked = match self.node.known_topic(name).await? {
                None if storing.are_copies => Err(TopicError::NotFound((*name).clone()).into()),
                None => validate::for_new_topic(
                    name,
                    &self.node.options().defaults,
                    records,
                    self.node.now(),
                ),
                Some(topic) => records.iter().try_for_each(|(partition, _)| {
                    let partitions = topic.partitions.len() as u32;
                    Ok(validate::partition(name, *partition, partitions)?)
                }),
            };
            checked.map_err(|error| error.in_request(indexes))?;
        }
        Ok(())
    }

    pub(super) async fn check_records<'a>(
        &self,
        mut topics: ByTopic<'a>,
        encode: bool,
    ) -> Result<CheckedRecords<'a>, GroupError> {
        let (mut sum, mut refusal, mut bytes) = (Fingerprint::default(), None, 0);
        for (name, (indexes, records)) in &mut topics {
            records.iter_mut().for_each(|it| it.1.make_well_formed());
            let checked = self
                .enforcement
                .check_records(name, std::mem::take(records), encode);
            let checked = checked.await.map_err(|error| error.in_request(indexes))?;
            let refused = checked.refusal.map(|error| error.in_request(indexes));
            (*records, refusal) = (checked.records, refusal.or(refused));
            // Encoding can make records larger.
            bytes += records.iter().map(|(_, it)| it.size()).sum::<usize>();
            if limits::TRANSACTION_BYTES < bytes {
                return Err(GroupError::TransactionTooLarge);
            }
            sum.add_bytes(name.as_str().as_bytes());
            match checked.fingerprint {
                Some(fingerprint) => sum.add_bytes(&fingerprint),
                None => {
                    for (partition, record) in records.iter() {
                        sum.add(partition.map(|partition| partition.0), record);
                    }
                }
            }
        }
        Ok(CheckedRecords {
            topics,
            sum,
            refusal,
        })
    }
}
