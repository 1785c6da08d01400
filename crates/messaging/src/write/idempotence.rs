//! Idempotent writes: idempotency keys and producer sequences.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Writer;
use super::batching::Spread;
use super::validate::RecordLimit;
use crate::ProduceError;
use pilgrimage_core::auth::Scope;
use pilgrimage_core::record::{
    Extension, Fingerprint, Key, Producer, Record, Sent, TraceContext, hash_key,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{
    Acks, Offset, Outcome, Partition, Timestamp, TopicName, TopicPartition, limits,
};
use pilgrimage_metadata::{Applied, Command};
use pilgrimage_node::node::{Topic, TopicError};
use pilgrimage_node::partition::{AppendError, SequenceError};

/// How records are appended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Produce {
    /// What to wait for.
    pub acks: Acks,
    /// Append only if the partition ends here; needs all records in one partition. What is sent
    /// again is answered as the first time, wherever the partition ends by now.
    pub expected: Option<Offset>,
    /// How it is known that the same is sent again.
    pub once: Once,
}

/// How it is known that records are sent again: then they are not appended again, and the answer
/// is that of the first time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Once {
    /// It is not known: what is sent twice is appended twice.
    #[default]
    No,
    /// By a key that belongs to this request alone, for a day or the last 100,000 keys of a
    /// partition. Records without a key of their own go to the partition that this one chooses,
    /// so that a repetition meets the first attempt.
    Key(String),
    /// By the place among all records that the producer sends to this partition, which they all name:
    /// what keys choose changes when the topic grows.
    Sequence(Producer),
}

/// What a request's batches carry, and where they may go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Marking {
    pub(crate) extension: Extension,
    pub(crate) producer: Producer,
    /// Chooses the partition of records that have no key.
    pub(crate) keyless: Option<Vec<u8>>,
    /// Among how many partitions keys choose.
    pub(crate) partitions: u32,
    /// Replaces the topic's limit on the size of a record.
    pub(crate) limit: Option<RecordLimit>,
    /// Added to the records as they are encoded, so that it is no part of their fingerprint (PROTOCOL P7).
    pub(crate) trace: Option<TraceContext>,
    /// The request was compressed, so its batches are too. Fingerprints cover the records, and do not depend on this.
    pub(crate) compress: bool,
}

impl Once {
    /// The same in the name space of one principal.
    pub fn within(self, scope: Scope<'_>) -> Self {
        match self {
            Self::No => Self::No,
            Self::Key(key) => Self::Key(scope.key(key)),
            Self::Sequence(producer) => Self::Sequence(Producer {
                id: scope.producer(producer.id),
                ..producer
            }),
        }
    }

    /// Checks the form of what was given.
    pub(crate) fn check(&self) -> Result<(), ProduceError> {
        match self {
            Self::Key(key) if key.is_empty() || limits::IDEMPOTENCY_KEY_BYTES < key.len() => {
                Err(ProduceError::InvalidKey)
            }
            Self::Sequence(producer) if producer.id == 0 => Err(ProduceError::InvalidProducer),
            _ => Ok(()),
        }
    }

    /// Checks that the records can be the first of their producer: for a topic that is to be made for them.
    pub(super) fn check_first(
        &self,
        topic: &TopicName,
        records: &[(Option<Partition>, Record)],
    ) -> Result<(), ProduceError> {
        match self {
            Self::Sequence(producer) if producer.base_sequence != 0 => {
                let partition = records.first().and_then(|(partition, _)| *partition);
                Err(ProduceError::Append(AppendError::Sequence {
                    partition: TopicPartition {
                        topic: topic.clone(),
                        partition: partition.unwrap_or_default(),
                    },
                    reason: SequenceError::UnknownProducer {
                        sequence: producer.base_sequence,
                    },
                }))
            }
            _ => Ok(()),
        }
    }

    /// Checks that where records go that name these partitions does not depend on what others do meanwhile.
    pub(super) fn check_named(
        &self,
        mut named: impl Iterator<Item = Option<Partition>> + Clone,
    ) -> Result<(), ProduceError> {
        let first = named.clone().next().flatten();
        let is_elsewhere = |partition: Option<Partition>| partition.is_none() || partition != first;
        match self {
            Self::Sequence(_) if named.any(is_elsewhere) => {
                Err(ProduceError::SequenceSpansPartitions)
            }
            _ => Ok(()),
        }
    }

    /// What the batches of a request with these records carry, if they are spread so.
    pub(crate) fn marking(
        &self,
        records: &[(Option<Partition>, Record)],
        now: Timestamp,
        spread: Spread,
    ) -> Marking {
        let fingerprint = || {
            let mut sum = Fingerprint::default();
            for (partition, record) in records {
                sum.add(partition.map(|partition| partition.0), record);
            }
            sum.finish()
        };
        self.marking_by(fingerprint, now, spread)
    }

    /// The same of a request with this fingerprint.
    pub(crate) fn marking_by(
        &self,
        fingerprint: impl FnOnce() -> [u8; 16],
        now: Timestamp,
        spread: Spread,
    ) -> Marking {
        let mut marking = Marking {
            extension: Extension::default(),
            producer: Producer::default(),
            keyless: None,
            partitions: spread.partitions,
            limit: None,
            trace: None,
            compress: false,
        };
        match self {
            Self::No => {}
            Self::Key(key) => {
                marking.keyless = Some(key.clone().into_bytes());
                marking.extension.key = Some(Key {
                    hash: hash_key(key.as_bytes()),
                    fingerprint: spread.mark(fingerprint()),
                    arrived: now,
                });
            }
            Self::Sequence(producer) => {
                marking.producer = *producer;
                marking.extension.sent = Some(Sent {
                    // Half of it: repetitions are told from other requests, not from forgeries.
                    fingerprint: u128::from_le_bytes(fingerprint()) as u64,
                    arrived: now,
                });
            }
        }
        marking
    }
}

/// How long a request waits for the keys of before a start. That a key is used twice for different
/// things is then noticed a little later.
const KEYS: Duration = Duration::from_millis(500);

impl Writer {
    /// Refuses a key under which something else was sent to the topic, as far as this node can
    /// know: it has a copy of the partition that took that, or was asked itself.
    pub(super) async fn check_key(
        &self,
        topic: &Topic,
        key: Option<&Key>,
    ) -> Result<(), ProduceError> {
        let Some(key) = key else { return Ok(()) };
        if !topic.keys_read.swap(true, Ordering::Relaxed) {
            let copies: Vec<_> = topic.hosted().cloned().collect();
            let (done, read) = oneshot::channel();
            // One after another: what is in the way of records is not to take the whole disk.
            self.node.tasks().spawn_for_request("keys", async move {
                for copy in copies {
                    copy.share_keys().await;
                }
                // Who waited may have had enough.
                let _ = done.send(());
            });
            let _ = tokio::time::timeout(tuning::deadline(KEYS), read).await;
        }
        if self.replicas.keys().is_reused(topic.entry.id, key) {
            let partition = topic.name_of(Partition(0));
            let reason = SequenceError::KeyReused;
            return Err(AppendError::Sequence { partition, reason }.into());
        }
        Ok(())
    }

    /// Notes the key of a request that has ended so, unless nothing of it can have happened.
    pub(super) fn note_key(&self, topic: &Topic, key: Option<&Key>, error: Option<&ProduceError>) {
        let refused = error.is_some_and(|error| error.code().outcome() == Outcome::Refused);
        if let Some(key) = key.filter(|_| !refused) {
            self.replicas.keys().note(topic.entry.id, key);
        }
    }

    /// An identity for a producer that counts what it sends: nobody else has it, in the life of the cluster.
    #[boxed]
    pub async fn new_producer(&self) -> Result<Producer, TopicError> {
        match self.node.store().apply(Command::RegisterProducer).await {
            Ok(Applied::ProducerRegistered { id }) => Ok(Producer {
                id,
                ..Producer::default()
            }),
            Ok(_) => Err(TopicError::Metadata("unexpected response".into())),
            Err(error) => Err(TopicError::Apply(error)),
        }
    }
}
