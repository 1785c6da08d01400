//! One fetch from one of Kafka's brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::survey::Pair;
use pilgrimage_kafka_client::{self as kafka, Address, Connection, Settings};
use pilgrimage_kafka_wire::messages::{
    FetchRequest, FetchRequestPartition, FetchRequestTopic, FetchResponsePartition,
};
use pilgrimage_kafka_wire::{ApiKey, ErrorCode};

const MIB: usize = 1024 * 1024;
/// A partition that has caught up waits at most this long for its turn.
const MAX_WAIT_MS: i32 = 200;
const READ_COMMITTED: i8 = 1;
/// From this version on, a fetch names topics by id, and so cannot read a recreated one.
const FIRST_WITH_IDS: i16 = 13;

/// Each broker has a connection for each pace, so that a backlog never waits behind a long poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pace {
    Behind,
    CaughtUp,
}

impl Pace {
    /// The most bytes of records that are fetched and not yet appended, for all brokers.
    pub(super) fn memory(self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(match self {
            Self::Behind => 48 * MIB,
            Self::CaughtUp => 32 * MIB,
        }))
    }

    /// The most partitions of one fetch. A broker does some work for each, even once the response is full.
    pub(super) fn partitions(self) -> usize {
        match self {
            Self::Behind => 128,
            Self::CaughtUp => 100_000,
        }
    }

    /// The most bytes of one response, and of one partition in it. Kafka exceeds both for a larger first batch.
    fn bytes(self) -> (usize, usize) {
        match self {
            Self::Behind => (8 * MIB, 2 * MIB),
            Self::CaughtUp => (MIB, MIB),
        }
    }
}

/// Where to read one partition.
pub(super) struct Wanted {
    pub(super) pair: Arc<Pair>,
    pub(super) index: u32,
    pub(super) offset: u64,
    /// With it, a fetch fails after any election, and the copy is verified again.
    pub(super) leader_epoch: i32,
}

/// What a broker has returned.
pub(super) struct Fetched {
    /// In the order of the request; none where the response lacks the partition.
    pub(super) partitions: Vec<Option<FetchResponsePartition>>,
    /// Whether the request has named the topics by id.
    pub(super) has_ids: bool,
    /// Pays for the response's buffer, which lives as long as any of its records.
    pub(super) memory: Arc<Option<OwnedSemaphorePermit>>,
}

pub(super) struct Fetch {
    pub(super) settings: Settings,
    pub(super) address: Address,
    pub(super) pace: Pace,
    pub(super) memory: Arc<Semaphore>,
    pub(super) wanted: Vec<Wanted>,
}

impl Fetch {
    /// Opens a connection unless it is given one, and returns that for the next fetch.
    pub(super) async fn run(
        self,
        connection: Option<Connection>,
    ) -> Result<(Connection, Fetched), kafka::Error> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => Connection::open(&self.settings, &self.address).await?,
        };
        let (max_bytes, _) = self.pace.bytes();
        let memory = self.memory.clone().acquire_many_owned(max_bytes as u32);
        let mut memory = memory.await.ok();
        let has_ids = FIRST_WITH_IDS <= connection.version(ApiKey::Fetch)?;
        let response = connection.call(&self.request()).await?;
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
        let partitions = self.wanted.iter().map(|Wanted { pair, index, .. }| {
            let key = match has_ids {
                true => &pair.origin_id.as_bytes()[..],
                false => pair.name.as_str().as_bytes(),
            };
            let failed = (response.error_code != ErrorCode::NONE).then(|| FetchResponsePartition {
                error_code: response.error_code,
                ..FetchResponsePartition::default()
            });
            failed.or(found.remove(&(Bytes::copy_from_slice(key), index.cast_signed())))
        });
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
                has_ids,
                memory,
            },
        ))
    }

    fn request(&self) -> FetchRequest {
        let (max_bytes, partition_bytes) = self.pace.bytes();
        // Kafka fills the response in this order, so a topic is named again where another lies between.
        let topics = self.wanted.chunk_by(|a, b| a.pair.name == b.pair.name);
        let topics = topics.filter_map(|wanted| {
            let partitions = wanted.iter().map(|it| FetchRequestPartition {
                partition: it.index.cast_signed(),
                current_leader_epoch: it.leader_epoch,
                fetch_offset: it.offset.cast_signed(),
                partition_max_bytes: partition_bytes as i32,
                ..FetchRequestPartition::default()
            });
            let pair = &wanted.first()?.pair;
            Some(FetchRequestTopic {
                topic: pair.name.to_string(),
                topic_id: pair.origin_id,
                partitions: partitions.collect(),
            })
        });
        FetchRequest {
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 1,
            max_bytes: max_bytes as i32,
            isolation_level: READ_COMMITTED,
            topics: topics.collect(),
            ..FetchRequest::default()
        }
    }
}
