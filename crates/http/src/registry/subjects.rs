//! Subjects and their versions.

use axum::response::IntoResponse;

use super::TAG;
use super::call::{Call, Refusal, Reply};
use super::params::{
    Deleted, Format, Normalize, Page, Permanent, Prefix, Subject, Verbose, VersionNumber,
};
use super::request::{Json, SchemaRequest};
use crate::dry_run::{PreviewParams, Step};
use crate::warnings::{KEY_VERSION, Warning};
use pilgrimage_api::v1::{
    CompatibilityReport, DryRunAction, RegistryError, SchemaType, SchemaVersion, VersionId,
};
use pilgrimage_core::auth::Operation::{Delete, Describe, Read, Write};
use pilgrimage_schema::SubjectName;

/// The subjects that the caller may see.
#[utoipa::path(get, path = "/subjects", tag = TAG,
    params(Prefix, Deleted, Page, ("deletedOnly" = Option<bool>, Query, description = "Only soft-deleted subjects.")),
    responses((status = 200, body = Vec<String>)))]
pub(super) async fn list_subjects(call: Call) -> Reply {
    let subjects = call
        .schemas()
        .list_registry(|registry| registry.subjects())
        .await?;
    let subjects = subjects.iter().filter(|(subject, deleted)| {
        is_listed(&call, *deleted) && call.selects(subject) && call.may(Describe, subject)
    });
    Ok(call.json(call.page(subjects.map(|(subject, _)| subject.as_str()))?))
}

fn is_listed(call: &Call, deleted: bool) -> bool {
    if call.flag("deletedOnly") {
        deleted
    } else {
        !deleted || call.flag("deleted")
    }
}

async fn formatted(call: &Call, mut version: SchemaVersion) -> Result<SchemaVersion, Refusal> {
    let subject = SubjectName::parse(&version.subject)?;
    call.format(subject.context(), version.id, &mut version.definition)
        .await?;
    Ok(version)
}

/// Register a schema.
///
/// If the subject has the schema already, nothing changes and that version is returned.
#[utoipa::path(post, path = "/subjects/{subject}/versions", tag = TAG, params(Subject, Normalize, Format),
    request_body = SchemaRequest,
    responses((status = 200, body = SchemaVersion),
        (status = 409, body = RegistryError, description = "The schema is incompatible")))]
pub(super) async fn register_schema(call: Call, Json(body, _share): Json<SchemaRequest>) -> Reply {
    let request = body.authorize(&call, Write).await?;
    let registered = call.schemas().register_requested(request).await?;
    let warning = Warning::when(call.schemas().changes_keys(&registered), KEY_VERSION);
    Ok((warning, call.json(formatted(&call, registered).await?)).into_response())
}

/// Find the version that has a schema.
#[utoipa::path(post, path = "/subjects/{subject}", tag = TAG, params(Subject, Normalize, Deleted, Format),
    request_body = SchemaRequest, responses((status = 200, body = SchemaVersion)))]
pub(super) async fn find_schema(call: Call, Json(body, _share): Json<SchemaRequest>) -> Reply {
    let (request, deleted) = (body.authorize(&call, Read).await?, call.flag("deleted"));
    let found = call
        .schemas()
        .query_registry(move |registry, _| registry.describe(&registry.find(&request, deleted)?));
    Ok(call.json(formatted(&call, found.await?).await?))
}

/// Delete a subject.
///
/// Returns the numbers of its versions. After a soft delete their ids still resolve. Only a soft delete has a preview.
#[utoipa::path(delete, path = "/subjects/{subject}", tag = TAG, params(Subject, Permanent, PreviewParams),
    responses((status = 200, body = Vec<u32>)))]
pub(super) async fn delete_subject(call: Call) -> Reply {
    let (subject, permanent) = (call.subject(Delete).await?, call.flag("permanent"));
    let step = Step::new(DryRunAction::Delete, "schema", subject.as_str());
    call.check_preview(step).await?;
    Ok(call.json(
        call.schemas()
            .delete_subject(subject.as_str(), permanent)
            .await?,
    ))
}

/// The numbers of a subject's versions.
#[utoipa::path(get, path = "/subjects/{subject}/versions", tag = TAG,
    params(Subject, Deleted, Page, ("deletedOnly" = Option<bool>, Query, description = "Only soft-deleted versions.")),
    responses((status = 200, body = Vec<u32>)))]
pub(super) async fn list_versions(call: Call) -> Reply {
    let subject = call.subject(Read).await?;
    let deleted = is_listed(&call, true);
    let versions = call
        .schemas()
        .read_registry(|registry| registry.versions(&subject, deleted).map(Vec::from_iter));
    let versions = versions.await?.into_iter().rev();
    let versions = versions.filter(|version| is_listed(&call, version.deleted));
    Ok(call.json(call.page(versions.map(|version| version.number))?))
}

async fn named_version(call: &Call) -> Result<SchemaVersion, Refusal> {
    let (subject, version) = (call.subject(Read).await?, call.version()?);
    let deleted = call.flag("deleted");
    let found = call.schemas().read_registry(|registry| {
        registry.describe(&registry.version(&subject, version, deleted)?)
    });
    formatted(call, found.await?).await
}

/// One version of a subject.
#[utoipa::path(get, path = "/subjects/{subject}/versions/{version}", tag = TAG,
    params(Subject, VersionNumber, Deleted, Format), responses((status = 200, body = SchemaVersion)))]
pub(super) async fn get_version(call: Call) -> Reply {
    Ok(call.json(named_version(&call).await?))
}

/// The bare text of a version's schema.
#[utoipa::path(get, path = "/subjects/{subject}/versions/{version}/schema", tag = TAG,
    params(Subject, VersionNumber, Deleted, Format), responses((status = 200, body = String)))]
pub(super) async fn get_version_text(call: Call) -> Reply {
    Ok(call.text(named_version(&call).await?.definition.schema))
}

/// Delete one version.
#[utoipa::path(delete, path = "/subjects/{subject}/versions/{version}", tag = TAG,
    params(Subject, VersionNumber, Permanent), responses((status = 200, body = u32)))]
pub(super) async fn delete_version(call: Call) -> Reply {
    let (subject, version) = (call.subject(Delete).await?, call.version()?);
    let deleted =
        call.schemas()
            .delete_schema_version(subject.as_str(), version, call.flag("permanent"));
    Ok(call.json(deleted.await?))
}

/// The ids of the schemas that refer to a version.
#[utoipa::path(get, path = "/subjects/{subject}/versions/{version}/referencedby", tag = TAG,
    params(Subject, VersionNumber, Page), responses((status = 200, body = Vec<u32>)))]
pub(super) async fn list_referrers(call: Call) -> Reply {
    let (subject, version) = (call.subject(Read).await?, call.version()?);
    let ids = call.schemas().read_registry(|registry| {
        let version = registry.version(&subject, version, true);
        version.map(|version| Vec::from_iter(registry.referrers(&version).map(|(_, id)| id)))
    });
    Ok(call.json(call.page(ids.await?)?))
}

/// The latest version whose metadata has some properties.
#[utoipa::path(get, path = "/subjects/{subject}/metadata", tag = TAG,
    params(Subject, Deleted, Format,
        ("key" = Option<Vec<String>>, Query, description = "The name of each property."),
        ("value" = Option<Vec<String>>, Query, description = "The value of each property, in the same order.")),
    responses((status = 200, body = SchemaVersion)))]
pub(super) async fn find_by_metadata(call: Call) -> Reply {
    let (subject, deleted) = (call.subject(Read).await?, call.flag("deleted"));
    let properties: Vec<_> = call.params("key").zip(call.params("value")).collect();
    let found = call.schemas().read_registry(|registry| {
        registry.describe(&registry.with_properties(&subject, &properties, deleted)?)
    });
    Ok(call.json(formatted(&call, found.await?).await?))
}

/// Check whether a schema could be registered.
#[utoipa::path(post, path = "/compatibility/subjects/{subject}/versions", tag = TAG,
    params(Subject, Normalize, Verbose), request_body = SchemaRequest,
    responses((status = 200, body = CompatibilityReport)))]
pub(super) async fn check_schema(call: Call, Json(body, _share): Json<SchemaRequest>) -> Reply {
    check(&call, body, None).await
}

/// Check a schema against one version.
///
/// With `latest` and a transitive level, it is checked against all versions. A subject's first schema is compatible
/// with `latest`.
#[utoipa::path(post, path = "/compatibility/subjects/{subject}/versions/{version}", tag = TAG,
    params(Subject, VersionNumber, Normalize, Verbose), request_body = SchemaRequest,
    responses((status = 200, body = CompatibilityReport)))]
pub(super) async fn check_against_version(
    call: Call,
    Json(body, _share): Json<SchemaRequest>,
) -> Reply {
    check(&call, body, Some(call.version()?)).await
}

async fn check(call: &Call, body: SchemaRequest, against: Option<VersionId>) -> Reply {
    let request = body.authorize(call, Read).await?;
    let is_avro = request.definition.schema_type == SchemaType::Avro;
    let report = call
        .schemas()
        .query_registry(move |registry, load| registry.check(&request, against, load));
    let mut report = report.await?;
    if call.flag("verbose") {
        // Clients read the list even when it is empty.
        let CompatibilityReport {
            is_compatible,
            messages,
            ..
        } = report;
        return Ok(
            call.json(serde_json::json!({"is_compatible": is_compatible, "messages": messages}))
        );
    }
    // An Avro message is the wording that other registries use, and then the details in parentheses.
    for message in report.messages.iter_mut().filter(|_| is_avro) {
        message.truncate(message.find(" (").unwrap_or(message.len()));
    }
    Ok(call.json(report))
}
