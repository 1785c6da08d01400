//! Appends batches that a client built.

use std::sync::Arc;

use bytes::BytesMut;

use super::batching::Spread;
use super::rehearse::{check_expects_empty, check_first_append};
use super::retry_check::RetryCheck;
use super::{Once, Produce, Writer, owned, validate};
use crate::ProduceError;
use pilgrimage_core::record::{
    Batch, Codec, Fingerprint, Key, hash_key, largest_compressed_in, partition_for_key,
};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::types::{
    Compression, Partition, Timestamp, TopicName, TopicPartition, TopicSettings, limits,
};
use pilgrimage_node::node::{Claim, Topic, TopicError};
use pilgrimage_node::partition::{AppendError, AppendRequest, Appended, SequenceError};

impl Writer {
    /// Refuses what the empty partitions of a missing topic would, before it is created.
    #[boxed]
    async fn check_first_batches(
        &self,
        name: &TopicName,
        partition: Option<Partition>,
        batches: &[Batch],
        how: &Produce,
    ) -> Result<(), ProduceError> {
        check_expects_empty(name, partition, how.expected)?;
        let first = batches.first().map(|batch| &batch.header);
        if let Some(header) = first.filter(|it| it.producer_id != 0 && it.base_sequence != 0) {
            return Err(ProduceError::Append(AppendError::Sequence {
                partition: TopicPartition {
                    topic: name.clone(),
                    partition: partition.unwrap_or_default(),
                },
                reason: SequenceError::UnknownProducer {
                    sequence: header.base_sequence,
                },
            }));
        }
        match self.topics.plan_missing(&[name]).await?.get(name) {
            Some(planned) => check_first_append(planned, partition.unwrap_or_default(), how.acks),
            None => Ok(()),
        }
    }

    /// Appends batches as they are, all to one partition and together or not at all. With `compress`, those that are
    /// not compressed yet are stored compressed, as in a topic that asks for it.
    pub async fn produce_batches(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        batches: Vec<Batch>,
        how: &Produce,
        compress: bool,
    ) -> Result<Vec<(Partition, Appended)>, ProduceError> {
        self.check_space_anywhere(Claim::NewWork)?;
        let name = topic;
        let (acks, expected) = (how.acks, how.expected);
        let once = &how.once;
        once.check()?;
        let marked = batches.iter().any(|batch| batch.header.is_marked());
        // Where they go must not depend on what others send meanwhile.
        if partition.is_none() && (marked || matches!(once, Once::Sequence(_))) {
            return Err(ProduceError::SequenceSpansPartitions);
        }
        let mut keyless = None;
        if let Once::Key(key) = once {
            keyless = Some(key.as_bytes());
            if 1 < batches.len() {
                return Err(ProduceError::KeySpansBatches);
            }
        }
        let bytes = batches
            .iter()
            .map(|batch| batch.bytes().len())
            .sum::<usize>();
        let unpacked = batches
            .iter()
            .map(|batch| batch.header.unpacked_len as usize)
            .sum::<usize>();
        let found = self.node.known_topic(name).await?;
        // Judged before a topic is made: a request that is refused leaves none behind.
        let settings = found
            .as_ref()
            .map_or(&self.node.options().defaults, |topic| &topic.entry.settings);
        validate::partition(name, partition, settings.partitions)?;
        let too_large = || ProduceError::TooLarge {
            partition: TopicPartition {
                topic: name.clone(),
                partition: partition.unwrap_or_default(),
            },
        };
        if limits::BATCH_BYTES < bytes || limits::UNPACKED_BYTES < unpacked {
            return Err(too_large());
        }
        let has_rules = |topic: &&Arc<Topic>| {
            topic.cleanup.compacts() || self.enforcement.has_schema(topic.entry.id)
        };
        let unchecked = found.is_none().then(|| batches.clone());
        let checked = match found.as_ref().filter(has_rules) {
            Some(topic) => {
                Box::pin(
                    self.enforcement
                        .check_batches(topic.clone(), batches.clone(), partition),
                )
                .await?
            }
            None => Ok(partition),
        };
        let (mut chosen, refusal) = match checked {
            Ok(chosen) => (chosen, None),
            Err(refusal) => (partition, Some(refusal)),
        };
        let retry = RetryCheck::new(refusal, marked || keyless.is_some(), acks)?;
        let key = match (once, batches.first()) {
            (Once::Key(key), Some(batch)) => {
                let mut sum = Fingerprint::default();
                sum.add_bytes(batch.bytes().get(76..).unwrap_or_default());
                sum.add_bytes(&partition.map_or(u32::MAX, |p| p.0).to_le_bytes());
                Some(Key {
                    hash: hash_key(key.as_bytes()),
                    fingerprint: Spread::FIRST.mark(sum.finish()),
                    arrived: self.node.now(),
                })
            }
            _ => None,
        };
        let now = self.node.now();
        // Checking sums and parses every byte: large bodies leave the async threads alone.
        let batches = if bytes.max(unpacked) < INLINE_CHECK {
            prepared(batches, found.as_deref(), settings, key, now, compress)?
        } else {
            let (found, settings) = (found.clone(), settings.clone());
            let largest = largest_compressed_in(batches.iter().map(Batch::bytes));
            let turn = self.reads.decompression.take(largest).await;
            let prepare = move || {
                let _turn = turn;
                prepared(batches, found.as_deref(), &settings, key, now, compress)
            };
            let done = bulk::spawn(prepare).await;
            done.map_err(|_| TopicError::Closing)??
        };
        // The key stands in the batch, too. One that the log refuses takes those with it that share its write.
        if batches
            .iter()
            .any(|batch| limits::BATCH_BYTES < batch.len())
        {
            return Err(too_large());
        }
        if let Some(sent) = &unchecked {
            self.check_first_batches(name, partition, sent, how).await?;
        }
        let topic = self.topics.topic_for_produce(name).await?;
        topic.check_writable()?;
        // Another request may have created it meanwhile, as a compacted topic.
        if let Some(sent) = unchecked.filter(|_| topic.cleanup.compacts()) {
            chosen = Box::pin(
                self.enforcement
                    .check_batches(topic.clone(), sent, partition),
            )
            .await??;
        }
        if let (Some(name), None) = (keyless, partition)
            && let Some(appended) = self.find_batch(&topic, name, key).await?
        {
            return Ok(appended);
        }
        let partitions = topic.entry.settings.partitions;
        let partition = chosen.unwrap_or_else(|| {
            Partition(match keyless {
                Some(key) => partition_for_key(key, partitions),
                None => topic.sticky.choose(bytes, partitions),
            })
        });
        let partition = topic.check_partition(partition)?;
        if batches.is_empty() {
            return Ok(Vec::new());
        }
        self.check_key(&topic, key.as_ref()).await?;
        let expected = retry.expected(expected);
        let request = AppendRequest { batches, expected };
        let requests = vec![(partition, request)];
        let appended = retry.conclude(self.append_all(&topic, requests, acks).await);
        self.note_key(&topic, key.as_ref(), appended.as_ref().err());
        Ok(appended?
            .pop()
            .map_or_else(Vec::new, |(partition, batches)| {
                batches
                    .into_iter()
                    .map(|batch| (partition, batch))
                    .collect()
            }))
    }
}

/// Bytes up to which batches are checked on the spot.
const INLINE_CHECK: usize = 64 * 1024;

fn prepared(
    batches: Vec<Batch>,
    topic: Option<&Topic>,
    settings: &TopicSettings,
    key: Option<Key>,
    now: Timestamp,
    compress: bool,
) -> Result<Vec<BytesMut>, ProduceError> {
    let compress = compress || settings.compression == Compression::Zstd;
    let mut out = Vec::with_capacity(batches.len());
    for (index, batch) in batches.into_iter().enumerate() {
        // An embedded program may write what it has fetched. Only the Kafka listener vouches for such a payload.
        let batch = batch
            .without_kafka_payload()
            .map_err(|source| ProduceError::Batch { index, source })?;
        let batch = validate::batch(topic, settings, index, batch, now)?;
        let batch = match key {
            Some(key) => batch
                .with_key(key)
                .map_err(|source| ProduceError::Batch { index, source })?,
            None => batch,
        };
        let smaller = match (compress, batch.header.codec) {
            (true, Codec::None) => batch
                .compressed(3)
                .map_err(|source| ProduceError::Batch { index, source })?,
            _ => None,
        };
        out.push(owned(smaller.unwrap_or(batch)));
    }
    Ok(out)
}
