//! Describes a cluster: its topics, their offsets and settings, and its groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use pilgrimage_kafka_wire::messages::{
    DescribeConfigsRequest, DescribeConfigsRequestResource, DescribeConfigsResponseConfig,
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic, MetadataRequest,
    MetadataResponse,
};
use pilgrimage_kafka_wire::{ApiKey, ErrorCode, RequestBody};
use uuid::Uuid;

use crate::link::Link;
use crate::{Address, Error, Group, Settings, groups};

/// Most topics in one DescribeConfigs request.
const CONFIGS_PER_REQUEST: usize = 500;
/// The topic whose leaders coordinate the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
const NO_LEADER: Leader = Leader {
    broker: -1,
    epoch: -1,
};

/// Which offset of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// The earliest offset.
    Start,
    /// The high watermark.
    End,
    /// The last stable offset.
    StableEnd,
}

/// The brokers and topics of a cluster.
#[derive(Debug, Clone)]
pub struct Metadata {
    /// Empty if the broker names none.
    pub cluster_id: String,
    /// The live brokers, by id.
    pub brokers: BTreeMap<i32, Address>,
    /// The topics that the user may describe, by name.
    pub topics: BTreeMap<String, Topic>,
}

/// A topic and its leaders.
#[derive(Debug, Clone)]
pub struct Topic {
    /// Nil before Kafka 2.8.
    pub id: Uuid,
    /// Whether Kafka keeps its own state in it.
    pub is_internal: bool,
    /// The error for the topic as a whole.
    pub error: ErrorCode,
    /// The leader of each partition.
    pub leaders: Vec<Leader>,
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// -1 if there is none.
    pub broker: i32,
    /// -1 if it is unknown, as it is before Kafka 2.4.
    pub epoch: i32,
}

/// The effective value of a topic's setting.
#[derive(Debug, Clone)]
pub struct Config {
    /// Kafka's name for the setting.
    pub name: String,
    /// Its value.
    pub value: String,
    /// Whether the topic overrides the brokers' value.
    pub is_set_on_topic: bool,
    /// Whether this is Kafka's built-in default.
    pub is_default: bool,
}

/// Keeps one connection for each broker, which is opened on demand and dropped after an error.
#[derive(Debug)]
pub struct Admin {
    settings: Settings,
    /// The brokers of the last metadata.
    known: Vec<Address>,
    links: BTreeMap<Address, Link>,
}

/// The leader epoch of each wanted partition, by topic.
type Lookups<'a> = BTreeMap<&'a str, BTreeMap<i32, i32>>;

impl Admin {
    /// Does not connect yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            known: Vec::new(),
            links: BTreeMap::new(),
        }
    }

    /// The brokers and all topics. Never creates a topic.
    pub async fn metadata(&mut self) -> Result<Metadata, Error> {
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        // A broker that is starting may know no brokers yet, and then no topics either.
        let (link, response) = self.call_any(&request, |it| !it.brokers.is_empty()).await?;
        // Older brokers return stale epochs during a reassignment (KAFKA-9212).
        let has_epochs = 9 <= link.version(ApiKey::Metadata, 0).await?;
        let metadata = convert(response, has_epochs)
            .ok_or_else(|| link.address.malformed("its metadata is not valid"))?;
        self.known = metadata.brokers.values().cloned().collect();
        (self.links)
            .retain(|it, _| self.known.contains(it) || self.settings.bootstrap().contains(it));
        Ok(metadata)
    }

    /// One result for each wanted partition, in order, from its leader in `metadata`.
    pub async fn offsets(
        &mut self,
        metadata: &Metadata,
        wanted: &[(&str, i32)],
        which: Which,
    ) -> Vec<Result<i64, Error>> {
        let mut lookups: BTreeMap<&Address, Lookups<'_>> = BTreeMap::new();
        for &(topic, partition) in wanted {
            if let Ok((address, epoch)) = metadata.leader(topic, partition) {
                lookups
                    .entry(address)
                    .or_default()
                    .entry(topic)
                    .or_default()
                    .insert(partition, epoch);
            }
        }
        let mut calls = Vec::new();
        for link in self.links_to(lookups.keys().copied().collect()) {
            let request = offsets_request(&lookups[&link.address], which);
            calls.push(list_offsets(link, request));
        }
        // Both are in the order of the addresses.
        let found = BTreeMap::from_iter(lookups.keys().copied().zip(join_all(calls).await));
        let result = |&(topic, partition): &(&str, i32)| {
            let (address, _) = metadata.leader(topic, partition)?;
            let found = found[address].as_ref().map_err(Error::clone)?;
            let code = match found.get(topic).and_then(|it| it.get(&partition)) {
                Some(&(ErrorCode::NONE, offset @ 0..)) => return Ok(offset),
                None | Some((ErrorCode::NONE, _)) => ErrorCode::OFFSET_NOT_AVAILABLE,
                Some((code, _)) => *code,
            };
            Err(address.refused(
                code,
                format!("list the offsets of partition {partition} of {topic}"),
            ))
        };
        wanted.iter().map(result).collect()
    }

    /// The settings of each topic, in order. Those without a value are left out.
    pub async fn configs(
        &mut self,
        topics: &[&str],
    ) -> Result<Vec<Result<Vec<Config>, Error>>, Error> {
        let mut results = Vec::new();
        for topics in topics.chunks(CONFIGS_PER_REQUEST) {
            let resource = |topic: &&str| DescribeConfigsRequestResource {
                resource_type: DescribeConfigsRequestResource::TOPIC,
                resource_name: topic.to_string(),
                configuration_keys: None,
            };
            let resources = BTreeSet::from_iter(topics)
                .into_iter()
                .map(resource)
                .collect();
            let request = DescribeConfigsRequest {
                resources,
                ..Default::default()
            };
            let (Link { address, .. }, response) = self.call_any(&request, |_| true).await?;
            results.extend(topics.iter().map(|topic| {
                let result = response
                    .results
                    .iter()
                    .find(|it| it.resource_name == *topic);
                let result = result.ok_or_else(|| {
                    address.malformed(format!("it left out the settings of {topic}"))
                })?;
                address.check(
                    result.error_code,
                    format_args!("describe the settings of {topic}"),
                )?;
                Ok(result.configs.iter().filter_map(config).collect())
            }));
        }
        Ok(results)
    }

    /// The consumer groups that the user may describe, sorted by id. Fails if any coordinator does.
    pub async fn groups(&mut self, metadata: &Metadata) -> Result<Vec<Group>, Error> {
        // No broker would list the groups of a leaderless partition.
        let partitions = metadata
            .topics
            .get(OFFSETS_TOPIC)
            .map_or(0, |it| it.leaders.len());
        for partition in 0..partitions {
            metadata.leader(OFFSETS_TOPIC, partition as i32)?;
        }
        let links = self.links_to(metadata.brokers.values().collect());
        let calls = Vec::from_iter(links.into_iter().map(groups::coordinated_by));
        let mut all = Vec::new();
        for groups in join_all(calls).await {
            all.extend(groups?);
        }
        // Two brokers list a group that moves between them. The entry with members is the cautious one.
        all.sort_by(|a, b| (&a.id, b.has_members).cmp(&(&b.id, a.has_members)));
        all.dedup_by(|a, b| a.id == b.id);
        Ok(all)
    }

    fn link(&mut self, address: &Address) -> &mut Link {
        let entry = self.links.entry(address.clone());
        entry.or_insert_with(|| Link::new(&self.settings, address))
    }

    /// The links, in the order of the addresses.
    fn links_to(&mut self, addresses: BTreeSet<&Address>) -> Vec<&mut Link> {
        for address in &addresses {
            self.link(address);
        }
        self.links
            .values_mut()
            .filter(|it| addresses.contains(&it.address))
            .collect()
    }

    /// Tries open connections, then the known brokers, then the bootstrap servers.
    pub(crate) async fn call_any<R: RequestBody>(
        &mut self,
        request: &R,
        is_ready: fn(&R::Response) -> bool,
    ) -> Result<(&mut Link, R::Response), Error> {
        let others = self
            .settings
            .bootstrap()
            .iter()
            .filter(|it| !self.known.contains(it));
        let mut addresses = Vec::from_iter(self.known.iter().chain(others).cloned());
        addresses.sort_by_key(|it| !self.links.get(it).is_some_and(Link::is_open));
        let mut errors = Vec::new();
        for address in &addresses {
            match self.link(address).call(request).await {
                Ok(response) if is_ready(&response) => return Ok((self.link(address), response)),
                Ok(_) => errors.push(address.lost("the broker is still starting")),
                Err(error) => errors.push(error),
            }
        }
        // A wrong password says more than a broker that is down. There is at least one bootstrap server.
        errors.sort_by_key(Error::is_retryable);
        Err(errors.swap_remove(0))
    }
}

impl Metadata {
    /// The address and the epoch of a partition's leader.
    pub fn leader(&self, name: &str, partition: i32) -> Result<(&Address, i32), Error> {
        let unavailable = |code| Error::Unavailable {
            topic: name.into(),
            partition,
            code,
        };
        let unknown = || unavailable(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let topic = self.topics.get(name).ok_or_else(unknown)?;
        if topic.error != ErrorCode::NONE {
            return Err(unavailable(topic.error));
        }
        let leader = topic.leaders.get(partition as usize).ok_or_else(unknown)?;
        let address = self.brokers.get(&leader.broker);
        Ok((
            address.ok_or_else(|| unavailable(ErrorCode::LEADER_NOT_AVAILABLE))?,
            leader.epoch,
        ))
    }
}

fn convert(response: MetadataResponse, has_epochs: bool) -> Option<Metadata> {
    let (mut brokers, mut topics) = (BTreeMap::new(), BTreeMap::new());
    for broker in response.brokers {
        let (host, port) = (
            broker.host.trim_matches(['[', ']']).into(),
            broker.port.try_into().ok()?,
        );
        brokers.insert(broker.node_id, Address { host, port });
    }
    for topic in response.topics {
        let mut leaders = vec![NO_LEADER; topic.partitions.len()];
        for partition in topic.partitions {
            // A broker that has not heard of every partition yet leaves gaps.
            if let Some(leader) = leaders.get_mut(partition.partition_index as usize) {
                leader.broker = partition.leader_id;
                leader.epoch = if has_epochs {
                    partition.leader_epoch
                } else {
                    -1
                };
            }
        }
        let (id, is_internal, error) = (topic.topic_id, topic.is_internal, topic.error_code);
        topics.insert(
            topic.name?,
            Topic {
                id,
                is_internal,
                error,
                leaders,
            },
        );
    }
    Some(Metadata {
        cluster_id: response.cluster_id.unwrap_or_default(),
        brokers,
        topics,
    })
}

fn config(config: &DescribeConfigsResponseConfig) -> Option<Config> {
    Some(Config {
        name: config.name.clone(),
        value: config.value.clone()?,
        is_set_on_topic: config.config_source == 1,
        is_default: config.config_source == 5,
    })
}

fn offsets_request(lookups: &Lookups<'_>, which: Which) -> ListOffsetsRequest {
    let partition = |(&partition_index, &current_leader_epoch)| ListOffsetsRequestPartition {
        partition_index,
        current_leader_epoch,
        timestamp: match which {
            Which::Start => ListOffsetsRequestPartition::EARLIEST,
            Which::End | Which::StableEnd => ListOffsetsRequestPartition::LATEST,
        },
    };
    let topics = lookups
        .iter()
        .map(|(name, partitions)| ListOffsetsRequestTopic {
            name: name.to_string(),
            partitions: partitions.iter().map(partition).collect(),
        });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: (which == Which::StableEnd).into(),
        topics: topics.collect(),
    }
}

async fn list_offsets(
    link: &mut Link,
    request: ListOffsetsRequest,
) -> Result<BTreeMap<String, BTreeMap<i32, (ErrorCode, i64)>>, Error> {
    // Version 1 has no isolation level.
    link.version(ApiKey::ListOffsets, 2).await?;
    let mut found: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for topic in link.call(&request).await?.topics {
        let partitions = topic.partitions.iter();
        let offsets = partitions.map(|it| (it.partition_index, (it.error_code, it.offset)));
        found.entry(topic.name).or_default().extend(offsets);
    }
    Ok(found)
}
