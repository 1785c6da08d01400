//! The registry's public types. Their JSON is that of Confluent's REST API.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::RegistryError;

/// Media type of the schema registry's responses.
pub const SCHEMA_REGISTRY: &str = "application/vnd.schemaregistry.v1+json";

/// Defines an enum whose variants have upper-case names in JSON, and parse in any case.
macro_rules! named {
    ($(#[$meta:meta])* $name:ident, $code:expr, $what:literal {
        $($(#[$about:meta])* $variant:ident = $text:literal,)+
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$about])* $variant,)+
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $text,)+
                })
            }
        }

        impl FromStr for $name {
            type Err = RegistryError;
            fn from_str(text: &str) -> Result<Self, RegistryError> {
                match text.trim().to_ascii_uppercase().replace('-', "_").as_str() {
                    $($text => Ok(Self::$variant),)+
                    _ => {
                        let [valid @ .., last] = [$($text),+].map(str::to_ascii_lowercase);
                        let (what, valid) = ($what, valid.join(", "));
                        let message = format!("Invalid {what}. Valid values are {valid}, and {last}");
                        Err(RegistryError::new($code, message))
                    }
                }
            }
        }
    };
}

named! {
    /// The language of a schema.
    SchemaType, RegistryError::INVALID_SCHEMA, "schema type" {
        /// Apache Avro.
        #[default]
        Avro = "AVRO",
        /// JSON Schema.
        Json = "JSON",
        /// Protocol Buffers.
        Protobuf = "PROTOBUF",
    }
}

named! {
    /// The rule that a new version of a subject must meet.
    CompatibilityLevel, RegistryError::INVALID_LEVEL, "compatibility level" {
        /// No check.
        None = "NONE",
        /// The new schema reads data written with the latest version.
        #[default]
        Backward = "BACKWARD",
        /// The latest version reads data written with the new schema.
        Forward = "FORWARD",
        /// Both backward and forward.
        Full = "FULL",
        /// Backward, against all versions.
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        /// Forward, against all versions.
        ForwardTransitive = "FORWARD_TRANSITIVE",
        /// Full, against all versions.
        FullTransitive = "FULL_TRANSITIVE",
    }
}

named! {
    /// How strictly JSON Schema versions are compared.
    CompatibilityPolicy, RegistryError::INVALID_LEVEL, "compatibility policy" {
        /// All rules apply.
        #[default]
        Strict = "STRICT",
        /// Optional properties may be added and removed, whether an object is open or closed.
        Lenient = "LENIENT",
    }
}

named! {
    /// Which changes the registry or a subject accepts.
    RegistryMode, RegistryError::INVALID_MODE, "mode" {
        /// Schemas are registered and deleted as usual.
        #[default]
        Readwrite = "READWRITE",
        /// Nothing can be changed, except the mode.
        Readonly = "READONLY",
        /// The caller names the id and version of each schema, and compatibility is not checked.
        Import = "IMPORT",
    }
}

impl SchemaType {
    fn is_avro(&self) -> bool {
        *self == Self::Avro
    }
}

/// A schema that another one uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SchemaReference {
    /// How the schema names it: an Avro full name, a Protobuf import path or the URL of a `$ref`.
    pub name: String,
    /// The subject under which it is registered.
    pub subject: String,
    /// Its version; -1 stands for the latest at the time of registration.
    pub version: i32,
}

impl SchemaReference {
    /// A reference with these fields.
    pub fn new(name: impl Into<String>, subject: impl Into<String>, version: i32) -> Self {
        Self {
            name: name.into(),
            subject: subject.into(),
            version,
        }
    }
}

/// A schema with everything that determines its id.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SchemaDefinition {
    /// The schema's text. Protobuf may also be a `FileDescriptorProto` in base64.
    pub schema: String,
    /// Its language; absent means Avro.
    #[serde(default, skip_serializing_if = "SchemaType::is_avro")]
    pub schema_type: SchemaType,
    /// The registered schemas that it uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<SchemaReference>,
    /// Tags and properties, which the registry keeps for clients. Without any, a new version inherits them; `{}` removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// Rules, which clients run and the registry only keeps. They are inherited as metadata is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl SchemaDefinition {
    /// A schema without references, metadata or rules.
    pub fn new(schema_type: SchemaType, schema: impl Into<String>) -> Self {
        Self {
            schema: schema.into(),
            schema_type,
            ..Self::default()
        }
    }

    /// Adds a reference.
    #[must_use]
    pub fn with_reference(mut self, reference: SchemaReference) -> Self {
        self.references.push(reference);
        self
    }
}

/// One version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SchemaVersion {
    /// The subject.
    pub subject: String,
    /// The version number, from 1.
    pub version: u32,
    /// The schema's id, which is the same in all subjects of a context.
    pub id: u32,
    /// A hash of the definition in the form of a UUID, or the GUID that it was imported with.
    pub guid: String,
    /// The schema.
    #[serde(flatten)]
    pub definition: SchemaDefinition,
    /// Whether the version is soft-deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}

/// Names a version of a subject. Parses from a number, `latest` or `-1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum VersionId {
    /// The greatest version that is not deleted.
    Latest,
    /// This version.
    Number(u32),
}

impl From<u32> for VersionId {
    fn from(number: u32) -> Self {
        Self::Number(number)
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl FromStr for VersionId {
    type Err = RegistryError;
    fn from_str(text: &str) -> Result<Self, RegistryError> {
        match text.trim().parse::<i32>() {
            Ok(-1) => Ok(Self::Latest),
            Ok(number @ 1..) => Ok(Self::Number(number.unsigned_abs())),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(RegistryError::new(
                RegistryError::INVALID_VERSION,
                format!(
                    "The specified version '{text:.100}' is not a valid version id. Allowed values are \
                     between [1, 2^31-1] and the string \"latest\""
                ),
            )),
        }
    }
}

/// The settings of the registry, a context or a subject. An absent one is inherited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RegistryConfig {
    /// The rule for new versions. `PUT /config` names this field `compatibility`.
    #[serde(
        default,
        alias = "compatibility",
        skip_serializing_if = "Option::is_none"
    )]
    pub compatibility_level: Option<CompatibilityLevel>,
    /// How strictly JSON Schema versions are compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility_policy: Option<CompatibilityPolicy>,
    /// Whether schemas are normalized before they are registered or looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

impl From<CompatibilityLevel> for RegistryConfig {
    fn from(level: CompatibilityLevel) -> Self {
        Self {
            compatibility_level: Some(level),
            ..Self::default()
        }
    }
}

/// The result of a compatibility check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct CompatibilityReport {
    /// Whether the schema meets the subject's level.
    pub is_compatible: bool,
    /// Which field broke which rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
}

/// The subjects that a topic's records must conform to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TopicSchema {
    /// The subject for keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<SubjectBinding>,
    /// The subject for values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<SubjectBinding>,
}

impl TopicSchema {
    /// Binds values to `subject`.
    #[must_use]
    pub fn with_value(mut self, subject: impl Into<String>) -> Self {
        let subject = subject.into();
        self.value = Some(SubjectBinding { subject });
        self
    }

    /// Binds keys to `subject`.
    #[must_use]
    pub fn with_key(mut self, subject: impl Into<String>) -> Self {
        let subject = subject.into();
        self.key = Some(SubjectBinding { subject });
        self
    }
}

/// The subject for a topic's keys or values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SubjectBinding {
    /// The subject's name.
    pub subject: String,
}
