//! Who uses how much of the nodes' memory and connections, as JSON and as metrics.

use std::fmt::Write;

use axum::Json;

use crate::AdmittedApp;
use pilgrimage_api::v1::{AccountPart, ClusterMemory, NodeMemory};
use pilgrimage_broker::ShownUsers;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::telemetry::{
    BUDGET_SHORTAGES, BUDGET_SIZE, BUDGET_USED, BUDGET_USER_USED, DEDUPLICATION_WINDOW,
    MEMORY_LIMIT, MEMORY_PRESSURE, MEMORY_RESIDENT,
};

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

pub(super) fn put_metrics(text: &mut String, app: &AdmittedApp, memory: &NodeMemory) {
    let windows = app.admin.shortened_windows().into_iter();
    let windows = windows.map(|(kind, (real, _))| (format!("{{kind=\"{kind}\"}}"), real.as_secs()));
    put_gauge(text, DEDUPLICATION_WINDOW, windows);
    let gauges = [
        (MEMORY_RESIDENT, Some(memory.resident)),
        (MEMORY_LIMIT, memory.limit),
        (MEMORY_PRESSURE, Some(memory.under_pressure.into())),
    ];
    for (name, value) in gauges {
        put_gauge(text, name, value.map(|value| (String::new(), value)));
    }
    let labels = |part: &AccountPart| format!("part=\"{}\",unit=\"{}\"", part.name, part.unit);
    let parts = || memory.parts.iter();
    put_gauge(
        text,
        BUDGET_SIZE,
        parts().map(|it| (format!("{{{}}}", labels(it)), it.size)),
    );
    put_gauge(
        text,
        BUDGET_USED,
        parts().map(|it| (format!("{{{}}}", labels(it)), it.used)),
    );
    let users = parts().flat_map(|part| {
        part.users.iter().map(move |it| {
            // Names from an identity provider may have any characters.
            let user = it
                .user
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            (format!("{{{},user=\"{user}\"}}", labels(part)), it.used)
        })
    });
    put_gauge(text, BUDGET_USER_USED, users);
    let _ = writeln!(text, "# TYPE {BUDGET_SHORTAGES} counter");
    for (part, count) in app.budgets.account.shortages() {
        let _ = writeln!(text, "{BUDGET_SHORTAGES}{{part=\"{part}\"}} {count}");
    }
    text.push('\n');
}

fn put_gauge(text: &mut String, name: &str, samples: impl IntoIterator<Item = (String, u64)>) {
    // Writing into a text does not fail.
    let _ = writeln!(text, "# TYPE {name} gauge");
    for (labels, value) in samples {
        let _ = writeln!(text, "{name}{labels} {value}");
    }
    text.push('\n');
}
