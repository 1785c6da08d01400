//! The embedded API for writing and reading records.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};

use crate::positions::{Consumption, Delivery};
use crate::{
    Broker, ConsumeError, Elsewhere, FetchError, Fetched, From, Once, Passed, PassedAnswer,
    PassedRequest, Placed, Produce, Produced, RecordList, Source, Transacted, TransactionRequest,
};
use crate::{GroupError, ProduceError, TopicError};
use pilgrimage_cluster::Body;
use pilgrimage_core::record::{Batch, Producer, Record, StoredRecord};
use pilgrimage_core::types::{
    Acks, BrokerId, Durability, FetchPosition, Offset, Partition, ReadReplica, TopicName,
};
use pilgrimage_node::partition::Appended;

impl Broker {
    /// Appends records: those of one partition together or not at all. A topic that does not exist
    /// is created, if the broker allows it.
    ///
    /// Answers one place per record, in the order given; none with [`Acks::None`].
    ///
    /// # Errors
    /// See [`ProduceError`]. Nothing is appended anywhere if any record is invalid.
    pub async fn produce(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        acks: Acks,
        expected: Option<Offset>,
    ) -> Result<Vec<Placed>, ProduceError> {
        let how = Produce {
            acks,
            expected,
            once: Once::No,
        };
        Ok(self.produce_once(topic, records, &how).await?.places)
    }

    /// As [`Broker::produce`], and recognises what is sent again if [`Produce::once`] says how.
    ///
    /// # Errors
    /// See [`ProduceError`]. Repeating a request whose outcome is unknown is safe.
    pub async fn produce_once(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        how: &Produce,
    ) -> Result<Produced, ProduceError> {
        self.features.writer.produce_once(topic, records, how).await
    }

    /// As [`produce_once`](Self::produce_once), and stores JSON keys and values in the wire format of the
    /// subjects that the topic is [bound to](Self::set_topic_schema).
    ///
    /// # Errors
    /// See [`ProduceError`]. The topic must exist and have a schema.
    pub async fn produce_encoded(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        how: &Produce,
    ) -> Result<Produced, ProduceError> {
        let checked = self
            .features
            .enforcement
            .check_records(topic, records, true)
            .await?;
        let writer = &self.features.writer;
        writer.produce_checked(topic, checked, how, None).await
    }

    /// Appends batches as they are, all to one partition and together or not at all. Their
    /// checksums and records are verified first; the bytes are not encoded again unless the topic
    /// asks for compression.
    ///
    /// # Errors
    /// See [`ProduceError`].
    pub async fn produce_batches(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        batches: Vec<Batch>,
        how: &Produce,
    ) -> Result<Vec<(Partition, Appended)>, ProduceError> {
        self.features
            .writer
            .produce_batches(topic, partition, batches, how, false)
            .await
    }

    /// The requests that other nodes pass on to this one from now on. They are refused until somebody asks for
    /// them, and when the receiver is gone.
    pub fn passed_requests(&self) -> mpsc::Receiver<Passed> {
        self.features.writer.passed_requests()
    }

    /// A partition for records that may go into any, if they go there together. None for a compacted topic, where
    /// their keys choose.
    pub fn any_partition(&self, topic: &TopicName, bytes: usize) -> Option<Partition> {
        self.features.writer.any_partition(topic, bytes)
    }

    /// The node that leads the partition of a request's records, if that is another one that answers clients,
    /// and the partition is known: from its name, from the key that they have in common, or as the only one.
    /// Waits a little while nobody leads it: once its body is on the way, no other node can be asked.
    pub async fn elsewhere(
        &self,
        topic: &TopicName,
        partition: Option<Partition>,
        key: Option<&[u8]>,
    ) -> Option<Elsewhere> {
        self.features.writer.elsewhere(topic, partition, key).await
    }

    /// Has another node do a request, and gives its answer.
    ///
    /// # Errors
    /// [`ProduceError::Route`].
    pub async fn pass_on(
        &self,
        there: Elsewhere,
        request: PassedRequest,
        body: Body,
    ) -> Result<(PassedAnswer, Bytes), ProduceError> {
        self.features.writer.pass_on(there, request, body).await
    }

    /// An identity for a producer that counts what it sends: nobody else has it, in the life of
    /// the cluster. It begins in epoch 0, and in each partition with sequence number 0.
    ///
    /// # Errors
    /// When the metadata cannot be written.
    pub async fn new_producer(&self) -> Result<Producer, TopicError> {
        self.features.writer.new_producer().await
    }

    /// Begins a list whose records go to their leaders as they come; `once` says whether it has an idempotency key.
    ///
    /// None if no other node is known to be right for any of them: this one leads all of the topic, or there is no
    /// such topic yet, or it has grown since the key may first have been used. Then only the last record tells
    /// whether this is a repetition, which goes where the first attempt went (PROTOCOL P6). None also if
    /// the topic has a schema or is compacted: then a request is checked as a whole.
    pub fn record_list(&self, name: &TopicName, once: &Once) -> Option<RecordList> {
        let mut handle = self.features.writer.record_list(name, once)?;
        handle.keep_open(Some(self.features.clone()));
        Some(handle)
    }

    /// Whether this node leads every partition of the topic: what is appended one after another without
    /// waiting then stands so in the log.
    pub fn leads_all(&self, name: &TopicName) -> bool {
        self.features.writer.leads_all(name)
    }

    /// Has everything in the request happen, or nothing; answers where each record stands. Repeating
    /// a request under its key is safe.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn transact(&self, request: &TransactionRequest) -> Result<Transacted, GroupError> {
        self.features
            .transactions
            .transact_with(request, false, None, false)
            .await
    }

    /// As [`transact`](Self::transact), and encodes the records as [`produce_encoded`](Self::produce_encoded) does.
    ///
    /// # Errors
    /// See [`GroupError`]. Every topic must exist and have a schema.
    pub async fn transact_encoded(
        &self,
        request: &TransactionRequest,
    ) -> Result<Transacted, GroupError> {
        self.features
            .transactions
            .transact_with(request, true, None, false)
            .await
    }

    /// The offset at which a reader that begins at `from` begins.
    ///
    /// # Errors
    /// See [`FetchError`]; an explicit offset must exist or be the next one.
    pub async fn resolve(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: From,
    ) -> Result<Offset, FetchError> {
        self.features.reader.resolve(topic, partition, from).await
    }

    /// Whether a reader can go on where an earlier read ended.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn check_position(
        &self,
        topic: &TopicName,
        partition: Partition,
        at: FetchPosition,
    ) -> Result<(), FetchError> {
        self.features
            .reader
            .check_position(topic, partition, at)
            .await
    }

    /// Batches from the one that holds `from`, at most about `max_bytes` of them (at least one).
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: impl Into<FetchPosition>,
        max_bytes: usize,
    ) -> Result<Fetched, FetchError> {
        self.features
            .reader
            .fetch(topic, partition, from, max_bytes)
            .await
    }

    /// Changes whenever readers of the topic may see more, or the topic goes away.
    ///
    /// # Errors
    /// [`FetchError::TopicNotFound`].
    pub async fn progress(&self, topic: &TopicName) -> Result<watch::Receiver<u64>, FetchError> {
        self.features.reader.progress(topic).await
    }

    /// Number of partitions of a topic, as far as this node has heard.
    ///
    /// # Errors
    /// [`FetchError::TopicNotFound`].
    pub fn partition_count(&self, topic: &TopicName) -> Result<u32, FetchError> {
        self.features.reader.partition_count(topic)
    }

    /// What an acknowledgement of this topic's records proves, as far as this node has heard.
    ///
    /// # Errors
    /// [`FetchError::TopicNotFound`].
    pub fn durability(&self, topic: &TopicName) -> Result<Durability, FetchError> {
        self.features.reader.durability(topic)
    }

    /// First readable offset and high watermark of a partition.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn bounds(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(Offset, Offset), FetchError> {
        self.features.reader.bounds(topic, partition).await
    }

    /// As [`bounds`](Self::bounds), for who acts on the end: it covers all that was acknowledged before the call,
    /// whoever has led since (PROTOCOL H4, R2).
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn confirmed_bounds(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(Offset, Offset), FetchError> {
        self.features
            .reader
            .confirmed_bounds(topic, partition)
            .await
    }

    /// A partition to read. Whether there is one is found out by reading.
    pub fn source(&self, topic: &TopicName, partition: Partition, replica: ReadReplica) -> Source {
        let mut handle = self.features.reader.source(topic, partition, replica);
        handle.keep_open(Some(self.features.clone()));
        handle
    }

    /// The next message of `group` in `topic`, waiting up to `wait` for one. A group begins at the
    /// earliest message; a topic that does not exist has none.
    ///
    /// **At most once**: a message that was handed out does not come again, also if the program dies before it
    /// has done anything with it. The position belongs to this broker's id, and is none of a consumer group:
    /// for work that must not be lost, see [`consumer`](Self::consumer) and [`worker`](Self::worker).
    ///
    /// # Errors
    /// See [`ConsumeError`].
    pub async fn consume(
        &self,
        topic: &TopicName,
        group: &str,
        wait: Duration,
    ) -> Result<Option<(Partition, StoredRecord)>, ConsumeError> {
        self.consume_as(self.id(), topic, group, wait).await
    }

    /// The same for a group that reads on `broker`: it may be another node of the cluster.
    ///
    /// # Errors
    /// See [`ConsumeError`].
    pub async fn consume_as(
        &self,
        broker: &BrokerId,
        topic: &TopicName,
        group: &str,
        wait: Duration,
    ) -> Result<Option<(Partition, StoredRecord)>, ConsumeError> {
        let consumption = Consumption {
            broker,
            topic,
            group,
        };
        let reader = &self.features.reader;
        let next = reader
            .consume(&consumption, Delivery::AtMostOnce, wait)
            .await?;
        Ok(next.map(|(receipt, stored)| (receipt.partition, stored)))
    }
}
