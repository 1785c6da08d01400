//! What callers do with schedules.

mod dry_run;
pub(crate) mod tasks;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::check::{check_record, obstacle};
use super::earlier::end_by;
use super::progress::{ReadProgress, is_ahead, rewind};
use super::step::{gate, progress_for};
use super::store::{self, Definition};
use super::{Result, ScheduleError, Schedules};
use crate::timetable::Timing;
use pilgrimage_api::v1::parse::canonical_record;
use pilgrimage_api::v1::{
    MissedTimes, SCHEDULE_MANUAL, SCHEDULE_NAME, SCHEDULE_TIME, Schedule, ScheduleList,
    ScheduleProblem, ScheduleSettings, ScheduleState,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::{TraceContext, hash_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Code, GroupName, Timestamp};
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_messaging::definitions::{Owned, Protected, Refused, authorize};
use pilgrimage_messaging::gate::Metering;
use pilgrimage_messaging::{Once, Page, Produce, Produced};
use pilgrimage_metadata::Catalog;

/// Longest record, as JSON. Every node holds all of them in memory.
const RECORD_BYTES: usize = 16 * 1024;
/// How long a description waits for coordinators.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Schedules that are described at once.
const AT_ONCE: usize = 32;

/// The schedules of a cluster, with the rights of one caller. ACLs treat a schedule's name as that of a group.
#[derive(Clone, Copy)]
pub struct UserSchedules<'a> {
    pub(super) schedules: &'a Schedules,
    /// None on a node without authentication.
    pub(super) user: Option<&'a Authenticated>,
}

impl UserSchedules<'_> {
    /// Creates or replaces a schedule, and says whether it is new. The caller becomes its owner. `record` is the JSON of
    /// the record as it was given.
    #[boxed]
    pub async fn put(
        &self,
        name: &GroupName,
        settings: &ScheduleSettings,
        record: String,
    ) -> Result<(Schedule, bool)> {
        let schedules = self.schedules;
        let (draft, through) = self.validated(name, settings, record).await?;
        check_record(schedules, &draft, true).await?;
        schedules.coordinators.groups_topic().await?;
        let stored = store::write(schedules, |catalog| {
            self.replacing(&draft, catalog, through)
        });
        let stored = stored.await?;
        let is_new = stored.id == draft.id;
        match is_new {
            true => Ok((self.restarted(stored).await?, true)),
            false => Ok((self.describe_one(stored).await?, false)),
        }
    }

    /// The schedule that a valid request describes, and the time up to which the replaced one is done. It changes nothing.
    async fn validated(
        &self,
        name: &GroupName,
        settings: &ScheduleSettings,
        record: String,
    ) -> Result<(Definition, Timestamp)> {
        let (schedules, node) = (self.schedules, &self.schedules.node);
        authorize(self.user, Operation::Read, Resource::Group(name.clone())).await?;
        let draft = self.draft(name, settings, record)?;
        authorize(
            self.user,
            Operation::Write,
            Resource::Topic(draft.topic.clone()),
        )
        .await?;
        // Checked once before the topic is created, and again when it is stored.
        let catalog = node.latest_catalog().await;
        let old = Definition::find(&catalog, name)?;
        let through = self.done_through(old.filter(|it| it.timing != draft.timing));
        let through = through.await;
        self.replacing(&draft, &catalog, through)?;
        if let Some(user) = self.user {
            user.authorize_creation(&schedules.topics, &draft.topic)
                .await?;
        }
        Ok((draft, through))
    }

    /// A new schedule with these settings.
    fn draft(
        &self,
        name: &GroupName,
        settings: &ScheduleSettings,
        json: String,
    ) -> Result<Definition> {
        Definition::check_name(name)?;
        if RECORD_BYTES < json.len() {
            let detail = format!("a schedule's record has at most {RECORD_BYTES} bytes as JSON");
            return Err(Refused::new("record", Code::TooLarge, detail).into());
        }
        let now = self.schedules.node.now();
        let owner = self.user.map(|user| user.to_owner(name, None));
        let draft = Definition {
            name: name.clone(),
            id: store::random_id(),
            revision: 0,
            topic: settings.topic.parse()?,
            timing: Timing::of(settings, now)?,
            missed: settings.missed.unwrap_or_default(),
            encode: settings.encode.unwrap_or_default(),
            owner: owner.transpose()?,
            created_at: now,
            since: Some(now),
            earlier: Vec::new(),
            record: Protected::new(json),
        };
        let (_, record) = draft.record_at(self.schedules, now)?;
        let own = [SCHEDULE_NAME, SCHEDULE_TIME, SCHEDULE_MANUAL];
        let is_own = |name: &str| own.iter().any(|own| own.eq_ignore_ascii_case(name));
        let own_headers = record.headers.iter().filter(|(name, _)| is_own(name));
        if record.timestamp.is_some() || 2 < own_headers.count() {
            return Err(ScheduleError::invalid_record(format!(
                "the schedule sets the record's timestamp and its headers {}",
                own.join(", ")
            )));
        }
        Ok(draft)
    }

    /// The time up to which a schedule is known to be done. If its coordinator does not respond, that is none of it.
    async fn done_through(&self, of: Option<Definition>) -> Timestamp {
        let read = async {
            let group = of?.name.schedule_group().ok()?;
            let coordinators = &self.schedules.coordinators;
            let read = coordinators.request(&group, ReadProgress(group.clone()));
            Some(read.await.ok()?.0.through)
        };
        let read = timeout_at(Instant::now() + tuning::deadline(DESCRIBE_TIMEOUT), read).await;
        read.ok().flatten().unwrap_or_default()
    }

    /// What to store for `draft`, if the caller may. The due times after `through` stay due.
    fn replacing(
        &self,
        draft: &Definition,
        catalog: &Catalog,
        through: Timestamp,
    ) -> Result<Definition> {
        let (mut new, now) = (draft.clone(), self.schedules.node.now());
        new.since = Some(now);
        match Definition::find(catalog, &draft.name)? {
            Some(old) => {
                old.check_managing(self.user, Operation::Alter)?;
                (new.id, new.created_at) = (old.id, old.created_at);
                if old.since.is_none() || old.timing == new.timing {
                    (new.since, new.earlier) = (old.since, old.earlier);
                } else {
                    new.earlier = old.end_timing(through, now)?;
                }
            }
            None => Definition::check_count(catalog)?,
        }
        new.audit(self.user);
        Ok(new)
    }

    #[boxed]
    pub async fn describe(&self, name: &GroupName) -> Result<Schedule> {
        self.describe_one(self.definition(name).await?).await
    }

    /// A page of the schedules that the caller may describe.
    #[boxed]
    pub async fn list(&self, page: &Page) -> Result<ScheduleList> {
        let catalog = self.schedules.node.latest_catalog().await;
        let deadline = Instant::now() + tuning::deadline(DESCRIBE_TIMEOUT);
        let (all, next_page_token) = Definition::page(&catalog, self.user, page, |_| true)?;
        let each = Vec::from_iter(all.into_iter().map(|it| self.description(it, deadline)));
        let described: Vec<_> = stream::iter(each).buffered(AT_ONCE).collect().await;
        Ok(ScheduleList {
            schedules: described.into_iter().collect::<Result<_>>()?,
            next_page_token,
        })
    }

    /// Pauses or resumes a schedule. The times in between are not due, and unwritten earlier ones only with `missed: all`.
    #[boxed]
    pub async fn set_paused(&self, name: &GroupName, is_paused: bool) -> Result<Schedule> {
        authorize(
            self.user,
            Operation::Describe,
            Resource::Group(name.clone()),
        )
        .await?;
        let keeps_times = |of: &Definition| is_paused && of.missed == MissedTimes::All;
        let known = Definition::find(&self.schedules.node.store().catalog(), name)?;
        let through = self.done_through(known.filter(keeps_times)).await;
        let stored = store::write(self.schedules, |catalog| {
            let mut definition = Definition::existing(catalog, name)?;
            definition.check_managing(self.user, Operation::Alter)?;
            definition.audit(self.user);
            let now = self.schedules.node.now();
            if keeps_times(&definition) {
                definition.earlier = definition.end_timing(through, now)?;
            } else if is_paused {
                definition.earlier.clear();
            } else {
                end_by(&mut definition.earlier, now);
            }
            let since = definition.since.filter(|since| !is_ahead(*since, now));
            let since = since.unwrap_or(now);
            definition.since = (!is_paused).then_some(since);
            Ok(definition)
        });
        let stored = stored.await?;
        self.restarted(stored).await
    }

    /// Describes a new or resumed schedule, after resetting progress that a wrong clock has left in the future.
    async fn restarted(&self, of: Definition) -> Result<Schedule> {
        let deadline = Instant::now() + tuning::deadline(DESCRIBE_TIMEOUT);
        if of.since.is_some() {
            // If this fails, the schedule goes on reporting that it needs to be resumed.
            let _ = timeout_at(deadline, rewind(self.schedules, of.name.schedule_group()?)).await;
        }
        self.description(of, deadline).await
    }

    /// Writes the record now, apart from the timetable. The caller and the owner must both be allowed to.
    #[boxed]
    pub async fn run_now(
        &self,
        name: &GroupName,
        once: Once,
        trace: Option<TraceContext>,
    ) -> Result<Produced> {
        let (schedules, of) = (self.schedules, self.definition(name).await?);
        of.check_managing(self.user, Operation::Alter)?;
        authorize(
            self.user,
            Operation::Write,
            Resource::Topic(of.topic.clone()),
        )
        .await?;
        of.audit(self.user);
        if let Some(mut gate) = gate(schedules, &of) {
            gate.check(Operation::Write, [&of.topic], Metering::Exempt)?;
        }
        schedules.node.existing_topic(&of.topic).await?;
        let (partition, record) = of.record_at(schedules, schedules.node.now())?;
        if let Some(user) = self.user {
            user.count_written(record.size());
        }
        let records = vec![(partition, record.with_header(SCHEDULE_MANUAL, "true"))];
        let mut checked = schedules
            .enforcement
            .check_records(&of.topic, records, of.encode)
            .await?;
        // A retry has another time in its header, and is still the same request.
        checked.fingerprint = Some(hash_key(Definition::key_of(name.as_str()).as_bytes()));
        let how = Produce {
            once,
            ..Produce::default()
        };
        Ok(schedules
            .writer
            .produce_checked(&of.topic, checked.traced(trace), &how, None)
            .await?)
    }

    #[boxed]
    pub async fn delete(&self, name: &GroupName) -> Result<()> {
        self.schedules
            .definitions
            .delete(self.user, name)
            .await
            .map(drop)
    }

    /// The definition, for a caller who may describe it. Without a controller it may be outdated.
    async fn definition(&self, name: &GroupName) -> Result<Definition> {
        self.schedules
            .definitions
            .get(self.user, Operation::Describe, name)
            .await
    }

    async fn describe_one(&self, of: Definition) -> Result<Schedule> {
        self.description(of, Instant::now() + tuning::deadline(DESCRIBE_TIMEOUT))
            .await
    }

    async fn description(&self, of: Definition, deadline: Instant) -> Result<Schedule> {
        let (schedules, node, group) = (
            self.schedules,
            &self.schedules.node,
            of.name.schedule_group()?,
        );
        let read = timeout_at(
            deadline,
            schedules
                .coordinators
                .request(&group, ReadProgress(group.clone())),
        );
        let read = read.await.ok().and_then(|read| read.ok());
        let progress = read.map(|(stored, _)| progress_for(&of, stored));
        let progress = progress.as_ref();
        let may_change = of.check_managing(self.user, Operation::Alter).is_ok();
        let failure = match progress.and_then(|it| it.failure.as_ref()) {
            Some(failure) => Some((failure.code, failure.detail.clone())),
            None => timeout_at(deadline, obstacle(schedules, &of))
                .await
                .ok()
                .flatten()
                .map(|error| (error.code(), error.to_string())),
        };
        let error = failure.map(|(code, detail)| {
            let detail = if may_change {
                detail
            } else {
                code.meaning().to_owned()
            };
            ScheduleProblem { code, detail }
        });
        let record = may_change.then(|| of.record_json(schedules)).transpose()?;
        let from = node
            .now()
            .max(progress.map(|it| it.through).unwrap_or_default());
        let next_time = of.since.and(of.timetable()?.after(from));
        let next_times = next_time.map(|_| of.timing.forecast(from)).transpose()?;
        let runner = of.since.and(runner_of(&node.view(), &group));
        let may_delete = of.check_managing(self.user, Operation::Delete).is_ok();
        let (cron, timezone, every_ms) = match of.timing {
            Timing::EveryMs(ms) => (None, None, Some(ms as u64)),
            Timing::Cron { expression, zone } => (Some(expression), Some(zone), None),
        };
        Ok(Schedule {
            name: of.name.to_string(),
            state: match (of.since, progress, &error) {
                (None, ..) => ScheduleState::Paused,
                (_, None, _) => ScheduleState::Unknown,
                (_, _, Some(_)) => ScheduleState::Failing,
                _ => ScheduleState::Active,
            },
            error,
            topic: of.topic.to_string(),
            record: record.and_then(|json| canonical_record(&json)),
            cron,
            timezone,
            every_ms,
            missed: of.missed,
            encode: of.encode,
            owner: of.owner.map(|owner| owner.name),
            created_at: of.created_at.rfc3339(),
            next_time: next_time.map(Timestamp::rfc3339),
            next_times: next_times.unwrap_or_default(),
            last_time: progress.and_then(|it| it.last).map(Timestamp::rfc3339),
            written: progress.map(|it| it.written),
            skipped: progress.map(|it| it.skipped),
            node: runner.map(|runner| node.name_of(runner)),
            may_change,
            may_run: may_change && self.may(Operation::Write, Resource::Topic(of.topic)),
            may_delete,
        })
    }

    fn may(&self, operation: Operation, resource: Resource) -> bool {
        self.user.is_none_or(|user| user.may(operation, &resource))
    }
}
