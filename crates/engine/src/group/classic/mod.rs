//! Kafka's classic group protocol (pure), in which a member computes the assignment (PROTOCOL G7 to G9).
//!
//! A rebalance has two rounds. The group holds every join until all members have rejoined, then begins a generation
//! and sends the leader everyone's metadata. It holds every sync until the leader's has brought the assignments. Eager
//! and cooperative rebalancing differ only in what clients put into those bytes.
//!
//! Only completed generations are stored. A new coordinator starts from the last one, and members repeat a rebalance
//! that was under way. No reply may be sent before all [`Effects`] so far are committed.

pub(super) mod footprint;
mod handover;
mod membership;
mod messages;
mod offsets;
mod rebalance;
mod stored;
#[cfg(test)]
mod tests;
mod view;

pub(super) use membership::{NO_COMMON_PROTOCOL, printable, validate};
pub use messages::{
    Assignment, CommitDetails, Commits, Committed, Described, DescribedMember, Join, Joined,
    JoinedMember, Leaving, Protocol, Refusal, Sender, State, Summary, SyncRequest, Synced,
};
pub use offsets::{apply_details, commits_in, offset_metadata};
pub(super) use rebalance::Classic;
pub(super) use stored::{Assigned, Generation, Member, is_unstored};
pub(super) use view::client_text;
pub use view::{describe, has_offset_metadata, summary};

use super::consumer::mixed::MixedGroup;
use super::footprint::free_if_empty;
use super::{Change, Group, MemberId, PendingChange, Topics, consumer};

/// Identifies a join or sync until its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The reply to a join or sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A join succeeded.
    Joined(Joined),
    /// A sync succeeded.
    Synced(Synced),
    /// Either failed.
    Refused(Refusal),
}

/// What the coordinator must do after a request or a tick.
#[derive(Debug, Default, PartialEq)]
pub struct Effects {
    /// Whether to store the whole group, which includes `changes` and `details`.
    pub store: bool,
    /// What to append otherwise.
    pub changes: Vec<Change>,
    /// What to append after that.
    pub details: CommitDetails,
    /// What to append for a transaction.
    pub pending: Option<PendingChange>,
    /// What to send once that is committed. Every ticket gets exactly one reply, now or later.
    pub replies: Vec<(Ticket, Reply)>,
}

/// A [`Group`] at one moment, as Kafka clients use it.
#[derive(Debug)]
pub struct ClassicGroup<'a> {
    group: &'a mut Group,
    now: u64,
    effects: Effects,
}

impl<'a> ClassicGroup<'a> {
    /// `now` is in milliseconds of the coordinator's monotonic clock.
    pub fn new(group: &'a mut Group, now: u64) -> Self {
        let effects = Effects::default();
        Self {
            group,
            now,
            effects,
        }
    }

    /// Joins or rejoins. `fresh` is a random id, which a new member gets.
    pub fn join(&mut self, ticket: Ticket, join: &Join, fresh: MemberId) {
        let joined = if self.group.members.is_empty() {
            let classic = self.group.classic.get_or_insert_default();
            classic.join(ticket, join, fresh, self.now, &mut self.effects)
        } else {
            let why = "the group has members that use HTTP";
            Err(Refusal::InconsistentProtocol(why))
        };
        self.refuse(ticket, joined);
    }

    /// The same, also into a group whose members use KIP-848.
    pub fn join_any(&mut self, ticket: Ticket, join: &Join, fresh: MemberId, topics: &Topics) {
        if !self.group.has_consumers() {
            return self.join(ticket, join, fresh);
        }
        let joined = self.mixed().join(join, fresh, topics);
        self.reply(ticket, joined.map(Reply::Joined));
    }

    /// Requests a member's assignment. Of the partitions named for display, only those in `topics` are kept.
    pub fn sync(&mut self, ticket: Ticket, sync: &SyncRequest, topics: &Topics) {
        if self.group.has_consumers() {
            let synced = self.mixed().sync(sync);
            return self.reply(ticket, synced.map(Reply::Synced));
        }
        let synced = match &mut self.group.classic {
            Some(classic) => classic.sync(ticket, sync, topics, self.now, &mut self.effects),
            None => Err(Refusal::UnknownMember),
        };
        self.refuse(ticket, synced);
    }

    /// Renews a member's session.
    ///
    /// # Errors
    /// [`Refusal::RebalanceInProgress`] tells the member to rejoin, and also renews its session.
    pub fn heartbeat(&mut self, sender: &Sender) -> Result<(), Refusal> {
        if self.group.has_consumers() {
            return self.mixed().heartbeat(sender);
        }
        let classic = self.group.classic.as_mut().ok_or(Refusal::UnknownMember)?;
        classic.heartbeat(sender, self.now)
    }

    /// Removes members, with one rebalance for all, and gives a result for each.
    pub fn leave(&mut self, members: &[Leaving]) -> Vec<Result<(), Refusal>> {
        if self.group.has_consumers() {
            return self.mixed().leave(members);
        }
        match &mut self.group.classic {
            Some(classic) => classic.leave(members, self.now, &mut self.effects),
            None => vec![Err(Refusal::UnknownMember); members.len()],
        }
    }

    /// Converts a classic group that this heartbeat is about to join, and keeps its members.
    ///
    /// # Errors
    /// [`Refusal::InconsistentProtocol`] unless its members are plain consumers.
    pub fn upgrade_for(
        &mut self,
        heartbeat: &consumer::Heartbeat,
        topics: &Topics,
    ) -> Result<(), Refusal> {
        self.mixed().upgrade_for(heartbeat, topics)
    }

    /// Handles a heartbeat of KIP-848. See [`consumer`].
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn consumer_heartbeat(
        &mut self,
        heartbeat: &consumer::Heartbeat,
        topics: &Topics,
    ) -> Result<consumer::Assigned, Refusal> {
        let changes = &mut self.effects.changes;
        consumer::heartbeat(self.group, heartbeat, topics, self.now, changes)
    }

    /// Applies the timeouts. To be called several times a second while [`needs_ticks`] holds.
    pub fn tick(&mut self) {
        if let Some(classic) = &mut self.group.classic {
            classic.tick(self.now, &mut self.effects);
        }
    }

    /// What the calls so far require.
    pub fn finish(self) -> Effects {
        if let Some(classic) = &mut self.group.classic {
            free_if_empty(&mut classic.members);
            free_if_empty(&mut classic.pending);
            free_if_empty(&mut classic.stored.members);
        }
        if let Some(classic) = self.group.classic.as_ref().filter(|_| self.effects.store) {
            for (topic, finished) in &mut self.group.offsets {
                // Retention starts again when the topic's readers are gone.
                finished.unused.take_if(|_| classic.stored.reads(*topic));
            }
        }
        self.effects
    }

    fn mixed(&mut self) -> MixedGroup<'_> {
        MixedGroup {
            group: self.group,
            now: self.now,
            effects: &mut self.effects,
        }
    }

    fn reply(&mut self, ticket: Ticket, result: Result<Reply, Refusal>) {
        let reply = result.unwrap_or_else(Reply::Refused);
        self.effects.replies.push((ticket, reply));
    }

    fn refuse(&mut self, ticket: Ticket, result: Result<(), Refusal>) {
        if let Err(refusal) = result {
            self.reply(ticket, Err(refusal));
        }
    }
}

/// Whether the group has classic members, or has handed out an id that is still to be used.
pub fn needs_ticks(group: &Group) -> bool {
    let classic = group.classic.as_ref();
    classic.is_some_and(|classic| !classic.members.is_empty() || !classic.pending.is_empty())
}

/// How many classic members the group has.
pub fn member_count(group: &Group) -> usize {
    let classic = group.classic.as_ref();
    classic.map_or(0, |classic| classic.members.len())
}

/// Roughly the bytes that Kafka members and the metadata of offsets add to the stored group.
pub fn stored_bytes(group: &Group) -> usize {
    let members = group
        .classic
        .iter()
        .flat_map(|it| it.stored.members.values());
    let members = members.map(|member| member.join_bytes() + member.assigned.size());
    members.sum::<usize>()
        + consumer::stored_bytes(group, None)
        + offsets::metadata_bytes(group)
        + group.pending_metadata_bytes()
}
