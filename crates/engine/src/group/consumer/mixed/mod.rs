//! Classic members in a group that uses KIP-848, so that a group can change its protocol one member at a time (PROTOCOL G12).
//!
//! The coordinator assigns their partitions, and none of them is a leader. A member whose assignment has changed is
//! told to join again, alone. Its join says which partitions it still reads, and its sync brings the new assignment.

mod convert;
mod member;
#[cfg(test)]
mod tests;

pub(in crate::group) use member::{ClassicMember, subscribed};

use pilgrimage_kafka_wire::CONSUMER_PROTOCOL_TYPE;

use super::{Claims, admit, identify, named, release};
use crate::group::classic::{
    self, Effects, Join, Joined, Leaving, NO_COMMON_PROTOCOL, Protocol, Refusal, Sender,
    SyncRequest, Synced,
};
use crate::group::state::Member;
use crate::group::{Group, MemberId, Topics};

const NOT_A_CONSUMER: Refusal = Refusal::InconsistentProtocol(
    "only plain consumers can share a group with group.protocol=consumer, and not Streams, Connect or an assignor that sends its own data",
);

/// The classic member with this id.
pub(super) fn find<'a>(group: &'a Group, member: &str) -> Option<(MemberId, &'a ClassicMember)> {
    let id = member.parse().ok()?;
    Some((id, group.members.get(&id)?.classic()?))
}

/// A group at one moment, for one request of the classic protocol.
pub(in crate::group) struct MixedGroup<'a> {
    pub(in crate::group) group: &'a mut Group,
    pub(in crate::group) now: u64,
    pub(in crate::group) effects: &'a mut Effects,
}

impl MixedGroup<'_> {
    pub(in crate::group) fn join(
        &mut self,
        join: &Join,
        fresh: MemberId,
        topics: &Topics,
    ) -> Result<Joined, Refusal> {
        let mut sent = classic::validate(join)?;
        if join.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return Err(NOT_A_CONSUMER);
        }
        let (id, predecessor) = self.id_for(join, fresh, sent.session_ms)?;
        let protocol = self.common_protocol(&sent.protocols, predecessor.unwrap_or(id))?;
        let known = self.group.members.get(&id);
        sent.instance = known.map_or(sent.instance, |it| it.instance.clone());

        let latest = self.latest_generation();
        let previous = known
            .and_then(Member::classic)
            .map_or(latest, |it| it.generation);
        // A new generation fences the member's commits for the partitions that it gives up.
        let generation = latest.max(previous.saturating_add(self.is_revoking(id).into()));
        let mut member =
            Member::from_classic(id, &sent, [previous, generation], self.group.generation + 1)?;
        member.replaced.extend(predecessor);
        let (group, changes) = (&mut *self.group, &mut self.effects.changes);
        let change = admit(group, (id, member), predecessor, topics)?;
        group.take(change, changes, self.now);

        let claims = Claims {
            partitions: member::owned(&sent.protocols, topics),
            ..Claims::default()
        };
        release(group, id, &claims, changes, self.now);
        group.claims.remove(&id);
        Ok(joined(id, generation, protocol))
    }

    /// The member's id from now on, and the static member that it replaces.
    fn id_for(
        &mut self,
        join: &Join,
        fresh: MemberId,
        session_ms: u64,
    ) -> Result<(MemberId, Option<MemberId>), Refusal> {
        let instance = join.instance.as_deref();
        if instance.is_none() {
            let offers = self.group.classic.get_or_insert_default();
            if let Some(id) = offers.take_offered_id(&join.member) {
                return Ok((id, None));
            }
            if join.member.is_empty() && join.require_member_id {
                return Err(offers.offer_id(fresh, self.now + session_ms));
            }
        }
        match join.member.is_empty() {
            true => Ok((fresh, named(self.group, instance).map(|(id, _)| id))),
            false => Ok((self.identify(&join.member, instance)?.0, None)),
        }
    }

    /// The first of `protocols` that all other classic members support. They need one when the group is classic again.
    fn common_protocol(&self, protocols: &[Protocol], own: MemberId) -> Result<String, Refusal> {
        let others = self.group.members.iter().filter(|(id, _)| **id != own);
        let others = others.filter_map(|(_, member)| member.classic());
        let mut names = protocols.iter().map(|it| &it.name);
        let common = names.find(|name| others.clone().all(|it| it.supports(name)));
        common.cloned().ok_or(NO_COMMON_PROTOCOL)
    }

    pub(in crate::group) fn sync(&mut self, sync: &SyncRequest) -> Result<Synced, Refusal> {
        let (id, member) = self.check_sender(&sync.sender)?;
        let protocol = match &sync.protocol {
            Some(name) if member.supports(name) => name.clone(),
            Some(_) => return Err(NO_COMMON_PROTOCOL),
            None => self.common_protocol(&member.protocols, id)?,
        };
        self.group.hear(id, self.now);
        Ok(Synced {
            protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
            protocol,
            assignment: member::assignment(self.group, id)?.bytes,
        })
    }

    pub(in crate::group) fn heartbeat(&mut self, sender: &Sender) -> Result<(), Refusal> {
        let (id, _) = self.check_sender(sender)?;
        self.group.hear(id, self.now);
        let is_all_classic = self.group.members.values().all(|it| it.classic().is_some());
        // Sticky assignors ignore the partitions of a member in an older generation, so all must have the same one first.
        let needed = is_all_classic.then(|| self.latest_generation());
        if self.must_rejoin(id, needed) {
            return Err(self.demand_join(id));
        }
        self.group.claims.remove(&id);
        if is_all_classic
            && !self
                .group
                .members
                .keys()
                .any(|id| self.must_rejoin(*id, needed))
        {
            self.downgrade()?;
            return Err(Refusal::RebalanceInProgress);
        }
        Ok(())
    }

    /// Tells a member to join again, and removes it once it has not done so for its rebalance timeout.
    fn demand_join(&mut self, id: MemberId) -> Refusal {
        let consumer = self
            .group
            .members
            .get(&id)
            .and_then(|it| it.consumer.as_ref());
        let deadline = self.now + consumer.map_or(0, |it| it.rebalance_ms);
        let claims = self.group.claims.entry(id).or_default();
        if self.now <= *claims.deadline.get_or_insert(deadline) {
            return Refusal::RebalanceInProgress;
        }
        self.effects
            .changes
            .extend(self.group.lose(vec![id], self.now));
        Refusal::UnknownMember
    }

    /// Removes members of either protocol, as admin clients expect.
    pub(in crate::group) fn leave(&mut self, members: &[Leaving]) -> Vec<Result<(), Refusal>> {
        let found = members
            .iter()
            .map(|it| match named(self.group, it.instance.as_deref()) {
                Some((id, _)) if it.member.is_empty() => Ok(id),
                _ => identify(self.group, &it.member, it.instance.as_deref()),
            });
        let found: Vec<_> = found.collect();
        let ids = found.iter().flatten().copied().collect();
        self.effects.changes.extend(self.group.lose(ids, self.now));
        found.into_iter().map(|it| it.map(drop)).collect()
    }

    fn must_rejoin(&self, id: MemberId, needed_generation: Option<i32>) -> bool {
        self.group.members.get(&id).is_some_and(|member| {
            self.is_revoking(id)
                || self
                    .group
                    .slots_of(id)
                    .any(|(.., it)| it.is_news(member.joined))
                || member.classic().map(|it| it.generation) < needed_generation
        })
    }

    fn is_revoking(&self, id: MemberId) -> bool {
        self.group.slots_of(id).any(|(.., it)| it.next.is_some())
    }

    fn latest_generation(&self) -> i32 {
        let members = self.group.members.values().filter_map(Member::classic);
        let before = self.group.classic.as_ref().map(|it| it.generation);
        members
            .map(|it| it.generation)
            .chain(before)
            .fold(1, i32::max)
    }

    fn identify(
        &self,
        member: &str,
        instance: Option<&str>,
    ) -> Result<(MemberId, &ClassicMember), Refusal> {
        identify(self.group, member, instance)?;
        find(self.group, member).ok_or(Refusal::UnknownMember)
    }

    fn check_sender(&self, sender: &Sender) -> Result<(MemberId, &ClassicMember), Refusal> {
        let (id, member) = self.identify(&sender.member, sender.instance.as_deref())?;
        match sender.generation {
            it if it == member.generation => Ok((id, member)),
            // It has not had the response to its join, and need not drop its partitions for that.
            it if it == member.previous => Err(Refusal::RebalanceInProgress),
            _ => Err(Refusal::IllegalGeneration),
        }
    }
}

fn joined(member: MemberId, generation: i32, protocol: String) -> Joined {
    Joined {
        generation,
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocol,
        // Any other id keeps the member from computing an assignment.
        leader: MemberId(!member.0),
        skip_assignment: false,
        member,
        members: Vec::new(),
    }
}
