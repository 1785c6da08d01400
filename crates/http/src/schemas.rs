//! OpenAPI schemas of bodies and headers that have no wire type, and corrections to derived ones.
#![allow(
    dead_code,
    reason = "the types only describe what handlers read and write"
)]

use utoipa::openapi::schema::{
    ArrayBuilder, KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type,
};
use utoipa::openapi::{Object, OpenApi, Ref, RefOr};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use super::consume::actions::{RejectBody, RenewBody};
use super::consume::exchange::Losses;
use super::error::ProblemMembers;
use super::fetch::position::Gap;
use pilgrimage_api::v1::{
    Ack, CompactionStatus, FindingDetails, FindingKind, JobCompletion, ObjectStoreState,
    PartitionTiers, Produced, ProducedBatches, QueueConfigPatch, QueueDetails, QueueExits,
    QueueItem, RedriveOutcome, RefusedResult, ReleaseWithReason, Snooze, StreamAck,
};

use pilgrimage_core::types::{
    CleanupPatch, CleanupPolicy, CleanupSettings, TierPatch, TierSettings,
};

/// A body of raw bytes. `Vec<u8>` would be described as a JSON array of integers.
pub(super) struct Binary;

impl PartialSchema for Binary {
    fn schema() -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::Binary);
        let schema = ObjectBuilder::new().schema_type(Type::String);
        schema.format(Some(format)).into()
    }
}

impl ToSchema for Binary {}

/// The response to a produce request: `Produced` for JSON and CloudEvents, `StreamAck` for NDJSON and
/// `ProducedBatches` for binary batches.
#[derive(ToSchema, serde::Serialize)]
#[serde(untagged)]
pub(super) enum ProduceResponse {
    Records(Produced),
    Stream(StreamAck),
    Batches(ProducedBatches),
}

/// The response to a publish. It has no position with `acks=none`, or for an empty batch of CloudEvents.
#[derive(ToSchema)]
pub(super) struct Accepted {
    #[schema(nullable = false)]
    partition: Option<u32>,
    #[schema(nullable = false)]
    offset: Option<u64>,
    #[schema(nullable = false)]
    timestamp: Option<i64>,
    durability: Ack,
}

/// A CloudEvent in the JSON format of version 1.0, which requires `specversion`, `id`, `source` and
/// `type`. Other members are further attributes.
#[derive(ToSchema)]
pub(super) struct CloudEvent {
    #[schema(required = false)]
    specversion: String,
    #[schema(required = false)]
    id: String,
    #[schema(required = false)]
    source: String,
    #[schema(required = false)]
    r#type: String,
    datacontenttype: Option<String>,
    data: Option<serde_json::Value>,
    data_base64: Option<String>,
}

/// A list of CloudEvents.
pub(super) struct CloudEventBatch;

impl PartialSchema for CloudEventBatch {
    fn schema() -> RefOr<Schema> {
        // Without `items`, openapi-python-client skips this body. With them, it generates an
        // `isinstance` check that raises for every body of the operation.
        let schema = ObjectBuilder::new().schema_type(Type::Array);
        schema.description(Some("A list of `CloudEvent`.")).into()
    }
}

impl ToSchema for CloudEventBatch {}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct ValuesHeader {
    /// With `exact`, a record in an `application/json` response also has `value_base64` if its value is
    /// a JSON string, a JSON `null`, or JSON with white space around it. In NDJSON, it has `format` and
    /// `value_verbatim` where a write needs them to store the same value.
    #[param(rename = "Pilgrimage-Values", nullable = false)]
    values: Option<String>,
}

/// The cluster's object store. Without one, `enabled` is the only field.
#[derive(ToSchema)]
pub(super) struct ObjectStore {
    /// Whether the responding node has an object store.
    enabled: bool,
}

/// Where a topic's records are stored.
#[derive(ToSchema)]
struct TopicBytes {
    /// Bytes on the leaders' disks, over all partitions. The description of one untiered topic lacks it.
    local_bytes: u64,
    /// Bytes in the object store, over all partitions.
    remote_bytes: u64,
}

/// What a worker of jobs adds to an acquire.
#[derive(ToSchema)]
struct JobTerms {
    /// Each delivery ends this long after it began, at most 7 days, whatever its `lock_ms` and its renewals are. It needs
    /// cluster level 9.
    timeout: Option<String>,
    /// Asks for the list of this name. It needs cluster level 9.
    last_attempts: bool,
}

#[derive(ToSchema)]
struct LastAttempts {
    /// With `last_attempts` or `timeout`, the tokens of the deliveries after whose failure their messages are dead.
    last_attempts: Vec<String>,
}

/// Adds optional fields to the schemas of released types, which cannot gain fields in Rust, and on whose names
/// generated clients depend. `ObjectStore` gets those that it has only with a store.
pub(super) fn add_later_fields(document: &mut OpenApi) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    schemas.insert(CleanupPolicy::name().into(), CleanupPolicy::schema());
    schemas.insert(CompactionStatus::name().into(), CompactionStatus::schema());
    schemas.insert(QueueExits::name().into(), QueueExits::schema());
    schemas.insert(FindingKind::name().into(), FindingKind::schema());
    schemas.insert(Gap::name().into(), Gap::schema());
    schemas.insert(Snooze::name().into(), Snooze::schema());
    let snoozes = ArrayBuilder::new()
        .items(Ref::from_schema_name(Snooze::name()))
        .description(Some(
            "Messages to put off without spending a delivery; a bare token is accepted.",
        ));
    schemas.insert(JobCompletion::name().into(), JobCompletion::schema());
    schemas.insert(RefusedResult::name().into(), RefusedResult::schema());
    let completions = ArrayBuilder::new()
        .items(Ref::from_schema_name(JobCompletion::name()))
        .description(Some("Jobs to accept with their results."));
    let actions = ObjectBuilder::new()
        .property("snooze", snoozes)
        .property("complete", completions);
    let gaps = ArrayBuilder::new()
        .items(Ref::from_schema_name(Gap::name()))
        .description(Some(
            "With `trimmed=skip`, the deleted offsets that were skipped.",
        ));
    let gaps = ObjectBuilder::new().property("gaps", gaps);
    let status = ObjectBuilder::new().property(
        "compaction",
        Ref::from_schema_name(CompactionStatus::name()),
    );
    let address = ObjectBuilder::new()
        .schema_type(Type::String)
        .description(Some(
            "The `HOST:PORT` that is advertised to Kafka clients; absent without that listener.",
        ));
    let named = ObjectBuilder::new()
        .additional_properties(Some(ObjectBuilder::new().schema_type(Type::String)))
        .description(Some(
            "The advertised `HOST:PORT` of each named Kafka listener; absent without any.",
        ));
    let kafka = ObjectBuilder::new()
        .property("kafka_address", address)
        .property("kafka_listeners", named);
    let carried =
        ObjectBuilder::new().property("acknowledge", Ref::from_schema_name("AcknowledgeRequest"));
    let dead_letters = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .description(Some(
            "With `dead_letter`, the number of acknowledged lines that are stored in that topic.",
        ));
    let dead_letters = ObjectBuilder::new().property("dead_lettered", dead_letters);
    for (name, mut more) in [
        ("ClusterNode", kafka.into()),
        ("Finding", FindingDetails::schema()),
        ("AcknowledgeRequest", actions.into()),
        ("Acknowledged", refused_results().into()),
        ("Acquired", refused_results().into()),
        ("AcquireRequest", carried.into()),
        ("Acquired", acknowledgement_results().into()),
        ("AcquireRequest", JobTerms::schema()),
        ("Acquired", LastAttempts::schema()),
        ("Acquired", Losses::schema()),
        ("Acknowledged", Losses::schema()),
        ("Reject", RejectBody::schema()),
        ("Renew", RenewBody::schema()),
        ("Topic", status.into()),
        ("Topic", CleanupSettings::schema()),
        ("Topic", TierSettings::schema()),
        ("Topic", TopicBytes::schema()),
        ("TopicPatch", CleanupPatch::schema()),
        ("TopicPatch", TierPatch::schema()),
        ("PartitionInfo", PartitionTiers::schema()),
        ("ObjectStore", ObjectStoreState::schema()),
        ("Problem", ProblemMembers::schema()),
        ("Queue", QueueDetails::schema()),
        ("QueuePatch", QueueConfigPatch::schema()),
        ("QueueSummary", QueueItem::schema()),
        ("RecordPage", gaps.into()),
        ("Redriven", RedriveOutcome::schema()),
        ("Release", ReleaseWithReason::schema()),
        ("StreamAck", dead_letters.into()),
    ] {
        if let (Some(object), Some(more)) = (
            schemas.get_mut(name).and_then(own_fields),
            own_fields(&mut more),
        ) {
            object
                .properties
                .extend(std::mem::take(&mut more.properties));
        }
    }
}

fn refused_results() -> ObjectBuilder {
    let refused = ArrayBuilder::new()
        .items(Ref::from_schema_name(RefusedResult::name()))
        .description(Some("The results of `complete` that are not stored, apart from those whose tokens are `lost`."));
    ObjectBuilder::new().property("refused", refused)
}

fn acknowledgement_results() -> ObjectBuilder {
    let of = |kind: Type| ObjectBuilder::new().schema_type(kind);
    let count = of(Type::Integer).description(Some(
        "With `acknowledge`, the number of acknowledgements that were committed.",
    ));
    let error = of(Type::String).description(Some(
        "Why no messages could be acquired, although the acknowledgements were committed.",
    ));
    let lost = ArrayBuilder::new().items(of(Type::String)).description(Some(
        "With `acknowledge`, the tokens that are no longer valid. If there are any, the request does not wait.",
    ));
    ObjectBuilder::new()
        .property("acknowledged", count)
        .property("acquire_error", error)
        .property("lost", lost)
}

/// The fields of a struct, without those that it flattens.
fn own_fields(schema: &mut RefOr<Schema>) -> Option<&mut Object> {
    match schema {
        RefOr::T(Schema::Object(object)) => Some(object),
        RefOr::T(Schema::AllOf(parts)) => parts.items.iter_mut().find_map(own_fields),
        _ => None,
    }
}

/// Removes the `default` that `#[serde(default)]` on a struct gives each field. Those are empty values,
/// and openapi-typescript makes a field with a default required.
pub(super) fn remove_defaults(document: &mut OpenApi) {
    let components = document.components.iter_mut();
    for schema in components.flat_map(|all| all.schemas.values_mut()) {
        let RefOr::T(Schema::Object(object)) = schema else {
            continue;
        };
        for field in object.properties.values_mut() {
            match field {
                RefOr::T(Schema::Object(field)) => field.default = None,
                RefOr::T(Schema::Array(field)) => field.default = None,
                RefOr::T(Schema::OneOf(field)) => field.default = None,
                RefOr::Ref(field) => field.default = None,
                RefOr::T(_) => {}
            }
        }
    }
}
