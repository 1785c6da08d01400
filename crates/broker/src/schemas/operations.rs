//! The registry's operations, as the embedded API and the HTTP routes call them.

use super::key_schemas::check_deletion;
use super::{Stored, is_bound};
use crate::Broker;
use pilgrimage_metadata::Catalog;
use pilgrimage_schema::Registry;
use pilgrimage_schema::registry::{Load, Requested, parse_guid};
use pilgrimage_schema::{
    CompatibilityReport, RegistryConfig, RegistryError, RegistryMode, SchemaDefinition,
    SchemaVersion, SubjectName, VersionId,
};

fn requested(subject: &str, definition: &SchemaDefinition) -> Result<Requested, RegistryError> {
    Ok(Requested {
        subject: SubjectName::parse(subject)?,
        definition: definition.clone(),
        normalize: false,
        id: None,
        version: None,
        guid: None,
    })
}

fn scope(subject: Option<&str>) -> Result<SubjectName, RegistryError> {
    SubjectName::parse_scope("", subject.unwrap_or_default())
}

/// The schema registry. A subject in a context is written `:.context:name`.
impl Broker {
    /// Registers a schema as the subject's next version, or returns the version that has it already.
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SCHEMA`], [`RegistryError::INCOMPATIBLE`] and others.
    pub async fn register_schema(
        &self,
        subject: &str,
        definition: &SchemaDefinition,
    ) -> Result<SchemaVersion, RegistryError> {
        self.register_requested(requested(subject, definition)?)
            .await
    }

    /// Registers a schema under the id and version that it has in another registry.
    ///
    /// # Errors
    /// [`RegistryError::NOT_PERMITTED`] unless the mode is [`RegistryMode::Import`]; [`RegistryError::ID_DIFFERS`].
    pub async fn import_schema(
        &self,
        subject: &str,
        definition: &SchemaDefinition,
        id: u32,
        version: u32,
    ) -> Result<SchemaVersion, RegistryError> {
        let request = Requested {
            id: Some(id),
            version: Some(version),
            ..requested(subject, definition)?
        };
        self.register_requested(request).await
    }

    /// As [`import_schema`](Self::import_schema), and keeps the GUID by which records may name the schema.
    ///
    /// # Errors
    /// As `import_schema`; [`RegistryError::INVALID_SCHEMA`] if `guid` is not a UUID.
    pub async fn import_schema_with_guid(
        &self,
        subject: &str,
        definition: &SchemaDefinition,
        id: u32,
        version: u32,
        guid: &str,
    ) -> Result<SchemaVersion, RegistryError> {
        let request = Requested {
            id: Some(id),
            version: Some(version),
            guid: Some(parse_guid(guid)?),
            ..requested(subject, definition)?
        };
        self.register_requested(request).await
    }

    #[doc(hidden)]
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
        if is_bound(&self.node().store().catalog(), &subject) {
            let _ = self.node().catch_up_all().await;
        }
        Ok(version)
    }

    /// The subject's version that has this schema.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`], [`RegistryError::SCHEMA_NOT_FOUND`].
    pub async fn find_schema(
        &self,
        subject: &str,
        definition: &SchemaDefinition,
    ) -> Result<SchemaVersion, RegistryError> {
        let request = requested(subject, definition)?;
        self.query_registry(move |registry, _| registry.describe(&registry.find(&request, false)?))
            .await
    }

    /// Checks a schema against the subject's compatibility level, without registering it.
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SCHEMA`].
    pub async fn check_schema(
        &self,
        subject: &str,
        definition: &SchemaDefinition,
    ) -> Result<CompatibilityReport, RegistryError> {
        let request = requested(subject, definition)?;
        self.query_registry(move |registry, load| registry.check(&request, None, load))
            .await
    }

    /// A schema of the default context.
    ///
    /// # Errors
    /// [`RegistryError::SCHEMA_NOT_FOUND`].
    pub async fn schema_by_id(&self, id: u32) -> Result<SchemaDefinition, RegistryError> {
        self.read_registry(|registry| registry.definition("", id))
            .await
    }

    /// One version of a subject.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`], [`RegistryError::VERSION_NOT_FOUND`].
    pub async fn schema_version(
        &self,
        subject: &str,
        version: VersionId,
    ) -> Result<SchemaVersion, RegistryError> {
        let subject = SubjectName::parse(subject)?;
        self.read_registry(|registry| {
            registry.describe(&registry.version(&subject, version, false)?)
        })
        .await
    }

    /// The subjects of all contexts, except soft-deleted ones.
    ///
    /// # Errors
    /// [`RegistryError::UNCONFIRMED`].
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        let subjects = self.list_registry(|registry| registry.subjects()).await?;
        let live = subjects.into_iter().filter(|(_, deleted)| !deleted);
        Ok(live.map(|(subject, _)| subject.to_string()).collect())
    }

    /// The numbers of a subject's versions, except soft-deleted ones.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`].
    pub async fn schema_versions(&self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        let subject = SubjectName::parse(subject)?;
        self.read_registry(|registry| {
            let versions = registry.versions(&subject, false)?;
            let mut numbers: Vec<_> = versions.map(|version| version.number).collect();
            numbers.reverse();
            Ok(numbers)
        })
        .await
    }

    /// Deletes all versions of a subject, and returns their numbers. After a soft delete their ids still resolve.
    ///
    /// # Errors
    /// [`RegistryError::REFERENCED`]; [`RegistryError::SUBJECT_NOT_SOFT_DELETED`] if `permanent` comes first.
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
    ///
    /// # Errors
    /// [`RegistryError::REFERENCED`]; [`RegistryError::VERSION_NOT_SOFT_DELETED`] if `permanent` comes first.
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
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SUBJECT`].
    pub async fn registry_config(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryConfig, RegistryError> {
        let scope = scope(subject)?;
        self.read_registry(|registry| Ok(registry.config(&scope)))
            .await
    }

    /// Changes the settings that `config` has, and keeps the others.
    ///
    /// # Errors
    /// [`RegistryError::NOT_PERMITTED`] in read-only mode.
    pub async fn set_registry_config(
        &self,
        subject: Option<&str>,
        config: RegistryConfig,
    ) -> Result<(), RegistryError> {
        let scope = scope(subject)?;
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).set_config(&scope, config))
            .await
    }

    /// Removes a subject's own configuration, or restores the registry's default.
    ///
    /// # Errors
    /// [`RegistryError::NO_CONFIG`].
    pub async fn reset_registry_config(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        self.reset_config_of(scope(subject)?).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn reset_config_of(
        &self,
        scope: SubjectName,
    ) -> Result<[RegistryConfig; 2], RegistryError> {
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).reset_config(&scope))
            .await
    }

    /// The mode that applies to a subject, a context or the registry.
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SUBJECT`].
    pub async fn registry_mode(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryMode, RegistryError> {
        let scope = scope(subject)?;
        self.read_registry(|registry| Ok(registry.mode(&scope)))
            .await
    }

    /// Sets the mode.
    ///
    /// # Errors
    /// [`RegistryError::NOT_PERMITTED`] for an import beside existing schemas, unless `force` is set.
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

    /// Removes a subject's own mode, or restores the registry's default. Returns the mode that was removed.
    ///
    /// # Errors
    /// [`RegistryError::NO_MODE`].
    pub async fn reset_registry_mode(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryMode, RegistryError> {
        let scope = scope(subject)?;
        self.edit_registry(move |catalog, _| Registry(&Stored(catalog)).reset_mode(&scope))
            .await
    }
}
