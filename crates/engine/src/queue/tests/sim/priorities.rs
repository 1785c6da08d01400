//! A queue with a topic for each priority, which the other worlds lack. Floods come at any priority, topics appear on first
//! use, coordinators are replaced, and the tables are so small that one flood fills them.

use pilgrimage_core::types::Priority;

use super::*;
use crate::queue::tests::fair::limits;

const STEPS: usize = 150;
const KEYS: u64 = 6;

struct Levels {
    rng: Rng,
    queue: Queue,
    budget: Option<ParkingBudget>,
    topics: BTreeMap<TopicName, Shape>,
    logs: BTreeMap<(Priority, Partition), Log>,
    /// The jobs that no consumer has or has accepted, with their keys.
    waiting: BTreeMap<(Priority, Partition, u64), Option<u64>>,
    running: Vec<(Lease, Option<u64>)>,
    fairness: Fairness,
    /// Whether `high` is an urgent topic instead.
    has_urgent: bool,
    /// A mutant: the queue takes the topic of this priority for an ordinary one.
    ignored: Option<Priority>,
    now: u64,
    overtaken: usize,
}

fn id_of(priority: Priority) -> TopicId {
    TopicId(Uuid::from_u128(priority as u128))
}

fn priority_of(id: TopicId) -> Priority {
    Priority::ALL[id.0.as_u128() as usize]
}

impl Levels {
    fn new(seed: u64, ignored: Option<Priority>) -> Self {
        let mut rng = Rng(seed);
        shrink([
            ("queue_messages", 32 + rng.below(32)),
            ("scan_messages", 2 + rng.below(20)),
            ("reserved_partitions", 1 + rng.below(8)),
            ("queue_overdraft", 8 + rng.below(8)),
        ]);
        let budget = (rng.percent(60)).then(|| parking::budget(64 << rng.below(4), 4));
        let fairness = Fairness {
            concurrency: limits(rng.below(6) as u32, 0).key_concurrency,
            ..limits(rng.below(3) as u32, 0)
        };
        let (has_urgent, mut settings) = (rng.percent(30), settings());
        let named = ignored
            .into_iter()
            .chain(has_urgent.then_some(Priority::High));
        (settings.topics).extend(named.map(|it| it.topic("work").unwrap()));
        let mut levels = Self {
            queue: Queue::new(1, settings, &BTreeMap::new(), &[]).unwrap(),
            rng,
            budget,
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            waiting: BTreeMap::new(),
            running: Vec::new(),
            fairness,
            has_urgent,
            ignored,
            now: 0,
            overtaken: 0,
        };
        levels.submit(Priority::Normal, 1);
        levels
    }

    /// What a coordinator does when it takes over, and when a topic appears.
    fn follow(&mut self) {
        if let Some(budget) = &self.budget {
            self.queue.allow_parking(budget);
        }
        let named = &self.queue.settings().topics;
        let unnamed = self.topics.keys().filter(|it| !named.contains(*it));
        self.queue.set_priority_topics(unnamed.cloned().collect());
        self.queue.follow(&self.topics, &[], self.now);
        self.queue.set_fairness(Fairness {
            has_urgent: self.has_urgent,
            ..self.fairness
        });
        let urgent = self.has_urgent.then(|| name("work.high"));
        let urgent = urgent.filter(|_| self.ignored != Some(Priority::High));
        (self.queue).set_urgent(urgent.into_iter().collect(), &self.topics);
    }

    fn submit(&mut self, priority: Priority, jobs: u64) {
        let shape = Shape {
            id: id_of(priority),
            partitions: 2,
        };
        let topic = priority.topic("work").unwrap();
        if self.topics.insert(topic, shape).is_none() {
            (self.logs).extend([P0, P1].map(|it| ((priority, it), Log::default())));
            self.follow();
        }
        let partition = Partition(self.rng.below(2) as u32);
        let log = self.logs.get_mut(&(priority, partition)).unwrap();
        for _ in 0..jobs {
            let key = Some(self.rng.below(KEYS)).filter(|it| *it != 0);
            (self.waiting).insert((priority, partition, log.append(key, None)), key);
        }
        self.queue.grown(shape.id, partition, Offset(log.end));
    }

    fn take(&mut self, max: usize) -> Result<(), String> {
        for _ in 0..10_000 {
            self.queue.make_room(self.now, NOON);
            self.queue.unpark(self.now, NOON);
            // A new coordinator delivers what it tracks while it finds its parked messages again.
            let is_strict = !self.queue.is_rebuilding();
            let Some(reservation) = self.queue.reserve(max, self.now, NOON) else {
                return Ok(());
            };
            let read = |it: &Read| Some(self.logs[&(priority_of(it.topic), it.partition)].read(it));
            let found = Vec::from_iter(reservation.reads.iter().map(read));
            let acquired = (self.queue).acquire(&reservation, &found, &[], None, self.now, NOON);
            let (leases, _) = acquired.unwrap();
            self.queue.assert_invariants();
            if !leases.is_empty() {
                return self.check(&leases, is_strict);
            }
        }
        Err("there is always something to read and never something to deliver".into())
    }

    fn check(&mut self, leases: &[Lease], is_strict: bool) -> Result<(), String> {
        for lease in leases {
            let job = (priority_of(lease.topic), lease.partition, lease.offset.0);
            let key = (self.waiting.remove(&job)).ok_or(format!("{job:?} ran twice"))?;
            self.running.push((*lease, key));
        }
        let running = |key| self.running.iter().filter(|it| it.1 == key).count() as u32;
        let most = |limit: Option<std::num::NonZeroU32>| limit.map_or(u32::MAX, u32::from);
        let of_key = most(self.fairness.key_concurrency);
        if most(self.fairness.concurrency) < self.running.len() as u32
            || (1..KEYS).any(|key| of_key < running(Some(key)))
        {
            return Err("a limit is exceeded".into());
        }
        let lowest = leases.iter().map(|it| priority_of(it.topic)).max().unwrap();
        // Only the first job of a partition is sure to be known: one that its key holds back may hide those behind it.
        let mut partitions = BTreeSet::new();
        for (&(priority, partition, offset), &key) in &self.waiting {
            let is_first = partitions.insert((priority, partition));
            let is_free = key.is_none() || running(key) < of_key;
            if is_strict && is_first && is_free && priority < lowest {
                return Err(format!(
                    "{lowest} passed {priority} at {partition}/{offset}"
                ));
            }
            self.overtaken += usize::from(is_first && lowest < priority);
        }
        Ok(())
    }

    fn accept(&mut self) {
        let actions = Vec::from_iter(
            self.running
                .drain(..)
                .map(|it| (it.0.token, Action::Accept)),
        );
        let (answers, _) = self.queue.acknowledge(&actions, self.now, NOON);
        assert!(answers.iter().all(Result::is_ok));
    }

    /// Returns how often a job has gone before a waiting one of a lower priority.
    fn run(mut self) -> Result<usize, String> {
        for _ in 0..STEPS {
            self.now += self.rng.below(100);
            let (priority, some) = (
                Priority::ALL[self.rng.below(4) as usize],
                1 + self.rng.below(4),
            );
            match self.rng.below(40) {
                0..2 => self.submit(priority, 100),
                2..10 => self.submit(priority, some),
                10 => {
                    self.queue = serde_json::from_value(durable(&self.queue)).unwrap();
                    self.queue.resume(self.now, NOON);
                    self.follow();
                }
                _ if 8 < self.running.len() => self.accept(),
                11..20 => self.accept(),
                _ => self.take(some as usize)?,
            }
        }
        while !self.waiting.is_empty() {
            self.accept();
            self.take(8)?;
            if self.running.is_empty() {
                return Err(format!("{} jobs never run", self.waiting.len()));
            }
        }
        Ok(self.overtaken)
    }
}

#[test]
fn priorities_are_strict_within_the_limits_whichever_of_them_floods() {
    let all = 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(25);
    let (mut overtaken, mut failures) = (0, Vec::new());
    for seed in number("PILGRIMAGE_SIM_SEED").map_or(all, |it| it..it + 1) {
        match Levels::new(seed, None).run() {
            Ok(times) => overtaken += times,
            Err(broken) => failures.push(format!("PILGRIMAGE_SIM_SEED={seed}: {broken}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_ne!(overtaken, 0);
}

#[test]
fn a_priority_that_the_queue_ignores_is_noticed() {
    for priority in Priority::WITH_TOPIC {
        let is_noticed = |seed| Levels::new(seed, Some(priority)).run().is_err();
        assert!((0..10).any(is_noticed), "{priority}");
    }
}
