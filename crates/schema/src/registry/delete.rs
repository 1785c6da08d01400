//! Soft and permanent deletion.

use super::edit::{Edit, Write};
use super::{Padded, Registry, Version, key};
use crate::{RegistryError, SubjectName, VersionId};

/// Writes of one step of deleting a subject, so that a step fits into a Raft entry.
const STEP_WRITES: usize = 1000;

/// The versions that a step deletes, and whether it is the last step.
type Step = (Vec<u32>, bool);

fn referenced(version: &Version) -> RegistryError {
    let message = format!(
        "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={},version={}}}.",
        version.subject, version.number
    );
    RegistryError::new(RegistryError::REFERENCED, message)
}

fn check_unbound(subject: &SubjectName, is_bound: bool) -> Result<(), RegistryError> {
    if !is_bound {
        return Ok(());
    }
    let message = format!("A topic enforces subject '{subject}'. Delete the topic's schema first");
    Err(RegistryError::new(RegistryError::REFERENCED, message))
}

/// Permanent deletion needs a soft one first, and a soft one happens once. `codes` has their two errors.
fn check_order(
    what: &str,
    deleted: bool,
    permanent: bool,
    codes: [u32; 2],
) -> Result<(), RegistryError> {
    let (code, why) = match (deleted, permanent) {
        (false, true) => (
            codes[0],
            "was not deleted first before being permanently deleted",
        ),
        (true, false) => (
            codes[1],
            "was soft deleted. Set permanent=true to delete permanently",
        ),
        _ => return Ok(()),
    };
    // Other registries have no space there for a subject, and clients' tests compare the text.
    let why = match code {
        RegistryError::SUBJECT_SOFT_DELETED => why.replace(". ", "."),
        _ => why.to_owned(),
    };
    Err(RegistryError::new(code, format!("{what} {why}")))
}

impl Registry<'_> {
    /// Deletes a version and gives its number. A subject that a topic `is_bound` to keeps at least one.
    pub fn delete_version(
        self,
        subject: &SubjectName,
        version: VersionId,
        permanent: bool,
        is_bound: bool,
    ) -> Result<(Vec<Write>, u32), RegistryError> {
        let version = self.version(subject, version, permanent || version != VersionId::Latest)?;
        self.check_writable(subject)?;
        let what = format!("Subject '{subject}' Version {}", version.number);
        let codes = [
            RegistryError::VERSION_NOT_SOFT_DELETED,
            RegistryError::VERSION_SOFT_DELETED,
        ];
        check_order(&what, version.deleted, permanent, codes)?;
        if self.referrers(&version).next().is_some() {
            return Err(referenced(&version));
        }
        let is_last = !self
            .history(subject)
            .any(|other| !other.deleted && other != version);
        check_unbound(subject, is_bound && is_last)?;
        let mut edit = Edit::default();
        self.delete(&version, &[version.number], &mut edit);
        Ok((edit.finish(self)?, version.number))
    }

    /// One step of deleting a subject.
    pub fn delete_subject(
        self,
        subject: &SubjectName,
        permanent: bool,
        is_bound: bool,
    ) -> Result<(Vec<Write>, Step), RegistryError> {
        let mut versions: Vec<_> = self.versions(subject, true)?.collect();
        self.check_writable(subject)?;
        let deleted = versions.iter().all(|version| version.deleted);
        let codes = [
            RegistryError::SUBJECT_NOT_SOFT_DELETED,
            RegistryError::SUBJECT_SOFT_DELETED,
        ];
        check_order(&format!("Subject '{subject}'"), deleted, permanent, codes)?;
        check_unbound(subject, is_bound)?;
        if let Some(version) = versions
            .iter()
            .find(|one| self.referrers(one).next().is_some())
        {
            return Err(referenced(version));
        }
        // The latest version goes last, so that an interrupted deletion does not make an old one the latest.
        versions.retain(|version| version.deleted == permanent);
        let (mut edit, mut numbers) = (Edit::default(), Vec::new());
        while edit.len() < STEP_WRITES
            && let Some(version) = versions.pop()
        {
            numbers.push(version.number);
            self.delete(&version, &numbers, &mut edit);
        }
        if permanent && versions.is_empty() {
            edit.delete(key!("config", subject));
            edit.delete(key!("mode", subject));
        }
        Ok((edit.finish(self)?, (numbers, versions.is_empty())))
    }

    /// Takes a version one step further: to soft-deleted, or from there to gone. `all` has the subject's versions
    /// that this edit deletes.
    fn delete(self, version: &Version, all: &[u32], edit: &mut Edit) {
        if !version.deleted {
            return edit.put_version(&Version {
                deleted: true,
                ..version.clone()
            });
        }
        let (subject, context) = (&version.subject, version.subject.context());
        let (id, number) = (Padded(version.id), Padded(version.number));
        edit.delete(key!("version", subject, number));
        edit.delete(key!("use", context, id, subject, number));
        let stays = |other: Version| other.subject != *subject || !all.contains(&other.number);
        if self.uses(context, version.id).any(stays) {
            return;
        }
        edit.delete(key!("text", context, id));
        edit.delete(key!("definition", context, id));
        let Ok(stored) = self.stored(context, version.id) else {
            return;
        };
        for hash in stored.resolved.into_iter().chain([stored.shape]) {
            edit.delete(key!("shape", hash, context, id));
        }
        let references = stored.definition.references.iter();
        for target in references.filter_map(|one| self.target(context, one).ok()) {
            edit.delete(key!(
                "referrer",
                target.subject,
                Padded(target.number),
                context,
                id
            ));
        }
    }
}
