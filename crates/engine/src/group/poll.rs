//! What members and operators ask of a group.

use std::collections::BTreeSet;

use pilgrimage_core::types::{Code, Offset, Partition, Timestamp, TopicId, limits};
use serde::{Deserialize, Serialize};

use super::state::{Change, Group, Member, Offsets, Plan};
use super::{MemberId, Subscription, Topics};

/// Older processes under one instance name that are known again. Each retry of a first poll may
/// count as one.
const NAMESAKES: usize = 16;

/// A member asks for its partitions. It joins with that, shows that it is alive, gives up what its
/// last answer no longer had, and commits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Poll {
    /// Who asks. Whoever joins has a fresh random id, or one that it has drawn itself: then it may
    /// repeat the request and joins once.
    pub member: MemberId,
    /// The generation of the last answer that the member has received; 0 before the first.
    pub generation: u64,
    /// Everything before these offsets is finished.
    pub commits: Offsets,
    /// What it wants to read; none: as before. Whoever changes its mind says so with every poll from
    /// then on, because an older request may arrive later.
    pub subscription: Option<Subscription>,
    /// The name under which it comes back after a restart. Counts when it joins.
    pub instance: Option<String>,
    /// Where it runs, for people. Counts when it joins.
    pub client: Option<String>,
    /// How long it may be silent. Counts when it joins.
    pub session_ms: u64,
    /// Where it begins in partitions for which the group has no offset; none: as before. Counts when it
    /// joins, or asks for other topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Start>,
}

/// Where a member begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Start {
    /// At the first record.
    #[default]
    Earliest,
    /// At the first record of this time or later.
    Since(Timestamp),
}

impl Start {
    pub(super) fn is_earliest(&self) -> bool {
        *self == Self::Earliest
    }
}

/// What a member has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// To be given with the next poll.
    pub generation: u64,
    /// Whether the member has something else than its last answer said, or shall read it anew.
    pub changed: bool,
    /// Its partitions. Those that the last answer had and this one has not go to others as soon as
    /// the member polls again.
    pub partitions: Vec<Assigned>,
    /// Where the member begins in those without an offset.
    #[serde(default, skip_serializing_if = "Start::is_earliest")]
    pub start: Start,
    /// That is what this very poll says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub begins: bool,
}

/// One partition of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// Everything before this is finished; none if the group has never committed there.
    pub offset: Option<Offset>,
    /// The member has got it, or its offset was reset, since its last answer: whoever reads ahead of
    /// what it commits begins again at `offset`.
    pub fresh: bool,
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// It never joined, left, or was silent for too long.
    #[error("the group has no member {0}; join again")]
    UnknownMember(MemberId),
    /// Somebody has joined under its instance name.
    #[error("member {0} is fenced: another process joined with its instance name")]
    Fenced(MemberId),
    /// The member has read from before the partition was given to it anew, or was reset.
    #[error(
        "partition {partition} of topic {topic} has been reassigned or reset since it was read"
    )]
    Stale {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: Partition,
    },
    /// The partition belongs to somebody else, or to nobody.
    #[error("partition {partition} of topic {topic} does not belong to the member")]
    NotOwner {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: Partition,
    },
    /// The offset is not what was expected.
    #[error("the group's offset in partition {partition} of topic {topic} is {}", 
        .present.map_or("not set".to_owned(), |offset| offset.to_string()))]
    Moved {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: Partition,
        /// What it is.
        present: Option<Offset>,
    },
    /// Only a group without members can be treated so.
    #[error("the group has {0} members")]
    NotEmpty(usize),
    /// The group is full.
    #[error("a group has at most {} members", limits::GROUP_MEMBERS)]
    Full,
}

impl Refusal {
    /// The code that clients see.
    pub const fn code(&self) -> Code {
        match self {
            Self::UnknownMember(_) => Code::UnknownMember,
            Self::Fenced(_) => Code::MemberFenced,
            Self::Stale { .. } => Code::StaleMember,
            Self::NotOwner { .. } => Code::NotOwner,
            Self::Moved { .. } => Code::OffsetMismatch,
            Self::NotEmpty(_) => Code::GroupNotEmpty,
            Self::Full => Code::LimitReached,
        }
    }
}

impl Group {
    /// Does all that a poll says, or nothing; `now` is in milliseconds of the coordinator's
    /// monotonic clock.
    ///
    /// # Errors
    /// See [`Refusal`]. After [`Refusal::Stale`] and [`Refusal::NotOwner`] the member polls again
    /// without the commits.
    pub fn poll(
        &mut self,
        poll: &Poll,
        topics: &Topics,
        now: u64,
    ) -> Result<(Answer, Vec<Change>), Refusal> {
        let (id, seen) = (poll.member, poll.generation);
        if !self.members.contains_key(&id) && seen == 0 {
            self.admit(poll)?;
        } else {
            self.recognise(id, seen)?;
        }
        let mut changes = self.commit_as(id, seen, &poll.commits, now)?;
        let releases = self.slots_of(id).any(|(_, _, slot)| slot.is_given_up(seen));
        let released = releases.then_some(Change::Released {
            generation: self.generation + 1,
            member: id,
            seen,
        });
        self.take(released, &mut changes, now);
        let mut begins = false;
        let shared = match self.members.get(&id) {
            None => {
                begins = true;
                self.join(poll, topics)
            }
            Some(member) => match &poll.subscription {
                Some(wish) if *wish != member.subscription => {
                    let mut member = member.clone();
                    member.subscription = wish.clone();
                    begins = poll.start.is_some();
                    member.start = poll.start.unwrap_or(member.start);
                    self.share_out(topics, Vec::new(), Some((id, member)))
                }
                _ => None,
            },
        };
        let seen_before = |(topic, plan): (TopicId, &Plan)| {
            let read = self.offsets.get(&topic).map(|read| read.partitions);
            read.filter(|read| *read != 0).unwrap_or(plan.partitions)
        };
        let begun = shared
            .as_ref()
            .and_then(|shared| self.begins_in(shared, seen_before));
        self.take(shared, &mut changes, now);
        self.take(begun, &mut changes, now);
        let answer = Answer {
            begins,
            ..self.answer(id, seen)
        };
        Ok((answer, changes))
    }

    /// Commits outside of a poll; also a sign of life.
    ///
    /// # Errors
    /// See [`Refusal`]; then nothing is committed.
    pub fn commit(
        &mut self,
        member: MemberId,
        generation: u64,
        offsets: &Offsets,
        now: u64,
    ) -> Result<Vec<Change>, Refusal> {
        self.recognise(member, generation)?;
        self.commit_as(member, generation, offsets, now)
    }

    /// Whether nothing of what begins and ends at these offsets is finished yet, and the member, if any, is one.
    /// Where it begins need not be known.
    ///
    /// # Errors
    /// [`Refusal::Stale`]; those of who is no member.
    pub fn check_unfinished(
        &self,
        member: Option<(MemberId, u64)>,
        begins: &Offsets,
        offsets: &Offsets,
    ) -> Result<(), Refusal> {
        if let Some((member, generation)) = member {
            self.recognise(member, generation)?;
        }
        for (topic, offsets) in offsets {
            for (partition, offset) in offsets {
                let finished = self.offset(*topic, *partition);
                let begin = begins.get(topic).and_then(|begins| begins.get(partition));
                if Some(*offset) <= finished || begin.is_some_and(|begin| Some(*begin) < finished) {
                    let (topic, partition) = (*topic, *partition);
                    return Err(Refusal::Stale { topic, partition });
                }
            }
        }
        Ok(())
    }

    /// Commits for a group without members, whose readers share the partitions out themselves. That
    /// the partitions exist is for the caller to know.
    ///
    /// # Errors
    /// [`Refusal::NotEmpty`].
    pub fn commit_alone(&mut self, offsets: &Offsets, now: u64) -> Result<Vec<Change>, Refusal> {
        self.check_empty()?;
        let ahead = self.ahead(offsets, |_, _| Ok(()))?;
        Ok(self.place_ahead(ahead, now))
    }

    fn commit_as(
        &mut self,
        id: MemberId,
        seen: u64,
        offsets: &Offsets,
        now: u64,
    ) -> Result<Vec<Change>, Refusal> {
        let ahead = self.ahead(offsets, |topic, partition| {
            let slot = self.slots(topic).get(partition.0 as usize);
            match slot.filter(|slot| slot.owner == Some(id)) {
                None => Err(Refusal::NotOwner { topic, partition }),
                Some(slot) if slot.is_read_right(seen) => Ok(()),
                Some(_) => Err(Refusal::Stale { topic, partition }),
            }
        })?;
        self.hear(id, now);
        Ok(self.place_ahead(ahead, now))
    }

    /// Those of `offsets` that lie ahead of what is finished, if all of them are allowed; also the same
    /// again if the group was about to forget it.
    fn ahead(
        &self,
        offsets: &Offsets,
        allowed: impl Fn(TopicId, Partition) -> Result<(), Refusal>,
    ) -> Result<Offsets, Refusal> {
        let mut ahead = Offsets::new();
        for (topic, offsets) in offsets {
            let finished = self.offsets.get(topic);
            let is_unused = finished.is_some_and(|finished| finished.unused.is_some());
            for (partition, offset) in offsets {
                let known = self.offset(*topic, *partition);
                let again = is_unused && known == Some(*offset);
                if again && allowed(*topic, *partition).is_err() {
                    continue;
                }
                if known < Some(*offset) || again {
                    allowed(*topic, *partition)?;
                    let ahead = ahead.entry(*topic).or_default();
                    ahead.insert(*partition, *offset);
                }
            }
        }
        Ok(ahead)
    }

    fn place_ahead(&mut self, ahead: Offsets, now: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        let committed = (!ahead.is_empty()).then_some(Change::Committed(ahead));
        self.take(committed, &mut changes, now);
        changes
    }

    /// Whether somebody may join.
    fn admit(&self, poll: &Poll) -> Result<(), Refusal> {
        if super::has_kafka_members(self) {
            self.check_empty()?;
        }
        self.check_not_replaced(poll.member)?;
        match self.members.len() < limits::GROUP_MEMBERS || self.predecessor(poll).is_some() {
            true => Ok(()),
            false => Err(Refusal::Full),
        }
    }

    /// Whether that is a member, and can have seen that generation.
    fn recognise(&self, id: MemberId, seen: u64) -> Result<(), Refusal> {
        if self.members.contains_key(&id) && seen <= self.generation && !self.has_consumers() {
            return Ok(());
        }
        self.check_not_replaced(id)?;
        Err(Refusal::UnknownMember(id))
    }

    fn check_not_replaced(&self, id: MemberId) -> Result<(), Refusal> {
        match self.members.values().any(|m| m.replaced.contains(&id)) {
            true => Err(Refusal::Fenced(id)),
            false => Ok(()),
        }
    }

    /// The member whose instance name the new one has.
    fn predecessor(&self, poll: &Poll) -> Option<(MemberId, &Member)> {
        let name = poll.instance.as_ref()?;
        let members = self.members.iter().map(|(id, member)| (*id, member));
        members
            .into_iter()
            .find(|(_, member)| member.instance.as_ref() == Some(name))
    }

    fn join(&self, poll: &Poll, topics: &Topics) -> Option<Change> {
        let predecessor = self.predecessor(poll);
        let replaced = predecessor.iter().flat_map(|(id, member)| {
            let before = member.replaced.iter().rev().take(NAMESAKES - 1).rev();
            before.copied().chain([*id])
        });
        let member = Member {
            joined: self.generation + 1,
            instance: poll.instance.clone(),
            replaced: replaced.collect(),
            client: poll.client.clone(),
            subscription: poll.subscription.clone().unwrap_or_default(),
            session_ms: poll.session_ms,
            start: poll.start.unwrap_or_default(),
            consumer: None,
            owns: BTreeSet::new(),
        };
        let left = predecessor.map(|(id, _)| id).into_iter().collect();
        self.share_out(topics, left, Some((poll.member, member)))
    }

    fn answer(&self, id: MemberId, seen: u64) -> Answer {
        let told = self.slots_of(id).filter(|(_, _, slot)| slot.next.is_none());
        let partitions = told.map(|(topic, partition, slot)| Assigned {
            topic,
            partition,
            offset: self.offset(topic, partition),
            fresh: seen < slot.since,
        });
        let member = self.members.get(&id);
        let joined = member.map_or(0, |member| member.joined);
        let began_anew = (1..joined).contains(&seen);
        Answer {
            generation: self.generation,
            changed: began_anew || self.slots_of(id).any(|(_, _, slot)| slot.is_news(seen)),
            partitions: partitions.collect(),
            start: member.map(|member| member.start).unwrap_or_default(),
            begins: false,
        }
    }
}
