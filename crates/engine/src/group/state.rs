//! The state of a group, and the changes that it is a fold of.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use pilgrimage_core::transaction::TransactionalId;
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::classic::{self, Classic};
use super::consumer::{Claims, Consumer};
use super::footprint::free_if_empty;
use super::pending::Pending;
use super::{Removed, ScheduleProgress, Start, Subscription};

/// A member of a group. Written as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for MemberId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl TryFrom<String> for MemberId {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, ParseIntError> {
        text.parse()
    }
}

impl From<MemberId> for String {
    fn from(id: MemberId) -> Self {
        id.to_string()
    }
}

/// Offsets by topic and partition: everything before them is finished.
pub type Offsets = BTreeMap<TopicId, BTreeMap<Partition, Offset>>;

/// A consumer group: who reads what, and how far.
///
/// It is a fold of its [`Change`]s. What is not written down (when sessions end) begins anew with
/// [`Group::resume`]. Two are equal if what is written down of them is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Group {
    /// Grows with every change of who has what.
    #[serde(rename = "g", default)]
    pub(super) generation: u64,
    #[serde(rename = "m", default)]
    pub(super) members: BTreeMap<MemberId, Member>,
    /// Topics that somebody has partitions of.
    #[serde(rename = "t", default)]
    pub(super) shared: BTreeMap<TopicId, Shared>,
    #[serde(rename = "o", default)]
    pub(super) offsets: BTreeMap<TopicId, Finished>,
    /// The members of a classic Kafka group. A group has those or `members`, never both.
    #[serde(rename = "k", default, skip_serializing_if = "classic::is_unstored")]
    pub(super) classic: Option<Box<Classic>>,
    /// Set only in the hidden group of a schedule.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub(super) schedule: Option<Box<ScheduleProgress>>,
    /// The offsets of open Kafka transactions, in the order in which they were sent.
    #[serde(rename = "p", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) pending: Vec<Pending>,
    /// Set only in the group that stores a transactional id.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(super) transactional_id: Option<Box<TransactionalId>>,
    /// When the session of each member ends.
    #[serde(skip)]
    pub(super) sessions: BTreeMap<MemberId, u64>,
    /// What the members that use KIP-848 may be reading.
    #[serde(skip)]
    pub(super) claims: BTreeMap<MemberId, Claims>,
    /// The topics that it read when a member last left. Only health needs them.
    #[serde(skip)]
    pub(super) left_topics: Vec<TopicId>,
    /// When to look at the time again; not later than anything falls due.
    #[serde(skip)]
    pub(super) wake: u64,
}

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        self.generation == other.generation
            && self.members == other.members
            && self.shared == other.shared
            && self.offsets == other.offsets
            && self.schedule == other.schedule
            && self.pending == other.pending
            && self.transactional_id == other.transactional_id
            && self.stored_classic() == other.stored_classic()
    }
}

/// Somebody who reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The generation in which it joined. It may have been a member before, and not know that its
    /// session had ended: its first poll came again, late.
    #[serde(rename = "g", default)]
    pub(super) joined: u64,
    /// The name under which it may come back.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(super) instance: Option<String>,
    /// Who had its place before under that name, the last one last.
    #[serde(rename = "r", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) replaced: Vec<MemberId>,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub(super) client: Option<String>,
    #[serde(rename = "s")]
    pub(super) subscription: Subscription,
    /// How long it may be silent.
    #[serde(rename = "t")]
    pub(super) session_ms: u64,
    /// Where it begins in partitions for which the group has no offset.
    #[serde(rename = "b", default, skip_serializing_if = "Start::is_earliest")]
    pub(super) start: Start,
    /// Present in all members of a group that uses Kafka's consumer protocol (KIP-848).
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(super) consumer: Option<Box<Consumer>>,
    /// The partitions that it owns; complete once the group has resumed.
    #[serde(skip)]
    pub(super) owns: BTreeSet<(TopicId, u32)>,
}

/// A topic whose partitions are shared out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Shared {
    #[serde(rename = "n")]
    pub(super) name: TopicName,
    /// By partition.
    #[serde(rename = "p", with = "runs")]
    pub(super) slots: Vec<Slot>,
}

/// Who has one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    /// Who may read it and commit.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<MemberId>,
    /// The generation in which `owner` got it, or its offset was reset. Who commits without having
    /// heard of that has read something else.
    #[serde(rename = "s", default)]
    pub(super) since: u64,
    /// The generation in which `owner` was told of it again, after it was to go.
    #[serde(rename = "k", default, skip_serializing_if = "is_never")]
    pub(super) kept: u64,
    /// Its offset was reset while `owner` had it. Who hears next that it is to go does not hear of
    /// the reset.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) reset: bool,
    /// It is being taken from `owner`.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<Next>,
}

/// What happens to a partition when its owner has given it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Next {
    /// The first generation in which the owner is not told of it any more. Who has seen that one
    /// has stopped reading.
    #[serde(rename = "g")]
    pub(super) from: u64,
    /// Who gets it.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<MemberId>,
}

/// How far the group is in one topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Finished {
    #[serde(rename = "o")]
    pub(super) offsets: BTreeMap<Partition, Offset>,
    /// What Kafka clients committed with these offsets.
    #[serde(rename = "m", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) metadata: BTreeMap<Partition, String>,
    /// The leader epochs that they committed.
    #[serde(rename = "e", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) epochs: BTreeMap<Partition, i32>,
    /// The offsets below -1 that they committed, in partitions that are not in `offsets`.
    #[serde(rename = "n", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) negative: BTreeMap<Partition, i64>,
    /// In the group of a queue's redrives, the letters that were handled one by one.
    #[serde(rename = "r", default, skip_serializing_if = "Removed::is_empty")]
    pub(super) removed: Removed,
    /// Since when nobody reads it.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub(super) unused: Option<Timestamp>,
    /// How many partitions it had when somebody read it last; 0 if nobody knows.
    #[serde(rename = "p", default, skip_serializing_if = "is_none")]
    pub(super) partitions: u32,
}

/// One durable transition of a group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Offsets went ahead.
    #[serde(rename = "commit")]
    Committed(Offsets),
    /// Offsets were set by hand, to anywhere.
    #[serde(rename = "reset")]
    Reset {
        /// The generation that fences who has read from before.
        #[serde(rename = "g")]
        generation: u64,
        /// Where they are now.
        #[serde(rename = "o")]
        offsets: Offsets,
    },
    /// Somebody came, went, or asks for other topics; or the topics have changed.
    #[serde(rename = "share")]
    SharedOut {
        /// The generation that begins.
        #[serde(rename = "g")]
        generation: u64,
        /// Who is no longer a member.
        #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
        left: Vec<MemberId>,
        /// A new member, or what is new about one.
        #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
        member: Option<(MemberId, Member)>,
        /// Who shall have what, as far as it is new.
        #[serde(rename = "t", default, skip_serializing_if = "BTreeMap::is_empty")]
        topics: BTreeMap<TopicId, Plan>,
    },
    /// A member has stopped reading what it was no longer told of in generation `seen`.
    #[serde(rename = "release")]
    Released {
        /// The generation that begins.
        #[serde(rename = "g")]
        generation: u64,
        /// The member.
        #[serde(rename = "m")]
        member: MemberId,
        /// What it has seen.
        #[serde(rename = "s")]
        seen: u64,
    },
    /// Nobody reads these topics any more.
    #[serde(rename = "unused")]
    Unused {
        /// Since when.
        #[serde(rename = "s")]
        since: Timestamp,
        /// The topics.
        #[serde(rename = "t")]
        topics: Vec<TopicId>,
    },
    /// How far the group was in these topics is forgotten.
    #[serde(rename = "forget")]
    Forgotten(Vec<TopicId>),
}

/// Ranges of partitions: the first of each, and how many there are.
pub(super) type Ranges = Vec<(u32, u32)>;

/// Who shall have which partitions of a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topic's name.
    #[serde(rename = "n")]
    pub(super) name: TopicName,
    /// How many partitions there are.
    #[serde(rename = "p")]
    pub(super) partitions: u32,
    /// By who shall have them, as far as that is new.
    #[serde(rename = "o")]
    pub(super) owners: Vec<(Option<MemberId>, Ranges)>,
}

impl Slot {
    /// Who shall have it in the end.
    pub(super) fn heir(&self) -> Option<MemberId> {
        self.next.map_or(self.owner, |next| next.owner)
    }

    /// Whether its owner, who has seen generation `seen`, knows that it is to go.
    pub(super) fn is_given_up(&self, seen: u64) -> bool {
        self.next.is_some_and(|next| next.from <= seen)
    }

    /// Whether its owner, who has seen generation `seen`, is to hear something new about it.
    pub(super) fn is_news(&self, seen: u64) -> bool {
        seen < self.since.max(self.kept) || self.next.is_some_and(|next| seen < next.from)
    }

    /// Whether its owner, who has seen generation `seen`, has read what the group wants read (G3).
    pub(super) fn is_read_right(&self, seen: u64) -> bool {
        self.since <= seen && !(self.reset && self.is_given_up(seen))
    }
}

impl Group {
    /// Takes in one change. What does not fit is ignored. Sessions that it begins last from `now`,
    /// in milliseconds of the coordinator's monotonic clock.
    pub fn apply(&mut self, change: &Change, now: u64) {
        match change {
            Change::Committed(offsets) => self.place(offsets),
            Change::Reset {
                generation,
                offsets,
            } => {
                self.generation = *generation;
                super::forget_letters_from(self, offsets);
                for (topic, partitions) in offsets {
                    for partition in partitions.keys() {
                        if let Some(finished) = self.offsets.get_mut(topic) {
                            finished.epochs.remove(partition);
                        }
                        let shared = self.shared.get_mut(topic);
                        let slot = shared.and_then(|s| s.slots.get_mut(partition.0 as usize));
                        if let Some(slot) = slot {
                            (slot.since, slot.reset) = (*generation, true);
                        }
                    }
                }
                self.place(offsets);
            }
            Change::SharedOut {
                generation,
                left,
                member,
                topics,
            } => {
                self.generation = *generation;
                if !left.is_empty() {
                    self.left_topics = self.shared.keys().copied().collect();
                }
                for id in left {
                    self.members.remove(id);
                    self.sessions.remove(id);
                    self.claims.remove(id);
                }
                if let Some((id, member)) = member {
                    let mut member = member.clone();
                    if let Some(before) = self.members.remove(id) {
                        member.owns = before.owns;
                    }
                    self.members.insert(*id, member);
                    self.hear(*id, now);
                }
                for (topic, plan) in topics {
                    self.follow(*topic, plan);
                }
                self.hand_over(|owner, _| left.contains(&owner));
                free_if_empty(&mut self.members);
                free_if_empty(&mut self.sessions);
                free_if_empty(&mut self.claims);
                free_if_empty(&mut self.shared);
            }
            Change::Released {
                generation,
                member,
                seen,
            } => {
                self.generation = *generation;
                self.hand_over(|owner, slot| owner == *member && slot.is_given_up(*seen));
            }
            Change::Unused { since, topics } => {
                for topic in topics {
                    if let Some(finished) = self.offsets.get_mut(topic) {
                        finished.unused = Some(*since);
                    }
                }
            }
            Change::Forgotten(topics) => {
                for topic in topics {
                    self.offsets.remove(topic);
                }
            }
        }
    }

    /// Begins all sessions anew, with their full duration: for a coordinator that has folded the
    /// changes and cannot know what its predecessor had heard.
    pub fn resume(&mut self, now: u64) {
        let ends = |member: &Member| now.saturating_add(member.session_ms);
        let members = self.members.iter();
        self.sessions = members.map(|(id, member)| (*id, ends(member))).collect();
        for (topic, shared) in &self.shared {
            for (slot, partition) in shared.slots.iter().zip(0..) {
                let owner = slot.owner.and_then(|id| self.members.get_mut(&id));
                if let Some(owner) = owner {
                    owner.owns.insert((*topic, partition));
                }
            }
        }
        self.claims.clear();
        if let Some(classic) = &mut self.classic {
            classic.resume(now);
        }
        self.wake = now;
    }

    fn stored_classic(&self) -> Option<&classic::Generation> {
        let classic = self.classic.as_ref();
        let classic = classic.filter(|_| !classic::is_unstored(&self.classic));
        classic.map(|classic| &classic.stored)
    }

    /// A member has given a sign of life.
    pub(super) fn hear(&mut self, id: MemberId, now: u64) {
        if let Some(member) = self.members.get(&id) {
            let until = now.saturating_add(member.session_ms);
            self.sessions.insert(id, until);
            self.wake = self.wake.min(until);
        }
    }

    /// Who has the partitions of a topic; empty if it is not shared out.
    pub(super) fn slots(&self, topic: TopicId) -> &[Slot] {
        self.shared.get(&topic).map_or(&[], |shared| &shared.slots)
    }

    /// The partitions that a member owns, those included that it is to give up.
    pub(super) fn slots_of(
        &self,
        id: MemberId,
    ) -> impl Iterator<Item = (TopicId, Partition, &Slot)> {
        let owns = self.members.get(&id).map(|member| &member.owns);
        let slot = |(topic, at): &(TopicId, u32)| {
            let slot = self.slots(*topic).get(*at as usize)?;
            Some((*topic, Partition(*at), slot))
        };
        owns.into_iter().flatten().filter_map(slot)
    }

    /// Everything before this is finished; none if nothing was ever committed there.
    pub fn offset(&self, topic: TopicId, partition: Partition) -> Option<Offset> {
        self.offsets.get(&topic)?.offsets.get(&partition).copied()
    }

    /// Takes in a change that was just decided, and keeps it for the log.
    pub(super) fn take(&mut self, change: Option<Change>, changes: &mut Vec<Change>, now: u64) {
        if let Some(change) = change {
            self.apply(&change, now);
            changes.push(change);
        }
    }

    fn place(&mut self, offsets: &Offsets) {
        self.supersede_pending(offsets);
        // Metadata describes the offset that it came with. Kafka members often repeat it, and replace it themselves.
        let has_classic = self.stored_classic().is_some_and(|it| it.has_members());
        let keeps_metadata = has_classic || self.has_consumers();
        for (topic, offsets) in offsets {
            let shared = self.slots(*topic).len() as u32;
            let finished = self.offsets.entry(*topic).or_default();
            finished.offsets.extend(offsets);
            finished.negative.retain(|at, _| !offsets.contains_key(at));
            // Kafka clients also commit without being members, nearly always with the same epoch as before.
            if !keeps_metadata && !self.members.is_empty() {
                finished.epochs.retain(|at, _| !offsets.contains_key(at));
            }
            if !keeps_metadata {
                finished
                    .metadata
                    .retain(|partition, _| !offsets.contains_key(partition));
            }
            finished.unused = None;
            finished.partitions = finished.partitions.max(shared);
        }
    }

    /// Notes who shall have the partitions of a topic.
    fn follow(&mut self, topic: TopicId, plan: &Plan) {
        if let Some(finished) = self.offsets.get_mut(&topic) {
            finished.unused = None;
            finished.partitions = finished.partitions.max(plan.partitions);
        }
        let shared = self.shared.entry(topic).or_insert_with(|| Shared {
            name: plan.name.clone(),
            slots: Vec::new(),
        });
        let partitions = shared.slots.len().max(plan.partitions as usize);
        shared.slots.resize(partitions, Slot::default());
        for (heir, ranges) in &plan.owners {
            for (first, count) in ranges {
                let slots = shared.slots.iter_mut().skip(*first as usize);
                for slot in slots.take(*count as usize) {
                    if slot.owner == *heir {
                        (slot.next, slot.kept) = (None, self.generation);
                        if slot.reset {
                            slot.since = self.generation;
                        }
                    } else {
                        let from = slot.next.map_or(self.generation, |next| next.from);
                        slot.next = Some(Next { from, owner: *heir });
                    }
                }
            }
        }
    }

    /// Gives what nobody reads to who shall have it, and what its owner reads no more (G4). Drops
    /// topics that nobody has anything of.
    fn hand_over(&mut self, reads_no_more: impl Fn(MemberId, &Slot) -> bool) {
        let members = &mut self.members;
        self.shared.retain(|topic, shared| {
            for (slot, partition) in shared.slots.iter_mut().zip(0..) {
                let goes = match slot.owner {
                    Some(owner) => reads_no_more(owner, slot),
                    None => slot.next.is_some(),
                };
                if !goes {
                    continue;
                }
                if let Some(before) = slot.owner.and_then(|id| members.get_mut(&id)) {
                    before.owns.remove(&(*topic, partition));
                }
                *slot = Slot {
                    owner: slot.next.and_then(|next| next.owner),
                    since: self.generation,
                    ..Slot::default()
                };
                if let Some(after) = slot.owner.and_then(|id| members.get_mut(&id)) {
                    after.owns.insert((*topic, partition));
                }
            }
            shared.slots.iter().any(|slot| slot.owner.is_some())
        });
    }
}

fn is_never(generation: &u64) -> bool {
    *generation == 0
}

fn is_none(partitions: &u32) -> bool {
    *partitions == 0
}

/// Equal neighbours are written once, with their number.
mod runs {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Slot;

    pub(super) fn serialize<S: Serializer>(slots: &[Slot], to: S) -> Result<S::Ok, S::Error> {
        let runs = slots.chunk_by(|a, b| a == b);
        to.collect_seq(runs.map(|run| (run.len(), run[0])))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Slot>, D::Error> {
        let runs = Vec::<(usize, Slot)>::deserialize(from)?;
        let slots = runs
            .into_iter()
            .flat_map(|(n, slot)| std::iter::repeat_n(slot, n));
        Ok(slots.collect())
    }
}
