//! Consumers and a coordinator under faults, from one seed.
//!
//! Consumers behave as Kafka's do, with eager or cooperative rebalancing, and some are static members. They crash,
//! restart, pause, leave, and lose requests and replies. The coordinator changes, with or without its last append.
//! No partition ever has two owners whose commits would be accepted. Once the faults end, the group becomes stable
//! with one owner for each partition, and stays so through another change of coordinator.
//!
//! A failing seed is replayed with `PILGRIMAGE_SIM_SEED=n`; `PILGRIMAGE_SIM_RUNS=n` runs more.

use std::collections::BTreeSet;

use super::*;
use crate::group::tests::sim::{Rng, number};

const PARTITIONS: u8 = 7;
const SLOTS: usize = 4;
const SESSION_MS: i32 = 3_000;
const HEARTBEAT_MS: u64 = 500;
/// Longer than any rebalance timeout.
const REQUEST_TIMEOUT_MS: u64 = 7_000;

type Partitions = BTreeSet<u8>;

fn encode(partitions: &Partitions) -> Bytes {
    partitions.iter().copied().collect()
}

/// Even shares that keep as many claims as they can. A partition that must move is withheld until it is released.
fn assign(members: &[JoinedMember]) -> Vec<Assignment> {
    let claimed: Vec<u8> = members.iter().flat_map(|it| it.metadata.to_vec()).collect();
    // A static member that missed the rebalance has outdated claims. Real assignors tell by their generation.
    let is_undisputed = |partition: &u8| claimed.iter().filter(|it| *it == partition).count() == 1;
    let mut free = (0..PARTITIONS).filter(|it| !claimed.contains(it));
    let mut members: Vec<_> = members.iter().collect();
    members.sort_by_key(|it| std::cmp::Reverse(it.metadata.len()));
    let count = members.len();
    let shares = members.iter().enumerate().map(|(rank, member)| {
        let quota = (usize::from(PARTITIONS) + count - 1 - rank) / count;
        let claims = member.metadata.iter().copied().filter(is_undisputed);
        let mut share: Partitions = claims.take(quota).collect();
        share.extend(free.by_ref().take(quota - share.len()));
        Assignment {
            member: member.member.to_string(),
            bytes: encode(&share),
            partitions: None,
        }
    });
    shares.collect()
}

enum Next {
    Join,
    Sync(Vec<Assignment>),
    Heartbeat,
}

struct Consumer {
    sender: Sender,
    rebalance_ms: i32,
    /// What it processes, and would commit.
    owned: Partitions,
    next: Next,
    /// Its join or sync, and when it gives up on it.
    waiting: Option<(Ticket, u64)>,
    /// It sends nothing and reads no reply until then.
    paused_until: u64,
    /// It sends heartbeats but does not rejoin until then.
    busy_until: u64,
}

struct World {
    rng: Rng,
    cooperative: bool,
    faulty: bool,
    now: u64,
    ids: u64,
    group: Group,
    /// The group as the log has it, and as an append under way will leave it.
    log: Vec<u8>,
    appending: Option<Vec<u8>>,
    /// Replies that wait for that append, and those that have been sent.
    held: Vec<(Ticket, Reply)>,
    sent: BTreeMap<Ticket, Reply>,
    consumers: Vec<Consumer>,
    seen: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng(seed),
            cooperative: seed % 2 == 1,
            faulty: true,
            now: 0,
            ids: 0,
            group: Group::default(),
            log: b"{}".to_vec(),
            appending: None,
            held: Vec::new(),
            sent: BTreeMap::new(),
            consumers: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Whether a fault happens, with this chance in a thousand.
    fn fault(&mut self, chance: u64) -> bool {
        self.faulty && self.rng.below(1_000) < chance
    }

    fn run<T>(&mut self, request: impl FnOnce(&mut ClassicGroup<'_>) -> T) -> T {
        let mut group = ClassicGroup::new(&mut self.group, self.now);
        let response = request(&mut group);
        let effects = group.finish();
        if effects.store {
            self.appending = Some(serde_json::to_vec(&self.group).unwrap());
        }
        self.held.extend(effects.replies);
        response
    }

    fn finish_append(&mut self) {
        if let Some(appended) = self.appending.take() {
            self.log = appended;
        }
        self.sent.extend(self.held.drain(..));
    }

    fn fail_over(&mut self) {
        match self.appending.take() {
            Some(appended) if self.rng.percent(50) => self.log = appended,
            Some(_) => drop(self.seen.insert("lost append")),
            None => assert_eq!(self.group, serde_json::from_slice(&self.log).unwrap()),
        }
        self.group = serde_json::from_slice(&self.log).unwrap();
        self.group.resume(self.now);
        self.held.clear();
    }

    fn start(&mut self, instance: Option<String>) {
        let consumer = Consumer {
            sender: Sender {
                member: String::new(),
                instance,
                generation: -1,
            },
            rebalance_ms: 1_000 + self.rng.below(4_000) as i32,
            owned: Partitions::new(),
            next: Next::Join,
            waiting: None,
            paused_until: 0,
            busy_until: 0,
        };
        self.consumers.push(consumer);
    }

    fn step(&mut self) {
        self.now += TICK;
        self.run(|group| group.tick());
        if self.fault(8) {
            self.fail_over();
        }
        if self.consumers.len() < SLOTS && self.fault(60) {
            // The name may be in use, as when an orchestrator replaces a process that still runs.
            let name = self.rng.below(4);
            self.start((name < 2).then(|| format!("static-{name}")));
        }
        for _ in 0..self.consumers.len() {
            let mut consumer = self.consumers.remove(0);
            if self.act(&mut consumer) {
                self.consumers.push(consumer);
            }
            if !self.fault(500) {
                self.finish_append();
            }
            self.check_owners();
        }
    }

    /// False if the consumer ends.
    fn act(&mut self, it: &mut Consumer) -> bool {
        if self.fault(3) {
            if self.rng.percent(50) {
                let Sender {
                    member, instance, ..
                } = it.sender.clone();
                self.run(|group| group.leave(&[Leaving { member, instance }]));
            }
            return false;
        }
        if self.fault(4) {
            it.paused_until = self.now + self.rng.below(6_000);
        }
        if self.fault(4) {
            it.busy_until = self.now + self.rng.below(8_000);
        }
        if self.now < it.paused_until {
            return true;
        }
        if let Some((ticket, timeout)) = it.waiting {
            let reply = self.sent.remove(&ticket);
            if reply.is_some() || timeout <= self.now {
                (it.waiting, it.next) = (None, Next::Join);
            }
            return match reply.filter(|_| !self.fault(50)) {
                Some(reply) => self.receive(it, reply),
                None => true,
            };
        }
        let is_busy = self.now < it.busy_until && 0 < it.sender.generation;
        if is_busy || matches!(it.next, Next::Heartbeat) {
            // The response, too, waits for an append.
            if !self.now.is_multiple_of(HEARTBEAT_MS) || self.appending.is_some() {
                return true;
            }
            return match self.run(|group| group.heartbeat(&it.sender)) {
                Err(refusal) if !self.fault(50) => self.receive(it, Reply::Refused(refusal)),
                _ => true,
            };
        }
        self.send(it);
        true
    }

    fn send(&mut self, it: &mut Consumer) {
        self.ids += 1;
        let (ticket, fresh) = (Ticket(self.ids), MemberId(self.rng.below(u64::MAX)));
        it.waiting = Some((ticket, self.now + REQUEST_TIMEOUT_MS));
        if !self.cooperative {
            it.owned.clear();
        }
        if self.fault(10) {
            return;
        }
        if let Next::Sync(assignments) = &it.next {
            let sync = SyncRequest {
                sender: it.sender.clone(),
                protocol_type: None,
                protocol: None,
                assignments: assignments.clone(),
            };
            return self.run(|group| group.sync(ticket, &sync, &Topics::new()));
        }
        let mut join = Join {
            member: it.sender.member.clone(),
            instance: it.sender.instance.clone(),
            require_member_id: true,
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: it.rebalance_ms,
            ..dynamic()
        };
        join.protocols[0].metadata = encode(&it.owned);
        self.run(|group| group.join(ticket, &join, fresh));
    }

    /// False if the consumer ends.
    fn receive(&mut self, it: &mut Consumer, reply: Reply) -> bool {
        it.next = Next::Join;
        match reply {
            Reply::Joined(joined) => {
                it.sender.member = joined.member.to_string();
                it.sender.generation = joined.generation;
                it.next = Next::Sync(assign(&joined.members));
            }
            Reply::Synced(synced) => {
                let assigned: Partitions = synced.assignment.iter().copied().collect();
                match it.owned.is_subset(&assigned) {
                    true => it.next = Next::Heartbeat,
                    false => drop(self.seen.insert("cooperative revocation")),
                }
                it.owned = assigned;
            }
            Reply::Refused(Refusal::MemberIdRequired(id)) => it.sender.member = id.to_string(),
            Reply::Refused(Refusal::RebalanceInProgress) => {}
            Reply::Refused(Refusal::IllegalGeneration) => {
                self.seen.insert("illegal generation");
                it.owned.clear();
            }
            Reply::Refused(Refusal::UnknownMember) => {
                self.seen.insert("unknown member");
                it.owned.clear();
                (it.sender.member, it.sender.generation) = (String::new(), -1);
            }
            Reply::Refused(Refusal::FencedInstance) => {
                self.seen.insert("fenced");
                return false;
            }
            Reply::Refused(refusal) => panic!("{refusal}"),
        }
        true
    }

    fn check_owners(&mut self) {
        let (mut claimed, mut accepted) = (Partitions::new(), Partitions::new());
        claimed.extend(self.consumers.iter().flat_map(|it| &it.owned));
        if self
            .consumers
            .iter()
            .map(|it| it.owned.len())
            .sum::<usize>()
            == claimed.len()
        {
            return;
        }
        self.seen.insert("two consumers claim a partition");
        // On a copy, since a commit renews the session.
        let mut group = self.group.clone();
        let mut group = ClassicGroup::new(&mut group, self.now);
        for it in self.consumers.iter().filter(|it| !it.owned.is_empty()) {
            if group.commit(&it.sender, &Commits::new()).is_ok() {
                assert!(
                    accepted.is_disjoint(&it.owned),
                    "two owners at {}",
                    self.now
                );
                accepted.extend(&it.owned);
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        (0..ms / TICK).for_each(|_| self.step());
    }

    /// Checks that the group is stable with even shares, and returns its generation.
    fn converged(&self) -> u64 {
        let described = self.group.describe();
        assert_eq!(described.phase, crate::group::Phase::Stable);
        assert_eq!(described.members.len(), self.consumers.len());
        let mut owned: Vec<_> = self
            .consumers
            .iter()
            .flat_map(|it| it.owned.clone())
            .collect();
        owned.sort_unstable();
        assert_eq!(owned, Vec::from_iter(0..PARTITIONS));
        let least = usize::from(PARTITIONS) / self.consumers.len();
        assert!(
            self.consumers
                .iter()
                .all(|it| (least..=least + 1).contains(&it.owned.len()))
        );
        described.generation
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let mut world = World::new(seed);
    world.pass(120_000);
    world.faulty = false;
    world.pass(30_000);
    // As in Kafka, partitions that are withheld stay so until the next rebalance if their owner does not rejoin after
    // it has revoked them: a static member that restarted instead.
    let has_static = world
        .consumers
        .iter()
        .any(|it| it.sender.instance.is_some());
    if world.consumers.is_empty() || (world.cooperative && has_static) {
        world.start(None);
        world.pass(10_000);
    }
    let generation = world.converged();
    world.fail_over();
    world.pass(10_000);
    assert_eq!(world.converged(), generation);
    world.seen
}

#[test]
fn no_partition_has_two_owners_that_may_commit_and_the_group_converges() {
    if let Some(seed) = number("PILGRIMAGE_SIM_SEED") {
        run(seed);
        return;
    }
    let mut seen = BTreeSet::new();
    for seed in 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(200) {
        let run = std::panic::catch_unwind(|| run(seed));
        seen.extend(run.unwrap_or_else(|_| panic!("PILGRIMAGE_SIM_SEED={seed}")));
    }
    // A path that no seed takes proves nothing.
    let paths = [
        "cooperative revocation",
        "fenced",
        "illegal generation",
        "lost append",
        "two consumers claim a partition",
        "unknown member",
    ];
    assert_eq!(seen, paths.into());
}
