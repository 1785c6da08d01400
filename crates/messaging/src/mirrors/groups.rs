//! Gives a group the offsets that it has at the origin of a mirror.

use serde::{Deserialize, Serialize};

use super::{MirrorError, Mirrors, describe};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::objects::Growth;
use pilgrimage_api::v1::{Mirror, MovedGroup};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::group::classic::{Commits, Committed, Refusal, Sender};
use pilgrimage_engine::group::{Group, Topics, footprint};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::coordinator::{Context, Subject, SubjectState};
use pilgrimage_node::node::TopicError;

/// The most bytes of the ids of the groups that a mirror remembers as moved.
const GROUP_BYTES: usize = 256 * 1024;

/// Commits offsets for a group without members, unless that would rewind it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MoveOffsets {
    group: GroupName,
    topic: TopicId,
    offsets: Vec<(Partition, Committed)>,
}

/// Why the offsets were not committed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum NotMoved {
    Further(Partition, Offset),
    HasMembers,
    Refused(String),
}

impl MoveOffsets {
    fn commits(&self) -> Commits {
        let all = self.offsets.iter();
        Commits::from_iter(all.map(|(partition, it)| ((self.topic, *partition), it.clone())))
    }

    pub(crate) fn growth(&self, context: &mut Context<'_>) -> Option<Growth> {
        let bytes = |group: &Group, _: &Topics| footprint::of_commits(group, &self.commits());
        Growth::of_group(context, &self.group, bytes)
    }

    fn first_rewound(&self, group: &Group) -> Option<NotMoved> {
        self.offsets.iter().find_map(|(partition, wanted)| {
            let offset = group.offset(self.topic, *partition)?;
            (wanted.offset.cast_unsigned() < offset.0)
                .then_some(NotMoved::Further(*partition, offset))
        })
    }
}

coordinator_request!(
    MoveOffsets,
    "/group/move-offsets",
    Result<(), NotMoved>,
    |asked, context| {
        if let Some(SubjectState::Group(group)) = context.get(&Subject::Group(asked.group.clone()))
            && let Some(refusal) = asked.first_rewound(group)
        {
            return Ok(Err(refusal));
        }
        let sender = Sender {
            member: String::new(),
            instance: None,
            generation: -1,
        };
        let commits = asked.commits();
        match context.classic(&asked.group, |group| group.commit(&sender, &commits)) {
            None => Err(Denial::IsQueue(asked.group)),
            Some(committed) => Ok(committed.map_err(|refusal| match refusal {
                Refusal::UnknownMember => NotMoved::HasMembers,
                other => NotMoved::Refused(other.to_string()),
            })),
        }
    },
    confirmed
);

impl Mirrors {
    /// Commits the offsets of `moved` for the group of that `name`, and then notes that it has moved.
    #[boxed]
    pub async fn move_group(
        &self,
        topic: &TopicName,
        name: &GroupName,
        moved: &MovedGroup,
    ) -> Result<Mirror, MirrorError> {
        let (topic, entry) = self.find(topic).await?;
        let ends = match entry.ends.clone() {
            Some(ends) => ends,
            None => self.ends(&topic).await?,
        };
        let mut offsets = Vec::with_capacity(moved.offsets.len());
        for it in &moved.offsets {
            let partition = topic.check_partition(Partition(it.partition));
            let partition = partition.map_err(TopicError::from)?;
            let end = ends.get(it.partition as usize).copied().unwrap_or(0);
            if end < it.offset {
                let (partition, offset) = (topic.name_of(partition), it.offset);
                let why = format!("{partition} is copied up to offset {end}, not {offset}");
                return Err(MirrorError::BeyondEnd(why));
            }
            // Our leader epochs are not Kafka's.
            let committed = Committed {
                offset: it.offset.cast_signed(),
                leader_epoch: -1,
                metadata: it.metadata.clone(),
            };
            let checked = committed.validate();
            checked.map_err(|refusal| MirrorError::Invalid(refusal.to_string()))?;
            offsets.push((partition, committed));
        }
        let id = topic.entry.id;
        let request = MoveOffsets {
            group: name.clone(),
            topic: id,
            offsets,
        };
        let committed: Result<_, GroupError> = self.coordinators.request(name, request).await;
        committed?.map_err(|refusal| {
            MirrorError::Conflict(match refusal {
                NotMoved::Further(partition, offset) => {
                    let partition = topic.name_of(partition);
                    format!(
                        "group {name} is already further here, at offset {offset} of {partition}"
                    )
                }
                NotMoved::HasMembers => format!("group {name} has members here: stop them first"),
                NotMoved::Refused(why) => format!("group {name}: {why}"),
            })
        })?;

        let decide = |catalog: std::sync::Arc<Catalog>| {
            let noted = || {
                let deleted = || TopicError::NotFound(topic.entry.name.clone());
                let mut latest = catalog.mirror_of(id).ok_or_else(deleted)?;
                if latest.key(id) != entry.key(id) {
                    return Err(pilgrimage_node::node::CatalogError::Contended.into());
                }
                let is_new = latest.groups.insert(moved.group.clone());
                if GROUP_BYTES < latest.groups.iter().map(String::len).sum() {
                    let why = format!(
                        "the moved groups of a mirror have at most {GROUP_BYTES} bytes of names"
                    );
                    return Err(MirrorError::Conflict(why));
                }
                Ok((Vec::from_iter(is_new.then(|| latest.write(id))), latest))
            };
            std::future::ready(noted())
        };
        let latest = self.node.edit_catalog(&entry.key(id), decide).await?;
        Ok(describe(&topic.entry, latest))
    }
}
