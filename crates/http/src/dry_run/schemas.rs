//! Dry runs for the subjects of the schema registry.

use serde::Deserialize;

use super::{Trial, Tried};
use crate::error::ApiError;
use crate::extract::parse;
use pilgrimage_api::v1::{
    Loss, ObjectKind, RefusalCause, RegistryConfig, RegistryError, SchemaDefinition, loss_rules,
};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::Code;
use pilgrimage_schema::registry::Requested;
use pilgrimage_schema::{SubjectName, limits};

/// The changes of a subject, in the order in which they are tried.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SubjectChange {
    config: RegistryConfig,
    delete_versions: Vec<u32>,
    versions: Vec<SchemaDefinition>,
}

fn refusal(error: RegistryError) -> ApiError {
    let cause = match (error.status(), error.error_code) {
        (404 | 409, _) | (_, RegistryError::NOT_PERMITTED | RegistryError::REFERENCED) => {
            RefusalCause::Cluster
        }
        _ => RefusalCause::Request,
    };
    let refusal = match error.status() {
        500.. => ApiError::new(Code::NotReady, error.message),
        409 => ApiError::invalid(format!("a new version is not compatible: {error}")),
        _ => ApiError::invalid(error.message),
    };
    refusal.caused_by(cause)
}

fn of_versions(error: RegistryError) -> ApiError {
    refusal(error).with_field(Some("versions"))
}

impl Trial<'_> {
    pub(super) async fn require_on_subject(&self, operation: Operation, subject: &str) -> Tried {
        if let Some(user) = self.caller.user() {
            user.authorize_subject(operation, subject).await?;
        }
        Ok(())
    }

    pub(super) async fn put_subject(&mut self, name: &str, body: &[u8]) -> Tried {
        let subject = SubjectName::parse(name).map_err(refusal)?;
        let change: SubjectChange = parse(body)?;
        let schemas = self.app.schemas.clone();
        if change.config != RegistryConfig::default() {
            self.require_on_subject(Operation::Alter, name).await?;
            let tried = schemas.try_config(&mut self.draft, subject.clone(), change.config);
            tried.await.map_err(refusal)?;
        }
        if self.is_last && !change.delete_versions.is_empty() {
            let count = Some(change.delete_versions.len() as u64);
            let loss = Loss::new(loss_rules::DELETED_VERSIONS).by_field("versions");
            self.result.losses.push(loss.counting(count, "versions"));
        }
        for number in change.delete_versions {
            self.require_on_subject(Operation::Delete, name).await?;
            let tried = schemas.try_delete(&mut self.draft, subject.clone(), Some(number));
            tried.await.map_err(of_versions)?;
        }
        for (index, definition) in change.versions.into_iter().enumerate() {
            self.require_on_subject(Operation::Write, name).await?;
            // The registry refuses more than these, and invalid names.
            for reference in definition.references.iter().take(limits::IMPORTS) {
                if let Ok(target) = SubjectName::parse_in(subject.context(), &reference.subject) {
                    self.require_on_subject(Operation::Read, target.as_str())
                        .await?;
                }
            }
            // Whether it is valid then depends on the stored schemas.
            let has_references = !definition.references.is_empty();
            let request = Requested {
                subject: subject.clone(),
                definition,
                normalize: false,
                id: None,
                version: None,
                guid: None,
            };
            let field = format!("versions/{index}");
            if let Err(error) = schemas.try_register(&mut self.draft, request).await {
                let error = refusal(error).with_field(Some(field.as_str()));
                return Err(match has_references {
                    true => error.caused_by(RefusalCause::Cluster),
                    false => error,
                });
            }
        }
        Ok(())
    }

    pub(super) async fn delete_subject(&mut self, name: &str) -> Tried {
        let subject = SubjectName::parse(name).map_err(refusal)?;
        self.require_on_subject(Operation::Delete, name).await?;
        let schemas = &self.app.schemas;
        let tried = schemas.try_delete(&mut self.draft, subject.clone(), None);
        tried.await.map_err(refusal)?;
        if self.is_last {
            let count =
                schemas.read_registry(|it| it.versions(&subject, false).map(Iterator::count));
            let count = count.await.ok().map(|it| it as u64);
            let loss = loss_rules::of_deletion(ObjectKind::Schema).map(Loss::new);
            self.result
                .losses
                .extend(loss.map(|it| it.counting(count, "versions")));
        }
        Ok(())
    }
}
