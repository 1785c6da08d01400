//! The rules of KIP-848, one by one; then all at once, by simulation.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Shape};
use uuid::Uuid;

use super::*;
use crate::group::classic::{ClassicGroup, Committed, Reply, Ticket};
use crate::group::{Poll, Subscription};

pub(super) const ORDERS: TopicId = TopicId(Uuid::from_u128(1));
pub(super) const REBALANCE_MS: u32 = 10_000;

fn topics(all: &[(&str, u32)]) -> Topics {
    let all = all.iter().zip(1..).map(|(&(name, partitions), id)| {
        let id = TopicId(Uuid::from_u128(id));
        (name.parse().unwrap(), Shape { id, partitions })
    });
    all.collect()
}

pub(super) fn orders(partitions: impl IntoIterator<Item = u32>) -> Partitions {
    let partitions: BTreeSet<_> = partitions.into_iter().map(Partition).collect();
    Partitions::from_iter((!partitions.is_empty()).then_some((ORDERS, partitions)))
}

pub(super) fn beat(member: &str, epoch: i32, owned: Option<Partitions>) -> Heartbeat {
    Heartbeat {
        member: member.into(),
        epoch,
        owned,
        ..Heartbeat::default()
    }
}

pub(super) fn join(member: &str) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: Some(REBALANCE_MS),
        topics: Some(["orders".parse().unwrap()].into()),
        ..beat(member, JOIN, Some(Partitions::new()))
    }
}

/// A group and its log.
pub(super) struct Coordinator {
    pub(super) group: Group,
    log: Group,
    topics: Topics,
    now: u64,
    pub(super) replies: BTreeMap<Ticket, Reply>,
}

impl Coordinator {
    pub(super) fn new(partitions: u32) -> Self {
        Self {
            group: Group::default(),
            log: Group::default(),
            topics: topics(&[("orders", partitions)]),
            now: 0,
            replies: BTreeMap::new(),
        }
    }

    fn append(&mut self, changes: &[Change]) {
        let json = serde_json::to_vec(changes).unwrap();
        let changes: Vec<Change> = serde_json::from_slice(&json).unwrap();
        changes.iter().for_each(|it| self.log.apply(it, 0));
        assert_eq!(self.group, self.log, "memory and log differ");
    }

    pub(super) fn run<T>(
        &mut self,
        request: impl FnOnce(&mut ClassicGroup<'_>, &Topics) -> T,
    ) -> T {
        let mut group = ClassicGroup::new(&mut self.group, self.now);
        let response = request(&mut group, &self.topics);
        let effects = group.finish();
        match effects.store {
            true => {
                self.log =
                    serde_json::from_slice(&serde_json::to_vec(&self.group).unwrap()).unwrap()
            }
            false => self.append(&effects.changes),
        }
        self.log.resume(0);
        self.replies.extend(effects.replies);
        response
    }

    pub(super) fn send(&mut self, heartbeat: &Heartbeat) -> Result<Assigned, Refusal> {
        self.run(|group, topics| {
            group.upgrade_for(heartbeat, topics)?;
            group.consumer_heartbeat(heartbeat, topics)
        })
    }

    /// The epoch and the partitions of a response that has them.
    pub(super) fn assigned(&mut self, heartbeat: &Heartbeat) -> (i32, Partitions) {
        let assigned = self.send(heartbeat).unwrap();
        (assigned.epoch, assigned.partitions.unwrap())
    }

    pub(super) fn commit(
        &mut self,
        member: &str,
        generation: i32,
        partition: u32,
    ) -> Result<(), Refusal> {
        let sender = Sender {
            member: member.into(),
            instance: None,
            generation,
        };
        let committed = Committed {
            offset: 1,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let commits = Commits::from([((ORDERS, Partition(partition)), committed)]);
        self.run(|group, _| group.commit(&sender, &commits))
    }

    pub(super) fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now += 100;
            self.run(|group, _| group.tick());
            let changes = self.group.tick(self.now, None, |_| None);
            self.append(&changes);
        }
    }

    pub(super) fn fail_over(&mut self) {
        self.group = serde_json::from_slice(&serde_json::to_vec(&self.log).unwrap()).unwrap();
        self.group.resume(self.now);
    }

    /// `a` has both partitions, and has been told in epoch 2 to give partition 1 to `b`.
    fn revoking() -> Self {
        let mut it = Self::new(2);
        assert_eq!(it.assigned(&join("a")), (1, orders(0..2)));
        assert_eq!(it.assigned(&join("b")), (2, orders([])));
        assert_eq!(
            it.assigned(&beat("a", 1, Some(orders(0..2)))),
            (2, orders([0]))
        );
        it
    }
}

#[test]
fn a_partition_moves_only_when_its_owner_no_longer_lists_it() {
    let mut it = Coordinator::revoking();
    for owned in [None, Some(orders(0..2)), None] {
        it.send(&beat("a", 2, owned)).unwrap();
        assert_eq!(it.send(&beat("b", 2, None)).unwrap().partitions, None);
        it.fail_over();
    }
    assert_eq!(it.commit("a", 2, 1), Ok(()));
    assert_eq!(
        it.assigned(&beat("a", 2, Some(orders([0])))),
        (3, orders([0]))
    );
    assert_eq!(it.assigned(&beat("b", 2, None)), (3, orders([1])));
    assert_eq!(it.commit("a", 2, 1), Err(Refusal::StaleEpoch));
    assert_eq!(it.commit("a", 2, 0), Ok(()));
    assert_eq!(it.commit("", -1, 0), Err(Refusal::UnknownMember));
}

#[test]
fn a_member_that_is_still_taking_its_first_assignment_gives_up_nothing() {
    let mut it = Coordinator::new(2);
    assert_eq!(it.assigned(&join("a")), (1, orders(0..2)));
    assert_eq!(it.assigned(&join("b")), (2, orders([])));
    let early = beat("a", 1, Some(orders([])));
    assert_eq!(it.assigned(&early), (2, orders([0])));
    it.send(&beat("a", 2, Some(orders(0..2)))).unwrap();
    assert_eq!(it.send(&beat("b", 2, None)).unwrap().partitions, None);
    it.send(&beat("a", 2, Some(orders([0])))).unwrap();
    assert_eq!(it.assigned(&beat("b", 2, None)), (3, orders([1])));
}

#[test]
fn a_partition_that_a_member_never_heard_of_needs_no_confirmation() {
    let mut it = Coordinator::revoking();
    it.send(&beat("a", LEAVE, None)).unwrap();
    // Both partitions are b's now, but it has not been told.
    assert_eq!(it.assigned(&join("c")), (4, orders([])));
    let (epoch, of_b) = it.assigned(&beat("b", 2, None));
    let (_, of_c) = it.assigned(&beat("c", 4, None));
    assert_eq!((epoch, of_b[&ORDERS].len(), of_c[&ORDERS].len()), (5, 1, 1));
}

#[test]
fn a_member_that_keeps_a_partition_too_long_or_is_silent_is_removed() {
    let mut it = Coordinator::revoking();
    it.pass(REBALANCE_MS.into());
    assert!(matches!(
        it.send(&beat("a", 2, None)),
        Err(Refusal::FencedEpoch(_))
    ));
    assert_eq!(it.assigned(&beat("b", 2, None)), (3, orders(0..2)));
    it.pass(SESSION_MS);
    assert_eq!(it.send(&beat("b", 3, None)), Err(Refusal::UnknownMember));
}

#[test]
fn a_heartbeat_that_arrives_late_releases_nothing() {
    let mut it = Coordinator::revoking();
    it.send(&beat("a", 2, None)).unwrap();
    for epoch in [1, 3] {
        let refused = it.send(&beat("a", epoch, Some(orders([]))));
        assert!(matches!(refused, Err(Refusal::FencedEpoch(_))));
    }
    assert!(!describe(&it.group).unwrap().is_stable);
}

#[test]
fn a_static_member_passes_its_partitions_to_its_next_process_once_it_has_left() {
    let as_one = |heartbeat| Heartbeat {
        instance: Some("one".into()),
        ..heartbeat
    };
    let mut it = Coordinator::new(2);
    it.send(&as_one(join("a"))).unwrap();
    assert_eq!(
        it.send(&as_one(join("b"))),
        Err(Refusal::UnreleasedInstance)
    );
    it.send(&as_one(beat("a", LEAVE_STATIC, None))).unwrap();
    it.fail_over();
    assert_eq!(it.assigned(&as_one(join("b"))), (3, orders(0..2)));
    assert_eq!(
        it.send(&as_one(beat("a", 1, None))),
        Err(Refusal::FencedInstance)
    );
}

#[test]
fn a_regular_expression_matches_whole_names_that_may_be_read_now_and_later() {
    let mut scope = Subscription::everything();
    crate::group::restrict(
        &mut scope,
        ["*".into()].into(),
        ["orders.secret".into()].into(),
    );
    let by_regex = |regex: &str| Heartbeat {
        topics: None,
        pattern: Some(Pattern {
            regex: regex.into(),
            scope: scope.clone(),
        }),
        ..join("a")
    };
    let mut it = Coordinator::new(1);
    for bad in ["(", "a)|(b", "(a{999}){999}", &"a".repeat(3000)] {
        assert!(matches!(
            it.send(&by_regex(bad)),
            Err(Refusal::InvalidRegex(_))
        ));
    }
    assert_eq!(
        it.assigned(&by_regex(r"orders(\..+)?|__.*")),
        (1, orders([0]))
    );
    let names = [
        "orders",
        "orders.eu",
        "orders.secret",
        "old.orders",
        "__groups",
    ];
    it.topics = topics(&names.map(|name| (name, 1)));
    let changes = it.group.topics_changed(&it.topics, 0);
    it.append(&changes);
    let (_, assigned) = it.assigned(&beat("a", 1, None));
    assert_eq!(
        Vec::from_iter(assigned.keys().map(|id| id.0.as_u128())),
        [1, 2]
    );
    assert_eq!(it.group.describe().offsets, BTreeMap::new());
}

#[test]
fn members_over_http_and_these_exclude_each_other() {
    let poll = |member, generation| Poll {
        member,
        generation,
        commits: BTreeMap::new(),
        subscription: None,
        instance: None,
        client: None,
        session_ms: 1_000,
        start: None,
    };
    let mut it = Coordinator::revoking();
    for poll in [poll(MemberId(1), 0), poll(member_id("a"), 2)] {
        assert!(it.group.poll(&poll, &it.topics, 0).is_err());
    }
    let mut it = Coordinator::new(1);
    let (_, changes) = it.group.poll(&poll(MemberId(1), 0), &it.topics, 0).unwrap();
    it.append(&changes);
    assert!(matches!(
        it.send(&join("a")),
        Err(Refusal::InconsistentProtocol(_))
    ));
}

#[test]
fn epochs_wrap_around_while_generations_grow() {
    let mut it = Coordinator::new(2);
    let changes = crate::group::raise_generation(&mut it.group, 800 * EPOCHS - 1, 0);
    it.append(&changes);
    let last = i32::from_be_bytes([0, 255, 255, 255]);
    assert_eq!(it.assigned(&join("a")), (last, orders(0..2)));
    it.send(&join("b")).unwrap();
    assert_eq!(it.assigned(&beat("a", last, None)), (1, orders([0])));
}

#[test]
fn a_recreated_topic_is_assigned_once_the_old_one_is_given_up() {
    let mut it = Coordinator::new(1);
    let recreated = it.topics.clone();
    it.topics.get_mut("orders").unwrap().id = TopicId(Uuid::nil());
    let (_, old) = it.assigned(&join("a"));
    it.topics = recreated;
    let changes = it.group.topics_changed(&it.topics, 0);
    it.append(&changes);
    let (epoch, assigned) = it.assigned(&beat("a", 1, Some(old)));
    assert_eq!(assigned, orders([]));
    it.commit("a", epoch, 0).unwrap();
    assert_eq!(it.group.offset(ORDERS, Partition(0)), None);
    let (epoch, assigned) = it.assigned(&beat("a", epoch, Some(orders([]))));
    assert_eq!(assigned, orders([0]));
    it.commit("a", epoch, 0).unwrap();
    assert_eq!(it.group.offset(ORDERS, Partition(0)), Some(Offset(1)));
}

/// A client that takes its time to follow an assignment, and lists its partitions only when they change or after an error.
#[derive(Default)]
pub(super) struct Client {
    epoch: i32,
    target: Partitions,
    pub(super) reads: Partitions,
    pub(super) must_list: bool,
    has_news: bool,
}

impl Client {
    pub(super) fn heartbeat(&mut self, name: &str, coordinator: &mut Coordinator, is_lost: bool) {
        let heartbeat = match self.epoch {
            JOIN => join(name),
            epoch => beat(name, epoch, self.must_list.then(|| self.reads.clone())),
        };
        let assigned = coordinator.send(&heartbeat).unwrap();
        self.must_list = is_lost;
        if is_lost {
            return;
        }
        self.epoch = assigned.epoch;
        if let Some(target) = assigned.partitions.filter(|it| *it != self.target) {
            (self.target, self.has_news) = (target, true);
        }
    }

    /// It begins no new assignment before the coordinator has answered its last list.
    pub(super) fn follow(&mut self) {
        if self.has_news && !self.must_list {
            (self.reads, self.has_news, self.must_list) = (self.target.clone(), false, true);
        }
    }
}

#[test]
fn no_partition_is_read_twice_and_all_are_read_in_the_end() {
    for seed in 1..=200_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = |bound: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 8) % bound
        };
        let (mut it, mut clients) = (Coordinator::new(7), BTreeMap::<String, Client>::new());
        let read = |clients: &BTreeMap<String, Client>| {
            let all = clients.values().flat_map(|it| it.reads.values().flatten());
            let all: Vec<_> = all.copied().collect();
            assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "seed {seed}");
            all.len()
        };
        for _ in 0..150 {
            let name = below(5).to_string();
            let client = clients.entry(name.clone()).or_default();
            match below(20) {
                0 => {
                    clients.remove(&name);
                    let _ = it.send(&beat(&name, LEAVE, None));
                }
                1 => {
                    it.fail_over();
                    clients.values_mut().for_each(|it| it.must_list = true);
                }
                2..=7 => client.follow(),
                step => client.heartbeat(&name, &mut it, step < 10),
            }
            read(&clients);
        }
        clients.entry("0".into()).or_default();
        for _ in 0..8 {
            for (name, client) in &mut clients {
                client.heartbeat(name, &mut it, false);
                client.follow();
            }
            read(&clients);
        }
        assert_eq!(read(&clients), 7, "seed {seed}");
        assert!(describe(&it.group).unwrap().is_stable, "seed {seed}");
    }
}
