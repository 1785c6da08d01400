//! A schema with the types of its references written out, in one spelling.
//!
//! Two schemas have the same resolved text if they differ only in spelling. Docs, defaults, aliases and custom
//! attributes are not spelling.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::model::{Kind, split_name};
use super::parse::{document, full_name, qualify};
use crate::Import;

/// The deepest type. Writing types out can nest them far deeper than any of their documents does.
const DEPTH: usize = 128;

type Attributes = Map<String, Value>;

/// The resolved text of a valid schema.
pub(crate) fn text(text: &str, imports: &[Import<'_>]) -> Result<String, String> {
    let imports = imports.iter().map(|import| document(import.text));
    let (imports, root) = (imports.collect::<Result<Vec<_>, _>>()?, document(text)?);
    let mut writer = Writer::default();
    for document in imports.iter().chain([&root]) {
        writer.collect(document, "");
    }
    Ok(writer.schema(&root, "", 0)?.to_string())
}

#[derive(Default)]
struct Writer<'a> {
    /// The named types, by their full names.
    definitions: HashMap<String, &'a Attributes>,
    written: HashSet<String>,
}

fn keyword(attributes: &Attributes) -> &str {
    let keyword = attributes.get("type").and_then(Value::as_str);
    keyword.unwrap_or_default()
}

/// The full name of the type that `attributes` define, if it has one.
fn defined_name(attributes: &Attributes, namespace: &str) -> Option<String> {
    let is_named = matches!(keyword(attributes), "record" | "error" | "enum" | "fixed");
    is_named.then(|| full_name(attributes, namespace).ok())?
}

/// The attribute that holds the type of an array's items or a map's values.
fn element_key(attributes: &Attributes) -> Option<&'static str> {
    match keyword(attributes) {
        "array" => Some("items"),
        "map" => Some("values"),
        _ => None,
    }
}

fn fields(attributes: &Attributes) -> Option<&Vec<Value>> {
    let is_record = matches!(keyword(attributes), "record" | "error");
    attributes.get("fields")?.as_array().filter(|_| is_record)
}

/// A copy of the attributes without those named in `except`, and without those that say nothing.
fn copy(attributes: &Attributes, except: &[&str]) -> Attributes {
    let is_kept = |(key, value): &(&String, &Value)| match key.as_str() {
        "doc" | "aliases" if value.is_null() => false,
        "aliases" if value.as_array().is_some_and(Vec::is_empty) => false,
        key => !except.contains(&key),
    };
    let kept = attributes.iter().filter(is_kept);
    kept.map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Sorts the aliases, and shortens those that are in `namespace`.
fn sort_aliases(attributes: &mut Attributes, namespace: &str) {
    let Some(Value::Array(aliases)) = attributes.get_mut("aliases") else {
        return;
    };
    let names = aliases.iter().filter_map(Value::as_str);
    let names = names.map(|alias| match split_name(alias) {
        (qualifier, short) if qualifier == namespace => short.to_owned(),
        _ => alias.to_owned(),
    });
    let mut names: Vec<_> = names.collect();
    names.sort();
    names.dedup();
    *aliases = names.into_iter().map(Value::from).collect();
}

impl<'a> Writer<'a> {
    fn collect(&mut self, schema: &'a Value, namespace: &str) {
        for branch in schema.as_array().into_iter().flatten() {
            self.collect(branch, namespace);
        }
        let Some(attributes) = schema.as_object() else {
            return;
        };
        if let Some(key) = element_key(attributes) {
            self.collect(&schema[key], namespace);
        } else if let Some(full) = defined_name(attributes, namespace) {
            self.definitions.entry(full.clone()).or_insert(attributes);
            for field in fields(attributes).into_iter().flatten() {
                self.collect(&field["type"], split_name(&full).0);
            }
        }
    }

    fn schema(&mut self, schema: &Value, namespace: &str, depth: usize) -> Result<Value, String> {
        if DEPTH < depth {
            return Err(format!(
                "with its references written out, it is nested more than {DEPTH} types deep"
            ));
        }
        let attributes = match schema {
            Value::Object(attributes) => attributes,
            Value::Array(branches) => {
                let branch = |branch| self.schema(branch, namespace, depth + 1);
                return branches.iter().map(branch).collect();
            }
            name => return self.by_name(name.as_str().unwrap_or_default(), namespace, depth),
        };
        if let Some(full) = defined_name(attributes, namespace) {
            return self.named(&full, namespace, depth);
        }
        // A name means nothing on the other types, and Avro's libraries drop it.
        let key = element_key(attributes);
        let mut written = copy(attributes, &["name", "namespace", key.unwrap_or("name")]);
        if let Some(key) = key {
            written.insert(key.into(), self.schema(&schema[key], namespace, depth + 1)?);
        } else if written.len() == 1 || Kind::primitive(keyword(attributes)).is_none() {
            return self.by_name(keyword(attributes), namespace, depth);
        }
        Ok(written.into())
    }

    fn by_name(&mut self, name: &str, namespace: &str, depth: usize) -> Result<Value, String> {
        if Kind::primitive(name).is_some() {
            return Ok(name.into());
        }
        let full = qualify(name, namespace);
        if self.definitions.contains_key(&full) {
            self.named(&full, namespace, depth)
        } else {
            self.named(name, namespace, depth)
        }
    }

    /// The definition of a type where it is first used, and from then on its name.
    fn named(&mut self, full: &str, enclosing: &str, depth: usize) -> Result<Value, String> {
        let (namespace, short) = split_name(full);
        if !self.written.insert(full.to_owned()) {
            return Ok(self.name(full, enclosing).into());
        }
        let undefined = || format!("the type {full:.200} is not defined");
        let attributes = *self.definitions.get(full).ok_or_else(undefined)?;
        let mut written = copy(attributes, &["namespace", "fields"]);
        written.insert("name".into(), short.into());
        if namespace != enclosing {
            written.insert("namespace".into(), namespace.into());
        }
        sort_aliases(&mut written, namespace);
        if let Some(fields) = fields(attributes) {
            let field = |field| self.field(field, namespace, depth + 1);
            let fields: Result<Value, _> = fields.iter().map(field).collect();
            written.insert("fields".into(), fields?);
        }
        Ok(written.into())
    }

    /// The shortest name by which `enclosing` finds a type.
    fn name(&self, full: &str, enclosing: &str) -> String {
        match split_name(full) {
            (namespace, short) if namespace == enclosing && Kind::primitive(short).is_none() => {
                short.to_owned()
            }
            ("", short) if self.definitions.contains_key(&qualify(short, enclosing)) => {
                format!(".{short}")
            }
            _ => full.to_owned(),
        }
    }

    fn field(&mut self, field: &Value, namespace: &str, depth: usize) -> Result<Value, String> {
        let attributes = field.as_object().ok_or("a field is not an object")?;
        let mut written = copy(attributes, &["type", "order"]);
        let order = field["order"].as_str().map(str::to_ascii_lowercase);
        if let Some(order) = order.filter(|order| order != "ascending") {
            written.insert("order".into(), order.into());
        }
        sort_aliases(&mut written, "");
        let schema = self.schema(&field["type"], namespace, depth)?;
        // Libraries write the same default as `1` or as `1.0`.
        let first = schema.get(0).unwrap_or(&schema);
        if let (Some("float" | "double"), Some(number)) =
            (first.as_str(), field["default"].as_f64())
        {
            written.insert("default".into(), number.into());
        }
        written.insert("type".into(), schema);
        Ok(written.into())
    }
}
