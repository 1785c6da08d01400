//! What operators ask of a group, and what time and the topics do to it.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Cutoff, Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::poll::Refusal;
use super::state::{Change, Group, MemberId, Offsets, Plan};
use super::{Subscription, Topics, classic};

/// How long offsets are kept that nobody reads on from, at least: as long as their topic keeps records.
pub const RETENTION_MS: i64 = 7 * 24 * 3_600_000;
/// How often it is looked for them.
const LOOK_MS: u64 = 3_600_000;
/// A coordinator that looks at the time this much late could not hear its members either.
pub(super) const ASLEEP_MS: u64 = 1_000;

/// What a group is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It has no members.
    Empty,
    /// Everybody has what they shall have.
    Stable,
    /// Partitions are on their way from one member to another.
    Reconciling,
}

/// A group, for people.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// What it is doing.
    pub phase: Phase,
    /// The newest generation.
    pub generation: u64,
    /// The members, by id.
    pub members: Vec<MemberDescription>,
    /// How far it is.
    pub offsets: Offsets,
}

/// A member, for people.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberDescription {
    /// Who it is.
    pub id: MemberId,
    /// The name under which it comes back.
    pub instance: Option<String>,
    /// Where it runs.
    pub client: Option<String>,
    /// What it asks for.
    pub subscription: Subscription,
    /// The partitions that it has, those included that it is to give up.
    pub partitions: BTreeMap<TopicId, Vec<Partition>>,
}

impl Group {
    /// Takes a member out; its partitions go to the others at once. One that is not there has left
    /// before.
    pub fn leave(&mut self, member: MemberId, now: u64) -> Vec<Change> {
        let gone = self.members.contains_key(&member).then_some(member);
        self.lose(gone.into_iter().collect(), now)
    }

    /// Shares out what is new, and no longer what is gone. To be called when the topics have
    /// changed, and by a new coordinator. What has come since the members asked for it is read from its
    /// beginning, wherever they begin otherwise: "from now on" was before.
    pub fn topics_changed(&mut self, topics: &Topics, now: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        let shared = self.share_out(topics, Vec::new(), None);
        let begun = shared
            .as_ref()
            .and_then(|shared| self.begins_in(shared, |_| 0));
        self.take(shared, &mut changes, now);
        self.take(begun, &mut changes, now);
        changes
    }

    /// Partitions that have come since the group read their topics are read from their beginning, wherever
    /// their readers begin otherwise. Of a topic that nobody reads now, `read` says how many partitions are
    /// not new.
    pub(super) fn begins_in(
        &self,
        shared: &Change,
        read: impl Fn((TopicId, &Plan)) -> u32,
    ) -> Option<Change> {
        let Change::SharedOut { topics, .. } = shared else {
            return None;
        };
        // Kafka clients decide that by `auto.offset.reset`.
        if self.has_consumers() {
            return None;
        }
        let new = topics.iter().map(|(topic, plan)| {
            let known = match self.slots(*topic).len() as u32 {
                0 => read((*topic, plan)),
                known => known,
            };
            let new = (known..plan.partitions).map(Partition);
            let new = new.filter(|partition| self.offset(*topic, *partition).is_none());
            let new: BTreeMap<_, _> = new.map(|partition| (partition, Offset::ZERO)).collect();
            (*topic, new)
        });
        let new: Offsets = new
            .filter(|(_, partitions)| !partitions.is_empty())
            .collect();
        (!new.is_empty()).then_some(Change::Committed(new))
    }

    /// Sets offsets to anywhere, also while members read: whatever they have read before does not
    /// count any more, and their next poll tells them where to go on. That the partitions exist is
    /// for the caller to know.
    pub fn reset(&mut self, offsets: &Offsets, now: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        let reset = Change::Reset {
            generation: self.generation + 1,
            offsets: offsets.clone(),
        };
        self.take(Some(reset), &mut changes, now);
        changes
    }

    /// Forgets how far the group is in a topic.
    ///
    /// # Errors
    /// [`Refusal::NotEmpty`] while members read it.
    pub fn forget(&mut self, topic: TopicId, now: u64) -> Result<Vec<Change>, Refusal> {
        if self.is_read(topic) {
            self.check_empty()?;
        }
        let mut changes = Vec::new();
        let known = self.offsets.contains_key(&topic);
        let forgotten = known.then(|| Change::Forgotten(vec![topic]));
        self.take(forgotten, &mut changes, now);
        Ok(changes)
    }

    /// Whether the group can be deleted, or treated as somebody's who reads without membership.
    ///
    /// # Errors
    /// [`Refusal::NotEmpty`].
    pub fn check_empty(&self) -> Result<(), Refusal> {
        match self.members.len() + classic::member_count(self) {
            0 => Ok(()),
            members => Err(Refusal::NotEmpty(members)),
        }
    }

    /// Compares an offset with what somebody has seen, before it is set (G6).
    ///
    /// # Errors
    /// [`Refusal::Moved`].
    pub fn check_offset(
        &self,
        topic: TopicId,
        partition: Partition,
        expected: Option<Offset>,
    ) -> Result<(), Refusal> {
        match self.offset(topic, partition) {
            present if present == expected => Ok(()),
            present => Err(Refusal::Moved {
                topic,
                partition,
                present,
            }),
        }
    }

    /// Whether there is nothing left to remember.
    pub fn is_unused(&self) -> bool {
        self.members.is_empty()
            && self.offsets.is_empty()
            && self.schedule.is_none()
            && self.pending.is_empty()
            && !classic::needs_ticks(self)
    }

    /// Whether its members use KIP-848.
    pub(super) fn has_consumers(&self) -> bool {
        let mut members = self.members.values();
        members.next().is_some_and(|it| it.consumer.is_some())
    }

    /// Whether members of any protocol read the topic.
    pub(super) fn is_read(&self, topic: TopicId) -> bool {
        let classic = self.classic.as_ref();
        self.shared.contains_key(&topic) || classic.is_some_and(|classic| classic.uses(topic))
    }

    /// What time has brought about: sessions end, and offsets that nobody reads on from are
    /// forgotten after [`RETENTION_MS`] of `wall`; without one, never. Not before the topic would have deleted
    /// a record as old as that: `kept` says after how many milliseconds it does, if at all.
    pub fn tick(
        &mut self,
        now: u64,
        wall: Option<Timestamp>,
        kept: impl Fn(TopicId) -> Option<u64>,
    ) -> Vec<Change> {
        tick_by(self, now, wall.map(Cutoff::at), kept)
    }

    /// When to call [`Group::tick`], at the latest; one that [is unused](Self::is_unused) can be
    /// forgotten then.
    pub fn next_tick(&self) -> u64 {
        self.wake
    }

    /// The phase of the members that poll.
    pub(super) fn phase(&self) -> Phase {
        let mut slots = self.shared.values().flat_map(|shared| &shared.slots);
        match self.members.is_empty() {
            true => Phase::Empty,
            false if slots.any(|slot| slot.next.is_some()) => Phase::Reconciling,
            false => Phase::Stable,
        }
    }

    /// The group as it is.
    pub fn describe(&self) -> Description {
        let members = self.members.iter().map(|(id, member)| {
            let mut partitions: BTreeMap<TopicId, Vec<Partition>> = BTreeMap::new();
            for (topic, partition) in &member.owns {
                let of_topic = partitions.entry(*topic).or_default();
                of_topic.push(Partition(*partition));
            }
            MemberDescription {
                id: *id,
                instance: member.instance.clone(),
                client: member.client.clone(),
                subscription: member.subscription.clone(),
                partitions,
            }
        });
        let offsets = self.offsets.iter();
        let mut description = Description {
            phase: self.phase(),
            generation: self.generation,
            members: members.collect(),
            offsets: offsets
                .map(|(topic, f)| (*topic, f.offsets.clone()))
                .collect(),
        };
        if let Some(classic) = &self.classic {
            classic.describe_in(&mut description);
        }
        description
    }

    pub(super) fn lose(&mut self, members: Vec<MemberId>, now: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        if !members.is_empty() {
            let shared = self.share_out(&self.known_topics(), members, None);
            self.take(shared, &mut changes, now);
        }
        changes
    }

    /// Notes which offsets nobody reads on from, and forgets them when that was long ago.
    fn age(
        &mut self,
        cutoff: Cutoff,
        kept: impl Fn(TopicId) -> Option<u64>,
        changes: &mut Vec<Change>,
        now: u64,
    ) {
        let (wall, start) = (cutoff.ago(0), cutoff.period_start());
        let is_over = |topic, since: Timestamp| {
            let kept = kept(topic).map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
            kept.is_some_and(|ms| since.0.saturating_add(ms.max(RETENTION_MS)) <= wall.0)
        };
        let (mut unused, mut over) = (Vec::new(), Vec::new());
        for (topic, finished) in &self.offsets {
            if self.is_read(*topic) {
                continue;
            }
            match finished.unused {
                Some(since) if is_over(*topic, since) => over.push(*topic),
                Some(since) if since <= start => {}
                // Also when the clock went back behind it.
                _ => unused.push(*topic),
            }
        }
        let unused = (!unused.is_empty()).then_some(Change::Unused {
            since: start,
            topics: unused,
        });
        self.take(unused, changes, now);
        let over = (!over.is_empty()).then_some(Change::Forgotten(over));
        self.take(over, changes, now);
    }
}

/// Raises the generation to at least `floor`, and removes the members of earlier generations.
pub fn raise_generation(group: &mut Group, floor: u64, now: u64) -> Vec<Change> {
    if floor <= group.generation {
        return Vec::new();
    }
    let members = group.members.keys().copied().collect();
    let mut changes = group.lose(members, now);
    let raised = Change::Reset {
        generation: floor,
        offsets: Offsets::new(),
    };
    group.take(Some(raised), &mut changes, now);
    changes
}

/// Whether it has members in either of Kafka's protocols.
pub fn has_kafka_members(group: &Group) -> bool {
    group.has_consumers() || 0 < classic::member_count(group)
}

/// The same, or whether it had classic members and now has none.
pub fn is_kafka_group(group: &Group) -> bool {
    has_kafka_members(group) || (group.members.is_empty() && !classic::is_unstored(&group.classic))
}

/// The topics of its last member, if that has left and nothing is committed. Not for classic members.
pub fn abandoned_topics(group: &Group) -> Option<Vec<TopicId>> {
    group.is_unused().then(|| group.left_topics.clone())
}

/// As [`tick`](Group::tick), obeying a hold on deletion by age.
pub fn tick_by(
    group: &mut Group,
    now: u64,
    cutoff: Option<Cutoff>,
    kept: impl Fn(TopicId) -> Option<u64>,
) -> Vec<Change> {
    if now < group.wake {
        return Vec::new();
    }
    if group.wake + ASLEEP_MS < now {
        group.resume(now);
    }
    let silent = group.sessions.iter().filter(|(_, until)| **until <= now);
    let silent = silent.map(|(id, _)| *id).collect();
    let mut changes = group.lose(silent, now);
    if let Some(cutoff) = cutoff {
        group.age(cutoff, kept, &mut changes, now);
    }
    let look = now.saturating_add(LOOK_MS);
    group.wake = group.sessions.values().copied().fold(look, u64::min);
    changes
}
