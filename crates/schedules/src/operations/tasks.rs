//! Keeps the schedules of an app's tasks as its running workers declare them (PROTOCOL U5).

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::UserSchedules;
use crate::check::obstacle;
use crate::declarations::{Version, Wanted};
use crate::store::Definition;
use crate::timetable::Timing;
use crate::{Result, ScheduleError, Schedules};
use pilgrimage_api::v1::{NewRecord, ScheduleSettings, SchedulesDeclared, TaskSchedule};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::{JOB_UNIQUE, TASK, hash_key, task_name};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::{self, threshold};
use pilgrimage_core::types::{Capability, Code, GroupName};
use pilgrimage_messaging::GroupError;
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_messaging::definitions::{Owned, authorize};
use pilgrimage_node::node::rpc::ask;

/// What stands between the names of the app's queue and of the task.
const INFIX: &str = ".cron.";
const MAX_SCHEDULES: usize = 1_000;
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a worker declares. A declaration counts three times as long.
fn renew_ms() -> u64 {
    threshold("declaration_renewal_ms", 1_000, 20_000)
}

/// Request: notes the schedules of a worker of this app. The response is none if there is no room for them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Declare(GroupName, Vec<Version>);

ask!(Declare, "/schedule/declare", Bulk, Option<Wanted>);

/// A valid schedule of a declaration.
struct Declared<'a> {
    task: &'a str,
    settings: ScheduleSettings,
    version: Version,
}

fn hash(text: &str) -> u64 {
    u128::from_le_bytes(hash_key(text.as_bytes())) as u64
}

fn version_of(of: &Definition) -> Version {
    let timing = match &of.timing {
        Timing::Cron { expression, zone } => format!("{zone} {expression}"),
        Timing::EveryMs(ms) => ms.to_string(),
    };
    Version {
        name: hash(of.name.as_str()),
        settings: hash(&format!("{} {timing}", of.topic)),
    }
}

/// Its unique name keeps ticks from piling up. It also tells the schedule of a task from another one with such a name.
fn record_of(task: &str) -> String {
    format!(r#"{{"value":{{}},"headers":{{"{TASK}":"{task}","{JOB_UNIQUE}":"cron"}}}}"#)
}

fn invalid(detail: String) -> ScheduleError {
    ScheduleError::Failed(Code::InvalidRequest, detail)
}

fn about(task: &str, error: ScheduleError) -> ScheduleError {
    match error {
        ScheduleError::Auth(_) => error,
        _ => ScheduleError::Failed(
            error.code(),
            format!("the schedule of task {task:.128}: {error}"),
        ),
    }
}

impl Schedules {
    pub(crate) fn declare_here(&self, Declare(app, own): &Declare) -> Option<Wanted> {
        let now = self.started_at.elapsed().as_millis() as u64;
        let declarations = self.declarations.lock();
        let mut declarations = declarations.unwrap_or_else(PoisonError::into_inner);
        declarations.declare(app, own, (now, 3 * renew_ms()))
    }

    /// Sends a declaration to the node that gets all those of its app.
    async fn send_declaration(&self, request: Declare) -> Result<Wanted> {
        self.coordinators.groups_topic().await?;
        let wanted = match runner_of(&self.node.view(), &request.0) {
            Some(node) if node == self.node.id() => Some(self.declare_here(&request)),
            Some(node) => {
                let sending = self.node.peering().ask(node, &request, &[]);
                let response = timeout(tuning::deadline(PEER_TIMEOUT), sending).await;
                response.ok().and_then(|it| Some(it.ok()?.0))
            }
            None => None,
        };
        let failed = |code, why: &str| ScheduleError::Failed(code, why.into());
        wanted
            .ok_or_else(|| failed(Code::NotReady, "the queue's coordinator does not respond"))?
            .ok_or_else(|| {
                let why = "too many different schedules were declared within a minute";
                failed(Code::LimitReached, why)
            })
    }
}

impl UserSchedules<'_> {
    /// Notes all schedules of a worker of the app with this queue. It stores those that are missing or have changed, and
    /// deletes the ones that no running worker has.
    #[boxed]
    pub async fn declare(
        &self,
        app: &GroupName,
        own: &[TaskSchedule],
    ) -> Result<SchedulesDeclared> {
        let (schedules, prefix) = (self.schedules, format!("{app}{INFIX}"));
        let allowed = schedules.node.require(Capability::Tasks, "a task worker");
        allowed.await.map_err(GroupError::from)?;
        if MAX_SCHEDULES < own.len() {
            return Err(invalid(format!(
                "an app has at most {MAX_SCHEDULES} schedules"
            )));
        }
        let mut declared = BTreeMap::new();
        for it in own {
            let checked = self.check_declared(app, &prefix, it).await;
            let (name, checked) = checked.map_err(|error| about(&it.task, error))?;
            if declared.insert(name, checked).is_some() {
                return Err(invalid(format!("task {} has two schedules", it.task)));
            }
        }
        // Read first, so that a schedule that another release creates meanwhile does not pass for an abandoned one.
        let catalog = schedules.node.latest_catalog().await;
        let mut stored = BTreeMap::new();
        for (name, text) in Definition::entries(&catalog) {
            let Some(task) = name.strip_prefix(&prefix) else {
                continue;
            };
            let of = Definition::parse(name, text)?;
            if of.record_json(schedules)? == record_of(task) {
                stored.insert(of.name.clone(), of);
            }
        }
        if !declared.is_empty() || !stored.is_empty() {
            let versions = declared.values().map(|it| it.version).collect();
            let request = Declare(app.clone(), versions);
            let wanted = schedules.send_declaration(request).await?;
            for (name, it) in &declared {
                if wanted.settings.get(&it.version.name) == Some(&it.version.settings) {
                    let storing = self.store_declared(name, it, stored.get(name));
                    storing.await.map_err(|error| about(it.task, error))?;
                }
            }
            for name in stored.keys().filter(|_| wanted.is_complete) {
                if !wanted.settings.contains_key(&hash(name.as_str())) {
                    self.delete_abandoned(name).await;
                }
            }
        }
        let renew_ms = renew_ms();
        Ok(SchedulesDeclared { renew_ms })
    }

    async fn check_declared<'a>(
        &self,
        app: &GroupName,
        prefix: &str,
        given: &'a TaskSchedule,
    ) -> Result<(GroupName, Declared<'a>)> {
        let task = task_name(&given.task).map_err(|error| invalid(error.to_string()))?;
        let name: GroupName = format!("{prefix}{task}").parse()?;
        let topic = given.topic.as_deref().unwrap_or(app.as_str());
        let mut settings = ScheduleSettings::new(topic, NewRecord::default());
        (settings.cron, settings.timezone) = (Some(given.cron.clone()), given.timezone.clone());
        authorize(self.user, Operation::Read, Resource::Group(name.clone())).await?;
        let draft = self.draft(&name, &settings, record_of(task))?;
        let version = version_of(&draft);
        authorize(self.user, Operation::Write, Resource::Topic(draft.topic)).await?;
        let declared = Declared {
            task,
            settings,
            version,
        };
        Ok((name, declared))
    }

    async fn store_declared(
        &self,
        name: &GroupName,
        declared: &Declared<'_>,
        stored: Option<&Definition>,
    ) -> Result<()> {
        // One that cannot write may have the API key of an earlier release.
        if let Some(of) = stored.filter(|it| version_of(it) == declared.version)
            && obstacle(self.schedules, of).await.is_none()
        {
            return Ok(());
        }
        if stored.is_none() {
            self.delete_twins(name, declared).await?;
        }
        self.put(name, &declared.settings, record_of(declared.task))
            .await?;
        self.audit_declared(format!("PUT /v1/schedules/{name}"));
        if let Ok(queue) = declared.settings.topic.parse() {
            self.schedules.coordinators.announce_terms(&queue).await;
        }
        Ok(())
    }

    /// If the app's queue is renamed, no worker declares under the old name, so a task in another queue would run twice.
    async fn delete_twins(&self, name: &GroupName, declared: &Declared<'_>) -> Result<()> {
        let catalog = self.schedules.node.store().catalog();
        let suffix = format!("{INFIX}{}", declared.task);
        for (other, text) in Definition::entries(&catalog) {
            if other.ends_with(&suffix) && other != name.as_str() {
                let of = Definition::parse(other, text)?;
                if of.topic.as_str() == declared.settings.topic
                    && of.record_json(self.schedules)? == record_of(declared.task)
                {
                    self.delete_abandoned(&of.name).await;
                }
            }
        }
        Ok(())
    }

    /// A failure does not stop the worker, because its own schedules are in order.
    async fn delete_abandoned(&self, name: &GroupName) {
        match self.delete(name).await {
            Ok(()) => self.audit_declared(format!("DELETE /v1/schedules/{name}")),
            Err(error) if error.code() == Code::GroupNotFound => {}
            Err(error) => tracing::warn!(
                schedule = %name, %error,
                "no worker declares this schedule any more, but it could not be deleted"
            ),
        }
    }

    /// Declarations are too frequent to be audited, so their changes are.
    fn audit_declared(&self, action: String) {
        if let Some(user) = self.user {
            let _ = user.audit_change(action, Ok::<(), ()>(()));
        }
    }
}
