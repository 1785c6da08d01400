//! Consumer group requests to coordinators, and their handlers.

use serde::{Deserialize, Serialize};

use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::objects::Growth;
use pilgrimage_core::types::{GroupName, TopicId};
use pilgrimage_engine::group::{
    self, Change, Group, MemberId, Offsets, Refusal, Topics, footprint,
};
use pilgrimage_node::coordinator::{Context, Entry, Subject, SubjectState};

/// The group of that name.
fn find<'a>(context: &'a mut Context<'_>, name: &GroupName) -> Result<&'a mut Group, Denial> {
    match context.get(&Subject::Group(name.clone())) {
        Some(SubjectState::Group(group)) => Ok(group),
        Some(SubjectState::Queue(_)) => Err(Denial::IsQueue(name.clone())),
        Some(SubjectState::Transaction(_) | SubjectState::Aborted(_)) | None => {
            Err(Denial::NotFound(name.clone()))
        }
    }
}

/// B3: the members in a restored backup may have read records that are lost, and must not commit their offsets.
fn remove_restored_members(context: &mut Context<'_>, name: &GroupName) -> Result<(), Denial> {
    let (floor, now) = (context.least_generation(), context.now);
    let changes = group::raise_generation(find(context, name)?, floor, now);
    if !changes.is_empty() {
        context.notify();
        context.write(Subject::Group(name.clone()), Entry::Group(changes));
    }
    Ok(())
}

/// Has a group act, and what it changed written down; who waits is told of all that concerns others.
fn act<T>(
    context: &mut Context<'_>,
    name: GroupName,
    act: impl FnOnce(&mut Group, &Topics, u64) -> Result<(T, Vec<Change>), Refusal>,
) -> Result<T, Denial> {
    remove_restored_members(context, &name)?;
    let (topics, now) = (context.topics.clone(), context.now);
    let group = find(context, &name)?;
    let (answer, changes) = match act(group, &topics, now) {
        Err(Refusal::NotEmpty(_)) if group::has_kafka_members(group) => {
            return Err(Denial::HasKafkaMembers(name));
        }
        acted => acted?,
    };
    if !changes
        .iter()
        .all(|change| matches!(change, Change::Committed(_)))
    {
        context.notify();
    }
    context.write(Subject::Group(name), Entry::Group(changes));
    Ok(answer)
}

/// The same, and makes the group if there is none. A refusal leaves none behind.
fn act_or_make<T>(
    context: &mut Context<'_>,
    name: GroupName,
    acts: impl FnOnce(&mut Group, &Topics, u64) -> Result<(T, Vec<Change>), Refusal>,
) -> Result<T, Denial> {
    let subject = Subject::Group(name.clone());
    if context.get(&subject).is_some() {
        return act(context, name, acts);
    }
    let mut group = Group::default();
    // Otherwise its next request would take it for a group of the backup.
    group::raise_generation(&mut group, context.least_generation(), context.now);
    let (answer, _) = acts(&mut group, &context.topics, context.now)?;
    context.put(subject, SubjectState::Group(Box::new(group)));
    Ok(answer)
}

/// A member polls. One that is new makes the group if need be.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PollGroup {
    pub(crate) group: GroupName,
    pub(crate) poll: group::Poll,
}

coordinator_request!(
    PollGroup,
    "/group/poll",
    group::Answer,
    |asked, context| {
        let poll = |group: &mut Group, topics: &Topics, now| group.poll(&asked.poll, topics, now);
        // A member would start before the offsets that a Kafka transaction is about to commit.
        if find(context, &asked.group).is_ok_and(|it| {
            !group::has_kafka_members(it) && group::pending_transactions(it).next().is_some()
        }) {
            return Err(Denial::EarlierUnfinished);
        }
        match asked.poll.generation {
            0 => act_or_make(context, asked.group, poll),
            _ => act(context, asked.group, poll),
        }
    },
    confirmed
);

impl PollGroup {
    pub(crate) fn growth(&self, context: &mut Context<'_>) -> Option<Growth> {
        let bytes = |group: &Group, topics: &Topics| footprint::of_poll(group, &self.poll, topics);
        match self.poll.generation {
            0 => Growth::of_group(context, &self.group, bytes),
            _ => Growth::of_existing_group(context, &self.group, bytes),
        }
    }
}

/// Offsets are committed: by a member, or by whoever reads for a group without members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Commit {
    pub(crate) group: GroupName,
    pub(crate) member: Option<(MemberId, u64)>,
    pub(crate) offsets: Offsets,
    /// Where the records begin that a transaction finishes, as far as that is known.
    #[serde(default)]
    pub(crate) begins: Offsets,
}

coordinator_request!(
    Commit,
    "/group/commit",
    (),
    |asked, context| {
        let offsets = &asked.offsets;
        match asked.member {
            Some((id, generation)) => act(context, asked.group, |group, _, now| {
                Ok(((), group.commit(id, generation, offsets, now)?))
            }),
            None => act_or_make(context, asked.group, |group, _, now| {
                Ok(((), group.commit_alone(offsets, now)?))
            }),
        }
    },
    confirmed
);

impl Commit {
    /// A member commits only partitions that were charged when they were assigned.
    pub(crate) fn growth(&self, context: &mut Context<'_>) -> Option<Growth> {
        let bytes = |group: &Group, _: &Topics| footprint::of_offsets(group, &self.offsets);
        match self.member {
            Some(_) => None,
            None => Growth::of_group(context, &self.group, bytes),
        }
    }

    /// Whether it would be refused now.
    ///
    /// # Errors
    /// As the answer to the question.
    pub(crate) fn check(&self, context: &mut Context<'_>) -> Result<(), Denial> {
        let now = context.now;
        let group = match find(context, &self.group) {
            // It is made by who reads for a group without members.
            Err(Denial::NotFound(_)) if self.member.is_none() => return Ok(()),
            group => group?,
        };
        group.check_unfinished(self.member, &self.begins, &self.offsets)?;
        let mut trial = group.clone();
        match self.member {
            Some((id, generation)) => trial.commit(id, generation, &self.offsets, now)?,
            None => trial.commit_alone(&self.offsets, now)?,
        };
        Ok(())
    }
}

/// A member goes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Leave {
    pub(crate) group: GroupName,
    pub(crate) member: MemberId,
}

coordinator_request!(
    Leave,
    "/group/leave",
    (),
    |asked, context| act(context, asked.group, |group, _, now| {
        Ok(((), group.leave(asked.member, now)))
    }),
    confirmed
);

/// Offsets are set to anywhere, if they are still what somebody has seen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reset {
    pub(crate) group: GroupName,
    pub(crate) offsets: Offsets,
    pub(crate) seen: Option<Offsets>,
    /// The log has lost the records at the old offsets, so Kafka members are no reason to refuse.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) truncated: bool,
}

impl Reset {
    pub(crate) fn growth(&self, context: &mut Context<'_>) -> Option<Growth> {
        let bytes = |group: &Group, _: &Topics| footprint::of_offsets(group, &self.offsets);
        Growth::of_group(context, &self.group, bytes)
    }
}

coordinator_request!(Reset, "/group/reset", (), |asked, context| {
    act_or_make(context, asked.group, |group, _, now| {
        // Kafka members would not hear of the reset, and their next commit would undo it.
        if group::has_kafka_members(group) && !asked.truncated {
            group.check_empty()?;
        }
        for (topic, offsets) in asked.seen.iter().flat_map(|_| &asked.offsets) {
            let seen = asked.seen.as_ref().and_then(|seen| seen.get(topic));
            for partition in offsets.keys() {
                let seen = seen.and_then(|seen| seen.get(partition)).copied();
                group.check_offset(*topic, *partition, seen)?;
            }
        }
        Ok(((), group.reset(&asked.offsets, now)))
    })
});

/// How the group is.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DescribeGroup(pub(crate) GroupName);

coordinator_request!(
    DescribeGroup,
    "/group/describe",
    group::Description,
    |asked, context| {
        let mut described = find(context, &asked.0)?.describe();
        hide_unfinished(context, &asked.0, &mut described.offsets);
        Ok(described)
    },
    confirmed
);

/// Takes back the offsets of transactions whose records are not visible yet.
pub(crate) fn hide_unfinished(context: &Context<'_>, name: &GroupName, offsets: &mut Offsets) {
    for (_, transaction) in context.unfinished() {
        if let Some((group, before)) = &transaction.before
            && *group == *name
        {
            for (topic, partition) in &transaction.sources {
                let offsets = offsets.entry(*topic).or_default();
                match before.get(topic).and_then(|offsets| offsets.get(partition)) {
                    Some(offset) => offsets.insert(*partition, *offset),
                    None => offsets.remove(partition),
                };
            }
        }
    }
}

/// The group forgets how far it is in a topic; without a topic, the group goes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Forget {
    pub(crate) group: GroupName,
    pub(crate) topic: Option<TopicId>,
}

coordinator_request!(Forget, "/group/forget", (), |asked, context| {
    let Some(topic) = asked.topic else {
        find(context, &asked.group)?.check_empty()?;
        context.remove(Subject::Group(asked.group));
        return Ok(());
    };
    act(context, asked.group, |group, _, now| {
        Ok(((), group.forget(topic, now)?))
    })
});
