//! Requests to the coordinator that holds a schedule's progress.

use serde::{Deserialize, Serialize};

use super::{Schedules, store};
use crate::store::Definition;
use pilgrimage_core::types::{GroupName, Partition, Timestamp};
use pilgrimage_engine::group::{ScheduleProgress, of_schedule, schedule_of};
use pilgrimage_engine::queue::Undecided;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::transactions::requests::{Decide, Decided, Judge};
use pilgrimage_messaging::{GroupError, coordinator_request};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::coordinator::{Context, Subject, SubjectState};

/// How long the progress of a deleted schedule is kept after its last time. A node whose clock is behind may create
/// the schedule again, and must not repeat that time.
const KEPT_MS: u64 = 3_600_000;
const REWIND_ATTEMPTS: usize = 5;

/// Whether a schedule's progress or start is so far in the future that a clock must have been wrong (U1).
pub(super) fn is_ahead(time: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_add_unsigned(KEPT_MS) < time.0
}

/// Moves a schedule's progress back to the present if it is ahead. Its times in between can then repeat.
pub(super) async fn rewind(schedules: &Schedules, group: GroupName) -> Result<(), GroupError> {
    // A step that stores the schedule's failure may come in between.
    for _ in 0..REWIND_ATTEMPTS {
        let (seen, _) = schedules
            .coordinators
            .request(&group, ReadProgress(group.clone()))
            .await?;
        let now = schedules.node.now();
        if !is_ahead(seen.through, now) {
            break;
        }
        let request = Advance {
            group: group.clone(),
            progress: ScheduleProgress {
                through: now,
                last: None,
                failure: None,
                ..seen.clone()
            },
            seen,
            write: None,
        };
        schedules.coordinators.request(&group, request).await?;
    }
    Ok(())
}

fn progress_of(context: &mut Context<'_>, group: &GroupName) -> ScheduleProgress {
    match context.get(&Subject::Group(group.clone())) {
        Some(SubjectState::Group(group)) => schedule_of(group).cloned().unwrap_or_default(),
        _ => ScheduleProgress::default(),
    }
}

/// Returns the progress in a hidden group, and its last transaction if that is not complete.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadProgress(pub(super) GroupName);

coordinator_request!(
    ReadProgress,
    "/schedule/progress",
    (ScheduleProgress, Option<Decided>),
    |asked, context| {
        let progress = progress_of(context, &asked.0);
        let last = progress.transaction.map(Subject::Transaction);
        let open = match last.and_then(|last| context.get(&last)) {
            Some(SubjectState::Transaction(last)) if !last.is_over() => Some(Decided::of(last)),
            _ => None,
        };
        Ok((progress, open))
    }
);

/// Replaces the progress and decides a transaction in one commit. False if the progress is no longer `seen`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Advance {
    pub(super) group: GroupName,
    pub(super) seen: ScheduleProgress,
    pub(super) progress: ScheduleProgress,
    /// The transaction, and this coordinator's partition.
    pub(super) write: Option<(Decided, Partition)>,
}

coordinator_request!(Advance, "/schedule/advance", bool, |asked, context| {
    if progress_of(context, &asked.group) != asked.seen {
        return Ok(false);
    }
    if let Some((decided, decider)) = asked.write {
        let transaction = Undecided {
            key: decided.id,
            fingerprint: decided.id,
            decider,
        };
        let judge = Judge {
            transaction,
            commit: None,
            acknowledge: None,
        };
        Decide { judge, decided }.apply(context)?;
    }
    let group = SubjectState::Group(Box::new(of_schedule(asked.progress)));
    context.put(Subject::Group(asked.group), group);
    Ok(true)
});

/// Ends a transaction whose record is appended. The progress prevents a retry, so its key need not be remembered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Written(pub(super) u128);

coordinator_request!(Written, "/schedule/written", (), |asked, context| {
    context.remove(Subject::Transaction(asked.0));
    Ok(())
});

/// Deletes what the coordinators on this node still hold of deleted schedules.
pub(super) async fn sweep(schedules: &Schedules) {
    if schedules
        .node
        .store()
        .catalog()
        .get(Catalog::SCHEDULES)
        .is_none()
    {
        return;
    }
    let hosted = schedules.coordinators.hosted();
    for (_, coordinator) in hosted.values() {
        // A schedule that is created after this has only recent times.
        let Some(before) = schedules.node.clock().cutoff().map(|it| it.ago(KEPT_MS)) else {
            return;
        };
        let Ok(catalog) = store::confirmed(schedules).await else {
            return;
        };
        let swept = coordinator.ask(move |context| {
            let orphans = context.groups().filter_map(|(group, held)| {
                let (name, SubjectState::Group(held)) = (group.schedule()?, held) else {
                    return None;
                };
                let is_old = schedule_of(held)?.through < before;
                (is_old && catalog.get(&Definition::key_of(name)).is_none()).then(|| group.clone())
            });
            for group in orphans.collect::<Vec<_>>() {
                context.remove(Subject::Group(group));
            }
        });
        // The next sweep finds what this one could not delete.
        let _ = swept.await;
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;
    use pilgrimage_messaging::coordinators::CoordinatorRequest;

    fn assert_pinned<T: Serialize + DeserializeOwned>(path: &str, direction: &str) {
        let start = format!("{path} {direction} ");
        let lines = include_str!("level_10.txt").lines();
        let samples = Vec::from_iter(lines.filter_map(|line| line.strip_prefix(&start)));
        assert!(!samples.is_empty(), "{start}");
        for json in samples {
            let decoded: T = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&decoded).unwrap(), json);
        }
    }

    #[test]
    fn the_requests_of_schedules_keep_the_bytes_of_level_10() {
        fn assert_both<Q: CoordinatorRequest>() {
            assert_pinned::<Q>(Q::PATH, "request");
            assert_pinned::<Q::Response>(Q::PATH, "response");
        }
        assert_both::<ReadProgress>();
        assert_both::<Advance>();
        assert_both::<Written>();
    }
}
