//! The health of groups, queues, subscriptions and schedules.

use axum::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::Params;
use pilgrimage_api::v1::{ConsumerHealth, ConsumerHealthList, ConsumerKind};
use pilgrimage_core::auth::Resource;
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

pub(super) fn is_visible(caller: &Caller, health: &ConsumerHealth) -> bool {
    health
        .name
        .parse()
        .is_ok_and(|name| caller.sees(Resource::Group(name)))
}
