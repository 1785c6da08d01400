//! One request to the registry: its parameters, the caller's rights, and its response.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{Response, header};
use axum::response::IntoResponse;
use serde::Serialize;

use super::protocol::{Context, response_type};
use crate::auth::caller::Caller;
use crate::auth::gate::AuditDetail;
use crate::codec::misplaced::is_spelling_of;
use crate::dry_run::Step;
use crate::error::ApiError;
use crate::extract::{cut, path_param};
use crate::{AdmittedApp, App};
use pilgrimage_api::v1::{RegistryError, SchemaDefinition, SchemaType, VersionId};
use pilgrimage_broker::Schemas;
use pilgrimage_core::auth::{AuthError, Operation};
use pilgrimage_schema::SubjectName;
use pilgrimage_schema::registry::Version;

/// Why a request failed. The middleware gives a problem document the registry's form.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Problem(#[from] ApiError),
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Self {
        Self::Problem(error.into())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response<Body> {
        match self {
            Self::Registry(error) => error.into_response(),
            Self::Problem(error) => error.into_response(),
        }
    }
}

pub(super) type Reply = Result<Response<Body>, Refusal>;

pub(super) struct Call {
    app: AdmittedApp,
    caller: Caller,
    /// The context of the path's prefix.
    pub(super) context: String,
    subject: String,
    version: String,
    query: Vec<(String, String)>,
    response_type: &'static str,
}

impl FromRequestParts<Arc<App>> for Call {
    type Rejection = Refusal;
    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Refusal> {
        let query = Query::try_from_uri(&parts.uri);
        Ok(Self {
            app: AdmittedApp::from_request_parts(parts, app).await?,
            caller: Caller::from_request_parts(parts, app).await?,
            context: parts.extensions.remove::<Context>().unwrap_or_default().0,
            subject: path_param(parts, "subject").await?.unwrap_or_default(),
            version: path_param(parts, "version").await?.unwrap_or_default(),
            query: query
                .map_err(|error| ApiError::invalid(error.to_string()))?
                .0,
            response_type: response_type(&parts.headers)?,
        })
    }
}

impl Call {
    pub(super) fn schemas(&self) -> &Schemas {
        &self.app.schemas
    }

    pub(super) fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self
            .query
            .iter()
            .filter(move |(found, _)| is_spelling_of(found, name));
        named.map(|(_, value)| value.as_str())
    }

    pub(super) fn param<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.params(name).next().filter(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.param(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Refuses a step that would give up more than `if_preview` has announced.
    pub(super) async fn check_preview(&self, step: Step<'_>) -> Result<(), Refusal> {
        let preview = self.param("if_preview").map(str::to_owned);
        Ok(step.check_preview(&self.app, &self.caller, preview).await?)
    }

    /// The subject of the path, if the caller may do `operation` on it.
    pub(super) async fn subject(&self, operation: Operation) -> Result<SubjectName, Refusal> {
        let subject = SubjectName::parse_in(&self.context, &self.subject)?;
        self.require(operation, &subject).await?;
        Ok(subject)
    }

    /// The subject, context or registry that the path names. All callers read the last two; admins change them.
    pub(super) async fn scope(&self, operation: Operation) -> Result<SubjectName, Refusal> {
        let scope = SubjectName::parse_scope(&self.context, &self.subject)?;
        match (scope.name(), operation) {
            ("", Operation::Read) => {}
            ("", _) => self.require_admin().await?,
            _ => return self.subject(operation).await,
        }
        Ok(scope)
    }

    pub(super) async fn require_admin(&self) -> Result<(), Refusal> {
        let cluster = pilgrimage_core::auth::Resource::Cluster;
        Ok(self.caller.require(Operation::Admin, cluster).await?)
    }

    pub(super) async fn require(
        &self,
        operation: Operation,
        subject: &SubjectName,
    ) -> Result<(), Refusal> {
        match self.caller.user() {
            Some(user) => Ok(user.authorize_subject(operation, subject.as_str()).await?),
            None => Ok(()),
        }
    }

    /// For filtering lists.
    pub(super) fn may(&self, operation: Operation, subject: &SubjectName) -> bool {
        let user = self.caller.user();
        user.is_none_or(|user| user.may_on_subject(operation, subject.as_str()))
    }

    /// The versions that the caller may read. Fails if there are none.
    pub(super) fn readable(&self, mut versions: Vec<Version>) -> Result<Vec<Version>, Refusal> {
        if versions.is_empty() {
            return Err(pilgrimage_schema::registry::schema_not_found().into());
        }
        versions.retain(|version| self.may(Operation::Read, &version.subject));
        match self.caller.user() {
            Some(user) if versions.is_empty() => {
                let detail = format!(
                    "user {} may not read a subject that has this schema",
                    user.name()
                );
                Err(AuthError::Forbidden(detail).into())
            }
            _ => Ok(versions),
        }
    }

    /// Whether a subject is within the `subjectPrefix`, or without one, within the path's context.
    pub(super) fn selects(&self, subject: &SubjectName) -> bool {
        match (self.param("subjectPrefix"), self.context.as_str()) {
            (None, "") => true,
            (Some(prefix), "") => subject.has_prefix(prefix),
            (Some(prefix), _) if prefix.starts_with(':') => subject.has_prefix(prefix),
            (prefix, context) => {
                subject.context() == context
                    && subject.name().starts_with(prefix.unwrap_or_default())
            }
        }
    }

    pub(super) fn version(&self) -> Result<VersionId, RegistryError> {
        self.version.parse()
    }

    /// The part of a list that `offset` and `limit` choose.
    pub(super) fn page<T>(&self, all: impl IntoIterator<Item = T>) -> Result<Vec<T>, Refusal> {
        let number = |name| match self.param(name).map(|text| (text, text.parse::<isize>())) {
            Some((text, Err(_))) => Err(ApiError::invalid(format!(
                "{name} {:?} is not a number",
                cut(text)
            ))),
            Some((_, Ok(number))) => Ok(usize::try_from(number).ok()),
            None => Ok(None),
        };
        let (offset, limit) = (number("offset")?.unwrap_or(0), number("limit")?);
        Ok(all
            .into_iter()
            .skip(offset)
            .take(limit.unwrap_or(usize::MAX))
            .collect())
    }

    /// Puts a schema's text into the form that the parameter `format` asks for.
    pub(super) async fn format(
        &self,
        context: &str,
        id: u32,
        definition: &mut SchemaDefinition,
    ) -> Result<(), Refusal> {
        let context = context.to_owned();
        let format = self.param("format").map(str::to_ascii_lowercase);
        match (definition.schema_type, format.as_deref()) {
            (SchemaType::Protobuf, Some("serialized")) => {
                let serialized = self
                    .schemas()
                    .query_registry(move |_, load| Ok(load(&context, id)?.serialized()));
                definition.schema = serialized.await?.unwrap_or_default();
            }
            (SchemaType::Avro, Some("resolved")) if !definition.references.is_empty() => {
                let resolved = self.schemas().query_registry(move |registry, _| {
                    registry.resolved(&context, &registry.definition(&context, id)?)
                });
                let (text, subjects) = resolved.await?;
                // The text shows the schemas of these subjects.
                for subject in &subjects {
                    self.require(Operation::Read, subject).await?;
                }
                definition.schema = text;
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn json(&self, body: impl Serialize) -> Response<Body> {
        // These types have only text as keys, so this cannot fail.
        self.text(serde_json::to_string(&body).unwrap_or_default())
    }

    pub(super) fn text(&self, body: String) -> Response<Body> {
        let mut response = ([(header::CONTENT_TYPE, self.response_type)], body).into_response();
        if !self.context.is_empty() {
            // The audit log has the path without its prefix.
            let detail = AuditDetail(format!("context {}", self.context));
            response.extensions_mut().insert(detail);
        }
        response
    }
}
