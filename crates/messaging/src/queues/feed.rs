//! The only consumer of a queue. Since nobody else releases messages, it sleeps until a topic grows or a timer of the
//! queue is due.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod reread;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use super::routing::Route;
use super::{Configure, Message, QueueConfig, Queues, Reserve, Take};
use crate::budget::Share;
use crate::read::any_changed;
use crate::{From, GroupError, TopicError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId};
use pilgrimage_engine::queue::Position;

/// The longest sleep. A queue that is never asked stops holding back retention.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The poll interval while a topic is missing or a partition has no leader.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same while another request scans the queue, which may find messages.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// The shortest sleep for a timer.
const TIMER_MIN: Duration = Duration::from_millis(2);

pub struct Feed {
    queues: Arc<Queues>,
    queue: GroupName,
    topics: usize,
    /// Whether messages are returned before their locks are committed. After a crash they are delivered again
    /// either way, but one could then follow a later message of its key, or exceed `key_concurrency`.
    is_early: bool,
    progress: Vec<watch::Receiver<u64>>,
    /// Word from the coordinator, while a message that waits for a timer may hold back others of its key.
    notifications: Option<watch::Receiver<u64>>,
    /// Whether the queue may not know the ends of its partitions.
    is_stale: bool,
    /// Whether the ends of some partitions could not be learned.
    is_incomplete: bool,
    due: Instant,
    /// Filters the records before they are acquired.
    route: Option<Box<Route>>,
}

impl Feed {
    /// The consumer of a queue with this number of topics. The queue `limits_keys` if only so many messages of a key
    /// may be in flight.
    pub fn new(queues: Arc<Queues>, queue: GroupName, topics: usize, limits_keys: bool) -> Self {
        Self {
            queues,
            queue,
            topics,
            is_early: !limits_keys,
            progress: Vec::new(),
            notifications: None,
            is_stale: true,
            is_incomplete: false,
            due: Instant::now(),
            route: None,
        }
    }

    /// Acquires few records besides the matches of this route. The consumer must still apply its filter.
    pub fn with_route(mut self, route: Option<Route>) -> Self {
        self.route = route.map(Box::new);
        self
    }

    /// Stores what the route has excluded so far.
    pub async fn flush(&mut self) -> Result<(), GroupError> {
        match &mut self.route {
            Some(route) => route.flush(&self.queues).await,
            None => Ok(()),
        }
    }

    /// Up to `max` messages with their share of the read budget, without waiting for any. Cancelling it blocks some
    /// for 15 seconds.
    pub async fn acquire(&mut self, max: usize) -> Result<(Vec<Message>, Share), GroupError> {
        let (mut ends, mut is_refreshed) = (Vec::new(), false);
        loop {
            let notifications =
                (!self.is_early).then(|| self.queues.coordinators.notifications(&self.queue));
            let notifications = notifications.flatten();
            let reserve = Reserve {
                queue: self.queue.clone(),
                max,
                ends: std::mem::take(&mut ends),
                runs: false,
                idle: None,
                uncounted: false,
                if_empty: None,
            };
            let mut turn = None;
            // A reservation is not stored, so there is no commit to wait for.
            let reserved = match &mut self.route {
                Some(route) => {
                    turn = route.turn().await;
                    let reserved = route.reserve(&self.queues, self.topics, &reserve).await;
                    self.progress = vec![route.progress()];
                    (self.is_incomplete, is_refreshed) = (route.must_poll(self.topics), true);
                    reserved?
                }
                None => {
                    let coordinators = &self.queues.coordinators;
                    coordinators
                        .request_early(&self.queue, reserve, true)
                        .await?
                        .0
                }
            };
            match reserved {
                Ok(reservation) => {
                    let take = Take::new(&self.queue, reservation);
                    let taken = self.queues.message_reader.take(take, self.is_early, turn);
                    let (messages, share) = taken.await?;
                    if !messages.is_empty() {
                        return Ok((messages, share));
                    }
                }
                Err(nothing) if !is_refreshed && self.may_have_grown() => {
                    ends = self.refresh(&nothing.followed).await;
                    is_refreshed = true;
                }
                Err(nothing) => {
                    self.queues.full.note(&self.queue, &nothing);
                    let longest = match self.is_incomplete {
                        _ if nothing.is_looked_at => SCAN_INTERVAL,
                        true => POLL_INTERVAL,
                        false => IDLE_INTERVAL,
                    };
                    // That message may be cancelled.
                    self.notifications = notifications.filter(|_| nothing.due_in_ms.is_some());
                    let timer = nothing.due_in_ms.map_or(longest, Duration::from_millis);
                    self.due = Instant::now() + timer.clamp(TIMER_MIN, longest);
                    return Ok(Default::default());
                }
            }
        }
    }

    fn may_have_grown(&self) -> bool {
        let has_changed = |topic: &watch::Receiver<u64>| topic.has_changed().unwrap_or(true);
        self.is_stale || self.progress.iter().any(has_changed)
    }

    async fn refresh(&mut self, followed: &[(TopicId, u32)]) -> Vec<(TopicId, Partition, Offset)> {
        let (queues, node) = (&self.queues, &self.queues.node);
        let names = node.names(followed.iter().map(|(topic, _)| *topic));
        // Subscribed before the ends are read, so that no record in between is missed.
        self.progress.clear();
        for name in names.values() {
            if let Some(topic) = node.find_topic(name) {
                self.progress.push(queues.reader.progress_of(&topic));
            }
        }
        let ends = queues.message_reader.ends(followed, &names).await;
        let topics = names.values().filter_map(|name| node.find_topic(name));
        let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
        self.is_incomplete = self.progress.len() < self.topics || ends.len() < partitions;
        self.is_stale = false;
        ends
    }

    /// After an empty [`acquire`](Self::acquire), returns when there may be messages. Safe to cancel.
    pub async fn changed(&mut self) {
        let notifications =
            OptionFuture::from(self.notifications.as_mut().map(watch::Receiver::changed));
        tokio::select! {
            _ = tokio::time::timeout_at(self.due, any_changed(&mut self.progress)) => {}
            Some(Ok(())) = notifications => {}
        }
        self.is_stale = true;
    }
}

impl Queues {
    /// As [`put_queue`](Self::put_queue), but creates no topic, and writes nothing if the queue has these settings.
    #[boxed]
    pub async fn ensure_queue(
        &self,
        queue: &GroupName,
        config: QueueConfig,
        start: From,
    ) -> Result<(), GroupError> {
        let known = match self.config_state(queue).await? {
            Some(current) if current.config == config => return Ok(()),
            Some(current) => current.config.settings.topics,
            None => BTreeSet::new(),
        };
        let mut starts = Vec::new();
        for name in &config.settings.topics {
            if known.contains(name) {
                continue;
            }
            let topic = match self.node.existing_topic(name).await {
                Err(TopicError::NotFound(_)) => continue,
                topic => topic?,
            };
            for partition in (0..topic.partitions.len() as u32).map(Partition) {
                starts.push(Position {
                    topic: topic.entry.id,
                    partition,
                    offset: self.reader.resolve(name, partition, start).await?,
                });
            }
        }
        let configure = Configure {
            starts,
            ..Configure::new(queue, config.into())
        };
        self.apply_settings(configure).await.map(drop)
    }
}
