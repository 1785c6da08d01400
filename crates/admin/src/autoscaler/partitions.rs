//! The number of partitions up to which the autoscaler may grow a topic.

use super::Autoscaling;
use crate::ClusterError;
use pilgrimage_core::scaling::Growable;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, TopicId, TopicName, limits};
use pilgrimage_metadata::Catalog;

fn key(topic: TopicId) -> String {
    Catalog::topic_key(topic, "max_partitions")
}

fn maximum(catalog: &Catalog, topic: TopicId) -> Option<u32> {
    catalog.get(&key(topic))?.parse().ok()
}

impl Autoscaling {
    /// The number of partitions up to which the autoscaler may grow a topic; none if it may not.
    pub async fn max_partitions(&self, topic: &TopicName) -> Result<Option<u32>, ClusterError> {
        let id = self.admin.topic_to_change(topic).await?.entry.id;
        Ok(maximum(&*self.node.latest_catalog().await, id))
    }

    /// Lets the autoscaler grow a topic up to this many partitions, or with none, no longer.
    #[boxed]
    pub async fn set_max_partitions(
        &self,
        topic: &TopicName,
        max_partitions: Option<u32>,
    ) -> Result<(), ClusterError> {
        let invalid = |text| Err(ClusterError::Refused(text, Code::InvalidRequest));
        if topic.is_internal() {
            return invalid(format!("topic {topic} is internal and cannot grow"));
        }
        let found = self.admin.topic_to_change(topic).await?;
        if found.cleanup.compacts() && max_partitions.is_some() {
            return invalid(format!("topic {topic} is compacted and cannot grow"));
        }
        let entry = found.entry.clone();
        let (least, most) = (entry.settings.partitions, limits::PARTITIONS_PER_TOPIC);
        if let Some(max) = max_partitions.filter(|max| !(least..=most).contains(max)) {
            return invalid(format!(
                "max_partitions must be between {least} (the partitions of {topic}) and {most}, not {max}"
            ));
        }
        let key = key(entry.id);
        let decide = |catalog: std::sync::Arc<Catalog>| {
            let write = (key.clone(), max_partitions.map(|n| n.to_string().into()));
            let write = (maximum(&catalog, entry.id) != max_partitions).then_some(write);
            std::future::ready(Ok((Vec::from_iter(write), ())))
        };
        self.node.edit_catalog(&key, decide).await
    }

    /// Those of `topics` that have a maximum.
    pub fn growable<'a>(&self, topics: impl Iterator<Item = &'a TopicName>) -> Vec<Growable> {
        let view = self.node.view();
        let growable = topics.filter_map(|name| {
            let topic = view
                .topic(name)
                .filter(|it| !view.cleanup_of(it.id).compacts())?;
            Some(Growable {
                max_partitions: maximum(&view.catalog, topic.id)?,
                topic: name.clone(),
                partitions: topic.settings.partitions,
            })
        });
        growable.collect()
    }
}
