//! Subjects, versions and ids, over an ordered store of keys and values.
//!
//! Every request is a lookup or a scan of one subject, so its cost does not grow with the registry. A change is
//! returned as writes for the caller to commit. Keys are `schema/` and these parts, each followed by a tab:
//!
//! | Key | Value |
//! |---|---|
//! | `version`, subject, version | `[id, deleted]` |
//! | `use`, context, id, subject, version | empty |
//! | `id`, context, id | the computed GUID; it outlives the schema, so that the id is not given to another one |
//! | `imported`, context, id | the GUID that the schema had in another registry |
//! | `guid`, either GUID, context, id | empty |
//! | `bare`, GUID | empty; no record of this Avro `bytes` schema has a length |
//! | `numbering`, GUID | JSON; whether the message indexes of this Protobuf schema count the entry types of maps |
//! | `text`, context, id | the schema's text |
//! | `definition`, context, id | the rest of its definition, as JSON |
//! | `shape`, hash of the normalized or the resolved schema, context, id | empty |
//! | `referrer`, subject, version, context, id | empty |
//! | `config` or `mode`, scope | JSON |
//! | `skipped` | the id above which new ones start, after a restore |
//! | `bytes` | the size of all entries |
#![allow(missing_docs, reason = "exported only to our other crates")]

mod candidate;
mod delete;
mod edit;
mod import;
mod lookup;
mod register;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::edit::Write;
pub use self::import::parse_guid;
pub use self::register::Load;
pub use self::register::Requested;
use super::protobuf::{self, Numbering};
use super::{RegistryError, SchemaDefinition, SchemaVersion, SubjectName, VersionId, limits};

/// Makes a key, or the prefix of all keys that start with these parts.
macro_rules! key {
    ($($part:expr),+) => {{
        let mut key = String::from("schema/");
        $(
            let _ = std::fmt::Write::write_fmt(&mut key, format_args!("{}\t", $part));
        )+
        key
    }};
}
use key;

/// A number as part of a key, where it must sort.
struct Padded(u32);

impl fmt::Display for Padded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}", self.0)
    }
}

/// Keys and values in the order of the keys.
pub type Scan<'a> = Box<dyn Iterator<Item = (&'a str, &'a str)> + Send + 'a>;

/// The store.
pub trait Entries: Sync {
    fn value(&self, key: &str) -> Option<&str>;
    /// The entries whose keys start with `prefix`.
    fn scan(&self, prefix: String, reversed: bool) -> Scan<'_>;
}

/// The registry at one moment.
#[derive(Clone, Copy)]
pub struct Registry<'a>(pub &'a dyn Entries);

/// A version without its schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub subject: SubjectName,
    pub number: u32,
    pub id: u32,
    pub deleted: bool,
}

/// A definition without its text.
#[derive(Serialize, Deserialize)]
struct StoredDefinition {
    definition: SchemaDefinition,
    shape: Uuid,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resolved: Option<Uuid>,
}

fn not_found(code: u32, what: impl fmt::Display) -> RegistryError {
    RegistryError::new(code, format!("{what} not found."))
}

pub(crate) fn subject_not_found(subject: &SubjectName) -> RegistryError {
    let what = format!("Subject '{subject}'");
    not_found(RegistryError::SUBJECT_NOT_FOUND, what)
}

fn version_not_found(version: VersionId) -> RegistryError {
    let what = format!("Version {version}");
    not_found(RegistryError::VERSION_NOT_FOUND, what)
}

pub fn schema_not_found() -> RegistryError {
    RegistryError::new(RegistryError::SCHEMA_NOT_FOUND, "Schema not found")
}

/// Turns the stored form of a schema into text whose message indexes are those of its writers. Without a numbering the
/// text stays as it is, because writers may have taken their indexes from it.
fn returned(mut definition: SchemaDefinition, numbering: Option<Numbering>) -> SchemaDefinition {
    if numbering == Some(Numbering::WithEntries) {
        definition.schema = protobuf::with_map_entries(&definition.schema).into_owned();
    }
    definition
}

/// The last two parts of a key: a name and a number.
fn tail(key: &str) -> Option<(&str, u32)> {
    let mut parts = key.rsplit('\t').skip(1);
    let number = parts.next()?.parse().ok()?;
    Some((parts.next()?, number))
}

fn version_of((key, value): (&str, &str)) -> Option<Version> {
    let ((subject, number), (id, deleted)) = (tail(key)?, serde_json::from_str(value).ok()?);
    let subject = SubjectName::stored(subject);
    Some(Version {
        subject,
        number,
        id,
        deleted,
    })
}

impl<'a> Registry<'a> {
    fn json<T: DeserializeOwned>(self, key: &str) -> Option<T> {
        serde_json::from_str(self.0.value(key)?).ok()
    }

    fn tails(self, prefix: String) -> impl Iterator<Item = (&'a str, u32)> {
        self.0.scan(prefix, false).filter_map(|(key, _)| tail(key))
    }

    /// All versions of all subjects, soft-deleted ones too.
    pub fn all_versions(self) -> impl Iterator<Item = Version> {
        self.0.scan(key!("version"), false).filter_map(version_of)
    }

    /// A subject's versions, soft-deleted ones too, greatest first.
    pub(crate) fn history(self, subject: &SubjectName) -> impl Iterator<Item = Version> + use<'a> {
        let entries = self.0.scan(key!("version", subject), true);
        entries.filter_map(version_of)
    }

    /// A subject's versions, greatest first. There is at least one.
    pub fn versions(
        self,
        subject: &SubjectName,
        deleted: bool,
    ) -> Result<impl Iterator<Item = Version> + use<'a>, RegistryError> {
        let versions = self.history(subject);
        let mut versions = versions
            .filter(move |one| deleted || !one.deleted)
            .peekable();
        versions.peek().ok_or_else(|| subject_not_found(subject))?;
        Ok(versions)
    }

    fn numbered(self, subject: &str, number: u32) -> Option<Version> {
        let key = key!("version", subject, Padded(number));
        version_of((&key, self.0.value(&key)?))
    }

    pub fn version(
        self,
        subject: &SubjectName,
        version: VersionId,
        deleted: bool,
    ) -> Result<Version, RegistryError> {
        let mut versions = self.versions(subject, deleted)?;
        let found = match version {
            VersionId::Latest => versions.next(),
            VersionId::Number(number) => self.numbered(subject.as_str(), number),
        };
        let found = found.filter(|found| deleted || !found.deleted);
        found.ok_or_else(|| version_not_found(version))
    }

    /// The id of the latest version that is not deleted.
    pub fn latest_id(self, subject: &SubjectName) -> Option<u32> {
        let latest = self.history(subject).find(|version| !version.deleted);
        latest.map(|version| version.id)
    }

    /// The versions that have this schema, soft-deleted ones too.
    pub fn uses(self, context: &str, id: u32) -> impl Iterator<Item = Version> + use<'a> {
        let uses = self.tails(key!("use", context, Padded(id)));
        uses.filter_map(move |(subject, number)| self.numbered(subject, number))
    }

    fn uses_in(self, subject: &SubjectName, id: u32) -> impl Iterator<Item = Version> + use<'a> {
        let uses = self.tails(key!("use", subject.context(), Padded(id), subject));
        uses.filter_map(move |(subject, number)| self.numbered(subject, number))
    }

    /// Whether a version of the subject has this schema. Soft-deleted versions count.
    pub fn has_id(self, subject: &SubjectName, id: u32) -> bool {
        self.uses_in(subject, id).next().is_some()
    }

    /// The computed GUID of a schema that has not been deleted permanently.
    pub fn guid(self, context: &str, id: u32) -> Option<&'a str> {
        self.text(context, id)?;
        self.0.value(&key!("id", context, Padded(id)))
    }

    fn text(self, context: &str, id: u32) -> Option<&'a str> {
        self.0.value(&key!("text", context, Padded(id)))
    }

    /// The contexts and ids of a GUID.
    pub fn ids_of_guid(self, guid: Uuid) -> impl Iterator<Item = (&'a str, u32)> {
        let ids = self.tails(key!("guid", guid));
        ids.filter(move |(context, id)| self.text(context, *id).is_some())
    }

    pub fn id_of_guid(self, context: &str, guid: [u8; 16]) -> Option<u32> {
        let mut ids = self.ids_of_guid(Uuid::from_bytes(guid));
        ids.find(|(found, _)| *found == context).map(|(_, id)| id)
    }

    fn stored(self, context: &str, id: u32) -> Result<StoredDefinition, RegistryError> {
        let stored = self.json(&key!("definition", context, Padded(id)));
        stored.ok_or_else(schema_not_found)
    }

    /// A schema as clients get it.
    pub fn definition(self, context: &str, id: u32) -> Result<SchemaDefinition, RegistryError> {
        let guid = self.guid(context, id).unwrap_or_default();
        Ok(returned(
            self.stored_form(context, id)?,
            self.numbering(guid),
        ))
    }

    fn numbering(self, guid: &str) -> Option<Numbering> {
        self.json(&key!("numbering", guid))
    }

    fn stored_form(self, context: &str, id: u32) -> Result<SchemaDefinition, RegistryError> {
        Ok(SchemaDefinition {
            schema: self.text(context, id).unwrap_or_default().to_owned(),
            ..self.stored(context, id)?.definition
        })
    }

    /// A version with its schema.
    pub fn describe(self, version: &Version) -> Result<SchemaVersion, RegistryError> {
        let context = version.subject.context();
        let guid = self.imported_guid(context, version.id);
        let guid = guid.or_else(|| self.guid(context, version.id));
        Ok(SchemaVersion {
            subject: version.subject.to_string(),
            version: version.number,
            id: version.id,
            guid: guid.unwrap_or_default().into(),
            definition: self.definition(context, version.id)?,
            deleted: version.deleted,
        })
    }

    /// Versions with their schemas, except those that are gone.
    pub fn describe_all(self, versions: &[Version]) -> Result<Vec<SchemaVersion>, RegistryError> {
        let (mut described, mut bytes) = (Vec::new(), 0);
        for version in versions {
            let (context, id) = (version.subject.context(), Padded(version.id));
            let parts = [key!("text", context, id), key!("definition", context, id)];
            bytes += parts
                .iter()
                .filter_map(|key| self.0.value(key))
                .map(str::len)
                .sum::<usize>();
            if limits::LIST_BYTES < bytes {
                let message = format!(
                    "The list is larger than {} MiB. Get it in parts with offset and limit; its first {} entries fit",
                    limits::LIST_BYTES >> 20,
                    described.len()
                );
                return Err(RegistryError::new(RegistryError::TOO_LARGE, message));
            }
            described.extend(self.describe(version));
        }
        Ok(described)
    }

    /// The latest version whose metadata has all these properties.
    pub fn with_properties(
        self,
        subject: &SubjectName,
        properties: &[(&str, &str)],
        deleted: bool,
    ) -> Result<Version, RegistryError> {
        let has_them = |version: &Version| {
            let stored = self.stored(subject.context(), version.id);
            let metadata = stored.ok().and_then(|stored| stored.definition.metadata);
            let found = &metadata.unwrap_or_default()["properties"];
            properties.iter().all(|(key, value)| found[key] == *value)
        };
        let found = self.versions(subject, deleted)?.find(has_them);
        found.ok_or_else(schema_not_found)
    }

    /// The contexts and ids of the schemas that refer to a version.
    pub fn referrers(self, version: &Version) -> impl Iterator<Item = (&'a str, u32)> + use<'a> {
        self.tails(key!("referrer", version.subject, Padded(version.number)))
    }

    /// Each subject, and whether all its versions are soft-deleted.
    pub fn subjects(self) -> Vec<(SubjectName, bool)> {
        let mut subjects: Vec<(SubjectName, bool)> = Vec::new();
        for version in self.all_versions() {
            match subjects.last_mut() {
                Some((last, deleted)) if *last == version.subject => *deleted &= version.deleted,
                _ => subjects.push((version.subject, version.deleted)),
            }
        }
        subjects
    }
}
