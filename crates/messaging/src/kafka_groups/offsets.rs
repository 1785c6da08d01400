//! Committing, fetching and deleting offsets for Kafka clients.

use std::collections::{BTreeMap, BTreeSet};

use super::{ByTopic, KafkaGroupError, KafkaGroups, Leadership, find};
use crate::groups::requests::hide_unfinished;
use crate::objects::Growth;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::TransactionKey;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Partition, Shape, TopicId, TopicName};
use pilgrimage_engine::group::classic::{Commits, Committed, Refusal, Sender, commits_in};
use pilgrimage_engine::group::{Group, Topics, footprint};

type Found = BTreeMap<(TopicId, Partition), Result<Committed, KafkaGroupError>>;

/// The partition with this index, if the topic has it.
fn locate(topic: Shape, index: i32) -> Option<(TopicId, Partition)> {
    let index = u32::try_from(index)
        .ok()
        .filter(|it| *it < topic.partitions)?;
    Some((topic.id, Partition(index)))
}

impl KafkaGroups<'_> {
    /// Commits offsets, which may move backwards or past the end, and gives a result for each, in order. The outer
    /// error applies to every partition. Needs `read` on the group and on each topic.
    #[boxed]
    pub async fn commit_offsets(
        &self,
        group: &str,
        sender: Sender,
        offsets: ByTopic<Committed>,
        transaction: Option<TransactionKey>,
    ) -> Result<ByTopic<Result<(), KafkaGroupError>>, KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        let (mut commits, mut results) = (Commits::new(), Vec::new());
        for (topic_name, partitions) in offsets {
            let topic = self.topic(Operation::Read, &topic_name).await;
            let partitions = partitions.into_iter().map(|(index, commit)| {
                let accepted = topic.clone().and_then(|topic| {
                    let key = topic.and_then(|topic| locate(topic, index));
                    let key = key.ok_or(KafkaGroupError::UnknownTopicOrPartition)?;
                    commit.validate()?;
                    commits.insert(key, commit);
                    Ok(())
                });
                (index, accepted)
            });
            results.push((topic_name, partitions.collect()));
        }
        let charger = self.charger(&name).await?;
        let committed = self.run(name, Leadership::Confirmed, move |context, name| {
            let bytes = |group: &Group, _: &Topics| footprint::of_commits(group, &commits);
            if let Err(error) = charger.charge(|| Growth::of_group(context, name, bytes)) {
                return Some(Err(error));
            }
            let committed = context.classic(name, |group| match transaction {
                Some(key) => group.commit_in(key, &sender, commits),
                None => group.commit(&sender, &commits),
            });
            Some(committed?.map_err(KafkaGroupError::from))
        });
        committed.await??;
        Ok(results)
    }

    /// The committed offsets of the named partitions, in order, or of all topics that the caller may describe. An
    /// unknown group, topic or partition has no offset, which is no error. Needs `describe` on the group and on each
    /// named topic.
    #[boxed]
    pub async fn fetch_offsets(
        &self,
        group: &str,
        topics: Option<Vec<(String, Vec<i32>)>>,
        requires_stable: bool,
    ) -> Result<ByTopic<Result<Option<Committed>, KafkaGroupError>>, KafkaGroupError> {
        let name = self.authorize(Operation::Describe, group).await?;
        let Some(topics) = topics else {
            return Ok(self.by_topic(self.committed(name, None, requires_stable).await?));
        };
        let mut found = Vec::new();
        for (topic_name, _) in &topics {
            found.push(self.topic(Operation::Describe, topic_name).await);
        }
        let ids = found.iter().flatten().flatten().map(|topic| topic.id);
        let commits = self
            .committed(name, Some(ids.collect()), requires_stable)
            .await?;
        let topics = topics
            .into_iter()
            .zip(found)
            .map(|((name, partitions), topic)| {
                let partitions = partitions.into_iter().map(|index| {
                    let commit = topic
                        .clone()
                        .map(|topic| commits.get(&locate(topic?, index)?).cloned())
                        .and_then(Option::transpose);
                    (index, commit)
                });
                (name, partitions.collect())
            });
        Ok(topics.collect())
    }

    /// Deletes offsets in topics that no member reads, and gives a result for each partition, in order. Needs `operation`
    /// on the group and `read` on each topic.
    #[boxed]
    pub async fn delete_offsets(
        &self,
        operation: Operation,
        group: &str,
        topics: Vec<(String, Vec<i32>)>,
    ) -> Result<ByTopic<Result<(), KafkaGroupError>>, KafkaGroupError> {
        let name = self.authorize(operation, group).await?;
        let mut found = Vec::new();
        for (topic_name, partitions) in topics {
            let topic = self.topic(Operation::Read, &topic_name).await;
            found.push((topic_name, topic, partitions));
        }
        let deleted = self.run(name, Leadership::Confirmed, move |context, name| {
            if find(context, name)?.is_none() {
                return Some(Err(Refusal::NotFound));
            }
            context.classic(name, |group| {
                let topics = found.into_iter().map(|(name, topic, partitions)| {
                    let partitions = partitions.into_iter().map(|index| {
                        let deleted = topic.clone().and_then(|topic| {
                            let key = topic.and_then(|topic| locate(topic, index));
                            let key = key.ok_or(KafkaGroupError::UnknownTopicOrPartition)?;
                            Ok(group.delete_offset(key.0, key.1)?)
                        });
                        (index, deleted)
                    });
                    (name, partitions.collect())
                });
                Ok(topics.collect())
            })
        });
        Ok(deleted.await??)
    }

    /// Checks the caller's right to a topic, and then looks it up.
    async fn topic(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<Option<Shape>, KafkaGroupError> {
        let Some(name) = TopicName::try_from(name)
            .ok()
            .filter(|it| !it.is_internal())
        else {
            return Ok(None);
        };
        if let Some(user) = self.user {
            let allowed = user
                .authorize(operation, &Resource::Topic(name.clone()))
                .await;
            allowed.map_err(|error| {
                KafkaGroupError::from_auth(&error, KafkaGroupError::TopicAuthorizationFailed)
            })?;
        }
        Ok(self.node.find_topic(&name).map(|topic| Shape {
            id: topic.entry.id,
            partitions: topic.entry.settings.partitions,
        }))
    }

    /// The group's offsets in these topics, or in all.
    async fn committed(
        &self,
        name: GroupName,
        topics: Option<BTreeSet<TopicId>>,
        requires_stable: bool,
    ) -> Result<Found, KafkaGroupError> {
        let commits = self.run(name, Leadership::Confirmed, move |context, name| {
            let mut offsets = find(context, name)?
                .map(|group| group.describe().offsets)
                .unwrap_or_default();
            hide_unfinished(context, name, &mut offsets);
            offsets.retain(|topic, _| topics.as_ref().is_none_or(|it| it.contains(topic)));
            let group = find(context, name)?;
            let commits = offsets
                .iter()
                .filter_map(|(topic, it)| Some(commits_in(group?, *topic, it)));
            let mut found: Found = commits.flatten().map(|(key, it)| (key, Ok(it))).collect();
            for key in group
                .filter(|_| requires_stable)
                .iter()
                .flat_map(|it| pilgrimage_engine::group::unstable(it))
            {
                if topics.is_some() || found.contains_key(&key) {
                    found.insert(key, Err(KafkaGroupError::Unstable));
                }
            }
            Some(found)
        });
        commits.await
    }

    /// Those of the offsets whose topics exist and may be described, by topic name.
    fn by_topic(&self, commits: Found) -> ByTopic<Result<Option<Committed>, KafkaGroupError>> {
        let mut names = self.node.names(commits.keys().map(|(topic, _)| *topic));
        names.retain(|_, name| {
            !name.is_internal() && self.may_describe(&Resource::Topic(name.clone()))
        });
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for ((topic, partition), commit) in commits {
            if let Some(name) = names.get(&topic) {
                let partitions = topics.entry(name.to_string()).or_default();
                partitions.push((partition.0.cast_signed(), commit.map(Some)));
            }
        }
        topics.into_iter().collect()
    }
}
