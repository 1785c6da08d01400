//! The description of a group whose members use KIP-848.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Partition, TopicName};

use super::member::member_id;
use super::{
    ASSIGNOR, Described, DescribedMember, LEAVE_STATIC, Partitions, Pattern, RANGE_ASSIGNOR,
    epoch_of,
};
use crate::group::{Group, Phase};

/// The group and its members; none unless it has such members.
pub fn describe(group: &Group) -> Option<Described> {
    if !group.has_consumers() {
        return None;
    }
    let (mut owned, mut target) = (BTreeMap::new(), BTreeMap::new());
    for (topic, shared) in &group.shared {
        for (slot, at) in shared.slots.iter().zip(0..) {
            for (all, member) in [(&mut owned, slot.owner), (&mut target, slot.heir())] {
                let partitions: &mut Partitions = all.entry(member).or_default();
                partitions.entry(*topic).or_default().insert(Partition(at));
            }
        }
    }
    let members = group.members.iter().filter_map(|(id, member)| {
        let consumer = member.consumer.as_ref()?;
        let seen = group.claims.get(id).map_or(0, |claims| claims.seen);
        Some(DescribedMember {
            member: consumer.id.clone(),
            instance: member.instance.clone(),
            is_classic: consumer.classic.is_some(),
            epoch: match member.has_left() {
                true => LEAVE_STATIC,
                false => epoch_of(seen.max(member.joined)),
            },
            client_id: consumer.client_id.clone(),
            host: consumer.host.clone(),
            topics: consumer.wanted.topics.clone(),
            regex: consumer.wanted.pattern.as_ref().map(|it| it.regex.clone()),
            owned: owned.remove(&Some(*id)).unwrap_or_default(),
            target: target.remove(&Some(*id)).unwrap_or_default(),
        })
    });
    let names = group.shared.iter().map(|(id, it)| (*id, it.name.clone()));
    Some(Described {
        is_stable: group.phase() == Phase::Stable,
        epoch: epoch_of(group.generation),
        assignor: match group.members.values().any(|it| it.wants_range()) {
            true => RANGE_ASSIGNOR,
            false => ASSIGNOR,
        },
        members: members.collect(),
        names: names.collect(),
    })
}

/// What a member subscribes to: topics by name, and a regular expression.
pub fn subscription<'a>(
    group: &'a Group,
    member: &str,
) -> Option<(&'a BTreeSet<TopicName>, Option<&'a Pattern>)> {
    let wanted = &group
        .members
        .get(&member_id(member))?
        .consumer
        .as_ref()?
        .wanted;
    Some((&wanted.topics, wanted.pattern.as_ref()))
}
