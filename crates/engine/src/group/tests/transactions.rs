//! A simulation of Kafka transactions: producers, their coordinators, partitions and a group, with lost, repeated and
//! late messages, timeouts, and zombie producers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pilgrimage_core::record::{
    Batch, BatchBuilder, Codec, Decision, Extension, Producer, Record, TransactionKey,
    TransactionTag, split_batches,
};
use pilgrimage_core::transaction::{
    Filter, Init, OpenTransactions, Participants, Phase, ProducerEpoch, Refusal, TransactionalId,
};
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, Timestamp, TopicId};

use super::sim::Rng;
use crate::group::Group;
use crate::group::classic::{ClassicGroup, Committed, Sender};

const TOPIC: TopicId = TopicId(uuid::Uuid::nil());
/// Participants are numbered: first the partitions, then the group.
const GROUP: usize = 2;

/// What a producer waits for.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Init,
    Add,
    Write(usize),
    End(Decision),
    Dead,
}

/// A producer, and also each request that it sends.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Client {
    index: usize,
    id: usize,
    producer: ProducerEpoch,
    /// Numbers its transaction. It is the value of the records, and the partition of the offset.
    attempt: u32,
    step: Step,
}

#[derive(Debug, Clone)]
enum Message {
    Request(Client),
    Verified(Client, usize, TransactionKey),
    Response(Client, Result<ProducerEpoch, Refusal>),
    Tell(usize, TransactionKey, Decision),
    Told(usize, TransactionKey),
}

#[derive(Default)]
struct Log {
    batches: Vec<u8>,
    end: u64,
    open: OpenTransactions,
    written: BTreeSet<u32>,
    epoch: u32,
    seen: Vec<u32>,
}

impl Log {
    fn append(&mut self, mut batch: Batch) {
        (batch.header.base_offset, batch.header.leader_epoch) =
            (Offset(self.end), LeaderEpoch(self.epoch));
        let batch = batch.rechained(0);
        self.open.on_batch(
            TransactionTag::of(batch.bytes()).unwrap(),
            &batch.header,
            true,
        );
        self.batches.extend_from_slice(batch.bytes());
        self.end += 1;
    }

    /// Reads from the start. What was seen once must stay.
    fn read(&mut self) {
        let visible = Filter::new(&Bytes::from(self.batches.clone())).map(Filter::finish);
        let batches = split_batches(visible.unwrap_or_default()).unwrap();
        assert_eq!(
            batches.len() as u64,
            self.open.first().map_or(self.end, |it| it.0)
        );
        let with_records = batches.iter().filter(|it| it.header.record_count != 0);
        let seen: Vec<_> = with_records
            .map(|it| it.header.max_timestamp.0 as u32)
            .collect();
        assert!(seen.starts_with(&self.seen));
        self.seen = seen;
    }
}

struct World {
    rng: Rng,
    network: Vec<Message>,
    clients: Vec<Client>,
    ids: [TransactionalId; 2],
    /// Only in the coordinators' memory.
    told: BTreeSet<(usize, TransactionKey)>,
    logs: [Log; GROUP],
    group: Group,
    /// The same group, from its log.
    replayed: Group,
    attempts: u32,
    /// The attempts that were sent a commit, and whether that was acknowledged.
    commits: BTreeMap<u32, bool>,
}

impl World {
    fn pick(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn in_group(&mut self, change: impl FnOnce(&mut ClassicGroup<'_>)) {
        let mut group = ClassicGroup::new(&mut self.group, 0);
        change(&mut group);
        if let Some(change) = group.finish().pending {
            crate::group::apply_pending(
                &mut self.replayed,
                &serde_json::from_str(&serde_json::to_string(&change).unwrap()).unwrap(),
            );
        }
    }

    fn on_request(&mut self, from: Client) -> Option<Message> {
        // The protocol cannot tell a request of an earlier transaction from one of the next.
        if self.clients[from.index].attempt != from.attempt {
            return None;
        }
        let (state, producer) = (&mut self.ids[from.id], from.producer);
        let response = match from.step {
            Step::Init => state
                .init(Init {
                    timeout_ms: 1,
                    was: None,
                    fresh: Some(from.id as u64 + 1),
                })
                .map(Option::unwrap),
            Step::Add if self.clients[from.index].step != Step::Add => return None,
            Step::Add => state
                .add(producer, Participants::default(), Timestamp(0))
                .map(|()| producer),
            Step::End(decision) => state.end(producer, decision).map(|()| producer),
            Step::Write(to) => {
                let known = self.logs.get(to).and_then(|log| {
                    log.open
                        .verified(state.key().id, producer, LeaderEpoch(log.epoch))
                });
                match known.map_or_else(|| state.verify(producer), Ok) {
                    Ok(key) => return Some(Message::Verified(from, to, key)),
                    Err(refusal) => Err(refusal),
                }
            }
            Step::Dead => return None,
        };
        Some(Message::Response(from, response))
    }

    fn write(
        &mut self,
        from: Client,
        to: usize,
        key: TransactionKey,
    ) -> Result<ProducerEpoch, Refusal> {
        match self.logs.get_mut(to) {
            Some(log) if log.written.contains(&from.attempt) => {}
            Some(log) if log.open.has_ended(key) => return Err(Refusal::Fenced),
            Some(log) => {
                let mut builder = BatchBuilder::tagged(0, Some(key.tag()), Extension::default());
                builder.push(&Record::text(""), Timestamp(from.attempt.into()));
                let producer = Producer {
                    id: key.producer,
                    epoch: from.producer.epoch as u16,
                    base_sequence: 0,
                };
                log.append(builder.build(Codec::None, producer).unwrap());
                log.written.insert(from.attempt);
            }
            None => {
                let sender = Sender {
                    member: String::new(),
                    instance: None,
                    generation: -1,
                };
                let offset = Committed {
                    offset: 1,
                    leader_epoch: -1,
                    metadata: "m".into(),
                };
                self.in_group(|group| {
                    group
                        .commit_in(
                            key,
                            &sender,
                            [((TOPIC, Partition(from.attempt)), offset)].into(),
                        )
                        .unwrap()
                });
            }
        }
        Ok(from.producer)
    }

    fn on_response(&mut self, mut client: Client, response: Result<ProducerEpoch, Refusal>) {
        if self.clients[client.index] != client || response == Err(Refusal::Concurrent) {
            return;
        }
        client.producer = response.clone().unwrap_or(client.producer);
        client.step = match client.step {
            _ if response.is_err() => Step::Dead,
            Step::Add => Step::Write(0),
            Step::Write(GROUP) if self.rng.percent(70) => {
                self.commits.insert(client.attempt, false);
                Step::End(Decision::Commit)
            }
            Step::Write(GROUP) => Step::End(Decision::Abort),
            Step::Write(to) => Step::Write(to + 1),
            _ => {
                self.commits
                    .entry(client.attempt)
                    .and_modify(|it| *it = true);
                self.attempts += 1;
                client.attempt = self.attempts;
                Step::Add
            }
        };
        self.clients[client.index] = client;
        self.network.push(Message::Request(client));
    }

    fn deliver(&mut self, message: Message) {
        let next = match message {
            Message::Request(from) => self.on_request(from),
            Message::Verified(from, to, key) => {
                Some(Message::Response(from, self.write(from, to, key)))
            }
            Message::Response(to, response) => return self.on_response(to, response),
            Message::Tell(to, key, decision) => {
                match self.logs.get_mut(to) {
                    Some(log) => log.append(key.marker(decision).unwrap()),
                    None => self.in_group(|group| group.end_transaction(key, decision)),
                }
                Some(Message::Told(to, key))
            }
            Message::Told(by, key) => {
                self.told.insert((by, key));
                if (0..=GROUP).all(|it| self.told.contains(&(it, key))) {
                    self.ids[key.producer as usize - 1].on_complete(key);
                }
                None
            }
        };
        self.network.extend(next);
    }

    /// What the nodes do by themselves: complete decisions, and end orphans.
    fn tick(&mut self) {
        for state in &self.ids {
            if let (Phase::Ending(decision), key) = (state.phase, state.key()) {
                let untold = (0..=GROUP).filter(|to| !self.told.contains(&(*to, key)));
                self.network
                    .extend(untold.map(|to| Message::Tell(to, key, decision)));
            }
        }
        let in_logs = self
            .logs
            .iter()
            .enumerate()
            .flat_map(|(at, log)| log.open.all().map(move |it| (at, it.key)));
        for (at, key) in
            in_logs.chain(crate::group::pending_transactions(&self.group).map(|key| (GROUP, key)))
        {
            if let Some(decision) = self.ids[key.producer as usize - 1].decision_for_orphan(key) {
                self.network.push(Message::Tell(
                    at,
                    key,
                    if at == GROUP {
                        Decision::Abort
                    } else {
                        decision
                    },
                ));
            }
        }
    }

    fn step(&mut self, late: &mut Vec<Message>) {
        let (id, index) = (self.pick(2), self.clients.len());
        let live: Vec<_> = self
            .clients
            .iter()
            .filter(|it| it.id == id && it.step != Step::Dead)
            .copied()
            .collect();
        match self.pick(1000) {
            roll if roll < 2 || live.is_empty() => self.clients.push(Client {
                index,
                id,
                producer: ProducerEpoch { id: 0, epoch: 0 },
                attempt: 0,
                step: Step::Init,
            }),
            2..4 => {
                self.ids[id].abort();
            }
            4..10 => {
                self.told.clear();
                self.logs[id].epoch += 1;
            }
            10..15 => self.logs[id].read(),
            15..60 => self.tick(),
            60..120 => self.network.extend(live.into_iter().map(Message::Request)),
            120..140 if !late.is_empty() => {
                let message = late.swap_remove(self.pick(late.len()));
                self.deliver(message);
            }
            roll if !self.network.is_empty() => {
                let at = self.pick(self.network.len());
                let message = self.network.swap_remove(at);
                if roll % 10 < 2 {
                    late.push(message.clone());
                }
                if !(1..3).contains(&(roll % 10)) {
                    self.deliver(message);
                }
            }
            _ => {}
        }
    }
}

#[test]
fn every_transaction_has_one_outcome_and_none_hangs() {
    let (mut committed, mut aborted) = (0, 0);
    for seed in 0..60 {
        let mut world = World {
            rng: Rng(seed),
            network: Vec::new(),
            clients: Vec::new(),
            ids: ["a", "b"].map(|name| TransactionalId::new(name, Default::default())),
            told: BTreeSet::new(),
            logs: Default::default(),
            group: Group::default(),
            replayed: Group::default(),
            attempts: 0,
            commits: BTreeMap::new(),
        };
        let mut late = Vec::new();
        (0..4000).for_each(|_| world.step(&mut late));
        // The producers die and time out, and then the last messages arrive.
        world.clients.iter_mut().for_each(|it| it.step = Step::Dead);
        for mut arriving in [Vec::new(), late, Vec::new(), Vec::new()] {
            for state in &mut world.ids {
                state.abort();
            }
            world.tick();
            while let Some(message) = world.network.pop().or_else(|| arriving.pop()) {
                world.deliver(message);
            }
        }
        world.logs.iter_mut().for_each(Log::read);
        assert!(
            world.logs.iter().all(|log| log.open.first().is_none()),
            "seed {seed}"
        );
        assert!(
            crate::group::unstable(&world.group).is_empty()
                && !world.ids.iter().any(TransactionalId::is_active),
            "seed {seed}"
        );
        assert_eq!(world.group, world.replayed, "seed {seed}");
        for attempt in 1..=world.attempts {
            let has_offset = world.group.offset(TOPIC, Partition(attempt)).is_some();
            let in_logs = world.logs.each_ref().map(|log| log.seen.contains(&attempt));
            let expected = world
                .commits
                .get(&attempt)
                .is_some_and(|acknowledged| *acknowledged || has_offset);
            assert_eq!(
                (in_logs, has_offset),
                ([expected; GROUP], expected),
                "seed {seed}, attempt {attempt}"
            );
            *(if expected {
                &mut committed
            } else {
                &mut aborted
            }) += 1;
        }
    }
    assert!(300 < committed && 300 < aborted, "{committed} {aborted}");
}
