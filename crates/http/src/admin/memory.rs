//! Who uses how much of the nodes' memory and connections.

use axum::Json;

use crate::AdmittedApp;
use pilgrimage_api::v1::ClusterMemory;
use pilgrimage_broker::ShownUsers;
use pilgrimage_core::auth::{Operation, Resource};

/// Who uses how much of each node's memory and connections.
#[utoipa::path(get, path = "/v1/cluster/memory", tag = "Cluster", responses((status = 200, body = ClusterMemory)))]
pub(crate) async fn get_cluster_memory(app: AdmittedApp) -> Json<ClusterMemory> {
    Json(app.admin.cluster_memory(&shown_users(&app)).await)
}

/// Only admins may list users.
pub(super) fn shown_users(app: &AdmittedApp) -> ShownUsers {
    match &app.user {
        Some(user) if !user.may(Operation::Admin, &Resource::Cluster) => {
            ShownUsers::Only(user.name().to_owned())
        }
        _ => ShownUsers::All,
    }
}
