//! Members that use KIP-848.

use super::{KafkaGroupError, KafkaGroups, Leadership, find};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::group::consumer::{self, Assigned, Described, Heartbeat};

impl KafkaGroups<'_> {
    /// Joins the group, stays in it or leaves it. Needs `read` on the group and on the named topics. A regular
    /// expression finds only topics that the caller may read by the ACLs of this moment.
    pub async fn consumer_heartbeat(
        &self,
        group: &str,
        mut heartbeat: Heartbeat,
    ) -> Result<Assigned, KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        if let Some(user) = self.user {
            let denied = |error| {
                KafkaGroupError::from_auth(&error, KafkaGroupError::TopicAuthorizationFailed)
            };
            for topic in heartbeat.topics.iter().flatten() {
                let topic = Resource::Topic(topic.clone());
                user.authorize(Operation::Read, &topic)
                    .await
                    .map_err(denied)?;
            }
            if let Some(pattern) = &mut heartbeat.pattern {
                user.restrict_to_readable(&mut pattern.scope)
                    .map_err(denied)?;
            }
        }
        let assigned = self.run(name, Leadership::Assumed, move |desk, name| {
            let topics = desk.topics.clone();
            desk.classic(name, |group| group.consumer_heartbeat(&heartbeat, &topics))
        });
        Ok(assigned.await??)
    }

    /// The group and its members; none unless they use KIP-848. Needs `describe` on the group. Assigned topics that the
    /// caller may not describe have no name.
    pub async fn describe_consumers(
        &self,
        group: &str,
    ) -> Result<Option<Described>, KafkaGroupError> {
        let name = self.authorize(Operation::Describe, group).await?;
        let described = self.run(name, Leadership::Assumed, |desk, name| {
            Some(find(desk, name)?.and_then(consumer::describe))
        });
        let mut described = described.await?;
        if let Some(Described { names, .. }) = &mut described {
            names.retain(|_, name| self.may_describe(&Resource::Topic(name.clone())));
        }
        Ok(described)
    }
}
