//! The memory of a classic group's members, and how much a join or a sync adds to it.

use pilgrimage_core::types::memory::cost;

use super::stored::Member;
use super::{Classic, Join, SyncRequest};
use crate::group::{Group, MemberId};

/// What members send is also in the record that stores the group, and in the response to their leader.
const COPIES: usize = 3;

pub(in crate::group) fn of_members(classic: &Classic) -> usize {
    let sent = |member: &Member| member.join_bytes() + member.assigned.size();
    let joined = classic.members.values().map(|it| sent(&it.member));
    // During a rebalance, the last generation may be the larger one.
    let stored = classic.stored.members.values().map(sent);
    let members = classic.members.len() + classic.pending.len();
    members * cost::MEMBER + COPIES * joined.sum::<usize>().max(stored.sum())
}

/// The bytes that this join adds to a classic group.
pub(in crate::group) fn of_join(group: &Group, join: &Join) -> usize {
    let sent: usize = join.protocols.iter().map(|it| it.metadata.len()).sum();
    let known = group
        .classic
        .as_ref()
        .zip(join.member.parse::<MemberId>().ok());
    match known.and_then(|(classic, id)| classic.members.get(&id)) {
        Some(session) => COPIES * sent.saturating_sub(session.member.join_bytes()),
        None => cost::MEMBER + COPIES * sent,
    }
}

/// The bytes that this sync adds to the group.
pub fn of_sync(group: &Group, sync: &SyncRequest) -> usize {
    let sent: usize = sync.assignments.iter().map(|it| it.bytes.len()).sum();
    let stored = group
        .classic
        .iter()
        .flat_map(|it| it.stored.members.values());
    COPIES * sent.saturating_sub(stored.map(|it| it.assigned.size()).sum())
}
