//! A coordinator without a task, for simulations. Its state, its pipeline and its replay are the real ones. Its log is
//! in memory, and the test decides when an append begins, when it is committed, and when the leader is replaced.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::future::pending;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::classic::Waiters;
use super::pipeline::Pipeline;
use super::state::State;
use super::wakeups::Visits;
use super::{AnnouncementLog, Context, Lost, TOPIC};
use crate::partition::Appended;
use pilgrimage_core::record::{Assignment, assign};
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, Timestamp, TopicId};

/// The leader of a coordinator's partition, and a follower that replays what is committed.
pub struct Simulated {
    /// The monotonic clock, in milliseconds.
    pub now: u64,
    /// The wall clock.
    pub wall: Timestamp,
    /// What the present leader has announced.
    pub announcements: AnnouncementLog,
    /// Set by a request that hastens the copy of results.
    pub hastens_copies: bool,
    state: State,
    state_id: u64,
    waiters: Waiters,
    pipeline: Pipeline,
    follower: State,
    inflight: Vec<BytesMut>,
    /// The committed batches, of which the records below `start` are trimmed.
    log: Vec<Bytes>,
    start: Offset,
    end: Offset,
}

impl Simulated {
    /// One with an empty log.
    pub fn new(wall: Timestamp) -> Self {
        Self {
            now: 0,
            wall,
            announcements: AnnouncementLog::new(),
            hastens_copies: false,
            state: State::default(),
            state_id: 0,
            waiters: Waiters::default(),
            pipeline: Pipeline::new(TOPIC.into(), Offset::ZERO),
            follower: State::default(),
            inflight: Vec::new(),
            log: Vec::new(),
            start: Offset::ZERO,
            end: Offset::ZERO,
        }
    }

    /// Applies a request. Its response counts once the receiver has a success.
    pub fn ask<T>(
        &mut self,
        work: impl FnOnce(&mut Context<'_>) -> T,
    ) -> (T, oneshot::Receiver<Result<(), Lost>>) {
        let mut context = context(&mut self.state, &mut self.waiters, self.now, self.wall);
        context.state_id = self.state_id;
        let (response, (release, outcome)) = (work(&mut context), oneshot::channel());
        self.hastens_copies |= context.hastens_copies;
        let respond = move |outcome: Result<(), Lost>| drop(release.send(outcome));
        self.pipeline.on_request(context, Some(Box::new(respond)));
        (response, outcome)
    }

    /// Reads the state that is committed.
    pub fn read_committed<T>(&mut self, read: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let waiters = &mut Waiters::default();
        read(&mut context(
            &mut self.follower,
            waiters,
            self.now,
            self.wall,
        ))
    }

    /// Applies the timers that are due.
    pub fn tick(&mut self) {
        let entries = (self.state).tick(self.now, self.wall, Some(self.wall), |_| None);
        self.pipeline.propose_each(entries);
    }

    /// Trims the log, and snapshots up to so many subjects. It does nothing while an append is in flight.
    pub fn compact(&mut self, subjects: usize) {
        if !self.pipeline.has_inflight() {
            self.start = self.state.oldest_snapshot().unwrap_or(self.end);
            let snapshots = self.state.snapshot_older(self.end, subjects);
            self.pipeline.propose_each(snapshots);
        }
    }

    /// Begins an append, unless one is in flight or nothing is proposed.
    pub fn begin_append(&mut self) {
        if self.pipeline.has_inflight() || self.pipeline.is_empty() {
            return;
        }
        let begun = (self.pipeline).append(&mut self.state, self.wall, |request| {
            assert_eq!(request.expected, Some(self.end));
            self.inflight = request.batches;
            pending().boxed()
        });
        assert!(begun.is_ok(), "the entries cannot be encoded");
    }

    /// Commits the append in flight and releases its responses. Returns whether there was one.
    pub fn commit(&mut self) -> bool {
        if !self.pipeline.has_inflight() {
            return false;
        }
        let appended = self.store_inflight();
        let Ok(mut effects) = self.pipeline.commit(Ok(appended), &mut self.state) else {
            panic!("the pipeline has refused a commit");
        };
        for announcement in effects.announcements.drain(..) {
            self.announcements.push(announcement);
        }
        effects.respond(&Ok(()));
        true
    }

    /// Replaces the leader with one that replays the log. No waiting request gets a response, although the append in
    /// flight may be kept. Returns whether there was one.
    pub fn fail_over(&mut self, keeps_inflight: bool) -> bool {
        if keeps_inflight {
            self.store_inflight();
        }
        self.inflight.clear();
        let had_inflight = self.pipeline.has_inflight();
        (self.state, self.follower) = (self.replay(), self.replay());
        self.state.resume(self.now, self.wall);
        self.state_id += 1;
        self.waiters = Waiters::new(&self.state);
        self.pipeline = Pipeline::new(TOPIC.into(), self.end);
        self.announcements = AnnouncementLog::new();
        had_inflight
    }

    fn replay(&self) -> State {
        let mut state = State::default();
        for batch in &self.log {
            state.replay(batch.clone(), self.start, self.now).unwrap();
        }
        state
    }

    fn store_inflight(&mut self) -> Vec<Appended> {
        let mut appended = Vec::new();
        for mut batch in std::mem::take(&mut self.inflight) {
            let to = Assignment {
                topic_id: TopicId(uuid::Uuid::max()),
                partition: Partition(0),
                leader_epoch: LeaderEpoch(1),
                base_offset: self.end,
                durable_at_append: self.end,
                append_time: self.wall,
                use_append_time: false,
                prev_crc: 0,
            };
            appended.push(Appended::from(&assign(&mut batch, &to).unwrap()));
            let batch = batch.freeze();
            self.end = (self.follower.replay(batch.clone(), self.end, self.now)).unwrap();
            self.log.push(batch);
        }
        appended
    }
}

fn context<'a>(
    state: &'a mut State,
    waiters: &'a mut Waiters,
    now: u64,
    wall: Timestamp,
) -> Context<'a> {
    Context {
        state,
        waiters,
        entries: Vec::new(),
        notifies: false,
        defers: false,
        announcements: Vec::new(),
        hastens_copies: false,
        visits: Visits::default(),
        unclean_epoch: None,
        view: Arc::default(),
        topics: Arc::default(),
        now,
        wall,
        restored_at: 0,
        level: pilgrimage_metadata::level::Levels::OWN.max,
        parking: None,
        state_id: 0,
    }
}
