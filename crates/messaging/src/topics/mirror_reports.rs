//! The stored reports on mirrors, and the state that follows from one as time passes. Pure.

use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::{MirrorChange, MirrorReport, MirrorState, PartitionReport};
use pilgrimage_core::types::{Timestamp, TopicId};
use pilgrimage_metadata::{Catalog, CatalogEntry, TopicEntry};

const REPORT: &str = "mirror-report";
pub(crate) const CHANGES: &str = "mirror-changes";
/// The partitions of a topic that keep their cause, and the characters that they keep of it.
const CAUSES: usize = 10;
const CAUSE_CHARACTERS: usize = 1000;
/// With more ranges than these, a topic keeps one for each partition and kind.
const SEPARATE_CHANGES: usize = 1000;

/// The last report on a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredReport {
    at: Timestamp,
    /// None if the command has ended.
    next_within_ms: Option<u64>,
    partitions: Vec<PartitionReport>,
}

fn read<T: for<'a> Deserialize<'a>>(catalog: &Catalog, topic: TopicId, name: &str) -> Option<T> {
    serde_json::from_str(catalog.topic_entry(topic, name)?).ok()
}

fn write(topic: TopicId, name: &str, value: &impl Serialize) -> CatalogEntry {
    let json = serde_json::to_string(value).ok();
    (Catalog::topic_key(topic, name), json.map(Into::into))
}

impl StoredReport {
    pub(crate) fn of(catalog: &Catalog, topic: TopicId) -> Option<Self> {
        read(catalog, topic, REPORT)
    }

    pub(crate) fn write(&self, topic: TopicId) -> CatalogEntry {
        write(topic, REPORT, self)
    }

    /// A command that has just started does not know when a partition last advanced, so that is taken from `before`.
    pub(crate) fn new(
        before: Option<Self>,
        mut partitions: Vec<PartitionReport>,
        next_within_ms: Option<u64>,
        at: Timestamp,
    ) -> Self {
        let earlier = before.map(|it| it.partitions_at(at)).unwrap_or_default();
        for (partition, earlier) in partitions.iter_mut().zip(earlier) {
            partition.idle_ms = partition.idle_ms.or(earlier.idle_ms);
        }
        let mut troubled = Vec::from_iter(partitions.iter_mut().filter(|it| it.cause.is_some()));
        troubled.sort_by_key(|it| std::cmp::Reverse(it.state));
        for (rank, partition) in troubled.into_iter().enumerate() {
            let cause = partition.cause.take().filter(|_| rank < CAUSES);
            partition.cause = cause.map(|it| it.chars().take(CAUSE_CHARACTERS).collect());
        }
        Self {
            at,
            next_within_ms,
            partitions,
        }
    }

    pub(crate) fn has_stopped(&self) -> bool {
        (self.partitions.iter()).any(|it| it.state == MirrorState::Stopped)
    }

    fn partitions_at(mut self, now: Timestamp) -> Vec<PartitionReport> {
        let age = u64::try_from(now.0.saturating_sub(self.at.0)).unwrap_or(0);
        let least = match self.next_within_ms {
            None => MirrorState::Ended,
            Some(promised) if promised < age => MirrorState::Silent,
            Some(_) => MirrorState::Copying,
        };
        for partition in &mut self.partitions {
            partition.state = partition.state.max(least);
            partition.idle_ms = partition.idle_ms.map(|ms| ms.saturating_add(age));
        }
        self.partitions
    }
}

/// None for a topic that never was a mirror.
pub(crate) fn describe(
    catalog: &Catalog,
    topic: &TopicEntry,
    now: Timestamp,
) -> Option<MirrorReport> {
    let is_mirror = catalog.is_mirror(topic.id);
    let stored = StoredReport::of(catalog, topic.id).filter(|_| is_mirror);
    let partitions = stored.map(|it| it.partitions_at(now)).unwrap_or_default();
    let state = partitions.iter().map(|it| it.state).max();
    let state = is_mirror.then(|| state.unwrap_or_default());
    catalog.has_copied_records(topic.id).then(|| MirrorReport {
        topic: topic.name.to_string(),
        id: topic.id.0.to_string(),
        problem: state.and_then(|it| problem(it, &partitions)),
        changes: read(catalog, topic.id, CHANGES).unwrap_or_default(),
        state,
        partitions,
    })
}

fn problem(worst: MirrorState, partitions: &[PartitionReport]) -> Option<String> {
    let start = "start `pilgrimage mirror run`";
    let each = || (partitions.iter().enumerate()).filter(|it| it.1.state == worst);
    Some(match worst {
        MirrorState::Copying => return None,
        MirrorState::Unknown => format!("no command has reported that it copies it: {start}"),
        MirrorState::Ended => format!("the command that copied it has ended: {start}"),
        MirrorState::Silent => {
            format!("the command that copied it has died, or cannot reach the cluster: {start}")
        }
        MirrorState::Retrying | MirrorState::Stopped => {
            let (index, first) = each().next()?;
            let (state, cause) = (
                worst.as_str(),
                first.cause.as_deref().unwrap_or("no cause is known"),
            );
            match each().count() - 1 {
                0 => format!("partition {index} is {state}: {cause}"),
                others => format!("partition {index} and {others} more are {state}: {cause}"),
            }
        }
    })
}

/// The write that adds these changes to those of a topic; none if it has them all.
pub(crate) fn add_changes(
    catalog: &Catalog,
    topic: TopicId,
    new: &[MirrorChange],
) -> Option<CatalogEntry> {
    let known: Vec<MirrorChange> = read(catalog, topic, CHANGES).unwrap_or_default();
    let all = merged([&known, new].concat());
    (all != known).then(|| write(topic, CHANGES, &all))
}

fn merged(mut changes: Vec<MirrorChange>) -> Vec<MirrorChange> {
    changes.sort_unstable();
    for distance in [1, u64::MAX] {
        changes.dedup_by(|next, kept| {
            let is_near = (next.partition, next.kind) == (kept.partition, kept.kind)
                && next.first <= kept.last.saturating_add(distance);
            if is_near {
                kept.last = kept.last.max(next.last);
            }
            is_near
        });
        if changes.len() <= SEPARATE_CHANGES {
            break;
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use MirrorState::{Copying, Ended, Retrying, Silent, Stopped};
    use pilgrimage_api::v1::MirrorChangeKind;

    fn partition(state: MirrorState, idle_ms: Option<u64>) -> PartitionReport {
        PartitionReport {
            state,
            lag: Some(3),
            idle_ms,
            cause: (state != Copying).then(|| state.as_str().into()),
        }
    }

    #[test]
    fn a_report_that_is_not_renewed_turns_silent_and_keeps_its_stops() {
        let partitions = vec![partition(Copying, Some(5)), partition(Stopped, None)];
        let at = |next_within_ms, now| {
            let stored =
                StoredReport::new(None, partitions.clone(), next_within_ms, Timestamp(100));
            let found = stored.partitions_at(Timestamp(now)).into_iter();
            Vec::from_iter(found.map(|it| (it.state, it.idle_ms)))
        };
        assert_eq!(at(Some(60), 160), [(Copying, Some(65)), (Stopped, None)]);
        assert_eq!(at(Some(60), 161), [(Silent, Some(66)), (Stopped, None)]);
        assert_eq!(at(None, 0), [(Ended, Some(5)), (Stopped, None)]);
    }

    #[test]
    fn a_new_command_inherits_the_last_progress_and_stops_keep_their_causes_first() {
        let before = StoredReport::new(None, vec![partition(Copying, Some(5))], None, Timestamp(0));
        let mut partitions = vec![partition(Retrying, None); 20];
        partitions.push(partition(Stopped, None));
        let after = StoredReport::new(Some(before), partitions, Some(60), Timestamp(10)).partitions;
        assert_eq!(after[0].idle_ms, Some(15));
        assert_eq!(after.iter().filter(|it| it.cause.is_some()).count(), CAUSES);
        let expected = "partition 20 is stopped: stopped";
        assert_eq!(problem(Stopped, &after).as_deref(), Some(expected));
    }

    #[test]
    fn changes_are_kept_once_and_within_a_bound() {
        let change = |partition, first, last| MirrorChange {
            partition,
            kind: MirrorChangeKind::Unstorable,
            first,
            last,
        };
        let some = [(0, 9, 9), (1, 4, 4), (0, 3, 5), (0, 4, 4), (0, 6, 7)];
        let expected = [change(0, 3, 7), change(0, 9, 9), change(1, 4, 4)];
        assert_eq!(
            merged(some.map(|it| change(it.0, it.1, it.2)).into()),
            expected
        );
        let many = (0..=SEPARATE_CHANGES as u64).map(|it| change(0, 2 * it, 2 * it));
        assert_eq!(merged(many.collect()), [change(0, 0, 2000)]);
    }
}
