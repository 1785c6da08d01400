//! Every route of the served OpenAPI document, called by every kind of principal.
//!
//! The rights in this file are written from the manual, not taken from the server. A route that is missing here
//! fails the test.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::{NODE_ID, Server};

/// The only operations that need no credentials.
const PUBLIC: [&str; 9] = [
    "GET /healthz",
    "GET /openapi.json",
    "GET /readyz",
    "GET /v1/hooks/{name}",
    "GET /v1/login/methods",
    "POST /v1/hooks/{name}",
    "POST /v1/login",
    "POST /v1/login/oidc",
    "POST /v1/login/oidc/callback",
];

/// The only operations that accept a browser token, and their status for one that reads the topic `orders`.
const BROWSER: [(&str, u16); 3] = [
    ("GET /v1/topics/{topic}/records", OK),
    ("GET /v1/topics/{topic}/partitions/{partition}/records", OK),
    ("GET /v1/queues/{group}/jobs/{id}", 403),
];

/// Public files, which the document does not list.
const PAGES: [&str; 4] = ["/", "/js/main.js", "/docs", "/docs/problems"];

/// The status of an allowed request that succeeds, whichever 2xx it is.
const OK: u16 = 200;

/// Each route, the rights that its request needs, and the status for a caller who has them. Destructive requests
/// name something that does not exist, so that all callers find the same state.
#[rustfmt::skip]
const ROUTES: &[(&str, &[&str], u16)] = &[
    ("GET /healthz", &[], OK),
    ("GET /openapi.json", &[], OK),
    ("GET /readyz", &[], OK),
    ("GET /v1/login/methods", &[], OK),
    ("GET /v1/hooks/{name}", &[], 401),
    ("POST /v1/hooks/{name}", &[], 401),
    ("POST /v1/login", &[], 400),
    ("POST /v1/login/oidc", &[], 400),
    ("POST /v1/login/oidc/callback", &[], 400),

    ("POST /v1/logout", &[], OK),
    ("POST /v1/password", &[], 400),
    ("GET /v1/whoami", &[], OK),
    ("GET /v1/permissions", &[], OK),
    ("GET /metrics", &[], OK),
    ("GET /v1/groups", &[], OK),
    ("GET /v1/kafka/transactions", &[], OK),
    ("GET /v1/mirrors", &[], OK),
    ("GET /v1/mirror-reports", &[], OK),
    ("GET /v1/queues", &[], OK),
    ("GET /v1/schedules", &[], OK),
    ("GET /v1/sources", &[], OK),
    ("GET /v1/subscriptions", &[], OK),
    ("GET /v1/topic-health", &[], OK),
    ("GET /v1/consumer-health", &[], OK),
    ("GET /v1/topics", &[], OK),
    ("POST /v1/producers", &[], OK),

    ("GET /v1/topics/{topic}", &["describe topic"], OK),
    ("PUT /v1/topics/{topic}", &["create topic"], OK),
    ("PATCH /v1/topics/{topic}", &["alter topic"], OK),
    ("DELETE /v1/topics/{topic}", &["delete topic"], 404),
    ("POST /v1/topics/{topic}/compact", &["alter topic"], 400),
    ("POST /v1/topics/{topic}/offload", &["alter topic"], 409),
    ("GET /v1/topics/{topic}/partitions", &["describe topic"], OK),
    ("GET /v1/topics/{topic}/encryption", &["describe topic"], OK),
    ("GET /v1/topics/{topic}/schema", &["describe topic"], OK),
    ("PUT /v1/topics/{topic}/schema", &["alter topic", "read subject"], 400),
    ("DELETE /v1/topics/{topic}/schema", &["alter topic"], OK),
    ("GET /v1/topics/{topic}/autoscaling", &["describe topic"], OK),
    ("PUT /v1/topics/{topic}/autoscaling", &["alter topic"], OK),
    ("POST /v1/topics/{topic}/publish", &["write topic"], OK),
    ("POST /v1/topics/{topic}/records", &["write topic"], OK),
    ("GET /v1/topics/{topic}/records", &["read topic"], OK),
    ("GET /v1/topics/{topic}/partitions/{partition}/records", &["read topic"], OK),
    ("GET /v1/topics/{topic}/partitions/{partition}/records/{offset}", &["read topic"], OK),
    ("GET /v1/topics/{topic}/keys/{key}", &["read topic"], 400),
    ("GET /v1/topics/{topic}/keys", &["read topic"], 400),
    ("GET /v1/topics/{topic}/trace", &["read topic"], OK),
    ("DELETE /v1/topics/{topic}/partitions/{partition}/records", &["alter topic"], 404),
    ("PUT /v1/topics/{topic}/mirror", &["create topic", "alter topic"], 409),
    ("GET /v1/topics/{topic}/partitions/{partition}/mirror", &["read topic"], 404),
    ("POST /v1/topics/{topic}/partitions/{partition}/mirror", &["write topic", "alter topic"], 415),
    ("POST /v1/topics/{topic}/mirror/groups", &["alter topic", "read group"], 409),
    ("POST /v1/mirror-reports", &["alter topic"], OK),
    ("POST /v1/topics/{topic}/mirror/changes", &["alter topic"], 409),
    ("POST /v1/topics/{topic}/mirror/move", &["alter topic"], 409),
    ("POST /v1/dry-run", &["alter topic"], OK),
    ("POST /v1/dry-run/compare", &["describe topic"], OK),
    ("POST /v1/dry-run/impact", &["describe topic"], OK),
    ("POST /v1/tokens", &["read topic"], OK),
    ("POST /v1/transactions", &["write topic"], OK),
    ("POST /send", &["write topic"], OK),
    ("POST /consume", &["read topic"], OK),

    ("GET /v1/groups/{group}", &["describe group"], OK),
    ("GET /v1/groups/{group}/lag", &["describe group", "describe topic"], OK),
    ("GET /v1/groups/{group}/history", &["describe group"], OK),
    ("DELETE /v1/groups/{group}", &["delete group"], 404),
    ("POST /v1/groups/{group}/poll", &["read group", "read topic"], OK),
    ("GET /v1/groups/{group}/events", &["read group", "read topic"], OK),
    ("POST /v1/groups/{group}/commit", &["read group", "read topic"], OK),
    ("POST /v1/groups/{group}/leave", &["read group"], OK),
    ("GET /v1/groups/{group}/offsets", &["describe group"], OK),
    ("PUT /v1/groups/{group}/offsets", &["alter group", "read topic"], OK),

    ("GET /v1/queues/{group}", &["describe group"], OK),
    ("GET /v1/queues/{group}/backlog", &["describe group"], OK),
    ("GET /v1/queues/{group}/report", &["describe group"], OK),
    ("GET /v1/queues/{group}/history", &["describe group"], OK),
    ("PUT /v1/queues/{group}", &["create group", "read topic"], OK),
    ("DELETE /v1/queues/{group}", &["delete group"], 404),
    ("POST /v1/queues/{group}/acquire", &["read group", "read topic"], OK),
    ("POST /v1/queues/{group}/acknowledge", &["read group"], OK),
    ("GET /v1/queues/{group}/dead-letters", &["describe group", "read topic"], OK),
    ("POST /v1/queues/{group}/redrive", &["alter group", "read topic", "write topic"], OK),
    ("POST /v1/queues/{group}/pause", &["alter group", "read topic"], OK),
    ("POST /v1/queues/{group}/resume", &["alter group", "read topic"], OK),
    ("GET /v1/queues/{group}/keys", &["describe group", "read topic"], OK),
    ("GET /v1/queues/{group}/delayed", &["describe group", "read topic"], OK),
    // What these need on topics is tested in `messages`.
    ("DELETE /v1/queues/{group}/messages/{topic}/{partition}/{offset}", &["alter group"], 404),
    ("POST /v1/queues/{group}/dead-letters/redrive", &["alter group"], 404),
    ("POST /v1/queues/{group}/dead-letters/discard", &["alter group"], 404),
    ("PUT /v1/queues/{group}/offsets", &["alter group", "read topic"], OK),

    // What a page's token and `last_error` need is tested in `jobs`.
    ("PUT /v1/queues/{group}/task-schedules", &["read group"], OK),
    ("GET /v1/queues/{group}/jobs", &["describe group", "read topic"], OK),
    // The rights to follow jobs are tested in `job_requests`.
    ("POST /v1/queues/{group}/jobs", &["write topic"], OK),
    ("GET /v1/queues/{group}/jobs/{id}", &["describe group", "read topic"], 404),
    ("POST /v1/queues/{group}/jobs/{id}/cancel", &["alter group", "read topic"], 404),
    ("POST /v1/queues/{group}/jobs/{id}/retry", &["alter group", "read topic", "write topic"], 404),
    ("POST /v1/queues/{group}/jobs/{id}/run", &["alter group", "read topic"], 404),
    ("GET /v1/queues/{group}/job-counts", &["describe group", "read topic"], OK),
    ("GET /v1/queues/{group}/failures", &["describe group", "read topic"], OK),
    ("POST /v1/queues/{group}/failures/retry", &["alter group", "read topic", "write topic"], OK),
    ("POST /v1/queues/{group}/failures/discard", &["alter group", "read topic"], OK),
    ("POST /v1/queues/{group}/jobs/{id}/progress", &["read group", "read topic", "write topic"], 400),
    ("POST /v1/queues/{group}/jobs/{id}/result", &["read group", "read topic", "write topic"], 400),
    ("POST /v1/queues/{group}/jobs/{id}/spawn", &["read group", "read topic", "write topic"], 400),
    ("GET /v1/queues/{group}/jobs/{id}/children", &["describe group", "read topic"], 404),

    // What depends on a schedule's owner is tested in `schedules::access`.
    ("PUT /v1/schedules/{name}", &["read group"], 400),
    ("GET /v1/schedules/{name}", &["describe group"], 404),
    ("DELETE /v1/schedules/{name}", &["describe group"], 404),
    ("POST /v1/schedules/{name}/pause", &["describe group"], 404),
    ("POST /v1/schedules/{name}/resume", &["describe group"], 404),
    ("POST /v1/schedules/{name}/run", &["describe group"], 404),

    // What depends on a source's owner is tested in the smoke tests.
    ("PUT /v1/sources/{name}", &["read group"], 400),
    ("GET /v1/sources/{name}", &["describe group"], 404),
    ("DELETE /v1/sources/{name}", &["describe group"], 404),

    // What depends on a subscription's owner is tested in `push::access`.
    ("PUT /v1/subscriptions/{name}", &["read group"], 400),
    ("GET /v1/subscriptions/{name}/dead-letters", &["describe group"], 404),
    ("GET /v1/subscriptions/{name}", &["describe group"], 404),
    ("DELETE /v1/subscriptions/{name}", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/pause", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/resume", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/rotate-secret", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/test", &["describe group"], 404),
    ("GET /v1/subscriptions/{name}/attempts", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/retry", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/replay", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/messages/{topic}/{partition}/{offset}/resend", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/redrive", &["describe group"], 404),
    ("GET /v1/subscriptions/{name}/keys", &["describe group"], 404),
    ("GET /v1/subscriptions/{name}/delayed", &["describe group"], 404),
    ("DELETE /v1/subscriptions/{name}/messages/{topic}/{partition}/{offset}", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/dead-letters/redrive", &["describe group"], 404),
    ("POST /v1/subscriptions/{name}/dead-letters/discard", &["describe group"], 404),

    ("GET /subjects", &[], OK),
    ("GET /schemas", &[], OK),
    ("GET /schemas/types", &[], OK),
    ("GET /contexts", &[], OK),
    ("GET /config", &[], OK),
    ("GET /mode", &[], OK),
    ("GET /associations/resources/{namespace}/{name}", &[], OK),
    ("GET /schemas/guids/{guid}", &["read subject"], OK),
    ("GET /schemas/ids/{id}", &["read subject"], OK),
    ("GET /schemas/ids/{id}/schema", &["read subject"], OK),
    ("GET /schemas/ids/{id}/subjects", &["read subject"], OK),
    ("GET /schemas/ids/{id}/versions", &["read subject"], OK),
    ("POST /subjects/{subject}", &["read subject"], OK),
    ("DELETE /subjects/{subject}", &["delete subject"], 404),
    ("GET /subjects/{subject}/metadata", &["read subject"], OK),
    ("GET /subjects/{subject}/versions", &["read subject"], OK),
    ("POST /subjects/{subject}/versions", &["write subject"], OK),
    ("GET /subjects/{subject}/versions/{version}", &["read subject"], OK),
    ("DELETE /subjects/{subject}/versions/{version}", &["delete subject"], 404),
    ("GET /subjects/{subject}/versions/{version}/schema", &["read subject"], OK),
    ("GET /subjects/{subject}/versions/{version}/referencedby", &["read subject"], OK),
    ("POST /compatibility/subjects/{subject}/versions", &["read subject"], OK),
    ("POST /compatibility/subjects/{subject}/versions/{version}", &["read subject"], OK),
    ("GET /config/{subject}", &["read subject"], 404),
    ("PUT /config/{subject}", &["alter subject"], OK),
    ("DELETE /config/{subject}", &["alter subject"], 404),
    ("GET /mode/{subject}", &["read subject"], OK),
    ("PUT /mode/{subject}", &["alter subject"], OK),
    ("DELETE /mode/{subject}", &["alter subject"], 404),
    ("PUT /config", &["admin"], OK),
    ("DELETE /config", &["admin"], OK),
    ("PUT /mode", &["admin"], OK),
    ("DELETE /mode", &["admin"], OK),

    ("GET /v1/autoscaler", &["describe cluster"], OK),
    ("GET /v1/autoscaler/history", &["describe cluster"], OK),
    ("GET /v1/cluster", &["describe cluster"], OK),
    ("GET /v1/cluster/history", &["describe cluster"], OK),
    ("GET /v1/cluster/level", &["describe cluster"], OK),
    ("GET /v1/cluster/memory", &["describe cluster"], OK),
    ("GET /v1/cluster/time", &["describe cluster"], OK),
    ("GET /v1/encryption", &["describe cluster"], OK),
    ("GET /v1/node", &["describe cluster"], OK),
    ("GET /v1/object-store", &["describe cluster"], OK),
    ("GET /v1/nodes", &["describe cluster"], OK),
    ("GET /v1/nodes/{node}", &["describe cluster"], OK),
    ("GET /v1/nodes/{node}/partitions", &["describe cluster"], OK),
    ("POST /status", &["describe cluster"], OK),

    ("PUT /v1/autoscaler", &["admin"], OK),
    ("POST /start", &["admin"], 400),
    ("POST /stop", &["admin"], 400),
    ("DELETE /v1/nodes/{node}", &["admin"], 404),
    ("POST /v1/nodes/{node}/drain", &["admin"], 404),
    ("DELETE /v1/nodes/{node}/drain", &["admin"], 404),
    ("PUT /v1/nodes/{node}/replacement", &["admin"], 404),
    ("PUT /v1/topics/{topic}/partitions/{partition}/leader", &["admin"], 404),
    ("PUT /v1/topics/{topic}/partitions/{partition}/replicas", &["admin"], 404),
    ("DELETE /v1/topics/{topic}/partitions/{partition}/replicas", &["admin"], 404),
    ("POST /v1/topics/{topic}/recover", &["admin"], 404),
    ("POST /v1/kafka/transactions/abort", &["write transaction"], 404),
    ("GET /v1/backup", &["admin"], OK),
    ("POST /v1/cluster/finalize", &["admin"], OK),
    ("POST /v1/cluster/resume-retention", &["admin"], OK),
    ("POST /v1/encryption/rotate", &["admin"], 409),
    ("POST /v1/encryption/rewrap", &["admin"], 409),
    ("POST /v1/topics/{topic}/encryption/rotate", &["admin"], 409),
    ("GET /v1/users", &["admin"], OK),
    ("GET /v1/users/{name}", &["admin"], OK),
    ("PUT /v1/users/{name}", &["admin"], OK),
    ("DELETE /v1/users/{name}", &["admin"], 404),
    ("GET /v1/api-keys", &["admin"], OK),
    ("POST /v1/api-keys", &["admin"], OK),
    ("POST /v1/api-keys/{id}/rotate", &["admin"], 404),
    ("DELETE /v1/api-keys/{id}", &["admin"], 404),
    ("GET /v1/acls", &["admin"], OK),
    ("POST /v1/acls", &["admin"], OK),
    ("DELETE /v1/acls/{id}", &["admin"], 404),
];

const OPERATIONS: [&str; 6] = ["describe", "read", "write", "create", "alter", "delete"];

/// Whether a built-in role grants a right.
fn role_grants(role: &str, right: &str) -> bool {
    let (operation, resource) = right.split_once(' ').unwrap_or((right, ""));
    match role {
        "admin" => true,
        "operator" => operation != "admin",
        "producer" | "consumer" | "viewer" if right == "read subject" => true,
        "producer" if right == "write subject" => true,
        "producer" => resource == "topic" && ["describe", "write"].contains(&operation),
        "consumer" => resource != "cluster" && ["describe", "read"].contains(&operation),
        "viewer" => operation == "describe",
        _ => false,
    }
}

enum Rights {
    Unauthenticated,
    Role(&'static str),
    /// One operation on all topics, groups and subjects, or `all` on those and on the cluster.
    Acl(&'static str),
}

impl Rights {
    fn include(&self, right: &str) -> bool {
        let (operation, resource) = right.split_once(' ').unwrap_or((right, ""));
        match self {
            Self::Unauthenticated => false,
            Self::Role(role) => role_grants(role, right),
            Self::Acl("all") => operation != "admin",
            Self::Acl(allowed) => {
                ["topic", "group", "subject", "transaction"].contains(&resource)
                    && [allowed, "describe"].contains(&operation)
            }
        }
    }
}

async fn principals(admin: &Caller) -> Vec<(String, Caller, Rights)> {
    let (key_path, revoked) = admin.api_key("admin").await;
    admin.delete(&key_path).await.expect(204);
    let mut all = Vec::new();
    for (name, caller) in [
        ("no credentials", admin.without_credential()),
        ("a malformed token", admin.bearer("nonsense")),
        ("a revoked key", revoked),
    ] {
        all.push((name.to_owned(), caller, Rights::Unauthenticated));
    }
    let no_role = admin.user("no-role", &[]).await;
    all.push(("no role".to_owned(), no_role, Rights::Role("")));
    for role in ["viewer", "consumer", "producer", "operator", "admin"] {
        let name = format!("role-{role}");
        let caller = admin.user(&name, &[role]).await;
        all.push((name, caller, Rights::Role(role)));
    }
    // The roles do not tell create, alter and delete apart.
    for operation in OPERATIONS.into_iter().chain(["all"]) {
        let name = format!("acl-{operation}");
        let caller = admin.user(&name, &[]).await;
        let cluster = (operation == "all").then_some("cluster");
        for resource in ["topic", "group", "subject", "transaction"]
            .into_iter()
            .chain(cluster)
        {
            let rule = format!("{name} allow {operation} {resource} *");
            admin.acl(&rule).await;
        }
        all.push((name, caller, Rights::Acl(operation)));
    }
    all
}

/// The method, path and body of a request to `route`. `user` makes the names unique that the request creates.
fn request(route: &str, status: u16, user: &str, guid: &str) -> (Method, String, Value) {
    let (method, template) = route.split_once(' ').unwrap();
    let unique = format!("new-{}", user.replace(' ', "-"));
    let name = |existing: &'static str| match route {
        _ if status == 404 => "missing",
        "PUT /v1/topics/{topic}" | "PUT /v1/queues/{group}" | "PUT /v1/users/{name}" => &unique,
        _ => existing,
    };
    let group = match template.rsplit('/').next().unwrap() {
        _ if template.starts_with("/v1/queues") => "jobs",
        // A group with members refuses commits from outside.
        "poll" | "events" | "leave" => "members",
        _ => "billing",
    };
    let query = match route {
        "POST /v1/queues/{group}/jobs" => "?topic=orders",
        "GET /v1/groups/{group}/events" | "GET /v1/groups/{group}/lag" => "?topics=orders",
        "DELETE /v1/topics/{topic}/partitions/{partition}/records" => "?before=0",
        "GET /v1/topics/{topic}/partitions/{partition}/mirror" => {
            "?id=00000000-0000-0000-0000-000000000000"
        }
        "POST /v1/topics/{topic}/partitions/{partition}/mirror" => {
            "?id=00000000-0000-0000-0000-000000000000&from=0&to=1"
        }
        "GET /v1/topics/{topic}/keys" | "GET /v1/topics/{topic}/trace" => "?key=k",
        _ => "",
    };
    let path = template
        .replace("{topic}", name("orders"))
        .replace("{group}", name(group))
        .replace("{node}", name(NODE_ID))
        .replace("{name}", name("admin"))
        .replace("{subject}", name("orders-value"))
        .replace("{version}", "1")
        .replace("{guid}", guid)
        .replace("{namespace}", "-")
        .replace("/ids/{id}", "/ids/1")
        .replace("/jobs/{id}", "/jobs/orders:0:0:0")
        .replace("{id}", "0123456789abcdef")
        .replace("{partition}", "0")
        .replace("{key}", "%FF/k")
        .replace("{offset}", "0");
    (method.parse().unwrap(), path + query, body(route))
}

/// Null if the request has no body.
fn body(route: &str) -> Value {
    let (method, template) = route.split_once(' ').unwrap();
    let records = json!([{"value": "x"}]);
    match (method, template.rsplit('/').next().unwrap()) {
        ("GET" | "DELETE", _) | (_, "logout" | "producers" | "drain") => Value::Null,
        _ if template.starts_with("/config") => json!({"compatibility": "BACKWARD"}),
        _ if template.starts_with("/mode") => json!({"mode": "READWRITE"}),
        _ if template.contains("/subjects/") => json!({"schemaType": "JSON", "schema": "{}"}),
        ("PUT", _) if template.starts_with("/v1/schedules") => {
            json!({"topic": "orders", "record": records[0]})
        }
        _ if template.contains("/dead-letters/") => {
            json!({"letters": [{"partition": 0, "offset": 0}]})
        }
        (_, "task-schedules") => json!({"schedules": []}),
        (_, "mirror-reports") => {
            json!({"reports": [{"topic": "orders", "id": "", "partitions": []}]})
        }
        (_, "changes") => json!({"changes": []}),
        (_, "mirror") => json!({"origin": {"cluster_id": "kafka"}}),
        (_, "groups") => json!({"group": "billing", "offsets": []}),
        (_, "replay") => json!({"since": "earliest"}),
        (_, "records") => json!({"records": records}),
        (_, "jobs") => json!({"jobs": records}),
        (_, "transactions") => json!({"records": {"orders": records}}),
        (_, "schema") => json!({"value": {"subject": "missing"}}),
        (_, "send") => json!({"id": NODE_ID, "topic": "orders", "message": "x"}),
        (_, "consume") => json!({"id": NODE_ID, "topic": "orders"}),
        (_, "status") => json!({"id": NODE_ID}),
        (_, "stop" | "abort") => json!({"id": "missing"}),
        (_, "poll") => json!({"topics": ["orders"]}),
        (_, "commit") => json!({"commit": [{"topic": "orders", "partition": 0, "offset": 1}]}),
        (_, "leave") => json!({"member": "0123456789abcdef"}),
        (_, "offsets") => json!({"to": "earliest", "dry_run": true}),
        (_, "{topic}") => json!({"partitions": 1}),
        (_, "{group}") => json!({"topics": ["orders"], "dead_letter": ""}),
        (_, "autoscaler") => json!({"enabled": false}),
        (_, "leader") => json!({"node": NODE_ID}),
        (_, "replicas") => json!({"nodes": [NODE_ID]}),
        (_, "recover") => json!({"accept_data_loss": true}),
        (_, "dry-run") => json!({"step": {"action": "put", "kind": "topic", "name": "orders"}}),
        (_, "compare") => {
            json!({"steps": [{"action": "compare", "kind": "topic", "name": "orders"}]})
        }
        (_, "impact") => {
            json!({"changes": [{"action": "delete", "object": {"kind": "topic", "name": "orders"}}]})
        }
        (_, "tokens") => json!({"topic": "orders"}),
        (_, "api-keys") => json!({"user": "no-role", "name": "matrix"}),
        (_, "acls") => crate::support::caller::acl_rule("other allow read topic other"),
        _ => json!({}),
    }
}

async fn call(caller: &Caller, method: Method, path: &str, body: &Value) -> Reply {
    let mut request = caller.request(method, path);
    if !body.is_null() {
        request = request.json(body);
    }
    let response = request.send().await.unwrap();
    if response.status().is_success() {
        // The body may be an endless stream.
        return Reply {
            status: OK,
            headers: response.headers().clone(),
            body: String::new(),
        };
    }
    Reply::of(response).await
}

/// The operations of the document, after checking how it describes their security.
fn documented_routes(document: &Value) -> BTreeSet<String> {
    let schemes = document["components"]["securitySchemes"].as_object();
    let schemes: Vec<&Value> = schemes.unwrap().values().map(|s| &s["scheme"]).collect();
    assert!(schemes.contains(&&json!("bearer")) && schemes.contains(&&json!("basic")));
    let mut routes = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let public = PUBLIC.contains(&route.as_str());
            let security = operation.get("security").unwrap_or(&document["security"]);
            assert_eq!(security.as_array().unwrap().is_empty(), public, "{route}");
            let resource = operation["x-access"]["resource"].as_str();
            assert_eq!(resource.unwrap() == "public", public, "{route}");
            routes.insert(route);
        }
    }
    routes
}

/// Calls every route with the widest token that there is: an admin's, for a whole topic.
async fn browser_token_mismatches(admin: &Caller, guid: &str) -> Vec<String> {
    let issued = admin.post("/v1/tokens", body("POST /v1/tokens")).await;
    let token = issued.expect(201).field("token");
    let cookie = admin.with_header("cookie", &format!("pilgrimage_session={token}"));
    let mut mismatches = Vec::new();
    for &(route, _, status) in ROUTES.iter().filter(|it| !PUBLIC.contains(&it.0)) {
        let (method, path, body) = request(route, status, "page", guid);
        let separator = if path.contains('?') { '&' } else { '?' };
        let in_url = format!("{path}{separator}access_token={token}");
        let open = BROWSER.iter().find(|it| it.0 == route).map(|it| it.1);
        for (place, caller, path, expected) in [
            ("URL", &admin.without_credential(), &in_url, open),
            ("header", &admin.bearer(&token), &path, open),
            ("cookie", &cookie, &path, None),
        ] {
            let reply = call(caller, method.clone(), path, &body).await;
            if !expected.map_or(reply.is_unauthorized(), |it| reply.status == it) {
                mismatches.push(format!(
                    "{route}, a browser token in the {place}: {reply:?}"
                ));
            }
        }
    }
    mismatches
}

#[tokio::test]
async fn every_documented_route_admits_exactly_the_principals_with_its_rights() {
    let server = Server::start().await;
    let (admin, anonymous) = (&server.admin, server.anonymous());
    let document = anonymous.get("/openapi.json").await.expect(200).json();
    let documented = documented_routes(&document);
    let listed = ROUTES.iter().map(|(route, ..)| route.to_string()).collect();
    let unmatched: Vec<_> = documented.symmetric_difference(&listed).collect();
    assert!(unmatched.is_empty(), "update ROUTES for {unmatched:?}");

    admin.topic("orders", &["first"]).await;
    let commit = body("POST /v1/groups/{group}/commit");
    admin
        .post("/v1/groups/billing/commit", commit)
        .await
        .success();
    let jobs = json!({"topics": ["orders"]});
    admin.put("/v1/queues/jobs", jobs).await.success();

    let schema = body("POST /subjects/{subject}");
    let registered = admin.post("/subjects/orders-value/versions", schema).await;
    let guid = registered.success().field("guid");

    let mut mismatches = Vec::new();
    for (name, caller, rights) in principals(admin).await {
        for &(route, needs, status) in ROUTES {
            let (method, path, body) = request(route, status, &name, &guid);
            let reply = call(&caller, method.clone(), &path, &body).await;
            let unauthenticated = matches!(rights, Rights::Unauthenticated);
            let (expected, matches) = if unauthenticated && !PUBLIC.contains(&route) {
                (401, reply.is_unauthorized())
            } else if needs.iter().all(|right| rights.include(right)) {
                (status, reply.status == status)
            } else {
                (403, reply.is_forbidden())
            };
            if !matches {
                let Reply { status, body, .. } = reply;
                mismatches.push(format!("{route}, {name}: {status}, not {expected}: {body}"));
            }
            // A GET route also serves HEAD, which the document does not list.
            if method == Method::GET && expected != status {
                let status = call(&caller, Method::HEAD, &path, &body).await.status;
                if status != expected {
                    mismatches.push(format!("HEAD {path}, {name}: {status}, not {expected}"));
                }
            }
        }
    }
    mismatches.extend(browser_token_mismatches(admin, &guid).await);
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));

    for page in PAGES {
        anonymous.get(page).await.expect(200);
    }
}
