//! What a definitions file describes, and what a cluster has of it.

use std::collections::BTreeMap;

use pilgrimage::api::v1::setting_tables::{self, Setting, Type};
use pilgrimage::api::v1::{DryRunResult, ObjectKind};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::output::json::Tree;

const MISTAKES_SHOWN: usize = 20;

/// The settings of one object, under the API's names and in one spelling.
pub(super) type Settings = Map<String, Value>;

/// The kinds of objects, in the order in which they are applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Schema,
    Topic,
    User,
    Acl,
    Queue,
    Subscription,
    Schedule,
    Source,
}

impl Kind {
    pub(super) const ALL: [Self; 8] = [
        Self::Schema,
        Self::Topic,
        Self::User,
        Self::Acl,
        Self::Queue,
        Self::Subscription,
        Self::Schedule,
        Self::Source,
    ];

    /// The name of its section in the file.
    pub(super) fn section(self) -> String {
        format!("{self}s")
    }

    /// Whether it exists only on a node with authentication.
    pub(super) fn is_access(self) -> bool {
        matches!(self, Self::User | Self::Acl)
    }

    /// Whether it runs with the rights of the user who has saved it.
    pub(super) fn has_owner(self) -> bool {
        matches!(self, Self::Subscription | Self::Schedule | Self::Source)
    }

    pub(super) fn setting(self, name: &str) -> Option<&'static Setting> {
        let table = setting_tables::of(self.on_the_wire());
        table.iter().find(|it| it.name == name)
    }

    /// The names of its settings of one type.
    pub(super) fn names_of(self, wanted: Type) -> impl Iterator<Item = &'static str> {
        // Users have no table.
        let of_user = match (self, wanted) {
            (Self::User, Type::Secret) => Some("password"),
            (Self::User, Type::Set) => Some("roles"),
            _ => None,
        };
        let table = setting_tables::of(self.on_the_wire()).iter();
        let found = table.filter(move |it| it.value_type == wanted);
        found.map(|it| it.name).chain(of_user)
    }

    pub(super) fn is_secret(self, name: &str) -> bool {
        self.names_of(Type::Secret).any(|it| it == name)
    }

    /// The default of a setting that a description leaves out while it has that value.
    pub(super) fn omitted_default(self, name: &str) -> Option<Value> {
        let is_omitted = matches!(name, "event_types" | "event_type_from");
        self.setting(name).filter(|_| is_omitted)?.default_value()
    }

    pub(super) fn on_the_wire(self) -> ObjectKind {
        match self {
            Self::Schema => ObjectKind::Schema,
            Self::Topic => ObjectKind::Topic,
            Self::User => ObjectKind::User,
            Self::Acl => ObjectKind::Acl,
            Self::Queue => ObjectKind::Queue,
            Self::Subscription => ObjectKind::Subscription,
            Self::Schedule => ObjectKind::Schedule,
            Self::Source => ObjectKind::Source,
        }
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&crate::output::word(self))
    }
}

/// An object's kind and name. The name of an ACL is its whole rule.
pub(super) type Id = (Kind, String);

/// An object of the file.
#[derive(Clone, Default)]
pub(super) struct Wanted {
    pub(super) file: String,
    pub(super) line: usize,
    /// The line of each field, and of each item of a list as `FIELD.INDEX`.
    pub(super) lines: BTreeMap<String, usize>,
    pub(super) settings: Settings,
    /// The value of each secret field, or why it cannot be read. That is a mistake only if it is to be sent.
    pub(super) secrets: BTreeMap<String, Result<Value, String>>,
}

impl Wanted {
    /// Whether the file leaves this setting to the controller, which may then replace a stated value.
    pub(super) fn is_automatic(&self, name: &str) -> bool {
        matches!(name, "replication_factor" | "min_insync_replicas")
            && *field(&self.settings, "auto_replication") == true
    }

    pub(super) fn mistake(&self, (kind, name): &Id, field: &str, why: &str) -> Mistake {
        let line = self.lines.get(field).copied().unwrap_or(self.line);
        Mistake::new(line, format!("{kind} {name}: {why}")).in_file(&self.file)
    }
}

pub(super) type Definitions = BTreeMap<Id, Wanted>;

/// An object of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Found {
    pub(super) settings: Settings,
    /// The node's whole description, which also has the owner and traces of the secrets.
    pub(super) description: Value,
    /// The node's comparison of the values that it does not show, or why it made none. None if it was not requested.
    pub(super) comparison: Option<Result<DryRunResult, String>>,
    /// Of a subject: for each of the file's versions, its number if it is registered.
    pub(super) registered: Vec<Option<u32>>,
}

impl Found {
    pub(super) fn compared(&self) -> Option<&DryRunResult> {
        self.comparison.as_ref()?.as_ref().ok()
    }

    /// Whether the node has found a value different from the one that it was given. None if it cannot tell.
    pub(super) fn differs(&self, name: &str) -> Option<bool> {
        Some(self.compared()?.differs.iter().any(|it| it == name))
    }

    pub(super) fn is_paused(&self) -> bool {
        self.description["state"] == "paused" || self.description["paused"] == true
    }

    /// Why its owner can no longer run it.
    pub(super) fn stopped(&self) -> Option<&str> {
        let error = &self.description["error"];
        let of_schedule = error["detail"]
            .as_str()
            .filter(|_| error["code"] == "forbidden");
        of_schedule.or_else(|| self.compared()?.stopped.as_deref())
    }

    /// The numbers of a subject's versions, in ascending order.
    pub(super) fn version_numbers(&self) -> Vec<u32> {
        typed(&self.description["numbers"]).unwrap_or_default()
    }

    /// Why the file's last version cannot be the latest while the subject has the file's other versions.
    pub(super) fn misordered_versions(&self) -> Option<String> {
        let last = self.registered.last().copied()??;
        let mut all = self.registered.iter();
        all.any(|it| it.is_none_or(|number| last < number)).then(|| {
            format!(
                "versions must be oldest first, but the last one is version {last} and another is newer: to go back, remove the newer ones"
            )
        })
    }

    /// Those that are later than the file's last version.
    pub(super) fn later_versions(&self) -> Vec<u32> {
        let Some(Some(last)) = self.registered.last() else {
            return Vec::new();
        };
        self.version_numbers()
            .into_iter()
            .filter(|it| last < it)
            .collect()
    }
}

pub(super) type State = BTreeMap<Id, Found>;

/// Something that is wrong in a file, or with an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mistake {
    /// None for an object that no file has.
    file: Option<String>,
    pub(super) line: usize,
    pub(super) why: String,
}

impl Mistake {
    pub(super) fn new(line: usize, why: impl Into<String>) -> Self {
        let (file, why) = (None, why.into());
        Self { file, line, why }
    }

    pub(super) fn in_file(self, file: &str) -> Self {
        let file = Some(file.to_owned());
        Self { file, ..self }
    }
}

impl std::fmt::Display for Mistake {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{file}:{}: ", self.line)?;
        }
        f.write_str(&self.why)
    }
}

/// A mistake at the line of an object's field, if a file has that object.
pub(super) fn mistake(definitions: &Definitions, id: &Id, field: &str, why: &str) -> Mistake {
    match definitions.get(id) {
        Some(wanted) => wanted.mistake(id, field, why),
        None => Mistake::new(0, format!("{} {}: {why}", id.0, id.1)),
    }
}

pub(super) fn refusal(mut mistakes: Vec<Mistake>) -> Failure {
    mistakes.sort();
    let mut lines = Vec::from_iter(mistakes.iter().take(MISTAKES_SHOWN).map(Mistake::to_string));
    if MISTAKES_SHOWN < mistakes.len() {
        lines.push(format!("and {} more", mistakes.len() - MISTAKES_SHOWN));
    }
    Failure::usage(lines.join("\n       "))
}

/// The only key of an object that stands for JSON text. No field or header can have this name.
const VERBATIM: &str = "\0json";

/// A user's own JSON, such as a record's value. As a [`Value`] it would lose digits and the order of its keys.
pub(super) fn verbatim(text: &str) -> Value {
    json!({ VERBATIM: text })
}

/// Serializes a value with its [`verbatim`] parts as they were written.
pub(super) struct Exact<'a>(pub(super) &'a Value);

impl Serialize for Exact<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if let Some(text) = self.0[VERBATIM].as_str() {
            let raw: &RawValue = serde_json::from_str(text).map_err(serde::ser::Error::custom)?;
            return raw.serialize(to);
        }
        match self.0 {
            Value::Object(all) => to.collect_map(all.iter().map(|(name, it)| (name, Exact(it)))),
            Value::Array(items) => to.collect_seq(items.iter().map(Exact)),
            scalar => scalar.serialize(to),
        }
    }
}

pub(super) fn json_text(value: &Value) -> String {
    serde_json::to_string(&Exact(value)).unwrap_or_default()
}

/// Whether two values are equal as JSON.
pub(super) fn same(a: &Value, b: &Value) -> bool {
    let tree = |value: &Value| Tree::parse(&json_text(value)).ok();
    a == b || tree(a).is_some_and(|a| Some(a) == tree(b))
}

/// A field's value; `null` if it is absent.
pub(super) fn field<'a>(settings: &'a Settings, name: &str) -> &'a Value {
    settings.get(name).unwrap_or(&Value::Null)
}

/// The items of a list; none for anything else.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A value as one of the API's types.
pub(super) fn typed<T: DeserializeOwned>(value: &Value) -> Result<T, Failure> {
    serde_json::from_str(&json_text(value)).map_err(|error| {
        // Its position is not one in the file.
        let text = error.to_string();
        Failure::usage(text.split(" at line ").next().unwrap_or_default())
    })
}
