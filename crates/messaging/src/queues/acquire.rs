//! Acquiring and acknowledging the messages of a queue.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::{Acknowledge, Nothing, Queues, Reserve, Take};
use crate::budget::{READ_COPIES, Share};
use crate::coordinators::error::Denial;
use crate::read::any_changed;
use crate::{From, GroupError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{Action, LockLost, Refusal, Reservation, Settings, Token};
use pilgrimage_node::coordinator::Lost;

/// What a consumer asks a queue for.
#[derive(Debug, Clone)]
pub struct Acquire {
    /// Most messages.
    pub max: usize,
    /// How long the consumer has for them; none = as the queue is set.
    pub lock: Option<Duration>,
    /// How long to wait for the first message.
    pub wait: Duration,
    /// Makes the queue if there is none.
    pub make: Option<(Settings, From)>,
}

/// A message that a consumer has for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The message, where it stands.
    pub record: StoredRecord,
    /// Shows that the consumer has it.
    pub token: Token,
    /// Which delivery of the message this is: 1, 2, ...
    pub attempt: u32,
    /// What is left of the lock.
    pub lock: Duration,
}

/// How often a consumer that waits asks a queue whose coordinator is on another node.
const AGAIN: Duration = Duration::from_millis(500);
/// How long it is waited for what others leave who are just taking messages, and how long until it is asked
/// again.
const OTHERS: Duration = Duration::from_millis(250);
const LEFT: Duration = Duration::from_millis(10);
/// How long it is looked for a message among what is none any more.
const SEARCH: Duration = Duration::from_secs(5);
/// Partitions that are read at once.
pub(super) const AT_ONCE: usize = 16;
/// Bytes of messages for one consumer at a time, about.
pub(super) const TAKE_BYTES: usize = 16 * 1024 * 1024;

impl Queues {
    /// Messages for one consumer, which has them to itself until their lock ends: it accepts, releases, rejects or
    /// renews each with [`acknowledge`](Self::acknowledge). They come with their share of the read budget.
    pub async fn acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        self.acquire_with(queue, acquire, false).await
    }

    /// As [`acquire`](Self::acquire). With `runs`, a message of a queue with `key_ordered` comes with the next ones of
    /// its key, as in SQS.
    pub async fn acquire_with(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
        runs: bool,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let until = Instant::now() + acquire.wait;
        let lock_ms = acquire.lock.map(|lock| lock.as_millis() as u32);
        let (mut ends, mut progress) = (Vec::new(), Vec::new());
        let (looking, mut turn) = (self.looking.of(queue), None);
        let (mut early, mut has_existed) = (true, false);
        loop {
            let reserve = Reserve {
                queue: queue.clone(),
                max: acquire.max,
                ends: std::mem::take(&mut ends),
                runs,
            };
            let stirred = self.coordinators.stirred(queue);
            // A reservation is not stored, so it need not wait for the flush of other requests' changes.
            // Taking its messages does wait, and so does an empty response.
            let reserved = self.coordinators.consult_ahead(queue, reserve, early).await;
            let (reserved, standing) = match (reserved, &acquire.make) {
                // The caller was authorised to use the queue, and not to create it again.
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some(_)) if has_existed => {
                    return Ok(Default::default());
                }
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some((settings, start))) => {
                    Box::pin(self.configure(queue, settings.clone(), *start, None, true)).await?;
                    continue;
                }
                (reserved, _) => reserved?,
            };
            has_existed = true;
            // Somebody who asks for what is there now gets it, also if others are just at it.
            let is_over = |patience| until + patience <= Instant::now();
            let is_closing = self.node.is_closing();
            let Nothing {
                followed,
                is_looked_at,
                due_in_ms,
                is_full,
            } = match reserved {
                Ok(reservation) => {
                    turn = None;
                    let (messages, share) = self
                        .take(queue, reservation, lock_ms, false, &mut |_| true)
                        .await?;
                    if !messages.is_empty() || is_closing || is_over(SEARCH) {
                        return Ok((messages, share));
                    }
                    continue;
                }
                Err(nothing) => nothing,
            };
            self.note_full(queue, is_full);
            let due = Instant::now()
                + due_in_ms
                    .map_or(AGAIN, Duration::from_millis)
                    .clamp(LEFT, AGAIN);
            if progress.is_empty() {
                // Subscribed before the look, so that what comes in between is not missed.
                let names = self.node.names(followed.iter().map(|(topic, _)| *topic));
                let topics = names.values().filter_map(|name| self.node.find_topic(name));
                progress.extend(topics.map(|topic| self.reader.progress_of(&topic)));
                ends = self.ends(&followed, &names).await;
                if !ends.is_empty() {
                    continue;
                }
            }
            let others = is_looked_at && !is_over(OTHERS);
            if is_closing || (is_over(Duration::ZERO) && !others) {
                match self.coordinators.stands(standing).await {
                    Ok(()) => return Ok(Default::default()),
                    Err(Lost::NotHere) => early = false,
                    Err(lost) => return Err(GroupError::Denied(lost.into())),
                }
                continue;
            }
            if turn.is_none() && !is_over(Duration::ZERO) {
                turn = looking.clone().try_acquire_owned().ok();
                if turn.is_none() {
                    let stop = self.node.tasks().stopping();
                    turn = tokio::select! {
                        permit = looking.clone().acquire_owned() => permit.ok(),
                        () = stop.cancelled() => None,
                        () = tokio::time::sleep_until(until) => None,
                    };
                    // What has come meanwhile is seen by a new look alone.
                    progress.clear();
                    continue;
                }
            }
            progress.extend(stirred);
            let again = match is_over(Duration::ZERO) {
                true => Instant::now() + LEFT,
                false => until.min(due),
            };
            let _ = tokio::time::timeout_at(again, any_changed(&mut progress)).await;
            progress.clear();
        }
    }

    /// Reads where the queue says, and takes what it hands out of that. With `early`, it does not wait until
    /// the locks are committed. There are no messages if the reservation has ended, so the caller reserves again.
    /// Nor are there any if `fits` refuses their size.
    pub(crate) async fn take(
        &self,
        queue: &GroupName,
        reservation: Reservation,
        lock_ms: Option<u32>,
        early: bool,
        fits: &mut (dyn FnMut(usize) -> bool + Send),
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let wanted = reservation
            .reads
            .iter()
            .map(|read| read.max_messages() as usize)
            .sum();
        let mut share = self.reader.budget.take(self.expected_bytes(wanted)).await;
        let (mut found, retained_from, key_tails, mut records) =
            self.look(queue, &reservation.reads).await;
        if !fits(records.values().map(|it| it.record.size()).sum()) {
            found.fill_with(|| None);
            records.clear();
        }
        share.shrink(READ_COPIES * records.values().map(memory_of).sum::<usize>());
        let take = Take {
            queue: queue.clone(),
            reservation,
            found,
            retained_from,
            key_tails,
            lock_ms,
        };
        let leases = match self.coordinators.consult_ahead(queue, take, early).await {
            // Reservations are not stored, so a new coordinator does not know this one.
            Err(GroupError::Denied(Denial::Queue(Refusal::ReservationOver))) => Vec::new(),
            taken => taken?.0,
        };
        let names = self.node.names(leases.iter().map(|lease| lease.topic));
        let messages = leases.into_iter().filter_map(|lease| {
            let place = (lease.topic, lease.partition, lease.offset);
            Some(Message {
                topic: names.get(&lease.topic)?.clone(),
                partition: lease.partition,
                record: records.remove(&place)?,
                token: lease.token,
                attempt: lease.attempt,
                lock: Duration::from_millis(lease.until),
            })
        });
        Ok((messages.collect(), share))
    }

    /// The most that so many messages are likely to take under a memory limit.
    fn expected_bytes(&self, messages: usize) -> usize {
        let budget = &self.reader.budget;
        let batch = budget.batch_bytes();
        (messages * batch).min(budget.bound(TAKE_BYTES)).max(batch)
    }

    /// Accepts, releases, rejects or renews messages; answers for each in turn.
    pub async fn acknowledge(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
    ) -> Result<Vec<Result<(), LockLost>>, GroupError> {
        let may_kill = actions
            .iter()
            .any(|(_, it)| matches!(it, Action::Release { .. } | Action::Reject { .. }));
        let acknowledge = Acknowledge {
            queue: queue.clone(),
            actions,
        };
        match may_kill {
            true => Box::pin(self.acknowledge_failures(acknowledge)).await,
            false => self.coordinators.consult(queue, acknowledge).await,
        }
    }

    /// Up to where these partitions can be read.
    pub(super) async fn ends(
        &self,
        followed: &[(TopicId, u32)],
        names: &BTreeMap<TopicId, TopicName>,
    ) -> Vec<(TopicId, Partition, Offset)> {
        let partitions = followed.iter().flat_map(|(topic, partitions)| {
            let name = names.get(topic);
            (0..*partitions)
                .filter_map(move |partition| Some((*topic, name?, Partition(partition))))
        });
        let ends = partitions.map(|(topic, name, partition)| async move {
            let bounds = self.reader.bounds(name, partition);
            let (_, end) = self.reader.while_led(name, partition, bounds).await.ok()?;
            Some((topic, partition, end))
        });
        let ends: Vec<_> = ends.collect();
        let ends: Vec<Option<_>> = stream::iter(ends).buffered(AT_ONCE).collect().await;
        ends.into_iter().flatten().collect()
    }
}

fn memory_of(stored: &StoredRecord) -> usize {
    size_of::<Message>() + stored.record.size()
}
