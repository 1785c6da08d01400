//! Creates queues and changes their configuration, or checks such a change in a dry run.

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::{ConfigState, QueueChange, QueueConfig, Queues, exits, fair, find, store_whole};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::group::Topics;
use pilgrimage_engine::queue::{Exits, Position, Queue, Refusal, Settings};
use pilgrimage_node::coordinator::{Context, Subject, SubjectState};

/// How many partitions are asked for their start at a time.
const STARTS_AT_ONCE: usize = 32;

/// Creates or changes a queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Configure {
    pub(crate) queue: GroupName,
    #[serde(flatten)]
    pub(crate) change: QueueChange,
    /// Where it begins in topics that are new to it.
    pub(super) starts: Vec<Position>,
    /// Whether it only serves a worker: an existing queue stays as it is, and a deleted one does not start over.
    pub(super) only_make: bool,
    /// Whether it serves a submission instead. From cluster level 10.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_provisional: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expected: Option<Expected>,
}

/// What a change of settings was derived from, and what the queue must therefore still be.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Expected {
    Missing,
    Settings(Settings),
}

impl Expected {
    fn of(settings: Option<Settings>) -> Self {
        settings.map_or(Self::Missing, Self::Settings)
    }
}

impl Configure {
    pub(super) fn new(queue: &GroupName, change: QueueChange) -> Self {
        Self {
            queue: queue.clone(),
            change,
            starts: Vec::new(),
            only_make: false,
            is_provisional: false,
            expected: None,
        }
    }

    /// Creates the queue, perhaps in the place of a provisional one.
    fn create(mut self, context: &mut Context<'_>) -> Result<(), Denial> {
        let wall = context.wall;
        // Only a provisional queue is found here, whose scans may have finished jobs.
        let mut exits = Exits::default();
        let remains = match find(context, &self.queue) {
            _ if !self.only_make => None,
            Ok(provisional) => {
                // A job may have added one since the request was made.
                let topics = provisional.settings().topics.iter().cloned();
                self.change.settings.topics.extend(topics);
                exits = provisional.exits();
                provisional.configured_remains(&self.queue, wall)
            }
            Err(_) => context.deleted_queue(&self.queue).map(Queue::stored),
        };
        let QueueConfig {
            settings,
            latest_per_key,
            fairness,
            urgent,
        } = self.change.apply(&ConfigState::default())?;
        // An earlier queue of this name has had other tokens: it began at another time.
        let (generation, topics) = (context.wall.0.unsigned_abs(), context.topics.clone());
        let mut queue = Queue::new(generation, settings, &Topics::new(), &[])?
            .with_latest_per_key(latest_per_key)
            .with_outcomes();
        queue.set_priority_topics(context.priority_topics(&self.queue));
        if let Some(remains) = &remains {
            self.check_inheritance(&queue, remains, &topics)?;
            queue.inherit(remains);
        }
        queue.store_exits(exits);
        queue.follow(&topics, &self.starts, 0);
        queue.set_fairness(fairness);
        queue.set_urgent(urgent, &topics);
        queue.resume(context.now, context.wall);
        if self.is_provisional {
            queue.mark_provisional();
        }
        context.put(
            Subject::Group(self.queue),
            SubjectState::Queue(Box::new(queue)),
        );
        Ok(())
    }

    /// Refuses to continue a deleted queue where it could only skip messages, or deliver finished ones.
    fn check_inheritance(
        &self,
        new: &Queue,
        remains: &Queue,
        topics: &Topics,
    ) -> Result<(), Denial> {
        let wanted = new.consumed(new.settings());
        let wanted = Vec::from_iter(wanted.iter().filter_map(|it| Some(topics.get(it)?.id)));
        let is_needed = |at: &Position| {
            let is_past = |start: &Position| {
                (start.topic, start.partition) == (at.topic, at.partition)
                    && at.offset <= start.offset
            };
            wanted.contains(&at.topic) && !self.starts.iter().any(is_past)
        };
        if !remains.forgotten_cancellations().iter().any(is_needed) {
            return Ok(());
        }
        let why = "must be chosen, because this queue was deleted and no longer knows which messages it had finished: \
                   create it with `pilgrimage queue set`";
        Err(super::refuse("start", why))
    }

    fn update(self, context: &mut Context<'_>) -> Result<(), Denial> {
        let state = ConfigState::of(find(context, &self.queue)?);
        if self.only_make {
            return Ok(());
        }
        let QueueConfig {
            mut settings,
            latest_per_key,
            fairness,
            urgent,
        } = self.change.apply(&state)?;
        let enables_latest = latest_per_key && !state.config.latest_per_key;
        let enables_order = settings.key_ordered && !state.config.settings.key_ordered;
        // The other settings go first, because they may have to wait for dead letters.
        settings.key_ordered &= !enables_order;
        exits::reconfigure(context, self.queue.clone(), settings, &self.starts)?;
        if enables_order || enables_latest {
            find(context, &self.queue)?.enable_key_modes(enables_order, enables_latest);
            store_whole(context, &self.queue)?;
        }
        fair::store(context, &self.queue, fairness, urgent)
    }
}

// The response is whether the queue is new, or none if it is not as expected.
coordinator_request!(
    Configure,
    "/queue/configure",
    Option<bool>,
    |asked, context| {
        let current = find(context, &asked.queue)
            .ok()
            .map(|it| it.settings().clone());
        if asked
            .expected
            .as_ref()
            .is_some_and(|it| *it != Expected::of(current))
        {
            return Ok(None);
        }
        let is_new = context.get(&Subject::Group(asked.queue.clone())).is_none()
            || find(context, &asked.queue).is_ok_and(|it| it.is_provisional());
        match is_new {
            true => asked.create(context)?,
            false => asked.update(context)?,
        }
        Ok(Some(is_new))
    }
);

/// Changes the first settings to the second, and returns whether the queue had the first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SwapSettings(GroupName, Settings, Settings);

coordinator_request!(
    SwapSettings,
    "/queue/swap-settings",
    bool,
    |asked, context| {
        let queue = find(context, &asked.0)?;
        if *queue.settings() != asked.1 {
            return Ok(false);
        }
        exits::reconfigure(context, asked.0, asked.2, &[])?;
        Ok(true)
    }
);

impl Queues {
    /// Creates or changes a queue, and returns whether it is new.
    pub async fn put_queue(
        &self,
        queue: &GroupName,
        change: QueueChange,
        start: From,
    ) -> Result<bool, GroupError> {
        Ok(self.put(Configure::new(queue, change), start).await? == Some(true))
    }

    /// As [`put_queue`](Self::put_queue), for settings that were derived from `before`, or from a missing queue. If another
    /// change came in between, it changes nothing and returns none.
    pub async fn put_queue_over(
        &self,
        queue: &GroupName,
        before: Option<Settings>,
        change: QueueChange,
        start: From,
    ) -> Result<Option<bool>, GroupError> {
        let request = Configure {
            expected: Some(Expected::of(before)),
            ..Configure::new(queue, change)
        };
        self.put(request, start).await
    }

    /// Refuses what [`put_queue`](Self::put_queue) would refuse now, apart from missing topics and uncopied letters.
    #[boxed]
    pub async fn check_put(
        &self,
        queue: &GroupName,
        change: &QueueChange,
        start: From,
    ) -> Result<(), GroupError> {
        self.check_request(&Configure::new(queue, change.clone()), start)
            .await?;
        let state = self.config_state(queue).await?;
        let state = state.filter(|it| !it.is_provisional).unwrap_or_default();
        change.apply(&state).map(drop).map_err(GroupError::Denied)
    }

    /// Refuses what no queue could take, and what the topics forbid.
    async fn check_request(&self, request: &Configure, start: From) -> Result<(), GroupError> {
        let (queue, change) = (&request.queue, &request.change);
        change
            .apply(&ConfigState::default())
            .map_err(GroupError::Denied)?;
        Settings::check_name(queue)
            .map_err(|invalid| GroupError::Denied(Refusal::Settings(invalid).into()))?;
        let letters = change.settings.dead_letter.as_ref();
        if letters.is_some_and(|it| self.priority_in(queue, it).is_some()) {
            let why = "must not be the topic of one of the queue's priorities";
            return Err(GroupError::Denied(super::refuse("dead_letter", why)));
        }
        if !request.only_make {
            if let Some(letters) = letters {
                self.topics.check_target(letters).await?;
            }
            self.check_topic_change(queue, &change.settings.topics, start)
                .await?;
            self.check_reminder_settings(queue, &change.settings, start, change.latest_per_key)
                .await?;
        }
        Ok(())
    }

    async fn put(&self, request: Configure, start: From) -> Result<Option<bool>, GroupError> {
        let queue = request.queue.clone();
        let has_own_topic = request
            .change
            .settings
            .topics
            .iter()
            .any(|it| it.as_str() == queue.as_str());
        let is_new = self.configure(request, start).await?;
        if is_new.is_some() && !has_own_topic {
            Box::pin(self.topics.sqs().clear(queue.as_str())).await?;
        }
        Ok(is_new)
    }

    /// Changes the settings unless they are no longer `expected`, and returns whether it did.
    pub async fn swap_settings(
        &self,
        queue: &GroupName,
        expected: Settings,
        new: Settings,
    ) -> Result<bool, GroupError> {
        self.after_letters(queue, SwapSettings(queue.clone(), expected, new))
            .await
    }

    /// Checks the request, creates the missing topics, and sends it to the coordinator. New topics begin at `start`.
    pub(super) async fn configure(
        &self,
        mut request: Configure,
        start: From,
    ) -> Result<Option<bool>, GroupError> {
        self.check_request(&request, start).await?;
        let names = self.with_priorities(&request.queue, request.change.settings.topics.clone());
        let names = Vec::from_iter(&names);
        let missing = self.topics.plan_missing(&names).await?;
        if let (From::Offset(asked @ Offset(1..)), Some(topic)) = (start, missing.values().next()) {
            let (partition, end) = (topic.name_of(Partition(0)), Offset::ZERO);
            return Err(GroupError::Fetch(crate::FetchError::OutOfRange {
                partition,
                asked,
                end,
            }));
        }
        let mut starts = Vec::new();
        for name in names.into_iter().filter(|it| !missing.contains_key(*it)) {
            if start == From::Earliest {
                starts.extend(self.log_starts(name).await);
                continue;
            }
            let topic = self.node.existing_topic(name).await?;
            for partition in (0..topic.partitions.len() as u32).map(Partition) {
                starts.push(Position {
                    topic: topic.entry.id,
                    partition,
                    offset: self.reader.resolve(name, partition, start).await?,
                });
            }
        }
        request.starts = starts;
        // The coordinator may refuse the settings, so it gets them before a topic is created, and then again to
        // follow the new topics.
        let mut first = None;
        if !request.only_make && !missing.is_empty() {
            first = self.apply_settings(request.clone()).await?;
            if first.is_none() {
                return Ok(None);
            }
            // The second request must not undo a change that has built on the first.
            request.expected = Some(Expected::Settings(request.change.settings.clone()));
            request.change = request.change.settings.clone().into();
        }
        for name in missing.keys() {
            self.topics.topic_for_produce(name).await?;
        }
        let last = self.apply_settings(request).await?;
        Ok(first.or(last))
    }

    /// The starts of a topic's partitions that do not begin at 0, so that a queue does not count earlier records as
    /// lost. A partition without a leader is left out, because the queue can also begin there at 0.
    #[boxed]
    async fn log_starts(&self, name: &TopicName) -> Vec<Position> {
        let Ok(topic) = self.node.existing_topic(name).await else {
            return Vec::new();
        };
        let (id, partitions) = (topic.entry.id, 0..topic.partitions.len() as u32);
        let starts = Vec::from_iter(partitions.map(Partition).map(|partition| async move {
            let start = self.reader.resolve(name, partition, From::Earliest);
            let offset = self.reader.while_led(name, partition, start).await.ok()?;
            (offset != Offset::ZERO).then_some(Position {
                topic: id,
                partition,
                offset,
            })
        }));
        let starts = stream::iter(starts).buffered(STARTS_AT_ONCE);
        starts.filter_map(std::future::ready).collect().await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_request_has_the_fields_that_older_nodes_exchange() {
        let first = json!({"queue": "jobs", "settings": Settings::default(), "starts": [], "only_make": false});
        let mut later = first.clone();
        later["latest_per_key"] = json!(true);
        later["expected"] = json!("Missing");
        later["fairness"] = json!({"fair": null, "key_concurrency": 2, "key_rate": "1/s"});
        for sent in [first, later] {
            let request: Configure = serde_json::from_str(&sent.to_string()).unwrap();
            assert_eq!(json!(request), sent);
        }
    }
}
