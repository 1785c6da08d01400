//! A transactional producer for partition 0 of any topic, on a single node.

use std::collections::BTreeMap;

use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::testing::compressed;
use pilgrimage_kafka_wire::{
    BatchWriter, Compression, ErrorCode, Producer, Record, RequestBody, TimestampType,
};

use super::kafka::{Connection, kafka_address, produce, produced};
use crate::support::caller::Caller;
use crate::support::wait_for;

pub struct Transactional {
    pub kafka: Connection,
    pub compression: Compression,
    id: String,
    producer_id: i64,
    producer_epoch: i16,
    sequences: BTreeMap<String, i32>,
}

/// Repeats a request while its leader or coordinator is starting or busy, and returns the response with its code.
async fn retried<R: RequestBody>(
    kafka: &mut Connection,
    request: &R,
    code: fn(&R::Response) -> ErrorCode,
) -> (R::Response, i16) {
    let kafka = tokio::sync::Mutex::new(kafka);
    wait_for(R::API.name(), || async {
        let response = kafka.lock().await.call(request).await;
        let code = code(&response).0;
        (![6, 14, 15, 16, 19, 51].contains(&code)).then_some((response, code))
    })
    .await
}

impl Transactional {
    pub async fn start(http: &Caller, id: &str) -> Self {
        Self::init(
            Connection::open(&kafka_address(http).await).await,
            id,
            600_000,
        )
        .await
        .unwrap()
    }

    pub async fn init(
        mut kafka: Connection,
        id: &str,
        transaction_timeout_ms: i32,
    ) -> Result<Self, i16> {
        let init = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms,
            ..Default::default()
        };
        match retried(&mut kafka, &init, |it| it.error_code).await {
            (
                InitProducerIdResponse {
                    producer_id,
                    producer_epoch,
                    ..
                },
                0,
            ) => Ok(Self {
                kafka,
                id: id.into(),
                producer_id,
                producer_epoch,
                compression: Compression::None,
                sequences: BTreeMap::new(),
            }),
            (_, code) => Err(code),
        }
    }

    pub async fn add(&mut self, topic: &str) -> i16 {
        let add = AddPartitionsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            topics: vec![TransactionTopic {
                name: topic.into(),
                partitions: vec![0],
            }],
        };
        retried(&mut self.kafka, &add, |it| {
            it.topics[0].partitions[0].error_code
        })
        .await
        .1
    }

    /// Produces without adding the partition.
    pub async fn produce(&mut self, topic: &str, key: &str, value: &str) -> i16 {
        let sequence = self.sequences.get(topic).copied().unwrap_or(0);
        let code = self.produce_at(topic, sequence, key, &[value]).await;
        self.sequences
            .insert(topic.into(), sequence + i32::from(code == 0));
        code
    }

    /// The same for one batch with any sequence number.
    pub async fn produce_at(
        &mut self,
        topic: &str,
        base_sequence: i32,
        key: &str,
        values: &[&str],
    ) -> i16 {
        let producer = Producer {
            id: self.producer_id,
            epoch: self.producer_epoch,
            base_sequence,
        };
        let mut bytes = Vec::new();
        let mut batch = BatchWriter::new(&mut bytes, TimestampType::CreateTime)
            .with_producer(producer)
            .transactional();
        for (offset, value) in (0..).zip(values) {
            let record = Record {
                offset,
                timestamp: (self.compression != Compression::None).then_some(1),
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                headers: std::iter::empty(),
            };
            batch.push(record).unwrap();
        }
        drop(batch);
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            ..produce(topic, -1, compressed(self.compression, bytes.into()))
        };
        let (_, code) = retried(&mut self.kafka, &request, |it| {
            produced(it.clone()).error_code
        })
        .await;
        code
    }

    pub async fn write(&mut self, topic: &str, key: &str, value: &str) {
        assert_eq!(
            (self.add(topic).await, self.produce(topic, key, value).await),
            (0, 0)
        );
    }

    pub async fn send_offset(&mut self, group: &str, topic: &str, committed_offset: i64) {
        let (producer_id, producer_epoch) = (self.producer_id, self.producer_epoch);
        let add = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id,
            producer_epoch,
            group_id: group.into(),
        };
        assert_eq!(
            retried(&mut self.kafka, &add, |it| it.error_code).await.1,
            0
        );
        let partitions = vec![TxnOffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: add.transactional_id,
            group_id: add.group_id,
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.into(),
                partitions,
            }],
            ..Default::default()
        };
        assert_eq!(
            retried(&mut self.kafka, &commit, |it| it.topics[0].partitions[0]
                .error_code)
            .await
            .1,
            0
        );
    }

    /// Commits or aborts, and waits until the participants know.
    pub async fn end(&mut self, committed: bool) -> i16 {
        let end = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
        };
        let (_, code) = retried(&mut self.kafka, &end, |it| it.error_code).await;
        let describe = DescribeTransactionsRequest {
            transactional_ids: vec![end.transactional_id],
        };
        let while_ending = |it: &DescribeTransactionsResponse| {
            ErrorCode(
                51 * i16::from(
                    it.transaction_states[0]
                        .transaction_state
                        .starts_with("Prepare"),
                ),
            )
        };
        retried(&mut self.kafka, &describe, while_ending).await;
        code
    }
}
