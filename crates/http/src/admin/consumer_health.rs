//! The health of groups, queues, subscriptions and schedules, as JSON and as a metric.

use std::fmt::Write;

use axum::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::Params;
use pilgrimage_api::v1::{ConsumerHealth, ConsumerHealthList, ConsumerKind};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::telemetry::{CONSUMER_BLOCKED, CONSUMER_HEALTH, QUEUE_OLDEST_LOCK};
use pilgrimage_core::types::GroupName;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct HealthParams {
    /// Only those of this kind. Sources are listed only with `source`.
    #[param(inline)]
    kind: Option<ConsumerKind>,
    /// Only those with this name.
    name: Option<String>,
}

/// Lists the health of groups, queues, subscriptions, schedules and sources.
///
/// Nodes sample them every 10 seconds, and more often while this route is in use.
#[utoipa::path(get, path = "/v1/consumer-health", tag = "Groups", params(HealthParams),
    responses((status = 200, body = ConsumerHealthList)))]
pub(crate) async fn list_consumer_health(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<HealthParams>,
) -> Result<Json<ConsumerHealthList>, ApiError> {
    let name = params.name.map(GroupName::try_from).transpose()?;
    let mut list = app.admin.consumer_health(params.kind, name, false).await;
    // Programs that were built with version 0.5.0 cannot parse a list that has the kind `source`.
    let is_wanted = |kind: ConsumerKind| params.kind.is_some() || kind != ConsumerKind::Source;
    list.consumers
        .retain(|it| is_wanted(it.kind) && is_visible(&caller, it));
    Ok(Json(list))
}

fn is_visible(caller: &Caller, health: &ConsumerHealth) -> bool {
    health
        .name
        .parse()
        .is_ok_and(|name| caller.sees(Resource::Group(name)))
}

/// Writes the states of at most `limit` of them. The healthy ones are left out first.
pub(super) fn put_metrics(text: &mut String, app: &AdmittedApp, caller: &Caller, limit: usize) {
    let mut all = app.admin.consumer_health_here();
    all.retain(|it| is_visible(caller, it));
    all.sort_by_key(|it| it.state);
    let _ = writeln!(text, "# TYPE {CONSUMER_HEALTH} gauge");
    for health in all.iter().take(limit) {
        let others = health
            .problems
            .iter()
            .skip(1)
            .map(|it| (it.state, it.duration_ms));
        for (state, ms) in others.chain([(health.state, health.duration_ms)]) {
            let (kind, name, state) = (health.kind.as_str(), &health.name, state.as_str());
            let labels = format!("kind=\"{kind}\",name=\"{name}\",state=\"{state}\"");
            let _ = writeln!(text, "{CONSUMER_HEALTH}{{{labels}}} {}", ms / 1000);
        }
    }
    text.push('\n');
    put_waits(text, app, caller, limit);
}

fn put_waits(text: &mut String, app: &AdmittedApp, caller: &Caller, limit: usize) {
    let mut all = app.admin.consumer_waits_here();
    all.retain(|it| caller.sees(Resource::Group(it.name.clone())));
    let _ = writeln!(text, "# TYPE {CONSUMER_BLOCKED} gauge");
    let blocked = all.iter().filter_map(|it| Some((it, it.blocked_ms?)));
    for (consumer, ms) in blocked.take(limit) {
        let (kind, name) = (consumer.kind.as_str(), &consumer.name);
        let labels = format!("kind=\"{kind}\",name=\"{name}\"");
        let _ = writeln!(text, "{CONSUMER_BLOCKED}{{{labels}}} {}", ms / 1000);
    }
    let _ = writeln!(text, "\n# TYPE {QUEUE_OLDEST_LOCK} gauge");
    let locks = all
        .iter()
        .filter_map(|it| Some((&it.name, it.oldest_lock_ms?)));
    for (name, ms) in locks.take(limit) {
        let _ = writeln!(
            text,
            "{QUEUE_OLDEST_LOCK}{{queue=\"{name}\"}} {}",
            ms / 1000
        );
    }
    text.push('\n');
}
