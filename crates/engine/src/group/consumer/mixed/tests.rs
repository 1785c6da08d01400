//! Groups that change their protocol: single rules, and then all at once, by simulation.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pilgrimage_kafka_wire as wire;

use super::*;
use crate::group::classic::{Assignment, Reply, State, Ticket};
use crate::group::consumer::tests::{Client, Coordinator, REBALANCE_MS, beat, join, orders};
use crate::group::consumer::{Heartbeat, LEAVE, LEAVE_STATIC, describe};

const PARTITIONS: i32 = 6;

fn listed(partitions: &BTreeSet<i32>) -> Vec<wire::TopicPartitions> {
    vec![wire::TopicPartitions {
        topic: "orders".into(),
        partitions: partitions.iter().copied().collect(),
    }]
}

fn indexes(topics: Vec<wire::TopicPartitions>) -> BTreeSet<i32> {
    topics.into_iter().flat_map(|it| it.partitions).collect()
}

#[derive(Default)]
enum Step {
    #[default]
    Join,
    Wait,
    Sync(Joined),
    /// It has its assignment, and has not yet acted on it.
    Follow(BTreeSet<i32>),
    Read,
}

/// A classic consumer.
#[derive(Default)]
struct Classic {
    number: u64,
    instance: Option<String>,
    is_cooperative: bool,
    user_data: Option<Bytes>,
    id: String,
    generation: i32,
    reads: BTreeSet<i32>,
    step: Step,
}

impl Classic {
    fn new(number: u64, is_cooperative: bool) -> Self {
        Self {
            number,
            is_cooperative,
            user_data: is_cooperative.then(|| "a hint".into()),
            ..Self::default()
        }
    }

    fn sender(&self) -> Sender {
        Sender {
            member: self.id.clone(),
            instance: self.instance.clone(),
            generation: self.generation,
        }
    }

    fn join(&self) -> Join {
        let subscription = wire::Subscription {
            topics: vec!["orders".into()],
            owned_partitions: listed(&self.reads),
            ..Default::default()
        };
        Join {
            member: self.id.clone(),
            instance: self.instance.clone(),
            require_member_id: true,
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: REBALANCE_MS as i32,
            protocol_type: "consumer".into(),
            protocols: vec![Protocol {
                name: if self.is_cooperative {
                    "cooperative-sticky"
                } else {
                    "roundrobin"
                }
                .into(),
                metadata: subscription.encode().unwrap(),
            }],
            ..Join::default()
        }
    }

    /// As a leader, it assigns in turn, but no partition that another member still has.
    fn assign(&self, joined: &Joined) -> Vec<Assignment> {
        let owned = joined.members.iter().map(|it| {
            indexes(
                wire::Subscription::decode(&it.metadata)
                    .unwrap()
                    .owned_partitions,
            )
        });
        let owned: Vec<_> = owned.collect();
        let assignments = joined.members.iter().enumerate().map(|(at, it)| {
            let own = (0..PARTITIONS).skip(at).step_by(owned.len());
            let own =
                own.filter(|p| owned[at].contains(p) || !owned.iter().any(|it| it.contains(p)));
            let assignment = wire::Assignment {
                assigned_partitions: listed(&own.collect()),
                user_data: self.user_data.clone(),
            };
            Assignment {
                member: it.member.to_string(),
                bytes: assignment.encode().unwrap(),
                partitions: None,
            }
        });
        assignments.collect()
    }

    fn step(&mut self, it: &mut Coordinator) {
        let ticket = Ticket(self.number);
        self.step = match std::mem::take(&mut self.step) {
            Step::Join => {
                self.reads.retain(|_| self.is_cooperative);
                it.run(|group, topics| {
                    group.join_any(ticket, &self.join(), MemberId(self.number), topics)
                });
                Step::Wait
            }
            Step::Wait => match it.replies.remove(&ticket) {
                None => Step::Wait,
                Some(Reply::Refused(refusal)) => self.refused(&refusal),
                Some(Reply::Joined(joined)) => {
                    (self.id, self.generation) = (joined.member.to_string(), joined.generation);
                    Step::Sync(joined)
                }
                Some(Reply::Synced(synced)) => Step::Follow(indexes(
                    wire::Assignment::decode(&synced.assignment)
                        .unwrap()
                        .assigned_partitions,
                )),
            },
            Step::Sync(joined) => {
                let sync = SyncRequest {
                    sender: self.sender(),
                    assignments: self.assign(&joined),
                    protocol_type: Some(joined.protocol_type),
                    protocol: Some(joined.protocol),
                };
                it.run(|group, topics| group.sync(ticket, &sync, topics));
                Step::Wait
            }
            Step::Follow(assigned) => {
                match std::mem::replace(&mut self.reads, assigned).is_subset(&self.reads) {
                    true => Step::Read,
                    false => Step::Join,
                }
            }
            Step::Read => match self.heartbeat(it) {
                Ok(()) => Step::Read,
                Err(refusal) => self.refused(&refusal),
            },
        };
    }

    fn heartbeat(&self, it: &mut Coordinator) -> Result<(), Refusal> {
        it.run(|group, _| group.heartbeat(&self.sender()))
    }

    fn refused(&mut self, refusal: &Refusal) -> Step {
        match refusal {
            Refusal::MemberIdRequired(id) => self.id = id.to_string(),
            Refusal::RebalanceInProgress => {}
            // A new coordinator knows neither offered ids nor a rebalance that was not completed.
            Refusal::UnknownMember if self.reads.is_empty() => self.id.clear(),
            Refusal::IllegalGeneration => self.reads.clear(),
            other => panic!("{other}"),
        }
        Step::Join
    }

    fn settle(&mut self, it: &mut Coordinator) {
        for _ in 0..25 {
            self.step(it);
            it.pass(100);
        }
    }

    /// A group in which it reads everything.
    fn alone(&mut self) -> Coordinator {
        let mut it = Coordinator::new(PARTITIONS as u32);
        self.settle(&mut it);
        assert_eq!(self.reads, (0..PARTITIONS).collect());
        it
    }
}

#[test]
fn a_classic_member_commits_until_it_has_given_a_partition_up() {
    for is_cooperative in [false, true] {
        let mut old = Classic::new(1, is_cooperative);
        let mut it = old.alone();
        let (epoch, assigned) = it.assigned(&join("new"));
        assert_eq!(assigned, orders([]));
        it.fail_over();
        assert_eq!(it.commit(&old.id, old.generation, 5), Ok(()));
        old.settle(&mut it);
        assert_eq!(it.assigned(&beat("new", epoch, None)).1, orders(3..6));
        assert_eq!(
            it.commit(&old.id, old.generation - 1, 5),
            Err(Refusal::IllegalGeneration)
        );
        assert_eq!(it.commit(&old.id, old.generation - 1, 0), Ok(()));
        let members = describe(&it.group).unwrap().members;
        assert_eq!(
            Vec::from_iter(members.iter().map(|it| it.is_classic)),
            [true, false]
        );
    }
}

#[test]
fn a_classic_member_that_does_not_join_again_in_time_is_removed() {
    let mut old = Classic::new(1, false);
    let mut it = old.alone();
    let (epoch, _) = it.assigned(&join("new"));
    assert_eq!(old.heartbeat(&mut it), Err(Refusal::RebalanceInProgress));
    it.pass(u64::from(REBALANCE_MS) + 100);
    assert_eq!(old.heartbeat(&mut it), Err(Refusal::UnknownMember));
    assert_eq!(it.assigned(&beat("new", epoch, None)).1, orders(0..6));
}

#[test]
fn a_static_member_keeps_its_partitions_in_either_protocol() {
    let instance = Some("one".to_owned());
    let classic = |number| Classic {
        instance: instance.clone(),
        ..Classic::new(number, false)
    };
    let named = |heartbeat| Heartbeat {
        instance: instance.clone(),
        ..heartbeat
    };
    let (mut first, mut last) = (classic(1), classic(2));
    let mut it = first.alone();
    assert_eq!(it.assigned(&named(join("new"))).1, orders(0..6));
    assert_eq!(first.heartbeat(&mut it), Err(Refusal::FencedInstance));
    it.send(&named(beat("new", LEAVE_STATIC, None))).unwrap();
    last.settle(&mut it);
    assert_eq!((last.reads, describe(&it.group)), (first.reads, None));
}

#[test]
fn only_plain_consumers_share_a_group_with_the_new_protocol() {
    let mut custom = Classic {
        user_data: Some("tasks".into()),
        ..Classic::new(1, false)
    };
    let mut it = custom.alone();
    assert_eq!(it.send(&join("new")), Err(NOT_A_CONSUMER));
    assert_eq!(custom.heartbeat(&mut it), Ok(()));

    let mut it = Coordinator::new(1);
    it.send(&join("new")).unwrap();
    let connect = Join {
        protocol_type: "connect".into(),
        ..Classic::new(1, false).join()
    };
    it.run(|group, topics| group.join_any(Ticket(1), &connect, MemberId(1), topics));
    assert_eq!(it.replies[&Ticket(1)], Reply::Refused(NOT_A_CONSUMER));
}

/// The members of both protocols.
#[derive(Default)]
struct Members {
    classic: BTreeMap<u64, Classic>,
    new: BTreeMap<String, Client>,
}

impl Members {
    /// Counts the partitions that are read, and checks that none is read twice.
    fn read(&self, seed: u64) -> usize {
        let new = self.new.values().flat_map(|it| it.reads.values().flatten());
        let classic = self
            .classic
            .values()
            .flat_map(|it| it.reads.iter().copied());
        let all: Vec<_> = new.map(|it| it.0 as i32).chain(classic).collect();
        assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "seed {seed}");
        all.len()
    }

    fn fail_over(&mut self, it: &mut Coordinator) {
        it.fail_over();
        it.replies.clear();
        self.new.values_mut().for_each(|it| it.must_list = true);
        for member in self
            .classic
            .values_mut()
            .filter(|it| matches!(it.step, Step::Wait))
        {
            member.step = Step::Join;
        }
    }
}

#[test]
fn no_partition_is_read_twice_while_members_of_both_protocols_come_and_go() {
    let mut returns = 0;
    for seed in 1..=150_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut below = |bound: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 8) % bound
        };
        let (mut it, mut members) = (Coordinator::new(PARTITIONS as u32), Members::default());
        for step in 1..500 {
            let (seat, name, was_mixed) = (
                below(3),
                format!("new-{}", below(2)),
                it.group.has_consumers(),
            );
            match (below(120), members.new.get_mut(&name)) {
                (0, _) => members.fail_over(&mut it),
                (1, None) => drop(members.new.insert(name, Client::default())),
                (2..=5, Some(_)) => {
                    members.new.remove(&name);
                    let _ = it.send(&beat(&name, LEAVE, None));
                }
                (6, _) => {
                    let left = members.classic.remove(&seat).map(|it| Leaving {
                        member: it.id,
                        instance: None,
                    });
                    it.run(|group, _| group.leave(left.as_slice()));
                }
                (7..=14, _) => it.pass(100),
                (15..=30, Some(client)) => client.follow(),
                (choice @ 31..=55, Some(client)) => client.heartbeat(&name, &mut it, choice < 35),
                _ => members
                    .classic
                    .entry(seat)
                    .or_insert_with(|| Classic::new(step, seed % 2 == 0))
                    .step(&mut it),
            }
            returns += usize::from(was_mixed && 0 < classic::member_count(&it.group));
            members.read(seed);
        }
        // A new coordinator may know a member that has left, until its session ends.
        for _ in 0..160 {
            members
                .classic
                .values_mut()
                .for_each(|member| member.step(&mut it));
            for (name, client) in &mut members.new {
                client.heartbeat(name, &mut it, false);
                client.follow();
            }
            it.pass(400);
            members.read(seed);
        }
        let summary = classic::summary(&it.group);
        assert_eq!(
            (members.read(seed), summary.state, summary.has_consumers),
            (PARTITIONS as usize, State::Stable, !members.new.is_empty()),
            "seed {seed}"
        );
    }
    assert!(100 < returns, "{returns}");
}
