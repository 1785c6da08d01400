//! Schedules in the catalog.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::earlier::EarlierTiming;
use super::{Result, ScheduleError, Schedules};
use crate::timetable::{Timetable, Timing};
use pilgrimage_api::v1::{Addressed, MissedTimes, SCHEDULE_NAME, SCHEDULE_TIME, record_of_line};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Code, GroupName, Timestamp, TopicName};
use pilgrimage_messaging::auth::Owner;
use pilgrimage_messaging::definitions::{Owned, Protected};
use pilgrimage_messaging::objects::EntryCost;
use pilgrimage_metadata::Catalog;

pub(crate) const COST: EntryCost = EntryCost {
    bytes: cost::SCHEDULE,
    ..EntryCost::new("a schedule", |key| key.starts_with(Definition::PREFIX))
};

/// A schedule as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) name: GroupName,
    /// Random and never shown. A later schedule of the same name has another.
    pub(super) id: u64,
    /// Changes with every write.
    pub(super) revision: u64,
    pub(super) topic: TopicName,
    pub(super) timing: Timing,
    pub(super) missed: MissedTimes,
    pub(super) encode: bool,
    pub(super) owner: Option<Owner>,
    pub(super) created_at: Timestamp,
    /// `timing` applies to later times: it was created, resumed or given its timing then. None while it is paused.
    pub(super) since: Option<Timestamp>,
    /// The timings before `since` that may have unwritten times, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<EarlierTiming>,
    /// The JSON of the record to produce.
    pub(super) record: Protected<String>,
}

impl Owned for Definition {
    type Error = ScheduleError;
    type Secrets = String;
    const NOUN: &'static str = "schedule";
    const PREFIX: &'static str = "schedule/name/";
    const GUARD: &'static str = Catalog::SCHEDULES;

    fn failed(code: Code, detail: String) -> ScheduleError {
        ScheduleError::Failed(code, detail)
    }

    fn name(&self) -> &GroupName {
        &self.name
    }

    fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    fn protected(&self) -> &Protected<String> {
        &self.record
    }

    fn protected_mut(&mut self) -> &mut Protected<String> {
        &mut self.record
    }

    fn audit_detail(&self) -> String {
        format!("topic {}", self.topic)
    }
}

impl Definition {
    pub(super) fn timetable(&self) -> Result<Timetable> {
        let parse = |timing: &Timing| {
            timing
                .parse()
                .map_err(|why| ScheduleError::Failed(Code::InvalidRequest, why))
        };
        let mut parts = Vec::new();
        for it in &self.earlier {
            parts.push((it.since, it.until, parse(&it.timing)?));
        }
        if let Some(since) = self.since {
            parts.push((since, Timestamp(i64::MAX), parse(&self.timing)?));
        }
        Ok(Timetable::Sequence(parts))
    }

    pub(super) fn record_json(&self, schedules: &Schedules) -> Result<String> {
        self.open_secrets(&schedules.node, &schedules.node.store().catalog())
    }

    /// The record to write at a due time. An earlier release may have stored a delay that writes now refuse.
    pub(super) fn record_at(&self, schedules: &Schedules, time: Timestamp) -> Result<Addressed> {
        let (partition, record) = self.given_record_at(schedules, time)?;
        Ok((partition, record.with_clear_due(time)))
    }

    /// The record for a due time, with its delay as it was given.
    pub(super) fn given_record_at(
        &self,
        schedules: &Schedules,
        time: Timestamp,
    ) -> Result<Addressed> {
        let record = record_of_line(&Bytes::from(self.record_json(schedules)?));
        let (partition, record) =
            record.map_err(|why| ScheduleError::invalid_record(format!("record: {why}")))?;
        let record = record.with_header(SCHEDULE_NAME, self.name.to_string());
        Ok((partition, record.with_header(SCHEDULE_TIME, time.rfc3339())))
    }
}

impl Schedules {
    /// The id of the API key and the name of each schedule that runs with a key.
    pub fn api_key_uses(&self) -> Vec<(String, GroupName)> {
        self.definitions.api_key_uses()
    }
}

pub(super) fn random_id() -> u64 {
    u64::from_le_bytes(random())
}

/// The catalog with every change that was acknowledged before this call.
pub(super) async fn confirmed(schedules: &Schedules) -> Result<Arc<Catalog>> {
    match schedules.node.confirmed_catalog().await {
        (catalog, true) => Ok(catalog),
        (_, false) => Err(ScheduleError::Failed(
            Code::NotReady,
            "cannot read the schedule: there is no controller".into(),
        )),
    }
}

/// Stores the definition that `decide` returns, with a new revision.
pub(super) async fn write(
    schedules: &Schedules,
    decide: impl Fn(&Catalog) -> Result<Definition>,
) -> Result<Definition> {
    let revised = |catalog: &Catalog| {
        Ok(Definition {
            revision: random_id(),
            ..decide(catalog)?
        })
    };
    schedules.definitions.put(revised).await
}
