//! Appends the messages of SQS clients.

use super::batching::codec_of;
use super::validate::RecordLimit;
use super::{Placed, Produce, Writer, owned, validate};
use crate::ProduceError;
use pilgrimage_core::record::{BatchBuilder, Extension, Key, Producer, Record};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Partition, TopicName};
use pilgrimage_node::partition::{ASKS, AppendRequest};

impl Writer {
    /// Whether a message with this identity was sent in the last five minutes.
    #[boxed]
    pub async fn knows_sqs(&self, name: &TopicName, identity: &str) -> Result<bool, ProduceError> {
        let topic = self.node.existing_topic(name).await?;
        let key = Key::deduplicating(identity, self.node.now());
        let found = self.find(&topic, Partition(0), Some(key), ASKS).await?;
        Ok(found.is_some())
    }

    /// Appends records with headers of any size. With `identities`, they go to partition 0 in order, and one whose
    /// identity was sent in the last five minutes only gets the position of the first.
    #[boxed]
    pub async fn produce_sqs(
        &self,
        name: &TopicName,
        records: Vec<Record>,
        identities: Option<Vec<&str>>,
    ) -> Result<Vec<Placed>, ProduceError> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let topic = self.node.existing_topic(name).await?;
        let limit = Some(RecordLimit::Bytes(topic.entry.settings.max_record_bytes));
        let records = records.into_iter().map(|it| (None, it)).collect();
        let checked = self.enforcement.check_records(name, records, false).await?;
        let Some(identities) = identities else {
            return Ok(self
                .produce_checked(name, checked, &Produce::default(), limit)
                .await?
                .places);
        };
        checked.refusal.map_or(Ok(()), Err)?;
        let (now, mut distinct, mut batches) = (self.node.now(), Vec::new(), Vec::new());
        for (index, (record, identity)) in checked.records.iter().zip(&identities).enumerate() {
            validate::record(&topic, index, record, now, limit)?;
            if !distinct.contains(identity) {
                let extension = Extension {
                    key: Some(Key::deduplicating(identity, now)),
                    ..Extension::default()
                };
                let mut batch = BatchBuilder::marked(record.1.size() + 64, extension);
                batch.push(&record.1, now);
                batches.extend(
                    batch
                        .build(codec_of(&topic), Producer::default())
                        .map(owned),
                );
                distinct.push(*identity);
            }
        }
        let appended = self
            .append(
                &topic,
                Partition(0),
                AppendRequest {
                    batches,
                    expected: None,
                },
                Acks::All,
            )
            .await?;
        let originals = identities
            .iter()
            .filter_map(|identity| appended.get(distinct.iter().position(|it| it == identity)?));
        Ok(originals
            .map(|it| Placed::of(&topic, Partition(0), it, 0, (None, now)))
            .collect())
    }
}
