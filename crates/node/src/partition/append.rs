//! How an append enters a partition: it reserves room in the bounded queue, then goes into the mailbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::handle::{AppendRequest, Appended, Message, PartitionHandle, State};
use super::pause::POLL_INTERVAL;
use super::{AppendError, encrypt};
use pilgrimage_core::types::{Acks, TopicPartition, limits};

/// A request costs at least this much room, so that tiny ones are bounded in number too.
const REQUEST_ROOM: usize = 512;

/// Room for one append in a partition's queue. A planned handover waits for it.
#[derive(Debug)]
pub struct Reservation<'a> {
    partition: &'a PartitionHandle,
    room: OwnedSemaphorePermit,
    retries_in_order: bool,
    condition_key: Option<Box<[u8]>>,
}

/// An append in a partition's mailbox. Dropping this does not withdraw it.
#[derive(Debug)]
pub struct Enqueued {
    answer: oneshot::Receiver<Result<Vec<Appended>, AppendError>>,
    deadline: Instant,
    is_abandoned: Arc<AtomicBool>,
}

/// How often an append that waits checks whether the cluster has given up on this node's disk.
const ABANDON_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Enqueued {
    /// Waits for the acknowledgement. `name` names the partition in errors.
    pub async fn wait(mut self, name: &TopicPartition) -> Result<Vec<Appended>, AppendError> {
        let partition = || name.clone();
        loop {
            let until = self.deadline.min(Instant::now() + ABANDON_POLL_INTERVAL);
            return match tokio::time::timeout_at(until, &mut self.answer).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(AppendError::Closed {
                    partition: partition(),
                }),
                Err(_) if until == self.deadline => Err(AppendError::AckTimeout {
                    partition: partition(),
                }),
                Err(_) if self.is_abandoned.load(Ordering::Relaxed) => {
                    Err(AppendError::LeadershipLost {
                        partition: partition(),
                    })
                }
                Err(_) => continue,
            };
        }
    }
}

impl PartitionHandle {
    /// Appends and waits for the acknowledgement that `acks` and the topic's durability ask for.
    ///
    /// # Errors
    /// See [`AppendError`], whose `is_uncertain` tells whether the records may have been
    /// appended all the same.
    pub async fn append(
        &self,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Vec<Appended>, AppendError> {
        let mut roles = self.roles();
        roles.mark_unchanged();
        loop {
            if let Some(reservation) = self.reserve_unless_paused(&request)? {
                return reservation.append(request, acks).await;
            }
            if tokio::time::timeout(POLL_INTERVAL, roles.changed())
                .await
                .is_ok()
            {
                return Err(self.not_leader());
            }
        }
    }

    /// Reserves room for `request`. None if the leadership is elsewhere or is moving: the caller still has the
    /// request, and can send it to the next leader.
    pub fn reserve(&self, request: &AppendRequest) -> Result<Option<Reservation<'_>>, AppendError> {
        let reservation = self.reserve_unless_paused(request)?;
        Ok(reservation.filter(|_| self.role().leads))
    }

    /// As [`reserve`](Self::reserve), for the records of a mirror's origin.
    pub fn reserve_mirrored(
        &self,
        request: &AppendRequest,
    ) -> Result<Option<Reservation<'_>>, AppendError> {
        let reservation = self.reserve_as(true, request)?;
        Ok(reservation.filter(|_| self.role().leads))
    }

    /// Makes known whether its topic is a mirror.
    pub(crate) fn set_mirror(&self, is_mirror: bool) {
        self.shared.is_mirror.store(is_mirror, Ordering::Release);
    }

    fn reserve_unless_paused(
        &self,
        request: &AppendRequest,
    ) -> Result<Option<Reservation<'_>>, AppendError> {
        self.reserve_as(false, request)
    }

    fn reserve_as(
        &self,
        is_mirrored: bool,
        request: &AppendRequest,
    ) -> Result<Option<Reservation<'_>>, AppendError> {
        // The sender has checked this too, so one of the two nodes has not heard of the move yet, and a retry helps.
        if self.shared.is_mirror.load(Ordering::Acquire) != is_mirrored {
            let reason = match is_mirrored {
                true => "its topic is no longer a mirror",
                false => "its topic is still a mirror",
            };
            let (partition, reason) = (self.shared.name.clone(), reason.into());
            return Err(AppendError::Write { partition, reason });
        }
        if let State::Offline(reason) = &*self.shared.state.borrow() {
            return Err(AppendError::Offline {
                partition: self.shared.name.clone(),
                reason: reason.clone(),
            });
        }
        if self.shared.slow.is_abandoned.load(Ordering::Relaxed) {
            return Err(self.not_leader());
        }
        let bytes: usize = request.batches.iter().map(BytesMut::len).sum();
        // A request larger than the whole queue still gets in when the queue is empty.
        let bytes = bytes.clamp(REQUEST_ROOM, limits::PARTITION_QUEUE_BYTES) as u32;
        let Ok(room) = self.shared.room.clone().try_acquire_many_owned(bytes) else {
            return Err(AppendError::Overloaded {
                partition: self.shared.name.clone(),
                waiting: limits::PARTITION_QUEUE_BYTES,
            });
        };
        let partition = self;
        Ok((!self.is_paused()).then_some(Reservation {
            partition,
            room,
            retries_in_order: false,
            condition_key: None,
        }))
    }

    fn not_leader(&self) -> AppendError {
        let partition = self.shared.name.clone();
        AppendError::NotLeader { partition }
    }
}

#[allow(missing_docs, reason = "exported only to our other crates")]
impl Reservation<'_> {
    pub async fn append(
        self,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Vec<Appended>, AppendError> {
        let name = self.partition.name();
        self.enqueue(request, acks)?.wait(name).await
    }

    /// For a producer that always retries its oldest unacknowledged batch first, as Kafka's do (P5).
    pub fn retrying_in_order(mut self) -> Self {
        self.retries_in_order = true;
        self
    }

    /// Allows records after the request's expected offset, unless one has this key.
    pub fn conditional_on(mut self, key: &[u8]) -> Self {
        self.condition_key = Some(key.into());
        self
    }

    /// Puts the request into the mailbox, behind all that were enqueued before.
    pub fn enqueue(self, mut request: AppendRequest, acks: Acks) -> Result<Enqueued, AppendError> {
        let Self {
            partition,
            room,
            retries_in_order,
            condition_key,
        } = self;
        let (reply, answer) = oneshot::channel();
        let unmasked = encrypt::early(partition.reader(), &mut request, room.num_permits());
        let append = Message::Append {
            request,
            condition_key,
            unmasked,
            retries_in_order,
            acks,
            reply,
            room,
        };
        let sent = partition.mailbox.send(Box::new(append));
        sent.map_err(|_| AppendError::Offline {
            partition: partition.name().clone(),
            reason: "closing".into(),
        })?;
        let deadline = Instant::now() + limits::ACK_WAIT;
        Ok(Enqueued {
            answer,
            deadline,
            is_abandoned: partition.shared.slow.is_abandoned.clone(),
        })
    }
}
