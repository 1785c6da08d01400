//! Shares the topics out among the members.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Shape, TopicId, TopicName};

use super::balance::{Takers, balance};
use super::consumer::Wanted;
use super::range::assign_ranges;
use super::state::{Change, Group, Member, Plan, Ranges, Shared, Slot};
use super::{MemberId, Subscription, Topics};

impl Member {
    /// What decides its topics.
    fn wish(&self) -> (&Subscription, Option<&Wanted>) {
        let wanted = self.consumer.as_ref().map(|it| &it.wanted);
        (&self.subscription, wanted)
    }
}

impl Group {
    /// The topics that are shared out now, for when nobody brings newer ones.
    pub(super) fn known_topics(&self) -> Topics {
        // Where nobody shall have anything, the topic is gone, or nobody asks for it.
        let wanted = |shared: &Shared| shared.slots.iter().any(|slot| slot.heir().is_some());
        let known = self.shared.iter().filter(|(_, shared)| wanted(shared));
        let shape = |(id, shared): (&TopicId, &Shared)| Shape {
            id: *id,
            partitions: shared.slots.len() as u32,
        };
        known
            .map(|topic| (topic.1.name.clone(), shape(topic)))
            .collect()
    }

    /// What changes when `left` go and `member` comes or asks for something else; none if nothing
    /// does. A member that takes another's place gets what that one had.
    pub(super) fn share_out(
        &self,
        shapes: &Topics,
        left: Vec<MemberId>,
        member: Option<(MemberId, Member)>,
    ) -> Option<Change> {
        let stay = self.members.iter().filter(|(id, _)| !left.contains(id));
        let mut members: BTreeMap<MemberId, &Member> = stay.map(|(id, m)| (*id, m)).collect();
        members.extend(member.as_ref().map(|(id, member)| (*id, member)));
        let mut topics: BTreeMap<TopicId, (&TopicName, usize)> = BTreeMap::new();
        let shared = self.shared.iter();
        topics.extend(shared.map(|(id, shared)| (*id, (&shared.name, shared.slots.len()))));
        // Many ask for the same: each subscription is looked up once.
        let mut found: BTreeMap<_, BTreeSet<TopicId>> = BTreeMap::new();
        for member in members.values() {
            found.entry(member.wish()).or_insert_with(|| {
                let found = match member.wish() {
                    (_, Some(wanted)) => wanted.find(shapes),
                    (subscription, None) => subscription.find(shapes).collect(),
                };
                let found = found.into_iter().map(|(name, shape)| {
                    let partitions = shape.partitions as usize;
                    topics.entry(shape.id).or_insert((name, 0)).1 = partitions;
                    shape.id
                });
                found.collect()
            });
        }
        let wants = members.iter();
        let wants = wants.filter_map(|(id, member)| Some((*id, found.get(&member.wish())?)));
        let wants: BTreeMap<MemberId, &BTreeSet<TopicId>> = wants.collect();

        let successor = |id: MemberId| match &member {
            Some((new, member)) if member.replaced.last() == Some(&id) => *new,
            _ => id,
        };
        let takers = topics.iter().map(|(topic, (_, partitions))| {
            let wants = |id: &MemberId| wants.get(id).is_some_and(|wants| wants.contains(topic));
            // Whoever it was meant for, or who reads it still.
            let taker = |slot: &Slot| {
                let candidates = [slot.heir(), slot.owner].into_iter().flatten();
                candidates.map(successor).find(wants)
            };
            let mut takers: Vec<Option<MemberId>> = self.slots(*topic).iter().map(taker).collect();
            takers.resize(*partitions, None);
            (*topic, takers)
        });
        let mut takers: Takers = takers.collect();
        if members.values().any(|member| member.wants_range()) {
            // By instance, so that a static member keeps its partitions when its process is replaced.
            let mut wants = Vec::from_iter(wants);
            wants.sort_by_key(|(id, _)| members.get(id).map(|member| &member.instance));
            assign_ranges(&wants, &mut takers);
        } else {
            balance(&wants, &mut takers);
        }

        let plans = takers.into_iter().zip(topics.into_values());
        let plans = plans.filter_map(|((id, takers), (name, _))| {
            let owners = news(self.slots(id), &takers);
            let plan = Plan {
                name: name.clone(),
                partitions: takers.len() as u32,
                owners,
            };
            (!plan.owners.is_empty()).then_some((id, plan))
        });
        let topics: BTreeMap<TopicId, Plan> = plans.collect();
        let nothing = left.is_empty() && member.is_none() && topics.is_empty();
        (!nothing).then_some(Change::SharedOut {
            generation: self.generation + 1,
            left,
            member,
            topics,
        })
    }
}

/// Who shall have which partitions that somebody else was to have.
fn news(slots: &[Slot], takers: &[Option<MemberId>]) -> Vec<(Option<MemberId>, Ranges)> {
    let mut owners: BTreeMap<Option<MemberId>, Ranges> = BTreeMap::new();
    let heirs = slots.iter().map(Slot::heir).chain(std::iter::repeat(None));
    for ((taker, heir), partition) in takers.iter().zip(heirs).zip(0..) {
        if *taker == heir {
            continue;
        }
        let ranges = owners.entry(*taker).or_default();
        match ranges.last_mut() {
            Some((first, count)) if *first + *count == partition => *count += 1,
            _ => ranges.push((partition, 1)),
        }
    }
    owners.into_iter().collect()
}
