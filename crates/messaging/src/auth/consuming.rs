//! The rights that groups and queues need: on the group itself, and on every topic that it hands out.

use std::collections::BTreeSet;

use super::{AccessError, Authenticated};
use crate::groups::requests::DescribeGroup;
use crate::queues::{Presence, QueueConfig};
use crate::{Acquire, GroupError, Message, Place, Poll, ResetOffsets};
use pilgrimage_core::auth::{AuthError, Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::group::{MemberId, Subscription};
use pilgrimage_engine::queue::Settings;

impl Authenticated {
    /// Checks `read` on each topic.
    #[boxed]
    pub async fn authorize_reads(&self, mut topics: Vec<TopicName>) -> Result<(), AuthError> {
        topics.dedup();
        for topic in topics {
            self.authorize(Operation::Read, &Resource::Topic(topic))
                .await?;
        }
        Ok(())
    }

    /// Checks the right to consume as this group or queue.
    pub async fn authorize_group(&self, group: &GroupName) -> Result<(), AuthError> {
        self.authorize(Operation::Read, &Resource::Group(group.clone()))
            .await
    }

    /// Checks the topics that a member named in an earlier poll. Otherwise it could keep their partitions from the
    /// other members by polling without topics, or with heartbeats.
    async fn authorize_member(&self, group: &GroupName, member: MemberId) -> Result<(), AuthError> {
        let directory = self.access.directory();
        let (allow, deny) = directory.rights.readable(self.subject_in(&directory)?);
        // Saves the request to the coordinator for most callers.
        if allow.contains("*") && deny.is_empty() {
            return Ok(());
        }
        let describing = self
            .access
            .coordinators
            .request(group, DescribeGroup(group.clone()));
        // The request itself reports the error, and what a poll returns is checked in any case.
        let Ok(described) = Box::pin(describing).await else {
            return Ok(());
        };
        let members = described.members.iter().filter(|known| known.id == member);
        let named: Vec<_> = members
            .flat_map(|known| known.subscription.names())
            .collect();
        self.authorize_reads(named).await
    }

    /// Checks the topics whose offsets are committed, or for a heartbeat those of its member.
    pub async fn authorize_commit(
        &self,
        group: &GroupName,
        member: Option<(MemberId, u64)>,
        places: &[Place],
    ) -> Result<(), AuthError> {
        if let (Some((member, _)), []) = (member, places) {
            return self.authorize_member(group, member).await;
        }
        self.authorize_reads(places.iter().map(|place| place.topic.clone()).collect())
            .await
    }

    /// Checks the topic that a reset names, or else all in which it would move the group.
    #[boxed]
    pub async fn authorize_group_reset(
        &self,
        group: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<(), AccessError<GroupError>> {
        let topics = match &reset.topic {
            Some(topic) => vec![topic.clone()],
            None => {
                let described = self.access.groups.describe_group(group).await;
                let mut moved = described.map_err(AccessError::Broker)?.partitions;
                moved.retain(|at| reset.partition.is_none_or(|only| only == at.partition));
                moved.into_iter().map(|at| at.topic).collect()
            }
        };
        Ok(self.authorize_reads(topics).await?)
    }

    /// Checks the topic that a reset names, or else all topics of the queue.
    #[boxed]
    pub async fn authorize_queue_reset(
        &self,
        queue: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<(), AccessError<GroupError>> {
        let topics = match &reset.topic {
            Some(topic) => vec![topic.clone()],
            None => {
                let topics = self.access.queues.consumed_topics(queue).await;
                Vec::from_iter(topics.map_err(AccessError::Broker)?)
            }
        };
        Ok(self.authorize_reads(topics).await?)
    }

    /// Checks the topics that a poll names or implies, and limits its patterns to what the caller may read.
    #[boxed]
    pub async fn authorize_poll(
        &self,
        group: &GroupName,
        poll: &mut Poll,
    ) -> Result<(), AuthError> {
        if poll.topics.is_none() {
            self.authorize_member(group, poll.member).await?;
        }
        let places = poll
            .commit
            .iter()
            .chain(&poll.position)
            .map(|place| place.topic.clone());
        let named = poll.topics.iter().flat_map(Subscription::names);
        self.authorize_reads(named.chain(places).collect()).await?;
        if let Some(subscription) = poll.topics.as_mut().filter(|topics| topics.has_patterns()) {
            self.current()?.restrict_to_readable(subscription);
        }
        Ok(())
    }

    /// Checks an acquire before it locks messages, which would use up their deliveries.
    #[boxed]
    pub async fn authorize_acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<(), AccessError<GroupError>> {
        let directory = self.access.directory();
        let subject = self.subject_in(&directory)?;
        let made = acquire.make.as_ref().map(|(settings, _)| settings);
        let presence = self.access.queues.presence(queue).await;
        match (presence.map_err(AccessError::Broker)?, made) {
            (Presence::Settled(settings), _)
            | (Presence::Provisional(QueueConfig { settings, .. }), None) => {
                self.authorize_consumed(queue, settings.topics).await?
            }
            (presence, Some(brought)) => {
                // Consumers may create a queue by using it, and with it a new dead-letter topic of its own name.
                let is_provisional = matches!(presence, Presence::Provisional(_));
                let mut settings = presence.config_for_worker(queue, brought).settings;
                if is_provisional {
                    self.authorize_submitted(queue, &settings.topics - &brought.topics)
                        .await?;
                }
                let own = Settings::of(queue).dead_letter;
                settings.dead_letter.take_if(|topic| {
                    own.as_ref() == Some(topic)
                        && self.access.node.find_topic(topic).is_none()
                        && !directory.rights.denies_new_topic(subject, topic.as_str())
                });
                self.authorize_queue(&settings).await?;
                self.authorize_consumed(queue, settings.topics).await?;
            }
            (Presence::Deleted(_) | Presence::Missing, None) => {}
        }
        Ok(())
    }

    /// Checks the topics that a worker has not named, and that its queue keeps for the jobs that were submitted there.
    async fn authorize_submitted(
        &self,
        queue: &GroupName,
        topics: BTreeSet<TopicName>,
    ) -> Result<(), AuthError> {
        match self.authorize_reads(Vec::from_iter(topics)).await {
            Err(AuthError::Forbidden(detail)) => Err(AuthError::Forbidden(format!(
                "{detail}, in which jobs were submitted to queue {queue}; grant that right, or give those jobs up \
                 with `pilgrimage queue set {queue} --topic TOPIC --force`"
            ))),
            checked => checked,
        }
    }

    /// Checks messages before they are handed out: the queue may have got other topics meanwhile.
    #[boxed]
    pub async fn authorize_messages(&self, messages: &[Message]) -> Result<(), AuthError> {
        self.authorize_reads(
            messages
                .iter()
                .map(|message| message.topic.clone())
                .collect(),
        )
        .await
    }

    /// Checks the queue and its topics. Tokens can be guessed, and a rejected message is copied to another topic.
    #[boxed]
    pub async fn authorize_acknowledge(
        &self,
        queue: &GroupName,
    ) -> Result<(), AccessError<GroupError>> {
        self.authorize_group(queue).await?;
        let settings = self
            .access
            .queues
            .uncommitted_settings(queue)
            .await
            .map_err(AccessError::Broker)?;
        Ok(self.authorize_consumed(queue, settings.topics).await?)
    }

    /// Checks `read` on the topics that a queue's settings name, and on those of its priorities.
    async fn authorize_consumed(
        &self,
        queue: &GroupName,
        named: BTreeSet<TopicName>,
    ) -> Result<(), AuthError> {
        let topics = self.access.queues.with_priorities(queue, named);
        self.authorize_reads(Vec::from_iter(topics)).await
    }

    /// Decides by `is_own` whether a dead letter goes back to a topic, and then counts its bytes for `user`.
    pub fn redrive_permit(
        user: Option<&Self>,
        is_own: impl Fn(&TopicName) -> bool + Sync,
    ) -> impl Fn(&TopicName, usize) -> bool + Sync {
        move |topic, bytes| {
            let is_own = is_own(topic);
            if let Some(user) = user.filter(|_| is_own) {
                user.count_written(bytes);
            }
            is_own
        }
    }

    /// Checks a topic that comes under `latest_per_key`. With a key subject, that needs one form for its keys, which
    /// restricts what the topic accepts.
    #[boxed]
    pub async fn authorize_reminders(&self, topic: &TopicName) -> Result<(), AuthError> {
        let resource = Resource::Topic(topic.clone());
        // Only a reader may learn that the topic has a key subject.
        self.authorize(Operation::Read, &resource).await?;
        if !self.access.enforcement.accepts_several_key_forms(topic) {
            return Ok(());
        }
        match self.authorize(Operation::Alter, &resource).await {
            Err(AuthError::Forbidden(detail)) => Err(AuthError::Forbidden(format!(
                "{detail}, and latest_per_key needs one form for the keys of its key subject: its owner can allow that \
                 with `pilgrimage schema bind {topic} --one-key-form true`"
            ))),
            checked => checked,
        }
    }

    /// Checks the topics that a queue with these settings reads, writes and creates.
    #[boxed]
    pub async fn authorize_queue(&self, settings: &Settings) -> Result<(), AuthError> {
        for topic in &settings.topics {
            self.authorize_creating(Operation::Read, topic).await?;
        }
        let Some(topic) = &settings.dead_letter else {
            return Ok(());
        };
        let resource = Resource::Topic(topic.clone());
        self.authorize(Operation::Write, &resource).await?;
        // A dead-letter topic is created even where a produce creates none.
        match self.access.node.known_topic(topic).await? {
            Some(_) => Ok(()),
            None => self.authorize(Operation::Create, &resource).await,
        }
    }
}
