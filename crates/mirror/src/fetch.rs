//! One fetch from one of Kafka's brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use uuid::Uuid;

use pilgrimage_core::types::TopicName;
use pilgrimage_kafka_client::{self as kafka, Address, Connection, Settings};
use pilgrimage_kafka_wire::messages::{
    FetchRequest, FetchRequestPartition, FetchRequestTopic, FetchResponsePartition,
};
use pilgrimage_kafka_wire::{ApiKey, ErrorCode};

const MIB: usize = 1024 * 1024;
/// A partition that has caught up waits at most this long for its turn.
const POLL_WAIT: Duration = Duration::from_millis(200);
/// How long a broker may take to read a backlog. Some give up a read from tiered storage when this is over.
pub(crate) const READ_WAIT: Duration = Duration::from_secs(20);
const READ_COMMITTED: i8 = 1;
/// From this version on, a fetch names topics by id, and so cannot read a recreated one.
const FIRST_WITH_IDS: i16 = 13;

/// Each broker has a connection for each pace, so that a backlog never waits behind a long poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pace {
    Behind,
    CaughtUp,
}

impl Pace {
    /// The most bytes of records that are fetched and not yet appended, for all brokers.
    pub(crate) fn memory(self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(match self {
            Self::Behind => 48 * MIB,
            Self::CaughtUp => 32 * MIB,
        }))
    }

    /// The most partitions of one fetch. A broker does some work for each, even once the response is full.
    pub(crate) fn partitions(self) -> usize {
        match self {
            Self::Behind => 128,
            Self::CaughtUp => 100_000,
        }
    }

    /// The most bytes of one response, and of one partition in it. Kafka exceeds both for a larger first batch.
    pub(crate) fn bytes(self) -> (usize, usize) {
        match self {
            Self::Behind => (8 * MIB, 2 * MIB),
            Self::CaughtUp => (MIB, MIB),
        }
    }
}

/// Where to read one partition.
pub(crate) struct Wanted {
    pub(crate) topic: TopicName,
    /// Nil if Kafka has given it none.
    pub(crate) id: Uuid,
    pub(crate) index: u32,
    pub(crate) offset: u64,
    /// With it, a fetch fails after any election, and the copy is verified again.
    pub(crate) leader_epoch: i32,
}

/// What a broker has returned.
pub(crate) struct Fetched {
    /// In the order of the request; none where the response lacks the partition.
    pub(crate) partitions: Vec<Option<FetchResponsePartition>>,
    /// The size of their records.
    pub(crate) bytes: usize,
    /// When the request was sent.
    pub(crate) asked_at: Instant,
    /// How long the broker ignores the connection now, because of a quota.
    pub(crate) throttle: Duration,
    /// Whether the request has named the topics by id.
    pub(crate) has_ids: bool,
    /// Pays for the response's buffer, which lives as long as any of its records.
    pub(crate) memory: Arc<Option<OwnedSemaphorePermit>>,
}

impl Fetched {
    /// Whether a quota has taken the place of the response, which Apache Kafka does.
    pub(crate) fn is_withheld(&self) -> bool {
        !self.throttle.is_zero() && self.partitions.iter().all(Option::is_none)
    }
}

/// Why Kafka has not served a partition. None if it has.
pub(crate) fn refusal(response: Option<&FetchResponsePartition>) -> Option<String> {
    match response.map(|it| it.error_code) {
        Some(ErrorCode::NONE) => None,
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            Some("this login may not read the topic at Kafka".into())
        }
        Some(code) => Some(format!("Kafka refuses a fetch: {}", kafka::describe(code))),
        None => Some("Kafka's response lacks the partition".into()),
    }
}

pub(crate) struct Fetch {
    pub(crate) settings: Settings,
    pub(crate) address: Address,
    pub(crate) pace: Pace,
    /// At most the pace's own.
    pub(crate) max_bytes: usize,
    pub(crate) memory: Arc<Semaphore>,
    pub(crate) wanted: Vec<Wanted>,
}

impl Fetch {
    /// Opens a connection unless it is given one, and returns that for the next fetch.
    pub(crate) async fn run(
        self,
        connection: Option<Connection>,
    ) -> Result<(Connection, Fetched), kafka::Error> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => Connection::open(&self.settings, &self.address).await?,
        };
        let max_bytes = self.max_bytes;
        let memory = self.memory.clone().acquire_many_owned(max_bytes as u32);
        let mut memory = memory.await.ok();
        // With an old inter.broker.protocol.version, a broker offers the version although its topics have no ids.
        let has_ids = FIRST_WITH_IDS <= connection.version(ApiKey::Fetch)?
            && !self.wanted.iter().any(|it| it.id.is_nil());
        let (asked_at, most) = (
            Instant::now(),
            if has_ids {
                i16::MAX
            } else {
                FIRST_WITH_IDS - 1
            },
        );
        let response = connection.call_up_to(most, &self.request()).await?;
        let (mut found, mut bytes) = (BTreeMap::new(), 0);
        for topic in response.responses {
            let key: Bytes = match has_ids {
                true => topic.topic_id.as_bytes().to_vec().into(),
                false => topic.topic.into(),
            };
            for partition in topic.partitions {
                bytes += partition.records.as_ref().map_or(0, |it| it.len());
                found.insert((key.clone(), partition.partition_index), partition);
            }
        }
        let partitions = self.wanted.iter().map(
            |Wanted {
                 topic, id, index, ..
             }| {
                let key = match has_ids {
                    true => &id.as_bytes()[..],
                    false => topic.as_str().as_bytes(),
                };
                let failed =
                    (response.error_code != ErrorCode::NONE).then(|| FetchResponsePartition {
                        error_code: response.error_code,
                        ..FetchResponsePartition::default()
                    });
                failed.or(found.remove(&(Bytes::copy_from_slice(key), index.cast_signed())))
            },
        );
        let partitions = partitions.collect();
        let memory = Arc::new(
            memory
                .as_mut()
                .and_then(|it| it.split(bytes.min(max_bytes))),
        );
        Ok((
            connection,
            Fetched {
                partitions,
                bytes,
                asked_at,
                throttle: Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0)),
                has_ids,
                memory,
            },
        ))
    }

    fn request(&self) -> FetchRequest {
        let (max_bytes, partition_bytes) =
            (self.max_bytes, self.pace.bytes().1.min(self.max_bytes));
        // A backlog needs no wait for new records, so an early response without any says that there are none.
        let (wait, min_bytes) = match self.pace {
            Pace::Behind => (READ_WAIT, 0),
            Pace::CaughtUp => (POLL_WAIT, 1),
        };
        // Kafka fills the response in this order, so a topic is named again where another lies between.
        let topics = self.wanted.chunk_by(|a, b| a.topic == b.topic);
        let topics = topics.filter_map(|wanted| {
            let partitions = wanted.iter().map(|it| FetchRequestPartition {
                partition: it.index.cast_signed(),
                current_leader_epoch: it.leader_epoch,
                fetch_offset: it.offset.cast_signed(),
                partition_max_bytes: partition_bytes as i32,
                ..FetchRequestPartition::default()
            });
            let first = wanted.first()?;
            Some(FetchRequestTopic {
                topic: first.topic.to_string(),
                topic_id: first.id,
                partitions: partitions.collect(),
            })
        });
        FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes,
            max_bytes: max_bytes as i32,
            isolation_level: READ_COMMITTED,
            topics: topics.collect(),
            ..FetchRequest::default()
        }
    }
}
