//! Has the cluster check a plan before its first step, and compare the values that it does not show.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use pilgrimage::api::v1::{
    Comparisons, DryRun, DryRunAction, DryRunRefusal, DryRunResult, DryRunStep, Loss, RefusalCause,
};
use pilgrimage::client::{Client, ClientError};
use pilgrimage_core::types::limits;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};

use super::cluster::{self, REQUESTS_AT_ONCE};
use super::model::{
    Definitions, Exact, Id, Kind, Mistake, Settings, State, field, items, mistake, refusal,
};
use super::plan::Step;
use super::reconcile::Plan;
use super::rights::FIRST_USER;
use super::uses::prerequisites;
use crate::failure::{Exit, Failure, exit_of};

/// The refusals that a plan would meet.
#[derive(Default)]
#[must_use]
pub(super) struct Refusals {
    all: Vec<Mistake>,
    /// The exit code of the first refused request.
    first: Option<Exit>,
    /// Whether one of them is a mistake in the file.
    pub(super) has_mistake: bool,
}

impl Refusals {
    fn add(&mut self, refused: Mistake, exit: Exit) {
        self.all.push(refused);
        self.first = self.first.or(Some(exit));
    }

    pub(super) fn add_mistakes(&mut self, mistakes: Vec<Mistake>) {
        self.has_mistake |= !mistakes.is_empty();
        self.all.extend(mistakes);
    }

    pub(super) fn require_none(self) -> Result<(), Failure> {
        match self.has_mistake.then_some(Exit::Usage).or(self.first) {
            Some(exit) => Err(Failure::new(exit, refusal(self.all).message)),
            None => Ok(()),
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let all = self.all.iter();
        all.map(|it| format!("{it}; `apply` with your rights would be refused"))
            .collect()
    }
}

/// Whether a refusal is a mistake in the file, and does not depend on the cluster. Exit codes follow from it.
pub(super) fn is_mistake(step: &Step, refused: &DryRunRefusal) -> bool {
    if step.delete || RefusalCause::usual_for(refused.code) != RefusalCause::Request {
        return false;
    }
    match step.kind {
        // The plan has already applied the rules that hold in every cluster.
        Kind::Topic | Kind::Acl => false,
        Kind::Schema => {
            let mut versions = items(field(&step.body, "versions")).iter();
            let keeps_config = step.body.keys().all(|it| it == "versions");
            let index = refused
                .field
                .as_deref()
                .and_then(|it| it.strip_prefix("versions/"));
            let is_first = index.is_none_or(|it| it == "0");
            (step.create || (keeps_config && is_first))
                && versions.all(|it| items(&it["references"]).is_empty())
        }
        Kind::User => step.name != FIRST_USER,
        Kind::Queue | Kind::Subscription | Kind::Schedule | Kind::Source => {
            match refused.field.as_deref() {
                Some("url") => false,
                Some("start") => true,
                _ => refused.cause != Some(RefusalCause::Cluster),
            }
        }
    }
}

/// Whether `--allow-loss` overcomes a refusal. It never forces a topic: it is needed for any growth, so it does not say
/// that a backlog may be reordered.
fn may_force(step: &Step, refused: &DryRunRefusal) -> bool {
    let is_marked = step.changes.iter().any(|it| it.loss.is_some());
    refused.needs_force && is_marked && step.kind != Kind::Topic
}

enum Response {
    Tried(DryRunResult),
    Denied(String),
    /// Why there was no dry run.
    Untried(&'static str),
}

const TOO_LARGE: &str = "the request is too large for a dry run";

async fn send(client: &Client, request: DryRun) -> Result<Response, Failure> {
    if limits::ADMIN_BODY_BYTES < serde_json::to_vec(&request)?.len() {
        return Ok(Response::Untried(TOO_LARGE));
    }
    match client.dry_run(&request).await {
        Ok(result) => Ok(Response::Tried(result)),
        Err(ClientError::Problem { problem, .. }) if problem.status == 403 => {
            Ok(Response::Denied(problem.detail))
        }
        Err(error) => match error.status() {
            Some(403..=405) if error.code().is_none() => {
                Ok(Response::Untried("a proxy blocks dry runs"))
            }
            Some(413) => Ok(Response::Untried(TOO_LARGE)),
            _ => Err(error.into()),
        },
    }
}

/// Compares objects of one kind. If their common request is refused, separate ones tell which of them that concerns.
async fn compare_together(
    client: &Client,
    steps: Vec<DryRunStep>,
) -> Result<Vec<Response>, Failure> {
    let all = Comparisons { steps };
    let fits = serde_json::to_vec(&all)?.len() <= limits::ADMIN_BODY_BYTES;
    if fits && 1 < all.steps.len() && all.steps[0].kind != Kind::User.to_string() {
        match client.compare_objects(&all).await {
            Ok(found) => return Ok(found.results.into_iter().map(Response::Tried).collect()),
            Err(error) if matches!(error.status(), Some(403..=405 | 413)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let responses = stream::iter(all.steps).map(|it| send(client, DryRun::new(it)));
    responses.buffered(REQUESTS_AT_ONCE).try_collect().await
}

/// Has the cluster compare these values with the stored ones, and adds the results to `state`.
pub(super) async fn compare(
    client: &Client,
    values: Vec<(Id, Settings)>,
    state: &mut State,
) -> Result<(), Failure> {
    let mut steps = Vec::new();
    for ((kind, name), settings) in &values {
        let mut step = DryRunStep::new(DryRunAction::Compare, kind.to_string(), name);
        step.settings = Some(to_raw_value(settings)?);
        steps.push(step);
    }
    let kinds = steps.chunk_by(|a, b| a.kind == b.kind);
    let mut responses = Vec::new();
    for some in Vec::from_iter(kinds.flat_map(|it| it.chunks(Comparisons::MAX_STEPS))) {
        responses.extend(compare_together(client, some.to_vec()).await?);
    }
    for ((id, _), response) in values.iter().zip(responses) {
        let comparison = match response {
            Response::Tried(DryRunResult {
                refusal: Some(it), ..
            }) => Err(it.detail),
            Response::Tried(result) => Ok(result),
            Response::Denied(why) => Err(why),
            Response::Untried(why) => Err(why.to_owned()),
        };
        if let Some(found) = state.get_mut(id) {
            found.comparison = Some(comparison);
        }
    }
    Ok(())
}

fn on_the_wire(step: &Step) -> Result<DryRunStep, Failure> {
    let kind = step.kind.to_string();
    if step.delete {
        return Ok(DryRunStep::new(
            DryRunAction::Delete,
            kind,
            step.name_in_path(),
        ));
    }
    let settings = match step.kind {
        Kind::Schema => json!({
            "config": cluster::config_while_registering(step),
            "delete_versions": step.delete_versions,
            "versions": items(field(&step.body, "versions")),
        }),
        _ => Value::from(step.body.clone()),
    };
    let mut put = DryRunStep::new(DryRunAction::Put, kind, step.name.as_str());
    put.settings = Some(to_raw_value(&Exact(&settings))?);
    Ok(put)
}

/// Tries one step after the steps on which it depends, and also returns their positions.
async fn try_step(
    client: &Client,
    plan: &Plan,
    position: usize,
) -> Result<(Response, BTreeSet<usize>), Failure> {
    let earlier = prerequisites(&plan.state, &plan.steps, position);
    let mut request = DryRun::new(on_the_wire(&plan.steps[position])?);
    for at in &earlier {
        request.after.push(on_the_wire(&plan.steps[*at])?);
    }
    Ok((send(client, request).await?, earlier))
}

/// Returns every refusal that the plan would meet, and adds the topics that steps create implicitly.
pub(super) async fn check(
    client: &Client,
    definitions: &Definitions,
    plan: &mut Plan,
) -> Result<Refusals, Failure> {
    let whole = &*plan;
    let responses = stream::iter(0..whole.steps.len()).map(|at| try_step(client, whole, at));
    let responses: Vec<_> = responses.buffered(REQUESTS_AT_ONCE).try_collect().await?;
    let (mut refused, mut untried) = (BTreeSet::new(), BTreeSet::new());
    let mut refusals = Refusals::default();
    for (position, (response, earlier)) in responses.into_iter().enumerate() {
        let step = &mut plan.steps[position];
        match response {
            // It would only repeat the earlier refusal.
            _ if !earlier.is_disjoint(&refused) => {}
            Response::Tried(DryRunResult {
                refusal: Some(it), ..
            }) if !may_force(step, &it) => {
                refusals.has_mistake |= is_mistake(step, &it);
                let path = it.field.unwrap_or_default();
                let field = path.split('/').next().unwrap_or_default();
                let named = mistake(definitions, &step.id(), field, &it.detail);
                refusals.add(named, exit_of(it.code));
                refused.insert(position);
            }
            Response::Tried(mut result) => {
                // The plan has marked the other losses, and it names a user's keys.
                let is_news = |it: &Loss| it.unit.is_some() && it.count != Some(0);
                result
                    .losses
                    .retain(|it| is_news(it) && !step.kind.is_access());
                (step.counted, step.creates_topics) = (result.losses, result.creates_topics);
                step.forced = result.refusal.and(result.preview);
            }
            Response::Denied(why) => {
                refusals.add(mistake(definitions, &step.id(), "", &why), Exit::Refused);
                refused.insert(position);
            }
            Response::Untried(why) => {
                untried.insert(why);
            }
        }
    }
    for why in untried {
        plan.warnings
            .push(format!("not every change is checked in advance: {why}"));
    }
    Ok(refusals)
}
