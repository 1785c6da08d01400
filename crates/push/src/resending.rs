//! Sends finished records again, and waiting ones now. `user` is none on a node without authentication.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::history::{QueueId, set_key};
use crate::operations::conflict;
use crate::pending::{Delivery, Pending};
use crate::{Definition, Endpoint, SubscriptionError, SubscriptionStatus, Subscriptions};
use pilgrimage_api::v1::{DeliveryAttempt, Loss};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::record::{Lineage, RedrivenCopy, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, Timestamp, TopicName};
use pilgrimage_engine::queue::Position;
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::{FetchError, From as Start, GroupError, Message};

type Result<T> = std::result::Result<T, SubscriptionError>;

impl Subscriptions {
    /// The definition, for a caller who may change it.
    async fn managed(&self, user: Option<&Authenticated>, name: &GroupName) -> Result<Definition> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        definition.check_managing(user, Operation::Alter)?;
        definition.audit(user);
        Ok(definition)
    }

    /// Sends one finished record from this node, and returns the attempt.
    #[boxed]
    pub async fn resend(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        name: &GroupName,
        (topic, partition, offset): (TopicName, Partition, Offset),
    ) -> Result<DeliveryAttempt> {
        let definition = Arc::new(self.managed(user, name).await?);
        if let Some(user) = user {
            user.check_reads(&definition.settings.topics)?;
        }
        self.check_permitted(&definition).map_err(conflict)?;
        let refuse = |code, why: &str| {
            let detail = format!("cannot resend {topic}/{partition}:{offset}: {why}");
            SubscriptionError::Failed(code, detail)
        };
        let missing = || {
            refuse(
                Code::RecordNotFound,
                "the subscription's topics have no such record",
            )
        };
        let known = self.node.find_topic(&topic);
        let known = known.filter(|_| definition.settings.topics.contains(&topic));
        let at = Position {
            topic: known.ok_or_else(missing)?.entry.id,
            partition,
            offset,
        };
        let record = self.record_at(&topic, partition, offset).await?;
        let record = record.ok_or_else(missing)?;
        let Some(token) = self.queues.finished_token(&definition.queue, at).await? else {
            return Err(refuse(
                Code::Conflict,
                "it is still pending, or was cancelled",
            ));
        };
        let copy = RedrivenCopy::of_record(at.topic, &record.record);
        let is_no_message = copy.is_some_and(|it| !it.is_for(&definition.queue))
            || (definition.settings.latest_per_key && record.record.value.is_none());
        let lineage = Lineage::of_copy(at.topic, &record.record);
        let contents = record.record.clone();
        let mut message = Message {
            topic: topic.clone(),
            partition,
            record,
            token,
            attempt: 1,
            lock: Duration::ZERO,
        };
        let (mut endpoint, view) = (Endpoint::new(self, &definition)?, self.node.view());
        // Earlier filters are kept only for pending records.
        endpoint.selection.earlier = Default::default();
        if is_no_message || !endpoint.selection.admit(&mut message, at.topic, &view) {
            return Err(refuse(Code::Conflict, "the subscription excludes it"));
        }
        let pending = Pending::new(message, at.topic, lineage, endpoint.is_batched);
        let event = pending.event();
        let mut delivery = Delivery::new(vec![pending], |_| None);
        let mut attempt = endpoint.send_on_demand(&mut delivery).await;
        if let Some(recorder) = self.history.recorder.load_full() {
            recorder.keep(QueueId::of(&definition.queue), &attempt, &delivery.messages);
        }
        if attempt.error.is_none() {
            self.end_outage(&definition.queue).await;
            self.settle_resent(&definition, &topic, event, &contents)
                .await;
        }
        set_key(&mut attempt, contents.key.as_deref());
        Ok(attempt)
    }

    async fn record_at(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>> {
        let read = self.reader.records_from(topic, partition, offset.into(), 1);
        match read.await {
            Ok((records, _)) => Ok(records.into_iter().find(|it| it.offset == offset)),
            Err(FetchError::Partition(_) | FetchError::OutOfRange { .. }) => Ok(None),
            Err(error) => Err(GroupError::from(error).into()),
        }
    }

    /// The definition, if the caller may replay it from this time.
    async fn replayable(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        since: Option<Timestamp>,
    ) -> Result<Definition> {
        let definition = self.managed(user, name).await?;
        let (settings, now) = (&definition.settings, self.node.now());
        if let Some(user) = user {
            user.check_reads(&settings.topics)?;
        }
        if since.is_some_and(|since| now < since) {
            return Err(conflict(
                "since is in the future, so there is nothing to send",
            ));
        }
        let age = since.map_or(u64::MAX, |since| now.0.abs_diff(since.0));
        if settings.give_up_after_ms.is_some_and(|limit| limit <= age) {
            return Err(conflict(
                "the subscription does not send records that are older than give_up_after: choose a later time, \
                 or raise give_up_after first",
            ));
        }
        Ok(definition)
    }

    /// What a replay would repeat, and whether it would have to wait. Also the present revision, which a replay changes.
    #[boxed]
    pub async fn losses_of_replay(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        since: Option<Timestamp>,
    ) -> Result<(Vec<Loss>, Uuid)> {
        let definition = self.replayable(user, name, since).await?;
        let (topics, from) = (
            &definition.settings.topics,
            since.map_or(Start::Earliest, Start::Timestamp),
        );
        let count = self
            .queues
            .count_rewind(&definition.queue, topics, from)
            .await?;
        let repeated = Loss::new(
            "repeats the records since that time, unless they are filtered out, cancelled or copies from a redrive",
        );
        let mut losses = vec![repeated.counting(Some(count), "records")];
        if definition.paused.is_some() {
            losses.push(Loss::new("sends nothing until the subscription is resumed"));
        }
        Ok((losses, definition.revision))
    }

    /// Sends all records again, or those since a time.
    #[boxed]
    pub async fn replay(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        since: Option<Timestamp>,
    ) -> Result<SubscriptionStatus> {
        let definition = self.replayable(user, name, since).await?;
        let settings = &definition.settings;
        let begins_before = |changed: Timestamp| since.is_none_or(|since| since <= changed);
        if definition.filter_changed_at.is_some_and(begins_before) {
            self.forget_earlier_filters(&definition).await?;
        }
        let from = since.map_or(Start::Earliest, Start::Timestamp);
        Box::pin(
            self.queues
                .rewind(&definition.queue, &settings.topics, from),
        )
        .await?;
        // A new revision makes the runner check its locks, ask its queue, and settle dead letters.
        let changed = self.change_subscription(name, |_, _| Ok(())).await?;
        self.status_of(user, changed).await
    }

    /// Ends the backoffs of all records, and the endpoint's `Retry-After`.
    #[boxed]
    pub async fn retry_now(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<SubscriptionStatus> {
        let definition = self.managed(user, name).await?;
        if definition.paused.is_some() {
            return Err(conflict(format!(
                "subscription {name} is paused: resume it first"
            )));
        }
        self.queues.end_pauses(&definition.queue).await?;
        let changed = self.change_subscription(name, |_, stored| {
            stored.end_waits();
            Ok(())
        });
        self.status_of(user, changed.await?).await
    }
}
