//! The queues that a worker or a submission creates by using them (PROTOCOL Q36, Q39).

use serde::{Deserialize, Serialize};

use super::{Configure, QueueChange, QueueConfig, Queues, find};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code, GroupName, TopicName};
use pilgrimage_engine::queue::Settings;

/// What a coordinator has under the name of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// A queue that a worker or a user has created.
    Settled(Settings),
    /// One that only holds submitted jobs so far.
    Provisional(QueueConfig),
    /// The configuration of a deleted one, with those of its topics that still exist.
    Deleted(QueueConfig),
    /// Nothing that a new queue would keep.
    Missing,
}

impl Presence {
    /// Whether the queue consumes this topic, or did when it was deleted.
    pub fn has_topic(&self, topic: &TopicName) -> bool {
        match self {
            Self::Settled(settings) => settings.topics.contains(topic),
            Self::Provisional(it) | Self::Deleted(it) => it.settings.topics.contains(topic),
            Self::Missing => false,
        }
    }

    /// The configuration of the queue that a worker creates. What it has `brought` counts where that is not the default.
    pub(crate) fn config_for_worker(self, queue: &GroupName, brought: &Settings) -> QueueConfig {
        let default = Settings::of(queue);
        let (topics, mut config) = match self {
            Self::Provisional(it) => (&it.settings.topics | &brought.topics, it),
            Self::Deleted(it) if brought.topics == default.topics => {
                (it.settings.topics.clone(), it)
            }
            Self::Deleted(it) if !it.settings.topics.is_disjoint(&brought.topics) => {
                (brought.topics.clone(), it)
            }
            Self::Deleted(_) | Self::Settled(_) | Self::Missing => return brought.clone().into(),
        };
        let plain = Settings {
            topics: brought.topics.clone(),
            ..default
        };
        if *brought != plain {
            config.settings = Settings {
                key_ordered: brought.key_ordered || config.settings.key_ordered,
                ..brought.clone()
            };
        }
        config.settings.topics = topics;
        config
    }

    /// The configuration of the queue that a job of this topic creates.
    fn config_for_job(self, queue: &GroupName, topic: &TopicName) -> QueueConfig {
        let brought = Settings {
            topics: [topic.clone()].into(),
            ..Settings::of(queue)
        };
        match self {
            Self::Deleted(it) if it.settings.topics.contains(topic) => it,
            Self::Deleted(_) => brought.into(),
            other => other.config_for_worker(queue, &brought),
        }
    }
}

/// From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadPresence(GroupName);

coordinator_request!(
    ReadPresence,
    "/queue/read-presence",
    Presence,
    |request, context| {
        let presence = match find(context, &request.0) {
            Ok(queue) if queue.is_provisional() => Presence::Provisional(queue.config()),
            Ok(queue) => Presence::Settled(queue.settings().clone()),
            Err(Denial::NoQueue(_)) => {
                let remains = context.deleted_queue(&request.0);
                let config = remains.and_then(|it| it.former_config()).cloned();
                let config = config.and_then(|mut it| {
                    let topics = &mut it.settings.topics;
                    topics.retain(|name| context.topics.contains_key(name));
                    (!topics.is_empty()).then_some(it)
                });
                config.map_or(Presence::Missing, Presence::Deleted)
            }
            Err(denial) => return Err(denial),
        };
        context.defer();
        Ok(presence)
    }
);

impl Queues {
    /// What the queue's next request will meet. Reading it neither starts a flush nor waits for one.
    #[boxed]
    pub async fn presence(&self, queue: &GroupName) -> Result<Presence, GroupError> {
        if self.node.allows(Capability::ImplicitQueues) && self.coordinators.has_groups() {
            let request = ReadPresence(queue.clone());
            return self.coordinators.request(queue, request).await;
        }
        match self.uncommitted_settings(queue).await {
            Err(error) if error.code() == Code::GroupNotFound => Ok(Presence::Missing),
            settings => settings.map(Presence::Settled),
        }
    }

    /// Whether only submissions have used the queue, so that it is yet to be created.
    pub async fn is_provisional(&self, queue: &GroupName) -> Result<bool, GroupError> {
        let presence = self.presence(queue).await?;
        Ok(matches!(presence, Presence::Provisional(_)))
    }

    /// Creates a missing or provisional queue as its first worker does. It continues a deleted queue of that name.
    #[boxed]
    pub async fn create_for_worker(
        &self,
        queue: &GroupName,
        settings: Settings,
        start: From,
    ) -> Result<(), GroupError> {
        let presence = self.presence(queue).await?;
        let config = presence.config_for_worker(queue, &settings);
        let request = Configure {
            only_make: true,
            ..Configure::new(queue, QueueChange::creating(config))
        };
        self.configure(request, start).await.map(drop)
    }

    /// Lets a consumer that creates no queue use a provisional one as it is. Returns whether the queue was provisional.
    #[boxed]
    pub(super) async fn settle_provisional(&self, queue: &GroupName) -> Result<bool, GroupError> {
        let Presence::Provisional(config) = self.presence(queue).await? else {
            return Ok(false);
        };
        self.create_for_worker(queue, config.settings, From::Earliest)
            .await?;
        Ok(true)
    }

    /// Creates a provisional queue that consumes this topic, or adds the topic to one. From cluster level 10.
    #[boxed]
    pub(crate) async fn create_for_job(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        presence: Presence,
    ) -> Result<(), GroupError> {
        let config = presence.config_for_job(queue, topic);
        let request = Configure {
            only_make: true,
            is_provisional: true,
            ..Configure::new(queue, QueueChange::creating(config))
        };
        self.configure(request, From::Earliest).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(topics: &str, lock_ms: u32, latest_per_key: bool) -> QueueConfig {
        let settings = Settings {
            topics: topics.split(',').map(|it| it.parse().unwrap()).collect(),
            lock_ms,
            ..Settings::of(&"q".parse().unwrap())
        };
        QueueConfig {
            latest_per_key,
            ..settings.into()
        }
    }

    #[test]
    fn a_worker_keeps_what_it_does_not_choose_and_every_submitted_topic() {
        let usual = Settings::default().lock_ms;
        let deleted = || Presence::Deleted(config("a,b", 7, true));
        let provisional = || Presence::Provisional(config("a", usual, false));
        for (presence, (topics, lock_ms), expected) in [
            (Presence::Missing, ("a", 9), config("a", 9, false)),
            (deleted(), ("q", usual), config("a,b", 7, true)),
            (deleted(), ("q", 9), config("a,b", 9, true)),
            (deleted(), ("b,c", usual), config("b,c", 7, true)),
            (deleted(), ("c", usual), config("c", usual, false)),
            (provisional(), ("q", usual), config("a,q", usual, false)),
            (provisional(), ("c", 9), config("a,c", 9, false)),
        ] {
            let brought = config(topics, lock_ms, false).settings;
            let made = presence.config_for_worker(&"q".parse().unwrap(), &brought);
            assert_eq!(made, expected);
        }
    }
}
