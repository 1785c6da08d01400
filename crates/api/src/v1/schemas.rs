//! The schema registry, and the schemas of topics.

pub use pilgrimage_schema::{
    CompatibilityLevel, CompatibilityPolicy, CompatibilityReport, RegistryConfig, RegistryError,
    RegistryMode, SCHEMA_REGISTRY, SchemaDefinition, SchemaReference, SchemaType, SchemaVersion,
    SubjectBinding, TopicSchema, VersionId,
};
