//! One step of a schedule: reads its definition and progress, and writes at most one record.

use super::progress::{Advance, ReadProgress, Written, is_ahead};
use super::store::{self, Definition};
use super::{Result, ScheduleError, Schedules};
use crate::timetable::Timetable;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::record::PartOf;
use pilgrimage_core::telemetry::{SCHEDULE_RECORDS, SCHEDULE_SKIPPED};
use pilgrimage_core::types::{Code, GroupName, Partition, Timestamp};
use pilgrimage_engine::group::{ScheduleFailure, ScheduleProgress};
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::gate::{Ending, Gate, Metering};
use pilgrimage_messaging::transactions::requests::Decided;
use pilgrimage_metadata::Catalog;

/// Most characters of a stored error.
const DETAIL_CHARS: usize = 1_024;

/// The result of a step that had no error.
#[derive(Default)]
pub(super) struct Stepped {
    /// When the next step is due; none if the schedule is paused or deleted.
    pub(super) next: Option<Timestamp>,
    /// Its last attempt failed, and that time has been skipped since.
    pub(super) is_failing: bool,
}

/// The stored progress as it applies to this definition.
pub(super) fn progress_for(of: &Definition, mut stored: ScheduleProgress) -> ScheduleProgress {
    if stored.id != of.id {
        stored = ScheduleProgress {
            id: of.id,
            through: stored.through,
            transaction: stored.transaction,
            ..ScheduleProgress::default()
        };
    }
    let since = of.earlier.first().map(|it| it.since).or(of.since);
    stored.through = stored.through.max(since.unwrap_or_default());
    stored.failure.take_if(|it| it.revision != of.revision);
    stored
}

/// The gate that the schedule passes as its owner.
pub(super) fn gate<'a>(
    schedules: &'a Schedules,
    of: &'a Definition,
) -> Option<Gate<'a, impl Fn() -> String>> {
    let action = move || format!("run schedule {}", of.name);
    Gate::for_owner(&schedules.access, of.owner.as_ref(), &of.name, action)
}

/// Runs one step. A step may run at any time and on any node: the coordinator accepts each due time once.
/// `is_overdue` says that earlier steps have failed for so long that even a passing error is reported.
pub(super) async fn run(
    schedules: &Schedules,
    name: &GroupName,
    is_overdue: bool,
) -> Result<Stepped> {
    // The clock is read first, so that no time after an acknowledged change is written by the old definition.
    let now = schedules.node.now();
    let catalog = store::confirmed(schedules).await?;
    let Some(definition) = Definition::find(&catalog, name)? else {
        return Ok(Stepped::default());
    };
    if definition.record.is_exposed(&catalog) {
        // The write encrypts it, and causes another step.
        let unchanged = |catalog: &Catalog| Definition::existing(catalog, name);
        Box::pin(store::write(schedules, unchanged)).await?;
        return Ok(Stepped::default());
    }
    drop(catalog);
    if definition.since.is_none() {
        return Ok(Stepped::default());
    }
    let group = name.schedule_group()?;
    let (topic, partition) = schedules.coordinators.coordinator_of(&group).await?;
    let read = schedules
        .coordinators
        .request_at(&topic, partition, ReadProgress(group.clone()));
    let (stored, open) = read.await?;
    let mut step = Step {
        schedules,
        timetable: definition.timetable()?,
        progress: progress_for(&definition, stored.clone()),
        definition,
        group,
        partition,
        stored,
    };
    let Err(error) = step.work(open, now).await else {
        return Ok(Stepped {
            next: step.timetable.after(step.progress.through),
            is_failing: step.progress.failure.is_some(),
        });
    };
    let failure = Some(ScheduleFailure {
        revision: step.definition.revision,
        code: error.code(),
        detail: error.to_string().chars().take(DETAIL_CHARS).collect(),
    });
    if (is_overdue || !error.code().retryable()) && step.progress.failure != failure {
        if let Some(gate) =
            gate(schedules, &step.definition).filter(|_| error.code() == Code::Forbidden)
        {
            gate.finish(Ending::Denied, || Some(error.to_string()));
        }
        let progress = step.progress.clone();
        let failed = step.advance(
            ScheduleProgress {
                failure,
                ..progress
            },
            None,
        );
        Box::pin(failed).await?;
    }
    Err(error)
}

struct Step<'a> {
    schedules: &'a Schedules,
    definition: Definition,
    timetable: Timetable,
    group: GroupName,
    /// The partition of the group's coordinator.
    partition: Partition,
    /// What the coordinator has.
    stored: ScheduleProgress,
    /// The same, for this definition.
    progress: ScheduleProgress,
}

impl Step<'_> {
    /// The branches are boxed, because a node that starts runs a step of every schedule, and most have nothing to do.
    async fn work(&mut self, open: Option<Decided>, now: Timestamp) -> Result<()> {
        // A schedule has one open transaction at most, so its records are in order.
        if let Some(open) = open {
            Box::pin(self.complete(&open)).await?;
        }
        let (missed, through) = (self.definition.missed, self.progress.through);
        let latest = through.max(self.definition.since.unwrap_or_default());
        if is_ahead(latest, now) {
            let detail = format!(
                "the schedule has run until {}, under a clock that was ahead: resume it to run from now on",
                latest.rfc3339()
            );
            return Err(ScheduleError::Failed(Code::Conflict, detail));
        }
        let plan = self.timetable.plan(missed, through, now);
        if let Some((count, through)) = plan.skipped {
            let progress = ScheduleProgress {
                through,
                skipped: self.progress.skipped + count,
                ..self.progress.clone()
            };
            Box::pin(self.advance(progress, None)).await?;
            metrics::counter!(SCHEDULE_SKIPPED).increment(count);
        }
        match plan.due {
            Some(time) => Box::pin(self.write(time)).await,
            // The record whose append had failed is there now.
            None if self.progress.failure.is_some()
                && self.progress.last == Some(self.progress.through) =>
            {
                let mut progress = self.progress.clone();
                progress.failure = None;
                Box::pin(self.advance(progress, None)).await
            }
            None => Ok(()),
        }
    }

    async fn write(&mut self, time: Timestamp) -> Result<()> {
        let (schedules, of) = (self.schedules, &self.definition);
        let record = of.record_at(schedules, time)?;
        if let Some(mut gate) = gate(schedules, of) {
            let owner = gate.check(Operation::Write, [&of.topic], Metering::Enforced)?;
            gate.count(&owner, record.1.size());
        }
        schedules.writer.check_space()?;
        let records = vec![record];
        let checked = schedules
            .enforcement
            .check_records(&of.topic, records, of.encode)
            .await?;
        if let Some(refusal) = checked.refusal {
            return Err(refusal.into());
        }
        let key = format!("schedule/{:016x}/{}", of.id, time.0);
        let drafted =
            schedules
                .transactions
                .draft_existing(&of.topic, checked.records, key, self.partition);
        let drafted = drafted.await?;
        let progress = ScheduleProgress {
            through: time,
            transaction: Some(drafted.id),
            last: Some(time),
            written: self.progress.written + 1,
            failure: None,
            ..self.progress.clone()
        };
        self.advance(progress, Some(drafted.clone())).await?;
        metrics::counter!(SCHEDULE_RECORDS).increment(1);
        self.complete(&drafted).await
    }

    async fn advance(&mut self, progress: ScheduleProgress, write: Option<Decided>) -> Result<()> {
        let request = Advance {
            group: self.group.clone(),
            seen: self.stored.clone(),
            progress: progress.clone(),
            write: write.map(|drafted| (drafted, self.partition)),
        };
        if !self
            .schedules
            .coordinators
            .request(&self.group, request)
            .await?
        {
            let detail = "another node is running the schedule".to_owned();
            return Err(ScheduleError::Failed(Code::Overloaded, detail));
        }
        (self.stored, self.progress) = (progress.clone(), progress);
        Ok(())
    }

    /// Appends a decided record and makes it visible. If this node fails, the coordinator does so (X1).
    async fn complete(&self, decided: &Decided) -> Result<()> {
        self.schedules
            .transactions
            .append_all_of(&decided.appends)
            .await?;
        self.schedules
            .coordinators
            .request(&self.group, Written(decided.id))
            .await?;
        let part = PartOf {
            coordinator: self.partition,
            transaction: decided.id,
        };
        self.schedules
            .coordinators
            .tell_complete(part, &decided.appends);
        Ok(())
    }
}
