//! Serves the small acquires that arrive together with one reservation, one read and one record of locks (PROTOCOL Q30).
//!
//! A *round* is one try to reserve and take messages. Acquires that arrive during a round would wait for its flush anyway,
//! so they share the next one. An acquire that gets nothing from it continues alone.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

use super::exchange::Acknowledgements;
use super::log_ends::LogEnds;
use super::message_reader::memory_of;
use super::waiters::Line;
use super::{Acquire, Deliveries, IfEmpty, Message, Reserve, Take};
use crate::budget::{Holder, READ_COPIES, Share};
use pilgrimage_core::types::GroupName;

/// A larger acquire gains little from sharing a round.
const SMALL_ACQUIRE: usize = 10;
const MAX_MEMBERS: usize = 64;
/// How long a round waits for the one before it, whose read may be slow.
const MAX_WAIT: Duration = Duration::from_millis(5);

type Acquired = (Vec<Message>, Share);

struct Member {
    max: usize,
    acknowledgements: usize,
    reply: oneshot::Sender<(Acknowledgements, Acquired)>,
}

/// The acquires of a round, which have the same user and lock duration.
struct Party {
    holder: Holder,
    lock: Option<Duration>,
    acks: Acknowledgements,
    members: Vec<Member>,
}

/// The rounds of one queue.
pub(super) struct Rounds {
    running: Semaphore,
    next: Mutex<Option<Party>>,
}

impl Rounds {
    pub(super) fn new() -> Self {
        Self {
            running: Semaphore::new(1),
            next: Mutex::default(),
        }
    }

    fn next(&self) -> MutexGuard<'_, Option<Party>> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How an acquire has begun.
pub(super) enum Start<'a> {
    /// It has messages, and its acknowledgements are committed.
    Served(Acquired),
    /// It continues alone. Others gather for as long as it holds the permit.
    Alone(Option<SemaphorePermit<'a>>),
}

impl Deliveries {
    /// Lets an acquire share its first round, if another one is running. Safe to cancel.
    pub(super) async fn start<'a>(
        &self,
        queue: &GroupName,
        line: &'a Arc<Line>,
        acquire: &Acquire,
        acks: &mut Acknowledgements,
    ) -> Start<'a> {
        if !(1..=SMALL_ACQUIRE).contains(&acquire.max)
            || SMALL_ACQUIRE < acks.len()
            || acks.may_kill()
            || acks.has_results()
        {
            return Start::Alone(None);
        }
        if let Ok(permit) = line.rounds.running.try_acquire() {
            return Start::Alone(Some(permit));
        }
        // The round trips to another node overlap better if each acquire makes its own.
        if self.coordinators.is_here(queue)
            && let Some(reply) = self.join(queue, line, acquire, acks)
            && let Ok((outcome, acquired)) = reply.await
        {
            acks.adopt(outcome);
            if !acquired.0.is_empty() {
                return Start::Served(acquired);
            }
        }
        Start::Alone(None)
    }

    fn join(
        &self,
        queue: &GroupName,
        line: &Arc<Line>,
        acquire: &Acquire,
        acks: &Acknowledgements,
    ) -> Option<oneshot::Receiver<(Acknowledgements, Acquired)>> {
        let (this, holder, mut next) =
            (self.this.upgrade()?, Holder::current(), line.rounds.next());
        let party = next.get_or_insert_with(|| {
            // In a task of its own, no member's disconnect can lose the messages of the others.
            let round = holder
                .clone()
                .scope(this.serve_next(queue.clone(), line.clone()));
            self.node.tasks().spawn_for_request("queue-round", round);
            Party {
                holder: holder.clone(),
                lock: acquire.lock,
                acks: Acknowledgements::new(Vec::new()),
                members: Vec::new(),
            }
        });
        if party.holder != holder
            || party.lock != acquire.lock
            || MAX_MEMBERS <= party.members.len()
        {
            return None;
        }
        let (reply, receiver) = oneshot::channel();
        party.acks.include(acks);
        party.members.push(Member {
            max: acquire.max,
            acknowledgements: acks.len(),
            reply,
        });
        Some(receiver)
    }

    async fn serve_next(self: Arc<Self>, queue: GroupName, line: Arc<Line>) {
        let permit = timeout(MAX_WAIT, line.rounds.running.acquire()).await;
        let Some(mut party) = line.rounds.next().take() else {
            return;
        };
        let stop = self.node.tasks().stopping();
        let acquired = stop
            .run_until_cancelled(self.run_round(&queue, &line, &mut party))
            .await;
        drop(permit);
        let (messages, mut share) = acquired.flatten().unwrap_or_default();
        let (mut messages, mut first) = (messages.into_iter(), 0);
        for member in party.members {
            let outcome = party.acks.outcome_of(first, member.acknowledgements);
            first += member.acknowledgements;
            if member.reply.is_closed() {
                continue;
            }
            let own = Vec::from_iter(messages.by_ref().take(member.max));
            let bytes: usize = own.iter().map(|it| memory_of(&it.record)).sum();
            // If its consumer has just left, the locks expire, as they do after a lost response.
            let _ = member
                .reply
                .send((outcome, (own, share.split(READ_COPIES * bytes))));
        }
    }

    /// None after an error too, which each member then meets and reports by itself.
    async fn run_round(
        &self,
        queue: &GroupName,
        line: &Line,
        party: &mut Party,
    ) -> Option<Acquired> {
        let reader = &self.queues.message_reader;
        let mut ends = line.ends.load_full().filter(|it| it.is_current());
        let (reservation, give_back) = loop {
            let reserve = Reserve {
                queue: queue.clone(),
                max: party.members.iter().map(|it| it.max).sum(),
                ends: ends.as_ref().map_or_else(Vec::new, |it| it.offsets.clone()),
                runs: false,
                idle: Some(self.idle_workers(line)),
                uncounted: false,
                if_empty: Some(IfEmpty::Retries),
            };
            let reserving = self
                .reserve_after(queue, reserve, &mut party.acks)
                .await
                .ok()?;
            match reserving.response {
                Ok(reservation) => break (reservation, reserving.give_back),
                Err(_) if ends.is_some() => return None,
                Err(nothing) => {
                    ends = Some(Arc::new(LogEnds::read(reader, nothing.followed).await))
                }
            }
            line.ends.store(ends.clone());
        };
        let mut take = Take::new(queue, reservation);
        take.lock_ms = party.lock.map(|lock| lock.as_millis() as u32);
        take.state_id = party.acks.applied_in();
        let one_has_left = poll_fn(|cx| {
            match party
                .members
                .iter_mut()
                .any(|it| it.reply.poll_closed(cx).is_ready())
            {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        // A message that is locked for nobody would lose a delivery.
        let found = tokio::select! {
            biased;
            () = one_has_left => return None,
            found = reader.read(&mut take, None) => found,
        };
        let acquired = reader.lock(take, found, false, None).await.ok()?;
        give_back.dismiss();
        if !acquired.0.is_empty() {
            party.acks.on_commit();
        }
        Some(acquired)
    }
}
