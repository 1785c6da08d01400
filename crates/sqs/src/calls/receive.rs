//! `ReceiveMessage`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::first_receives::{FirstReceive, FirstReceives};
use super::receive_attempts::{Attempt, Attempts};
use super::{Call, reply_with};
use crate::protocol::error::Result;
use crate::protocol::message::{Origin, Received, check_id};
use crate::protocol::queue_attributes::Queue;
use crate::protocol::requests::Receive;
use crate::service::Reply;
use pilgrimage_broker::budget::{RESPONSE_TIMEOUT, Share};
use pilgrimage_broker::{Acquire, AuthError, Message, Receiver, overdue_after};
use pilgrimage_core::record::hash_key;
use pilgrimage_core::types::Timestamp;
use pilgrimage_engine::queue::Action;

/// How often a long poll checks its caller's key and rights.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a short poll goes on skipping expired messages.
const SKIP_TIMEOUT: Duration = Duration::from_secs(2);

/// What SQS reports about earlier receives, and queues do not store.
#[derive(Default)]
pub(crate) struct RecentReceives {
    first: Mutex<FirstReceives>,
    attempts: Mutex<Attempts>,
}

impl RecentReceives {
    pub(super) fn first(&self) -> MutexGuard<'_, FirstReceives> {
        self.first.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Puts the messages of each group next to each other, and keeps their order. As in SQS, redelivered groups come last.
fn gather_groups(messages: &mut [Message]) {
    let group = |it: &Message| (it.record.record.key.clone(), 1 < it.attempt);
    let groups = Vec::from_iter(messages.iter().map(group));
    messages.sort_by_key(|it| {
        let first = groups
            .iter()
            .position(|(key, _)| *key == it.record.record.key);
        first.map(|at| (groups[at].1, at))
    });
}

impl Call<'_> {
    pub(super) async fn receive(&self, queue: &Queue, request: &Receive) -> Result<Reply> {
        check_id("ReceiveRequestAttemptId", request.attempt_id.as_deref())?;
        let seconds = |it: u32| Duration::from_secs(it.into());
        let acquire = Acquire {
            max: request.max as usize,
            lock: request.visibility.map(seconds),
            wait: seconds(request.wait.unwrap_or(queue.profile.wait)),
            make: None,
        };
        if let Some(user) = self.user {
            user.authorize_acquire(&queue.name.queue, &acquire).await?;
        }
        // Once messages are locked, a refusal would use up one of their receives. Under a memory limit, the read waits.
        let budgets = &self.features.budgets;
        if !budgets.is_limited() {
            budgets
                .responses
                .take_within(queue.profile.max_bytes as usize, RESPONSE_TIMEOUT)
                .await?;
        }
        let acquired = async {
            match request
                .attempt_id
                .as_ref()
                .filter(|_| queue.profile.is_fifo)
            {
                Some(id) => Box::pin(self.acquire_once(queue, acquire, id)).await,
                None => self.acquire(queue, acquire).await,
            }
        };
        let (mut messages, memory) = tokio::select! {
            acquired = acquired => acquired?,
            error = self.revoked() => return Err(error.into()),
            () = overdue_after(&self.sqs.stop) => Default::default(),
        };
        // Programs look in the dead-letter queue right after the receive that has moved a message there.
        if messages.is_empty()
            && queue.profile.dead_letter_arn.is_some()
            && request.wait.unwrap_or(queue.profile.wait) == 0
        {
            self.features
                .dead_letters
                .await_copies(&queue.name.queue)
                .await;
        }
        if let Some(user) = self.user {
            user.recheck()?;
            user.authorize_messages(&messages).await?;
        }
        if queue.profile.is_fifo {
            gather_groups(&mut messages);
        }
        let received = Vec::from_iter(
            messages
                .into_iter()
                .map(|it| self.render(queue, request, &it)),
        );
        Ok(Reply {
            memory,
            ..reply_with::<Vec<_>>("Messages", received)?
        })
    }

    async fn revoked(&self) -> AuthError {
        let Some(user) = self.user else {
            return std::future::pending().await;
        };
        loop {
            sleep(RECHECK_INTERVAL).await;
            if let Err(error) = user.recheck() {
                return error;
            }
        }
    }

    fn render(&self, queue: &Queue, request: &Receive, message: &Message) -> Received {
        let origin = Origin::of(message);
        let first = self.first_receive(queue, message, &origin);
        request.render(
            queue,
            self.endpoint,
            message,
            &origin,
            first.unwrap_or(origin.sent),
        )
    }

    /// When the message was first received, which may be now. None if this node does not know.
    fn first_receive(
        &self,
        queue: &Queue,
        message: &Message,
        origin: &Origin,
    ) -> Option<Timestamp> {
        let (name, place) = (queue.name.queue.as_str(), message.token.into());
        let (store, id) = (self.features.topics.sqs(), origin.id.as_u64_pair().0);
        let mut times = self.sqs.recent.first();
        if let Some(at) = times.get(name, place, id) {
            return Some(at);
        }
        let at = (origin.source_queue.as_deref())
            .and_then(|source| times.take(source, (origin.partition, origin.offset), id))
            .or_else(|| (origin.receives == 1).then(|| store.now()))?;
        let user = self.user.map_or("", |it| it.name());
        times.insert((user, name), place, FirstReceive { id, at });
        times.bound(|queue| queue.parse().is_ok_and(|it| store.topic(&it).is_some()));
        Some(at)
    }

    /// Retention deletes whole segments, so this finishes the expired messages that are still in the log.
    async fn acquire(&self, queue: &Queue, mut acquire: Acquire) -> Result<(Vec<Message>, Share)> {
        let (deliveries, began, wait) = (&self.features.deliveries, Instant::now(), acquire.wait);
        let queues = &self.features.queues;
        let receiver = match queue.profile.is_fifo {
            true => Receiver::FifoConsumer,
            false => Receiver::Consumer,
        };
        loop {
            let (mut messages, memory) = deliveries
                .acquire_with(&queue.name.queue, &acquire, receiver, &self.sqs.stop)
                .await?;
            // The retention may have changed during a long poll.
            let expired = queues
                .expired_among(&queue.name.queue, queue.topic_id, &messages)
                .await;
            messages.retain(|it| !expired.contains(&it.token));
            if expired.is_empty() {
                return Ok((messages, memory));
            }
            deliveries.expire(&queue.name.queue, expired).await?;
            if !messages.is_empty() || wait.max(SKIP_TIMEOUT) <= began.elapsed() {
                return Ok((messages, memory));
            }
            acquire.wait = wait.saturating_sub(began.elapsed());
        }
    }

    /// A retry under the same id gets the same deliveries.
    async fn acquire_once(
        &self,
        queue: &Queue,
        acquire: Acquire,
        id: &str,
    ) -> Result<(Vec<Message>, Share)> {
        let key = hash_key(
            format!(
                "{} {id} {}",
                queue.topic_id,
                self.user.map_or("", |it| it.name())
            )
            .as_bytes(),
        );
        let (recent, topic) = (&self.sqs.recent, &queue.name.topic);
        let earlier = recent.attempts().get(topic, key, Instant::now());
        if let Some(attempt) = earlier {
            let mut memory = self.features.budgets.reads.reserve(attempt.bytes).await;
            let repeating = self.repeat(queue, attempt, acquire.lock);
            let messages = memory.run(repeating).await?;
            if !messages.is_empty() {
                return Ok((messages, memory.read));
            }
        }
        let (messages, memory) = self.acquire(queue, acquire).await?;
        if !messages.is_empty() {
            let deliveries = messages
                .iter()
                .map(|it| (it.topic.clone(), it.partition, it.token))
                .collect();
            let bytes = messages.iter().map(|it| it.record.record.size()).sum();
            recent.attempts().insert(
                topic,
                Attempt {
                    key,
                    at: Instant::now(),
                    bytes,
                    deliveries,
                },
            );
        }
        Ok((messages, memory))
    }

    /// The deliveries that are still current, with renewed locks. A group ends at a message that is no longer this
    /// receive's, because the later ones wait for its new consumer. So the locks are renewed one by one.
    async fn repeat(
        &self,
        queue: &Queue,
        attempt: Attempt,
        lock: Option<Duration>,
    ) -> Result<Vec<Message>> {
        let (deliveries, name) = (&self.features.deliveries, &queue.name.queue);
        let lock = match lock {
            Some(lock) => lock,
            None => Duration::from_millis(
                self.features
                    .queues
                    .queue_settings(name)
                    .await?
                    .lock_ms
                    .into(),
            ),
        };
        let renew = Action::Renew {
            lock_ms: lock.as_millis() as u32,
        };
        let (mut messages, mut lost_groups) = (Vec::new(), Vec::new());
        for (topic, partition, token) in attempt.deliveries {
            let record = deliveries
                .record_at(&topic, partition, token.offset())
                .await?;
            let Some(record) = record.filter(|it| !lost_groups.contains(&it.record.key)) else {
                continue;
            };
            let renewed = deliveries
                .acknowledge(name, vec![(token, renew.clone())])
                .await?;
            if renewed == [Ok(())] {
                messages.push(Message {
                    topic,
                    partition,
                    record,
                    token,
                    attempt: token.attempt(),
                    lock,
                });
            } else if !deliveries.was_accepted(name, token).await {
                lost_groups.push(record.record.key);
            }
        }
        Ok(messages)
    }
}
