//! A process that reads as a member of the group, as a careful client does.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::*;

use super::Rng;
use super::checks::{Checks, Place};
use crate::group::*;

/// How long a process waits for an answer before it asks again.
const PATIENCE: u64 = 800;

/// What a process has of a partition.
#[derive(Debug, Clone, Copy)]
struct Hold {
    /// The next record that it reads.
    position: u64,
    tenure: u64,
    /// Whether the last answer had it. If not, it goes with the next poll.
    told: bool,
}

/// A poll that is on its way.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) process: usize,
    pub(super) sent: u64,
    pub(super) poll: Poll,
    /// In which tenures it was read what is committed.
    pub(super) tenures: BTreeMap<Place, u64>,
}

/// An answer, with the numbers of the tenures in which it lets a process read.
pub(super) type Heard = Result<(Answer, BTreeMap<Place, u64>), Refusal>;

#[derive(Debug)]
pub(super) struct Process {
    pub(super) wish: Subscription,
    pub(super) instance: Option<String>,
    session: u64,
    /// Keeps the id with which it first asked, so that it joins once however often it asks.
    draws: bool,
    pub(super) member: Option<MemberId>,
    generation: u64,
    /// What its last answer said.
    told: BTreeSet<Place>,
    holds: BTreeMap<Place, Hold>,
    /// How far it is, and in which tenure, where that is not known to be committed.
    finished: BTreeMap<Place, (u64, u64)>,
    /// When it sent the poll whose answer it waits for.
    waits: Option<u64>,
    /// When its session may end.
    until: u64,
    /// When it goes on after a pause.
    pub(super) wakes: u64,
    /// Another process was started under its name.
    pub(super) older: bool,
    pub(super) gone: bool,
}

impl Process {
    pub(super) fn new(wish: Subscription, instance: Option<String>, rng: &mut Rng) -> Self {
        Self {
            wish,
            instance,
            session: 2_000,
            draws: rng.percent(50),
            member: None,
            generation: 0,
            told: BTreeSet::new(),
            holds: BTreeMap::new(),
            finished: BTreeMap::new(),
            waits: None,
            until: 0,
            wakes: 0,
            older: false,
            gone: false,
        }
    }

    /// The partitions that it may be reading.
    pub(super) fn reads(&self, now: u64) -> impl Iterator<Item = Place> {
        let reads = !self.gone && now < self.until;
        self.holds.keys().copied().filter(move |_| reads)
    }

    /// Reads on, and polls if it is time to.
    pub(super) fn act(
        &mut self,
        process: usize,
        fresh: MemberId,
        now: u64,
        rng: &mut Rng,
        checks: &mut Checks,
    ) -> Option<Request> {
        if self.until <= now {
            self.holds.clear();
        }
        for (place, hold) in &mut self.holds {
            let to = hold.position + rng.below(4);
            if hold.position < to {
                checks.work(*place, hold.tenure, hold.position, to);
                hold.position = to;
                self.finished.insert(*place, (to, hold.tenure));
            }
        }
        if self.waits.is_some_and(|sent| now < sent + PATIENCE) {
            return None;
        }
        self.holds.retain(|_, hold| hold.told);
        self.waits = Some(now);
        let member = self.member.unwrap_or(fresh);
        if self.draws {
            self.member = Some(member);
        }
        let mut commits = Offsets::new();
        for ((topic, partition), (offset, _)) in &self.finished {
            let of_topic = commits.entry(*topic).or_default();
            of_topic.insert(Partition(*partition), Offset(*offset));
        }
        let tenures = self.finished.iter();
        Some(Request {
            process,
            sent: now,
            tenures: tenures
                .map(|(place, (_, tenure))| (*place, *tenure))
                .collect(),
            poll: Poll {
                member,
                generation: self.generation,
                commits,
                subscription: Some(self.wish.clone()),
                instance: self.instance.clone(),
                client: None,
                session_ms: self.session,
                start: None,
            },
        })
    }

    /// Takes an answer, unless it has given up waiting for it.
    pub(super) fn hear(&mut self, request: &Request, answer: &Heard, checks: &mut Checks) {
        if self.waits != Some(request.sent) {
            return;
        }
        self.waits = None;
        match answer {
            Ok((answer, tenures)) => {
                let places = answer.partitions.iter().map(|a| (a.topic, a.partition.0));
                let places: BTreeSet<Place> = places.collect();
                if self.told != places && !answer.changed {
                    checks.fail(format!("{:?} became {places:?} unnoticed", self.told));
                }
                self.told = places;
                self.member = Some(request.poll.member);
                self.generation = answer.generation;
                self.until = request.sent + self.session;
                self.holds.values_mut().for_each(|hold| hold.told = false);
                for assigned in &answer.partitions {
                    let place = (assigned.topic, assigned.partition.0);
                    let anew = Hold {
                        position: assigned.offset.unwrap_or_default().0,
                        tenure: 0,
                        told: true,
                    };
                    let hold = self.holds.entry(place).or_insert(anew);
                    if assigned.fresh {
                        *hold = anew;
                        self.finished.remove(&place);
                    }
                    hold.told = true;
                    hold.tenure = tenures[&place];
                }
                let sent = &request.tenures;
                let finished = &request.poll.commits;
                let is_kept = |(topic, partition): &Place, offset: u64| {
                    let sent = finished
                        .get(topic)
                        .and_then(|t| t.get(&Partition(*partition)));
                    sent == Some(&Offset(offset))
                };
                self.finished.retain(|place, (offset, tenure)| {
                    !(is_kept(place, *offset) && sent.get(place) == Some(tenure))
                });
            }
            Err(Refusal::Stale { .. } | Refusal::NotOwner { .. }) => self.finished.clear(),
            Err(Refusal::Fenced(_)) if self.older => self.gone = true,
            Err(_) => {
                self.member = None;
                self.generation = 0;
                self.told.clear();
                self.holds.clear();
                self.finished.clear();
            }
        }
    }
}
