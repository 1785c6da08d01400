//! Finds the original of a retried request whose topic has grown in between (PROTOCOL P6).
//!
//! A retry is recognised because its records go to the same partitions, which for keyed records depends
//! on the partition count. So while idempotency keys from before a growth are remembered, the earlier
//! partitions are queried first, with an append that expects an impossible end offset. A known key
//! still returns its original response. A key that none of them has is rejected there from then on, in
//! case the original is still in flight.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::batching::{self, Spread};
use super::idempotence::{Marking, Once};
use super::{AppendFailed, Placed, Writer, owned};
use crate::ProduceError;
use pilgrimage_core::producer::EXPIRE_KEYS_MS;
use pilgrimage_core::record::{
    BatchBuilder, Codec, Extension, Key, Producer, Record, partition_for_key,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Offset, Partition, Timestamp};
use pilgrimage_node::node::{Node, Topic};
use pilgrimage_node::partition::{
    ALLOWS, ASKS, AppendError, AppendRequest, Appended, FORBIDS, SequenceError,
};

impl Writer {
    /// How the records are spread: as when they were sent for the first time, if they were.
    pub(super) async fn spread_of(
        &self,
        topic: &Arc<Topic>,
        records: &[(Option<Partition>, Record)],
        once: &Once,
        now: Timestamp,
        mark: impl Fn(Spread) -> Marking,
    ) -> Result<Spread, ProduceError> {
        let mut present = Spread::of(topic);
        // Where every record says where it goes, the number of partitions does not matter.
        present.grown &= records.iter().any(|(named, _)| named.is_none());
        let (Once::Key(name), true) = (once, present.grown) else {
            return Ok(present);
        };
        for spread in Spread::earlier(topic, known_since(&self.node, now)) {
            let key = mark(spread).extension.key;
            let place = |(named, record): &(Option<Partition>, Record)| match named {
                Some(partition) => partition.0,
                None => {
                    batching::place(record, Some(name.as_bytes()), spread.partitions).unwrap_or(0)
                }
            };
            let partitions: BTreeSet<u32> = records.iter().map(place).collect();
            // If one has its part, the others are still to get theirs: nothing is forbidden before all were asked.
            let questions = match partitions.len() {
                1 => &[FORBIDS][..],
                _ => &[ASKS, FORBIDS],
            };
            for question in questions {
                let asked = partitions.iter().copied().map(Partition);
                let asked = asked.map(|partition| self.find(topic, partition, key, *question));
                let found: Result<Vec<_>, _> = join_all(asked).await.into_iter().collect();
                if found?.iter().all(Option::is_none) {
                    continue;
                }
                if *question == FORBIDS && 1 < partitions.len() {
                    // It has come in between, and the others are still to get their parts.
                    for partition in &partitions {
                        // Boxed, because every write carries this future.
                        Box::pin(self.find(topic, Partition(*partition), key, ALLOWS)).await?;
                    }
                }
                return Ok(spread);
            }
        }
        Ok(present)
    }

    /// Where a batch stands that `name` sent to another partition than it would now; `key` is what is
    /// known of it.
    pub(super) async fn find_batch(
        &self,
        topic: &Arc<Topic>,
        name: &[u8],
        key: Option<Key>,
    ) -> Result<Option<Vec<(Partition, Appended)>>, ProduceError> {
        let present = Spread::of(topic);
        if !present.grown {
            return Ok(None);
        }
        for spread in Spread::earlier(topic, known_since(&self.node, self.node.now())) {
            let partition = partition_for_key(name, spread.partitions);
            if partition != partition_for_key(name, present.partitions)
                && let Some(appended) = self.find(topic, Partition(partition), key, FORBIDS).await?
            {
                let places = appended.into_iter().map(|at| (Partition(partition), at));
                return Ok(Some(places.collect()));
            }
        }
        Ok(None)
    }

    /// Where a topic of several partitions has stored this request of one record, perhaps with another record key.
    /// The partitions are asked only if this node has seen the idempotency key, so a new request does not wait for them.
    pub async fn find_in_any_partition(
        &self,
        topic: &Arc<Topic>,
        record: &Record,
        once: &Once,
        fingerprint: [u8; 16],
    ) -> Result<Option<Placed>, ProduceError> {
        if topic.partitions.len() == 1 {
            return Ok(None);
        }
        // The node refuses a key with another fingerprint only if it has seen that key.
        let other = fingerprint.map(|byte| !byte);
        let key = once
            .marking_by(|| other, self.node.now(), Spread::FIRST)
            .extension
            .key;
        if self.check_key(topic, key.as_ref()).await.is_ok() {
            return Ok(None);
        }
        // That attempt may have failed, which only the partitions know.
        self.ask_all_partitions(topic, record, once, fingerprint)
            .await
    }

    #[boxed]
    async fn ask_all_partitions(
        &self,
        topic: &Arc<Topic>,
        record: &Record,
        once: &Once,
        fingerprint: [u8; 16],
    ) -> Result<Option<Placed>, ProduceError> {
        let now = self.node.now();
        let mut spreads = vec![Spread::of(topic)];
        spreads.extend(Spread::earlier(topic, known_since(&self.node, now)));
        // Most retries keep their record key, so its partitions come first.
        for step in 0..Spread::of(topic).partitions {
            spreads.retain(|it| step < it.partitions);
            for spread in &spreads {
                let marking = once.marking_by(|| fingerprint, now, *spread);
                let own = batching::place(record, marking.keyless.as_deref(), spread.partitions);
                let partition = Partition((own.unwrap_or(0) + step) % spread.partitions);
                let key = marking.extension.key;
                let found = self.find_with(topic, partition, key, ASKS, Acks::All);
                if let Some(batch) = found.await?.unwrap_or_default().first() {
                    return Ok(Some(Placed::of(
                        topic,
                        partition,
                        batch,
                        0,
                        (record.timestamp, now),
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Where the partition has what was sent under the key, if it has it.
    pub(super) async fn find(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        key: Option<Key>,
        question: Offset,
    ) -> Result<Option<Vec<Appended>>, ProduceError> {
        self.find_with(topic, partition, key, question, Acks::Leader)
            .await
    }

    /// The same, once what it finds is stored as `acks` requires.
    #[boxed]
    async fn find_with(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        key: Option<Key>,
        question: Offset,
        acks: Acks,
    ) -> Result<Option<Vec<Appended>>, ProduceError> {
        let extension = Extension {
            key,
            ..Extension::default()
        };
        let mut batch = BatchBuilder::marked(64, extension);
        batch.push(&Record::default(), self.node.now());
        let batch = batch.build(Codec::None, Producer::default());
        let request = AppendRequest {
            batches: batch.into_iter().map(owned).collect(),
            expected: Some(question),
        };
        match self.append(topic, partition, request, acks).await {
            Ok(appended) => Ok(Some(appended)),
            Err(AppendFailed::Append(
                AppendError::OffsetMismatch { .. }
                // The partition has something else under the key, or other records of this request.
                | AppendError::Sequence {
                    reason: SequenceError::KeyReused,
                    ..
                },
            )) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// When keys were sent that are known at `now`.
pub(super) fn known_since(node: &Node, now: Timestamp) -> Timestamp {
    node.clock().jumps().ago(now, EXPIRE_KEYS_MS)
}
