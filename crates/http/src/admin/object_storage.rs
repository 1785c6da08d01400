//! Object storage: its state, and offloading a topic.

use axum::Json;

use crate::AdmittedApp;
use crate::error::ApiError;
use crate::extract::Topic;
use pilgrimage_api::v1::{ObjectStore, ObjectStoreState, Offloaded, OffloadedPartition, Problem};

/// The state of the object store, and the time of its latest restore point.
#[utoipa::path(get, path = "/v1/object-store", tag = "Object storage", responses((status = 200, body = ObjectStore)))]
pub(crate) async fn get_object_store(app: AdmittedApp) -> Json<ObjectStore> {
    let storage = &app.object_storage;
    let state = storage.status().await.map(|status| ObjectStoreState {
        url: status.url,
        in_use: status.in_use,
        taken_over: status.taken_over,
        restorable_at: status.restorable_at.map(|at| at.rfc3339()),
        restore_point_age_ms: storage
            .restore_point_age()
            .map(|age| age.as_millis() as u64),
        upload_interval_ms: status.upload_interval_ms,
        remote_bytes: status.remote_bytes,
        error: status.error,
        corrupt_objects: status.corrupt_objects,
    });
    Json(ObjectStore {
        enabled: state.is_some(),
        state,
    })
}

/// Seals a topic's active segments, uploads them, and applies its local retention.
///
/// After the response, the records, group offsets and metadata that were committed before the request can be
/// restored. A retry is harmless.
#[utoipa::path(post, path = "/v1/topics/{topic}/offload", tag = "Object storage",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = Offloaded),
        (status = 409, description = "There is no object store, or the topic is not tiered", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The store or a partition's leader is unavailable", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn offload_topic(
    app: AdmittedApp,
    Topic(name): Topic,
) -> Result<Json<Offloaded>, ApiError> {
    let stored = app.object_storage.offload(&name).await?;
    let partitions = stored.partitions.iter().map(|it| OffloadedPartition {
        partition: it.partition.0,
        remote_bytes: it.remote_bytes,
        uploaded_to: it.uploaded_to.0,
        local_start: it.local_start.0,
    });
    Ok(Json(Offloaded {
        remote_bytes: stored.remote_bytes,
        partitions: partitions.collect(),
    }))
}
