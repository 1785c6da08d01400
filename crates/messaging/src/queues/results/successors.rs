//! The records that lead from a job to its *successor*: the one that replaces it, or the one that follows its children
//! (PROTOCOL Q41 and Q43). Such a record stands in the place of the job's result, and lasts as long. From cluster level 10.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::records::{Delivery, header, result_key, results_topic};
use super::{Destination, outbox};
use crate::GroupError;
use crate::queues::MessageReader;
use crate::write::batching::{Spread, codec_of};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::{Codec, Format, JOB_CHILDREN, Record, partition_for_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Partition, Timestamp};
use pilgrimage_engine::queue::{Position, Replacement};
use pilgrimage_node::coordinator::Context;
use pilgrimage_node::node::Topic;

const SUCCESSOR: &str = "job-successor";
/// The size of a coordinator's outbox without a memory limit.
const OUTBOX_BYTES: usize = 8 * 1024 * 1024;

/// What such a record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) id: JobId,
    /// If the job has spawned, its delivery that did, and the number of its children.
    pub(crate) spawn: Option<(Delivery, u32)>,
}

impl Successor {
    pub(crate) fn of(record: &Record) -> Option<Self> {
        let children = header(record, JOB_CHILDREN).and_then(|it| it.parse().ok());
        Some(Self {
            id: header(record, SUCCESSOR)?.parse().ok()?,
            spawn: Delivery::that_wrote(record).zip(children),
        })
    }

    pub(crate) fn record(&self, job: &JobId) -> Record {
        let (key, null) = (result_key(job), Bytes::from_static(b"null"));
        let record = match self.spawn {
            Some((delivery, children)) => {
                (delivery.record(key, null)).with_header(JOB_CHILDREN, children.to_string())
            }
            None => Record {
                key: Some(key),
                value: Some(null),
                format: Format::Json,
                ..Record::default()
            },
        };
        record.with_header(SUCCESSOR, self.id.to_string())
    }
}

/// A queue's topic of results, for a coordinator that chooses the partitions itself.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SuccessorTopic {
    to: Destination,
    partitions: u32,
}

impl SuccessorTopic {
    /// Whether the outbox takes further records. If not, its copier begins at once.
    pub(crate) fn has_room(&self, context: &mut Context<'_>) -> bool {
        let partitions = (self.to.topic, (0..self.partitions).map(Partition));
        let has_room = outbox::has_room(context, partitions, 0, self.to.outbox_bytes);
        if !has_room {
            context.hasten_copies();
        }
        has_room
    }

    /// Puts records into the outbox.
    pub(crate) fn store(&self, context: &mut Context<'_>, records: impl Iterator<Item = Record>) {
        let placed = records.map(|record| {
            let key = record.key.as_deref().unwrap_or_default();
            (Partition(partition_for_key(key, self.partitions)), record)
        });
        // They are so small that they always fit into a batch.
        for (id, append) in self.to.batches(placed, context.wall).unwrap_or_default() {
            outbox::push(context, id, append, None);
            context.hasten_copies();
        }
    }

    /// The same for the jobs that an acquire has replaced.
    pub(crate) fn store_replacements(&self, context: &mut Context<'_>, all: &[Replacement]) {
        let view = context.view();
        let id = |(at, timestamp): (Position, Timestamp)| {
            let topic = view.topic_by_id(at.topic)?.name.clone();
            Some(JobId::new(topic, at.partition.0, at.offset.0, timestamp.0))
        };
        let records = all.iter().filter_map(|it| {
            let successor = Successor {
                id: id(it.successor)?,
                spawn: None,
            };
            Some(successor.record(&id(it.replaced)?))
        });
        self.store(context, records);
    }
}

impl MessageReader {
    /// How the queue's coordinator builds batches for a topic.
    pub(crate) async fn destination(
        &self,
        queue: &GroupName,
        topic: &Topic,
    ) -> Result<Destination, GroupError> {
        // The 16 coordinators together take at most a sixteenth of a memory limit.
        let limited = self.node.memory().limit().map(|it| it as usize / 256);
        let outbox_bytes = limited.unwrap_or(OUTBOX_BYTES).min(OUTBOX_BYTES);
        Ok(Destination {
            topic: topic.entry.id,
            compresses: codec_of(topic) == Codec::Zstd,
            fingerprint: Spread::of(topic).mark([0; 16]),
            coordinator: self.coordinators.coordinator_of(queue).await?.1,
            outbox_bytes: threshold("outbox_bytes", 1, outbox_bytes),
        })
    }

    /// None if the queue has no topic of results.
    #[boxed]
    pub(crate) async fn successor_topic(
        &self,
        queue: &GroupName,
    ) -> Result<Option<SuccessorTopic>, GroupError> {
        let Ok(name) = results_topic(queue) else {
            return Ok(None);
        };
        let Some(topic) = self.node.known_topic(&name).await? else {
            return Ok(None);
        };
        Ok(Some(SuccessorTopic {
            to: self.destination(queue, &topic).await?,
            partitions: topic.entry.settings.partitions,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_tells_the_successor_and_a_result_tells_none() {
        let id = |offset| JobId::new("pages".parse().unwrap(), 0, offset, 5);
        let delivery = Delivery {
            generation: 7,
            attempt: 2,
        };
        for spawn in [None, Some((delivery, 3))] {
            let successor = Successor { id: id(9), spawn };
            assert_eq!(Successor::of(&successor.record(&id(1))), Some(successor));
        }
        let result = delivery.record(result_key(&id(1)), "null".into());
        assert_eq!(Successor::of(&result), None);
    }
}
