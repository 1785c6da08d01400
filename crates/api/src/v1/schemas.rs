//! The schema registry, and the schemas of topics.

pub use crate::schema::{
    CompatibilityLevel, CompatibilityPolicy, CompatibilityReport, RegistryConfig, RegistryError,
    RegistryMode, SchemaDefinition, SchemaReference, SchemaType, SchemaVersion, SubjectBinding,
    TopicSchema, VersionId,
};

/// Media type of the schema registry's responses.
pub const SCHEMA_REGISTRY: &str = "application/vnd.schemaregistry.v1+json";
