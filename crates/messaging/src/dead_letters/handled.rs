//! Which letters a queue has redriven or discarded. The group `QUEUE.redrive` stores that (PROTOCOL Q10).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::DeadLetters;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::types::{GroupName, InvalidName, Offset, Partition, TopicId};
use pilgrimage_engine::group::{REDRIVE, Removed, removed_letters};
use pilgrimage_node::coordinator::{Subject, SubjectState};

/// Which letters of a topic are removed, and up to where all are redriven.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindRemoved(GroupName, TopicId);

type Handled = (Removed, BTreeMap<Partition, Offset>);

coordinator_request!(
    FindRemoved,
    "/queue/removed-letters",
    Handled,
    |asked, context| {
        let Some(SubjectState::Group(group)) = context.get(&Subject::Group(asked.0)) else {
            return Ok(Handled::default());
        };
        let redriven = group.describe().offsets.remove(&asked.1);
        Ok((
            removed_letters(group, asked.1),
            redriven.unwrap_or_default(),
        ))
    },
    confirmed
);

/// The letters in one topic that a queue has redriven or discarded.
#[derive(Default)]
pub(crate) struct HandledLetters {
    /// Those that were chosen one by one.
    pub(super) removed: Removed,
    /// For each partition, the offset below which all are redriven.
    pub(super) redriven: BTreeMap<Partition, Offset>,
}

impl HandledLetters {
    pub(crate) fn contains(&self, partition: Partition, offset: Offset) -> bool {
        self.removed.contains(partition, offset) || Some(&offset) < self.redriven.get(&partition)
    }

    /// The first offset that no redrive has passed, in a log that begins at `start`.
    pub(super) fn first_open(&self, partition: Partition, start: Offset) -> Offset {
        self.redriven
            .get(&partition)
            .map_or(start, |at| start.max(*at))
    }
}

/// It fails if the queue's name leaves no room for the suffix.
pub(super) fn redrive_group(queue: &GroupName) -> Result<GroupName, InvalidName> {
    format!("{queue}{REDRIVE}").parse()
}

impl DeadLetters {
    pub(crate) async fn handled(
        &self,
        queue: &GroupName,
        topic: TopicId,
    ) -> Result<HandledLetters, GroupError> {
        let Ok(group) = redrive_group(queue) else {
            return Ok(HandledLetters::default());
        };
        let request = FindRemoved(group.clone(), topic);
        let (removed, redriven) = self.coordinators.request(&group, request).await?;
        Ok(HandledLetters { removed, redriven })
    }
}
