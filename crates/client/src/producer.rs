//! A producer that counts what it sends, so that nothing is appended twice however often it has to
//! be sent.

use std::collections::BTreeMap;

use reqwest::Method;

use super::{Client, ClientError, ProduceOptions};
use pilgrimage_api::v1::{BatchPosition, NewProducer, ProducedBatches};
use pilgrimage_core::record::{self, Batch, BatchBuilder, Codec, Record};
use pilgrimage_core::types::{
    Acks, Clock, Code, Outcome, Partition, SystemClock, Timestamp, TopicName,
};

/// The detail of an `unknown_producer` that a new epoch cannot safely end.
const FORGOTTEN: &str = "the partition has forgotten this producer, and an earlier attempt may have stored these records; \
    check whether they are there before you send them with a new producer";

impl Client {
    /// An identity for a producer, which nobody else has.
    ///
    /// # Errors
    /// Any [`ClientError`]. Identities that nobody uses cost nothing.
    pub async fn new_producer(&self) -> Result<NewProducer, ClientError> {
        self.request(Method::POST, "/v1/producers")
            .repeatable(true)
            .json()
            .await
    }

    /// A producer for one topic.
    ///
    /// # Errors
    /// As [`Client::new_producer`].
    pub async fn producer(&self, topic: &TopicName) -> Result<Producer, ClientError> {
        let NewProducer { id, epoch } = self.new_producer().await?;
        Ok(Producer {
            client: self.clone(),
            topic: topic.clone(),
            id,
            epoch,
            lanes: BTreeMap::new(),
        })
    }

    /// Sends a batch that was built with `next`, and advances `next` once it is stored. If the partition has forgotten
    /// the producer and no attempt can have stored the batch, it becomes the first of a new epoch.
    ///
    /// It must be the producer's only unfinished batch in its partition. `uncertain` says that an earlier call may
    /// have stored it.
    pub async fn produce_in_sequence(
        &self,
        topic: &TopicName,
        mut batch: Batch,
        next: &mut record::Producer,
        uncertain: bool,
        options: &ProduceOptions,
    ) -> Result<ProducedBatches, ClientError> {
        loop {
            let batches = std::slice::from_ref(&batch);
            match self.produce_batches(topic, batches, options).await {
                Ok(produced) => {
                    next.base_sequence = next.base_sequence.wrapping_add(batch.header.record_count);
                    return Ok(produced);
                }
                Err(ClientError::Problem { what, mut problem })
                    if problem.code == Code::UnknownProducer && next.base_sequence != 0 =>
                {
                    if uncertain || problem.outcome != Outcome::Refused {
                        problem.outcome = Outcome::Unknown;
                        problem.detail = FORGOTTEN.to_owned();
                        return Err(ClientError::Problem { what, problem });
                    }
                }
                Err(error) => return Err(error),
            }
            // It changes before the request, so that a retry after a failure or a cancellation has the same numbers.
            *next = self.restarted(*next).await?;
            batch = batch.with_producer(*next);
        }
    }

    /// The start of a new sequence. Unlike a new id, a higher epoch fences the delayed requests of the old one.
    async fn restarted(&self, old: record::Producer) -> Result<record::Producer, ClientError> {
        let NewProducer { id, epoch } = match old.epoch.checked_add(1) {
            Some(epoch) => NewProducer { id: old.id, epoch },
            None => self.new_producer().await?,
        };
        Ok(record::Producer {
            id,
            epoch,
            base_sequence: 0,
        })
    }
}

/// Sends records to a topic's partitions, each exactly once and in order. Made by
/// [`Client::producer`].
///
/// A send whose outcome is unknown is repeated, as often as [`ClientOptions::attempts`] says. When
/// it fails in the end, send the *same* records to the same partition again: they take the same
/// place, and are not appended if they had been. Other records under that place would be refused.
/// Do so within ten minutes: after that, the partition may have forgotten the producer, and would
/// store the first batch of a sequence twice.
///
/// A producer that a partition has forgotten starts a new sequence there by itself, unless that
/// could duplicate records.
///
/// [`ClientOptions::attempts`]: super::ClientOptions::attempts
#[derive(Debug)]
pub struct Producer {
    client: Client,
    topic: TopicName,
    id: u64,
    epoch: u16,
    lanes: BTreeMap<Partition, Lane>,
}

/// How far the producer is in a partition.
#[derive(Debug)]
struct Lane {
    next: record::Producer,
    /// When the last batch was first sent, as long as it is not known to be in the log.
    sent: Option<Timestamp>,
}

impl Producer {
    /// Goes on through another node.
    pub fn through(&mut self, client: &Client) {
        self.client = client.clone();
    }

    /// Its identity.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Appends records to a partition, together; returns where they stand, or nothing if there are
    /// none. `options.partition` is not looked at.
    ///
    /// # Errors
    /// Any [`ClientError`]. `sequence_reuse` and `duplicate_unknown_offset`: what was sent before
    /// under this place is in the log. `unknown_producer`: the partition has forgotten the producer
    /// while the outcome of a send was unknown. Check whether those records are stored, and continue
    /// with a new producer.
    pub async fn send(
        &mut self,
        partition: Partition,
        records: &[Record],
        options: &ProduceOptions,
    ) -> Result<Option<BatchPosition>, ClientError> {
        if records.is_empty() {
            return Ok(None);
        }
        let lane = self.lanes.entry(partition).or_insert(Lane {
            next: record::Producer {
                id: self.id,
                epoch: self.epoch,
                base_sequence: 0,
            },
            sent: None,
        });
        let is_first = lane.sent.is_none();
        // No response would report that the producer is forgotten, but the start of a sequence is always accepted.
        if is_first && options.acks == Acks::None && lane.next.base_sequence != 0 {
            lane.next = self.client.restarted(lane.next).await?;
        }
        // What is sent again has the same bytes, times included.
        let time = *lane.sent.get_or_insert_with(|| SystemClock.now());
        let mut builder = BatchBuilder::default();
        for record in records {
            builder.push(record, time);
        }
        let Some(batch) = builder.build(Codec::None, lane.next) else {
            return Ok(None);
        };
        let options = ProduceOptions {
            partition: Some(partition),
            ..options.clone()
        };
        let produced = self
            .client
            .produce_in_sequence(&self.topic, batch, &mut lane.next, !is_first, &options)
            .await;
        if let Err(error) = &produced
            && is_first
            && error.outcome() == Outcome::Refused
        {
            // What comes next is something new, or as good as that.
            lane.sent = None;
        }
        let produced = produced?;
        lane.sent = None;
        Ok(produced.batches.into_iter().next())
    }
}
