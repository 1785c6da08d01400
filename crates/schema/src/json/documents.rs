//! A schema and its imports, as the only documents that a `$ref` can reach.

use std::collections::{HashMap, HashSet};

use jsonschema::{Draft, ReferencingError, Registry, Uri, uri};
use serde_json::Value;

use crate::{Import, limits, nesting};

/// The URI of the schema that is being parsed.
pub(super) const ROOT: &str = "subject:///~root";
/// The base of relative names.
const BASE: &str = "subject:///";
/// The longest name of an import.
const URI_BYTES: usize = 2048;
/// The bound on [`uri_bytes`]: a long `$id` is copied for each subschema in it.
const ALL_URI_BYTES: usize = 32 << 20;
/// The keywords whose members have names of the author's choice.
const BY_NAME: [&str; 6] = [
    "properties",
    "patternProperties",
    "definitions",
    "$defs",
    "dependencies",
    "dependentSchemas",
];

/// Parses one document and makes its draft explicit, so that an import keeps its own.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut document = nesting::parse_json(text.as_bytes(), limits::SCHEMA_DEPTH)?;
    let uri = meta_schema(draft(&document));
    match &mut document {
        Value::Object(keywords) => drop(keywords.insert("$schema".into(), uri.into())),
        Value::Bool(_) => {}
        _ => return Err("a JSON Schema must be an object, true or false".into()),
    }
    Ok(document)
}

/// The draft that a document names, or draft 7.
pub(super) fn draft(document: &Value) -> Draft {
    // The URI without a version is from the time of the older drafts.
    let named = document["$schema"].as_str();
    let named = named.filter(|uri| uri.contains("/draft"));
    match named.map(Draft::from_schema_uri) {
        None | Some(Draft::Unknown) => Draft::Draft7,
        Some(draft) => draft,
    }
}

/// The URI of a draft's meta-schema, which is built into `jsonschema`.
pub(super) fn meta_schema(draft: Draft) -> &'static str {
    match draft {
        Draft::Draft4 => "http://json-schema.org/draft-04/schema#",
        Draft::Draft6 => "http://json-schema.org/draft-06/schema#",
        Draft::Draft201909 => "https://json-schema.org/draft/2019-09/schema",
        Draft::Draft202012 => "https://json-schema.org/draft/2020-12/schema",
        _ => "http://json-schema.org/draft-07/schema#",
    }
}

/// Indexes `root` under [`ROOT`] and the imports under their names. The registry retrieves nothing.
pub(super) fn registry(root: Value, imports: &[Import<'_>]) -> Result<Registry<'static>, String> {
    let base = uri::from_str(BASE).map_err(describe)?;
    let mut documents = Vec::new();
    let mut links = Links {
        bases: vec![base.clone()],
        targets: HashMap::new(),
    };
    // A name can be relative to the schema's own `$id`.
    let id = draft(&root)
        .create_resource_ref(&root)
        .id()
        .and_then(|id| resolve(&base, id).ok());
    links
        .bases
        .extend(id.filter(|id| id.as_str().len() <= URI_BYTES));
    for Import { name, text } in imports {
        let invalid = |error| format!("the reference {name:.200} is not valid: {error}");
        if URI_BYTES < name.len() {
            return Err(invalid(format!("it is longer than {URI_BYTES} bytes")));
        }
        let uri = resolve(&base, name).map_err(|error| invalid(describe(error)))?;
        for alias in links.bases.iter().filter_map(|it| resolve(it, name).ok()) {
            links.targets.entry(alias).or_insert_with(|| uri.clone());
        }
        links.targets.insert(uri.clone(), uri.clone());
        documents.push((uri.into_string(), parse(text).map_err(invalid)?));
    }
    documents.push((ROOT.into(), root));
    let mut anchors = HashSet::new();
    if !documents
        .iter()
        .all(|(_, it)| has_unique_anchors(it, &mut anchors))
    {
        return Err(
            "a $dynamicAnchor or $recursiveAnchor that overrides another is not supported".into(),
        );
    }
    let mut bytes = 0;
    for (uri, document) in &mut documents {
        links.link(document);
        bytes += uri_bytes(document, uri.len());
    }
    if ALL_URI_BYTES < bytes {
        return Err("its $id values are too long".into());
    }
    let builder = Registry::new().extend(documents);
    builder.and_then(|all| all.prepare()).map_err(describe)
}

/// The document that `reference` names.
fn resolve(base: &Uri<String>, reference: &str) -> Result<Uri<String>, ReferencingError> {
    let document = reference.split('#').next().unwrap_or(reference);
    uri::resolve_against(&base.borrow(), document)
}

/// An error about a reference, as a sentence for the user.
pub(super) fn describe(error: ReferencingError) -> String {
    let text = match error {
        ReferencingError::Unretrievable { uri, .. } => {
            format!("the $ref {uri:.200} is not among the schema's references")
        }
        error => format!("a reference cannot be resolved: {:.300}", error.to_string()),
    };
    text.replace(ROOT, "").replace(BASE, "")
}

/// Whether no dynamic anchor is declared twice. Then a dynamic reference has the target of a static one.
fn has_unique_anchors<'a>(value: &'a Value, seen: &mut HashSet<&'a str>) -> bool {
    match value {
        Value::Array(items) => items.iter().all(|it| has_unique_anchors(it, seen)),
        Value::Object(members) => {
            let recursive = (value["$recursiveAnchor"] == true).then_some("");
            let name = value["$dynamicAnchor"].as_str().or(recursive);
            name.is_none_or(|name| seen.insert(name))
                && members.values().all(|it| has_unique_anchors(it, seen))
        }
        _ => true,
    }
}

/// At least the length of the URIs that the `$id` and `$ref` keywords in `value` resolve to.
fn uri_bytes(value: &Value, base: usize) -> usize {
    match value {
        Value::Array(items) => items.iter().map(|item| uri_bytes(item, base)).sum(),
        Value::Object(members) => {
            let len = |keyword| value[keyword].as_str().map_or(0, str::len);
            let base = base + len("$id") + len("id");
            let below = members.values().map(|member| uri_bytes(member, base));
            base + len("$ref") + below.sum::<usize>()
        }
        _ => 0,
    }
}

/// Points each `$ref` that names an import at that import, whichever `$id` surrounds it.
struct Links {
    bases: Vec<Uri<String>>,
    /// The URI of the import, for its name under each of the bases.
    targets: HashMap<Uri<String>, Uri<String>>,
}

impl Links {
    fn link(&self, schema: &mut Value) {
        match schema {
            Value::Array(schemas) => schemas.iter_mut().for_each(|it| self.link(it)),
            Value::Object(keywords) => {
                for (keyword, value) in keywords {
                    match (keyword.as_str(), value) {
                        ("$ref", Value::String(reference)) => self.rewrite(reference),
                        ("const" | "enum", _) => {}
                        (keyword, Value::Object(named)) if BY_NAME.contains(&keyword) => {
                            named.values_mut().for_each(|it| self.link(it));
                        }
                        (_, value) => self.link(value),
                    }
                }
            }
            _ => {}
        }
    }

    fn rewrite(&self, reference: &mut String) {
        let end = reference.find('#').unwrap_or(reference.len());
        let target = |base| self.targets.get(&resolve(base, reference).ok()?);
        if 0 < end
            && let Some(target) = self.bases.iter().find_map(target)
        {
            reference.replace_range(..end, target.as_str());
        }
    }
}
