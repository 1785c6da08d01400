//! Batches on their way to the node, and what became of them.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::ProgressBar;
use pilgrimage::api::v1::{Ack, NewProducer, ProducedBatches};
use pilgrimage::client::{Acks, Client, ClientError, Idempotency, ProduceOptions};
use pilgrimage::record::{BatchBuilder, Codec, HEADER_LEN, Producer, Record};
use pilgrimage::types::{Clock, Outcome, Partition, SystemClock, TopicName};
use pilgrimage_core::types::limits;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tokio::task::JoinSet;

use super::encoded::{self, CHOSEN_BY_NODE, JsonRecord};
use super::one_request::RequestSize;
use crate::failure::Failure;
use crate::output;

/// Records in one request are also bounded by their bytes.
const BATCH_BYTES: usize = 1024 * 1024;
/// Bytes that wait for more of their partition, over all partitions.
const BUFFERED_BYTES: usize = 32 * 1024 * 1024;
/// Requests on their way at once; never two to one partition.
const IN_FLIGHT: usize = 4;
/// What was produced.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub(super) struct Summary {
    pub(super) records: u64,
    pub(super) bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) durability: Option<Ack>,
    pub(super) partitions: BTreeMap<u32, Range>,
}

/// The offsets that one partition gave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Range {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) records: u64,
}

impl Summary {
    pub(super) fn note(&mut self, produced: &ProducedBatches, records: u64, bytes: u64) {
        self.records += records;
        self.bytes += bytes;
        self.durability = Some(produced.durability);
        for at in &produced.batches {
            let last = at.base_offset + u64::from(at.count).saturating_sub(1);
            let range = self
                .partitions
                .entry(at.partition)
                .or_insert_with(|| Range {
                    first: at.base_offset,
                    last,
                    records: 0,
                });
            range.last = last;
            range.records += u64::from(at.count);
        }
    }

    pub(super) fn say(&self, topic: &TopicName, took: Duration) -> String {
        let records = |n: u64| {
            if n == 1 {
                "1 record".to_owned()
            } else {
                format!("{n} records")
            }
        };
        let proof = match self.durability {
            Some(Ack::Fsync) => "on stable storage",
            Some(Ack::Replicated) => "in memory of every in-sync replica",
            Some(Ack::Leader) => "held by the leader",
            Some(Ack::None) => "sent, not acknowledged",
            None => "nothing to do",
        };
        let mut text = format!(
            "{} ({}) to {topic} in {:.2} s: {proof}",
            records(self.records),
            output::bytes(self.bytes),
            took.as_secs_f64()
        );
        for (partition, range) in self.partitions.iter().take(20) {
            let offsets = if range.first == range.last {
                format!("offset {}", range.first)
            } else {
                format!("offsets {} to {}", range.first, range.last)
            };
            text.push_str(&format!(
                "\n  partition {partition}: {offsets}, {}",
                records(range.records)
            ));
        }
        if 20 < self.partitions.len() {
            text.push_str(&format!(
                "\n  and {} more partitions",
                self.partitions.len() - 20
            ));
        }
        text
    }
}

/// After how long somebody who waits is told that this is no mistake of theirs.
const LONG: Duration = Duration::from_secs(5);

/// Sends batches: several partitions at once, one batch at a time to each.
pub(super) struct Sender {
    client: Client,
    topic: TopicName,
    acks: Acks,
    codec: Codec,
    /// Records go as JSON, so that the node can change them.
    is_json: bool,
    max_records: usize,
    lanes: BTreeMap<u32, BatchBuilder>,
    /// Takes the records instead of `lanes`.
    whole: Option<WholeInput>,
    /// Who sends, so that what has to be sent twice is appended once; none with acks=none.
    producer: Option<NewProducer>,
    /// The epoch and sequence number that come next in each partition.
    next: BTreeMap<u32, Producer>,
    /// Bytes that wait for more of their partition.
    buffered: usize,
    in_flight: JoinSet<Sent>,
    busy: Vec<u32>,
    /// Of something that was sent it is not known whether it is there.
    pub(super) unknown: bool,
    pub(super) summary: Summary,
    pub(super) bar: ProgressBar,
}

/// The records of an input that goes out in one request, because an idempotency key belongs to one.
#[derive(Default)]
struct WholeInput {
    key: String,
    records: Vec<Box<RawValue>>,
    size: RequestSize,
    /// The bytes of the records as they are stored.
    bytes: u64,
}

impl WholeInput {
    fn push(&mut self, partition: u32, record: &Record) -> Result<(), Failure> {
        let partition = (partition != CHOSEN_BY_NODE).then_some(partition);
        let json = to_raw_value(&JsonRecord::of(record, partition)?)?;
        self.size.add(&json).map_err(|why| {
            Failure::failed(format!("with --idempotency-key, {why}"))
                .hint("split the input, and give each part a key of its own")
        })?;
        self.records.push(json);
        self.bytes += record.size() as u64;
        Ok(())
    }
}

struct Sent {
    partition: u32,
    records: u64,
    bytes: u64,
    next: Producer,
    result: Result<ProducedBatches, ClientError>,
}

impl Sender {
    pub(super) fn new(
        client: Client,
        topic: TopicName,
        acks: Acks,
        codec: Codec,
        max_records: usize,
    ) -> Self {
        Self {
            client,
            topic,
            acks,
            codec,
            is_json: false,
            max_records,
            lanes: BTreeMap::new(),
            whole: None,
            producer: None,
            next: BTreeMap::new(),
            buffered: 0,
            in_flight: JoinSet::new(),
            busy: Vec::new(),
            unknown: false,
            summary: Summary::default(),
            bar: ProgressBar::hidden(),
        }
    }

    /// Sends records as JSON, so that the node can convert their keys, and `encode` them.
    pub(super) fn send_as_json(&mut self, encode: bool) {
        self.is_json = true;
        if encode {
            self.client = self.client.clone().with_encoding();
        }
        self.max_records = self.max_records.min(limits::JSON_RECORDS);
    }

    /// Sends nothing before [`finish`](Self::finish), and then all records under this idempotency key.
    pub(super) fn send_whole(&mut self, key: String) {
        self.whole = Some(WholeInput {
            key,
            ..WholeInput::default()
        });
    }

    pub(super) async fn push(&mut self, (partition, record): (u32, Record)) -> Result<(), Failure> {
        if let Some(whole) = &mut self.whole {
            return whole.push(partition, &record);
        }
        let size = record.size();
        if self
            .lanes
            .get(&partition)
            .is_some_and(|lane| BATCH_BYTES < lane.batch_len() + size)
        {
            self.send(partition).await?;
        }
        let lane = self.lanes.entry(partition).or_default();
        let before = lane.batch_len();
        lane.push(&record, SystemClock.now());
        self.buffered += lane.batch_len() - before;
        if self.max_records <= lane.len() || BATCH_BYTES <= lane.batch_len() {
            self.send(partition).await?;
        }
        if BUFFERED_BYTES < self.buffered {
            self.flush().await?;
        }
        Ok(())
    }

    /// Sends what is collected for a partition, as soon as its batch before is acknowledged.
    async fn send(&mut self, partition: u32) -> Result<(), Failure> {
        while IN_FLIGHT <= self.in_flight.len() || self.busy.contains(&partition) {
            self.wait_for_one().await?;
        }
        let Some(lane) = self.lanes.remove(&partition) else {
            return Ok(());
        };
        let (records, bytes) = (lane.len() as u64, lane.batch_len() - HEADER_LEN);
        self.buffered = self.buffered.saturating_sub(bytes);
        let mut next = self.stamp(partition).await?;
        let Some(batch) = lane.build(self.codec, next) else {
            return Ok(());
        };
        let (client, topic) = (self.client.clone(), self.topic.clone());
        let options = ProduceOptions {
            acks: self.acks,
            partition: Some(Partition(partition)),
            ..ProduceOptions::default()
        };
        self.busy.push(partition);
        let is_json = self.is_json;
        self.in_flight.spawn(async move {
            let result = match is_json {
                true => encoded::produce(client, &topic, &batch, options).await,
                false if next.id == 0 => client.produce_batches(&topic, &[batch], &options).await,
                false => {
                    client
                        .produce_in_sequence(&topic, batch, &mut next, false, &options)
                        .await
                }
            };
            Sent {
                partition,
                records,
                bytes: bytes as u64,
                next,
                result,
            }
        });
        Ok(())
    }

    fn send_under_key(&mut self, whole: WholeInput) -> Result<(), Failure> {
        let body = serde_json::to_vec(&whole.records)?;
        let (records, bytes) = (whole.records.len() as u64, whole.bytes);
        let (client, topic) = (self.client.clone(), self.topic.clone());
        let options = ProduceOptions {
            acks: self.acks,
            idempotency: Idempotency::Key(whole.key),
            ..ProduceOptions::default()
        };
        self.in_flight.spawn(async move {
            let produced = client.produce_json(&topic, body.into(), &options).await;
            Sent {
                partition: CHOSEN_BY_NODE,
                records,
                bytes,
                next: Producer::default(),
                result: produced.map(|it| encoded::as_batches(&it.records, it.durability)),
            }
        });
        Ok(())
    }

    /// The producer id, epoch and sequence number of the next batch for `partition`.
    async fn stamp(&mut self, partition: u32) -> Result<Producer, Failure> {
        if self.acks == Acks::None || self.is_json {
            return Ok(Producer::default());
        }
        let producer = match self.producer {
            Some(producer) => producer,
            None => *self.producer.insert(self.client.new_producer().await?),
        };
        let first = Producer {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: 0,
        };
        Ok(self.next.get(&partition).copied().unwrap_or(first))
    }

    async fn wait_for_one(&mut self) -> Result<(), Failure> {
        let done = match tokio::time::timeout(LONG, self.in_flight.join_next()).await {
            Ok(done) => done,
            Err(_) => {
                output::remark("the records are not acknowledged yet: retrying");
                self.in_flight.join_next().await
            }
        };
        let Some(done) = done else {
            return Ok(());
        };
        let sent = done.map_err(|error| Failure::failed(format!("send a batch: {error}")))?;
        self.busy.retain(|&partition| partition != sent.partition);
        self.next.insert(sent.partition, sent.next);
        self.note(&sent.result);
        self.summary.note(&sent.result?, sent.records, sent.bytes);
        self.bar
            .set_message(format!("{} records acknowledged", self.summary.records));
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        let waiting: Vec<_> = self.lanes.keys().copied().collect();
        for partition in waiting {
            self.send(partition).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        if let Some(whole) = self.whole.take_if(|it| !it.records.is_empty()) {
            self.send_under_key(whole)?;
        }
        self.flush().await?;
        while !self.in_flight.is_empty() {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    /// Waits for what is on its way and counts what went well.
    pub(super) async fn settle(&mut self) {
        while let Some(done) = self.in_flight.join_next().await {
            let Ok(sent) = done else {
                self.unknown = true;
                continue;
            };
            self.note(&sent.result);
            if let Ok(produced) = sent.result {
                self.summary.note(&produced, sent.records, sent.bytes);
            }
        }
    }

    fn note(&mut self, result: &Result<ProducedBatches, ClientError>) {
        let outcome = result.as_ref().err().map(ClientError::outcome);
        self.unknown |= outcome == Some(Outcome::Unknown);
    }
}
