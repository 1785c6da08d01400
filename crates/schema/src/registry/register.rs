//! Checking a schema's compatibility, and registering it.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;

use uuid::Uuid;

use super::candidate::{Candidate, invalid};
use super::edit::{Edit, Write};
use super::{Padded, Registry, StoredDefinition, Version, key, returned, tail, version_not_found};
use crate::protobuf::{self, Numbering};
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
    /// The GUID to import it under.
    pub guid: Option<Uuid>,
}

fn not_permitted(message: String) -> RegistryError {
    RegistryError::new(RegistryError::NOT_PERMITTED, message)
}

/// Ids are signed 32-bit numbers on the wire.
const MAX_SKIPPED_ID: u32 = 2_000_000_000;

impl Registry<'_> {
    /// The candidate for `definition`, which is the request's own or that with what it inherits.
    pub(super) fn candidate_of(
        self,
        request: &Requested,
        definition: &SchemaDefinition,
    ) -> Result<Candidate, RegistryError> {
        let normalize = request.normalize || self.config(&request.subject).normalize == Some(true);
        self.candidate(request.subject.context(), definition, normalize)
    }

    /// Refuses a flaw, unless the subject's latest version has it too: an imported subject can still evolve.
    fn check_flaws(
        self,
        subject: &SubjectName,
        candidate: &Candidate,
        load: Load<'_>,
    ) -> Result<(), RegistryError> {
        let flaws = candidate.compiled.flaws();
        let latest = self.latest_id(subject).filter(|_| !flaws.is_empty());
        let latest = latest.map(|id| load(subject.context(), id)).transpose()?;
        let known = latest.as_deref().map(Compiled::flaws).unwrap_or_default();
        match flaws.iter().find(|flaw| known.binary_search(flaw).is_err()) {
            Some(flaw) => Err(invalid(&candidate.definition, flaw)),
            None => Ok(()),
        }
    }

    /// Checks a schema against one version. With `latest` or none, it is the check that registering makes.
    pub fn check(
        self,
        request: &Requested,
        against: Option<VersionId>,
        load: Load<'_>,
    ) -> Result<CompatibilityReport, RegistryError> {
        let subject = &request.subject;
        let named = against.filter(|version| *version != VersionId::Latest);
        let only = named.map(|version| {
            let found = self.version(subject, version, false);
            found.map_err(|_| version_not_found(version))
        });
        let only = only.transpose()?;
        let candidate = self.candidate_of(request, &request.definition)?;
        self.check_flaws(subject, &candidate, load)?;
        let messages = self.problems(subject, &candidate, only, load)?;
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
        let is_import = self.mode(subject) == RegistryMode::Import;
        let last = self.history(subject).next();
        let next = last.map_or(1, |last| last.number + 1);
        let candidate = if is_import {
            self.candidate_of(request, &request.definition)?
        } else {
            self.candidate_of(request, &self.inheriting(request, next))?
        };
        let guid = request
            .guid
            .filter(|guid| is_import && *guid != candidate.guid);
        let known = self.known_version(request, &candidate, is_import);
        let version = match known {
            Some(known) => {
                // An import that is repeated may add the GUID.
                let described = self.describe(&known)?;
                if guid.is_none_or(|guid| guid.to_string() == described.guid) {
                    return Ok((Vec::new(), described));
                }
                known
            }
            None => Version {
                subject: subject.clone(),
                number: request.version.unwrap_or(next),
                id: (request.id).unwrap_or_else(|| self.id_for(context, &candidate)),
                deleted: false,
            },
        };
        self.check_writable(subject)?;
        let is_valid = |number| (1..=MAX_NUMBER).contains(&number);
        if !is_valid(version.id) || !is_valid(version.number) {
            return Err(not_permitted(format!(
                "Ids and versions are between 1 and {MAX_NUMBER}"
            )));
        }
        match (is_import, request.id) {
            (true, Some(_)) => self.check_import(&version, &candidate, guid)?,
            (true, None) => {
                let message =
                    format!("Subject '{subject}' is in import mode: name the schema's id");
                return Err(not_permitted(message));
            }
            (false, None) if version.number == next => {
                self.check_flaws(subject, &candidate, load)?;
                self.check_level(subject, &candidate, load)?;
            }
            (false, _) => {
                return Err(not_permitted(format!(
                    "Subject '{subject}' is not in import mode, so the registry chooses ids and versions"
                )));
            }
        }
        let mut edit = self.add(&version, &candidate);
        let first_numbering = self.first_numbering(request, &candidate);
        if let Some(numbering) = &first_numbering {
            edit.put_json(key!("numbering", candidate.guid), numbering);
        }
        let numbering = first_numbering.or_else(|| self.numbering(&candidate.guid.to_string()));
        // The id may be that of another spelling, which is the one that stays.
        let mut registered = self.describe(&version).unwrap_or_else(|_| SchemaVersion {
            subject: subject.to_string(),
            version: version.number,
            id: version.id,
            guid: candidate.guid.to_string(),
            definition: returned(candidate.definition, numbering),
            deleted: false,
        });
        if let Some(guid) = guid {
            self.set_imported_guid(context, version.id, Some(guid), &mut edit);
            registered.guid = guid.to_string();
        }
        Ok((edit.finish(self)?, registered))
    }

    /// The numbering that this request fixes for a new Protobuf schema whose message indexes depend on it.
    fn first_numbering(self, request: &Requested, candidate: &Candidate) -> Option<Numbering> {
        let (sent, stored) = (&request.definition.schema, &candidate.definition);
        let is_open = stored.schema_type == SchemaType::Protobuf
            && protobuf::with_map_entries(&stored.schema) != stored.schema
            && self.tails(key!("guid", candidate.guid)).next().is_none();
        if !is_open {
            None
        } else if protobuf::is_descriptor(sent) {
            Some(Numbering::WithEntries)
        } else if request.id.is_some() {
            // An imported schema has records already, and their readers go by the text that it came with.
            sent.contains("map_entry").then_some(Numbering::WithEntries)
        } else if request.normalize {
            // Confluent's Java serializer sends text, and skips the entry types if it normalizes.
            Some(Numbering::WithoutEntries)
        } else {
            Some(Numbering::WithEntries)
        }
    }

    /// The live version that makes a new one unnecessary. An import keeps spellings apart, as their ids are.
    fn known_version(
        self,
        request: &Requested,
        candidate: &Candidate,
        is_import: bool,
    ) -> Option<Version> {
        let fits = |known: &Version| {
            !known.deleted
                && request.id.is_none_or(|wanted| wanted == known.id)
                && request.version.is_none_or(|wanted| wanted == known.number)
        };
        let ids = self.ids_of(request.subject.context(), candidate);
        let exact = self
            .versions_among(&request.subject, ids)
            .filter(fits)
            .last();
        if exact.is_some() || is_import {
            return exact;
        }
        self.equivalents(request, candidate).find(fits)
    }

    /// The id that an equal schema has or had, else the next one.
    fn id_for(self, context: &str, candidate: &Candidate) -> u32 {
        let exact = self.ids_of(context, candidate).first().copied();
        let known = exact.or_else(|| self.id_of_spelling(context, candidate));
        known.unwrap_or_else(|| {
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
            self.set_imported_guid(context, version.id, None, &mut edit);
        }
        // Under a GUID that was in use before, records can have a length.
        if matches!(&candidate.compiled, Compiled::Avro(schema) if schema.is_bytes())
            && self.tails(key!("guid", candidate.guid)).next().is_none()
        {
            edit.put(key!("bare", candidate.guid), "");
        }
        edit.put(key!("id", context, id), &candidate.guid.to_string());
        edit.put(key!("guid", candidate.guid, context, id), "");
        for hash in candidate.resolved.into_iter().chain([candidate.shape]) {
            edit.put(key!("shape", hash, context, id), "");
        }
        edit.put(key!("text", context, id), &candidate.definition.schema);
        let stored = StoredDefinition {
            definition: SchemaDefinition {
                schema: String::new(),
                ..candidate.definition.clone()
            },
            shape: candidate.shape,
            resolved: candidate.resolved,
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
