//! Gives up the members of a group that changes to KIP-848, and takes them back (PROTOCOL G12).

use std::collections::BTreeMap;

use pilgrimage_kafka_wire::CONSUMER_PROTOCOL_TYPE;

use super::rebalance::Phase;
use super::{Classic, Effects, Generation, Member, Ticket};
use crate::group::MemberId;

impl Classic {
    /// The members that have joined the current generation, or wait for the next.
    pub(in crate::group) fn current_members(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        let members = self.members.iter().map(|(id, it)| (*id, &it.member));
        members.filter(|(_, member)| !member.missed_rebalance)
    }

    /// Removes all members, and returns the joins that still need a reply.
    pub(in crate::group) fn hand_over(
        &mut self,
        now: u64,
        effects: &mut Effects,
    ) -> Vec<(MemberId, Ticket)> {
        // This refuses the syncs that wait.
        self.prepare(now, effects);
        let members = std::mem::take(&mut self.members).into_iter();
        (self.phase, self.leader) = (Phase::Empty, None);
        self.store(effects);
        members
            .filter_map(|(id, it)| Some((id, it.waiting?)))
            .collect()
    }

    /// Takes members that are all in this generation. They have no leader, so a rebalance begins.
    pub(in crate::group) fn take_back(
        &mut self,
        members: BTreeMap<MemberId, Member>,
        number: i32,
        now: u64,
    ) {
        let pending = std::mem::take(&mut self.pending);
        *self = Self::from(Generation {
            number,
            protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
            members,
            ..Generation::default()
        });
        self.pending = pending;
        self.resume(now);
    }
}
