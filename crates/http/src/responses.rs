//! Adds to the OpenAPI document the responses that routes have in common, so that each route lists only its own.

use axum::http::StatusCode;
use utoipa::PartialSchema;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{Content, OpenApi, Ref, RefOr, Response};

use super::registry::protocol::{self as registry, JSON_TYPES};
use pilgrimage_api::v1::{PROBLEM, SCHEMA_REGISTRY};

const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";

/// The first release's routes, which return JSON strings, also for most errors.
const CONSOLE_ROUTES: [&str; 5] = ["/start", "/stop", "/send", "/consume", "/status"];

/// Completes the responses of every operation.
pub(super) fn complete(document: &mut OpenApi) {
    for (path, item) in &mut document.paths.paths {
        for (method, operation) in [
            ("GET", &mut item.get),
            ("PUT", &mut item.put),
            ("POST", &mut item.post),
            ("PATCH", &mut item.patch),
            ("DELETE", &mut item.delete),
        ] {
            if let Some(operation) = operation {
                complete_operation(method, path, operation);
            }
        }
    }
}

fn complete_operation(method: &str, path: &str, operation: &mut Operation) {
    for status in shared_errors(method, path, operation) {
        let responses = &mut operation.responses.responses;
        responses.entry(status.to_string()).or_insert_with(|| {
            let mut response = Response::default();
            response.content.insert(PROBLEM.into(), body("Problem"));
            response.into()
        });
    }
    for (status, response) in &mut operation.responses.responses {
        let (Ok(status), RefOr::T(response)) = (status.parse::<StatusCode>(), response) else {
            continue;
        };
        if response.description.is_empty() {
            let reason = status.canonical_reason().unwrap_or("Response");
            reason.clone_into(&mut response.description);
        }
        if registry::is_route(path) {
            set_registry_types(path, status, response);
        } else if CONSOLE_ROUTES.contains(&path) {
            set_console_types(status, response);
        } else if response.content.keys().eq([BINARY]) {
            // A record's value has the content type that it was written with.
            for kind in [JSON, "text/plain", "*/*"] {
                response.content.insert(kind.into(), any_body());
            }
        }
    }
}

/// The error statuses of the middleware, the extractors and the layers that handlers call.
fn shared_errors(method: &str, path: &str, operation: &Operation) -> Vec<u16> {
    let is_change = method != "GET";
    // Only public operations state their own security.
    let uses_cluster = is_change || operation.security.is_none();
    let names_resource = path.contains('{');
    let ends_with = |ends: &[&str]| ends.iter().any(|end| path.ends_with(end));
    let may_create = matches!(method, "PUT" | "POST") && names_resource;
    let rules: [(bool, &[u16]); 10] = [
        (true, &[400, 403, 431, 500]),
        (uses_cluster, &[401, 429, 503, 504]),
        (operation.request_body.is_some(), &[408, 413, 415]),
        (names_resource, &[404]),
        (is_change, &[409, 507]),
        // A limit is reached.
        (may_create || ends_with(&["/events"]), &[422]),
        // A group's name is that of a queue or the reverse, or a log was truncated under its reader.
        (path.contains("{group}") || ends_with(&["/records"]), &[409]),
        // A commit lies beyond the log end.
        (
            ends_with(&["/poll", "/commit", "/events", "/transactions"]),
            &[416],
        ),
        // A browser opens it as a page.
        (ends_with(&["/events"]), &[406]),
        (registry::is_route(path), &[404, 406, 422]),
    ];
    let applying = rules.into_iter().filter(|(applies, _)| *applies);
    applying.flat_map(|(_, all)| all).copied().collect()
}

fn set_registry_types(path: &str, status: StatusCode, response: &mut Response) {
    let declared = std::mem::take(&mut response.content);
    let given = declared.values().next().cloned();
    if !status.is_success() {
        let error = body("RegistryError");
        response.content.insert(SCHEMA_REGISTRY.into(), error);
    } else if let Some(given) = given {
        // The bare text of a schema has these types too, although that of Protobuf is not JSON.
        let is_text = path.ends_with("/schema");
        let content = if is_text { any_body() } else { given };
        let types = JSON_TYPES.map(|kind| (kind.to_owned(), content.clone()));
        response.content.extend(types);
    }
    // Released documents list these types, and clients were generated from them.
    for (kind, content) in declared.into_iter().filter(|(kind, _)| kind != PROBLEM) {
        response.content.entry(kind).or_insert(content);
    }
}

fn set_console_types(status: StatusCode, response: &mut Response) {
    let content = &mut response.content;
    if let Some(scalar) = content.shift_remove("text/plain") {
        content.insert(JSON.into(), scalar.clone());
        // Released documents list it, so it stays, after the type that is sent.
        content.insert("text/plain".into(), scalar);
    } else if matches!(status.as_u16(), 429 | 500..) {
        content.insert(JSON.into(), Content::new(Some(String::schema())).into());
    }
    if !status.is_success() {
        content.insert(PROBLEM.into(), body("Problem"));
    }
}

fn body(schema: &str) -> RefOr<Content> {
    Content::new(Some(Ref::from_schema_name(schema))).into()
}

fn any_body() -> RefOr<Content> {
    Content::default().into()
}
