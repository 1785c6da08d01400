//! Encodes the copies of a redrive one by one, and appends them together.

use std::sync::Arc;

use bytes::BytesMut;

use super::validate::RecordLimit;
use super::{Once, Placed, Prepared, Produce, Writer, batching};
use crate::ProduceError;
use crate::enforcement::Checked;
use pilgrimage_core::record::{Batch, Key};
use pilgrimage_core::types::{Acks, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_node::node::{Claim, Topic};
use pilgrimage_node::partition::AppendRequest;

/// The copy of a stored record, as the batch that a write of it alone would append.
pub(crate) struct EncodedCopy {
    topic: Arc<Topic>,
    partition: Partition,
    batch: Batch,
    key: Option<Key>,
    /// The record's own time, and that of its encoding.
    times: (Option<Timestamp>, Timestamp),
}

impl EncodedCopy {
    pub(crate) fn destination(&self) -> (TopicId, Partition) {
        (self.topic.entry.id, self.partition)
    }
}

impl Writer {
    /// Does all that a write of one record under this key does before its append. The topic's size limit does not apply.
    pub(crate) async fn encode_copy(
        &self,
        name: &TopicName,
        mut copy: Checked,
        key: String,
    ) -> Result<Option<EncodedCopy>, ProduceError> {
        copy.refusal.take().map_or(Ok(()), Err)?;
        let how = Produce {
            once: Once::Key(key),
            ..Produce::default()
        };
        let limit = Some(RecordLimit::FromQueue);
        let prepared = self.prepare(name, &mut copy, &how, limit, Claim::Redrive);
        let Prepared {
            topic,
            marking,
            now,
            ..
        } = prepared.await?;
        let built = batching::batches(&topic, &copy.records, now, &marking)?.pop();
        Ok(built.map(|(partition, batch, _)| EncodedCopy {
            topic,
            partition,
            batch,
            key: marking.extension.key,
            times: (copy.records.first().and_then(|it| it.1.timestamp), now),
        }))
    }

    /// Appends copies with one destination and different keys in one request, which is refused as a whole or not at
    /// all. Returns the position of each, and whether it is new.
    pub(crate) async fn append_copies(
        &self,
        copies: &[&EncodedCopy],
        expected: Option<Offset>,
    ) -> Result<Vec<(Placed, bool)>, ProduceError> {
        let Some(first) = copies.first() else {
            return Ok(Vec::new());
        };
        let (topic, partition) = (&first.topic, first.partition);
        let batches = Vec::from_iter(
            copies
                .iter()
                .map(|it| BytesMut::from(&it.batch.bytes()[..])),
        );
        let request = AppendRequest { batches, expected };
        let appended = self.append_routed(topic, partition, request, Acks::All, Claim::Redrive);
        let appended = appended.await.map_err(ProduceError::from);
        for copy in copies {
            self.note_key(topic, copy.key.as_ref(), appended.as_ref().err());
        }
        let places = copies.iter().zip(appended?).map(|(copy, batch)| {
            let placed = Placed::of(topic, partition, &batch, 0, copy.times);
            (placed, batch.replayed.is_none())
        });
        Ok(places.collect())
    }
}
