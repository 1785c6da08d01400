//! Which version or id a schema has already.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde_json::Value;

use super::candidate::Candidate;
use super::{Padded, Registry, Requested, StoredDefinition, Version, key, schema_not_found};
use crate::{RegistryError, SchemaDefinition, SchemaType, SubjectName};

/// The metadata property in which Confluent's registry keeps a version's number.
const VERSION_PROPERTY: &str = "/properties/confluent:version";

/// Whether every reference of `part` is one of `whole`.
fn refers_within(part: &SchemaDefinition, whole: &SchemaDefinition) -> bool {
    let mut references = part.references.iter();
    references.all(|one| whole.references.contains(one))
}

impl Registry<'_> {
    /// The request's definition, with the metadata and rules of the subject's latest version if it names none.
    pub(super) fn inheriting(self, request: &Requested, next: u32) -> SchemaDefinition {
        let (subject, mut definition) = (&request.subject, request.definition.clone());
        let latest = self.latest_id(subject);
        if let Some(latest) = latest.and_then(|id| self.stored(subject.context(), id).ok()) {
            let mut metadata = latest.definition.metadata;
            if let Some(number) =
                (metadata.as_mut()).and_then(|it| it.pointer_mut(VERSION_PROPERTY))
            {
                *number = next.to_string().into();
            }
            definition.metadata = definition.metadata.or(metadata);
            definition.rule_set = definition.rule_set.or(latest.definition.rule_set);
        }
        definition
    }

    /// The ids that exactly this definition has or had.
    pub(super) fn ids_of(self, context: &str, candidate: &Candidate) -> Vec<u32> {
        let guid = candidate.guid.to_string();
        let ids = self.tails(key!("guid", guid, context)).map(|(_, id)| id);
        // An imported GUID says nothing about the definition.
        ids.filter(|id| self.0.value(&key!("id", context, Padded(*id))) == Some(&guid))
            .collect()
    }

    /// The id of an Avro definition that differs only in spelling.
    pub(super) fn id_of_spelling(self, context: &str, candidate: &Candidate) -> Option<u32> {
        let given = &candidate.definition;
        let hashes = [candidate.shape, candidate.resolved?].into_iter();
        let ids = hashes.flat_map(|hash| self.tails(key!("shape", hash, context)));
        ids.map(|(_, id)| id).find(|&id| {
            self.stored(context, id).is_ok_and(|stored| {
                let other = &stored.definition;
                (&given.metadata, &given.rule_set) == (&other.metadata, &other.rule_set)
                    && given.references.len() == other.references.len()
                    && self.is_same_schema(context, id, &stored, candidate)
            })
        })
    }

    /// The subject's versions that have the candidate's schema, greatest first. Metadata and rules count only if
    /// the request names them, because serializers do not know them.
    pub(super) fn equivalents(
        self,
        request: &Requested,
        candidate: &Candidate,
    ) -> impl Iterator<Item = Version> {
        let (named, given) = (&request.definition, &candidate.definition);
        let context = request.subject.context();
        self.history(&request.subject).filter(move |version| {
            self.stored(context, version.id).is_ok_and(|stored| {
                (named.metadata.is_none() || given.metadata == stored.definition.metadata)
                    && (named.rule_set.is_none() || given.rule_set == stored.definition.rule_set)
                    && self.is_same_schema(context, version.id, &stored, candidate)
            })
        })
    }

    /// Whether a stored schema is the candidate's, apart from metadata and rules.
    fn is_same_schema(
        self,
        context: &str,
        id: u32,
        stored: &StoredDefinition,
        candidate: &Candidate,
    ) -> bool {
        let (given, other) = (&candidate.definition, &stored.definition);
        if given.schema_type != SchemaType::Avro || other.schema_type != SchemaType::Avro {
            return stored.shape == candidate.shape
                && given.references == other.references
                && self.text(context, id) == Some(&given.schema);
        }
        // Release 6db1ad5 did not store this hash.
        let computed = || self.resolved_hash(context, &self.definition(context, id).ok()?);
        // A reference may be written out, but one to another version makes another schema.
        stored.shape == candidate.shape
            || (candidate.resolved.is_some()
                && candidate.resolved == stored.resolved.or_else(computed)
                && (refers_within(given, other) || refers_within(other, given)))
    }

    /// The subject's versions that have one of these ids.
    pub(super) fn versions_among(
        self,
        subject: &SubjectName,
        ids: impl IntoIterator<Item = u32>,
    ) -> impl Iterator<Item = Version> {
        let ids = ids.into_iter();
        ids.flat_map(move |id| self.uses_in(subject, id))
    }

    /// The version that has this schema; a live one first.
    pub fn find(self, request: &Requested, deleted: bool) -> Result<Version, RegistryError> {
        let (subject, context) = (&request.subject, request.subject.context());
        self.versions(subject, deleted).map(drop)?;
        let candidate = self.candidate_of(request, &request.definition)?;
        let best = |versions: &mut dyn Iterator<Item = Version>| {
            let versions = versions.filter(|version| deleted || !version.deleted);
            versions.max_by_key(|version| (!version.deleted, version.number))
        };
        // A lookup is more lenient than registering: the order of a JSON object's members means nothing.
        let is_alike = |id: &u32| {
            self.stored(context, *id).is_ok_and(|stored| {
                let (given, stored) = (&candidate.definition, stored.definition);
                let fits = |given: &Option<Value>, stored| given.is_none() || *given == stored;
                let is_protobuf = given.schema_type == SchemaType::Protobuf;
                (request.normalize
                    || !is_protobuf
                    || self.text(context, *id) == Some(&given.schema))
                    && fits(&given.metadata, stored.metadata)
                    && fits(&given.rule_set, stored.rule_set)
            })
        };
        let shaped = self.tails(key!("shape", candidate.shape, context));
        let alike = shaped.map(|(_, id)| id).filter(is_alike);
        best(&mut self.versions_among(subject, self.ids_of(context, &candidate)))
            .or_else(|| best(&mut self.versions_among(subject, alike)))
            .or_else(|| best(&mut self.equivalents(request, &candidate)))
            .ok_or_else(schema_not_found)
    }
}
