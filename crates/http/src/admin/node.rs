//! The node: its load and its health.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;

use crate::error::ApiError;
use crate::{AdmittedApp, App};
use pilgrimage_api::v1::{Health, Node};
use pilgrimage_broker::Authenticated;
use pilgrimage_core::auth::{Operation, Resource};

/// Describes the node, its load and its storage.
#[utoipa::path(get, path = "/v1/node", tag = "Node", responses((status = 200, body = Node)))]
pub(crate) async fn get_node(app: AdmittedApp) -> axum::Json<Node> {
    let status = app.admin.status();
    let process = app.admin.process();
    let stats = app.stats();
    let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    axum::Json(Node {
        id: app.id().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_at: status.started_at.rfc3339(),
        storage: app.options().storage.display().to_string(),
        brokers: app.broker_ids().iter().map(ToString::to_string).collect(),
        topics: status.topics,
        partitions: status.partitions,
        bytes: status.bytes,
        unpacked_bytes: status.unpacked_bytes,
        disk_free: status.disk_free,
        disk_total: status.disk_total,
        memory: process.memory,
        cpu_seconds: process.cpu_seconds,
        records_in: read(&stats.records_in),
        bytes_in: read(&stats.bytes_in),
        records_out: read(&stats.records_out),
        bytes_out: read(&stats.bytes_out),
        fsyncs: read(&stats.fsyncs),
        fsync_seconds: read(&stats.fsync_nanos) as f64 / 1e9,
        requests: app.shared.requests.load(Ordering::Relaxed),
        connections: app.budgets.connections.open() as u64,
        state: match problems(&app).first() {
            None => "ready".into(),
            Some(problem) => problem.clone(),
        },
    })
}

/// What keeps the node from taking records, in words.
fn problems(app: &AdmittedApp) -> Vec<String> {
    let mut problems = app.admin.status().problems_for_all();
    if !app.admin.has_majority() {
        problems.push("there is no controller: topics, leaders and nodes cannot change".into());
    }
    if app.shared.stop.is_cancelled() {
        problems.insert(0, "the node is shutting down".into());
    }
    problems
}

/// Liveness check: succeeds whenever the process responds.
#[utoipa::path(get, path = "/healthz", tag = "Node", responses((status = 200, body = Health)))]
pub(crate) async fn healthz() -> axum::Json<Health> {
    axum::Json(well())
}

fn well() -> Health {
    Health {
        status: "ok".into(),
        problems: Vec::new(),
    }
}

/// The same as a whole answer, for a connection that is closed behind it.
pub(crate) fn alive() -> Vec<u8> {
    let body = serde_json::to_vec(&well()).unwrap_or_default();
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body].concat()
}

/// Readiness check: fails while the node starts, catches up, shuts down, has a full disk or is out of contact with
/// its cluster.
#[utoipa::path(get, path = "/readyz", tag = "Node", responses(
    (status = 200, body = Health),
    (status = 503, description = "The node is not ready", body = Health),
))]
pub(crate) async fn readyz(
    State(shared): State<Arc<App>>,
    admitted: Result<AdmittedApp, ApiError>,
) -> impl IntoResponse {
    // They name topics and nodes.
    let may_know = |user: &Arc<Authenticated>| user.may(Operation::Describe, &Resource::Cluster);
    let problems = match admitted {
        Ok(app) if app.user.as_ref().is_none_or(may_know) => problems(&app),
        // A node that is behind cannot authenticate anybody.
        _ => Vec::from_iter(shared.admission.contact_problem().map(str::to_owned)),
    };
    if shared.admission.is_ready() && !shared.stop.is_cancelled() {
        return (
            StatusCode::OK,
            axum::Json(Health {
                status: "ok".into(),
                problems,
            }),
        )
            .into_response();
    }
    let health = Health {
        status: "not ready".into(),
        problems,
    };
    (
        StatusCode::SERVICE_UNAVAILABLE,
        [(header::RETRY_AFTER, "1")],
        axum::Json(health),
    )
        .into_response()
}

/// The OpenAPI document of this API.
#[utoipa::path(get, path = "/openapi.json", tag = "Node", responses(
    (status = 200, description = "OpenAPI 3.1", body = Object),
))]
pub(crate) async fn openapi_document() -> impl IntoResponse {
    (
        [(header::CONTENT_TYPE, "application/json")],
        crate::routes::json(),
    )
}
