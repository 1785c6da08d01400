//! Compares the topics and the ends of both sides, and creates the mirrors that are missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use uuid::Uuid;

use crate::cursor::{COPY_AGAIN, Origin};
use crate::settings::{Translated, translate};
use crate::{Error, Patterns, Sides};
use pilgrimage_api::v1::{self, Mirror, MirrorOrigin, MirrorPartition, NewMirror};
use pilgrimage_client::{Client, ClientError};
use pilgrimage_core::types::{Code, Partition, TopicName, kafka_group_name};
use pilgrimage_kafka_client::{self as kafka, Admin, Committed, Group, Metadata, Which};
use pilgrimage_kafka_wire::ErrorCode;

/// Requests to the cluster that are under way at once.
pub(crate) const AT_ONCE: usize = 32;
/// How often Kafka is asked again if it lists no topic at all, and after which pause.
const EMPTY_LISTS: usize = 4;
const EMPTY_LIST_PAUSE: Duration = Duration::from_millis(500);

/// A topic that exists on both sides.
#[derive(Debug)]
pub(crate) struct Pair {
    pub(crate) name: TopicName,
    pub(crate) mirror: Mirror,
    pub(crate) origin_id: Uuid,
    pub(crate) partitions: u32,
    /// None unless the origin is compacted.
    pub(crate) tombstone_retention: Option<Duration>,
}

/// What has become of a topic.
#[derive(Debug, Clone)]
pub(crate) enum Standing {
    /// It has no mirror yet.
    New,
    Mirrored(Arc<Pair>),
    Moved(Box<Mirror>),
    /// A request has failed, and may succeed later.
    Unknown(String),
    /// It cannot be copied.
    Refused(String),
}

impl From<Error> for Standing {
    fn from(error: Error) -> Self {
        match error.is_retryable() {
            true => Self::Unknown(error.to_string()),
            false => Self::Refused(error.to_string()),
        }
    }
}

/// The selected topics at one moment.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) metadata: Metadata,
    pub(crate) topics: BTreeMap<String, Standing>,
    /// The mirrors that they had before, also of other Kafka clusters.
    pub(crate) mirrors: BTreeMap<String, Mirror>,
}

impl Survey {
    /// Whether Kafka has another topic of the mirror's name than its origin.
    pub(crate) fn is_recreated(&self, mirror: &Mirror) -> bool {
        let topic = self.metadata.topics.get(&mirror.topic);
        topic.is_some_and(|it| !mirror.origin.matches(&origin_of(&self.metadata, it)))
    }

    /// The number of a topic's partitions at Kafka.
    pub(crate) fn partitions(&self, topic: &str) -> usize {
        (self.metadata.topics.get(topic)).map_or(0, |it| it.leaders.len())
    }
}

pub(crate) fn origin_of(metadata: &Metadata, topic: &kafka::Topic) -> MirrorOrigin {
    let id = Some(topic.id).filter(|it| !it.is_nil());
    MirrorOrigin {
        cluster_id: metadata.cluster_id.clone(),
        topic_id: id.map(|it| it.to_string()).unwrap_or_default(),
    }
}

/// The offsets that a group of the cluster has in a topic, by partition.
pub(crate) fn offsets_in(group: Option<&v1::Group>, topic: &str) -> BTreeMap<i32, u64> {
    let all = group.iter().flat_map(|it| &it.offsets);
    let own = all.filter(|it| it.topic == topic);
    BTreeMap::from_iter(own.filter_map(|it| Some((it.partition.cast_signed(), it.offset?))))
}

/// Has the connections to Kafka's brokers, and the configs that it has read.
pub(crate) struct Surveyor {
    pub(crate) admin: Admin,
    pub(crate) client: Client,
    configs: BTreeMap<String, (Uuid, Translated)>,
}

impl Surveyor {
    pub(crate) fn new(sides: &Sides) -> Self {
        Self {
            admin: Admin::new(sides.kafka.clone()),
            client: sides.client.clone(),
            configs: BTreeMap::new(),
        }
    }

    /// How the mirror of a surveyed topic differs from it.
    pub(crate) fn notes(&self, topic: &str) -> &[String] {
        self.configs.get(topic).map_or(&[], |it| &it.1.notes)
    }

    /// Says so if the mirror of a surveyed topic removes records that Kafka keeps.
    pub(crate) async fn keeps_less(&self, topic: &TopicName) -> Result<Option<String>, Error> {
        let here = self.client.topic(topic).await?;
        let retention = (here.retention_ms, here.retention_bytes);
        let origin = self.configs.get(topic.as_str());
        let setting = origin.and_then(|it| it.1.kept_longer_than(here.cleanup, retention));
        Ok(setting.map(|setting| {
            format!(
                "its {setting} here removes records that Kafka's configs now keep: change it with `pilgrimage topic \
                 alter`, and copy the topic again if records are gone"
            )
        }))
    }

    /// The mirror's moved groups, without those that have gone on at Kafka since.
    pub(crate) async fn settled_groups(
        &self,
        mirror: &Mirror,
        groups: &[Group],
    ) -> Result<Vec<String>, Error> {
        let mut settled = mirror.moved_groups.clone();
        for group in groups
            .iter()
            .filter(|it| mirror.moved_groups.contains(&it.id))
        {
            let Some(at_kafka) = group.offsets.get(&mirror.topic) else {
                continue;
            };
            let here = offsets_in(self.group_here(&group.id).await?.as_ref(), &mirror.topic);
            let is_further =
                |(index, it): (_, &Committed)| here.get(index) < Some(&it.offset.cast_unsigned());
            if at_kafka.iter().any(is_further) {
                settled.retain(|id| *id != group.id);
            }
        }
        Ok(settled)
    }

    /// The group with this Kafka id in the cluster, if there is one.
    pub(crate) async fn group_here(&self, id: &str) -> Result<Option<v1::Group>, Error> {
        let name = kafka_group_name(id);
        let name =
            name.map_err(|error| Error::Refused(format!("group {id} cannot be moved: {error}")))?;
        match self.client.group(&name).await {
            Ok(group) => Ok(Some(group)),
            Err(error) if error.code() == Some(Code::GroupNotFound) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// A broker with ZooKeeper that has just restarted lists no topic for a moment.
    pub(crate) async fn metadata(&mut self) -> Result<Metadata, Error> {
        let mut metadata = self.admin.metadata().await?;
        for _ in 0..EMPTY_LISTS {
            if !metadata.topics.is_empty() {
                break;
            }
            tokio::time::sleep(EMPTY_LIST_PAUSE).await;
            metadata = self.admin.metadata().await?;
        }
        Ok(metadata)
    }

    /// For each of these topics, an offset of each partition that it has at Kafka.
    pub(crate) async fn origin_offsets(
        &mut self,
        survey: &Survey,
        topics: &[&str],
        which: Which,
    ) -> Result<Vec<Vec<u64>>, Error> {
        let partitions = topics
            .iter()
            .flat_map(|topic| (0..survey.partitions(topic) as i32).map(|index| (*topic, index)));
        let found = self
            .admin
            .offsets(&survey.metadata, &Vec::from_iter(partitions), which)
            .await;
        let mut found = found.into_iter().map(|it| Ok(it?.cast_unsigned()));
        let each = topics
            .iter()
            .map(|topic| found.by_ref().take(survey.partitions(topic)).collect());
        each.collect()
    }

    /// Changes nothing.
    pub(crate) async fn survey(&mut self, patterns: &Patterns) -> Result<Survey, Error> {
        // In this order, so that the mirror which another instance has just created has its origin.
        let mirrors = self.client.mirrors().await?.mirrors.into_iter();
        let metadata = self.metadata().await?;
        let mirrors = mirrors.filter(|it| patterns.matches(&it.topic));
        let mirrors = BTreeMap::from_iter(mirrors.map(|it| (it.topic.clone(), it)));
        let selected = metadata.topics.iter();
        let selected = selected.filter(|(name, it)| !it.is_internal && patterns.matches(name));
        let selected = Vec::from_iter(selected);
        // A mirror that is created, or created again, gets the configs that Kafka has now.
        self.configs.retain(|name, _| mirrors.contains_key(name));
        let mut failures = self.read_configs(&selected).await?;
        let mut topics = BTreeMap::new();
        for (name, topic) in selected {
            let standing = match (mirrors.get(name).cloned(), failures.remove(name.as_str())) {
                (Some(mirror), _) if mirror.moved_at.is_some() => Standing::Moved(mirror.into()),
                (_, Some(failure)) => failure,
                (mirror, None) => self.standing(&metadata, name, topic, mirror),
            };
            topics.insert(name.clone(), standing);
        }
        for (name, mirror) in &mirrors {
            let why = "Kafka does not list the topic: it was deleted there, or this login may not describe it";
            topics
                .entry(name.clone())
                .or_insert_with(|| match mirror.moved_at {
                    Some(_) => Standing::Moved(mirror.clone().into()),
                    None => Standing::Refused(why.into()),
                });
        }
        Ok(Survey {
            metadata,
            topics,
            mirrors,
        })
    }

    /// Reads the configs of the topics that are new, and returns the failures.
    async fn read_configs<'a>(
        &mut self,
        selected: &[(&'a String, &kafka::Topic)],
    ) -> Result<BTreeMap<&'a str, Standing>, Error> {
        let ids = BTreeMap::from_iter(selected.iter().map(|(name, it)| (name.as_str(), it.id)));
        (self.configs).retain(|name, (id, _)| ids.get(name.as_str()) == Some(id));
        let new = ids.iter().filter(|it| !self.configs.contains_key(*it.0));
        let (names, ids): (Vec<&str>, Vec<Uuid>) = new.unzip();
        let mut failures = BTreeMap::new();
        if names.is_empty() {
            return Ok(failures);
        }
        let found = self.admin.configs(&names).await?;
        for ((name, id), configs) in names.into_iter().zip(ids).zip(found) {
            match configs {
                Ok(configs) => drop(self.configs.insert(name.into(), (id, translate(&configs)))),
                Err(error) => drop(failures.insert(name, Error::from(error).into())),
            }
        }
        Ok(failures)
    }

    fn standing(
        &self,
        metadata: &Metadata,
        name: &str,
        topic: &kafka::Topic,
        mirror: Option<Mirror>,
    ) -> Standing {
        if topic.error != ErrorCode::NONE || topic.leaders.is_empty() {
            let why = kafka::describe(topic.error);
            return Standing::Unknown(format!("Kafka does not describe topic {name}: {why}"));
        }
        let name = match name.parse::<TopicName>() {
            Ok(name) => name,
            Err(error) => return Standing::Refused(error.to_string()),
        };
        let Some(mirror) = mirror else {
            return Standing::New;
        };
        if !mirror.origin.matches(&origin_of(metadata, topic)) {
            return Standing::Refused(format!(
                "the topic was recreated at Kafka, or its mirror is of another Kafka cluster. {COPY_AGAIN}"
            ));
        }
        let configs = self.configs.get(name.as_str());
        Standing::Mirrored(Arc::new(Pair {
            tombstone_retention: configs.and_then(|it| it.1.tombstone_retention()),
            origin_id: topic.id,
            partitions: topic.leaders.len() as u32,
            name,
            mirror,
        }))
    }

    /// Gives each topic a mirror with all its partitions.
    pub(crate) async fn create_mirrors(&self, survey: &mut Survey) {
        let metadata = &survey.metadata;
        let create = |(name, standing): (&String, &Standing)| {
            let is_complete = match standing {
                Standing::New => false,
                Standing::Mirrored(pair) => pair.partitions <= pair.mirror.partitions,
                _ => true,
            };
            let topic = metadata.topics.get(name).filter(|_| !is_complete)?;
            let (translated, name) = (self.configs.get(name)?.1.clone(), name.clone());
            let mut wanted = NewMirror {
                origin: origin_of(metadata, topic),
                settings: translated.settings,
                kafka_configs: translated.kafka_configs,
            };
            wanted.settings.partitions = Some(topic.leaders.len() as u32);
            let parsed: TopicName = name.parse().ok()?;
            Some(async move {
                let standing = match self.client.put_mirror(&parsed, &wanted).await {
                    Ok(mirror) if mirror.moved_at.is_some() => Standing::Moved(mirror.into()),
                    Ok(mirror) => self.standing(metadata, &name, topic, Some(mirror)),
                    Err(error) => Error::from(error).into(),
                };
                (name, standing)
            })
        };
        let puts = Vec::from_iter(survey.topics.iter().filter_map(create));
        let changed: Vec<_> = stream::iter(puts).buffer_unordered(AT_ONCE).collect().await;
        survey.topics.extend(changed);
    }

    /// Both sides of each of these partitions, in order.
    pub(crate) async fn ends(
        &mut self,
        metadata: &Metadata,
        partitions: &[(Arc<Pair>, u32)],
    ) -> Vec<Result<(MirrorPartition, Origin), Error>> {
        let wanted = partitions.iter();
        let wanted = Vec::from_iter(wanted.map(|(it, at)| (it.name.as_str(), at.cast_signed())));
        let starts = self.admin.offsets(metadata, &wanted, Which::Start).await;
        let client = &self.client;
        let copies = partitions.iter().map(|(pair, index)| async move {
            match *index < pair.mirror.partitions {
                true => {
                    client
                        .mirror_partition(&pair.mirror, Partition(*index))
                        .await
                }
                false => Ok::<_, ClientError>(MirrorPartition::default()),
            }
        });
        let copies: Vec<_> = stream::iter(copies).buffered(AT_ONCE).collect().await;
        let ends = self.admin.offsets(metadata, &wanted, Which::End).await;
        let each = partitions
            .iter()
            .zip(copies)
            .zip(starts.into_iter().zip(ends));
        let both = each.map(|(((pair, _), copy), (start, end))| {
            let origin = Origin {
                offsets: start?.cast_unsigned()..end?.cast_unsigned(),
                tombstone_retention: pair.tombstone_retention,
                has_moved_groups: !pair.mirror.moved_groups.is_empty(),
            };
            Ok((copy?, origin))
        });
        both.collect()
    }
}
