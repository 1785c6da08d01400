//! Kafka's consumer group protocol, KIP-848 (pure), on the assignment that members over HTTP get too (PROTOCOL G10, G11).
//!
//! A member's epoch is the group's generation at its last heartbeat. Unlike a member over HTTP, it keeps sending
//! heartbeats while it gives up a partition, so a new epoch releases nothing: only its list of partitions does.

mod member;
mod messages;
pub(super) mod mixed;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeSet;

pub(super) use member::{Consumer, Wanted, member_id, stored_bytes};
pub use messages::{Assigned, Described, DescribedMember, Heartbeat, Partitions, Pattern};
pub use view::{describe, subscription};

use pilgrimage_core::types::{Partition, TopicId, limits};

use super::classic::{self, Commits, Refusal, Sender};
use super::state::{Member, Slot};
use super::{Change, Group, MemberId, Phase, Topics};

/// Kafka's name for an assignor that balances all topics together and moves as little as it can.
pub const ASSIGNOR: &str = "uniform";
/// Kafka's name for the other assignor. A group uses it while any member asks for it.
pub const RANGE_ASSIGNOR: &str = "range";

/// The epoch of a heartbeat that joins.
const JOIN: i32 = 0;
/// The epoch of a heartbeat that leaves.
const LEAVE: i32 = -1;
/// The epoch with which a static member leaves, and keeps its partitions for its next process.
const LEAVE_STATIC: i32 = -2;

/// Time without a heartbeat after which a member is removed. It is Kafka's default.
const SESSION_MS: u64 = 45_000;
const HEARTBEAT_INTERVAL_MS: i32 = 2_000;
/// The heartbeat interval of a member while partitions are on their way, and after a change.
const RECONCILING_INTERVAL_MS: i32 = 250;

/// How many epochs there are. After a restore, generations are far beyond that. An epoch's first byte must be
/// zero, because librdkafka reads the member id before it as a C string.
const EPOCHS: u64 = (1 << 24) - 1;

/// What the coordinator remembers of a member's heartbeats. It is not stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Claims {
    /// The latest generation that the member has confirmed.
    seen: u64,
    /// What it may be reading: its last list of partitions, and those that it was sent since.
    partitions: BTreeSet<(TopicId, Partition)>,
    /// When it is removed, unless it has given up the partitions that were revoked.
    deadline: Option<u64>,
}

fn epoch_of(generation: u64) -> i32 {
    (generation.saturating_sub(1) % EPOCHS + 1) as i32
}

/// The latest generation with this epoch, if the member can have been sent it.
fn generation_of(group: &Group, id: MemberId, epoch: i32) -> Option<u64> {
    let epoch = u64::try_from(epoch).ok().filter(|epoch| *epoch != 0)?;
    let current = u64::from(epoch_of(group.generation).unsigned_abs());
    let behind = (current + EPOCHS - epoch) % EPOCHS;
    let (generation, member) = (
        group.generation.checked_sub(behind)?,
        group.members.get(&id)?,
    );
    (member.joined <= generation).then_some(generation)
}

/// The static member of that name.
fn named<'a>(group: &'a Group, instance: Option<&str>) -> Option<(MemberId, &'a Member)> {
    let instance = instance?;
    let mut members = group.members.iter().map(|(id, member)| (*id, member));
    members.find(|(_, member)| member.instance.as_deref() == Some(instance))
}

fn identify(group: &Group, member: &str, instance: Option<&str>) -> Result<MemberId, Refusal> {
    let id = mixed::find(group, member).map_or_else(|| member_id(member), |(id, _)| id);
    let consumer = group.members.get(&id).and_then(|it| it.consumer.as_ref());
    match named(group, instance) {
        Some((other, _)) if other != id => Err(Refusal::FencedInstance),
        _ if consumer.is_some_and(|it| it.id == member) => Ok(id),
        _ => Err(Refusal::UnknownMember),
    }
}

/// Handles a heartbeat. Even a refused one may add to `changes`.
pub(super) fn heartbeat(
    group: &mut Group,
    heartbeat: &Heartbeat,
    topics: &Topics,
    now: u64,
    changes: &mut Vec<Change>,
) -> Result<Assigned, Refusal> {
    heartbeat.validate()?;
    if mixed::find(group, &heartbeat.member).is_some() {
        return Err(Refusal::InvalidHeartbeat("a classic member has this id"));
    }
    let mut call = Call {
        group,
        heartbeat,
        topics,
        now,
        changes,
    };
    match heartbeat.epoch {
        JOIN => call.join(),
        LEAVE | LEAVE_STATIC => call.leave(),
        _ => call.stay(),
    }
}

/// G11: checks that no partition of a commit has changed its owner since the sender's epoch, and renews its session.
/// Returns the offsets to store.
pub(super) fn check_commit(
    group: &mut Group,
    sender: &Sender,
    commits: &Commits,
    now: u64,
) -> Result<Commits, Refusal> {
    let id = identify(group, &sender.member, sender.instance.as_deref())?;
    if let Some((_, member)) = mixed::find(group, &sender.member) {
        member.check_commit(group, id, sender.generation, commits)?;
        group.hear(id, now);
        return Ok(commits.clone());
    }
    let seen = generation_of(group, id, sender.generation).ok_or(Refusal::StaleEpoch)?;
    let slot = |(topic, at): &(TopicId, Partition)| group.slots(*topic).get(at.0 as usize);
    if commits.keys().filter_map(slot).any(|it| seen < it.since) {
        return Err(Refusal::StaleEpoch);
    }
    // Commits go by name. If a recreated topic is still withheld, they are the old one's, and go the way of its other offsets.
    let is_withheld = |key: &(TopicId, Partition)| {
        slot(key).is_some_and(|it| it.owner == Some(id) && it.next.is_none())
            && group
                .claims
                .get(&id)
                .is_some_and(|it| !it.partitions.contains(key))
    };
    let mut commits = commits.clone();
    commits.retain(|key, _| !is_withheld(key));
    group.hear(id, now);
    Ok(commits)
}

/// The change that stores a member which is new or has changed, and assigns the partitions again.
fn admit(
    group: &Group,
    (id, member): (MemberId, Member),
    predecessor: Option<MemberId>,
    topics: &Topics,
) -> Result<Option<Change>, Refusal> {
    let is_new = predecessor.is_none() && !group.members.contains_key(&id);
    if is_new && limits::GROUP_MEMBERS <= group.members.len() {
        return Err(Refusal::Full);
    }
    let others = stored_bytes(group, predecessor.or(Some(id)));
    if limits::CLASSIC_GROUP_BYTES < others + member.consumer_bytes() {
        return Err(Refusal::TooLarge);
    }
    Ok(group.share_out(topics, Vec::from_iter(predecessor), Some((id, member))))
}

/// The first generation that revoked a partition which the member may still be reading.
fn first_unconfirmed(group: &Group, id: MemberId, claims: &Claims) -> Option<u64> {
    let slots = group.slots_of(id);
    let claimed = slots.filter(|(topic, at, _)| claims.partitions.contains(&(*topic, *at)));
    claimed.filter_map(|(.., it)| Some(it.next?.from)).min()
}

/// G10: hands over the revoked partitions that the member cannot be reading. Returns whether others remain.
fn release(
    group: &mut Group,
    member: MemberId,
    claims: &Claims,
    changes: &mut Vec<Change>,
    now: u64,
) -> bool {
    let unconfirmed = first_unconfirmed(group, member, claims);
    let seen = unconfirmed.map_or(group.generation, |from| from - 1);
    let is_given_up = |(.., slot): (_, _, &Slot)| slot.is_given_up(seen);
    let releases = group.slots_of(member).any(is_given_up);
    let released = releases.then_some(Change::Released {
        generation: group.generation + 1,
        member,
        seen,
    });
    group.take(released, changes, now);
    unconfirmed.is_some()
}

/// One heartbeat and its group.
struct Call<'a> {
    group: &'a mut Group,
    heartbeat: &'a Heartbeat,
    topics: &'a Topics,
    now: u64,
    changes: &'a mut Vec<Change>,
}

impl Call<'_> {
    fn identify(&self) -> Result<MemberId, Refusal> {
        let instance = self.heartbeat.instance.as_deref();
        identify(self.group, &self.heartbeat.member, instance)
    }

    fn join(&mut self) -> Result<Assigned, Refusal> {
        let (group, id) = (&*self.group, member_id(&self.heartbeat.member));
        if 0 < classic::member_count(group) || !(group.members.is_empty() || group.has_consumers())
        {
            let why = "the group has members that use HTTP: stop them first";
            return Err(Refusal::InconsistentProtocol(why));
        }
        let predecessor = named(group, self.heartbeat.instance.as_deref());
        let predecessor = match predecessor.filter(|(other, _)| *other != id) {
            // A static member of the classic protocol never says that it leaves.
            Some((other, member)) if member.has_left() || member.classic().is_some() => Some(other),
            Some(_) => return Err(Refusal::UnreleasedInstance),
            None => None,
        };
        let member = Member::joining(self.heartbeat, group.generation + 1, predecessor)?;
        self.store(id, member, predecessor)?;
        // A member that joins again has dropped its partitions.
        Ok(self.reconcile(id, Claims::default(), true))
    }

    fn leave(&mut self) -> Result<Assigned, Refusal> {
        let id = self.identify()?;
        let member = self.group.members.get(&id).cloned();
        let stays = |it: &Member| self.heartbeat.epoch == LEAVE_STATIC && it.instance.is_some();
        match member.filter(stays) {
            Some(member) => {
                self.store(id, member.leaving(), None)?;
                release(self.group, id, &Claims::default(), self.changes, self.now);
            }
            None => self.changes.extend(self.group.lose(vec![id], self.now)),
        }
        Ok(Assigned {
            epoch: self.heartbeat.epoch,
            interval_ms: 0,
            partitions: None,
        })
    }

    fn stay(&mut self) -> Result<Assigned, Refusal> {
        let (id, heartbeat) = (self.identify()?, self.heartbeat);
        let known = self.group.claims.get(&id);
        let member = self.group.members.get(&id).filter(|it| !it.has_left());
        // An older heartbeat that arrives late lists partitions as they no longer are.
        let seen = generation_of(self.group, id, heartbeat.epoch);
        let seen = seen.filter(|seen| known.is_none_or(|known| known.seen <= *seen));
        let (Some(member), Some(seen)) = (member, seen) else {
            return Err(Refusal::FencedEpoch("the member's epoch is not current"));
        };
        let mut claims = known.cloned().unwrap_or_else(|| {
            // An earlier coordinator may have sent it any of these.
            let sent = self
                .group
                .slots_of(id)
                .filter(|(.., it)| it.since <= seen || it.reset);
            Claims {
                partitions: sent.map(|(topic, at, _)| (topic, at)).collect(),
                ..Claims::default()
            }
        });
        claims.seen = seen;
        if let Some(updated) = member.updated(heartbeat) {
            self.store(id, updated, None)?;
        }
        if let Some(owned) = &heartbeat.owned {
            claims.partitions = self.may_be_read(id, owned, &claims);
        }
        let is_overdue = claims.deadline.is_some_and(|it| it <= self.now);
        if is_overdue && first_unconfirmed(self.group, id, &claims).is_some() {
            self.changes.extend(self.group.lose(vec![id], self.now));
            let why = "the member did not give up partitions within max.poll.interval.ms";
            return Err(Refusal::FencedEpoch(why));
        }
        Ok(self.reconcile(id, claims, heartbeat.owned.is_some()))
    }

    /// The partitions that a member may be reading, given its list. librdkafka lists none while it is still taking
    /// an assignment, so a partition stays until the member has heard of its revocation.
    fn may_be_read(
        &self,
        id: MemberId,
        listed: &Partitions,
        claims: &Claims,
    ) -> BTreeSet<(TopicId, Partition)> {
        let is_listed = |topic, at| listed.get(&topic).is_some_and(|it| it.contains(&at));
        let slots = || self.group.slots_of(id);
        // A member sends no further list if it has its new assignment already.
        let is_last = slots().all(|(topic, at, slot)| is_listed(topic, at) == slot.next.is_none());
        let is_on_its_way = |topic, at, slot: &Slot| {
            slot.next.is_some_and(|it| claims.seen < it.from)
                && claims.partitions.contains(&(topic, at))
                && self.topics.values().any(|shape| shape.id == topic)
        };
        let read = slots().filter(|&(topic, at, slot)| {
            is_listed(topic, at) || !is_last && is_on_its_way(topic, at, slot)
        });
        read.map(|(topic, at, _)| (topic, at)).collect()
    }

    fn store(
        &mut self,
        id: MemberId,
        member: Member,
        predecessor: Option<MemberId>,
    ) -> Result<(), Refusal> {
        let change = admit(self.group, (id, member), predecessor, self.topics)?;
        self.group.take(change, self.changes, self.now);
        Ok(())
    }

    /// Releases what can be released, and builds the response.
    fn reconcile(&mut self, id: MemberId, mut claims: Claims, always_send: bool) -> Assigned {
        let is_revoking = release(self.group, id, &claims, self.changes, self.now);
        let group = &mut *self.group;
        let consumer = group.members.get(&id).and_then(|it| it.consumer.as_ref());
        let deadline = self.now + consumer.map_or(0, |it| it.rebalance_ms);
        claims.deadline = is_revoking.then(|| claims.deadline.unwrap_or(deadline));

        // librdkafka knows topics by name, and would keep its offsets if a recreated topic took the old one's place at once.
        let has_deleted = is_revoking && {
            let ids: BTreeSet<_> = self.topics.values().map(|shape| shape.id).collect();
            claims
                .partitions
                .iter()
                .any(|(topic, _)| !ids.contains(topic))
        };
        let mut partitions = Partitions::new();
        for (topic, at, _) in group.slots_of(id).filter(|(.., it)| it.next.is_none()) {
            if !has_deleted || claims.partitions.contains(&(topic, at)) {
                partitions.entry(topic).or_default().insert(at);
                claims.partitions.insert((topic, at));
            }
        }
        let is_news = claims.seen != group.generation;
        group.claims.insert(id, claims);
        group.hear(id, self.now);
        Assigned {
            epoch: epoch_of(group.generation),
            interval_ms: match is_news || group.phase() == Phase::Reconciling {
                true => RECONCILING_INTERVAL_MS,
                false => HEARTBEAT_INTERVAL_MS,
            },
            partitions: (is_news || always_send).then_some(partitions),
        }
    }
}
