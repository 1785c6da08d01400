//! The stored form of a classic group: its last completed generation.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use pilgrimage_core::types::{Partition, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::{Assignment, Classic, Protocol};
use crate::group::{MemberId, Topics};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::group) struct Generation {
    /// 0 until one is stored.
    #[serde(rename = "g")]
    pub(super) number: i32,
    #[serde(rename = "t")]
    pub(super) protocol_type: String,
    #[serde(rename = "p")]
    pub(super) protocol: String,
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(super) leader: Option<MemberId>,
    #[serde(rename = "m")]
    pub(super) members: BTreeMap<MemberId, Member>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::group) struct Member {
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::group) instance: Option<String>,
    #[serde(rename = "c")]
    pub(in crate::group) client_id: String,
    #[serde(rename = "h")]
    pub(in crate::group) host: String,
    #[serde(rename = "s")]
    pub(in crate::group) session_ms: u64,
    #[serde(rename = "r")]
    pub(in crate::group) rebalance_ms: u64,
    /// All of them, so that a new coordinator can tell whether a join changes anything.
    #[serde(rename = "p")]
    pub(in crate::group) protocols: Vec<Protocol>,
    #[serde(rename = "a")]
    pub(in crate::group) assigned: Assigned,
    /// A static member that was kept in a generation which it did not join.
    #[serde(rename = "x", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::group) missed_rebalance: bool,
}

/// A member's assignment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::group) struct Assigned {
    #[serde(rename = "b", with = "base64_bytes")]
    pub(in crate::group) bytes: Bytes,
    /// What `bytes` mean; none if that is unknown.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::group) topics: Option<BTreeMap<TopicId, (TopicName, BTreeSet<Partition>)>>,
}

impl Generation {
    pub(in crate::group) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether a member may be reading the topic.
    pub(super) fn reads(&self, topic: TopicId) -> bool {
        self.members.values().any(|member| {
            let Assigned { bytes, topics } = &member.assigned;
            topics
                .as_ref()
                .map_or(!bytes.is_empty(), |topics| topics.contains_key(&topic))
        })
    }

    /// Gives the static member of that name a new id; false if there is none.
    pub(super) fn rename(&mut self, instance: &str, new: MemberId) -> bool {
        let mut members = self.members.iter();
        let old = members.find(|(_, member)| member.instance.as_deref() == Some(instance));
        let old = old.map(|(id, _)| *id);
        let Some(member) = old.and_then(|old| self.members.remove(&old)) else {
            return false;
        };
        self.members.insert(new, member);
        if self.leader == old {
            self.leader = Some(new);
        }
        true
    }
}

impl Member {
    pub(super) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let found = self.protocols.iter().find(|it| it.name == protocol);
        found.map(|it| &it.metadata)
    }

    /// The size of what it joined with. Text counts twice, because JSON may escape it.
    pub(super) fn join_bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        let protocols = protocols.map(|it| 2 * it.name.len() + it.metadata.len());
        let instance = self.instance.as_ref().map_or(0, String::len);
        protocols.sum::<usize>() + 2 * (instance + self.client_id.len() + self.host.len())
    }
}

impl Assigned {
    pub(super) fn new(assignment: &Assignment, existing: &Topics) -> Self {
        let topics = assignment.partitions.as_ref().map(|named| {
            let mut topics = BTreeMap::new();
            for (name, partitions) in named {
                let Some((name, shape)) = existing.get_key_value(name.as_str()) else {
                    continue;
                };
                let (_, kept) = topics
                    .entry(shape.id)
                    .or_insert_with(|| (name.clone(), BTreeSet::new()));
                let partitions = partitions.iter().filter_map(|it| u32::try_from(*it).ok());
                kept.extend(
                    partitions
                        .filter(|it| *it < shape.partitions)
                        .map(Partition),
                );
            }
            topics
        });
        // A slice would keep the whole request in memory.
        let bytes = Bytes::copy_from_slice(&assignment.bytes);
        Self { bytes, topics }
    }

    pub(super) fn size(&self) -> usize {
        let topics = self.topics.iter().flat_map(BTreeMap::values);
        let topics = topics.map(|(name, partitions)| {
            size_of::<TopicId>() + name.as_str().len() + size_of::<Partition>() * partitions.len()
        });
        self.bytes.len() + topics.sum::<usize>()
    }
}

/// Whether the group has never completed a generation, so that it is stored as if it never had classic members.
pub(in crate::group) fn is_unstored(classic: &Option<Box<Classic>>) -> bool {
    classic.as_ref().is_none_or(|it| it.stored.number == 0)
}

pub(super) mod base64_bytes {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(in crate::group::classic) fn serialize<S: Serializer>(
        bytes: &Bytes,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(bytes))
    }

    pub(in crate::group::classic) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Bytes, D::Error> {
        let decoded = STANDARD.decode(String::deserialize(from)?);
        decoded.map(Bytes::from).map_err(D::Error::custom)
    }
}
