//! OpenAPI schemas of bodies and headers that have no wire type, and corrections to derived ones.
#![allow(
    dead_code,
    reason = "the types only describe what handlers read and write"
)]

use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type};
use utoipa::openapi::{OpenApi, RefOr};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use pilgrimage_api::v1::{Ack, Produced, ProducedBatches, StreamAck};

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
