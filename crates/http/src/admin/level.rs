//! The cluster level, for rolling upgrades.

use axum::Json;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::Params;
use pilgrimage_api::v1::{ClusterLevel, DryRunAction, Problem};

/// The cluster's level, and the levels that its nodes support.
#[utoipa::path(get, path = "/v1/cluster/level", tag = "Cluster", responses((status = 200, body = ClusterLevel)))]
pub(crate) async fn get_cluster_level(app: AdmittedApp) -> Json<ClusterLevel> {
    Json(app.admin.cluster_level().await)
}

/// Raises the cluster's level after a rolling upgrade.
///
/// This cannot be undone: older versions are refused afterwards. A retry is harmless.
#[utoipa::path(post, path = "/v1/cluster/finalize", tag = "Cluster", params(PreviewParams), responses(
    (status = 200, body = ClusterLevel),
    (status = 409, description = "A node runs an older version, or does not respond", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn finalize_upgrade(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
) -> Result<Json<ClusterLevel>, ApiError> {
    let step = Step::new(DryRunAction::Finalize, "cluster", "");
    step.check_preview(&app, &caller, params.if_preview).await?;
    Ok(Json(app.admin.finalize_upgrade().await?))
}
