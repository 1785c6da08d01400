//! The calls that create, describe, change and delete queues.

use serde_json::json;

use super::{Call, Done, reply, reply_with};
use crate::protocol::error::{Error, Kind, Result, invalid};
use crate::protocol::names::QueueName;
use crate::protocol::queue_attributes::{
    COORDINATED, Configuration, DEFAULT_RETENTION_MS, Profile, Queue, check_encryption, check_tags,
    coordinated,
};
use crate::protocol::requests::{List, Strings};
use crate::service::Reply;
use pilgrimage_broker::{From, ResetOffsets, SqsEntry};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, Timestamp, TimestampType, TopicId, TopicPatch};

const SWAP_ATTEMPTS: usize = 10;

fn retention_patch(retention_ms: Option<u64>, owns_topic: bool) -> TopicPatch {
    TopicPatch {
        retention_ms: Some(retention_ms),
        // Expired messages stay until their segment is deleted.
        segment_ms: retention_ms.filter(|_| owns_topic).map(|ms| ms / 20),
        ..TopicPatch::default()
    }
}

pub(super) fn if_exists<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if error.kind == Kind::QueueDoesNotExist => Ok(None),
        found => found.map(Some),
    }
}

impl Call<'_> {
    pub(super) fn url(&self, name: &QueueName) -> Result<Reply> {
        reply(json!({"QueueUrl": self.endpoint.url(&name.queue)}))
    }

    pub(super) async fn list(&self, page: List) -> Result<Reply> {
        let names = self.features.consumers.queues_with_own_topic().await?;
        match self.page(&names, page) {
            (urls, Some(next)) => reply(json!({"QueueUrls": urls, "NextToken": next})),
            (urls, None) => reply_with::<Vec<_>>("QueueUrls", urls),
        }
    }

    pub(super) async fn list_sources(&self, queue: &Queue, page: List) -> Result<Reply> {
        let mut names = self
            .features
            .dead_letters
            .sources(&queue.name.topic)
            .await?;
        // This shows their redrive policies.
        names.retain(|name| {
            self.user
                .is_none_or(|user| user.may(Operation::Describe, &Resource::Group(name.clone())))
        });
        match self.page(&names, page) {
            (urls, Some(next)) => reply(json!({"queueUrls": urls, "NextToken": next})),
            (urls, None) => reply(json!({"queueUrls": urls})),
        }
    }

    /// The URLs of the sorted queues that the caller may see, and the token of the next page.
    fn page(
        &self,
        names: &[GroupName],
        List { prefix, after, max }: List,
    ) -> (Vec<String>, Option<GroupName>) {
        let names = names
            .iter()
            .map(|it| it.as_str())
            .filter(|it| it.starts_with(&prefix) && after.as_str() < *it);
        let mut visible = names.flat_map(QueueName::parse).filter(|name| {
            self.user.is_none_or(|user| {
                user.may(Operation::Describe, &Resource::Topic(name.topic.clone()))
                    && !user.is_denied(Operation::Describe, &Resource::Group(name.queue.clone()))
            })
        });
        let page = Vec::from_iter(visible.by_ref().take(max.unwrap_or(1000) as usize));
        let urls = Vec::from_iter(page.iter().map(|it| self.endpoint.url(&it.queue)));
        let has_more = max.is_some() && visible.next().is_some();
        (
            urls,
            page.last().filter(|_| has_more).map(|it| it.queue.clone()),
        )
    }

    /// The queue itself is stored last, so a retry completes what a failure left.
    pub(super) async fn create(
        &self,
        name: &QueueName,
        attributes: &Strings,
        tags: Strings,
    ) -> Result<Reply> {
        if name.is_fifo()
            != attributes
                .get("FifoQueue")
                .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
        {
            return Err(invalid(
                "a FIFO queue needs both FifoQueue=true and a name that ends in .fifo",
            ));
        }
        check_tags(&tags)?;
        check_encryption(attributes, self.features.topics.sqs().is_encrypted())?;
        let taken =
            |why| Kind::QueueNameExists.because(format!("queue {} exists, {why}", name.queue));
        let is_provisional = self.features.queues.is_provisional(&name.queue).await?;
        let latest = if_exists(self.latest_queue(name).await)?;
        if let Some((queue, settings)) = latest.filter(|_| !is_provisional) {
            let current = Configuration::of(&queue, settings);
            return if current.is_equivalent(current.with(attributes)?) {
                self.url(name)
            } else {
                Err(taken("with other attributes"))
            };
        }
        let (topics, queues) = (&self.features.topics, &self.features.queues);
        let existing = topics.sqs().topic(&name.topic);
        if name.is_fifo()
            && existing
                .as_ref()
                .is_some_and(|it| topics.sqs().is_compacted(it.id))
        {
            return Err(invalid(format!(
                "topic {} is compacted, and would keep only the last message of each group",
                name.topic
            )));
        }
        let splits_keys = existing
            .as_ref()
            .is_some_and(|it| 1 < it.settings.partitions && topics.sqs().has_reminders(it.id));
        if name.is_fifo() && splits_keys {
            return Err(invalid(format!(
                "topic {} has several partitions and is used with latest_per_key: a FIFO queue sends all messages \
                 to partition 0, where other producers could not cancel them",
                name.topic
            )));
        }
        let mut defaults = Configuration::new(
            name,
            existing
                .as_ref()
                .map_or(Some(DEFAULT_RETENTION_MS), |it| it.settings.retention_ms),
        );
        // An earlier attempt may have created the topic, or a dead letter.
        let earlier = self.stored_queue(name, None)?;
        let unclaimed =
            (existing.as_ref()).and_then(|it| topics.sqs().get(it.id, SqsEntry::Unclaimed));
        // What a deleted queue has left to other readers must not be delivered again.
        let deleted_at: Option<i64> = unclaimed.as_ref().and_then(|it| it.parse().ok());
        let start = deleted_at.map_or(From::Earliest, |at| From::Timestamp(Timestamp(at)));
        defaults.profile.owns_topic = earlier.is_some_and(|it| it.profile.owns_topic)
            || existing.is_none()
            || unclaimed.is_some();
        // The topic remembers the deduplication ids of an earlier queue, which must not count for this one.
        if name.is_fifo() && deleted_at.is_some() {
            defaults.profile.purges = deleted_at.map(i64::unsigned_abs);
        }
        let wanted = defaults.with(attributes)?;
        // A queue can outlive its topic.
        let former = queues.queue_settings(&name.queue).await;
        let former = if_exists(former.map_err(Error::from))?.filter(|it| *it != wanted.settings);
        if let Some(settings) = &former {
            if settings.topics != wanted.settings.topics {
                return Err(taken("and consumes other topics"));
            }
            if !is_provisional {
                self.require(Operation::Alter, Resource::Group(name.queue.clone()))
                    .await?;
            }
        }
        self.check_settings(name, &defaults, &wanted).await?;
        let topic = match existing {
            Some(topic) => {
                let retention = self.check_retention(name, &defaults, &wanted).await?;
                self.change_retention(name, retention).await?;
                topic.id
            }
            None => {
                self.require(Operation::Create, Resource::Topic(name.topic.clone()))
                    .await?;
                let patch = TopicPatch {
                    partitions: name.is_fifo().then_some(1),
                    timestamp_type: Some(TimestampType::Append),
                    ..retention_patch(wanted.retention_ms, true)
                };
                topics.check_creation(&name.topic, &patch).await?;
                if let Some(former) = former {
                    // First, because its coordinator may refuse. Only the last step can turn key order on.
                    let mut settings = wanted.settings.clone();
                    settings.key_ordered &= former.key_ordered;
                    queues.swap_settings(&name.queue, former, settings).await?;
                }
                topics.put_topic(&name.topic, &patch).await?.1.id
            }
        };
        self.store_profile(topic, &wanted, attributes).await?;
        self.change_tags(topic, &tags, &[]).await?;
        queues
            .put_queue(&name.queue, wanted.settings.into(), start)
            .await?;
        self.apply_redrive_policy(name, attributes).await?;
        self.url(name)
    }

    pub(super) async fn set_attributes(
        &self,
        name: &QueueName,
        attributes: &Strings,
    ) -> Result<Reply> {
        check_encryption(attributes, self.features.topics.sqs().is_encrypted())?;
        for _ in 0..SWAP_ATTEMPTS {
            let (queue, settings) = self.latest_queue(name).await?;
            let current = Configuration::of(&queue, settings);
            let wanted = current.with(attributes)?;
            self.check_settings(name, &current, &wanted).await?;
            let retention = self.check_retention(name, &current, &wanted).await?;
            // A change of the topic does this only for a period that is the topic's.
            if current.profile.period_ms.is_some() && current.period_ms() < wanted.period_ms() {
                (self.features.topics)
                    .expire_sqs_backlog(&name.topic, queue.topic_id)
                    .await?;
            }
            // The coordinator may refuse for the queue's state, so it goes before the steps that are validated.
            let (from, to) = (current.settings.clone(), wanted.settings.clone());
            if self
                .features
                .queues
                .swap_settings(&name.queue, from, to)
                .await?
            {
                self.apply_redrive_policy(name, attributes).await?;
                self.change_retention(name, retention).await?;
                self.store_profile(queue.topic_id, &wanted, attributes)
                    .await?;
                return reply(Done {});
            }
        }
        Err(Kind::RequestThrottled.because("too many requests are changing the queue's attributes"))
    }

    /// SQS moves a message only at the receive after its last one.
    async fn apply_redrive_policy(&self, name: &QueueName, attributes: &Strings) -> Result<()> {
        if attributes
            .get("RedrivePolicy")
            .is_some_and(|it| !it.is_empty())
        {
            self.features.deliveries.spare_overdue(&name.queue).await?;
        }
        Ok(())
    }

    async fn check_settings(
        &self,
        name: &QueueName,
        current: &Configuration,
        wanted: &Configuration,
    ) -> Result<()> {
        let settings = &wanted.settings;
        settings.check().map_err(|why| invalid(why.to_string()))?;
        if let Some(user) = self.user {
            user.authorize_queue(settings).await?;
        }
        let Some(target) = settings
            .dead_letter
            .as_ref()
            .filter(|_| settings.dead_letter != current.settings.dead_letter)
        else {
            return Ok(());
        };
        let why = match if_exists(self.latest_queue(&QueueName::parse(target.as_str())?).await)? {
            _ if settings.topics.contains(target) => "must be another queue",
            None => "does not exist",
            Some((target, _)) if target.profile.is_fifo != wanted.profile.is_fifo => {
                "must be of the same type, FIFO or standard"
            }
            Some((target, _))
                if target
                    .profile
                    .allow_policy
                    .as_ref()
                    .is_some_and(|it| !it.allows(name)) =>
            {
                "has a RedriveAllowPolicy that does not allow this queue"
            }
            Some(_) => return Ok(()),
        };
        Err(invalid(format!(
            "RedrivePolicy: the dead-letter queue {target} {why}"
        )))
    }

    /// The change of the topic that a new retention needs, if the caller may make it and the topic takes it.
    async fn check_retention(
        &self,
        name: &QueueName,
        current: &Configuration,
        wanted: &Configuration,
    ) -> Result<Option<TopicPatch>> {
        if wanted.retention_ms == current.retention_ms {
            return Ok(None);
        }
        self.require(Operation::Alter, Resource::Topic(name.topic.clone()))
            .await?;
        let patch = retention_patch(wanted.retention_ms, wanted.profile.owns_topic);
        self.features
            .topics
            .check_alteration(&name.topic, &patch, &[])
            .await?;
        Ok(Some(patch))
    }

    async fn change_retention(&self, name: &QueueName, patch: Option<TopicPatch>) -> Result<()> {
        if let Some(patch) = patch {
            self.features
                .topics
                .alter_topic(&name.topic, &patch)
                .await?;
        }
        Ok(())
    }

    /// Applies the attributes to the stored profile, which a concurrent call may have changed.
    async fn store_profile(
        &self,
        topic: TopicId,
        wanted: &Configuration,
        attributes: &Strings,
    ) -> Result<()> {
        let store = self.features.topics.sqs();
        store
            .edit(topic, SqsEntry::Profile, |stored| {
                let profile = stored.map_or(Ok(wanted.profile.clone()), serde_json::from_str)?;
                let was_per_group = profile.deduplicates_per_group;
                let mut profile = Configuration {
                    profile,
                    ..wanted.clone()
                }
                .with(attributes)?
                .profile;
                profile.owns_topic |= wanted.profile.owns_topic;
                profile.modified_at = Some(store.now());
                if profile.deduplicates_per_group != was_per_group {
                    profile.rescoped_at = profile.modified_at;
                }
                Ok(Some(serde_json::to_string(&profile)?))
            })
            .await
    }

    pub(super) async fn attributes(&self, queue: &Queue, wanted: &[String]) -> Result<Reply> {
        let mut values = Default::default();
        if wanted
            .iter()
            .any(|it| it == "All" || COORDINATED.contains(&it.as_str()))
        {
            self.require(
                Operation::Describe,
                Resource::Group(queue.name.queue.clone()),
            )
            .await?;
            let described = self
                .features
                .queues
                .describe_queue(&queue.name.queue)
                .await?;
            let counts =
                described
                    .partitions
                    .iter()
                    .fold([0; 3], |[ready, in_flight, delayed], at| {
                        let counts = at.standing.counts;
                        [
                            ready + at.unseen() + counts.waiting,
                            in_flight + counts.in_flight + counts.dying,
                            delayed + counts.delayed,
                        ]
                    });
            values = coordinated((&described.settings, &queue.profile), counts, self.endpoint);
        }
        reply_with::<Strings>(
            "Attributes",
            queue.attributes(
                wanted,
                values,
                self.features.topics.sqs().is_encrypted(),
                self.endpoint,
            )?,
        )
    }

    pub(super) fn tags(&self, queue: &Queue) -> Result<Reply> {
        let stored = self
            .features
            .topics
            .sqs()
            .get(queue.topic_id, SqsEntry::Tags);
        reply_with::<Strings>(
            "Tags",
            serde_json::from_str(stored.as_deref().unwrap_or("{}"))?,
        )
    }

    pub(super) async fn change_tags(
        &self,
        topic: TopicId,
        added: &Strings,
        removed: &[String],
    ) -> Result<Reply> {
        let change = |stored: Option<&str>| -> Result<_> {
            let mut tags: Strings = serde_json::from_str(stored.unwrap_or("{}"))?;
            tags.retain(|key, _| !removed.contains(key));
            tags.extend(added.clone());
            check_tags(&tags)?;
            Ok((!tags.is_empty()).then(|| json!(tags).to_string()))
        };
        Box::pin(
            self.features
                .topics
                .sqs()
                .edit(topic, SqsEntry::Tags, change),
        )
        .await?;
        reply(Done {})
    }

    pub(super) async fn purge(&self, queue: &Queue) -> Result<Reply> {
        let (name, store) = (&queue.name, self.features.topics.sqs());
        let reset = ResetOffsets {
            to: Some(From::Latest),
            ..ResetOffsets::default()
        };
        if let Some(user) = self.user {
            user.authorize_queue_reset(&name.queue, &reset).await?;
        }
        if queue.profile.is_fifo {
            let dry_run = ResetOffsets {
                dry_run: true,
                ..reset.clone()
            };
            self.features
                .consumers
                .reset_queue(&name.queue, &dry_run)
                .await?;
        }
        // Before the reset, so that a message that survives the purge keeps its deduplication id.
        if queue.profile.is_fifo {
            let forget_ids = |stored: Option<&str>| -> Result<_> {
                let mut profile: Profile =
                    stored.map_or(Ok(queue.profile.clone()), serde_json::from_str)?;
                profile.purges = Some(profile.purges.unwrap_or(0) + 1);
                Ok(Some(serde_json::to_string(&profile)?))
            };
            store
                .edit(queue.topic_id, SqsEntry::Profile, forget_ids)
                .await?;
        }
        self.features
            .consumers
            .reset_queue(&name.queue, &reset)
            .await?;
        reply(Done {})
    }

    /// The topic goes first, unless others read it. Uncopied dead letters of any of the queue's topics refuse the call
    /// before that.
    pub(super) async fn delete(&self, queue: &Queue) -> Result<Reply> {
        let (name, consumers) = (&queue.name, &self.features.consumers);
        let mut is_left = false;
        if queue.profile.owns_topic {
            self.require(Operation::Delete, Resource::Topic(name.topic.clone()))
                .await?;
            self.features.queues.await_letters(&name.queue).await?;
            let is_read = consumers.has_other_readers(queue.topic_id, &name.queue);
            is_left = is_read.await?;
            if !is_left {
                self.features.topics.delete_topic(&name.topic).await?;
            }
        }
        self.features.queues.delete_queue(&name.queue).await?;
        if is_left {
            let store = self.features.topics.sqs();
            let mark = |_: Option<&str>| -> Result<_> { Ok(Some(store.now().0.to_string())) };
            store
                .edit(queue.topic_id, SqsEntry::Unclaimed, mark)
                .await?;
        }
        reply(Done {})
    }
}
