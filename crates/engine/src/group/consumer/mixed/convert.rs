//! Changes a running group from the classic protocol to KIP-848 and back. Every member keeps its id and its partitions.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Partition, TopicId, limits};
use pilgrimage_kafka_wire::{self as wire, CONSUMER_PROTOCOL_TYPE};

use super::{MixedGroup, NOT_A_CONSUMER, joined, member};
use crate::group::classic::{self, Classic, Refusal, Reply};
use crate::group::consumer::{Heartbeat, JOIN};
use crate::group::state::{Member, Plan};
use crate::group::{Change, MemberId, Topics};

/// In Sarama and librdkafka, these assignors send data that is only a hint for the next assignment.
const STICKY_PROTOCOLS: [&str; 2] = ["sticky", "cooperative-sticky"];

type Owners = BTreeMap<(TopicId, Partition), MemberId>;

impl MixedGroup<'_> {
    /// Converts a classic group if this heartbeat joins it. A refusal changes nothing.
    pub(in crate::group) fn upgrade_for(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &Topics,
    ) -> Result<(), Refusal> {
        if heartbeat.epoch != JOIN || classic::member_count(self.group) == 0 {
            return Ok(());
        }
        heartbeat.validate()?;
        let (generation, before) = (self.latest_generation(), self.group.generation);
        let classic = self.group.classic.get_or_insert_default();
        let owners = owners(classic, topics)?;
        // Their partitions are news to them, so each joins once and says what it really reads.
        let members = classic
            .current_members()
            .map(|(id, it)| Ok((id, Member::from_classic(id, it, [generation; 2], before)?)));
        let members = members.collect::<Result<BTreeMap<_, _>, Refusal>>()?;
        let newcomer = Member::joining(heartbeat, before, None)?;
        let all = members.values().chain([&newcomer]);
        if limits::CLASSIC_GROUP_BYTES < all.map(Member::consumer_bytes).sum() {
            return Err(Refusal::TooLarge);
        }

        let waiting = classic.hand_over(self.now, self.effects);
        for (id, member) in members {
            self.group.members.insert(id, member);
            self.group.hear(id, self.now);
        }
        let adopted = Change::SharedOut {
            generation: before + 1,
            left: Vec::new(),
            member: None,
            topics: plans(&owners, topics),
        };
        self.group.apply(&adopted, self.now);
        for (id, ticket) in waiting {
            let member = self.group.members.get(&id).and_then(Member::classic);
            let protocol = self.common_protocol(member.map_or(&[], |it| &it.protocols), id);
            let reply = protocol.map_or_else(Reply::Refused, |it| {
                Reply::Joined(joined(id, generation, it))
            });
            self.effects.replies.push((ticket, reply));
        }
        Ok(())
    }

    /// Makes a group of only classic members a classic one, so that their own assignor applies again.
    pub(super) fn downgrade(&mut self) -> Result<(), Refusal> {
        let (generation, mut members) = (self.latest_generation(), BTreeMap::new());
        for (id, it) in &self.group.members {
            let assigned = member::assignment(self.group, *id)?;
            members.extend(it.to_classic(assigned).map(|it| (*id, it)));
        }
        self.group.lose(members.keys().copied().collect(), self.now);
        let classic = self.group.classic.get_or_insert_default();
        classic.take_back(members, generation, self.now);
        self.effects.store = true;
        Ok(())
    }
}

/// The member that may be reading each partition.
fn owners(classic: &Classic, topics: &Topics) -> Result<Owners, Refusal> {
    if classic.protocol_type != CONSUMER_PROTOCOL_TYPE {
        return Err(NOT_A_CONSUMER);
    }
    let mut owners = Owners::new();
    for (id, it) in classic.current_members() {
        let assignment =
            wire::Assignment::decode(&it.assigned.bytes).map_err(|_| NOT_A_CONSUMER)?;
        if assignment.user_data.is_some_and(|it| !it.is_empty())
            && !STICKY_PROTOCOLS.contains(&classic.protocol.as_str())
        {
            return Err(NOT_A_CONSUMER);
        }
        // A partition that a cooperative member is giving up is in no assignment.
        for partition in member::owned(&it.protocols, topics) {
            owners.entry(partition).or_insert(id);
        }
        let assigned = member::existing(&assignment.assigned_partitions, topics);
        owners.extend(assigned.into_iter().map(|partition| (partition, id)));
    }
    Ok(owners)
}

fn plans(owners: &Owners, topics: &Topics) -> BTreeMap<TopicId, Plan> {
    let plans = topics.iter().filter_map(|(name, shape)| {
        let owned = owners.range((shape.id, Partition(0))..(shape.id, Partition(shape.partitions)));
        let plan = Plan {
            name: name.clone(),
            partitions: shape.partitions,
            owners: owned
                .map(|((_, at), id)| (Some(*id), vec![(at.0, 1)]))
                .collect(),
        };
        (!plan.owners.is_empty()).then_some((shape.id, plan))
    });
    plans.collect()
}
