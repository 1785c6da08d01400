//! Settings of topics, queues, subscriptions, schedules and sources as people write them, and as a `GET` returns them.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequest;
use axum::http::Request;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::json_in::not_json;
use crate::App;
use crate::error::ApiError;
use crate::extract::{cut, json_body, parse};
use pilgrimage_api::v1::setting_tables::{self, Setting, Type};
use pilgrimage_api::v1::{QueuePatch, ScheduleSettings, SourceSettings, SubscriptionPatch};
use pilgrimage_core::types::{TopicPatch, duration_hint, parse_size, parse_span};
use pilgrimage_schema::nesting::parse_json;

type Fields = Map<String, Value>;

/// Levels of objects and arrays in a body.
const MAX_DEPTH: usize = 16;
/// The same for a body with a record.
const RECORD_DEPTH: usize = 100;

/// A body that changes settings.
pub(crate) trait Patch: DeserializeOwned {
    /// Fields of a description that are not settings. They are ignored.
    const READ_ONLY: &[&str];
    /// The table of its kind of object, if that has one.
    const TABLE: &[Setting] = &[];

    /// The canonical form of a field. By default, it turns a description's `NAME_ms` into the duration `NAME`.
    fn canonical(name: String, value: Value) -> Result<(String, Value), ApiError> {
        let mut durations = Self::TABLE
            .iter()
            .filter(|it| it.value_type == Type::Duration);
        let setting = durations.find(|it| name.strip_suffix("_ms") == Some(it.name));
        Ok(match (setting, value) {
            (Some(it), Value::Number(millis)) => (it.name.into(), format!("{millis}ms").into()),
            (Some(it), value) => (it.name.into(), value),
            (None, value) => (name, value),
        })
    }
}

impl Patch for TopicPatch {
    const TABLE: &[Setting] = setting_tables::TOPIC;
    const READ_ONLY: &[&str] = &[
        "name",
        "id",
        "created_at",
        "compaction",
        "local_bytes",
        "remote_bytes",
    ];

    fn canonical(name: String, value: Value) -> Result<(String, Value), ApiError> {
        let number = |text: &str, parsed: Option<u64>, example: &str| {
            let number = parsed.or_else(|| text.parse().ok()).map(Value::from);
            number.ok_or_else(|| {
                let (name, text) = (cut(&name), cut(text));
                ApiError::invalid(format!("{name} {text:?} is not a number or {example}"))
            })
        };
        let value = match value {
            // Kafka's way to say "unbounded".
            value if value == -1 && name.trim_start_matches("local_").starts_with("retention_") => {
                Value::Null
            }
            Value::String(text) if name.ends_with("_ms") => {
                let millis = parse_span(&text).and_then(|span| span.as_millis().try_into().ok());
                number(
                    &text,
                    millis,
                    &format!("a duration such as 7d or 1h30m{}", duration_hint(&text)),
                )?
            }
            Value::String(text) if name.ends_with("_bytes") => {
                number(&text, parse_size(&text), "a size such as 512MiB")?
            }
            Value::String(text) if name == "cleanup" => {
                text.replace(' ', "").to_ascii_lowercase().into()
            }
            Value::String(text) => text.to_ascii_lowercase().into(),
            value => value,
        };
        Ok((name, value))
    }
}

impl Patch for QueuePatch {
    const TABLE: &[Setting] = setting_tables::QUEUE;
    const READ_ONLY: &[&str] = &[
        "queue",
        "counts",
        "pending_dead_letters",
        "partitions",
        "warning",
        "paused",
        "dying",
        "dead_letter_error",
        "exits",
        "oldest_lock_ms",
        "provisional",
        "report",
    ];
}

impl Patch for SubscriptionPatch {
    const TABLE: &[Setting] = setting_tables::SUBSCRIPTION;
    const READ_ONLY: &[&str] = &[
        "name",
        "secret",
        "state",
        "paused_reason",
        "warning",
        "redacted",
        "header_count",
        "dead_letter",
        "owner",
        "created_at",
        "previous_secret_expires_at",
        "backlog",
        "counts",
        "pending_dead_letters",
        "node",
        "delivered",
        "failed",
        "rate",
        "last_error",
        "recent_attempts",
    ];
}

impl Patch for SourceSettings {
    const TABLE: &[Setting] = setting_tables::SOURCE;
    const READ_ONLY: &[&str] = &[
        "name",
        "path",
        "secret_count",
        "owner",
        "created_at",
        "may_change",
        "may_delete",
        "accepted",
        "duplicates",
        "refused",
        "last_accepted_at",
        "warning",
        "recent_refusals",
        "refused_events",
        "notice",
        "missing",
    ];

    fn canonical(name: String, value: Value) -> Result<(String, Value), ApiError> {
        let value = match (name.as_str(), value) {
            ("verify" | "encoding", Value::String(word)) => Value::from(word.to_ascii_lowercase()),
            // Serde's refusal of a single secret would quote it.
            ("secrets", one @ (Value::String(_) | Value::Number(_))) => Value::Array(vec![one]),
            (_, value) => value,
        };
        Ok((name, value))
    }
}

/// Parses settings. Serde's refusal of an unknown one would list the fields of `T`, which may be only a part of `table`.
fn strict<T: DeserializeOwned>(table: &[Setting], body: &[u8]) -> Result<T, ApiError> {
    let parsed = parse(body);
    if parsed.is_err() && !table.is_empty() {
        let given: BTreeMap<String, IgnoredAny> = parse(body).unwrap_or_default();
        for name in given.keys() {
            setting_tables::check_name(table, name).map_err(|it| not_json(&it))?;
        }
    }
    parsed
}

/// A body with settings; none if it is empty.
pub(crate) struct Settings<T>(pub(crate) Option<T>);

impl<T: Patch> FromRequest<Arc<App>> for Settings<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request<Body>, app: &Arc<App>) -> Result<Self, ApiError> {
        let body = json_body(request, app).await?;
        body.map(|body| patch(&body)).transpose().map(Self)
    }
}

/// The settings of a queue, which may be a description that is sent back.
pub(crate) fn queue_patch(body: &[u8]) -> Result<QueuePatch, ApiError> {
    let fields = match parse_json(body, MAX_DEPTH) {
        Ok(Value::Object(fields)) => fields,
        _ => Fields::new(),
    };
    // Only a description that is sent back may have it.
    if fields.contains_key("paused") && !fields.contains_key("queue") {
        return Err(ApiError::invalid(
            "paused is not a setting: POST to the queue's /pause or /resume",
        ));
    }
    patch(body).map_err(|error| {
        // Serde does not say which field has the wrong type.
        let is_invalid = |(name, value): &(&String, &Value)| {
            let alone = Fields::from_iter([(name.to_string(), (*value).clone())]);
            setting_tables::QUEUE
                .iter()
                .any(|it| it.name == name.as_str())
                && serde_json::from_value::<QueuePatch>(alone.into()).is_err()
        };
        match fields.iter().find(is_invalid) {
            Some((name, _)) => error.with_advice(&format!("check {name}")),
            None => error,
        }
    })
}

/// The settings of a subscription, and whether the body is a description. Any other body may hold only settings,
/// because fields such as `state` and `dead_letter` look like ones that could be set.
pub(crate) fn subscription(body: &[u8]) -> Result<(SubscriptionPatch, bool), ApiError> {
    let given = parse_json(body, MAX_DEPTH).unwrap_or_default();
    if given.get("created_at").is_none() {
        return Ok((strict(setting_tables::SUBSCRIPTION, body)?, false));
    }
    if given.get("redacted") == Some(&Value::Bool(true)) {
        return Err(ApiError::invalid(
            "a redacted description lacks the url's path and the filter: send only the settings to change",
        ));
    }
    Ok((patch(body)?, true))
}

/// Whether a subscription's description has a `secret`. That is no setting there, because it may be outdated.
pub(crate) fn has_secret(description: &[u8]) -> bool {
    parse_json(description, MAX_DEPTH).is_ok_and(|it| it["secret"].is_string())
}

/// The settings of a schedule, and the JSON of its record, which may have any form that a write takes.
pub(crate) fn schedule(body: &[u8]) -> Result<(ScheduleSettings, String), ApiError> {
    const READ_ONLY: [&str; 14] = [
        "name",
        "state",
        "error",
        "owner",
        "created_at",
        "next_time",
        "next_times",
        "last_time",
        "written",
        "skipped",
        "node",
        "may_change",
        "may_run",
        "may_delete",
    ];
    #[derive(serde::Deserialize)]
    struct Exact {
        record: Box<RawValue>,
    }

    let strict_error = match strict::<ScheduleSettings>(setting_tables::SCHEDULE, body) {
        Ok(settings) => {
            let record = serde_json::to_string(&settings.record).unwrap_or_default();
            return Ok((settings, record));
        }
        Err(error) => error,
    };
    let (Ok(Exact { record }), Ok(Value::Object(mut fields))) =
        (parse(body), parse_json(body, RECORD_DEPTH))
    else {
        return Err(strict_error);
    };
    fields.retain(|name, _| !READ_ONLY.contains(&name.as_str()));
    fields.insert("record".into(), Fields::new().into());
    if let Some(Value::String(missed)) = fields.get_mut("missed") {
        missed.make_ascii_lowercase();
    }
    if let Some(millis) = fields.remove("every_ms")
        && fields
            .insert("every".into(), format!("{millis}ms").into())
            .is_some()
    {
        return Err(ApiError::invalid("give every or every_ms, not both"));
    }
    let body = Value::Object(fields).to_string();
    let settings = strict(setting_tables::SCHEDULE, body.as_bytes())?;
    Ok((settings, record.get().to_owned()))
}

pub(crate) fn patch<T: Patch>(body: &[u8]) -> Result<T, ApiError> {
    let strict_error = match strict(T::TABLE, body) {
        Ok(patch) => return Ok(patch),
        Err(error) => error,
    };
    let Ok(Value::Object(given)) = parse_json(body, MAX_DEPTH) else {
        return Err(strict_error);
    };
    let mut fields = Fields::new();
    for (name, value) in given.clone() {
        if !T::READ_ONLY.contains(&name.as_str()) {
            let (name, value) = T::canonical(name, value)?;
            if fields.insert(name.clone(), value).is_some() {
                return Err(ApiError::invalid(format!(
                    "give {name} or {name}_ms, not both"
                )));
            }
        }
    }
    match fields == given {
        true => Err(strict_error),
        false => strict(T::TABLE, Value::Object(fields).to_string().as_bytes()),
    }
}
