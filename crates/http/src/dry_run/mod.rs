//! Tries a change without making it, and counts what it would give up. This is a route of its own, because an older node might ignore a parameter or a
//! header of the real routes.

mod access;
mod cluster;
mod condition;
mod delivery;
mod positions;
mod redrive;
mod schemas;
mod sources;
mod topics;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

pub(crate) use self::condition::{ChangeParams, PreviewParams};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{Json, cut};
use crate::impact::sees;
use pilgrimage_api::v1::{
    ComparisonResults, Comparisons, DryRun, DryRunAction, DryRunRefusal, DryRunResult, DryRunStep,
    Loss,
};
use pilgrimage_core::types::Code;
use pilgrimage_metadata::View;

/// Most steps in `after`.
const EARLIER_STEPS: usize = 1_000;

type Tried = Result<(), ApiError>;

/// An action on one object, as a dry run or the real request names it.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    action: DryRunAction,
    kind: &'a str,
    name: &'a str,
    body: &'a [u8],
}

impl<'a> Step<'a> {
    pub(crate) fn new(action: DryRunAction, kind: &'a str, name: &'a str) -> Self {
        Self {
            action,
            kind,
            name,
            body: b"{}",
        }
    }

    pub(crate) fn with(self, body: &'a [u8]) -> Self {
        Self { body, ..self }
    }

    fn of(step: &'a DryRunStep) -> Result<Self, ApiError> {
        let bare = Self::new(step.action, &step.kind, &step.name);
        match &step.settings {
            Some(_) if step.action == DryRunAction::Delete && step.kind != "group" => {
                Err(ApiError::invalid("delete takes no settings"))
            }
            Some(settings) => Ok(bare.with(settings.get().as_bytes())),
            None => Ok(bare),
        }
    }
}

/// One dry run. Each step requires the rights that its real request does, and is tried as with `force`.
struct Trial<'a> {
    app: &'a AdmittedApp,
    caller: &'a Caller,
    /// The metadata, with the topics and schemas of the steps so far.
    draft: View,
    /// Whether a step has given a user the admin role, so that the last admin may lose it.
    has_new_admin: bool,
    /// Whether this is the step in question. The losses of earlier ones are not counted.
    is_last: bool,
    /// Why the step needs `force`.
    unforced: Option<ApiError>,
    /// The end of the preview of a step that would give up the same again, so that it cannot be repeated on that preview.
    revision: String,
    result: DryRunResult,
}

impl<'a> Trial<'a> {
    async fn new(app: &'a AdmittedApp, caller: &'a Caller) -> Self {
        Self {
            app,
            caller,
            draft: app.topics.draft().await,
            has_new_admin: false,
            is_last: false,
            unforced: None,
            revision: String::new(),
            result: DryRunResult::default(),
        }
    }

    /// Tries the step in question. Its losses then name only what the caller may see. The outer error says that there
    /// is no such step.
    async fn run_last(&mut self, step: Step<'_>) -> Result<Tried, ApiError> {
        self.is_last = true;
        let tried = self.run(step)?.await;
        let (all, user) = (std::mem::take(&mut self.result.losses), self.caller.user());
        self.result.losses = Loss::abridged(all, |it| user.is_none_or(|user| sees(user, it)));
        Ok(tried)
    }

    fn run<'b>(&'b mut self, step: Step<'b>) -> Result<BoxFuture<'b, Tried>, ApiError> {
        use DryRunAction::{
            Abort, Bind, Compare, Delete, Drain, Elect, Finalize, Forecast, Put, Reassign, Recover,
            Redrive, Replace, Replay, Reset, ResumeRetention, Trim,
        };
        let Step { name, body, .. } = step;
        Ok(match (step.kind, step.action) {
            ("schema", Put) => self.put_subject(name, body).boxed(),
            ("schema", Delete) => self.delete_subject(name).boxed(),
            ("topic", Put) => self.put_topic(name, body).boxed(),
            ("topic", Delete) => self.delete_topic(name).boxed(),
            ("topic", Compare) => self.compare_topic(name, body).boxed(),
            ("topic", Trim) => self.trim(name, body).boxed(),
            ("topic", Recover) => self.recover(name).boxed(),
            ("topic", Bind) => self.rebind(name, body).boxed(),
            ("topic", Elect) => self.elect(name, body).boxed(),
            ("topic", Reassign) => self.reassign(name, body).boxed(),
            ("node", Drain) => self.drain(name).boxed(),
            ("node", Replace) => self.replace(name).boxed(),
            ("cluster", ResumeRetention) => self.resume_retention().boxed(),
            ("cluster", Finalize) => self.finalize().boxed(),
            ("transaction", Abort) => self.abort(name).boxed(),
            ("group", Delete) => self.delete_group(name, body).boxed(),
            (kind @ ("group" | "queue"), Reset) => self.reset(kind, name, body).boxed(),
            ("api_key", Delete) => self.delete_api_key(name).boxed(),
            ("user", Put) => self.put_user(name, body).boxed(),
            ("user", Delete) => self.delete_user(name).boxed(),
            ("user", Compare) => self.compare_user(name, body).boxed(),
            ("acl", Put) => self.put_acl(body).boxed(),
            ("acl", Delete) => self.delete_acl(name).boxed(),
            ("queue", Put) => self.put_queue(name, body).boxed(),
            ("queue", Delete) => self.delete_queue(name).boxed(),
            ("queue", Redrive) => self.redrive_queue(name, body).boxed(),
            ("subscription", Redrive) => self.redrive_subscription(name, body).boxed(),
            ("subscription", Put) => self.put_subscription(name, body).boxed(),
            ("subscription", Delete) => self.delete_subscription(name).boxed(),
            ("subscription", Compare) => self.compare_subscription(name, body).boxed(),
            ("subscription", Replay) => self.replay(name, body).boxed(),
            ("schedule", Forecast) => self.forecast(body).boxed(),
            ("schedule", Put) => self.put_schedule(name, body).boxed(),
            ("schedule", Delete) => self.delete_schedule(name).boxed(),
            ("source", Put) => self.put_source(name, body).boxed(),
            ("source", Delete) => self.delete_source(name).boxed(),
            ("source", Compare) => self.compare_source(name, body).boxed(),
            (kind, _) => {
                let detail = format!("this action does not apply to the kind {:?}", cut(kind));
                return Err(ApiError::invalid(detail));
            }
        })
    }
}

/// The result of a refusal, which `earlier` has caused if it is given.
fn refused(error: ApiError, earlier: Option<&DryRunStep>) -> Result<DryRunResult, ApiError> {
    let problem = error.problem();
    // A missing right stays an error, so that it is audited.
    if problem.retryable || matches!(problem.status, 401 | 403 | 500..) {
        return Err(error);
    }
    let (code, detail) = (problem.code, problem.detail.clone());
    let (detail, field) = match earlier {
        Some(it) => (format!("{} {}: {detail}", it.kind, cut(&it.name)), None),
        None => (detail, error.field().map(str::to_owned)),
    };
    let mut result = DryRunResult::default();
    result.refusal = Some(DryRunRefusal {
        code,
        detail,
        field,
        cause: Some(error.refusal_cause()),
        needs_force: false,
    });
    Ok(result)
}

/// Tries a change of one object without making it and counts what it would give up, or compares secrets with the stored ones.
///
/// The caller needs the rights of the real change, and to compare a secret, the right to replace it. A missing right
/// gets 403. Any other refusal is part of the result.
#[utoipa::path(post, path = "/v1/dry-run", tag = "Cluster", request_body = DryRun,
    responses((status = 200, body = DryRunResult)))]
pub(crate) async fn try_change(
    app: AdmittedApp,
    caller: Caller,
    Json(request): Json<DryRun>,
) -> Result<axum::Json<DryRunResult>, ApiError> {
    if EARLIER_STEPS < request.after.len() {
        let detail = format!("after has at most {EARLIER_STEPS} steps");
        return Err(ApiError::new(Code::TooLarge, detail));
    }
    let mut trial = Trial::new(&app, &caller).await;
    for step in &request.after {
        let is_kept = matches!(step.kind.as_str(), "schema" | "topic" | "user");
        if !is_kept || !matches!(step.action, DryRunAction::Put | DryRunAction::Delete) {
            return Err(ApiError::invalid(
                "after takes only changes of schemas, topics and users",
            ));
        }
        let tried = trial.run(Step::of(step)?)?.await;
        if let Err(error) = tried {
            return refused(error, Some(step)).map(axum::Json);
        }
        tokio::task::consume_budget().await;
    }
    if let Err(error) = trial.run_last(Step::of(&request.step)?).await? {
        return refused(error, None).map(axum::Json);
    }
    let mut result = trial.result;
    if let Some(error) = trial.unforced {
        result.refusal = refused(error, None)?.refusal;
        if let Some(refusal) = &mut result.refusal {
            refusal.needs_force = true;
        }
    }
    if !matches!(
        request.step.action,
        DryRunAction::Compare | DryRunAction::Forecast
    ) {
        result.preview = Some(Loss::preview_of(&result.losses) + &trial.revision);
    }
    Ok(axum::Json(result))
}

/// Compares the values of several objects with the stored ones, as a dry run with `compare` does for one.
///
/// A missing right for any of them gets 403. Any other refusal is part of that object's result.
#[utoipa::path(post, path = "/v1/dry-run/compare", tag = "Cluster", request_body = Comparisons,
    responses((status = 200, body = ComparisonResults)))]
pub(crate) async fn compare_objects(
    app: AdmittedApp,
    caller: Caller,
    Json(request): Json<Comparisons>,
) -> Result<axum::Json<ComparisonResults>, ApiError> {
    if Comparisons::MAX_STEPS < request.steps.len() {
        let detail = format!("a request has at most {} steps", Comparisons::MAX_STEPS);
        return Err(ApiError::new(Code::TooLarge, detail));
    }
    // A password takes long to hash, so each needs a request of its own.
    let is_quick = |it: &DryRunStep| it.action == DryRunAction::Compare && it.kind != "user";
    if !request.steps.iter().all(is_quick) {
        return Err(ApiError::invalid(
            "steps takes only comparisons of topics, subscriptions and sources; send others to /v1/dry-run",
        ));
    }
    let (mut trial, mut results) = (Trial::new(&app, &caller).await, Vec::new());
    for step in &request.steps {
        let tried = trial.run_last(Step::of(step)?).await?;
        let result = std::mem::take(&mut trial.result);
        results.push(match tried {
            Ok(()) => result,
            Err(error) => refused(error, None)?,
        });
    }
    Ok(axum::Json(ComparisonResults { results }))
}
