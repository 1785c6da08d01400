//! Descriptions of a group: of classic members for HTTP clients, and of all members for Kafka clients.

use bytes::Bytes;
use pilgrimage_core::types::limits;

use super::{Classic, Described, DescribedMember, State, Summary};
use crate::group::{Description, Group, MemberDescription, Phase};

/// A Kafka member's `client` for HTTP clients. The console recognises Kafka members by the first words.
pub(in crate::group) fn client_text(client_id: &str, host: &str) -> String {
    format!("Kafka client {client_id} at {host}")
}

impl Classic {
    /// Puts its members, if it has any, into the description of their group.
    pub(in crate::group) fn describe_in(&self, description: &mut Description) {
        description.phase = match self.state() {
            State::Empty => return,
            State::PreparingRebalance | State::CompletingRebalance => Phase::Reconciling,
            State::Stable => Phase::Stable,
        };
        description.generation = self.generation.unsigned_abs().into();
        let members = self.members.iter().map(|(id, session)| {
            let member = &session.member;
            let topics = member.assigned.topics.iter().flatten();
            let names = topics.clone().map(|(_, (name, _))| name.to_string());
            let names: Vec<_> = names.take(limits::SUBSCRIPTION_TOPICS).collect();
            let partitions = topics.map(|(id, (_, it))| (*id, it.iter().copied().collect()));
            MemberDescription {
                id: *id,
                instance: member.instance.clone(),
                client: Some(client_text(&member.client_id, &member.host)),
                subscription: names.try_into().unwrap_or_default(),
                partitions: partitions.collect(),
            }
        });
        description.members = members.collect();
    }
}

/// The state and kind of a group.
pub fn summary(group: &Group) -> Summary {
    if let Some(classic) = group.classic.as_ref().filter(|_| group.members.is_empty()) {
        return Summary {
            state: classic.state(),
            protocol_type: classic.protocol_type.clone(),
            has_consumers: false,
        };
    }
    let state = match group.phase() {
        Phase::Empty => State::Empty,
        Phase::Reconciling => State::PreparingRebalance,
        Phase::Stable => State::Stable,
    };
    let has_consumers = group.has_consumers();
    Summary {
        state,
        protocol_type: if has_consumers { "consumer" } else { "" }.into(),
        has_consumers,
    }
}

/// A group and its members.
pub fn describe(group: &Group) -> Described {
    let assigned_here = group.members.iter().map(|(id, member)| DescribedMember {
        member: *id,
        instance: member.instance.clone(),
        client_id: member.client.clone().unwrap_or_default(),
        host: String::new(),
        metadata: Bytes::new(),
        assignment: Bytes::new(),
    });
    let stable = group
        .classic
        .as_ref()
        .filter(|it| it.state() == State::Stable);
    let classic = group.classic.iter().flat_map(|classic| &classic.members);
    let classic = classic.map(|(id, session)| {
        let member = &session.member;
        let metadata = stable.and_then(|it| member.metadata(&it.protocol));
        let assignment = stable.map(|_| &member.assigned.bytes);
        DescribedMember {
            member: *id,
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            metadata: metadata.cloned().unwrap_or_default(),
            assignment: assignment.cloned().unwrap_or_default(),
        }
    });
    Described {
        summary: summary(group),
        protocol: stable.map(|it| it.protocol.clone()).unwrap_or_default(),
        members: assigned_here.chain(classic).collect(),
    }
}

/// Whether a client has committed a text of its own with an offset.
pub fn has_offset_metadata(group: &Group) -> bool {
    0 < super::offsets::metadata_bytes(group) + group.pending_metadata_bytes()
}
