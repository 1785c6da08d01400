//! The embedded API for the schema registry, and the schemas of topics.

use crate::{Broker, DecodedRecord, FetchError, LookupError, TopicSchemaError};
use pilgrimage_core::record::{Record, StoredRecord};
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_messaging::schemas::operations::scope;
use pilgrimage_schema::registry::{Requested, parse_guid};
use pilgrimage_schema::{
    CompatibilityReport, RegistryConfig, RegistryError, RegistryMode, SchemaDefinition,
    SchemaVersion, SubjectName, TopicSchema, VersionId,
};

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
        self.features
            .schemas
            .register_requested(requested(subject, definition)?)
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
        self.features.schemas.register_requested(request).await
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
        self.features.schemas.register_requested(request).await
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
        self.features
            .schemas
            .query_registry(move |registry, _| registry.describe(&registry.find(&request, false)?))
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
        self.features
            .schemas
            .query_registry(move |registry, load| registry.check(&request, None, load))
            .await
    }

    /// A schema of the default context.
    ///
    /// # Errors
    /// [`RegistryError::SCHEMA_NOT_FOUND`].
    pub async fn schema_by_id(&self, id: u32) -> Result<SchemaDefinition, RegistryError> {
        self.features
            .schemas
            .read_registry(|registry| registry.definition("", id))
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
        self.features
            .schemas
            .read_registry(|registry| {
                registry.describe(&registry.version(&subject, version, false)?)
            })
            .await
    }

    /// The subjects of all contexts, except soft-deleted ones.
    ///
    /// # Errors
    /// [`RegistryError::UNCONFIRMED`].
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        self.features.schemas.subjects().await
    }

    /// The numbers of a subject's versions, except soft-deleted ones.
    ///
    /// # Errors
    /// [`RegistryError::SUBJECT_NOT_FOUND`].
    pub async fn schema_versions(&self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        let subject = SubjectName::parse(subject)?;
        self.features
            .schemas
            .read_registry(|registry| {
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
        self.features
            .schemas
            .delete_subject(subject, permanent)
            .await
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
        self.features
            .schemas
            .delete_schema_version(subject, version, permanent)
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
        self.features.schemas.registry_config(subject).await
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
        self.features
            .schemas
            .set_registry_config(subject, config)
            .await
    }

    /// Removes a subject's own configuration, or restores the registry's default.
    ///
    /// # Errors
    /// [`RegistryError::NO_CONFIG`].
    pub async fn reset_registry_config(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        self.features
            .schemas
            .reset_config_of(scope(subject)?)
            .await
            .map(drop)
    }

    /// The mode that applies to a subject, a context or the registry.
    ///
    /// # Errors
    /// [`RegistryError::INVALID_SUBJECT`].
    pub async fn registry_mode(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryMode, RegistryError> {
        self.features.schemas.registry_mode(subject).await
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
        self.features
            .schemas
            .set_registry_mode(subject, mode, force)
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
        self.features.schemas.reset_registry_mode(subject).await
    }

    /// The subjects that a topic's records must conform to; empty if it has none.
    ///
    /// # Errors
    /// If there is no such topic.
    pub async fn topic_schema(&self, topic: &TopicName) -> Result<TopicSchema, TopicSchemaError> {
        self.features.enforcement.topic_schema(topic).await
    }

    /// Binds a topic to subjects, in place of those that it had. When this returns, every node that is online
    /// checks the records that are produced to the topic. Stored records are not checked.
    ///
    /// # Errors
    /// If the topic or a subject does not exist, or the metadata cannot be written.
    pub async fn set_topic_schema(
        &self,
        topic: &TopicName,
        schema: &TopicSchema,
    ) -> Result<(), TopicSchemaError> {
        self.features
            .enforcement
            .set_topic_schema(topic, schema)
            .await
    }

    /// Stops checking the records of a topic. It is no error if the topic has no schema.
    ///
    /// # Errors
    /// If there is no such topic, or the metadata cannot be written.
    pub async fn delete_topic_schema(&self, topic: &TopicName) -> Result<(), TopicSchemaError> {
        self.features.enforcement.delete_topic_schema(topic).await
    }

    /// Decodes a record that was read from `topic`. A key or value that is not in the wire format, or cannot be
    /// decoded, stays as it is. The topic need not have a schema.
    ///
    /// # Errors
    /// [`FetchError::Closing`]; [`FetchError::TopicUnknown`] if the schema is unknown and there is no controller.
    pub async fn decode_record(
        &self,
        topic: &TopicName,
        record: Record,
    ) -> Result<DecodedRecord, FetchError> {
        self.features.enforcement.decode_record(topic, record).await
    }

    /// The latest committed record with this key in a compacted topic, and its partition. None if there is no
    /// such record, or if it is a tombstone. If the topic has a key subject, the key may be JSON or encoded.
    ///
    /// Without `partition`, all partitions are searched, because a producer may have chosen any.
    ///
    /// # Errors
    /// See [`LookupError`].
    pub async fn latest_value(
        &self,
        topic: &TopicName,
        key: &[u8],
        partition: Option<Partition>,
    ) -> Result<Option<(Partition, StoredRecord)>, LookupError> {
        self.features
            .enforcement
            .latest_value(topic, key, partition)
            .await
    }
}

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
