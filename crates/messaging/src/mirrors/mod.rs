//! Mirrors: topics that take only the records of a Kafka topic, at the offsets that they have there (PROTOCOL 2.25).

mod append;
mod end;
mod groups;
mod reports;

pub(crate) use append::AppendMirrored;
pub(crate) use end::DescribeCopy;
pub(crate) use groups::MoveOffsets;
#[cfg(test)]
pub(crate) use groups::NotMoved;

use std::sync::Arc;

use crate::coordinators::Coordinators;
use crate::local::LocalTopics;
use crate::read::Reader;
use crate::topics::Topics;
use crate::write::Writer;
use crate::{GroupError, ProduceError};
use pilgrimage_api::v1::{Mirror, MirrorOrigin, NewMirror};
use pilgrimage_core::record::kafka::Unstorable;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, TimestampType, TopicId, TopicName, TopicPatch};
use pilgrimage_metadata::{Catalog, CatalogEdit, MirrorEntry, TopicEntry};
use pilgrimage_node::node::{CatalogError, Node, RouteError, Topic, TopicError};

/// The most bytes of an origin's ids and of the configs that come with it.
const DESCRIPTION_BYTES: usize = 16 * 1024;

/// Why a request for a mirror failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "their messages describe them")]
pub enum MirrorError {
    #[error("topic {0} exists, and is not a mirror")]
    Ordinary(TopicName),
    #[error("topic {0} is the mirror of another Kafka topic, or of an earlier one of that name")]
    OtherOrigin(TopicName),
    #[error("topic {0} has moved here, and takes no more records from Kafka")]
    Moved(TopicName),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    BeyondEnd(String),
    #[error(transparent)]
    Unstorable(#[from] Unstorable),
    #[error(transparent)]
    Topic(#[from] TopicError),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error(transparent)]
    Produce(#[from] ProduceError),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Route(#[from] RouteError),
}

impl MirrorError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::Ordinary(_) | Self::OtherOrigin(_) | Self::Moved(_) | Self::Conflict(_) => {
                Code::Conflict
            }
            Self::Invalid(_) => Code::InvalidRequest,
            Self::BeyondEnd(_) => Code::OffsetOutOfRange,
            Self::Unstorable(_) => Code::InvalidRecord,
            Self::Topic(error) => error.code(),
            Self::Catalog(error) => error.code(),
            Self::Produce(error) => error.code(),
            Self::Group(error) => error.code(),
            Self::Route(error) => error.code(),
        }
    }
}

/// Creates mirrors, appends to them, and hands them and their groups over.
pub struct Mirrors {
    pub(crate) node: Arc<Node>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) writer: Arc<Writer>,
}

fn origin_of(entry: &MirrorEntry) -> MirrorOrigin {
    MirrorOrigin {
        cluster_id: entry.cluster.clone(),
        topic_id: entry.topic.clone(),
    }
}

fn describe(topic: &TopicEntry, entry: MirrorEntry) -> Mirror {
    Mirror {
        topic: topic.name.to_string(),
        id: topic.id.0.to_string(),
        origin: origin_of(&entry),
        partitions: topic.settings.partitions,
        moved_groups: Vec::from_iter(entry.groups),
        moved_at: entry.ends,
    }
}

impl Mirrors {
    /// The topics that are or were mirrors and that `is_listed` accepts, by name.
    #[boxed]
    pub async fn list(&self, is_listed: &(dyn Fn(&TopicName) -> bool + Sync)) -> Vec<Mirror> {
        self.node.serve_catch_up().await;
        let view = self.node.view();
        let mirrors = view.topics().filter_map(|topic| {
            let entry = view.catalog.mirror_of(topic.id)?;
            is_listed(&topic.name).then(|| describe(topic, entry))
        });
        mirrors.collect()
    }

    /// Creates a mirror, or gives an existing one the partitions that `wanted` names. Returns whether it is new.
    #[boxed]
    pub async fn put(
        &self,
        name: &TopicName,
        wanted: &NewMirror,
    ) -> Result<(bool, Mirror), MirrorError> {
        let is_new = match self.node.known_topic(name).await? {
            Some(_) => false,
            None => self.create(name, wanted).await?,
        };
        let (topic, entry) = self.find(name).await?;
        if !origin_of(&entry).matches(&wanted.origin) {
            return Err(MirrorError::OtherOrigin(name.clone()));
        }
        let partitions = wanted.settings.partitions;
        if partitions <= Some(topic.entry.settings.partitions) {
            return Ok((is_new, describe(&topic.entry, entry)));
        }
        if entry.ends.is_some() {
            return Err(MirrorError::Moved(name.clone()));
        }
        let growth = TopicPatch {
            partitions,
            ..TopicPatch::default()
        };
        self.replace(&topic, growth, &entry, &entry).await?;
        let (topic, entry) = self.find(name).await?;
        Ok((false, describe(&topic.entry, entry)))
    }

    /// Returns false if another request was faster.
    async fn create(&self, name: &TopicName, wanted: &NewMirror) -> Result<bool, MirrorError> {
        let (origin, mut patch) = (&wanted.origin, wanted.settings.clone());
        let configs = serde_json::to_string(&wanted.kafka_configs).unwrap_or_default();
        if DESCRIPTION_BYTES < origin.cluster_id.len() + origin.topic_id.len() + configs.len() {
            let why = format!("origin and kafka_configs have at most {DESCRIPTION_BYTES} bytes");
            return Err(MirrorError::Invalid(why));
        }
        let kind = patch.timestamp_type.replace(TimestampType::Create);
        let entry = MirrorEntry {
            cluster: origin.cluster_id.clone(),
            topic: origin.topic_id.clone(),
            has_append_time: kind == Some(TimestampType::Append),
            ..MirrorEntry::default()
        };
        let edit = |id| {
            let mut writes = vec![entry.write(id)];
            if !wanted.kafka_configs.is_empty() {
                let key = Catalog::topic_key(id, LocalTopics::KAFKA_CONFIGS);
                writes.push((key, Some(configs.into())));
            }
            let expected = (entry.key(id), None);
            CatalogEdit { expected, writes }
        };
        Ok(self.topics.create_mirror(name, &patch, edit).await?)
    }

    /// Makes a mirror an ordinary topic, if its partitions have these ends. Repeating that changes nothing.
    #[boxed]
    pub async fn finish(
        &self,
        name: &TopicName,
        expected: Option<Vec<u64>>,
    ) -> Result<Mirror, MirrorError> {
        let (topic, before) = self.find(name).await?;
        let ends = match &before.ends {
            Some(ends) => ends.clone(),
            None => self.ends(&topic).await?,
        };
        if expected.is_some_and(|expected| expected != ends) {
            let why = format!("the partitions of {name} have other ends than the request names");
            return Err(MirrorError::Conflict(why));
        }
        let after = MirrorEntry {
            ends: Some(ends),
            ..before.clone()
        };
        if before.ends.is_none() {
            let patch = TopicPatch {
                timestamp_type: before.has_append_time.then_some(TimestampType::Append),
                ..TopicPatch::default()
            };
            self.replace(&topic, patch, &before, &after).await?;
        }
        // A node that lags would refuse the first writes, and clients do not retry that.
        let _ = self.node.catch_up_all().await;
        Ok(describe(&topic.entry, after))
    }

    /// Alters the topic and replaces its entry in one step.
    async fn replace(
        &self,
        topic: &Topic,
        patch: TopicPatch,
        before: &MirrorEntry,
        after: &MirrorEntry,
    ) -> Result<(), TopicError> {
        let id = topic.entry.id;
        let edit = CatalogEdit {
            expected: before.write(id),
            writes: vec![(before.key(id), None), after.write(id)],
        };
        self.topics.alter_mirror(&topic.entry, patch, edit).await
    }

    /// The topic and its entry, with all changes that any node has acknowledged.
    async fn find(&self, name: &TopicName) -> Result<(Arc<Topic>, MirrorEntry), MirrorError> {
        self.node.serve_catch_up().await;
        let topic = self.node.existing_topic(name).await?;
        match self.node.store().catalog().mirror_of(topic.entry.id) {
            Some(entry) => Ok((topic, entry)),
            None => Err(MirrorError::Ordinary(name.clone())),
        }
    }

    /// The topic, unless it has been recreated since the caller saw it.
    async fn topic(&self, name: &TopicName, id: TopicId) -> Result<Arc<Topic>, MirrorError> {
        let topic = self.node.existing_topic(name).await?;
        match topic.entry.id == id {
            true => Ok(topic),
            false => Err(TopicError::NotFound(name.clone()).into()),
        }
    }
}
