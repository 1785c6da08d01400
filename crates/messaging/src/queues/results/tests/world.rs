//! Runs the tasks of one seed in a random order, with faults between their steps.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{self, Poll, Waker};

use futures_util::future::LocalBoxFuture;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::ledger::{Job, Ledger, check_budget};
use super::topic::Log;
use super::{actors, copier};
use crate::coordinators::CoordinatorRequest;
use crate::queues::results::Destination;
use crate::queues::results::records::result_key;
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::testing::Rng;
use pilgrimage_core::types::{GroupName, Offset, Partition, Shape, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Position, Queue, Settings};
use pilgrimage_node::coordinator::testing::Simulated;
use pilgrimage_node::coordinator::{Context, Lost, Subject, SubjectState};

/// Steps with faults, and the most that may follow until everything has ended.
const STEPS: usize = 600;
const LAST_STEPS: usize = 20_000;
/// The replicas of the coordinator's partition, each of which has a copier.
const NODES: usize = 2;
pub(super) const LOCK_MS: u32 = 400;

/// How often each path was taken.
pub(super) type Seen = BTreeMap<&'static str, u64>;

/// A queue, which consumes one partition of the topic with its name.
#[derive(Clone)]
pub(super) struct Workload {
    pub(super) queue: GroupName,
    pub(super) topic: TopicId,
    pub(super) to: Destination,
    /// Those of its topic of results.
    partitions: u32,
}

/// What wakes the copier of a node.
#[derive(Clone, Copy, Default)]
pub(super) struct Signals {
    pub(super) stored: bool,
    pub(super) hastened: bool,
    /// A copier here polls only after a takeover, so that no poll hides a wake-up that it has lost.
    pub(super) took_over: bool,
}

struct Task {
    /// The node whose crash ends it.
    node: Option<usize>,
    future: LocalBoxFuture<'static, ()>,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) coordinator: Simulated,
    pub(super) leader: usize,
    /// The number of failovers.
    pub(super) epoch: u64,
    pub(super) signals: [Signals; NODES],
    pub(super) workloads: Vec<Workload>,
    pub(super) ledger: Ledger,
    /// Milliseconds that have passed for everybody.
    pub(super) time: u64,
    pub(super) copy_bytes: usize,
    /// Readers hasten copies, so some runs have none.
    pub(super) has_readers: bool,
    has_faults: bool,
    /// Where the announcements are read next.
    announced: u64,
    spawned: Vec<Task>,
    seen: Seen,
}

/// A task's handle of the world.
#[derive(Clone)]
pub(super) struct Sim(Rc<RefCell<World>>);

/// Lets other tasks and faults come in between.
pub(super) async fn pause() {
    let mut has_paused = false;
    poll_fn(|_| match std::mem::replace(&mut has_paused, true) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

impl Sim {
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut World) -> T) -> T {
        work(&mut self.0.borrow_mut())
    }

    pub(super) fn spawn(&self, node: Option<usize>, task: impl Future<Output = ()> + 'static) {
        let future = Box::pin(task);
        self.with(|it| it.spawned.push(Task { node, future }));
    }

    pub(super) fn saw(&self, path: &'static str) {
        self.with(|it| it.saw(path));
    }

    pub(super) fn percent(&self, chance: u64) -> bool {
        self.with(|it| it.rng.percent(chance))
    }

    pub(super) fn fault(&self, chance: u64) -> bool {
        self.with(|it| it.fault(chance))
    }

    /// Waits for up to so many milliseconds of simulated time.
    pub(super) async fn let_pass(&self, most: usize) {
        let until = self.with(|it| it.time + it.rng.index(most) as u64);
        pause().await;
        while self.with(|it| it.time < until) {
            pause().await;
        }
    }

    /// Asks the coordinator on a node, or wherever it is. None if it does not lead, or is replaced before its response.
    pub(super) async fn ask<T>(
        &self,
        node: Option<usize>,
        work: impl FnOnce(&mut Context<'_>) -> T,
    ) -> Option<T> {
        pause().await;
        let (response, outcome) = self.with(|it| {
            let leads = node.is_none_or(|node| node == it.leader);
            leads.then(|| it.ask(work))
        })?;
        outcome.await.ok()?.ok()?;
        pause().await;
        Some(response)
    }

    /// Sends a request over a network that loses responses. None also if it is denied.
    pub(super) async fn request<Q: CoordinatorRequest>(&self, request: Q) -> Option<Q::Response> {
        let response = self.ask(None, |context| request.apply(context)).await?;
        response.ok().filter(|_| !self.fault(8))
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let coordinator = Simulated::new(Timestamp(1_700_000_000_000));
        let mut world = Self {
            copy_bytes: rng.pick(&[1, 2_000, 1 << 20]),
            has_readers: rng.percent(60),
            announced: 0,
            rng,
            coordinator,
            leader: 0,
            epoch: 0,
            signals: Default::default(),
            workloads: Vec::new(),
            ledger: Ledger::default(),
            time: 0,
            has_faults: true,
            spawned: Vec::new(),
            seen: Seen::new(),
        };
        let outbox_bytes = world.rng.pick(&[1, 3_000, 6_000, 1 << 20]);
        // Topics whose ids end alike share their lanes.
        let other = world.rng.pick(&[12, 13, 1 << 64 | 11]);
        world.add_queue("a", (1, 11), outbox_bytes);
        world.add_queue("b", (2, other), outbox_bytes);
        world.coordinator.begin_append();
        world.coordinator.commit();
        world.skip_announcements();
        world
    }

    fn add_queue(&mut self, name: &str, (jobs, results): (u128, u128), outbox_bytes: usize) {
        let workload = Workload {
            queue: name.parse().unwrap(),
            topic: TopicId(Uuid::from_u128(jobs)),
            partitions: 1 + self.rng.index(3) as u32,
            to: Destination {
                topic: TopicId(Uuid::from_u128(results)),
                compresses: self.rng.percent(20),
                fingerprint: [0; 16],
                coordinator: Partition(0),
                outbox_bytes,
            },
        };
        let settings = Settings {
            lock_ms: LOCK_MS,
            max_deliveries: 1_000,
            backoff_ms: 0,
            ..Settings::of(&workload.queue)
        };
        let (id, partitions) = (workload.topic, 1);
        let topics = [(name.parse().unwrap(), Shape { id, partitions })].into();
        let queue = Queue::new(1, settings, &topics, &[]).unwrap();
        let subject = Subject::Group(workload.queue.clone());
        drop(self.coordinator.ask(|context| {
            let queue = Box::new(queue.with_outcomes());
            context.put(subject, SubjectState::Queue(queue));
        }));
        let places = (0..workload.partitions).map(|it| (workload.to.topic, Partition(it)));
        self.ledger.logs.extend(places.map(|it| (it, Log::new())));
        self.workloads.push(workload);
    }

    pub(super) fn saw(&mut self, path: &'static str) {
        *self.seen.entry(path).or_default() += 1;
    }

    pub(super) fn fault(&mut self, chance: u64) -> bool {
        self.has_faults && self.rng.percent(chance)
    }

    fn ask<T>(
        &mut self,
        work: impl FnOnce(&mut Context<'_>) -> T,
    ) -> (T, oneshot::Receiver<Result<(), Lost>>) {
        let size = self.workloads[0].to.outbox_bytes;
        let asked = self.coordinator.ask(|context| {
            let response = work(context);
            check_budget(context, size);
            response
        });
        self.signals[self.leader].hastened |= std::mem::take(&mut self.coordinator.hastens_copies);
        asked
    }

    /// The number of a queue's jobs.
    pub(super) fn end_of(&self, queue: &GroupName) -> Offset {
        let jobs = self.ledger.jobs.values();
        Offset(jobs.filter(|it| it.queue == *queue).count() as u64)
    }

    pub(super) fn id_of(queue: &GroupName, offset: Offset) -> JobId {
        JobId::new(TopicName::try_from(queue.as_str()).unwrap(), 0, offset.0, 0)
    }

    fn submit(&mut self) {
        let workload = self.rng.pick(&self.workloads);
        for _ in 0..=self.rng.index(4) {
            let offset = self.end_of(&workload.queue);
            let id = Self::id_of(&workload.queue, offset);
            let partition = partition_for_key(&result_key(&id), workload.partitions);
            let job = Job {
                queue: workload.queue.clone(),
                id,
                at: Position {
                    topic: workload.topic,
                    partition: Partition(0),
                    offset,
                },
                place: (workload.to.topic, Partition(partition)),
                result: None,
                is_acknowledged: false,
                is_cancelled: false,
            };
            self.ledger.jobs.insert(result_key(&job.id), job);
        }
    }

    fn pass(&mut self, ms: usize) {
        self.time += ms as u64;
        self.coordinator.now += ms as u64;
        self.coordinator.wall.0 += ms as i64;
    }

    fn check_committed(&mut self) {
        (self.coordinator).read_committed(|context| self.ledger.on_commit(context));
    }

    /// A waiting caller hears only of the result that is committed.
    fn commit(&mut self) {
        if !self.coordinator.commit() {
            return;
        }
        self.check_committed();
        for Workload { queue, .. } in &self.workloads {
            let announced = (self.coordinator.announcements).since(Some(self.announced), queue);
            for it in announced.results.unwrap() {
                let job = self.ledger.job(&Self::id_of(queue, it.at.offset));
                let stored = job.result.as_ref().and_then(|it| it.value.as_deref());
                assert_eq!(it.value.as_deref().map(str::as_bytes), stored);
                self.signals[self.leader].stored = true;
            }
        }
        self.skip_announcements();
    }

    fn skip_announcements(&mut self) {
        let queue = &self.workloads[0].queue;
        self.announced = self.coordinator.announcements.since(None, queue).end;
    }

    /// The next leader may be the same node, and has other clocks.
    fn fail_over(&mut self) {
        let Ledger { outbox, logs, .. } = &self.ledger;
        let path = match outbox.iter().any(|(id, place)| logs[place].has(*id)) {
            true => Some("failed over during a copy"),
            false if !outbox.is_empty() => Some("failed over before a copy"),
            false => (logs.values().any(|it| !it.records.is_empty()))
                .then_some("failed over after a copy"),
        };
        path.into_iter().for_each(|it| self.saw(it));
        self.coordinator.now = self.rng.index(1_000_000) as u64;
        self.coordinator.wall.0 += self.rng.index(2_000) as i64 - 1_000;
        let keeps_inflight = self.rng.percent(50);
        match self.coordinator.fail_over(keeps_inflight) {
            true if keeps_inflight => self.saw("kept without a response"),
            true => self.saw("lost with the coordinator"),
            false => {}
        }
        (self.leader, self.epoch) = (self.rng.index(NODES), self.epoch + 1);
        self.signals[self.leader].took_over = true;
        self.check_committed();
        self.skip_announcements();
    }

    fn change_availability(&mut self) {
        let index = self.rng.index(self.ledger.logs.len());
        let log = self.ledger.logs.values_mut().nth(index).unwrap();
        log.is_unavailable = !log.is_unavailable && self.rng.percent(60);
    }
}

struct Run {
    sim: Sim,
    tasks: Vec<Task>,
}

impl Run {
    fn world(&self) -> RefMut<'_, World> {
        self.sim.0.borrow_mut()
    }

    /// Gives most tasks a turn, and lets the coordinator's log advance.
    fn step(&mut self) {
        let (sim, context) = (&self.sim, &mut task::Context::from_waker(Waker::noop()));
        sim.with(|it| self.tasks.append(&mut it.spawned));
        let first = sim.with(|it| it.rng.index(self.tasks.len()));
        self.tasks.rotate_left(first);
        (self.tasks)
            .retain_mut(|it| sim.percent(30) || it.future.as_mut().poll(context).is_pending());
        let mut world = self.world();
        let ms = world.rng.index(10);
        world.pass(ms);
        if world.rng.percent(10) {
            world.coordinator.tick();
        }
        if world.rng.percent(40) {
            world.commit();
        }
        if world.rng.percent(60) {
            world.coordinator.begin_append();
        }
    }

    fn disturb(&mut self) {
        let sim = self.sim.clone();
        match sim.with(|it| it.rng.index(200)) {
            0..8 => self.world().submit(),
            8..12 => actors::spawn_canceller(&sim),
            12..18 => actors::spawn_any_reader(&sim),
            18..23 => self.world().change_availability(),
            23..25 => sim.with(|it| it.coordinator.compact(1 + it.rng.index(8))),
            25 => self.world().pass(LOCK_MS as usize),
            26..29 => self.world().fail_over(),
            29 => self.crash(),
            _ => {}
        }
    }

    /// Unlike in a mere failover, the leader's copier ends too.
    fn crash(&mut self) {
        let node = self.world().leader;
        self.sim.with(|it| self.tasks.append(&mut it.spawned));
        self.tasks.retain(|it| it.node != Some(node));
        self.world().signals[node] = Signals::default();
        self.world().fail_over();
        copier::spawn(&self.sim, node);
    }
}

/// Runs a seed, and panics if an invariant breaks.
pub(super) fn run(seed: u64) -> Seen {
    let sim = Sim(Rc::new(RefCell::new(World::new(seed))));
    (0..NODES).for_each(|node| copier::spawn(&sim, node));
    for workload in sim.with(|it| it.workloads.clone()) {
        for _ in 0..=sim.with(|it| it.rng.index(3)) {
            actors::spawn_worker(&sim, workload.clone());
        }
    }
    let tasks = Vec::new();
    let mut run = Run { sim, tasks };
    for _ in 0..STEPS {
        run.disturb();
        run.step();
    }
    run.sim.with(|it| {
        it.has_faults = false;
        (it.ledger.logs.values_mut()).for_each(|it| it.is_unavailable = false);
    });
    for _ in 0..LAST_STEPS {
        run.step();
        let mut world = run.world();
        if world.ledger.is_settled() {
            // Its tasks have handles of it.
            world.spawned.clear();
            return std::mem::take(&mut world.seen);
        }
    }
    panic!("a job does not end, or a result is never copied");
}
