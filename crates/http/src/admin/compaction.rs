//! Key compaction on request.

use axum::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::error::ApiError;
use crate::extract::{Params, Topic};
use crate::warnings::Warning;
use pilgrimage_api::v1::{Compacted, Problem};

/// The options of a compaction.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CompactParams {
    /// Also remove replaced records that queues and subscriptions have not finished, and pending dead letters.
    #[serde(default)]
    force: bool,
}

/// Seals the active segments of a compacted topic and compacts it now.
///
/// The response comes when every partition is done. A retry is harmless. Compaction stops at the first record that a
/// queue or subscription has not finished, and the header `Pilgrimage-Warning` then names it.
#[utoipa::path(post, path = "/v1/topics/{topic}/compact", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), CompactParams),
    responses(
        (status = 200, body = Compacted),
        (status = 400, description = "The topic is not compacted", body = Problem, content_type = "application/problem+json"),
        (status = 507, description = "The disk has no room for a rewritten segment", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition has no leader, or a coordinator of queues does not respond", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn compact_topic(
    app: AdmittedApp,
    Topic(name): Topic,
    Params(params): Params<CompactParams>,
) -> Result<(Warning, Json<Compacted>), ApiError> {
    let compacted = app
        .compaction
        .compact_topic_with(&name, params.force)
        .await?;
    let holder = match params.force {
        true => None,
        false => app.queues.compaction_holder(&name).await?,
    };
    let warning = holder.map(|it| {
        format!(
            "compaction has stopped before the end of the topic: {}",
            it.advice(&name)
        )
    });
    Ok((Warning(warning), Json(compacted)))
}
