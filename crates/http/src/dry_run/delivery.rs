//! Dry runs for queues, subscriptions and schedules.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Trial, Tried};
use crate::codec::settings;
use crate::consume::groups::start;
use crate::consume::queues::authorized_change;
use crate::consume::reminders::ReminderTopics;
use crate::error::{ApiError, in_field};
use crate::extract::{group_name, parse};
use crate::resending::since;
use pilgrimage_api::v1::{
    Loss, NewRecord, ObjectKind, ReplayRequest, ScheduleSettings, SubscriptionPatch, loss_rules,
};
use pilgrimage_broker::subscriptions::PutSubscription;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Code, GroupName, TopicName};
use pilgrimage_engine::queue::Settings;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Timing {
    cron: Option<String>,
    timezone: Option<String>,
    every: Option<String>,
}

/// The settings of a queue whose changes can lose messages, apart from the topics.
fn lossy_settings(of: &Settings, latest_per_key: bool) -> Value {
    json!({
        "max_deliveries": of.max_deliveries,
        "dead_letter": of.dead_letter.as_ref().map_or("", TopicName::as_str),
        "keep_unfinished": of.keep_unfinished,
        "latest_per_key": latest_per_key,
    })
}

impl Trial<'_> {
    /// The name of a queue or a group, if the caller has this right to it.
    pub(super) async fn group(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<GroupName, ApiError> {
        let queue = group_name(name.to_owned())?;
        self.caller
            .require(operation, Resource::Group(queue.clone()))
            .await?;
        Ok(queue)
    }

    async fn use_topics(&mut self, topics: &BTreeSet<TopicName>) -> Tried {
        for topic in topics {
            self.use_topic(topic).await.map_err(in_field("topics"))?;
        }
        Ok(())
    }

    pub(super) async fn put_queue(&mut self, name: &str, body: &[u8]) -> Tried {
        let queue = self.group(Operation::Create, name).await?;
        let (app, patch) = (self.app, settings::queue_patch(body)?);
        let (_, change, _) = authorized_change(app, &queue, self.caller, &patch).await?;
        let from = start(patch.start.as_deref(), app).map_err(in_field("start"))?;
        app.queues.check_put(&queue, &change, from).await?;
        let topics = &change.settings.topics;
        if let Some(state) = app.queues.config_state(&queue).await? {
            // The settings of a provisional queue are nobody's choice yet.
            if !state.is_provisional {
                let was_latest = state.config.latest_per_key;
                let before = lossy_settings(&state.config.settings, was_latest);
                let after = lossy_settings(
                    &change.settings,
                    change.latest_per_key.unwrap_or(was_latest),
                );
                self.result.losses = loss_rules::of_changes(ObjectKind::Queue, &before, &after);
            }
            let (letters, losses) = (&app.dead_letters, &mut self.result.losses);
            losses.extend(app.queues.losses_outside(&queue, topics).await?);
            let kept = change.settings.dead_letter.as_ref();
            let left = letters.loss_outside(&queue, kept).await?;
            losses.extend(left.map(|it| it.by_field("dead_letter")));
            let unforced = letters.check_nothing_left(&queue, &change.settings).await;
            self.unforced = unforced.err().map(Into::into);
        }
        self.use_topics(topics).await
    }

    pub(super) async fn delete_queue(&mut self, name: &str) -> Tried {
        let queue = self.group(Operation::Delete, name).await?;
        self.result.losses = self.app.losses_of_queue(&queue).await?;
        Ok(())
    }

    pub(super) async fn put_subscription(&mut self, name: &str, body: &[u8]) -> Tried {
        let patch: SubscriptionPatch = parse(body)?;
        let from = patch.start.as_deref().map(|it| start(Some(it), self.app));
        let mut request = PutSubscription {
            name: name.parse()?,
            start: from.transpose().map_err(in_field("start"))?,
            only_create: false,
            force: true,
            patch,
        };
        let (subscriptions, user) = (&self.app.subscriptions, self.caller.user());
        let (before, losses) = subscriptions.check_put(user, &request).await?;
        if !losses.is_empty() {
            request.force = false;
            let unforced = subscriptions.check_put(user, &request).await;
            self.unforced = unforced.err().map(Into::into);
        }
        self.result.losses = losses;
        let mut topics = BTreeSet::new();
        for topic in request.patch.topics.unwrap_or_default() {
            topics.insert(TopicName::try_from(topic.as_str())?);
        }
        let known = before.filter(|it| it.latest_per_key).map(|it| it.topics);
        let latest = request.patch.latest_per_key;
        ReminderTopics::authorize(self.caller, known, topics.clone(), latest).await?;
        self.use_topics(&topics).await
    }

    pub(super) async fn delete_subscription(&mut self, name: &str) -> Tried {
        let name: GroupName = name.parse()?;
        let (subscriptions, user) = (&self.app.subscriptions, self.caller.user());
        subscriptions.check_delete(user, &name).await?;
        let queue = subscriptions.subscription_queue(user, &name).await?;
        // The deletion needs neither the queue nor its coordinator.
        let uncounted = loss_rules::of_deletion(ObjectKind::Subscription).map(Loss::new);
        let counted = self.app.losses_of_queue(&queue).await;
        self.result.losses = counted.unwrap_or_else(|_| Vec::from_iter(uncounted));
        Ok(())
    }

    pub(super) async fn replay(&mut self, name: &str, body: &[u8]) -> Tried {
        let name: GroupName = name.parse()?;
        let request: ReplayRequest = parse(body)?;
        let since = since(Some(&request.since), self.app).map_err(in_field("since"))?;
        let (subscriptions, user) = (&self.app.subscriptions, self.caller.user());
        let (losses, revision) = subscriptions.losses_of_replay(user, &name, since).await?;
        (self.result.losses, self.revision) = (losses, format!("-{}", revision.simple()));
        Ok(())
    }

    pub(super) async fn compare_subscription(&mut self, name: &str, body: &[u8]) -> Tried {
        let name: GroupName = name.parse()?;
        let patch: SubscriptionPatch = parse(body)?;
        let (subscriptions, user) = (&self.app.subscriptions, self.caller.user());
        self.result = subscriptions.compare_secrets(user, &name, &patch).await?;
        Ok(())
    }

    pub(super) async fn put_schedule(&mut self, name: &str, body: &[u8]) -> Tried {
        let name: GroupName = name.parse()?;
        let (wanted, record) = settings::schedule(body)?;
        let topic = TopicName::try_from(wanted.topic.as_str()).map_err(in_field("topic"))?;
        let schedules = self.app.schedules.as_user(self.caller.user());
        let record = schedules.check_put(&name, &wanted, record).await?;
        match schedules.describe(&name).await.map_err(ApiError::from) {
            Ok(before) => {
                let missed = wanted.missed.unwrap_or_default();
                let (before, after) = (json!({"missed": before.missed}), json!({"missed": missed}));
                self.result.losses = loss_rules::of_changes(ObjectKind::Schedule, &before, &after);
            }
            Err(error) if error.problem().code == Code::GroupNotFound => {}
            Err(error) => return Err(error),
        }
        self.use_topic(&topic).await.map_err(in_field("topic"))?;
        let encode = wanted.encode.unwrap_or_default();
        let written = self
            .app
            .writer
            .try_write(&self.draft, &topic, vec![record], encode);
        let written = written.await.map_err(in_field("record"));
        written.map_err(|error| error.in_topic(topic.as_str()))
    }

    pub(super) async fn forecast(&mut self, body: &[u8]) -> Tried {
        let Timing {
            cron,
            timezone,
            every,
        } = parse(body)?;
        let mut wanted = ScheduleSettings::new("", NewRecord::default());
        (wanted.cron, wanted.timezone, wanted.every) = (cron, timezone, every);
        let schedules = self.app.schedules.as_user(self.caller.user());
        self.result.next_times = schedules.forecast(&wanted)?;
        Ok(())
    }

    pub(super) async fn delete_schedule(&self, name: &str) -> Tried {
        let name: GroupName = name.parse()?;
        let schedules = self.app.schedules.as_user(self.caller.user());
        Ok(schedules.check_delete(&name).await?)
    }
}
