//! A schema and its imports, as the only documents that a `$ref` can reach.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use jsonschema::{Draft, ReferencingError, Registry, Retrieve, Uri};
use serde_json::Value;

use crate::schema::{Import, limits, nesting};

/// The URI of the schema that is being parsed.
pub(super) const ROOT: &str = "json-schema:///~root";
/// What `jsonschema` puts before a relative URI that has no base.
const NO_BASE: &str = "json-schema:///";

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

/// Indexes `root` under [`ROOT`] and the imports under their names.
pub(super) fn registry(root: Value, imports: &[Import<'_>]) -> Result<Registry<'static>, String> {
    let mut builder = Registry::new().draft(Draft::Draft7);
    let mut relative = Vec::new();
    let mut anchors = dynamic_anchors(&root);
    for Import { name, text } in imports {
        let invalid = |error| format!("the reference {name:.200} is not valid: {error}");
        let document = Arc::new(parse(text).map_err(invalid)?);
        anchors += dynamic_anchors(&document);
        builder = builder
            .add(name, Arc::clone(&document))
            .map_err(|error| invalid(describe(error)))?;
        let path = name.trim_end_matches('#').trim_start_matches(['.', '/']);
        relative.push((format!("/{path}"), document, text.len()));
    }
    // With a single anchor, a dynamic reference has the target of a static one.
    if 1 < anchors {
        return Err("only one $dynamicAnchor or $recursiveAnchor is supported".into());
    }
    let retriever = RelativeImports {
        imports: relative,
        bytes: AtomicUsize::new(0),
    };
    let builder = builder.retriever(retriever).add(ROOT, root);
    builder.and_then(|all| all.prepare()).map_err(describe)
}

/// An error about a reference, as a sentence for the user.
pub(super) fn describe(error: ReferencingError) -> String {
    let text = match error {
        ReferencingError::Unretrievable { uri, .. } => {
            format!("the $ref {uri:.200} is not among the schema's references")
        }
        error => format!("a reference cannot be resolved: {:.300}", error.to_string()),
    };
    text.replace(ROOT, "").replace(NO_BASE, "")
}

fn dynamic_anchors(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(dynamic_anchors).sum(),
        Value::Object(members) => {
            let own = value["$dynamicAnchor"].is_string() || value["$recursiveAnchor"] == true;
            usize::from(own) + members.values().map(dynamic_anchors).sum::<usize>()
        }
        _ => 0,
    }
}

/// Finds an import whose name is relative, after a `$ref` to it was resolved against an `$id`.
struct RelativeImports {
    /// The end of the URI, the document and the length of its text.
    imports: Vec<(String, Arc<Value>, usize)>,
    /// What was copied so far. A document that refers to itself by a relative path has endless URIs.
    bytes: AtomicUsize,
}

impl Retrieve for RelativeImports {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let (_, document, len) = (self.imports.iter())
            .filter(|(end, ..)| uri.as_str().ends_with(end))
            .max_by_key(|(end, ..)| end.len())
            .ok_or("no such reference")?;
        let bytes = len + uri.as_str().len() + limits::IMPORT_BYTES / limits::IMPORTS / 4;
        if 2 * limits::IMPORT_BYTES < self.bytes.fetch_add(bytes, Ordering::Relaxed) {
            return Err("too many references".into());
        }
        Ok(Value::clone(document))
    }
}
