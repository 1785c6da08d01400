//! Managing sources. Their permissions depend on who owns them, so the broker checks those, not the gate.

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::settings::Settings;
use crate::consume::groups::PageParams;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Params, path_param};
use pilgrimage_api::v1::{DryRunAction, Problem, Source, SourceList, SourceSettings};
use pilgrimage_core::types::{GroupName, InvalidName};

/// The source of the path.
pub(super) struct Name(GroupName);

impl<S: Sync> FromRequestParts<S> for Name {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let name = path_param(parts, "name").await?.unwrap_or_default();
        let what = "source name";
        let name = GroupName::try_from(name).map_err(|error| InvalidName { what, ..error })?;
        Ok(Self(name))
    }
}

/// Creates or changes a source, which verifies a provider's webhooks and appends them to a topic.
///
/// The caller becomes its owner, and needs `write` on the topic and `read` on the name as a group. Changing another
/// owner's source needs `alter` on the name. An omitted field keeps its value.
#[utoipa::path(put, path = "/v1/sources/{name}", tag = "Sources",
    params(("name" = String, Path, description = "Name of the source"), PreviewParams),
    request_body = SourceSettings,
    responses(
        (status = 200, description = "The source is changed", body = Source),
        (status = 201, description = "The source is created", body = Source),
        (status = 409, description = "Another request has just changed the source's topic", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn put_source(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Name(name): Name,
    caller: Caller,
    Settings(given): Settings<SourceSettings>,
) -> Result<(StatusCode, Json<Source>), ApiError> {
    let (sources, given) = (
        app.sources.as_user(caller.user()),
        given.unwrap_or_default(),
    );
    let body = serde_json::json!(given).to_string();
    let step = Step::new(DryRunAction::Put, "source", name.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let (source, is_new) = sources.put(&name, &given).await?;
    let status = match is_new {
        true => StatusCode::CREATED,
        false => StatusCode::OK,
    };
    Ok((status, Json(source)))
}

/// Describes a source: its settings, its counts, and why it has refused requests.
#[utoipa::path(get, path = "/v1/sources/{name}", tag = "Sources",
    params(("name" = String, Path, description = "Name of the source")),
    responses((status = 200, body = Source)))]
pub(super) async fn get_source(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<Json<Source>, ApiError> {
    Ok(Json(
        app.sources.as_user(caller.user()).describe(&name).await?,
    ))
}

/// Lists sources by name, page by page.
#[utoipa::path(get, path = "/v1/sources", tag = "Sources", params(PageParams),
    responses((status = 200, body = SourceList)))]
pub(super) async fn list_sources(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PageParams>,
) -> Result<Json<SourceList>, ApiError> {
    let page = params.page()?;
    Ok(Json(app.sources.as_user(caller.user()).list(&page).await?))
}

/// Deletes a source. Its topic and its records are kept.
#[utoipa::path(delete, path = "/v1/sources/{name}", tag = "Sources",
    params(("name" = String, Path, description = "Name of the source"), PreviewParams),
    responses((status = 204, description = "The source is deleted")))]
pub(super) async fn delete_source(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Name(name): Name,
    caller: Caller,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "source", name.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.sources.as_user(caller.user()).delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
