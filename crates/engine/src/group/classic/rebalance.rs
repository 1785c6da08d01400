//! The state of a classic group, its rebalances and its timeouts.

use std::collections::BTreeMap;

use pilgrimage_core::types::TopicId;
use serde::{Deserialize, Serialize, Serializer};

use super::stored::{Generation, Member};
use super::{Effects, Joined, JoinedMember, Refusal, Reply, State, Synced, Ticket};
use crate::group::MemberId;
use crate::group::upkeep::ASLEEP_MS;

/// How long the first rebalance waits after each join, so that members which start together rebalance once.
pub(super) const INITIAL_DELAY_MS: u64 = 300;
/// The longest total of those waits.
pub(super) const INITIAL_DELAY_MAX_MS: u64 = 3_000;

/// The classic members of a group. Only `stored` is serialised.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Generation")]
pub(in crate::group) struct Classic {
    /// While the group is stable or empty, this is the current generation.
    pub(in crate::group) stored: Generation,
    pub(super) phase: Phase,
    pub(in crate::group) generation: i32,
    pub(in crate::group) protocol_type: String,
    pub(in crate::group) protocol: String,
    pub(super) leader: Option<MemberId>,
    pub(super) members: BTreeMap<MemberId, Session>,
    /// Ids from [`Refusal::MemberIdRequired`], and when they expire. A rebalance does not wait for them.
    pub(super) pending: BTreeMap<MemberId, u64>,
    /// When members that have not rejoined (while preparing) or synced (afterwards) are removed.
    deadline: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Empty,
    /// The first rebalance, which collects members until `until`, and no longer than `latest`.
    Collecting {
        until: u64,
        latest: u64,
    },
    Preparing,
    Completing,
    Stable,
}

#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) member: Member,
    /// When the session ends, unless the member is `waiting`.
    pub(super) expires: u64,
    /// Its join while a rebalance is prepared, or its sync while one is completed.
    pub(super) waiting: Option<Ticket>,
    /// Whether it has requested its assignment in this generation.
    pub(super) synced: bool,
}

impl Session {
    pub(super) fn new(member: Member) -> Self {
        Self {
            member,
            expires: 0,
            waiting: None,
            synced: true,
        }
    }

    pub(super) fn renew(&mut self, now: u64) {
        self.expires = now + self.member.session_ms;
    }

    /// Replies to the request that waits, if any. The member could not send heartbeats meanwhile.
    pub(super) fn reply(&mut self, reply: Reply, now: u64, effects: &mut Effects) {
        if let Some(ticket) = self.waiting.take() {
            effects.replies.push((ticket, reply));
            self.renew(now);
        }
    }

    /// Holds a request, in place of one that the client has given up.
    pub(super) fn wait(&mut self, ticket: Ticket, now: u64, effects: &mut Effects) {
        self.reply(Reply::Refused(Refusal::RebalanceInProgress), now, effects);
        self.waiting = Some(ticket);
    }
}

impl From<Generation> for Classic {
    fn from(stored: Generation) -> Self {
        let members = stored.members.iter();
        let members = members.map(|(id, member)| (*id, Session::new(member.clone())));
        Self {
            phase: match stored.has_members() {
                // It has just returned from KIP-848 (G12).
                true if stored.leader.is_none() => Phase::Preparing,
                true => Phase::Stable,
                false => Phase::Empty,
            },
            generation: stored.number,
            protocol_type: stored.protocol_type.clone(),
            protocol: stored.protocol.clone(),
            leader: stored.leader,
            members: members.collect(),
            stored,
            ..Self::default()
        }
    }
}

impl Serialize for Classic {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.stored.serialize(to)
    }
}

impl Classic {
    pub(super) fn state(&self) -> State {
        match self.phase {
            Phase::Empty => State::Empty,
            Phase::Collecting { .. } | Phase::Preparing => State::PreparingRebalance,
            Phase::Completing => State::CompletingRebalance,
            Phase::Stable => State::Stable,
        }
    }

    /// Whether the group's offsets in the topic must not expire.
    pub(in crate::group) fn uses(&self, topic: TopicId) -> bool {
        !matches!(self.phase, Phase::Empty | Phase::Stable) || self.stored.reads(topic)
    }

    /// Restarts every timeout, for a coordinator that could not hear the members.
    pub(in crate::group) fn resume(&mut self, now: u64) {
        self.members.values_mut().for_each(|it| it.renew(now));
        self.restart_deadline(now);
    }

    fn restart_deadline(&mut self, now: u64) {
        let timeouts = self.members.values().map(|it| it.member.rebalance_ms);
        self.deadline = now + timeouts.max().unwrap_or(0);
    }

    pub(super) fn tick(&mut self, now: u64, effects: &mut Effects) {
        self.pending.retain(|_, expires| now < *expires);
        let idle = self.members.values().filter(|it| it.waiting.is_none());
        if idle.map(|it| it.expires).any(|at| at + ASLEEP_MS < now) {
            self.resume(now);
        }
        let (phase, is_late) = (self.phase, self.deadline <= now);
        let before = self.members.len();
        self.members.retain(|_, session| {
            let missed_deadline = match phase {
                // A static member may be restarting, and stays until its session ends.
                Phase::Preparing => is_late && session.member.instance.is_none(),
                Phase::Completing | Phase::Stable => is_late && !session.synced,
                Phase::Empty | Phase::Collecting { .. } => false,
            };
            session.waiting.is_some() || !(missed_deadline || session.expires <= now)
        });
        if self.members.len() < before {
            self.prepare(now, effects);
        }
        self.try_complete(now, effects);
    }

    /// Begins a rebalance, unless one is being prepared.
    pub(super) fn prepare(&mut self, now: u64, effects: &mut Effects) {
        let until = now + INITIAL_DELAY_MS;
        match self.phase {
            Phase::Empty => {
                let latest = now + INITIAL_DELAY_MAX_MS;
                self.phase = Phase::Collecting { until, latest };
            }
            Phase::Collecting { latest, .. } => {
                let until = until.min(latest);
                self.phase = Phase::Collecting { until, latest };
            }
            Phase::Preparing => {}
            Phase::Completing | Phase::Stable => {
                for session in self.members.values_mut() {
                    session.reply(Reply::Refused(Refusal::RebalanceInProgress), now, effects);
                }
                self.phase = Phase::Preparing;
                self.restart_deadline(now);
            }
        }
    }

    /// Begins the next generation if the rebalance has nobody left to wait for.
    pub(super) fn try_complete(&mut self, now: u64, effects: &mut Effects) {
        let has_joined = |session: &Session| session.waiting.is_some();
        let is_due = match self.phase {
            Phase::Collecting { until, .. } => until <= now || self.members.is_empty(),
            Phase::Preparing => {
                let is_late = self.deadline <= now;
                let mut members = self.members.values();
                members.all(|it| has_joined(it) || (is_late && it.member.instance.is_some()))
            }
            Phase::Empty | Phase::Completing | Phase::Stable => false,
        };
        if !is_due {
            return;
        }
        let joined = self.members.iter().filter(|(_, it)| has_joined(it));
        let leader = joined
            .map(|(id, _)| *id)
            .min_by_key(|id| Some(*id) != self.leader);
        if leader.is_none() && !self.members.is_empty() {
            return self.restart_deadline(now);
        }
        self.leader = leader;
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol = self.select_protocol();
        if self.members.is_empty() {
            self.phase = Phase::Empty;
            return self.store(effects);
        }
        self.phase = Phase::Completing;
        self.restart_deadline(now);
        let replies: Vec<_> = self.members.keys().map(|id| self.joined(*id)).collect();
        for (session, joined) in self.members.values_mut().zip(replies) {
            session.member.missed_rebalance = !has_joined(session);
            session.synced = false;
            session.reply(Reply::Joined(joined), now, effects);
        }
    }

    /// The protocol that most members prefer among those that all support. The leader's order breaks a tie.
    pub(super) fn select_protocol(&self) -> String {
        let members = || self.members.values().map(|it| &it.member);
        let leader = self.leader.and_then(|id| self.members.get(&id));
        let offered = leader.iter().flat_map(|it| &it.member.protocols);
        let mut votes: Vec<(&str, usize)> = offered
            .filter(|it| members().all(|member| member.metadata(&it.name).is_some()))
            .map(|it| (it.name.as_str(), 0))
            .collect();
        for member in members() {
            let mut names = member.protocols.iter().map(|it| &it.name);
            let choice = names.find_map(|name| votes.iter().position(|(it, _)| it == name));
            if let Some(choice) = choice {
                votes[choice].1 += 1;
            }
        }
        let winner = votes.iter().rev().max_by_key(|(_, count)| *count);
        winner.map_or_else(String::new, |(name, _)| (*name).to_owned())
    }

    /// The current generation, as this member is told it.
    pub(super) fn joined(&self, member: MemberId) -> Joined {
        let shown = (self.leader == Some(member)).then_some(&self.members);
        let members = shown.into_iter().flatten().map(|(id, it)| JoinedMember {
            member: *id,
            instance: it.member.instance.clone(),
            metadata: it
                .member
                .metadata(&self.protocol)
                .cloned()
                .unwrap_or_default(),
        });
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.unwrap_or(member),
            skip_assignment: false,
            member,
            members: members.collect(),
        }
    }

    /// Replies to the syncs that wait.
    pub(super) fn send_assignments(&mut self, now: u64, effects: &mut Effects) {
        for session in self.members.values_mut().filter(|it| it.waiting.is_some()) {
            let synced = Synced {
                protocol_type: self.protocol_type.clone(),
                protocol: self.protocol.clone(),
                assignment: session.member.assigned.bytes.clone(),
            };
            session.reply(Reply::Synced(synced), now, effects);
        }
    }

    pub(super) fn store(&mut self, effects: &mut Effects) {
        let members = self.members.iter();
        self.stored = Generation {
            number: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader,
            members: members.map(|(id, it)| (*id, it.member.clone())).collect(),
        };
        effects.store = true;
    }
}
