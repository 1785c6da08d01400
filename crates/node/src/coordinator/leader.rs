//! The loop of a coordinator that leads its partition: it applies requests, proposes their entries, commits and responds.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Subject;
use super::alarm::Alarm;
use super::audit::Audit;
use super::classic::Waiters;
use super::context::Context;
use super::handle::Work;
use super::logged::Logged;
use super::pipeline::{Failed, Outcome, Pipeline};
use super::state::{Entry, State};
use super::task::Replica;
use super::wakeups::Visits;
use crate::partition::Role;
use pilgrimage_core::types::{Acks, LeaderEpoch, Offset, Shape};
use pilgrimage_metadata::TopicEntry;

/// Why a leader has stopped.
#[derive(PartialEq)]
pub(super) enum Stop {
    /// The leadership has ended, or the state may differ from the log. The next leader loads it again.
    SteppedDown,
    /// The node or the partition is closing.
    Closed,
}

impl From<Failed> for Stop {
    fn from(_: Failed) -> Self {
        Self::SteppedDown
    }
}

/// A coordinator from loading its state until it drops that.
pub(super) struct Leader<'a> {
    replica: &'a mut Replica,
    epoch: LeaderEpoch,
    state: State,
    /// See [`Context::state_id`].
    state_id: u64,
    pipeline: Pipeline,
    waiters: Waiters,
    alarm: Alarm,
    audit: Audit,
    is_compaction_due: bool,
}

impl<'a> Leader<'a> {
    /// `state` is that of the log up to `end`.
    pub(super) fn new(
        replica: &'a mut Replica,
        epoch: LeaderEpoch,
        state: State,
        end: Offset,
    ) -> Self {
        Self {
            epoch,
            state_id: rand::random(),
            pipeline: Pipeline::new(replica.log.name().to_string(), end),
            waiters: Waiters::new(&state),
            alarm: Alarm::new(),
            audit: Audit::new(&state),
            is_compaction_due: false,
            replica,
            state,
        }
    }

    pub(super) async fn run(mut self, roles: &mut watch::Receiver<Role>) -> Stop {
        self.pipeline.propose_each(self.state.renew_stale());
        // The view is read after the election, because a topic that an older one lacks would count as deleted.
        let entries = self.follow_topics(true);
        self.pipeline.propose_each(entries);
        // Those who wait were refused, or wait for a notification from the former leader.
        self.replica.notify();
        loop {
            if let Err(stop) = self.step(roles).await {
                return stop;
            }
        }
    }

    async fn step(&mut self, roles: &mut watch::Receiver<Role>) -> Result<(), Stop> {
        self.maintain().await?;
        if self.pipeline.is_ready() {
            self.append()?;
        }
        if self.pipeline.take_notification() {
            self.replica.notify();
        }
        let takes_requests =
            !self.pipeline.is_full() && !self.replica.checkpoints.are_late(&self.state);
        tokio::select! {
            biased;
            outcome = self.pipeline.outcome() => {
                if let Some(outcome) = outcome {
                    self.commit(outcome)?;
                }
            }
            changed = roles.changed() => {
                let role = *roles.borrow_and_update();
                if changed.is_err() || !role.leads || role.epoch != self.epoch {
                    self.pipeline.abandon().await;
                    return Err(changed.map_or(Stop::Closed, |()| Stop::SteppedDown));
                }
            }
            changed = self.replica.views.changed() => {
                changed.map_err(|_| Stop::Closed)?;
                let entries = self.follow_topics(false);
                self.propose_own(entries);
            }
            // Timers go first, because there may always be another request.
            () = self.alarm.rings() => {
                self.tick();
                return Ok(());
            }
            work = self.replica.requests.recv(), if takes_requests => self.apply(work.ok_or(Stop::Closed)?),
            () = self.audit.replay(&self.replica.log) => {}
        }
        self.alarm.hasten();
        Ok(())
    }

    /// Applies a request to the state, and proposes its entries.
    fn apply(&mut self, work: Work) {
        let (replica, pipeline) = (&mut *self.replica, &mut self.pipeline);
        let mut context = context(replica, &mut self.state, &mut self.waiters, self.state_id);
        let response = work(Some(&mut context));
        if context.state.subjects.ended.has_failed() {
            // The next step refuses it.
            return pipeline.next_effects().responses.extend(response);
        }
        replica.wakeups.on_request(&mut context);
        if context.hastens_copies {
            replica.hasten_copies.send_replace(());
        }
        pipeline.on_request(context, response);
    }

    /// Proposes changes that no request has made.
    fn propose_own(&mut self, entries: Vec<(Subject, impl Into<Logged>)>) {
        let replica = &mut *self.replica;
        let (now, wall) = (replica.now(), replica.clock.now());
        (replica.wakeups).on_changes(&mut self.state, &entries, now, wall);
        self.pipeline.next_effects().notifies |= !entries.is_empty();
        self.pipeline.propose_each(entries);
    }

    fn append(&mut self) -> Result<(), Failed> {
        self.replica.stopwatch.append_begins(Instant::now());
        let (log, wall) = (self.replica.log.clone(), self.replica.clock.now());
        self.pipeline.append(&mut self.state, wall, |request| {
            async move { log.append(request, Acks::All).await }.boxed()
        })
    }

    fn commit(&mut self, outcome: Outcome) -> Result<(), Failed> {
        self.replica.stopwatch.append_ends(Instant::now());
        let mut effects = self.pipeline.commit(outcome, &mut self.state)?;
        for announcement in effects.announcements.drain(..) {
            (self.replica.announcements).send_modify(|log| log.push(announcement));
        }
        let notifies = effects.notifies;
        effects.respond(&Ok(()));
        if notifies {
            self.replica.notify();
        }
        Ok(())
    }

    /// Applies the timers that are due.
    fn tick(&mut self) {
        let replica = &*self.replica;
        let kept_ms = |id| match replica.seen.topic_by_id(id) {
            Some(topic) => topic.settings.kept_ms(),
            None => Some(0),
        };
        let deletes_by = (replica.deletes_by)();
        let entries = (self.state).tick(replica.now(), replica.clock.now(), deletes_by, kept_ms);
        self.propose_own(entries);

        let replica = &*self.replica;
        let mut context = context(replica, &mut self.state, &mut self.waiters, self.state_id);
        context.tick_classic();
        context.tick_transactions(deletes_by);
        self.pipeline.propose_each(context.entries);
        self.pipeline.hold(self.waiters.take_replies());

        self.is_compaction_due = true;
        let chores = self.state.has_chores();
        (replica.has_chores).send_if_modified(|had| std::mem::replace(had, chores) != chores);
        let has_log = self.pipeline.committed() != Offset::ZERO;
        let checkpoint = replica.checkpoints.due_in(&self.state).filter(|_| has_log);
        let timers = self.state.due_in(replica.now());
        self.alarm.set([timers, self.waiters.due_in(), checkpoint]);
    }

    /// Compacts, audits and checkpoints, each when it is due and the pipeline allows it.
    async fn maintain(&mut self) -> Result<(), Stop> {
        let (replica, state, end) = (
            &mut *self.replica,
            &mut self.state,
            self.pipeline.committed(),
        );
        if state.subjects.ended.has_failed() {
            tracing::error!(partition = %replica.log.name(), "cannot read the keys of transactions; loading them again");
            self.pipeline.abandon().await;
            return Err(Stop::SteppedDown);
        }
        if !self.pipeline.has_inflight() && std::mem::take(&mut self.is_compaction_due) {
            let deletes_by = (replica.deletes_by)();
            let passing = self.pipeline.take_transaction_bytes();
            let snapshots = replica
                .compactor
                .step(&replica.log, state, passing, deletes_by)
                .await;
            self.pipeline.propose_each(snapshots);
        }
        if !self.pipeline.is_empty() {
            return Ok(());
        }
        if let Some(replayed) = self.audit.take_replayed() {
            let clocks = (replica.now(), replica.clock.now());
            if replayed.differs(state, &replica.log, end, clocks).await {
                replica.checkpoints.invalidate();
                return Err(Stop::SteppedDown);
            }
        }
        if replica.checkpoints.are_due(state) {
            let (log, topics) = (&replica.log, &replica.topics);
            replica.checkpoints.write(state, log, end, topics).await;
        }
        Ok(())
    }

    /// Tells the groups and queues which topics there are, if that has changed or `is_first`.
    fn follow_topics(&mut self, is_first: bool) -> Vec<(Subject, Entry)> {
        let replica = &mut *self.replica;
        let view = replica.views.borrow_and_update().clone();
        let record = view.partition(
            replica.log.reader().topic_id(),
            replica.log.name().partition,
        );
        replica.unclean_epoch = record.and_then(|it| it.unclean_epochs.last().copied());
        if !is_first && view.same_topics(&replica.seen) {
            return Vec::new();
        }
        let shape = |entry: &Arc<TopicEntry>| Shape {
            id: entry.id,
            partitions: entry.settings.partitions,
        };
        let topics = view.topics().map(|it| (it.name.clone(), shape(it)));
        replica.topics = Arc::new(topics.collect());
        self.state.set_priority_topics(&view);
        replica.seen = view;
        self.state.topics_changed(&replica.topics, replica.now())
    }
}

fn context<'a>(
    replica: &Replica,
    state: &'a mut State,
    waiters: &'a mut Waiters,
    state_id: u64,
) -> Context<'a> {
    let view = replica.views.borrow().clone();
    Context {
        state,
        waiters,
        entries: Vec::new(),
        notifies: false,
        defers: false,
        announcements: Vec::new(),
        hastens_copies: false,
        visits: Visits::default(),
        state_id,
        topics: replica.topics.clone(),
        now: replica.now(),
        wall: replica.clock.now(),
        restored_at: replica.restored_at,
        level: view.catalog.level(),
        parking: None,
        unclean_epoch: replica.unclean_epoch,
        view,
    }
}
