//! Refuses a query parameter that names an option of its route which the route does not read from the query.

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{RefOr, Schema};

use super::query::pairs;
use crate::error::ApiError;
use crate::extract::cut;
use pilgrimage_core::record::{DELIVER_AFTER, DELIVER_AT, TRACEPARENT};

const QUERY: &str = "the query";
const HEADER: &str = "a header";

/// The options of a route, each with where it belongs.
#[derive(Default)]
pub(crate) struct RouteOptions(Vec<(String, &'static str)>);

impl RouteOptions {
    /// Adds those that the OpenAPI document gives an operation.
    pub(crate) fn add(&mut self, operation: &Operation, schemas: &[(String, RefOr<Schema>)]) {
        for parameter in operation.parameters.iter().flatten() {
            let RefOr::T(parameter) = parameter else {
                continue;
            };
            match parameter.parameter_in {
                ParameterIn::Query => self.0.push((parameter.name.clone(), QUERY)),
                ParameterIn::Header => self.0.push((parameter.name.clone(), HEADER)),
                _ => {}
            }
            // The routes that write records.
            if parameter.name == TRACEPARENT {
                self.0
                    .extend([DELIVER_AFTER, DELIVER_AT].map(|name| (name.to_owned(), HEADER)));
            }
        }
        let body = serde_json::to_string(&operation.request_body).unwrap_or_default();
        // The released type lacks this field, which only the finished document has.
        if body.contains("/schemas/AcquireRequest\"") {
            self.0.push(("acknowledge".to_owned(), "the body"));
        }
        for (name, schema) in schemas {
            if let RefOr::T(Schema::Object(object)) = schema
                && body.contains(&format!("/schemas/{name}\""))
            {
                self.0.extend(
                    object
                        .properties
                        .keys()
                        .map(|field| (field.clone(), "the body")),
                );
            }
        }
    }

    pub(crate) fn check(&self, uri: &Uri) -> Result<(), ApiError> {
        for (given, _) in pairs(uri).filter(|_| !self.0.is_empty()) {
            let given = percent_decode_str(given).decode_utf8_lossy();
            if self
                .0
                .iter()
                .any(|(name, place)| *place == QUERY && is_spelling_of(&given, name))
            {
                continue;
            }
            let given_stem = stem(&given);
            if let Some((name, place)) = self.0.iter().find(|(name, _)| stem(name) == given_stem) {
                return Err(ApiError::invalid(format!(
                    "query parameter {} would have no effect: give {name} in {place}",
                    cut(&given)
                )));
            }
        }
        Ok(())
    }
}

/// Only the registry has names in camel case. Confluent's Python client writes `deletedOnly` as `deleted_only`.
pub(crate) fn is_spelling_of(given: &str, name: &str) -> bool {
    given == name || (name.contains(char::is_uppercase) && stem(given) == stem(name))
}

/// What the spellings of a name have in common.
fn stem(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace(['-', '_'], "");
    let stem = name.trim_start_matches("pilgrimage");
    stem.trim_end_matches("ms").to_owned()
}
