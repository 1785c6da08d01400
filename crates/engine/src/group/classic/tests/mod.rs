//! The rules of the classic protocol, one by one; then all at once, by simulation.

mod membership;
mod offsets;
mod sim;

use std::collections::BTreeMap;

use bytes::Bytes;
use pilgrimage_core::types::{Shape, TopicId};
use uuid::Uuid;

use super::rebalance::{INITIAL_DELAY_MAX_MS, INITIAL_DELAY_MS};
use super::*;

const ORDERS: TopicId = TopicId(Uuid::from_u128(1));
const A: MemberId = MemberId(0xa);
const B: MemberId = MemberId(0xb);
const C: MemberId = MemberId(0xc);
const SESSION: u64 = 10_000;
const REBALANCE: u64 = 30_000;
const TICK: u64 = 100;

fn topics() -> Topics {
    let (id, partitions) = (ORDERS, 4);
    [("orders".parse().unwrap(), Shape { id, partitions })].into()
}

/// The join of a new member that supports these protocols. Each has its own name as its metadata.
fn join(protocols: &[&str]) -> Join {
    let protocols = protocols.iter().map(|name| Protocol {
        name: (*name).to_owned(),
        metadata: (*name).to_owned().into(),
    });
    Join {
        client_id: "app".into(),
        host: "10.0.0.1".into(),
        session_timeout_ms: SESSION as i32,
        rebalance_timeout_ms: REBALANCE as i32,
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        ..Join::default()
    }
}

fn dynamic() -> Join {
    join(&["range"])
}

fn named(instance: &str) -> Join {
    Join {
        instance: Some(instance.into()),
        ..dynamic()
    }
}

fn again(member: MemberId, join: Join) -> Join {
    let member = member.to_string();
    Join { member, ..join }
}

fn sender(member: MemberId, generation: i32) -> Sender {
    Sender {
        member: member.to_string(),
        instance: None,
        generation,
    }
}

fn leaving(member: MemberId) -> Leaving {
    Leaving {
        member: member.to_string(),
        instance: None,
    }
}

fn synced(assignment: &'static str) -> Option<Reply> {
    Some(Reply::Synced(Synced {
        protocol_type: "consumer".into(),
        protocol: "range".into(),
        assignment: assignment.into(),
    }))
}

fn refused(refusal: Refusal) -> Option<Reply> {
    Some(Reply::Refused(refusal))
}

/// A group, its log, and the replies that are not collected yet.
#[derive(Default)]
struct Coordinator {
    group: Group,
    log: Group,
    now: u64,
    tickets: u64,
    replies: BTreeMap<Ticket, Reply>,
    /// How often more than an offset was stored: the whole group, or the details of a commit.
    extra_writes: usize,
}

impl Coordinator {
    /// Generation 1 of these members, led by the one with the lowest id. Each has its index as its partition.
    fn stable(members: &[(MemberId, Join)]) -> Self {
        let mut it = Self::default();
        for (id, join) in members {
            it.join(*id, join);
        }
        it.pass(INITIAL_DELAY_MS);
        let assignments: Vec<_> = members.iter().map(|m| m.0).zip(["0", "1", "2"]).collect();
        for (id, _) in members {
            it.sync(*id, 1, &assignments);
        }
        it.replies.clear();
        it
    }

    fn run<T>(&mut self, request: impl FnOnce(&mut ClassicGroup<'_>) -> T) -> T {
        let mut group = ClassicGroup::new(&mut self.group, self.now);
        let response = request(&mut group);
        let effects = group.finish();
        self.extra_writes += usize::from(effects.store || !effects.details.is_empty());
        if effects.store {
            self.log = serde_json::from_slice(&serde_json::to_vec(&self.group).unwrap()).unwrap();
        } else {
            effects.changes.iter().for_each(|it| self.log.apply(it, 0));
            for (topic, partition, commit) in &effects.details {
                apply_details(&mut self.log, *topic, *partition, commit);
            }
        }
        assert_eq!(self.group, self.log, "memory and log differ");
        for (ticket, reply) in effects.replies {
            assert_eq!(self.replies.insert(ticket, reply), None);
        }
        response
    }

    fn fail_over(&mut self) {
        self.group = self.log.clone();
        self.group.resume(self.now);
        self.replies.clear();
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn join(&mut self, fresh: MemberId, join: &Join) -> Ticket {
        let ticket = self.ticket();
        self.run(|group| group.join(ticket, join, fresh));
        ticket
    }

    fn join_now(&mut self, fresh: MemberId, join: &Join) -> Option<Reply> {
        let ticket = self.join(fresh, join);
        self.reply(ticket)
    }

    fn sync(&mut self, id: MemberId, generation: i32, of: &[(MemberId, &str)]) -> Ticket {
        let assignments = of.iter().map(|(member, text)| Assignment {
            member: member.to_string(),
            bytes: Bytes::from((*text).to_owned()),
            partitions: text
                .parse()
                .ok()
                .map(|it| vec![("orders".into(), vec![it])]),
        });
        let sync = SyncRequest {
            sender: sender(id, generation),
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        };
        let ticket = self.ticket();
        self.run(|group| group.sync(ticket, &sync, &topics()));
        ticket
    }

    fn reply(&mut self, ticket: Ticket) -> Option<Reply> {
        self.replies.remove(&ticket)
    }

    /// The generation, the leader and the listed members of a successful join.
    fn joined(&mut self, ticket: Ticket) -> (i32, MemberId, Vec<MemberId>) {
        match self.reply(ticket) {
            Some(Reply::Joined(it)) => {
                let members = it.members.iter().map(|it| it.member);
                (it.generation, it.leader, members.collect())
            }
            other => panic!("{other:?}"),
        }
    }

    fn heartbeat(&mut self, member: MemberId, generation: i32) -> Result<(), Refusal> {
        self.run(|group| group.heartbeat(&sender(member, generation)))
    }

    fn pass(&mut self, ms: u64) {
        self.pass_with(ms, &[]);
    }

    /// Lets time pass while these members send heartbeats.
    fn pass_with(&mut self, ms: u64, alive: &[(MemberId, i32)]) {
        for _ in 0..ms / TICK {
            for (member, generation) in alive {
                let _ = self.heartbeat(*member, *generation);
            }
            self.now += TICK;
            self.run(|group| group.tick());
        }
    }

    fn state(&self) -> (State, Vec<MemberId>) {
        let described = describe(&self.group);
        let members = described.members.iter().map(|it| it.member);
        (described.summary.state, members.collect())
    }
}
