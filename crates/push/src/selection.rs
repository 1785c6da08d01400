//! Decides which of its queue's messages a subscription sends (PROTOCOL Q21).

use std::borrow::Cow;
use std::sync::Arc;

use crate::webhook::secrets::Secrets;
use crate::{Definition, SubscriptionError};
use pilgrimage_core::record::{RedrivenCopy, StoredRecord};
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};
use pilgrimage_messaging::Message;
use pilgrimage_messaging::consumers::Admits;
use pilgrimage_messaging::queues::routing::FilterHistory;
use pilgrimage_metadata::View;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_render::Decoded;
use pilgrimage_render::filter::Filter;

/// The compiled filters of a subscription.
pub(crate) struct Selection {
    queue: GroupName,
    created_at: Timestamp,
    pub(crate) filter: Arc<Filter>,
    pub(crate) earlier: FilterHistory<Arc<Filter>>,
}

impl Selection {
    pub(crate) fn new(of: &Definition, secrets: &Secrets) -> Result<Self, SubscriptionError> {
        let earlier = &secrets.earlier_filters;
        Ok(Self {
            queue: of.queue.clone(),
            created_at: of.created_at,
            filter: Arc::new(secrets.conditions().compile()?),
            earlier: earlier.try_map(|it| it.compile().map(Arc::new))?,
        })
    }

    /// Whether it excludes no record.
    pub(crate) fn is_open(&self) -> bool {
        self.filter.is_open() && self.earlier.filters().all(|it| it.is_open())
    }

    /// Whether it may read the whole of a record.
    pub(crate) fn reads_values(&self) -> bool {
        self.filter.reads_values() || self.earlier.filters().any(|it| it.reads_values())
    }

    /// Whether the message is to be sent. This removes the mark of a redrive, which the endpoint does not get.
    pub(crate) fn admit(&self, message: &mut Message, topic: TopicId, view: &View) -> bool {
        let (partition, stored) = (message.partition, &mut message.record);
        let is_admitted = self.admits(PartitionKey { topic, partition }, stored, view);
        if self.is_own_copy(topic, stored) {
            let headers = &mut stored.record.headers;
            headers.retain(|(name, _)| !RedrivenCopy::is_header(name));
        }
        is_admitted
    }

    fn is_own_copy(&self, topic: TopicId, stored: &StoredRecord) -> bool {
        let copy = RedrivenCopy::of_record(topic, &stored.record);
        copy.is_some_and(|it| it.is_for(&self.queue))
    }

    /// Whether the record matches the filter under which it was written, or is a redriven dead letter, which has matched
    /// before.
    pub(crate) fn admits(&self, key: PartitionKey, stored: &StoredRecord, view: &View) -> bool {
        let mut record = Cow::Borrowed(&stored.record);
        if self.is_own_copy(key.topic, stored) {
            if self.created_at <= stored.timestamp {
                return true;
            }
            // An older copy was meant for a deleted subscription of this name. Its mark must not match a search for text.
            let headers = &mut record.to_mut().headers;
            headers.retain(|(name, _)| !RedrivenCopy::is_header(name));
        }
        let mut earlier = self.earlier.in_partition(key, view);
        let found = earlier.find(|(end, _)| stored.offset.0 < *end);
        let filter = found.map_or(&self.filter, |(_, filter)| filter);
        filter.lets_through(&*record, &Decoded::default())
    }

    /// The selection for lists and traces, which do not send the records.
    pub(crate) fn in_view(self, view: Arc<View>) -> impl Admits {
        InView(self, view)
    }
}

struct InView(Selection, Arc<View>);

impl Admits for InView {
    fn admits(&self, topic: TopicId, partition: Partition, record: &StoredRecord) -> bool {
        self.0
            .admits(PartitionKey { topic, partition }, record, &self.1)
    }
}

/// A filter may hold secrets.
impl std::fmt::Debug for InView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the filter of {}", self.0.queue)
    }
}
