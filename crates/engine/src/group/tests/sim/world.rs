//! Time, the network, the coordinator and its log, and everything that goes wrong.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use pilgrimage_core::types::*;
use uuid::Uuid;

use super::checks::{Checks, Seen};
use super::process::{Heard, Process, Request};
use super::{Mutant, Rng};
use crate::group::*;

/// When trouble ends, and when all must be well and stay so. Milliseconds.
const TROUBLE: u64 = 10_000;
const SETTLED: u64 = TROUBLE + 8_500;
const END: u64 = SETTLED + 1_500;
/// How late a request may arrive, and how long a pause may be: longer than a session.
const LATE: u64 = 3_500;

#[derive(Debug)]
enum Event {
    Act(usize),
    Ask(Rc<Request>),
    Leave(MemberId),
    Answer(Rc<Request>, Rc<Heard>),
    Flush,
    Tick,
    Trouble,
}

/// What the coordinator has decided and not yet committed.
#[derive(Debug)]
struct Pending {
    changes: Vec<Change>,
    resets: bool,
    reply: Option<(Rc<Request>, Result<Answer, Refusal>)>,
}

#[derive(Debug)]
pub(super) struct World {
    rng: Rng,
    mutant: Option<Mutant>,
    now: u64,
    /// By time and order of making.
    events: BTreeMap<(u64, u64), Event>,
    made: u64,
    topics: Topics,
    group: Group,
    /// The fold of everything that was decided, and of what is committed.
    fold: Group,
    committed: Group,
    pending: VecDeque<Pending>,
    /// When the coordinator began, by a clock that nobody else has.
    began: u64,
    /// Until when it sleeps.
    wakes: u64,
    processes: Vec<Process>,
    checks: Checks,
}

/// Through the form in which the log has it.
fn written<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    serde_json::from_str(&serde_json::to_string(value).unwrap()).unwrap()
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut world = Self {
            rng: Rng(seed.wrapping_mul(0x2545_f491_4f6c_dd1d)),
            mutant,
            now: 0,
            events: BTreeMap::new(),
            made: 0,
            topics: Topics::new(),
            group: Group::default(),
            fold: Group::default(),
            committed: Group::default(),
            pending: VecDeque::new(),
            began: 0,
            wakes: 0,
            processes: Vec::new(),
            checks: Checks::default(),
        };
        for name in ["orders", "bills"] {
            world.change_topic(name);
        }
        for _ in 0..world.rng.between(2, 6) {
            world.start(None);
        }
        world.after(0, Event::Tick);
        world.after(500, Event::Trouble);
        world
    }

    pub(super) fn run(mut self) -> Result<Seen, String> {
        let mut generation = None;
        while let Some(((now, _), event)) = self.events.pop_first() {
            if generation.is_none() && SETTLED <= now {
                self.checks.settled(&self.processes, &self.topics, self.now);
                generation = Some(self.group.generation);
            }
            self.now = now;
            if END <= now {
                break;
            }
            self.happen(event);
            if let Some(broken) = self.checks.broken {
                return Err(format!("after {now} ms: {broken}"));
            }
        }
        match generation == Some(self.group.generation) {
            true => Ok(self.checks.seen),
            false => Err("partitions move though all is quiet".to_owned()),
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.made += 1;
        self.events.insert((self.now + delay, self.made), event);
    }

    fn is_troubled(&self) -> bool {
        self.now < TROUBLE
    }

    /// Sends something over the network.
    fn send(&mut self, event: impl Fn() -> Event) {
        let troubled = self.is_troubled();
        if troubled && self.rng.percent(5) {
            return;
        }
        for _ in 0..1 + u64::from(troubled && self.rng.percent(8)) {
            let delay = match troubled && self.rng.percent(8) {
                true => self.rng.below(LATE),
                false => self.rng.between(1, 40),
            };
            self.after(delay, event());
        }
    }

    fn happen(&mut self, event: Event) {
        let to_coordinator = matches!(event, Event::Ask(_) | Event::Leave(_) | Event::Tick);
        if to_coordinator && self.now < self.wakes {
            return self.after(self.wakes - self.now, event);
        }
        match event {
            Event::Act(number) => self.act(number),
            Event::Ask(request) => self.ask(request),
            Event::Leave(member) => {
                let left = self.group.leave(member, self.clock());
                self.keep(left, false, None);
            }
            Event::Answer(request, answer) => {
                let process = &mut self.processes[request.process];
                if self.now < process.wakes {
                    let delay = process.wakes - self.now;
                    return self.after(delay, Event::Answer(request, answer));
                }
                process.hear(&request, &answer, &mut self.checks);
                self.checks.readers(&self.processes, self.now);
            }
            Event::Flush => self.flush(),
            Event::Tick => {
                let ended = self
                    .group
                    .tick(self.clock(), Some(Timestamp(0)), |_| Some(0));
                self.keep(ended, false, None);
                self.after(250, Event::Tick);
            }
            Event::Trouble if self.is_troubled() => {
                self.trouble();
                let delay = self.rng.between(50, 600);
                self.after(delay, Event::Trouble);
            }
            Event::Trouble => {}
        }
    }

    fn clock(&self) -> u64 {
        self.now - self.began
    }

    fn start(&mut self, instance: Option<String>) {
        let wish = self.wish();
        let process = Process::new(wish, instance, &mut self.rng);
        self.processes.push(process);
        self.after(0, Event::Act(self.processes.len() - 1));
    }

    fn wish(&mut self) -> Subscription {
        let wishes: [&[&str]; 4] = [&["*"], &["*"], &["orders"], &["b*", "o*s"]];
        let wish = wishes[self.rng.below(4) as usize];
        let wish: Vec<String> = wish.iter().map(|&pattern| pattern.to_owned()).collect();
        wish.try_into().unwrap()
    }

    fn act(&mut self, number: usize) {
        let process = &mut self.processes[number];
        if process.gone {
            return;
        }
        if self.now < process.wakes {
            let delay = process.wakes - self.now;
            return self.after(delay, Event::Act(number));
        }
        self.made += 1;
        let fresh = MemberId(self.made);
        let request = process.act(number, fresh, self.now, &mut self.rng, &mut self.checks);
        if let Some(request) = request.map(Rc::new) {
            self.send(|| Event::Ask(request.clone()));
        }
        let delay = self.rng.between(50, 700);
        self.after(delay, Event::Act(number));
    }

    fn ask(&mut self, request: Rc<Request>) {
        let (changes, answer) = self.decide(&request.poll);
        if let Err(refusal) = &answer {
            self.checks.seen.note(refusal.code().as_str());
        }
        self.keep(changes, false, Some((request, answer)));
    }

    fn decide(&mut self, poll: &Poll) -> (Vec<Change>, Result<Answer, Refusal>) {
        let mut changes = Vec::new();
        match self.mutant {
            Some(Mutant::NoWaiting) => {
                let members: Vec<MemberId> = self.group.members.keys().copied().collect();
                changes.extend(members.into_iter().filter_map(|id| self.give_up(id)));
            }
            Some(Mutant::AnyPollGivesUp) => changes.extend(self.give_up(poll.member)),
            Some(mutant) => changes.extend(self.misjudge(mutant, poll)),
            None => {}
        }
        let answer = self.group.poll(poll, &self.topics, self.clock());
        let answer = answer.map(|(answer, more)| {
            changes.extend(more);
            answer
        });
        (changes, answer)
    }

    /// Takes from a member what is to go to others, whether it knows or not.
    fn give_up(&mut self, member: MemberId) -> Option<Change> {
        let mut slots = self.group.slots_of(member);
        slots.find(|(_, _, slot)| slot.next.is_some())?;
        let released = Change::Released {
            generation: self.group.generation + 1,
            member,
            seen: u64::MAX,
        };
        drop(slots);
        self.group.apply(&released, self.clock());
        Some(released)
    }

    /// Commits what a rule forbids.
    fn misjudge(&mut self, mutant: Mutant, poll: &Poll) -> Option<Change> {
        let mut commits = poll.commits.clone();
        for (topic, offsets) in &mut commits {
            offsets.retain(|at, offset| {
                let slot = self.group.slots(*topic).get(at.0 as usize);
                let own = slot.filter(|slot| slot.owner == Some(poll.member));
                let ahead = self.group.offset(*topic, *at) < Some(*offset);
                match mutant {
                    Mutant::NoOwner => ahead,
                    Mutant::NoGeneration => ahead && own.is_some(),
                    Mutant::NoOrder => own.is_some_and(|slot| slot.is_read_right(poll.generation)),
                    _ => false,
                }
            });
        }
        commits.retain(|_, offsets| !offsets.is_empty());
        let committed = (!commits.is_empty()).then_some(Change::Committed(commits))?;
        self.group.apply(&committed, self.clock());
        Some(committed)
    }

    /// Writes down what was decided, and answers once that is committed.
    fn keep(
        &mut self,
        changes: Vec<Change>,
        resets: bool,
        reply: Option<(Rc<Request>, Result<Answer, Refusal>)>,
    ) {
        let changes: Vec<Change> = changes.iter().map(written).collect();
        changes.iter().for_each(|change| self.fold.apply(change, 0));
        if self.mutant == Some(Mutant::ResetUnheard) {
            for group in [&mut self.group, &mut self.fold] {
                let slots = group
                    .shared
                    .values_mut()
                    .flat_map(|shared| &mut shared.slots);
                slots.for_each(|slot| slot.reset = false);
            }
        }
        if self.fold != self.group {
            self.checks
                .fail("the state is not what its changes add up to".to_owned());
        }
        if changes.is_empty() && reply.is_none() {
            return;
        }
        let mut pending = Pending {
            changes,
            resets,
            reply,
        };
        if self.mutant == Some(Mutant::EarlyAnswers) {
            self.check(&pending);
            if let Some((request, answer)) = pending.reply.take() {
                self.reply(request, answer);
            }
        }
        if self.pending.is_empty() {
            let slow = self.is_troubled() && self.rng.percent(5);
            let delay = self.rng.between(1, if slow { 600 } else { 30 });
            self.after(delay, Event::Flush);
        }
        self.pending.push_back(pending);
    }

    fn flush(&mut self) {
        while let Some(pending) = self.pending.pop_front() {
            self.commit(&pending);
            if let Some((request, answer)) = pending.reply {
                self.reply(request, answer);
            }
        }
    }

    fn commit(&mut self, pending: &Pending) {
        if self.mutant != Some(Mutant::EarlyAnswers) {
            self.check(pending);
        }
        for change in &pending.changes {
            self.committed.apply(change, 0);
        }
    }

    fn check(&mut self, pending: &Pending) {
        let nothing = BTreeMap::new();
        let reply = pending.reply.as_ref();
        let tenures = reply.map_or(&nothing, |(request, _)| &request.tenures);
        for change in &pending.changes {
            self.checks.committed(change, pending.resets, tenures);
        }
    }

    fn reply(&mut self, request: Rc<Request>, answer: Result<Answer, Refusal>) {
        let answer = answer.map(|mut answer| {
            if self.mutant == Some(Mutant::NeverFresh) {
                answer
                    .partitions
                    .iter_mut()
                    .for_each(|assigned| assigned.fresh = false);
            }
            let tenures = self.checks.told(request.poll.member, &answer);
            (answer, tenures)
        });
        let answer = Rc::new(answer);
        self.send(|| Event::Answer(request.clone(), answer.clone()));
    }

    /// Another coordinator takes over, with what is committed by then.
    fn replace_coordinator(&mut self) {
        self.checks.seen.note("coordinator replaced");
        let kept = self.rng.below(self.pending.len() as u64 + 1);
        for _ in 0..kept {
            if let Some(pending) = self.pending.pop_front() {
                self.commit(&pending);
                self.checks.seen.note("kept without its answer");
            }
        }
        if !self.pending.is_empty() {
            self.checks.seen.note("lost with its answer");
        }
        self.pending.clear();
        self.group = written(&self.committed);
        self.fold = self.committed.clone();
        self.began = self.rng.below(self.now + 1);
        let now = self.clock();
        self.group.resume(now);
        if self.mutant == Some(Mutant::ShortSessions) {
            let sessions = self.group.sessions.values_mut();
            sessions.for_each(|until| *until = now + 500);
            self.group.wake = now;
        }
        self.topics_changed();
    }

    fn topics_changed(&mut self) {
        let changes = self.group.topics_changed(&self.topics, self.clock());
        self.keep(changes, false, None);
    }

    /// The topic comes, grows, goes, or is made anew.
    fn change_topic(&mut self, name: &str) {
        let name: TopicName = name.parse().unwrap();
        match self.topics.get_mut(&name) {
            Some(shape) if self.rng.percent(70) => {
                shape.partitions += self.rng.between(1, 3) as u32
            }
            Some(_) => {
                self.topics.remove(&name);
            }
            None => {
                self.made += 1;
                let id = TopicId(Uuid::from_u128(self.made.into()));
                let partitions = self.rng.between(1, 6) as u32;
                self.topics.insert(name, Shape { id, partitions });
            }
        }
        self.topics_changed();
    }

    fn trouble(&mut self) {
        let living = |process: &&mut Process| !process.gone;
        let count = self.processes.iter_mut().filter(living).count() as u64;
        let chosen = self.rng.below(count.max(1)) as usize;
        let dice = self.rng.below(100);
        let (now, pause) = (self.now, self.rng.between(500, LATE));
        let Some(process) = self.processes.iter_mut().filter(living).nth(chosen) else {
            return self.start(None);
        };
        let seen = &mut self.checks.seen;
        match dice {
            0..15 => self.start(None),
            15..25 => {
                seen.note("died");
                process.gone = true;
            }
            25..40 => {
                // The older process may be alive yet.
                process.gone = self.rng.percent(70);
                if let Some(name) = process.instance.clone() {
                    seen.note("came back under its name");
                    let same = |p: &&mut Process| p.instance.as_ref() == Some(&name);
                    self.processes
                        .iter_mut()
                        .filter(same)
                        .for_each(|p| p.older = true);
                    return self.start(Some(name));
                }
                self.start(Some(format!("name-{now}")));
            }
            40..50 => {
                seen.note("paused");
                process.wakes = now + pause;
            }
            50..55 => {
                seen.note("left");
                process.gone = true;
                if let Some(member) = process.member {
                    self.send(|| Event::Leave(member));
                }
            }
            55..60 => {
                seen.note("changed its mind");
                let number = self
                    .processes
                    .iter()
                    .position(|p| !p.gone)
                    .unwrap_or_default();
                self.processes[number].wish = self.wish();
            }
            60..70 => {
                seen.note("topic changed");
                let name = ["orders", "bills"][self.rng.below(2) as usize];
                self.change_topic(name);
            }
            70..78 => self.reset(),
            78..92 => self.replace_coordinator(),
            _ => {
                seen.note("coordinator slept");
                self.wakes = now + pause;
            }
        }
    }

    fn reset(&mut self) {
        let shapes: Vec<Shape> = self.topics.values().copied().collect();
        let Some(shape) = shapes.first() else {
            return;
        };
        let partition = Partition(self.rng.below(shape.partitions.into()) as u32);
        let offset = Offset(self.rng.below(60));
        let offsets = Offsets::from([(shape.id, BTreeMap::from([(partition, offset)]))]);
        let changes = match self.mutant {
            Some(Mutant::SoftReset) => {
                let placed = Change::Committed(offsets);
                self.group.apply(&placed, self.clock());
                vec![placed]
            }
            _ => self.group.reset(&offsets, self.clock()),
        };
        self.keep(changes, true, None);
    }
}
