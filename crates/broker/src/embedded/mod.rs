//! The embedded API: the methods of [`Broker`], which delegate to the features. This file has those for a program's
//! first steps, with plain names and arguments.

mod access;
mod cluster;
mod consumer;
mod fairness;
mod groups;
mod records;
mod schemas;
mod topics;
mod user;
mod worker;

pub use consumer::{Consumer, ConsumerError, GroupRecord};
pub use user::UserBroker;
pub use worker::Worker;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;

use super::{Broker, ConsumeError, FetchError, From as ReadFrom, Placed, TopicDescription};
use crate::{ProduceError, TopicError};
use pilgrimage_api::v1::DEFAULT_GROUP;
use pilgrimage_core::record::{Record, StoredRecord};
use pilgrimage_core::types::{Acks, FetchPosition, InvalidName, Partition, TopicName, TopicPatch};
use pilgrimage_node::node::{OpenError, Options};

impl Broker {
    /// Opens the broker `id` in the directory `storage`. Topics that say nothing else get
    /// `partitions` partitions and ask for `replication` copies; as many copies are kept as there
    /// are nodes.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub async fn new(
        id: &str,
        partitions: u32,
        replication: u32,
        storage: impl Into<PathBuf>,
    ) -> Result<Self, OpenError> {
        let mut options = Options::new(id.parse()?, storage);
        options.defaults.partitions = partitions;
        options.defaults.replication_factor = replication;
        Self::open(options).await
    }

    /// Makes a topic with `partitions` partitions (`None`: as many as the broker's default). One
    /// that exists with the same number is left as it is.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: impl Into<Option<u32>>,
    ) -> Result<TopicDescription, TopicError> {
        let patch = TopicPatch {
            partitions: partitions.into(),
            ..TopicPatch::default()
        };
        Ok(self.put_topic(&name(topic)?, &patch).await?.1)
    }

    /// Sends a message and waits until it is on stable storage; the topic is created on first use.
    ///
    /// # Errors
    /// See [`ProduceError`].
    pub async fn send_message(
        &self,
        topic: &str,
        message: impl Into<Record>,
    ) -> Result<(), ProduceError> {
        self.publish_with_ack(topic, message).await.map(|_| ())
    }

    /// Sends a message, waits until it is on stable storage, and says where it stands.
    ///
    /// # Errors
    /// See [`ProduceError`].
    pub async fn publish_with_ack(
        &self,
        topic: &str,
        message: impl Into<Record>,
    ) -> Result<Placed, ProduceError> {
        let placed = self
            .produce(&name(topic)?, vec![(None, message.into())], Acks::All, None)
            .await?;
        placed
            .into_iter()
            .next()
            .ok_or_else(|| TopicError::Closing.into())
    }

    /// The next message of the topic that was not yet received, or none. The position is kept by
    /// the broker and outlives it.
    ///
    /// # Errors
    /// See [`ConsumeError`].
    pub async fn receive_message(&self, topic: &str) -> Result<Option<StoredRecord>, ConsumeError> {
        let Ok(topic) = topic.parse() else {
            return Ok(None);
        };
        let next = self.consume(&topic, DEFAULT_GROUP, Duration::ZERO).await?;
        Ok(next.map(|(_, record)| record))
    }

    /// Every message of the topic from `from` on, as it comes, except for redriven copies. Each subscription reads
    /// for itself.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn subscribe(
        &self,
        topic: &TopicName,
        from: ReadFrom,
    ) -> Result<Subscription, FetchError> {
        let progress = self.progress(topic).await?;
        let mut positions = Vec::new();
        for partition in 0..self.partition_count(topic)? {
            let at = self.resolve(topic, Partition(partition), from).await?;
            positions.push(at.into());
        }
        let broker = self.clone();
        Ok(Subscription {
            broker,
            topic: topic.clone(),
            floating: vec![matches!(from, ReadFrom::Earliest); positions.len()],
            positions,
            progress,
            ready: VecDeque::new(),
        })
    }
}

fn name(topic: &str) -> Result<TopicName, TopicError> {
    topic
        .parse()
        .map_err(|error: InvalidName| TopicError::InvalidName(error))
}

/// Messages of a topic as they come, in order within each partition.
#[derive(Debug)]
pub struct Subscription {
    broker: Broker,
    topic: TopicName,
    positions: Vec<FetchPosition>,
    /// Partitions that are read from wherever they begin, and were not read yet: nothing is missed there.
    floating: Vec<bool>,
    progress: watch::Receiver<u64>,
    ready: VecDeque<(Partition, StoredRecord)>,
}

/// Bytes that a subscription fetches at a time and partition.
const FETCH_BYTES: usize = 64 * 1024;

impl Subscription {
    /// The next message, waiting for it as long as it takes. `None` once the topic is deleted or
    /// the broker closes. Cancel-safe: a message is handed out or kept.
    ///
    /// # Errors
    /// See [`FetchError`]; the same message is tried again by the next call. What is gone for good, deleted before
    /// it was read or damaged on every copy, is an error once: the next call goes on behind it
    /// ([`FetchError::goes_on`] says where).
    pub async fn next(&mut self) -> Result<Option<(Partition, StoredRecord)>, FetchError> {
        loop {
            if let Some(next) = self.ready.pop_front() {
                return Ok(Some(next));
            }
            self.progress.borrow_and_update();
            if self.progress.has_changed().is_err() {
                // Another topic may go by its name by now.
                return Ok(None);
            }
            match self.fill().await {
                Err(FetchError::TopicNotFound(_) | FetchError::Closing) => return Ok(None),
                filled => filled?,
            }
            if self.ready.is_empty() && self.progress.changed().await.is_err() {
                return Ok(None);
            }
        }
    }

    async fn fill(&mut self) -> Result<(), FetchError> {
        let partitions = self.broker.partition_count(&self.topic)?;
        // Partitions that the topic has grown since begin at their first record.
        self.positions
            .resize(partitions as usize, FetchPosition::default());
        self.floating.resize(partitions as usize, true);
        'partitions: for index in 0..self.positions.len() {
            let partition = Partition(index as u32);
            let (records, next) = loop {
                let at = self.positions[index];
                let read = self
                    .broker
                    .features
                    .reader
                    .originals_from(&self.topic, partition, at, FETCH_BYTES)
                    .await;
                match read {
                    // Who has read nothing there yet misses nothing.
                    Err(FetchError::Trimmed { start, .. }) if self.floating[index] => {
                        self.positions[index] = start.into();
                    }
                    // It is announced when it is certain; until then the others go on.
                    Err(error) if error.leaves_end_open() => continue 'partitions,
                    Err(error) => {
                        // Told once: there may be more behind it.
                        if let Some(next) = error.goes_on().filter(|next| at.offset < *next) {
                            self.positions[index] = next.into();
                        }
                        return Err(error);
                    }
                    Ok(read) => break read,
                }
            };
            self.floating[index] = false;
            let records = records.into_iter();
            self.ready.extend(records.map(|record| (partition, record)));
            self.positions[index] = next;
        }
        Ok(())
    }
}
