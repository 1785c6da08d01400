//! The registry's operations, as the embedded API and the HTTP routes call them.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::key_schemas::{check_deletion, decides_key_ids};
use super::{Schemas, Stored, is_bound};
use pilgrimage_core::tasks::boxed;
use pilgrimage_metadata::Catalog;
use pilgrimage_schema::Registry;
use pilgrimage_schema::registry::{Load, Requested};
use pilgrimage_schema::{
    RegistryConfig, RegistryError, RegistryMode, SchemaVersion, SubjectName, VersionId,
};

pub fn scope(subject: Option<&str>) -> Result<SubjectName, RegistryError> {
    SubjectName::parse_scope("", subject.unwrap_or_default())
}

/// The schema registry. A subject in a context is written `:.context:name`.
impl Schemas {
    /// Registers a schema, or finds that it is registered.
    #[boxed]
    pub async fn register_requested(
        &self,
        request: Requested,
    ) -> Result<SchemaVersion, RegistryError> {
        let subject = request.subject.clone();
        let request = std::sync::Arc::new(request);
        let register = move |catalog: &Catalog, load: Load<'_>| {
            Registry(&Stored(catalog)).register(&request, load)
        };
        let version = self.edit_registry(register).await?;
        // Writes take the latest version from their node's catalog. One that lags does not undo the registration.
        if is_bound(&self.node.store().catalog(), &subject) {
            let _ = self.node.catch_up_all().await;
        }
        Ok(version)
    }

    /// Whether a topic's encoded keys change with this version, which is not the first of its subject.
    pub fn changes_keys(&self, version: &SchemaVersion) -> bool {
        let subject = SubjectName::parse(&version.subject);
        1 < version.version && subject.is_ok_and(|it| decides_key_ids(&self.node.view(), &it))
    }

    /// The subjects of all contexts, except soft-deleted ones.
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        let subjects = self.list_registry(|registry| registry.subjects()).await?;
        let live = subjects.into_iter().filter(|(_, deleted)| !deleted);
        Ok(live.map(|(subject, _)| subject.to_string()).collect())
    }

    /// Deletes all versions of a subject, and returns their numbers.
    #[boxed]
    pub async fn delete_subject(
        &self,
        subject: &str,
        permanent: bool,
    ) -> Result<Vec<u32>, RegistryError> {
        let (subject, mut deleted) = (SubjectName::parse(subject)?, Vec::new());
        loop {
            let subject = subject.clone();
            let step = self.edit_registry(move |catalog, _| {
                let is_bound = is_bound(catalog, &subject);
                let step =
                    Registry(&Stored(catalog)).delete_subject(&subject, permanent, is_bound)?;
                if permanent {
                    check_deletion(catalog, &subject, None)?;
                }
                Ok(step)
            });
            let (numbers, is_last) = step.await?;
            deleted.extend(numbers);
            if is_last {
                return Ok(deleted);
            }
        }
    }

    /// Deletes one version, and returns its number.
    #[boxed]
    pub async fn delete_schema_version(
        &self,
        subject: &str,
        version: VersionId,
        permanent: bool,
    ) -> Result<u32, RegistryError> {
        let subject = SubjectName::parse(subject)?;
        self.edit_registry(move |catalog, _| {
            let is_bound = is_bound(catalog, &subject);
            let (writes, number) = Registry(&Stored(catalog))
                .delete_version(&subject, version, permanent, is_bound)?;
            if permanent {
                check_deletion(catalog, &subject, Some(number))?;
            }
            Ok((writes, number))
        })
        .await
    }

    /// The configuration that applies to a subject, a context (`:.context:`) or, with none, the registry.
    pub async fn registry_config(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryConfig, RegistryError> {
        let scope = scope(subject)?;
        self.read_registry(|registry| Ok(registry.config(&scope)))
            .await
    }

    /// Changes the settings that `config` has, and keeps the others.
    pub async fn set_registry_config(
        &self,
        subject: Option<&str>,
        config: RegistryConfig,
    ) -> Result<(), RegistryError> {
        let scope = scope(subject)?;
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).set_config(&scope, config))
            .await
    }

    /// Removes the settings of a subject or context, and returns them.
    pub async fn reset_config_of(
        &self,
        scope: SubjectName,
    ) -> Result<[RegistryConfig; 2], RegistryError> {
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).reset_config(&scope))
            .await
    }

    /// The mode that applies to a subject, a context or the registry.
    pub async fn registry_mode(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryMode, RegistryError> {
        let scope = scope(subject)?;
        self.read_registry(|registry| Ok(registry.mode(&scope)))
            .await
    }

    /// Sets the mode.
    pub async fn set_registry_mode(
        &self,
        subject: Option<&str>,
        mode: RegistryMode,
        force: bool,
    ) -> Result<(), RegistryError> {
        let scope = scope(subject)?;
        self.edit_registry(move |catalog, _| {
            Registry(&Stored(catalog)).set_mode(&scope, mode, force)
        })
        .await
    }

    /// Removes a subject's own mode, or restores the registry's default.
    pub async fn reset_registry_mode(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryMode, RegistryError> {
        let scope = scope(subject)?;
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).reset_mode(&scope))
            .await
    }
}
