//! Appends many records at once, each under its own idempotency key.

use std::collections::BTreeMap;

use super::validate::RecordLimit;
use super::{Once, Writer, batching, owned};
use crate::ProduceError;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_node::partition::AppendRequest;

impl Writer {
    /// Appends copies of stored records in order, with one request for each partition. A retry may group them
    /// differently. Neither the topic's schema nor its size limit applies.
    pub(crate) async fn copy_each_once(
        &self,
        name: &TopicName,
        records: Vec<(String, Record)>,
    ) -> Result<(), ProduceError> {
        let (topic, now) = (self.node.existing_topic(name).await?, self.node.now());
        let mut batches = BTreeMap::<Partition, Vec<_>>::new();
        for (key, record) in records {
            let (once, record) = (Once::Key(key), [(None, record)]);
            let mark = |spread| once.marking(&record, now, spread);
            let mut marking = mark(self.spread_of(&topic, &record, &once, now, mark).await?);
            marking.limit = Some(RecordLimit::FromQueue);
            for (partition, batch, _) in batching::batches(&topic, &record, now, &marking)? {
                batches.entry(partition).or_default().push(owned(batch));
            }
        }
        let requests = batches.into_iter().map(|(partition, batches)| {
            let expected = None;
            (partition, AppendRequest { batches, expected })
        });
        self.append_finishing(&topic, requests.collect()).await
    }
}
