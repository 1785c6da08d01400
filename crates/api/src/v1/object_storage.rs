//! Object storage: its state, and what topics and partitions have in it.

use serde::{Deserialize, Serialize};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

pub use pilgrimage_core::types::{TierPatch, TierSettings};

/// Media type of a backup.
pub const TAR: &str = "application/x-tar";
/// Response header of a backup: an estimate of the total size of its files, in bytes.
pub const HEADER_ESTIMATED_BYTES: &str = "pilgrimage-estimated-bytes";

/// The cluster's object store. Without one, `enabled` is the only field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectStore {
    /// Whether the responding node has an object store.
    pub enabled: bool,
    /// Its state.
    #[serde(flatten)]
    pub state: Option<ObjectStoreState>,
}

// A derived schema would require the fields of the state, or describe two alternatives.
impl PartialSchema for ObjectStore {
    fn schema() -> RefOr<Schema> {
        let mut schema = ObjectStoreState::schema();
        if let RefOr::T(Schema::Object(object)) = &mut schema {
            let enabled = ObjectBuilder::new()
                .schema_type(Type::Boolean)
                .description(Some("Whether the responding node has an object store."));
            object.properties.insert("enabled".into(), enabled.into());
            object.required = vec!["enabled".into()];
            object.description = Some(
                "The cluster's object store. Without one, `enabled` is the only field.".into(),
            );
        }
        schema
    }
}

impl ToSchema for ObjectStore {}

/// The state of an object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectStoreState {
    /// The store's URL.
    pub url: String,
    /// False while the cluster waits for all nodes to have the store.
    pub in_use: bool,
    /// Whether another cluster was restored from the store. This one no longer writes to it.
    pub taken_over: bool,
    /// Everything that was committed before this time (RFC 3339) can be restored; `null` before the first restore point.
    pub restorable_at: Option<String>,
    /// Milliseconds since then.
    pub restore_point_age_ms: Option<u64>,
    /// Milliseconds between two restore points.
    pub upload_interval_ms: u64,
    /// Bytes of records in the store.
    pub remote_bytes: u64,
    /// Why the last upload round failed, or why the store is not in use.
    pub error: Option<String>,
    /// The objects that were found corrupt or missing.
    pub corrupt_objects: Vec<String>,
}

/// What a topic has in the object store after an offload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Offloaded {
    /// Bytes in the store, over all partitions.
    pub remote_bytes: u64,
    /// One entry per partition, in order.
    pub partitions: Vec<OffloadedPartition>,
}

/// What a partition has in the object store after an offload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffloadedPartition {
    /// The partition's index.
    pub partition: u32,
    /// Bytes in the store.
    pub remote_bytes: u64,
    /// Offset after the last record in the store.
    pub uploaded_to: u64,
    /// First offset on disk. Older records are read from the store.
    pub local_start: u64,
}
