//! From a definition to a compiled schema: limits, references and hashes.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{Registry, Version, key};
use crate::{
    Compiled, Import, RegistryError, SchemaDefinition, SchemaReference, SchemaType, SubjectName,
    VersionId, avro, limits,
};

/// A schema that a request has sent.
pub(super) struct Candidate {
    /// In its stored form.
    pub(super) definition: SchemaDefinition,
    pub(super) compiled: Compiled,
    /// The versions that it refers to.
    pub(super) targets: Vec<Version>,
    /// Covers what it refers to as well, so a GUID never changes its meaning.
    pub(super) guid: Uuid,
    /// As the GUID, but of the normalized text, and without metadata and rules.
    pub(super) shape: Uuid,
    /// The hash that all spellings of an Avro schema share.
    pub(super) resolved: Option<Uuid>,
}

fn too_large(what: &str, bytes: usize) -> RegistryError {
    let message = format!("{what} must not be larger than {} KiB", bytes >> 10);
    RegistryError::new(RegistryError::TOO_LARGE, message)
}

fn hash(parts: &Value) -> Uuid {
    let digest = Sha256::digest(parts.to_string());
    Uuid::from_bytes(std::array::from_fn(|at| digest[at]))
}

/// Collects the schemas that one schema uses, each after those that it uses itself.
struct Resolver<'a> {
    registry: Registry<'a>,
    /// The schema's own references. They win over indirect ones of the same name.
    direct: Vec<(String, Version)>,
    seen: BTreeSet<String>,
    imports: Vec<(String, &'a str)>,
    /// The subjects of the imports.
    subjects: Vec<SubjectName>,
}

impl<'a> Resolver<'a> {
    fn add(&mut self, name: &str, target: &Version, depth: usize) -> Result<(), String> {
        if !self.seen.insert(name.to_owned()) {
            return Ok(());
        }
        if limits::REFERENCE_DEPTH < depth {
            let max = limits::REFERENCE_DEPTH;
            return Err(format!("its references are more than {max} levels deep"));
        }
        if limits::IMPORTS < self.seen.len() {
            return Err(format!("it uses more than {} schemas", limits::IMPORTS));
        }
        let (registry, context) = (self.registry, target.subject.context());
        let stored = registry.stored(context, target.id);
        for reference in stored.map_err(|error| error.message)?.definition.references {
            let direct = self.direct.iter().find(|(name, _)| *name == reference.name);
            let target = match direct {
                Some((_, target)) => target.clone(),
                None => registry.target(context, &reference)?,
            };
            self.add(&reference.name, &target, depth + 1)?;
        }
        let text = registry.text(context, target.id).unwrap_or_default();
        self.imports.push((name.to_owned(), text));
        self.subjects.push(target.subject.clone());
        Ok(())
    }

    fn imports(&self) -> Vec<Import<'_>> {
        let imports = self.imports.iter();
        imports.map(|(name, text)| Import { name, text }).collect()
    }

    fn bytes(&self) -> usize {
        self.imports.iter().map(|(_, text)| text.len()).sum()
    }
}

fn text_of(definition: &SchemaDefinition) -> &str {
    definition.schema.trim_start_matches('\u{feff}')
}

impl<'a> Registry<'a> {
    /// The version that a reference of a schema in `context` names.
    pub(super) fn target(
        self,
        context: &str,
        reference: &SchemaReference,
    ) -> Result<Version, String> {
        let find = || {
            let subject = SubjectName::parse_in(context, &reference.subject)?;
            let version: VersionId = reference.version.to_string().parse()?;
            self.version(&subject, version, false)
        };
        find().map_err(|error| {
            let (name, subject, version) = (&reference.name, &reference.subject, reference.version);
            format!("the reference {name:.100} to version {version} of '{subject:.100}' cannot be resolved: {error}")
        })
    }

    fn resolver(
        self,
        context: &str,
        definition: &SchemaDefinition,
    ) -> Result<Resolver<'a>, String> {
        let mut resolver = Resolver {
            registry: self,
            direct: Vec::new(),
            seen: BTreeSet::new(),
            imports: Vec::new(),
            subjects: Vec::new(),
        };
        for reference in &definition.references {
            let target = self.target(context, reference)?;
            resolver.direct.push((reference.name.clone(), target));
        }
        for (name, target) in resolver.direct.clone() {
            resolver.add(&name, &target, 1)?;
        }
        if limits::IMPORT_BYTES < resolver.bytes() {
            let max = limits::IMPORT_BYTES >> 20;
            return Err(format!("the schemas that it uses exceed {max} MiB"));
        }
        Ok(resolver)
    }

    fn compile(
        self,
        context: &str,
        definition: &SchemaDefinition,
    ) -> Result<(Compiled, usize), RegistryError> {
        let compiled = self.resolver(context, definition).and_then(|resolver| {
            let text = text_of(definition);
            let compiled = Compiled::parse(definition.schema_type, text, &resolver.imports())?;
            Ok((compiled, resolver.bytes() + text.len()))
        });
        compiled.map_err(|why| invalid(definition, &why))
    }

    /// Compiles a stored schema. Also returns the size of all the text that went into it.
    pub fn load(self, context: &str, id: u32) -> Result<(Compiled, usize), RegistryError> {
        let (mut compiled, bytes) = self.compile(context, &self.stored_form(context, id)?)?;
        let guid = self.guid(context, id).unwrap_or_default();
        if let Compiled::Avro(schema) = &mut compiled
            && self.0.value(&key!("bare", guid)).is_none()
        {
            schema.allow_length();
        }
        if let Compiled::Protobuf(schema) = &mut compiled
            && let Some(numbering) = self.numbering(guid)
        {
            schema.set_numbering(numbering);
        }
        Ok((compiled, bytes))
    }

    /// The text of a valid Avro schema with its references written out, and the subjects that they come from.
    pub fn resolved(
        self,
        context: &str,
        definition: &SchemaDefinition,
    ) -> Result<(String, Vec<SubjectName>), RegistryError> {
        let resolved = self.resolver(context, definition).and_then(|resolver| {
            let text = avro::resolved::text(text_of(definition), &resolver.imports())?;
            Ok((text, resolver.subjects))
        });
        resolved.map_err(|why| invalid(definition, &why))
    }

    /// None unless it is an Avro schema that can be written out.
    pub(super) fn resolved_hash(
        self,
        context: &str,
        definition: &SchemaDefinition,
    ) -> Option<Uuid> {
        let is_avro = definition.schema_type == SchemaType::Avro;
        let (text, _) = is_avro.then(|| self.resolved(context, definition).ok())??;
        Some(hash(&text.into()))
    }

    pub(super) fn candidate(
        self,
        context: &str,
        given: &SchemaDefinition,
        normalize: bool,
    ) -> Result<Candidate, RegistryError> {
        check_limits(given)?;
        let (compiled, _) = self.compile(context, given)?;
        let mut references = Vec::new();
        for reference in &given.references {
            let target = self.target(context, reference);
            let target = target.map_err(|why| invalid(given, &why))?;
            let pinned = SchemaReference {
                version: target.number.cast_signed(),
                ..reference.clone()
            };
            let guid = self.guid(target.subject.context(), target.id);
            references.push(((pinned, guid), target));
        }
        let (mut references, targets): (Vec<_>, Vec<_>) = references.into_iter().unzip();
        let mut sorted = references.clone();
        sorted.sort();
        if normalize {
            references.clone_from(&sorted);
        }
        let present = |value: &Option<Value>| value.clone().filter(|value| *value != json!({}));
        let definition = SchemaDefinition {
            schema: compiled.text(normalize),
            schema_type: given.schema_type,
            references: references.iter().map(|(one, _)| one.clone()).collect(),
            metadata: present(&given.metadata),
            rule_set: present(&given.rule_set),
        };
        // Printed Protobuf can be longer than its source, and what is returned must be accepted again.
        if limits::SCHEMA_BYTES < definition.schema.len() {
            return Err(too_large(
                "A schema in its stored form",
                limits::SCHEMA_BYTES,
            ));
        }
        Ok(Candidate {
            guid: hash(&json!([definition, references])),
            shape: hash(&json!([given.schema_type, compiled.text(true), sorted])),
            resolved: self.resolved_hash(context, &definition),
            definition,
            compiled,
            targets,
        })
    }
}

pub(super) fn invalid(definition: &SchemaDefinition, why: &str) -> RegistryError {
    let message = format!(
        "Invalid {} schema. Error: {why:.1000}",
        definition.schema_type
    );
    RegistryError::new(RegistryError::INVALID_SCHEMA, message)
}

fn check_limits(definition: &SchemaDefinition) -> Result<(), RegistryError> {
    if definition.schema.trim().is_empty() {
        return Err(RegistryError::new(
            RegistryError::INVALID_SCHEMA,
            "Empty schema",
        ));
    }
    if limits::SCHEMA_BYTES < definition.schema.len() {
        return Err(too_large("A schema", limits::SCHEMA_BYTES));
    }
    let extras = json!([definition.metadata, definition.rule_set]).to_string();
    if limits::METADATA_BYTES < extras.len() {
        return Err(too_large("Metadata and rules", limits::METADATA_BYTES));
    }
    // Both could be stored, but not read again.
    if let Err(why) = crate::nesting::parse_json(extras.as_bytes(), limits::DATA_DEPTH) {
        return Err(invalid(definition, &format!("metadata or rules: {why}")));
    }
    if extras.contains("$serde_json::private") {
        return Err(invalid(definition, "metadata or rules use a reserved key"));
    }
    if limits::IMPORTS < definition.references.len() {
        let why = format!("it has more than {} references", limits::IMPORTS);
        return Err(invalid(definition, &why));
    }
    let mut names = definition.references.iter().map(|one| one.name.len());
    if names.any(|bytes| bytes == 0 || limits::NAME_BYTES < bytes) {
        let why = format!("a reference's name has 1 to {} bytes", limits::NAME_BYTES);
        return Err(invalid(definition, &why));
    }
    Ok(())
}
