//! Looking a schema up, checking its compatibility, and registering it.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;

use super::candidate::Candidate;
use super::edit::{Edit, Write};
use super::{
    Padded, Registry, StoredDefinition, Version, key, schema_not_found, tail, version_not_found,
};
use crate::{
    CompatibilityLevel as Level, CompatibilityReport, Compiled, RegistryError, RegistryMode,
    SchemaDefinition, SchemaType, SchemaVersion, SubjectName, VersionId, limits,
};

/// The greatest id or version: clients hold them in 32 signed bits.
const MAX_NUMBER: u32 = i32::MAX.unsigned_abs();

/// Gives the compiled schema of a context and an id.
pub type Load<'a> = &'a dyn Fn(&str, u32) -> Result<Arc<Compiled>, RegistryError>;

/// A schema that a caller sends for a subject.
#[derive(Debug, Clone)]
pub struct Requested {
    pub subject: SubjectName,
    pub definition: SchemaDefinition,
    pub normalize: bool,
    /// The id to import it under.
    pub id: Option<u32>,
    pub version: Option<u32>,
}

fn not_permitted(message: String) -> RegistryError {
    RegistryError::new(RegistryError::NOT_PERMITTED, message)
}

/// Ids are signed 32-bit numbers on the wire.
const MAX_SKIPPED_ID: u32 = 2_000_000_000;

impl Registry<'_> {
    fn candidate_of(self, request: &Requested) -> Result<Candidate, RegistryError> {
        let normalize = request.normalize || self.config(&request.subject).normalize == Some(true);
        self.candidate(request.subject.context(), &request.definition, normalize)
    }

    /// The subject's version that has one of these ids; a live one first.
    fn version_among(
        self,
        subject: &SubjectName,
        ids: impl Iterator<Item = u32>,
        deleted: bool,
    ) -> Option<Version> {
        let versions = ids.flat_map(|id| self.uses_in(subject, id));
        let versions = versions.filter(|version| deleted || !version.deleted);
        versions.max_by_key(|version| (!version.deleted, version.number))
    }

    fn ids_of(self, context: &str, candidate: &Candidate) -> impl Iterator<Item = u32> {
        let ids = self.tails(key!("guid", candidate.guid, context));
        ids.map(|(_, id)| id)
    }

    /// The version that has this schema.
    pub fn find(self, request: &Requested, deleted: bool) -> Result<Version, RegistryError> {
        let (subject, context) = (&request.subject, request.subject.context());
        self.versions(subject, deleted).map(drop)?;
        let candidate = self.candidate_of(request)?;
        let exact = self.version_among(subject, self.ids_of(context, &candidate), deleted);
        // The order of a JSON object's members means nothing, and serializers do not know the metadata.
        let is_alike = |id: &u32| {
            self.stored(context, *id).is_ok_and(|stored| {
                let (given, stored) = (&candidate.definition, stored.definition);
                let is_protobuf = given.schema_type == SchemaType::Protobuf;
                (request.normalize
                    || !is_protobuf
                    || self.text(context, *id) == Some(&given.schema))
                    && (given.metadata.is_none() || given.metadata == stored.metadata)
                    && (given.rule_set.is_none() || given.rule_set == stored.rule_set)
            })
        };
        let found = exact.or_else(|| {
            let ids = self.tails(key!("shape", candidate.shape, context));
            self.version_among(subject, ids.map(|(_, id)| id).filter(is_alike), deleted)
        });
        found.ok_or_else(schema_not_found)
    }

    /// Checks a schema against one version. With `latest` or none, it is the check that registering makes.
    pub fn check(
        self,
        request: &Requested,
        against: Option<VersionId>,
        load: Load<'_>,
    ) -> Result<CompatibilityReport, RegistryError> {
        let subject = &request.subject;
        let named = against.map(|version| {
            let found = self.version(subject, version, false);
            found.map_err(|_| version_not_found(version))
        });
        let only = named
            .transpose()?
            .filter(|_| against != Some(VersionId::Latest));
        let messages = self.problems(subject, &self.candidate_of(request)?, only, load)?;
        Ok(CompatibilityReport {
            is_compatible: messages.is_empty(),
            messages,
        })
    }

    /// How the candidate breaks the subject's level, against the oldest version where it does.
    fn problems(
        self,
        subject: &SubjectName,
        candidate: &Candidate,
        only: Option<Version>,
        load: Load<'_>,
    ) -> Result<Vec<String>, RegistryError> {
        let config = self.config(subject);
        let policy = config.compatibility_policy.unwrap_or_default();
        let (backward, forward, depth) = match config.compatibility_level.unwrap_or_default() {
            Level::None => return Ok(Vec::new()),
            Level::Backward => (true, false, 1),
            Level::Forward => (false, true, 1),
            Level::Full => (true, true, 1),
            Level::BackwardTransitive => (true, false, usize::MAX),
            Level::ForwardTransitive => (false, true, usize::MAX),
            Level::FullTransitive => (true, true, usize::MAX),
        };
        let live = self.history(subject).filter(|version| !version.deleted);
        let versions = only.map_or_else(|| live.take(depth).collect(), |only| vec![only]);
        for version in versions.into_iter().rev() {
            let (new, old) = (&candidate.compiled, load(subject.context(), version.id)?);
            let mut problems = Vec::new();
            if backward {
                problems.extend(new.problems_reading(&old, policy));
            }
            if forward {
                problems.extend(old.problems_reading(new, policy));
            }
            if !problems.is_empty() {
                problems.truncate(limits::MESSAGES);
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    /// Registers a schema. There are no writes if the subject has it already.
    pub fn register(
        self,
        request: &Requested,
        load: Load<'_>,
    ) -> Result<(Vec<Write>, SchemaVersion), RegistryError> {
        let (subject, context) = (&request.subject, request.subject.context());
        let candidate = self.candidate_of(request)?;
        let ids = self.ids_of(context, &candidate);
        let ids = ids.filter(|id| request.id.is_none_or(|wanted| wanted == *id));
        let known = ids
            .flat_map(|id| self.uses_in(subject, id))
            .filter(|known| {
                !known.deleted && request.version.is_none_or(|wanted| wanted == known.number)
            });
        if let Some(known) = known.last() {
            return Ok((Vec::new(), self.describe(&known)?));
        }
        self.check_writable(subject)?;
        let next = self
            .history(subject)
            .next()
            .map_or(1, |last| last.number + 1);
        let version = Version {
            subject: subject.clone(),
            number: request.version.unwrap_or(next),
            id: request
                .id
                .unwrap_or_else(|| self.id_for(context, &candidate)),
            deleted: false,
        };
        let is_valid = |number| (1..=MAX_NUMBER).contains(&number);
        if !is_valid(version.id) || !is_valid(version.number) {
            return Err(not_permitted(format!(
                "Ids and versions are between 1 and {MAX_NUMBER}"
            )));
        }
        match (self.mode(subject), request.id) {
            (RegistryMode::Import, Some(_)) => self.check_import(&version, &candidate)?,
            (RegistryMode::Import, None) => {
                let message =
                    format!("Subject '{subject}' is in import mode: name the schema's id");
                return Err(not_permitted(message));
            }
            (_, None) if version.number == next => self.check_level(subject, &candidate, load)?,
            _ => {
                return Err(not_permitted(format!(
                    "Subject '{subject}' is not in import mode, so the registry chooses ids and versions"
                )));
            }
        }
        let writes = self.add(&version, &candidate).finish(self)?;
        let registered = SchemaVersion {
            subject: subject.to_string(),
            version: version.number,
            id: version.id,
            guid: candidate.guid.to_string(),
            definition: candidate.definition,
            deleted: false,
        };
        Ok((writes, registered))
    }

    /// The id that an equal schema has or had, else the next one.
    fn id_for(self, context: &str, candidate: &Candidate) -> u32 {
        self.ids_of(context, candidate).next().unwrap_or_else(|| {
            let last = self.0.scan(key!("id", context), true).next();
            let last = last.and_then(|(key, _)| tail(key));
            last.map_or(0, |(_, id)| id).max(self.skipped_id()) + 1
        })
    }

    /// The id up to which none is given out any more.
    fn skipped_id(self) -> u32 {
        let skipped = self.0.value(&key!("skipped"));
        skipped.and_then(|id| id.parse().ok()).unwrap_or(0)
    }

    /// The write after which `count` ids are skipped in every context. None if that would leave too few.
    pub fn skip_ids(self, count: u32) -> Option<Write> {
        let ids = self.tails(key!("id")).map(|(_, id)| id);
        let skipped = ids.fold(self.skipped_id(), u32::max).checked_add(count)?;
        let write = (key!("skipped"), Some(skipped.to_string().into()));
        (skipped < MAX_SKIPPED_ID).then_some(write)
    }

    fn check_level(
        self,
        subject: &SubjectName,
        candidate: &Candidate,
        load: Load<'_>,
    ) -> Result<(), RegistryError> {
        let problems = self.problems(subject, candidate, None, load)?;
        if problems.is_empty() {
            return Ok(());
        }
        let message = format!(
            "Incompatible schema, compatibility_mode={}. Incompatibilities: {}",
            self.config(subject).compatibility_level.unwrap_or_default(),
            problems.join("; ")
        );
        Err(RegistryError::new(RegistryError::INCOMPATIBLE, message))
    }

    fn check_import(self, version: &Version, candidate: &Candidate) -> Result<(), RegistryError> {
        let Version {
            subject,
            number,
            id,
            ..
        } = version;
        let guid = self.guid(subject.context(), *id);
        let taken = self.numbered(subject.as_str(), *number);
        let message = match (guid, taken) {
            (Some(guid), _) if guid != candidate.guid.to_string() => {
                format!("The id {id} belongs to another schema")
            }
            (_, Some(taken)) if taken.id != *id => {
                format!(
                    "Version {number} of '{subject}' has the id {}, not {id}",
                    taken.id
                )
            }
            _ => return Ok(()),
        };
        Err(RegistryError::new(RegistryError::ID_DIFFERS, message))
    }

    fn add(self, version: &Version, candidate: &Candidate) -> Edit {
        let (subject, context) = (&version.subject, version.subject.context());
        let (id, mut edit) = (Padded(version.id), Edit::default());
        edit.put_version(version);
        edit.put(
            key!("use", context, id, subject, Padded(version.number)),
            "",
        );
        if self.text(context, version.id).is_some() {
            return edit;
        }
        // An import may take the id of a schema that was deleted permanently.
        if let Some(former) = self.0.value(&key!("id", context, id)) {
            edit.delete(key!("guid", former, context, id));
        }
        edit.put(key!("id", context, id), &candidate.guid.to_string());
        edit.put(key!("guid", candidate.guid, context, id), "");
        edit.put(key!("shape", candidate.shape, context, id), "");
        edit.put(key!("text", context, id), &candidate.definition.schema);
        let stored = StoredDefinition {
            definition: SchemaDefinition {
                schema: String::new(),
                ..candidate.definition.clone()
            },
            shape: candidate.shape,
        };
        edit.put_json(key!("definition", context, id), &stored);
        for target in &candidate.targets {
            let key = key!(
                "referrer",
                target.subject,
                Padded(target.number),
                context,
                id
            );
            edit.put(key, "");
        }
        edit
    }
}
