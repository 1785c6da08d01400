//! Consumer groups in Kafka's two protocols, without their wire format.
//!
//! The types of requests and responses are in `pilgrimage_engine::group`: `classic` and `consumer`.

mod consumer;
mod error;
mod offsets;

pub use error::KafkaGroupError;
pub use pilgrimage_core::types::{kafka_group_id, kafka_group_name};

use std::sync::Arc;

use futures_util::future::try_join_all;

use crate::GroupError;
use crate::auth::Authenticated;
use crate::coordinators::Coordinators;
use crate::coordinators::error::Denial;
use crate::objects::{Creator, Growth, Objects, creator};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, NodeId, Partition, limits};
use pilgrimage_engine::group::classic::{
    self, ClassicGroup, Described, Join, Joined, Leaving, Refusal, Reply, Sender, Summary,
    SyncRequest, Synced, Ticket,
};
use pilgrimage_engine::group::{Group, MemberId, Topics, footprint};
use pilgrimage_node::coordinator::{Context, Lost, Subject, SubjectState};
use pilgrimage_node::node::{Node, Site};

/// Whether a response that changes nothing waits for proof that this node still coordinates the group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leadership {
    /// For membership: a member that a former coordinator misleads cannot commit.
    Assumed,
    /// For offsets.
    Confirmed,
}

/// Charges what a request adds to a group, in that group's coordinator.
struct Charger {
    objects: Arc<Objects>,
    partition: Partition,
    creator: Creator,
}

impl Charger {
    fn charge(&self, growth: impl FnOnce() -> Option<Growth>) -> Result<(), KafkaGroupError> {
        let charged = (self.objects).charge(self.partition, self.creator.as_ref(), growth);
        charged.map_err(|no_room| {
            // The retry then sees what has been deleted.
            self.objects.touch();
            let why = no_room.explain();
            match no_room.is_temporary() {
                true => KafkaGroupError::CoordinatorNotAvailable(why),
                false => KafkaGroupError::NoRoom(why),
            }
        })
    }
}

/// A value for each partition, by topic name.
pub type ByTopic<T> = Vec<(String, Vec<(i32, T)>)>;

/// The groups that this node coordinates, with the rights of one caller. Requests are never forwarded: for any other
/// group they fail with [`KafkaGroupError::NotCoordinator`].
#[derive(Clone, Copy)]
pub struct KafkaGroups<'a> {
    node: &'a Arc<Node>,
    coordinators: &'a Coordinators,
    user: Option<&'a Authenticated>,
}

impl<'a> KafkaGroups<'a> {
    /// Acts as `user`; without one, as on a node without authentication, everything is allowed. Refusals of a user
    /// with an address are not audited here.
    pub fn new(
        node: &'a Arc<Node>,
        coordinators: &'a Coordinators,
        user: Option<&'a Authenticated>,
    ) -> Self {
        Self {
            node,
            coordinators,
            user,
        }
    }

    /// The node that coordinates the group, which need not exist. Needs `describe` on the group.
    pub async fn find_coordinator(&self, group: &str) -> Result<NodeId, KafkaGroupError> {
        let name = self.authorize(Operation::Describe, group).await?;
        let (topic, partition) = self.coordinators.coordinator_of(&name).await?;
        let node = self.node;
        match node
            .site(&topic, partition)
            .await
            .map_err(GroupError::from)?
        {
            Site::Here(_) => Ok(node.id()),
            Site::There(leader) => Ok(leader),
        }
    }

    /// Joins the group, and returns once the rebalance has all its members, which may take as long as their rebalance
    /// timeouts. Dropping the future leaves the member in the group. Needs `read` on the group.
    pub async fn join(&self, group: &str, join: Join) -> Result<Joined, KafkaGroupError> {
        let fresh = MemberId(rand::random());
        let growth = |context: &mut Context<'_>, name: &GroupName, join: &Join| {
            Growth::of_group(context, name, |group, topics| {
                footprint::of_join(group, join, topics)
            })
        };
        let run = move |group: &mut ClassicGroup<'_>, ticket, join: &Join, topics: &Topics| {
            group.join_any(ticket, join, fresh, topics);
        };
        match self.wait(group, join, growth, run).await? {
            Reply::Joined(joined) => Ok(joined),
            Reply::Refused(refusal) => Err(refusal.into()),
            Reply::Synced(_) => Err(Refusal::RebalanceInProgress.into()),
        }
    }

    /// Returns the member's assignment once the leader has sent it and it is stored. Needs `read` on the group.
    pub async fn sync(&self, group: &str, sync: SyncRequest) -> Result<Synced, KafkaGroupError> {
        let growth = |context: &mut Context<'_>, name: &GroupName, sync: &SyncRequest| {
            Growth::of_existing_group(context, name, |group, _| footprint::of_sync(group, sync))
        };
        let run = |group: &mut ClassicGroup<'_>, ticket, sync: &SyncRequest, topics: &Topics| {
            group.sync(ticket, sync, topics)
        };
        match self.wait(group, sync, growth, run).await? {
            Reply::Synced(synced) => Ok(synced),
            Reply::Refused(refusal) => Err(refusal.into()),
            Reply::Joined(_) => Err(Refusal::RebalanceInProgress.into()),
        }
    }

    /// Renews a member's session. Needs `read` on the group.
    pub async fn heartbeat(&self, group: &str, sender: Sender) -> Result<(), KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        let beat = self.run(name, Leadership::Assumed, move |context, name| {
            context.classic(name, |group| group.heartbeat(&sender))
        });
        Ok(beat.await??)
    }

    /// Removes members, and gives a result for each, in order. Needs `read` on the group.
    pub async fn leave(
        &self,
        group: &str,
        members: Vec<Leaving>,
    ) -> Result<Vec<Result<(), Refusal>>, KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        if limits::GROUP_MEMBERS < members.len() {
            return Err(Refusal::Full.into());
        }
        let left = self.run(name, Leadership::Assumed, move |context, name| {
            context.classic(name, |group| group.leave(&members))
        });
        left.await
    }

    /// The group and its members; none if it does not exist, which Kafka calls `Dead`. Needs `describe` on the group.
    pub async fn describe(&self, group: &str) -> Result<Option<Described>, KafkaGroupError> {
        let name = self.authorize(Operation::Describe, group).await?;
        let described = self.run(name, Leadership::Assumed, |context, name| {
            Some(find(context, name)?.map(classic::describe))
        });
        described.await
    }

    /// Deletes a group without members, and its offsets. Needs `delete` on the group.
    pub async fn delete(&self, group: &str) -> Result<(), KafkaGroupError> {
        let name = self.authorize(Operation::Delete, group).await?;
        let deleted = self.run(name, Leadership::Confirmed, |context, name| {
            let is_empty = find(context, name)?.map(|group| group.check_empty().is_ok());
            Some(match is_empty {
                None => Err(Refusal::NotFound),
                Some(false) => Err(Refusal::NotEmpty),
                Some(true) => {
                    context.remove(Subject::Group(name.clone()));
                    Ok(())
                }
            })
        });
        Ok(deleted.await??)
    }

    /// The groups that this node coordinates and the caller may describe, by name, including those of HTTP consumers.
    pub async fn list(&self) -> Result<Vec<(GroupName, Summary)>, KafkaGroupError> {
        if !self.coordinators.has_groups() {
            return Ok(Vec::new());
        }
        let topic = self.coordinators.groups_topic().await?;
        let hosted = self.coordinators.hosted();
        let mut lists = Vec::new();
        for handle in topic.hosted().filter(|handle| handle.role().leads) {
            let host = hosted.get(&handle.name().partition);
            let (_, coordinator) = host.ok_or(KafkaGroupError::CoordinatorLoading)?;
            lists.push(coordinator.ask(|context| summaries(context)));
        }
        // Clients retry this error in a list, but not `NotCoordinator`.
        let lists = try_join_all(lists)
            .await
            .map_err(|_| KafkaGroupError::CoordinatorLoading)?;
        let mut groups: Vec<_> = lists.into_iter().flatten().collect();
        groups.retain(|(name, _)| {
            !name.is_reserved() && self.may_describe(&Resource::Group(name.clone()))
        });
        groups.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(groups)
    }

    /// Checks the group's name and the caller's right to it.
    async fn authorize(
        &self,
        operation: Operation,
        group: &str,
    ) -> Result<GroupName, KafkaGroupError> {
        let name = kafka_group_name(group)
            .map_err(|error| KafkaGroupError::InvalidGroupId(error.to_string()))?;
        if name.is_reserved() {
            return Err(KafkaGroupError::InvalidGroupId(format!(
                "{name} is reserved for a push subscription or a schedule"
            )));
        }
        if let Some(user) = self.user {
            let allowed = user
                .authorize(operation, &Resource::Group(name.clone()))
                .await;
            allowed.map_err(|error| {
                KafkaGroupError::from_auth(&error, KafkaGroupError::GroupAuthorizationFailed)
            })?;
        }
        Ok(name)
    }

    fn may_describe(&self, resource: &Resource) -> bool {
        self.user
            .is_none_or(|user| user.may(Operation::Describe, resource))
    }

    async fn charger(&self, name: &GroupName) -> Result<Charger, KafkaGroupError> {
        Ok(Charger {
            objects: self.coordinators.objects.clone(),
            partition: self.coordinators.coordinator_of(name).await?.1,
            creator: creator(),
        })
    }

    /// Runs `work` in the group's coordinator, and returns once all that it changed or saw is committed. `work`
    /// returns none if the name is that of a queue.
    async fn run<T: Send + 'static>(
        &self,
        name: GroupName,
        leadership: Leadership,
        work: impl FnOnce(&mut Context<'_>, &GroupName) -> Option<T> + Send + 'static,
    ) -> Result<T, KafkaGroupError> {
        let (topic, partition) = self.coordinators.coordinator_of(&name).await?;
        // It may also have just become the leader, and have no coordinator yet.
        let absent = || match topic.leading(partition) {
            Ok(Some(_)) => KafkaGroupError::CoordinatorLoading,
            Ok(None) | Err(_) => KafkaGroupError::NotCoordinator,
        };
        let hosted = self.coordinators.hosted();
        let (handle, coordinator) = hosted.get(&partition).ok_or_else(absent)?;
        let work = move |context: &mut Context<'_>| {
            work(context, &name)
                .ok_or_else(|| KafkaGroupError::InvalidGroupId(Denial::IsQueue(name).to_string()))
        };
        let confirmed = leadership == Leadership::Confirmed;
        let (response, standing) = match self
            .coordinators
            .begin_work(handle, coordinator, confirmed, work)
            .await
        {
            Err(Lost::NotHere) => return Err(absent()),
            begun => begun?,
        };
        self.coordinators.confirm(Some(standing)).await?;
        response
    }

    /// Runs a join or sync, and waits outside the coordinator's task for its reply.
    async fn wait<R: Send + 'static>(
        &self,
        group: &str,
        request: R,
        growth: fn(&mut Context<'_>, &GroupName, &R) -> Option<Growth>,
        run: impl FnOnce(&mut ClassicGroup<'_>, Ticket, &R, &Topics) + Send + 'static,
    ) -> Result<Reply, KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        let charger = self.charger(&name).await?;
        let reply = self.run(name, Leadership::Assumed, move |context, name| {
            if let Err(error) = charger.charge(|| growth(context, name, &request)) {
                return Some(Err(error));
            }
            let topics = context.topics.clone();
            context
                .classic_waiting(name, |group, ticket| run(group, ticket, &request, &topics))
                .map(Ok)
        });
        reply
            .await??
            .await
            .map_err(|_| KafkaGroupError::NotCoordinator)
    }
}

/// The group of that name, if there is one; none if it is a queue.
fn find<'a>(context: &'a mut Context<'_>, name: &GroupName) -> Option<Option<&'a Group>> {
    match context.get(&Subject::Group(name.clone())) {
        Some(SubjectState::Group(group)) => Some(Some(group)),
        Some(SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_)) => {
            None
        }
        None => Some(None),
    }
}

fn summaries(context: &Context<'_>) -> Vec<(GroupName, Summary)> {
    let groups = context.groups().filter_map(|(name, held)| match held {
        SubjectState::Group(group) => Some((name.clone(), classic::summary(group))),
        SubjectState::Queue(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => None,
    });
    groups.collect()
}
