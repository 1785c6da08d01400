//! The JSON Schema of the file, derived from the OpenAPI document. It decides which fields are read, compared and
//! exported, so a new setting of the API needs no change here.

use pilgrimage::api::v1::setting_tables::Type;
use serde_json::{Value, json};

use super::model::{Kind, Settings, items};
use crate::output;

/// The keyword that says how a field's text is read, beyond its type. Its values follow.
pub(super) const READ_AS: &str = "x-read-as";
pub(super) const MILLISECONDS: &str = "milliseconds";
pub(super) const BYTES: &str = "bytes";
pub(super) const DURATION: &str = "duration";
pub(super) const DURATION_OR_NEVER: &str = "duration-or-never";

#[derive(Clone)]
pub(super) struct Format(pub(super) Value);

impl Format {
    pub(super) fn new() -> serde_json::Result<Self> {
        let document = serde_json::to_value(pilgrimage_http::document())?;
        let api = Api(&document["components"]["schemas"]);
        let sections = Kind::ALL.map(|kind| {
            let section = match kind {
                Kind::Acl => json!({"type": "array", "items": api.object(kind)}),
                _ => json!({"type": "object", "additionalProperties": api.object(kind)}),
            };
            (kind.section(), or_null(section))
        });
        let mut properties = Settings::from_iter(sections);
        properties.insert("$schema".into(), json!({"type": "string"}));
        Ok(Self(json!({
            "$schema": "http://json-schema.org/draft-07/schema#",
            "title": "Pilgrimage definitions",
            "type": "object",
            "properties": properties,
            "patternProperties": {"^x-": {"description": "Ignored, so that it can hold anchors."}},
            "additionalProperties": false,
        })))
    }

    /// The name and the schema of each field of a kind.
    pub(super) fn fields(&self, kind: Kind) -> impl Iterator<Item = (&String, &Value)> {
        let section = &self.0["properties"][kind.section()];
        let object = section.get("items");
        let object = object.unwrap_or(&section["additionalProperties"]);
        object["properties"].as_object().into_iter().flatten()
    }

    /// The settings in a node's description of an object, spelled as those of a file are after reading.
    pub(super) fn settings(&self, kind: Kind, description: &Value) -> Settings {
        let mut settings = Settings::new();
        for (name, schema) in self.fields(kind) {
            let millis = description[format!("{name}_ms")].as_u64();
            let value = match (schema[READ_AS].as_str(), millis) {
                (Some(DURATION | DURATION_OR_NEVER), Some(ms)) => output::millis(ms).into(),
                (Some(DURATION_OR_NEVER), None) => "never".into(),
                _ if name == "dead_letter" && description[name].is_null() => "".into(),
                _ if description[name].is_null() => kind.omitted_default(name).unwrap_or_default(),
                _ => description[name].clone(),
            };
            if !kind.is_secret(name) && (!value.is_null() || is_limit(name)) {
                settings.insert(name.clone(), value);
            }
        }
        sort_sets(kind, &mut settings);
        settings
    }
}

pub(super) fn sort_sets(kind: Kind, settings: &mut Settings) {
    for name in kind.names_of(Type::Set) {
        if let Some(Value::Array(items)) = settings.get_mut(name) {
            items.sort_by_key(Value::to_string);
            items.dedup();
        }
    }
}

/// A setting as people write it: `7d` and `256MiB` for numbers of milliseconds and bytes.
pub(super) fn readable(name: &str, value: &Value) -> Value {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match value.as_u64().filter(|number| *number != 0) {
        Some(ms) if name.ends_with("_ms") => output::millis(ms).into(),
        Some(bytes) if name.ends_with("_bytes") => units
            .into_iter()
            .find(|(_, size)| bytes.is_multiple_of(*size))
            .map_or(bytes.into(), |(unit, size)| {
                format!("{}{unit}", bytes / size).into()
            }),
        _ => value.clone(),
    }
}

/// Whether `null` is a value of this setting, and means no limit.
fn is_limit(name: &str) -> bool {
    name.trim_start_matches("local_").starts_with("retention_")
}

fn or_null(mut schema: Value) -> Value {
    let mut types = match schema["type"].take() {
        Value::Array(types) => types,
        one => vec![one],
    };
    types.push("null".into());
    schema["type"] = types.into();
    schema
}

/// `{env: NAME}` or `{file: PATH}`.
fn reference() -> Value {
    json!({
        "type": "object",
        "properties": {
            "env": {"type": "string", "description": "The environment variable that has the value."},
            "file": {"type": "string", "description": "The file that has the value, relative to this one."},
        },
        "additionalProperties": false,
        "minProperties": 1,
        "maxProperties": 1,
    })
}

fn text_or_reference() -> Value {
    json!({"anyOf": [{"type": "string"}, reference()]})
}

/// The schemas of the OpenAPI document, by name.
struct Api<'a>(&'a Value);

impl Api<'_> {
    fn object(&self, kind: Kind) -> Value {
        let named = |name: &str| self.inlined(&self.0[name]);
        let mut object = match kind {
            Kind::Schema => named("ConfigChange"),
            Kind::Topic => named("TopicPatch"),
            Kind::User => named("UserPatch"),
            Kind::Acl => return named("AclRule"),
            Kind::Queue => named("QueuePatch"),
            Kind::Subscription => named("SubscriptionPatch"),
            Kind::Schedule => named("ScheduleSettings"),
            Kind::Source => named("SourceSettings"),
        };
        object["description"] = format!("A {kind}. An omitted field keeps its value.").into();
        let fields = &mut object["properties"];
        for (name, schema) in fields.as_object_mut().into_iter().flatten() {
            let read_as = match kind.setting(name).map(|it| (it.value_type, it.default)) {
                Some((Type::Duration, "never")) => DURATION_OR_NEVER,
                Some((Type::Duration, _)) => DURATION,
                Some((Type::Millis, _)) => MILLISECONDS,
                Some((Type::Bytes, _)) => BYTES,
                _ => continue,
            };
            schema[READ_AS] = read_as.into();
            if matches!(read_as, MILLISECONDS | BYTES) {
                schema["type"] = json!(["integer", "string"]);
            }
            if is_limit(name) {
                *schema = or_null(schema.take());
            }
        }
        match kind {
            Kind::Schema => {
                let mut version = named("SchemaDefinition");
                version["properties"]["schema"] = text_or_reference();
                fields["versions"] = json!({"type": "array", "items": version, "description": "The subject's schemas, oldest first."});
                object["required"] = json!(["versions"]);
            }
            Kind::Topic => {
                fields["schema"] = named("TopicSchema");
                fields["autoscaling"] = named("TopicAutoscaling");
                for name in ["schema", "autoscaling"] {
                    fields[name]["minProperties"] = 1.into();
                }
            }
            Kind::Subscription | Kind::Queue | Kind::Schedule | Kind::Source | Kind::Acl => {}
            Kind::User => fields["password"] = reference(),
        }
        or_null(object)
    }

    /// A schema without references, without unknown fields, and without `null` for an absent field.
    fn inlined(&self, schema: &Value) -> Value {
        let target = schema["$ref"].as_str().and_then(|it| it.rsplit('/').next());
        let choices = items(&schema["oneOf"]).iter();
        let choices = choices.filter(|it| it["type"] != "null");
        let choices = Vec::from_iter(choices.map(|it| self.inlined(it)));
        let mut inlined = match (target, choices.as_slice()) {
            (Some("Secret"), _) => text_or_reference(),
            (Some(name), _) => self.inlined(&self.0[name]),
            (None, []) => json!({}),
            (None, [one]) => one.clone(),
            (None, _) => json!({"anyOf": choices}),
        };
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            inlined[keyword] = match (keyword.as_str(), value) {
                ("type", Value::Array(types)) => {
                    types.iter().find(|it| *it != "null").cloned().into()
                }
                ("properties", Value::Object(fields)) => {
                    inlined["additionalProperties"] = false.into();
                    let fields = fields.iter();
                    fields.map(|(name, it)| (name, self.inlined(it))).collect()
                }
                ("items" | "additionalProperties", Value::Object(_)) => self.inlined(value),
                ("type" | "description" | "enum" | "required" | "minimum" | "maximum", _) => {
                    value.clone()
                }
                _ => continue,
            };
        }
        inlined
    }
}
