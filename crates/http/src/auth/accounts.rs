//! Users, API keys and ACLs.

use axum::Extension;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use serde_json::{Value, json};

use super::gate::AuditDetail;
use super::session::no_authentication;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::settings::{Patch, Settings};
use crate::conditions::only_creates;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Json, OptionalJson, Params};
use crate::warnings::Warning;
use pilgrimage_api::v1::{
    Acl, AclList, AclRule, ApiKey, ApiKeyList, ApiKeyRotation, DryRunAction, NewApiKey, Problem,
    User, UserList, UserPatch,
};
use pilgrimage_broker::Access;
use pilgrimage_core::auth::AclResource;
use pilgrimage_core::types::{Timestamp, parse_size};

/// The most names in a warning header. Proxies limit the size of headers.
const WARNING_NAMES: usize = 16;

impl Patch for UserPatch {
    const READ_ONLY: &[&str] = &["name", "has_password", "created_at"];

    fn canonical(name: String, mut value: Value) -> Result<(String, Value), ApiError> {
        if let Some(bytes) = value.get_mut("bytes_per_second")
            && let Some(size) = bytes.as_str().and_then(parse_size)
        {
            *bytes = size.into();
        }
        Ok((name, value))
    }
}

impl Patch for AclRule {
    const READ_ONLY: &[&str] = &["id", "warning"];

    fn canonical(name: String, value: Value) -> Result<(String, Value), ApiError> {
        let lower = |value: Value| match value {
            Value::String(text) => text.to_ascii_lowercase().into(),
            value => value,
        };
        let value = match (name.as_str(), value) {
            ("operations", Value::Array(all)) => all.into_iter().map(lower).collect(),
            ("effect" | "resource", value) => lower(value),
            (_, value) => value,
        };
        Ok((name, value))
    }
}

/// The broker, if it knows who changes its users. What an anonymous caller added would be trusted later.
pub(crate) fn secured(app: &AdmittedApp) -> Result<&Access, ApiError> {
    app.access
        .requires_auth()
        .then_some(&*app.access)
        .ok_or_else(no_authentication)
}

fn status(is_new: bool) -> StatusCode {
    if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    }
}

/// All users.
#[utoipa::path(get, path = "/v1/users", tag = "Users and ACLs", responses((status = 200, body = UserList)))]
pub(crate) async fn list_users(app: AdmittedApp) -> axum::Json<UserList> {
    let users = app.access.users().await;
    axum::Json(UserList { users })
}

/// One user.
#[utoipa::path(get, path = "/v1/users/{name}", tag = "Users and ACLs",
    params(("name" = String, Path, description = "Name of the user")),
    responses(
        (status = 200, body = User),
    ))]
pub(crate) async fn get_user(
    app: AdmittedApp,
    Path(name): Path<String>,
) -> Result<axum::Json<User>, ApiError> {
    Ok(axum::Json(app.access.user(&name).await?))
}

/// Creates a user, or changes the fields that the body names.
#[utoipa::path(put, path = "/v1/users/{name}", tag = "Users and ACLs",
    params(("name" = String, Path, description = "Name of the user"), PreviewParams),
    request_body = UserPatch,
    responses(
        (status = 200, description = "The user is changed", body = User),
        (status = 201, description = "The user is created", body = User),
        (status = 409, description = "The last admin would lose that role", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "There are too many users", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_user(
    app: AdmittedApp,
    Path(name): Path<String>,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Settings(patch): Settings<UserPatch>,
) -> Result<impl IntoResponse, ApiError> {
    let patch = patch.unwrap_or_default();
    let roles = json!({"roles": patch.roles}).to_string();
    let step = Step::new(DryRunAction::Put, "user", &name).with(roles.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let (is_new, user) = secured(&app)?.put_user(&name, &patch).await?;
    let password = if patch.password.is_some() {
        "set"
    } else {
        "unchanged"
    };
    let detail = AuditDetail(format!(
        "roles [{}], password {password}",
        user.roles.join(",")
    ));
    Ok((status(is_new), Extension(detail), axum::Json(user)))
}

/// Deletes a user, with the user's sessions, API keys and ACLs.
#[utoipa::path(delete, path = "/v1/users/{name}", tag = "Users and ACLs",
    params(("name" = String, Path, description = "Name of the user"), PreviewParams),
    responses(
        (status = 204, description = "The user is deleted"),
        (status = 409, description = "It is the last admin", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_user(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "user", &name);
    step.check_preview(&app, &caller, params.if_preview).await?;
    secured(&app)?.delete_user(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// All API keys, without their secrets.
#[utoipa::path(get, path = "/v1/api-keys", tag = "Users and ACLs", responses((status = 200, body = ApiKeyList)))]
pub(crate) async fn list_api_keys(app: AdmittedApp) -> axum::Json<ApiKeyList> {
    let api_keys = app.api_keys().await;
    axum::Json(ApiKeyList { api_keys })
}

/// Creates an API key with a user's rights. Only this response shows the key.
#[utoipa::path(post, path = "/v1/api-keys", tag = "Users and ACLs", request_body = NewApiKey,
    params(("If-None-Match" = Option<String>, Header, description = "With `*`, the user must have no key with this name, so a retry creates no second key")),
    responses(
        (status = 201, body = ApiKey),
        (status = 404, description = "There is no such user", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The name is in use despite `If-None-Match`, or authentication is off", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "There are too many keys", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn create_api_key(
    app: AdmittedApp,
    headers: HeaderMap,
    Json(new): Json<NewApiKey>,
) -> Result<impl IntoResponse, ApiError> {
    let needs_free_name = only_creates(&headers);
    let key = secured(&app)?.create_api_key(&new, needs_free_name).await?;
    let detail = AuditDetail(format!("key {} for {}", key.id, key.user));
    Ok((StatusCode::CREATED, Extension(detail), axum::Json(key)))
}

/// Gives an API key a new secret, which only this response shows.
///
/// The key keeps its id, and all that it owns keeps running. The earlier secret works until the overlap ends. Delete a
/// leaked key instead, because a rotation does not stop what was created with it.
#[utoipa::path(post, path = "/v1/api-keys/{id}/rotate", tag = "Users and ACLs",
    params(("id" = String, Path, description = "Id of the key")),
    request_body(content = ApiKeyRotation, description = "Optional"),
    responses(
        (status = 200, description = "The key with its new secret. Only the list of keys names what it owns", body = ApiKey),
        (status = 409, description = "Authentication is off, or too many replaced secrets still work", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn rotate_api_key(
    app: AdmittedApp,
    Path(id): Path<String>,
    OptionalJson(rotation): OptionalJson<ApiKeyRotation>,
) -> Result<impl IntoResponse, ApiError> {
    let key = secured(&app)?.rotate_api_key(&id, &rotation).await?;
    let overlap = match key.previous_key_expires_at {
        Some(end) => format!("with an overlap until {}", Timestamp(end).rfc3339()),
        None => "without an overlap".to_owned(),
    };
    let detail = AuditDetail(format!("key {id} for {}, {overlap}", key.user));
    Ok((Extension(detail), axum::Json(key)))
}

/// Revokes an API key.
#[utoipa::path(delete, path = "/v1/api-keys/{id}", tag = "Users and ACLs",
    params(("id" = String, Path, description = "Id of the key"), PreviewParams),
    responses(
        (status = 204, description = "The key is revoked. The header `pilgrimage-warning` names the subscriptions and schedules that stop"),
    ))]
pub(crate) async fn delete_api_key(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, ApiError> {
    let step = Step::new(DryRunAction::Delete, "api_key", &id);
    step.check_preview(&app, &caller, params.if_preview).await?;
    let key = app.api_keys().await.into_iter().find(|key| key.id == id);
    secured(&app)?.delete_api_key(&id).await?;
    let warning = key.and_then(|key| key.deletion_warning(WARNING_NAMES));
    Ok((Warning(warning), StatusCode::NO_CONTENT))
}

/// All ACLs.
#[utoipa::path(get, path = "/v1/acls", tag = "Users and ACLs", responses((status = 200, body = AclList)))]
pub(crate) async fn list_acls(app: AdmittedApp) -> axum::Json<AclList> {
    let all = app.access.acls().await.into_iter();
    let (transaction_acls, acls) =
        all.partition(|acl| acl.rule.resource == AclResource::Transaction);
    axum::Json(AclList {
        acls,
        transaction_acls,
    })
}

/// Adds an ACL. A matching `deny` wins over every role and every `allow`.
#[utoipa::path(post, path = "/v1/acls", tag = "Users and ACLs", params(PreviewParams), request_body = AclRule, responses(
    (status = 200, description = "An equal rule exists", body = Acl),
    (status = 201, description = "The rule is added", body = Acl),
    (status = 409, description = "Authentication is off", body = Problem, content_type = "application/problem+json"),
    (status = 422, description = "There are too many ACLs", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn create_acl(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Settings(rule): Settings<AclRule>,
) -> Result<impl IntoResponse, ApiError> {
    let rule = rule.ok_or_else(|| ApiError::invalid("the body must be an ACL rule"))?;
    let body = json!(rule).to_string();
    let step = Step::new(DryRunAction::Put, "acl", "new").with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let (is_new, acl) = secured(&app)?.create_acl(rule).await?;
    let detail = AuditDetail(acl.rule.to_string());
    Ok((status(is_new), Extension(detail), axum::Json(acl)))
}

/// Deletes an ACL.
#[utoipa::path(delete, path = "/v1/acls/{id}", tag = "Users and ACLs",
    params(("id" = String, Path, description = "Id of the ACL"), PreviewParams),
    responses(
        (status = 204, description = "The rule is deleted"),
    ))]
pub(crate) async fn delete_acl(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, ApiError> {
    let step = Step::new(DryRunAction::Delete, "acl", &id);
    step.check_preview(&app, &caller, params.if_preview).await?;
    let rule = secured(&app)?.delete_acl(&id).await?;
    Ok((
        StatusCode::NO_CONTENT,
        Extension(AuditDetail(rule.to_string())),
    ))
}
