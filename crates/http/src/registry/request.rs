//! The bodies of requests to the registry.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequest;
use axum::http::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::call::{Call, Refusal};
use super::protocol::check_body_type;
use crate::App;
use crate::codec::body::read_admitted;
use crate::codec::text::as_utf8;
use crate::extract::parse;
use pilgrimage_api::v1::{RegistryError, SchemaDefinition, SchemaReference, SchemaType};
use pilgrimage_broker::budget::Share;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::Code;
use pilgrimage_schema::nesting::parse_json;
use pilgrimage_schema::registry::{Requested, parse_guid};
use pilgrimage_schema::{SubjectName, limits};

/// Room for the largest schema, escaped.
const BODY_BYTES: usize = 4 * limits::SCHEMA_BYTES;

/// A JSON body, with its share of the memory for requests.
pub(super) struct Json<T>(pub(super) T, pub(super) Share);

fn unprocessable(message: impl Into<String>) -> RegistryError {
    RegistryError::new(422, message)
}

impl<T: DeserializeOwned> FromRequest<Arc<App>> for Json<T> {
    type Rejection = Refusal;
    async fn from_request(request: Request<Body>, app: &Arc<App>) -> Result<Self, Refusal> {
        let (parts, body) = request.into_parts();
        check_body_type(&parts.headers)?;
        let (bytes, share) = match read_admitted(
            &parts.headers,
            body,
            BODY_BYTES,
            Some(&app.admission.budgets().requests.of_caller()),
            parts.extensions.get(),
        )
        .await
        {
            Err(error) if error.problem().code == Code::TooLarge => {
                let message = format!(
                    "A schema must not be larger than {} KiB",
                    limits::SCHEMA_BYTES >> 10
                );
                return Err(RegistryError::new(RegistryError::TOO_LARGE, message).into());
            }
            read => read?,
        };
        let parsed =
            parse(&as_utf8(bytes)?).map_err(|error| unprocessable(&error.problem().detail))?;
        Ok(Self(parsed, share))
    }
}

/// A schema to register, look up or check.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaRequest {
    /// The schema's text, as a JSON string. Protobuf may also be a `FileDescriptorProto` in base64.
    schema: String,
    /// Its language; absent means Avro.
    #[schema(value_type = Option<SchemaType>)]
    schema_type: Option<String>,
    /// The registered schemas that it uses.
    references: Option<Vec<SchemaReference>>,
    /// Tags and properties, which the registry keeps for clients. Absent means those of the latest version, and `{}` none.
    #[schema(value_type = Option<Value>)]
    metadata: Option<Box<RawValue>>,
    /// Rules, which clients run and the registry only keeps. They are inherited as metadata is.
    #[schema(value_type = Option<Value>)]
    rule_set: Option<Box<RawValue>>,
    /// In import mode, the id to give it.
    id: Option<i32>,
    /// In import mode, the version to give it.
    version: Option<i32>,
    /// In import mode, the GUID to give it.
    guid: Option<String>,
}

fn bounded(field: &str, json: Option<Box<RawValue>>) -> Result<Option<Value>, RegistryError> {
    let parsed = json.map(|json| parse_json(json.get().as_bytes(), limits::DATA_DEPTH));
    parsed
        .transpose()
        .map_err(|why| unprocessable(format!("{field}: {why}")))
}

impl SchemaRequest {
    /// Checks that the caller may do `operation` on the path's subject, and may read the references.
    pub(super) async fn authorize(
        self,
        call: &Call,
        operation: Operation,
    ) -> Result<Requested, Refusal> {
        let subject = call.subject(operation).await?;
        let schema_type = self
            .schema_type
            .map(|text| text.parse::<SchemaType>())
            .transpose();
        let references = self.references.unwrap_or_default();
        // The registry refuses more than these, and invalid names, with a better message.
        for reference in references.iter().take(limits::IMPORTS) {
            if let Ok(target) = SubjectName::parse_in(subject.context(), &reference.subject) {
                call.require(Operation::Read, &target).await?;
            }
        }
        // Clients write 0 or -1 for none.
        let positive =
            |number: Option<i32>| number.filter(|number| 0 < *number).map(i32::unsigned_abs);
        let schema_type = schema_type.map_err(|error| unprocessable(error.message))?;
        let mut definition = SchemaDefinition::new(schema_type.unwrap_or_default(), self.schema);
        definition.references = references;
        definition.metadata = bounded("metadata", self.metadata)?;
        definition.rule_set = bounded("ruleSet", self.rule_set)?;
        let guid = self.guid.filter(|guid| !guid.is_empty());
        Ok(Requested {
            subject,
            definition,
            normalize: call.flag("normalize"),
            id: positive(self.id),
            version: positive(self.version),
            guid: guid.as_deref().map(parse_guid).transpose()?,
        })
    }
}
