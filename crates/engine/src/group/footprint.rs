//! The memory of a group, and how much a request adds to it, so that the node can refuse the request first.

use std::collections::BTreeMap;

use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Partition, Shape, TopicId, TopicName};

pub use super::classic::footprint::of_sync;

use super::classic::{self, Commits, Join, offset_metadata};
use super::consumer::{self, Heartbeat};
use super::{Group, Offsets, Poll, Topics};

/// The bytes that the group takes.
pub fn of_group(group: &Group) -> usize {
    // The cost of a schedule includes its group.
    if group.schedule.is_some() {
        return 0;
    }
    let assigned = group.shared.values().map(|it| it.slots.len());
    let offsets = (group.offsets.values()).map(|it| it.offsets.len() + it.negative.len());
    let pending = group.pending.iter().map(|it| it.offsets.len());
    let partitions: usize = assigned.chain(offsets).chain(pending).sum();
    let metadata = group.offsets.values().flat_map(|it| it.metadata.values());
    let is_empty = group.members.is_empty() && !classic::needs_ticks(group);
    let fixed = if is_empty {
        cost::EMPTY_GROUP
    } else {
        cost::GROUP
    };
    fixed
        + partitions * cost::GROUP_PARTITION
        + metadata.map(String::len).sum::<usize>()
        + group.pending_metadata_bytes()
        + group.members.len() * cost::MEMBER
        + consumer::stored_bytes(group, None)
        + (group.classic.as_deref()).map_or(0, classic::footprint::of_members)
}

/// Frees the node that a map keeps after its last entry was removed, which has room for eleven.
pub(super) fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        *map = BTreeMap::new();
    }
}

/// The topics whose new partitions the group assigns by itself; none if a pattern may make it read any topic.
pub fn assigned_topics(group: &Group) -> Option<impl Iterator<Item = &TopicName>> {
    let has_patterns = group.members.values().any(|member| match &member.consumer {
        Some(consumer) => consumer.wanted.has_pattern(),
        None => member.subscription.has_patterns(),
    });
    (!has_patterns).then(|| group.shared.values().map(|it| &it.name))
}

/// The bytes that this poll adds to the group. Its commits are of partitions that were charged when they were assigned.
pub fn of_poll(group: &Group, poll: &Poll, topics: &Topics) -> usize {
    let wanted = poll.subscription.iter().flat_map(|it| it.find(topics));
    let is_new = !group.members.contains_key(&poll.member);
    usize::from(is_new) * cost::MEMBER + of_topics(group, wanted.map(|(_, shape)| shape))
}

/// The bytes that this heartbeat adds to the group. A regular expression counts as if it matched every topic.
pub fn of_heartbeat(group: &Group, heartbeat: &Heartbeat, topics: &Topics) -> usize {
    let named = (heartbeat.topics.iter().flatten()).filter_map(|name| topics.get(name));
    let is_new = !(group.members).contains_key(&consumer::member_id(&heartbeat.member));
    let pattern = heartbeat.pattern.iter().filter(|_| is_new);
    let matched = pattern.flat_map(|_| topics.values());
    usize::from(is_new) * cost::MEMBER + of_topics(group, named.chain(matched))
}

/// The bytes that this join of a classic member adds to the group.
pub fn of_join(group: &Group, join: &Join, topics: &Topics) -> usize {
    if !group.has_consumers() {
        return classic::footprint::of_join(group, join);
    }
    let known = join
        .member
        .parse()
        .ok()
        .and_then(|id| group.members.get(&id));
    let sent: usize = join.protocols.iter().map(|it| it.metadata.len()).sum();
    let named = consumer::mixed::subscribed(&join.protocols).unwrap_or_default();
    known.map_or(cost::MEMBER + sent, |it| {
        sent.saturating_sub(it.consumer_bytes())
    }) + of_topics(group, named.iter().filter_map(|name| topics.get(name)))
}

fn of_topics<'a>(group: &Group, topics: impl Iterator<Item = &'a Shape>) -> usize {
    let new = topics.filter(|it| !group.shared.contains_key(&it.id));
    new.map(|it| it.partitions as usize).sum::<usize>() * cost::GROUP_PARTITION
}

/// The bytes that storing these offsets adds to the group.
pub fn of_offsets(group: &Group, offsets: &Offsets) -> usize {
    let each = offsets.iter().flat_map(|(topic, offsets)| {
        let partitions = offsets.keys();
        partitions.map(|partition| of_offset(group, *topic, *partition))
    });
    each.sum()
}

/// The same for the offsets of a Kafka client.
pub fn of_commits(group: &Group, commits: &Commits) -> usize {
    let each = commits.iter().map(|(&(topic, partition), commit)| {
        let stored = offset_metadata(group, topic, partition).len();
        of_offset(group, topic, partition) + commit.metadata.len().saturating_sub(stored)
    });
    each.sum()
}

fn of_offset(group: &Group, topic: TopicId, partition: Partition) -> usize {
    usize::from(group.offset(topic, partition).is_none()) * cost::GROUP_PARTITION
}
