//! Key compaction on request.

use axum::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::error::ApiError;
use crate::extract::{Params, Topic};
use pilgrimage_api::v1::{Compacted, Problem};

/// The options of a compaction.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CompactParams {
    /// Also remove replaced records whose dead letters are still being copied. Those letters lack their contents.
    #[serde(default)]
    force: bool,
}

/// Seals the active segments of a compacted topic and compacts it now.
///
/// The response comes when every partition is done. A retry is harmless.
#[utoipa::path(post, path = "/v1/topics/{topic}/compact", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), CompactParams),
    responses(
        (status = 200, body = Compacted),
        (status = 400, description = "The topic is not compacted", body = Problem, content_type = "application/problem+json"),
        (status = 507, description = "The disk has no room for a rewritten segment", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition has no leader; the others were compacted", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn compact_topic(
    app: AdmittedApp,
    Topic(name): Topic,
    Params(params): Params<CompactParams>,
) -> Result<Json<Compacted>, ApiError> {
    let compacted = app.compaction.compact_topic_with(&name, params.force);
    Ok(Json(compacted.await?))
}
