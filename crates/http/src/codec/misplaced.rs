//! Finds what a route would ignore. A misplaced option or a condition is refused, unless its value asks for nothing.
//! Any other parameter gets a warning.

use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{RefOr, Schema};

use crate::error::ApiError;
use crate::extract::cut;
use crate::warnings::Warning;
use pilgrimage_core::record::{DELIVER_AFTER, DELIVER_AT, TRACEPARENT};

const QUERY: &str = "the query";
const HEADER: &str = "a header";
/// The [`stem`]s of the names with which a sender says when its request must have no effect.
const CONDITIONS: [&str; 6] = [
    "expectedoffset",
    "ifmatch",
    "ifnonematch",
    "ifunmodifiedsince",
    "ifpreview",
    "dryrun",
];
/// A warning names at most so many parameters.
const NAMED: usize = 8;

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
            // The document leaves out one polyfill's spellings.
            if parameter.name == "lastEventId" {
                self.0.extend(
                    ["evs_last_event_id", "evs_buffer_size_limit"]
                        .map(|name| (name.to_owned(), QUERY)),
                );
            }
            // The routes that write records.
            if parameter.name == TRACEPARENT {
                self.0
                    .extend([DELIVER_AFTER, DELIVER_AT].map(|name| (name.to_owned(), HEADER)));
            }
        }
        let body = serde_json::to_string(&operation.request_body).unwrap_or_default();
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

    fn reads(&self, given: &str, from: &str) -> bool {
        let mut options = self.0.iter();
        options.any(|(name, place)| *place == from && is_spelling_of(given, name))
    }

    /// Refuses a header with a condition that nothing checks. [`crate::conditions`] has judged the standard ones.
    pub(crate) fn check_headers(&self, parts: &Parts) -> Result<(), ApiError> {
        for (name, value) in &parts.headers {
            let given = name.as_str();
            // This spares ordinary headers the allocations of `stem`.
            if !given.ends_with("offset") && !given.ends_with("run") {
                continue;
            }
            let (stem, value) = (stem(given), String::from_utf8_lossy(value.as_bytes()));
            if CONDITIONS.contains(&stem.as_str())
                && !self.reads(given, HEADER)
                && !asks_for_nothing(parts, &stem, Some(&value))
            {
                return Err(unchecked("header", given));
            }
        }
        Ok(())
    }

    /// Removes `dry_run=false` and its like from the query, because many routes refuse every unknown parameter.
    pub(crate) fn drop_idle_dry_run(&self, parts: &mut Parts) {
        let Some(query) = parts.uri.query() else {
            return;
        };
        let is_idle = |pair: &&str| {
            let (name, value) = split(pair);
            (name.ends_with("run") || name.ends_with("Run"))
                && stem(name) == "dryrun"
                && !self.reads(name, QUERY)
                && asks_for_nothing(parts, "dryrun", value)
        };
        if query.split('&').any(|it| is_idle(&it)) {
            let rest = Vec::from_iter(query.split('&').filter(|it| !is_idle(it)));
            if let Ok(uri) = format!("{}?{}", parts.uri.path(), rest.join("&")).parse() {
                parts.uri = uri;
            }
        }
    }

    /// Returns the warning for the case that the handler accepts the unknown parameters.
    pub(crate) fn check_query(&self, parts: &Parts) -> Result<Warning, ApiError> {
        let mut unknown = Vec::new();
        let pairs = parts.uri.query().unwrap_or_default().split('&').map(split);
        for (encoded, value) in pairs.filter(|(name, _)| !name.is_empty()) {
            let given = percent_decode_str(encoded).decode_utf8_lossy();
            if self.reads(&given, QUERY) {
                continue;
            }
            let given_stem = stem(&given);
            let value = value.map(|it| percent_decode_str(it).decode_utf8_lossy());
            let matters = !asks_for_nothing(parts, &given_stem, value.as_deref());
            // Workers that predate the field `timeout` send its spellings for `wait`.
            let means_wait = given_stem == "timeout" && parts.uri.path().ends_with("/acquire");
            if matters
                && !means_wait
                && let Some((name, place)) =
                    self.0.iter().find(|(name, _)| stem(name) == given_stem)
            {
                return Err(ApiError::invalid(format!(
                    "query parameter {} would have no effect: give {name} in {place}",
                    cut(&given)
                )));
            }
            if matters && CONDITIONS.contains(&given_stem.as_str()) {
                return Err(unchecked("query parameter", &given));
            }
            if unknown.len() < NAMED {
                unknown.push(cut(encoded).escape_default().to_string());
            }
        }
        let text = || {
            format!(
                "unknown query parameters were ignored: {}",
                unknown.join(", ")
            )
        };
        Ok(Warning((!unknown.is_empty()).then(text)))
    }
}

/// A parameter's name, and its value unless it is a bare flag.
fn split(pair: &str) -> (&str, Option<&str>) {
    pair.split_once('=')
        .map_or((pair, None), |(name, value)| (name, Some(value)))
}

/// Whether the request does what its sender wants although the option with this [`stem`] is ignored.
fn asks_for_nothing(parts: &Parts, stem: &str, value: Option<&str>) -> bool {
    let is_any = |words: &[&str]| {
        value.is_some_and(|it| {
            words
                .iter()
                .any(|word| it.trim().eq_ignore_ascii_case(word))
        })
    };
    let path = parts.uri.path();
    // The event stream of a group joins it and commits.
    let changes_nothing = (parts.method.is_safe()
        && !(path.starts_with("/v1/groups/") && path.ends_with("/events")))
        || path.starts_with("/v1/dry-run")
        || path.starts_with("/compatibility/");
    // Programs write an unset variable in these ways.
    let is_unset = is_any(&["", "null", "none", "undefined"]);
    match stem {
        "dryrun" => changes_nothing || is_unset || is_any(&["false", "0", "no", "off"]),
        "expectedoffset" | "ifmatch" | "ifunmodifiedsince" => is_unset,
        "ifnonematch" => changes_nothing || is_unset,
        "deliverafter" => is_unset || is_any(&["0", "0s", "0ms"]),
        _ => is_any(&[""]),
    }
}

fn unchecked(place: &str, name: &str) -> ApiError {
    let advice = match stem(name).as_str() {
        "dryrun" | "ifpreview" => "",
        _ => {
            "; a conditional append has expected_offset in the query of a topic's publish or records route"
        }
    };
    ApiError::invalid(format!(
        "this route cannot honour the {place} {}, so nothing was done{advice}",
        cut(name)
    ))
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
