//! Members that use KIP-848.

use super::{KafkaGroupError, KafkaGroups, Leadership, find};
use crate::gate::Current;
use crate::objects::Growth;
use pilgrimage_core::auth::{AuthError, Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_engine::group::consumer::{self, Assigned, Described, Heartbeat};
use pilgrimage_engine::group::{Group, Subscription, Topics, footprint};

impl KafkaGroups<'_> {
    /// Joins the group, stays in it or leaves it. Needs `read` on the group and on the named topics. A regular
    /// expression finds only topics that the caller may read by the ACLs of this moment.
    #[boxed]
    pub async fn consumer_heartbeat(
        &self,
        group: &str,
        mut heartbeat: Heartbeat,
    ) -> Result<Assigned, KafkaGroupError> {
        let name = self.authorize(Operation::Read, group).await?;
        let denied =
            |error| KafkaGroupError::from_auth(&error, KafkaGroupError::TopicAuthorizationFailed);
        let mut caller = None;
        // A member may always leave.
        if let Some(user) = self.user.filter(|_| 0 <= heartbeat.epoch) {
            let named = heartbeat.topics.iter().flatten().cloned().collect();
            user.authorize_reads(named).await.map_err(denied)?;
            caller = Some(user.current().map_err(denied)?);
        }
        let charger = self.charger(&name).await?;
        let assigned = self.run(name, Leadership::Assumed, move |context, name| {
            if let Some(caller) = caller
                && let Err(error) = apply_rights(&caller, find(context, name)?, &mut heartbeat)
            {
                return Some(Err(denied(error)));
            }
            let bytes =
                |group: &Group, topics: &Topics| footprint::of_heartbeat(group, &heartbeat, topics);
            let charged = charger.charge(|| match heartbeat.epoch {
                ..0 => None,
                0 => Growth::of_group(context, name, bytes),
                1.. => Growth::of_existing_group(context, name, bytes),
            });
            if let Err(error) = charged {
                return Some(Err(error));
            }
            let topics = context.topics.clone();
            context.classic(name, |group| {
                group.upgrade_for(&heartbeat, &topics)?;
                Ok(group.consumer_heartbeat(&heartbeat, &topics)?)
            })
        });
        assigned.await?
    }

    /// The group and its members; none unless they use KIP-848. Needs `describe` on the group. Assigned topics that the
    /// caller may not describe have no name.
    #[boxed]
    pub async fn describe_consumers(
        &self,
        group: &str,
    ) -> Result<Option<Described>, KafkaGroupError> {
        let name = self.authorize(Operation::Describe, group).await?;
        let described = self.run(name, Leadership::Assumed, |context, name| {
            Some(find(context, name)?.and_then(consumer::describe))
        });
        let mut described = described.await?;
        if let Some(Described { names, .. }) = &mut described {
            names.retain(|_, name| self.may_describe(&Resource::Topic(name.clone())));
        }
        Ok(described)
    }
}

/// Applies the caller's rights to its whole subscription, of which a heartbeat has only what has changed. A member that
/// is refused loses its partitions when its session ends.
fn apply_rights(
    caller: &Current,
    group: Option<&Group>,
    heartbeat: &mut Heartbeat,
) -> Result<(), AuthError> {
    let stored = group.and_then(|group| consumer::subscription(group, &heartbeat.member));
    let (topics, pattern) = stored.filter(|_| heartbeat.epoch != 0).unzip();
    if heartbeat.topics.is_none() {
        caller.check_topics(Operation::Read, topics.into_iter().flatten())?;
    }
    let stored = pattern.flatten();
    if let Some(mut pattern) = heartbeat.pattern.take().or_else(|| stored.cloned()) {
        pattern.scope = Subscription::everything();
        caller.restrict_to_readable(&mut pattern.scope);
        heartbeat.pattern = Some(pattern).filter(|pattern| Some(pattern) != stored);
    }
    Ok(())
}
