//! Cluster time, and the hold on deletion by age.

use axum::Json;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::Params;
use pilgrimage_api::v1::{ClusterTime, DryRunAction};

/// Cluster time, and what retention deletes when a hold ends.
#[utoipa::path(get, path = "/v1/cluster/time", tag = "Cluster", responses((status = 200, body = ClusterTime)))]
pub(crate) async fn get_cluster_time(app: AdmittedApp) -> Json<ClusterTime> {
    Json(app.admin.time().describe().await)
}

/// Ends the hold on deletion by age.
///
/// Records that are past their retention are deleted within seconds. Without a hold, nothing changes.
#[utoipa::path(post, path = "/v1/cluster/resume-retention", tag = "Cluster", params(PreviewParams),
    responses((status = 200, body = ClusterTime)))]
pub(crate) async fn resume_retention(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
) -> Result<Json<ClusterTime>, ApiError> {
    let step = Step::new(DryRunAction::ResumeRetention, "cluster", "");
    step.check_preview(&app, &caller, params.if_preview).await?;
    Ok(Json(app.admin.time().resume_retention().await?))
}
