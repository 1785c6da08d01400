//! A Kafka client that does nothing by itself.

use std::time::Duration;

use bytes::Bytes;
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{
    ApiKey, BatchWriter, Batches, ErrorCode, Producer, Record, RequestBody, ResponseBody,
    TimestampType, decode_response, encode_request,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::caller::Caller;
use super::wait_for;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);

/// The latest version, except that fetches name their topics.
fn usual_version(api: ApiKey) -> i16 {
    match api {
        ApiKey::Fetch => 12,
        _ => *api.versions().end(),
    }
}

pub struct Connection {
    stream: TcpStream,
    sent: i32,
    received: i32,
}

impl Connection {
    pub async fn open(address: &str) -> Self {
        Self {
            stream: TcpStream::connect(address).await.unwrap(),
            sent: 0,
            received: 0,
        }
    }

    pub async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// The next frame without its length; none if the node has closed the connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        let read = async {
            let mut frame = vec![0; self.stream.read_u32().await.ok()? as usize];
            self.stream.read_exact(&mut frame).await.unwrap();
            Some(frame.into())
        };
        timeout(RESPONSE_TIMEOUT, read).await.unwrap()
    }

    /// A request as bytes, whose response is expected after those of all earlier ones.
    pub fn encode<R: RequestBody>(&mut self, version: i16, request: &R) -> Bytes {
        self.sent += 1;
        encode_request(version, self.sent, Some("test"), request)
            .unwrap()
            .into_bytes()
    }

    /// Sends a request in its usual version.
    pub async fn send<R: RequestBody>(&mut self, request: &R) {
        let bytes = self.encode(usual_version(R::API), request);
        self.write(&bytes).await;
    }

    pub async fn receive<R: ResponseBody>(&mut self) -> R {
        self.receive_in(usual_version(R::API)).await
    }

    pub async fn receive_in<R: ResponseBody>(&mut self, version: i16) -> R {
        let frame = self.frame().await.expect("the connection is closed");
        let (correlation_id, response) = decode_response(version, frame).unwrap();
        self.received += 1;
        assert_eq!(correlation_id, self.received);
        response
    }

    pub async fn call<R: RequestBody>(&mut self, request: &R) -> R::Response {
        self.call_in(usual_version(R::API), request).await
    }

    pub async fn call_in<R: RequestBody>(&mut self, version: i16, request: &R) -> R::Response {
        let bytes = self.encode(version, request);
        self.write(&bytes).await;
        self.receive_in(version).await
    }

    /// Produces to partition 0 with `acks=all`.
    pub async fn produce(&mut self, topic: &str, batch: Bytes) -> ProduceResponsePartition {
        produced(self.call(&produce(topic, -1, batch)).await)
    }

    /// Fetches partition 0 without waiting.
    pub async fn fetch(&mut self, topic: &str, offset: i64) -> FetchResponsePartition {
        fetched(self.call(&fetch(topic, offset, 0)).await)
    }

    /// Looks up an offset in partition 0.
    pub async fn offset(&mut self, topic: &str, timestamp: i64) -> ListOffsetsResponsePartition {
        self.offset_at_level(topic, timestamp, 0).await
    }

    pub async fn offset_at_level(
        &mut self,
        topic: &str,
        timestamp: i64,
        isolation_level: i8,
    ) -> ListOffsetsResponsePartition {
        let partitions = vec![ListOffsetsRequestPartition {
            timestamp,
            ..Default::default()
        }];
        let request = ListOffsetsRequest {
            isolation_level,
            topics: vec![ListOffsetsRequestTopic {
                name: topic.into(),
                partitions,
            }],
            ..Default::default()
        };
        self.call(&request)
            .await
            .topics
            .remove(0)
            .partitions
            .remove(0)
    }

    pub async fn metadata(&mut self, topic: &str, may_create: bool) -> MetadataResponse {
        let topic = MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: may_create,
            ..Default::default()
        };
        self.call(&request).await
    }

    /// A new idempotent producer, at its first sequence number.
    pub async fn new_producer(&mut self) -> Producer {
        let response = self.call(&InitProducerIdRequest::default()).await;
        assert_eq!(response.error_code, ErrorCode::NONE);
        Producer {
            id: response.producer_id,
            epoch: response.producer_epoch,
            base_sequence: 0,
        }
    }
}

/// A record that owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

pub fn text(value: &str) -> Message {
    Message {
        value: Some(value.into()),
        ..Message::default()
    }
}

pub fn batch(producer: Option<Producer>, messages: &[Message]) -> Bytes {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
    if let Some(producer) = producer {
        writer = writer.with_producer(producer);
    }
    for (message, offset) in messages.iter().zip(0..) {
        let headers = message.headers.iter();
        let record = Record {
            offset,
            timestamp: message.timestamp,
            key: message.key.as_deref(),
            value: message.value.as_deref(),
            headers: headers.map(|(name, value)| (name.as_str(), value.as_deref())),
        };
        writer.push(record).unwrap();
    }
    writer.finish();
    bytes.into()
}

pub fn produce(topic: &str, acks: i16, batch: Bytes) -> ProduceRequest {
    let partition = ProduceRequestPartition {
        index: 0,
        records: Some(batch),
    };
    ProduceRequest {
        acks,
        topic_data: vec![ProduceRequestTopic {
            name: topic.into(),
            partition_data: vec![partition],
        }],
        ..Default::default()
    }
}

pub fn produced(mut response: ProduceResponse) -> ProduceResponsePartition {
    response.responses.remove(0).partition_responses.remove(0)
}

pub fn fetch(topic: &str, fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partition = FetchRequestPartition {
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        topics: vec![FetchRequestTopic {
            topic: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn fetched(mut response: FetchResponse) -> FetchResponsePartition {
    response.responses.remove(0).partitions.remove(0)
}

/// The records of a successful fetch, with their offsets.
pub fn messages(fetched: &FetchResponsePartition) -> Vec<(i64, Message)> {
    assert_eq!(fetched.error_code, ErrorCode::NONE);
    let mut all = Vec::new();
    for batch in Batches::new(fetched.records.clone().unwrap().into()) {
        for record in batch.unwrap().records(usize::MAX).unwrap().iter() {
            let record = record.unwrap();
            let headers = (record.headers).map(|(name, value)| (name.into(), value.map(Vec::from)));
            let message = Message {
                timestamp: record.timestamp,
                key: record.key.map(Vec::from),
                value: record.value.map(Vec::from),
                headers: headers.collect(),
            };
            all.push((record.offset, message));
        }
    }
    all
}

pub fn values(fetched: &FetchResponsePartition) -> Vec<String> {
    let all = messages(fetched).into_iter();
    all.map(|(_, it)| String::from_utf8(it.value.unwrap()).unwrap())
        .collect()
}

/// The advertised address of the node that `http` calls.
pub async fn kafka_address(http: &Caller) -> String {
    wait_for("the Kafka listener", || async {
        let cluster = http.get("/v1/cluster").await.success().json();
        let mut nodes = cluster["nodes"].as_array().unwrap().iter();
        let own = nodes.find(|node| node["id"] == cluster["node"]).unwrap();
        own["kafka_address"].as_str().map(str::to_owned)
    })
    .await
}
