//! The timer alone, and in a seeded simulation of Raft's elections on slow disks.

use std::collections::BTreeSet;

use super::*;
use crate::testing::Rng;

const LEASE_MS: u64 = 800;
const TICK_MS: u64 = 20;
const SEEDS: u64 = 300;

fn in_term(term: u64) -> Observation {
    Observation {
        term,
        ..Observation::default()
    }
}

#[test]
fn the_timeout_doubles_with_each_term_until_one_commits() {
    let mut timer = ElectionTimer::new(LEASE_MS);
    let timeouts = [1, 2, 3, 4, 5, 6, 7, 8].map(|term| {
        timer.observe(in_term(term), 0, || 0);
        timer.expires_at().unwrap()
    });
    assert_eq!(
        timeouts,
        [400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 25_600]
    );
    let mut committed = in_term(8);
    committed.has_committed = true;
    timer.observe(committed, 0, || 0);
    assert_eq!(timer.expires_at(), Some(400));
}

#[test]
fn the_timeout_begins_when_the_vote_is_stored() {
    let (mut timer, mut storing) = (ElectionTimer::new(LEASE_MS), in_term(0));
    storing.is_storing_vote = true;
    timer.observe(storing, 0, || 0);
    assert_eq!(timer.expires_at(), None);
    timer.observe(in_term(0), 9_000, || 0);
    assert_eq!(timer.expires_at(), Some(9_400));
}

#[test]
fn a_voter_that_does_not_win_lets_a_held_out_node_try() {
    let (mut timer, mut led) = (ElectionTimer::new(LEASE_MS), in_term(0));
    let refusals = [10_000, 13_999, 14_000].map(|now| timer.refuses_held_out(now));
    assert_eq!(refusals, [true, true, false]);
    led.leader_contact_ms = Some(15_000);
    timer.observe(led, 15_000, || 0);
    assert!(timer.refuses_held_out(60_000));
}

#[derive(Clone, Copy)]
enum Message {
    PreVote,
    PreVoteGranted,
    Vote,
    VoteGranted,
    /// It names the candidate that its sender has voted for, and a voter of an earlier term adopts that vote.
    Refused(Option<usize>),
    Append,
    Appended,
}

/// A voter as openraft runs it: it handles no message while it stores a vote.
struct Voter {
    timer: ElectionTimer,
    write_ms: u64,
    log: u64,
    is_held_out: bool,
    term: u64,
    voted_for: Option<usize>,
    is_leader: bool,
    busy_until: u64,
    /// When Raft's own timer runs out, or the next heartbeat is due.
    due: u64,
    contact: Option<u64>,
    pre_votes: BTreeSet<usize>,
    votes: BTreeSet<usize>,
    appended: BTreeSet<usize>,
    /// The time of arrival, the sender and the term of each message.
    inbox: Vec<(u64, usize, u64, Message)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Without {
    Nothing,
    Timeout,
    Precedence,
}

/// The voters that run. They are a quorum of three or five.
struct World {
    voters: Vec<Voter>,
    quorum: usize,
    without: Without,
    rng: Rng,
    now: u64,
}

impl World {
    fn new(seed: u64, longest_write_ms: u64, without: Without) -> Self {
        let mut rng = Rng(seed);
        let quorum = 2 + rng.below(2);
        let voters = (0..quorum + rng.below(quorum)).map(|_| Voter {
            timer: ElectionTimer::new(LEASE_MS),
            write_ms: rng.below(longest_write_ms) >> (rng.below(3) * 3 / 2),
            log: 0,
            is_held_out: false,
            term: 0,
            voted_for: None,
            is_leader: false,
            busy_until: 0,
            due: rng.below(2 * LEASE_MS),
            contact: None,
            pre_votes: BTreeSet::new(),
            votes: BTreeSet::new(),
            appended: BTreeSet::new(),
            inbox: Vec::new(),
        });
        Self {
            voters: voters.collect(),
            quorum: quorum as usize,
            without,
            rng,
            now: 0,
        }
    }

    /// The first leader that commits an entry within ten minutes.
    fn run(&mut self) -> Option<usize> {
        while self.now < 600_000 {
            self.now += TICK_MS;
            for id in 0..self.voters.len() {
                self.step(id);
                if self.quorum <= self.voters[id].appended.len() {
                    return Some(id);
                }
            }
        }
        None
    }

    fn step(&mut self, id: usize) {
        let (now, voter) = (self.now, &mut self.voters[id]);
        let seen = Observation {
            term: voter.term,
            has_committed: false,
            is_storing_vote: now < voter.busy_until,
            leader_contact_ms: voter.contact,
        };
        voter.timer.observe(seen, now, || self.rng.below(u64::MAX));
        if seen.is_storing_vote {
            return;
        }
        let has_expired = voter.timer.expires_at().is_some_and(|at| at <= now);
        let term = voter.term;
        if voter.due <= now && voter.is_leader {
            voter.due = now + LEASE_MS / 4;
            self.broadcast(id, term, Message::Append);
        } else if voter.due <= now && (has_expired || self.without == Without::Timeout) {
            voter.due = now + LEASE_MS / 2 + self.rng.below(LEASE_MS / 2);
            voter.pre_votes = [id].into();
            self.broadcast(id, term + 1, Message::PreVote);
        }
        while self.voters[id].busy_until <= now
            && let Some(at) = self.voters[id].inbox.iter().position(|it| it.0 <= now)
        {
            let (_, from, term, message) = self.voters[id].inbox.remove(at);
            self.handle(id, from, term, message);
        }
    }

    fn handle(&mut self, id: usize, from: usize, term: u64, message: Message) {
        let (log, is_held_out) = (self.voters[from].log, self.voters[from].is_held_out);
        let (now, voter) = (self.now, &mut self.voters[id]);
        let is_leased = voter.contact.is_some_and(|at| now < at + LEASE_MS);
        let (own_term, voted_for) = (voter.term, voter.voted_for);
        let has_voted = (own_term, voted_for) == (term, Some(from));
        let would_vote = (own_term < term || has_voted) && voter.log <= log && !is_leased;
        match message {
            Message::PreVote => {
                let has_precedence = self.without != Without::Precedence
                    && is_held_out
                    && log <= voter.log
                    && voter.timer.refuses_held_out(now);
                match would_vote && !has_precedence {
                    true => self.send(id, from, term, Message::PreVoteGranted),
                    false => self.send(id, from, own_term, Message::Refused(voted_for)),
                }
            }
            Message::PreVoteGranted if term == own_term + 1 && !voter.pre_votes.is_empty() => {
                voter.pre_votes.insert(from);
                if self.quorum <= voter.pre_votes.len() {
                    self.store_vote(id, term, Some(id));
                    self.broadcast(id, term, Message::Vote);
                }
            }
            Message::Vote if would_vote => {
                if !has_voted {
                    self.store_vote(id, term, Some(from));
                }
                self.send(id, from, term, Message::VoteGranted);
            }
            Message::VoteGranted if term == own_term && voter.voted_for == Some(id) => {
                voter.votes.insert(from);
                if self.quorum <= voter.votes.len() {
                    (voter.is_leader, voter.due) = (true, now);
                    voter.pre_votes.clear();
                }
            }
            Message::Refused(candidate) if own_term < term => self.store_vote(id, term, candidate),
            Message::Append if own_term <= term => {
                if !has_voted {
                    self.store_vote(id, term, Some(from));
                }
                let voter = &mut self.voters[id];
                voter.contact = Some(now);
                voter.due = now + LEASE_MS * 3 / 2 + self.rng.below(LEASE_MS / 2);
                voter.pre_votes.clear();
                let stored = now.max(voter.busy_until) + voter.write_ms;
                (self.voters[from].inbox).push((stored, id, term, Message::Appended));
            }
            Message::Appended if term == own_term && voter.is_leader => {
                voter.appended.extend([id, from]);
            }
            _ => {}
        }
    }

    fn store_vote(&mut self, id: usize, term: u64, candidate: Option<usize>) {
        let voter = &mut self.voters[id];
        (voter.term, voter.voted_for, voter.is_leader) = (term, candidate, false);
        voter.busy_until = self.now + voter.write_ms;
        voter.due = self.now + LEASE_MS / 2 + self.rng.below(LEASE_MS / 2);
        (voter.contact, voter.votes) = (None, [id].into());
        voter.pre_votes.clear();
        voter.appended.clear();
    }

    fn broadcast(&mut self, from: usize, term: u64, message: Message) {
        for to in (0..self.voters.len()).filter(|to| *to != from) {
            self.send(from, to, term, message);
        }
    }

    fn send(&mut self, from: usize, to: usize, term: u64, message: Message) {
        let arrives = self.now.max(self.voters[from].busy_until) + self.rng.below(100);
        self.voters[to].inbox.push((arrives, from, term, message));
    }
}

#[test]
fn an_election_ends_on_any_disks_and_with_any_logs() {
    let ends = |seed, without| {
        let mut world = World::new(seed, 20_000, without);
        for voter in &mut world.voters {
            voter.log = world.rng.below(2);
        }
        world.voters[0].is_held_out = world.rng.below(2) == 0;
        world.run().is_some()
    };
    assert_eq!((0..SEEDS).find(|seed| !ends(*seed, Without::Nothing)), None);
    assert!((0..SEEDS).any(|seed| !ends(seed, Without::Timeout)));
}

#[test]
fn a_held_out_node_does_not_win_against_a_voter_with_the_same_log() {
    let healthy_wins = |seed, without| {
        let mut world = World::new(seed, 1_000, without);
        world.voters[0].is_held_out = true;
        world.voters[0].write_ms = world.rng.below(4_000);
        world.run().is_some_and(|winner| winner != 0)
    };
    assert_eq!(
        (0..SEEDS).find(|seed| !healthy_wins(*seed, Without::Nothing)),
        None
    );
    assert!((0..SEEDS).any(|seed| !healthy_wins(seed, Without::Precedence)));
}
