//! Schedules in the catalog. Their records are encrypted with the key of the subscriptions' secrets.

use std::future::ready;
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
use pilgrimage_messaging::objects::EntryCost;
use pilgrimage_metadata::Catalog;
use pilgrimage_metadata::data_keys::{STATE, SUBSCRIPTION_KEY};

/// What the keys of the definitions start with.
const PREFIX: &str = "schedule/name/";
pub(crate) const COST: EntryCost = EntryCost {
    bytes: cost::SCHEDULE,
    ..EntryCost::new("a schedule", |key| key.starts_with(PREFIX))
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
    /// The timings before `since` that may have unwritten times, oldest first. From cluster level 6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<EarlierTiming>,
    pub(super) record: StoredRecord,
}

/// The JSON of a record to produce.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredRecord {
    Plain(String),
    Encrypted(String),
}

/// The error never quotes the entry, which holds the record.
pub(super) fn unreadable(name: &str) -> ScheduleError {
    let detail = format!("schedule {name} cannot be read from the metadata");
    ScheduleError::Failed(Code::Internal, detail)
}

impl Definition {
    pub(super) fn timetable(&self) -> Result<Timetable> {
        let parse = |timing: &Timing| timing.parse().map_err(ScheduleError::invalid);
        let mut parts = Vec::new();
        for it in &self.earlier {
            parts.push((it.since, it.until, parse(&it.timing)?));
        }
        if let Some(since) = self.since {
            parts.push((since, Timestamp(i64::MAX), parse(&self.timing)?));
        }
        Ok(Timetable::Sequence(parts))
    }

    /// Whether the record was stored before encryption was switched on.
    pub(super) fn exposes_record(&self, catalog: &Catalog) -> bool {
        matches!(self.record, StoredRecord::Plain(_)) && catalog.get(STATE).is_some()
    }

    pub(super) fn record_json(&self, schedules: &Schedules) -> Result<String> {
        let decrypt = |text: &str| {
            let key = schedules
                .node
                .secrets_key(&schedules.node.store().catalog())?;
            String::from_utf8(key.open(text, &key_of(self.name.as_str()))?.to_vec()).ok()
        };
        match &self.record {
            StoredRecord::Plain(json) => Ok(json.clone()),
            StoredRecord::Encrypted(text) => {
                decrypt(text).ok_or_else(|| unreadable(self.name.as_str()))
            }
        }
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
            record.map_err(|why| ScheduleError::invalid(format!("record: {why}")))?;
        let record = record.with_header(SCHEDULE_NAME, self.name.to_string());
        Ok((partition, record.with_header(SCHEDULE_TIME, time.rfc3339())))
    }

    /// The text to store, with the record encrypted if encryption is on.
    fn text(&self, schedules: &Schedules, catalog: &Catalog) -> Option<Arc<str>> {
        let mut stored = self.clone();
        if let StoredRecord::Plain(json) = &self.record
            && catalog.get(SUBSCRIPTION_KEY).is_some()
        {
            let (key, context) = (
                schedules.node.secrets_key(catalog)?,
                key_of(self.name.as_str()),
            );
            stored.record = StoredRecord::Encrypted(key.wrap(None, json.as_bytes(), &context)?);
        }
        serde_json::to_string(&stored).ok().map(Arc::from)
    }
}

impl Schedules {
    /// The id of the API key and the name of each schedule that runs with a key.
    pub fn api_key_uses(&self) -> Vec<(String, GroupName)> {
        let catalog = self.node.store().catalog();
        let all =
            entries(&catalog).filter_map(|(_, text)| serde_json::from_str::<Definition>(text).ok());
        all.filter_map(|it| Some((it.owner?.api_key?, it.name)))
            .collect()
    }
}

pub(super) fn key_of(name: &str) -> String {
    format!("{PREFIX}{name}")
}

pub(super) fn random_id() -> u64 {
    u64::from_le_bytes(random())
}

/// The names and stored texts of all schedules, by name.
pub(super) fn entries(catalog: &Catalog) -> impl Iterator<Item = (&str, &str)> {
    let entries = catalog.under(PREFIX);
    entries.map(|(key, text)| (&key[PREFIX.len()..], text))
}

pub(super) fn find(catalog: &Catalog, name: &GroupName) -> Result<Option<Definition>> {
    let text = catalog.get(&key_of(name.as_str()));
    let parsed = text.map(|text| serde_json::from_str(text)).transpose();
    parsed.map_err(|_| unreadable(name.as_str()))
}

pub(super) fn existing(catalog: &Catalog, name: &GroupName) -> Result<Definition> {
    find(catalog, name)?.ok_or_else(|| {
        ScheduleError::Failed(Code::GroupNotFound, format!("there is no schedule {name}"))
    })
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

/// Stores and returns the definition that `decide` returns, or deletes the schedule if it returns none.
pub(super) async fn write(
    schedules: &Schedules,
    name: &GroupName,
    decide: impl Fn(&Catalog) -> Result<Option<Definition>>,
) -> Result<Option<Definition>> {
    let _permit = schedules.editing.acquire().await;
    schedules
        .node
        .create_secrets_key()
        .await
        .map_err(|it| ScheduleError::Failed(it.code(), it.to_string()))?;
    let edit = |catalog: &Catalog| -> Result<_> {
        let (mut definition, revision, mut text) = (decide(catalog)?, random_id(), None);
        if let Some(definition) = &mut definition {
            definition.revision = revision;
            let stored = definition.text(schedules, catalog);
            text = Some(stored.ok_or_else(|| unreadable(name.as_str()))?);
        }
        let guard = Arc::<str>::from(format!("\"{revision}\""));
        let writes = vec![
            (key_of(name.as_str()), text),
            (Catalog::SCHEDULES.to_owned(), Some(guard)),
        ];
        Ok((writes, definition))
    };
    let edit = |catalog: Arc<Catalog>| ready(edit(&catalog));
    schedules.node.edit_catalog(Catalog::SCHEDULES, edit).await
}
