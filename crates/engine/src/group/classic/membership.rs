//! The requests of members: join, sync, heartbeat and leave.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use pilgrimage_core::types::limits;

use super::rebalance::{Classic, Phase, Session};
use super::stored::{Assigned, Member};
use super::{
    Effects, Join, Joined, Leaving, Protocol, Refusal, Reply, Sender, State, SyncRequest, Ticket,
};
use crate::group::{MemberId, Topics};

const SESSION_MS: RangeInclusive<u64> = 1_000..=3_600_000;

pub(in crate::group) const NO_COMMON_PROTOCOL: Refusal = Refusal::InconsistentProtocol(
    "none of the member's protocols is supported by all other members",
);

/// A client's text that is only shown, also on terminals.
pub(in crate::group) fn printable(text: &str) -> String {
    let chars = text.chars().filter(|it| !it.is_control());
    chars.take(limits::CLASSIC_NAME_BYTES).collect()
}

/// The member that a join describes.
pub(in crate::group) fn validate(join: &Join) -> Result<Member, Refusal> {
    let session_ms = u64::try_from(join.session_timeout_ms).ok();
    let session_ms = session_ms.filter(|ms| SESSION_MS.contains(ms));
    let session_ms = session_ms.ok_or(Refusal::InvalidSessionTimeout)?;
    if join.protocol_type.is_empty() || join.protocols.is_empty() {
        let why = "a member needs a protocol type and at least one protocol";
        return Err(Refusal::InconsistentProtocol(why));
    }
    let names = join.protocols.iter().map(|protocol| &protocol.name);
    let mut names = names.chain(&join.instance).chain([&join.protocol_type]);
    if limits::CLASSIC_PROTOCOLS < join.protocols.len()
        || !names.all(|name| (1..=limits::CLASSIC_NAME_BYTES).contains(&name.len()))
    {
        return Err(Refusal::InvalidRequest);
    }
    let protocols = join.protocols.iter().map(|protocol| Protocol {
        name: protocol.name.clone(),
        // A slice would keep the whole request in memory.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    Ok(Member {
        instance: join.instance.clone(),
        client_id: printable(&join.client_id),
        host: printable(&join.host),
        session_ms,
        rebalance_ms: u64::try_from(join.rebalance_timeout_ms).unwrap_or(session_ms),
        protocols: protocols.collect(),
        assigned: Assigned::default(),
        missed_rebalance: false,
    })
}

impl Classic {
    /// Unless it fails, `ticket` gets a reply now or later.
    pub(super) fn join(
        &mut self,
        ticket: Ticket,
        join: &Join,
        fresh: MemberId,
        now: u64,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let mut member = validate(join)?;
        let instance = join.instance.as_deref();
        let pending = join.member.parse().ok();
        let pending = pending.filter(|id| instance.is_none() && self.pending.contains_key(id));
        // The member's id from now on, and the one that it has had.
        let (id, previous) = match pending {
            Some(id) => (id, None),
            None if join.member.is_empty() => (fresh, instance.and_then(|it| self.named(it))),
            None => {
                let id = self.identify(&join.member, instance)?;
                // It may still claim partitions that have gone to others. This error makes a client drop them.
                if self.session(id)?.member.missed_rebalance {
                    return Err(Refusal::UnknownMember);
                }
                (id, Some(id))
            }
        };
        self.check_fits(&join.protocol_type, &member, previous)?;
        if join.member.is_empty() && instance.is_none() && join.require_member_id {
            return Err(self.offer_id(id, now + member.session_ms));
        }

        self.pending.remove(&id);
        self.protocol_type.clone_from(&join.protocol_type);
        let is_restart = previous.is_some_and(|previous| previous != id);
        let old_leader = self.leader;
        let (mut is_unchanged, mut synced) = (false, true);
        if let Some(mut old) = previous.and_then(|previous| self.members.remove(&previous)) {
            let refusal = match is_restart {
                true => Refusal::FencedInstance,
                false => Refusal::RebalanceInProgress,
            };
            old.reply(Reply::Refused(refusal), now, effects);
            is_unchanged = !is_restart && old.member.protocols == member.protocols;
            synced = old.synced || is_restart;
            member.assigned = old.member.assigned;
            member.instance = old.member.instance;
            if self.leader == previous {
                self.leader = Some(id);
            }
        }
        let mut session = Session::new(member);
        session.synced = synced;
        session.renew(now);
        self.members.insert(id, session);
        // Otherwise the next coordinator would know the old id, and fence the new process.
        if let Some(instance) = instance.filter(|_| join.member.is_empty()) {
            effects.store |= self.stored.rename(instance, id);
        }

        let joined = match self.phase {
            Phase::Stable if is_restart && self.select_protocol() == self.protocol => {
                self.store(effects);
                match join.can_skip_assignment {
                    true => Joined {
                        skip_assignment: self.leader == Some(id),
                        ..self.joined(id)
                    },
                    // The old id keeps a restarted leader from computing an assignment that would not be used.
                    false => Joined {
                        leader: old_leader.unwrap_or(id),
                        members: Vec::new(),
                        ..self.joined(id)
                    },
                }
            }
            // The member has lost the reply. A leader rejoins a stable group to have it rebalanced.
            Phase::Stable if is_unchanged && self.leader != Some(id) => self.joined(id),
            Phase::Completing if is_unchanged => self.joined(id),
            _ => {
                self.prepare(now, effects);
                self.session(id)?.wait(ticket, now, effects);
                self.try_complete(now, effects);
                return Ok(());
            }
        };
        effects.replies.push((ticket, Reply::Joined(joined)));
        Ok(())
    }

    /// The refusal that gives a new member the id with which it may join until `expires`.
    pub(in crate::group) fn offer_id(&mut self, id: MemberId, expires: u64) -> Refusal {
        if limits::GROUP_MEMBERS <= self.pending.len() {
            return Refusal::Full;
        }
        self.pending.insert(id, expires);
        Refusal::MemberIdRequired(id)
    }

    /// Uses up that id, if it was offered.
    pub(in crate::group) fn take_offered_id(&mut self, member: &str) -> Option<MemberId> {
        let id = member.parse().ok()?;
        self.pending.remove(&id).map(|_| id)
    }

    /// Whether `member` can be in the group, in place of `previous`.
    fn check_fits(
        &self,
        protocol_type: &str,
        member: &Member,
        previous: Option<MemberId>,
    ) -> Result<(), Refusal> {
        let others = self.members.iter().filter(|(id, _)| Some(**id) != previous);
        let others = others.map(|(_, session)| &session.member);
        if !self.members.is_empty() && protocol_type != self.protocol_type {
            let why = "the group's members have another protocol type";
            return Err(Refusal::InconsistentProtocol(why));
        }
        let is_common = |it: &Protocol| others.clone().all(|o| o.metadata(&it.name).is_some());
        if !member.protocols.iter().any(is_common) {
            return Err(NO_COMMON_PROTOCOL);
        }
        if previous.is_none() && limits::GROUP_MEMBERS <= self.members.len() {
            return Err(Refusal::Full);
        }
        let bytes: usize = others.chain([member]).map(Member::join_bytes).sum();
        match bytes <= limits::CLASSIC_GROUP_BYTES {
            true => Ok(()),
            false => Err(Refusal::TooLarge),
        }
    }

    /// Unless it fails, `ticket` gets a reply now or later.
    pub(super) fn sync(
        &mut self,
        ticket: Ticket,
        sync: &SyncRequest,
        topics: &Topics,
        now: u64,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let id = self.check_sender(&sync.sender)?;
        if self.state() == State::PreparingRebalance {
            return Err(Refusal::RebalanceInProgress);
        }
        let differs = |sent: &Option<String>, own: &str| sent.as_ref().is_some_and(|it| it != own);
        if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol, &self.protocol)
        {
            let why = "the group has selected another protocol";
            return Err(Refusal::InconsistentProtocol(why));
        }
        if self.phase == Phase::Completing && self.leader == Some(id) {
            self.assign(sync, topics)?;
            self.phase = Phase::Stable;
            self.store(effects);
        }
        let session = self.session(id)?;
        session.synced = true;
        session.wait(ticket, now, effects);
        if self.phase == Phase::Stable {
            self.send_assignments(now, effects);
        }
        Ok(())
    }

    fn assign(&mut self, sync: &SyncRequest, topics: &Topics) -> Result<(), Refusal> {
        let mut assigned = BTreeMap::new();
        for assignment in &sync.assignments {
            if let Ok(id) = self.identify(&assignment.member, None) {
                assigned.insert(id, Assigned::new(assignment, topics));
            }
        }
        if limits::CLASSIC_GROUP_BYTES < assigned.values().map(Assigned::size).sum::<usize>() {
            return Err(Refusal::TooLarge);
        }
        for (id, session) in &mut self.members {
            session.member.assigned = assigned.remove(id).unwrap_or_default();
        }
        Ok(())
    }

    pub(super) fn heartbeat(&mut self, sender: &Sender, now: u64) -> Result<(), Refusal> {
        let id = self.check_sender(sender)?;
        self.session(id)?.renew(now);
        match self.state() {
            State::PreparingRebalance => Err(Refusal::RebalanceInProgress),
            State::Empty | State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    pub(super) fn leave(
        &mut self,
        members: &[Leaving],
        now: u64,
        effects: &mut Effects,
    ) -> Vec<Result<(), Refusal>> {
        let before = self.members.len();
        let results = members.iter().map(|it| self.remove(it, now, effects));
        let results = results.collect();
        if self.members.len() < before {
            self.prepare(now, effects);
            self.try_complete(now, effects);
        }
        results
    }

    fn remove(&mut self, who: &Leaving, now: u64, effects: &mut Effects) -> Result<(), Refusal> {
        if self.take_offered_id(&who.member).is_some() {
            return Ok(());
        }
        let id = match who.instance.as_deref() {
            Some(instance) if who.member.is_empty() => self.named(instance),
            instance => Some(self.identify(&who.member, instance)?),
        };
        let session = id.and_then(|id| self.members.remove(&id));
        let mut session = session.ok_or(Refusal::UnknownMember)?;
        session.reply(Reply::Refused(Refusal::UnknownMember), now, effects);
        Ok(())
    }

    /// The sender's id, if it is a member and in the current generation.
    pub(super) fn check_sender(&self, sender: &Sender) -> Result<MemberId, Refusal> {
        let id = self.identify(&sender.member, sender.instance.as_deref())?;
        // A member that missed the rebalance may have this number from a former coordinator, which never stored it.
        let has_joined = self
            .members
            .get(&id)
            .is_some_and(|it| !it.member.missed_rebalance);
        match has_joined && sender.generation == self.generation {
            true => Ok(id),
            false => Err(Refusal::IllegalGeneration),
        }
    }

    fn identify(&self, member: &str, instance: Option<&str>) -> Result<MemberId, Refusal> {
        let id = member.parse().ok().filter(|id| {
            let own = self.members.get(id).map(|it| it.member.instance.as_deref());
            own.is_some_and(|own| instance.is_none() || own == instance)
        });
        id.ok_or_else(|| match instance.and_then(|it| self.named(it)) {
            Some(_) => Refusal::FencedInstance,
            None => Refusal::UnknownMember,
        })
    }

    /// The static member of that name.
    fn named(&self, instance: &str) -> Option<MemberId> {
        let mut members = self.members.iter();
        let found = members.find(|(_, it)| it.member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| *id)
    }

    pub(super) fn session(&mut self, id: MemberId) -> Result<&mut Session, Refusal> {
        self.members.get_mut(&id).ok_or(Refusal::UnknownMember)
    }
}
