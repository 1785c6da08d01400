//! The embedded API for groups and queues.

use std::time::Duration;

use tokio::sync::watch;

use crate::GroupError;
use crate::{
    Acquire, Broker, From, GroupDescription, Lags, Listed, ListedGroup, ListedQueue, Message,
    OffsetReset, Page, Place, Poll, Polled, QueueDescription, QueueMessages, ResetOffsets,
};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::group::MemberId;
use pilgrimage_engine::queue::{Action, LockLost, Settings, Token};
use pilgrimage_messaging::dead_letters::Portion;

impl Broker {
    /// Keeps that everything before these places is finished: as a member, or for a group without
    /// members. All of it is kept or, with an error, none.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn commit(
        &self,
        group: &GroupName,
        member: Option<(MemberId, u64)>,
        places: &[Place],
    ) -> Result<(), GroupError> {
        self.features.groups.commit(group, member, places).await
    }

    /// Shows that a member lives, as often as `every` says, until the sender of `who` is dropped: its client
    /// may take long to read what the last poll gave.
    pub fn keep_alive(
        &self,
        group: &GroupName,
        every: Duration,
        who: watch::Receiver<Option<(MemberId, u64)>>,
    ) {
        self.features.groups.keep_alive(group, every, who)
    }

    /// Takes a member out of its group at once, instead of at the end of its session.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn leave_group(&self, group: &GroupName, member: MemberId) -> Result<(), GroupError> {
        self.features.groups.leave_group(group, member).await
    }

    /// Who is in the group, who has what, and how far it is.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn describe_group(&self, group: &GroupName) -> Result<GroupDescription, GroupError> {
        self.features.groups.describe_group(group).await
    }

    /// Forgets how far a group is in a topic; without a topic, forgets the group.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn delete_group(
        &self,
        group: &GroupName,
        topic: Option<&TopicName>,
    ) -> Result<(), GroupError> {
        self.features.groups.delete_group(group, topic).await
    }

    /// Records for a member of `group`. It joins with its first poll; a group that does not exist is
    /// made. What is finished is committed before records are handed out, all of it or, with an
    /// error, none.
    ///
    /// An answer may have no records because the partitions of the member have changed.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn poll(&self, group: &GroupName, poll: &Poll) -> Result<Polled, GroupError> {
        Ok(self.features.groups.poll(group, poll).await?.0)
    }

    /// As [`poll`](Self::poll), and makes something of the records while what was committed is still
    /// being flushed.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn poll_into<T>(
        &self,
        group: &GroupName,
        poll: &Poll,
        into: impl Fn(Polled) -> T,
    ) -> Result<T, GroupError> {
        Ok(self.features.groups.poll_into(group, poll, into).await?.0)
    }

    /// Makes a queue, or changes the settings of one that is there. In topics that are new to it it
    /// begins at `start`. Topics that do not exist are made. Answers whether the queue is new.
    ///
    /// # Errors
    /// See [`GroupError`]. It refuses to remove a topic in which the queue has unfinished messages or pending letters.
    pub async fn put_queue(
        &self,
        queue: &GroupName,
        settings: Settings,
        start: From,
    ) -> Result<bool, GroupError> {
        let letters = &self.features.dead_letters;
        letters.check_nothing_left(queue, &settings).await?;
        self.force_put_queue(queue, settings, start).await
    }

    /// As [`put_queue`](Self::put_queue), and gives up what is unfinished in the topics that it removes.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn force_put_queue(
        &self,
        queue: &GroupName,
        settings: Settings,
        start: From,
    ) -> Result<bool, GroupError> {
        self.features
            .queues
            .put_queue(queue, settings.into(), start)
            .await
    }

    /// As [`put_queue`](Self::put_queue), with `latest_per_key`: a newer record replaces its key's undelivered
    /// message, and a tombstone only cancels it. An existing queue must have been created so.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn put_queue_latest_per_key(
        &self,
        queue: &GroupName,
        settings: Settings,
        start: From,
    ) -> Result<bool, GroupError> {
        let (queues, topics) = (&self.features.queues, settings.topics.clone());
        let change = crate::QueueChange {
            latest_per_key: Some(true),
            ..settings.into()
        };
        let letters = &self.features.dead_letters;
        letters.check_nothing_left(queue, &change.settings).await?;
        let is_new = queues.put_queue(queue, change, start).await?;
        for topic in &topics {
            let required = queues.reminder_topics.require_one_key_form(topic).await;
            required.map_err(crate::GroupError::from)?;
        }
        Ok(is_new)
    }

    /// Releases a message. If this was its last delivery, its dead letter has the reason.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn release(
        &self,
        queue: &GroupName,
        token: Token,
        delay_ms: Option<u64>,
        reason: &str,
    ) -> Result<Result<(), LockLost>, GroupError> {
        let settings = self.features.queues.queue_settings(queue).await?;
        let actions = vec![(token, settings.release(token, delay_ms, reason))];
        Ok(self
            .acknowledge(queue, actions)
            .await?
            .into_iter()
            .collect())
    }

    /// What a queue does and where it stands.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn describe_queue(&self, queue: &GroupName) -> Result<QueueDescription, GroupError> {
        self.features.queues.describe_queue(queue).await
    }

    /// Forgets a queue. Its topics stay as they are.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn delete_queue(&self, queue: &GroupName) -> Result<(), GroupError> {
        self.features.queues.delete_queue(queue).await
    }

    /// Messages for one consumer, which has them to itself until their lock ends: it accepts,
    /// releases, rejects or renews each with [`acknowledge`](Self::acknowledge).
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<Vec<Message>, GroupError> {
        Ok(self.features.deliveries.acquire(queue, acquire).await?.0)
    }

    /// Accepts, releases, rejects or renews messages; answers for each in turn.
    ///
    /// # Errors
    /// See [`GroupError`]; then nothing is known of any of them.
    pub async fn acknowledge(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
    ) -> Result<Vec<Result<(), LockLost>>, GroupError> {
        self.features.deliveries.acknowledge(queue, actions).await
    }

    /// The newest dead letters of a queue, at most `limit` and 16 MiB of them, the oldest first, each with its
    /// partition in the dead-letter topic; none if the queue keeps none. Where several queues have one topic
    /// for them, no more than the newest 100,000 of each partition are looked at. It first waits for the
    /// letters of messages that have just died. Letters that were discarded or redriven one by one are left out.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn dead_letters(
        &self,
        queue: &GroupName,
        limit: usize,
    ) -> Result<Option<Vec<(Partition, StoredRecord)>>, GroupError> {
        self.features.dead_letters.list(queue, None, limit).await
    }

    /// Sends the dead letters of a queue back to the topics that they came from, at most `max` of
    /// them, each once. Answers how many. Other queues, subscriptions and groups skip the copies.
    ///
    /// # Errors
    /// See [`GroupError`]; then none was sent back. Where something fails after some were, the answer is
    /// how many: ask again for the others. Letters whose topic is missing or no longer consumed, or whose topic's
    /// schema refuses them, wait behind all others: if nothing else was to be sent back, that is the error.
    pub async fn redrive(&self, queue: &GroupName, max: usize) -> Result<usize, GroupError> {
        let letters = &self.features.dead_letters;
        let topics = self.features.queues.consumed_topics(queue).await?;
        let is_consumed = |topic: &TopicName, _| topics.contains(topic);
        let redriven = letters.redrive(queue, max, Portion::Whole, &is_consumed);
        Ok(redriven.await?.sent)
    }

    /// The operations on single messages of a queue.
    pub fn queue_messages(&self, queue: GroupName) -> QueueMessages {
        let mut handle = self.features.consumers.queue_messages(queue);
        handle.keep_open(Some(self.features.clone()));
        handle
    }

    /// The consumer groups, by name.
    pub async fn groups(&self, page: &Page) -> Listed<ListedGroup> {
        self.features.consumers.groups(page).await
    }

    /// How far the groups are behind that are coordinated here. Each group is, on one node.
    pub async fn lags(&self) -> Lags {
        self.features.consumers.lags().await
    }

    /// The queues, by name.
    pub async fn queues(&self, page: &Page) -> Listed<ListedQueue> {
        self.features.consumers.queues(page).await
    }

    /// Those of them that are coordinated here. Each queue is, on one node.
    pub async fn queues_here(&self) -> Vec<ListedQueue> {
        self.features.consumers.queues_here().await
    }

    /// Sets a group's offsets, forward or back, also while members read: they go on from there. With a topic,
    /// a group that does not exist is made. Answers what was set; nothing if there is no such partition. Refused
    /// while the group has Kafka members.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn reset_group(
        &self,
        group: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        self.features.consumers.reset_group(group, reset).await
    }

    /// As [`reset_group`](Self::reset_group), if the group's offsets are still what they were when it was
    /// described so.
    ///
    /// # Errors
    /// See [`GroupError`]; [`GroupError::Moved`] if they are not.
    pub async fn reset_group_as_seen(
        &self,
        group: &GroupName,
        seen: &GroupDescription,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        let consumers = &self.features.consumers;
        consumers.reset_group_as_seen(group, seen, reset).await
    }

    /// Moves a queue to another position, which invalidates the tokens in flight. Returns what was set;
    /// nothing if there is no such partition.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn reset_queue(
        &self,
        queue: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        self.features.consumers.reset_queue(queue, reset).await
    }
}
