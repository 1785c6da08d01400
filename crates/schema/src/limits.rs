//! Bounds on schemas and on the data that is checked against them.

/// The text of one schema.
pub const SCHEMA_BYTES: usize = 1 << 20;
/// Levels of JSON objects and arrays, or of Protobuf messages, in a schema's text.
pub(crate) const SCHEMA_DEPTH: usize = 100;
/// Levels of objects and arrays in a record.
pub const DATA_DEPTH: usize = 64;
/// The longest chain of references.
pub(crate) const REFERENCE_DEPTH: usize = 16;
/// The schemas that one schema uses, directly or not.
pub const IMPORTS: usize = 256;
/// Their texts together.
pub(crate) const IMPORT_BYTES: usize = 4 << 20;
/// The JSON of one decoded record.
pub(crate) const DECODED_BYTES: usize = 16 << 20;
/// The messages of one compatibility check.
pub(crate) const MESSAGES: usize = 20;
/// A subject's name with its context, or the name of a reference.
pub(crate) const NAME_BYTES: usize = 512;
/// A schema's metadata and rules together.
pub(crate) const METADATA_BYTES: usize = 64 << 10;
/// The schemas of one list. Many versions can share one schema, so the registry's size does not bound it.
pub(crate) const LIST_BYTES: usize = 16 << 20;
/// All entries of the registry. Every node holds them in memory.
pub(crate) const REGISTRY_BYTES: usize = 256 << 20;
