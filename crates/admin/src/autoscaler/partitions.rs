//! The number of partitions up to which the autoscaler may grow a topic.

use super::Autoscaling;
use crate::ClusterError;
use pilgrimage_core::scaling::Growable;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, TopicId, TopicName, limits};
use pilgrimage_metadata::{Catalog, View};

fn key(topic: TopicId) -> String {
    Catalog::topic_key(topic, "max_partitions")
}

fn maximum(catalog: &Catalog, topic: TopicId) -> Option<u32> {
    catalog.get(&key(topic))?.parse().ok()
}

fn refuse(why: String) -> Result<(), ClusterError> {
    Err(ClusterError::Refused(why, Code::InvalidRequest))
}

fn refuse_internal(topic: &TopicName) -> Result<(), ClusterError> {
    match topic.is_internal() {
        true => refuse(format!("topic {topic} is internal and cannot grow")),
        false => Ok(()),
    }
}

impl Autoscaling {
    /// Checks that a topic of `view` can have this maximum.
    pub fn check_max_partitions(
        &self,
        view: &View,
        topic: &TopicName,
        max_partitions: Option<u32>,
    ) -> Result<(), ClusterError> {
        refuse_internal(topic)?;
        let Some((entry, max)) = view.topic(topic).zip(max_partitions) else {
            return Ok(());
        };
        if view.cleanup_of(entry.id).compacts() {
            return refuse(format!("topic {topic} is compacted and cannot grow"));
        }
        let (least, most) = (entry.settings.partitions, limits::PARTITIONS_PER_TOPIC);
        if !(least..=most).contains(&max) {
            return refuse(format!(
                "max_partitions must be between {least} (the partitions of {topic}) and {most}, not {max}"
            ));
        }
        Ok(())
    }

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
        refuse_internal(topic)?;
        let entry = self.admin.topic_to_change(topic).await?.entry.clone();
        self.check_max_partitions(&self.node.view(), topic, max_partitions)?;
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
            let topic = view.topic(name).filter(|it| {
                !view.cleanup_of(it.id).compacts() && !view.catalog.is_mirror(it.id)
            })?;
            Some(Growable {
                max_partitions: maximum(&view.catalog, topic.id)?,
                topic: name.clone(),
                partitions: topic.settings.partitions,
            })
        });
        growable.collect()
    }
}
