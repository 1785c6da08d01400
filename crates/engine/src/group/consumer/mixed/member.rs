//! A classic member of a mixed group: its stored form, and the bytes that it exchanges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pilgrimage_core::types::{Partition, TopicId, TopicName};
use pilgrimage_kafka_wire as wire;
use serde::{Deserialize, Serialize};

use super::NOT_A_CONSUMER;
use crate::group::classic::{self, Assigned, Commits, Protocol, Refusal};
use crate::group::consumer::Heartbeat;
use crate::group::state::Member;
use crate::group::{Group, MemberId, Topics};

/// The protocol of Kafka Streams, whose members need the tasks that their leader assigns.
const STREAMS_PROTOCOL: &str = "stream";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::group) struct ClassicMember {
    /// Those of its last join.
    #[serde(rename = "p")]
    pub(super) protocols: Vec<Protocol>,
    /// The classic generation that its last join was given.
    #[serde(rename = "g")]
    pub(super) generation: i32,
    /// The one that it had before.
    #[serde(rename = "b")]
    pub(super) previous: i32,
}

impl ClassicMember {
    pub(in crate::group) fn bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        protocols
            .map(|it| 2 * it.name.len() + it.metadata.len())
            .sum()
    }

    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|it| it.name == protocol)
    }

    /// A cooperative member goes on committing the partitions that it keeps while its join is answered.
    pub(in crate::group) fn check_commit(
        &self,
        group: &Group,
        id: MemberId,
        generation: i32,
        commits: &Commits,
    ) -> Result<(), Refusal> {
        let owns = |(topic, at): &(TopicId, Partition)| {
            let slot = group.slots(*topic).get(at.0 as usize);
            slot.is_some_and(|it| it.owner == Some(id))
        };
        match generation == self.generation
            || (generation == self.previous && commits.keys().all(owns))
        {
            true => Ok(()),
            false => Err(Refusal::IllegalGeneration),
        }
    }
}

impl Member {
    pub(in crate::group) fn classic(&self) -> Option<&ClassicMember> {
        self.consumer.as_ref()?.classic.as_ref()
    }

    /// A classic member that knows the assignment of the group's generation `joined`.
    pub(super) fn from_classic(
        id: MemberId,
        sent: &classic::Member,
        [previous, generation]: [i32; 2],
        joined: u64,
    ) -> Result<Self, Refusal> {
        let join = Heartbeat {
            member: id.to_string(),
            instance: sent.instance.clone(),
            client_id: sent.client_id.clone(),
            host: sent.host.clone(),
            rebalance_timeout_ms: sent.rebalance_ms.try_into().ok(),
            topics: Some(subscribed(&sent.protocols).ok_or(NOT_A_CONSUMER)?),
            ..Heartbeat::default()
        };
        let mut member = Self::joining(&join, joined, None)?;
        member.session_ms = sent.session_ms;
        if let Some(consumer) = &mut member.consumer {
            consumer.classic = Some(ClassicMember {
                protocols: sent.protocols.clone(),
                generation,
                previous,
            });
        }
        Ok(member)
    }

    /// The member as a classic group stores it; none if it uses KIP-848.
    pub(super) fn to_classic(&self, assigned: Assigned) -> Option<classic::Member> {
        let consumer = self.consumer.as_ref()?;
        Some(classic::Member {
            instance: self.instance.clone(),
            client_id: consumer.client_id.clone(),
            host: consumer.host.clone(),
            session_ms: self.session_ms,
            rebalance_ms: consumer.rebalance_ms,
            protocols: self.classic()?.protocols.clone(),
            assigned,
            missed_rebalance: false,
        })
    }
}

/// The topics that a join subscribes to; none unless it is that of a plain consumer.
pub(in crate::group) fn subscribed(protocols: &[Protocol]) -> Option<BTreeSet<TopicName>> {
    let first = protocols.first().filter(|it| it.name != STREAMS_PROTOCOL)?;
    let names = wire::Subscription::decode(&first.metadata).ok()?.topics;
    let valid = names.iter().filter_map(|it| it.parse::<TopicName>().ok());
    Some(valid.filter(|it| !it.is_internal()).collect())
}

/// The partitions that a member goes on reading during its join. An eager member has given up all of them.
pub(super) fn owned(protocols: &[Protocol], topics: &Topics) -> BTreeSet<(TopicId, Partition)> {
    let all = protocols
        .iter()
        .flat_map(|it| wire::Subscription::decode(&it.metadata));
    all.flat_map(|it| existing(&it.owned_partitions, topics))
        .collect()
}

/// Those of the named partitions that exist.
pub(super) fn existing(
    named: &[wire::TopicPartitions],
    topics: &Topics,
) -> BTreeSet<(TopicId, Partition)> {
    let named = named
        .iter()
        .filter_map(|it| Some((topics.get(it.topic.as_str())?, it)));
    let partitions = named.flat_map(|(shape, it)| {
        let indexes = it.partitions.iter().map(|it| it.cast_unsigned());
        indexes
            .filter(|it| *it < shape.partitions)
            .map(|it| (shape.id, Partition(it)))
    });
    partitions.collect()
}

/// The partitions that a member may read.
pub(super) fn assignment(group: &Group, id: MemberId) -> Result<Assigned, Refusal> {
    let mut topics = BTreeMap::new();
    for (topic, at, slot) in group.slots_of(id) {
        if let (None, Some(shared)) = (slot.next, group.shared.get(&topic)) {
            let new = || (shared.name.clone(), BTreeSet::new());
            topics.entry(topic).or_insert_with(new).1.insert(at);
        }
    }
    let named = topics
        .values()
        .map(|(name, partitions)| wire::TopicPartitions {
            topic: name.to_string(),
            partitions: partitions.iter().map(|it| it.0.cast_signed()).collect(),
        });
    let assignment = wire::Assignment {
        assigned_partitions: named.collect(),
        user_data: Some(Bytes::new()),
    };
    Ok(Assigned {
        bytes: assignment.encode().map_err(|_| Refusal::TooLarge)?,
        topics: Some(topics),
    })
}
