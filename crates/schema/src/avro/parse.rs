//! Builds the model from the JSON of a schema and its references.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::json::Json;
use super::logical::Logical;
use super::model::{Enum, Field, Kind, Model, Name, Record, Type, TypeId, Union, split_name};
use super::{violation, within};
use crate::limits::SCHEMA_DEPTH;
use crate::nesting::parse_json;
use crate::{Import, Violation};

/// The longest name. Every nested type repeats its namespace, so this bounds memory.
const NAME_BYTES: usize = 512;

type Attributes = Map<String, Value>;

pub(super) fn document(text: &str) -> Result<Value, String> {
    parse_json(text.as_bytes(), SCHEMA_DEPTH)
}

pub(super) fn model(schema: &Value, imports: &[Import<'_>]) -> Result<Model, String> {
    let in_import = |import: &Import<'_>, error| format!("reference {:.200}: {error}", import.name);
    let documents = imports
        .iter()
        .map(|import| document(import.text).map_err(|error| in_import(import, error)))
        .collect::<Result<Vec<_>, _>>()?;
    let mut parser = Parser::default();
    for (import, document) in imports.iter().zip(&documents) {
        parser
            .document(document)
            .map_err(|error| in_import(import, error))?;
    }
    Ok(Model {
        root: parser.document(schema)?,
        types: parser.types,
        size: parser.size,
        flaws: parser.flaws.into_iter().collect(),
    })
}

#[derive(Default)]
struct Parser<'a> {
    types: Vec<Type>,
    size: usize,
    /// The named types so far, with their definitions.
    named: HashMap<Arc<str>, (TypeId, &'a Attributes)>,
    /// The primitive types so far that have no logical type, which all uses share.
    primitives: HashMap<&'a str, TypeId>,
    /// The first type of the current document. Those before it come from references.
    first_own: TypeId,
    /// The invalid names of the current document.
    flaws: BTreeSet<String>,
}

impl<'a> Parser<'a> {
    fn document(&mut self, schema: &'a Value) -> Result<TypeId, String> {
        self.first_own = self.types.len();
        self.flaws.clear();
        self.schema(schema, "").map_err(|error| error.to_string())
    }

    fn check_name(&mut self, what: &str, name: &str) -> Result<(), Violation> {
        if name.len() > NAME_BYTES {
            return Err(too_long(what, name));
        }
        if !is_identifier(name) {
            self.flaws.insert(invalid_name(what, name));
        }
        Ok(())
    }

    fn add(&mut self, kind: Kind, logical: Option<Logical>, name: Option<Name>) -> TypeId {
        self.types.push(Type {
            kind,
            logical,
            name,
        });
        self.types.len() - 1
    }

    fn schema(&mut self, schema: &'a Value, namespace: &str) -> Result<TypeId, Violation> {
        let attributes = match schema {
            Value::String(name) => return self.by_name(name, namespace),
            Value::Array(branches) => return self.union(branches, namespace),
            Value::Object(attributes) => attributes,
            other => {
                return Err(violation(format!(
                    "a type is a name, an object or an array, not {other}"
                )));
            }
        };
        let kind = match string(attributes, "type")? {
            keyword @ ("record" | "error" | "enum" | "fixed") => {
                return self.named(keyword, attributes, namespace);
            }
            "array" => Kind::Array(self.schema(required(attributes, "items")?, namespace)?),
            "map" => Kind::Map(self.schema(required(attributes, "values")?, namespace)?),
            name => match Kind::primitive(name) {
                Some(kind) => kind,
                None => return self.by_name(name, namespace),
            },
        };
        let logical = Logical::of(&kind, attributes);
        Ok(self.add(kind, logical, None))
    }

    fn by_name(&mut self, name: &'a str, namespace: &str) -> Result<TypeId, Violation> {
        if let Some(&id) = self.primitives.get(name) {
            return Ok(id);
        }
        if let Some(kind) = Kind::primitive(name) {
            let id = self.add(kind, None, None);
            self.primitives.insert(name, id);
            return Ok(id);
        }
        // As in Java, a short name may also mean a type without a namespace.
        let found = self.named.get(qualify(name, namespace).as_str());
        match (found.or_else(|| self.named.get(name)), name) {
            (Some(&(id, _)), _) => Ok(id),
            (None, "record" | "enum" | "fixed" | "array" | "map") => Err(violation(format!(
                "the type {name} needs an object of its own, as in \"type\": {{\"type\": \"{name}\", ...}}"
            ))),
            (None, _) => Err(violation(format!(
                "the type \"{name:.200}\" is not primitive, defined earlier or defined by a reference"
            ))),
        }
    }

    fn union(&mut self, schemas: &'a [Value], namespace: &str) -> Result<TypeId, Violation> {
        let mut branches = Vec::new();
        let mut positions = HashMap::new();
        for schema in schemas {
            if schema.is_array() {
                return Err(violation("a union cannot contain a union directly"));
            }
            let id = self.schema(schema, namespace)?;
            let branch = &self.types[id];
            let label = match &branch.name {
                Some(name) => Arc::clone(&name.full),
                None => branch.label().into(),
            };
            if positions.insert(label, branches.len()).is_some() {
                let label = branch.label();
                return Err(violation(format!("the union has {label} twice")));
            }
            branches.push(id);
        }
        self.size += branches.len();
        let union = Union::new(branches, positions, &self.types);
        Ok(self.add(Kind::Union(Box::new(union)), None, None))
    }

    fn named(
        &mut self,
        keyword: &str,
        attributes: &'a Attributes,
        enclosing: &str,
    ) -> Result<TypeId, Violation> {
        let full: Arc<str> = full_name(attributes, enclosing)?.into();
        if let Some(&(id, earlier)) = self.named.get(&full) {
            // Schemas that were written apart often each contain a type that they share.
            return match (id < self.first_own, earlier == attributes) {
                (true, true) => Ok(id),
                (true, false) => Err(violation(format!(
                    "a reference has another definition of the type {full}"
                ))),
                (false, _) => Err(violation(format!("the type {full} is defined twice"))),
            };
        }
        let (namespace, short) = split_name(&full);
        self.check_name("name", short)?;
        if *full != *short && !namespace.split('.').all(is_identifier) {
            self.flaws.insert(invalid_name("namespace", namespace));
        }
        let name = Name {
            full: Arc::clone(&full),
            aliases: aliases(attributes)?,
        };
        // Added before its fields, which may refer to it.
        let id = self.add(Kind::Record(Box::default()), None, Some(name));
        self.named.insert(Arc::clone(&full), (id, attributes));
        let kind = match keyword {
            "enum" => Kind::Enum(Box::new(self.enumeration(attributes)?)),
            "fixed" => Kind::Fixed(fixed_size(attributes)?),
            _ => Kind::Record(Box::new(self.record(attributes, namespace)?)),
        };
        self.types[id].logical = Logical::of(&kind, attributes);
        self.types[id].kind = kind;
        Ok(id)
    }

    fn record(&mut self, attributes: &'a Attributes, namespace: &str) -> Result<Record, Violation> {
        let malformed = || violation("\"fields\" must be an array of objects");
        let fields = required(attributes, "fields")?.as_array();
        let mut record = Record::default();
        for (position, field) in fields.ok_or_else(malformed)?.iter().enumerate() {
            let field = field.as_object().ok_or_else(malformed)?;
            let name = string(field, "name")?;
            self.check_name("field name", name)?;
            if record.positions.insert(name.into(), position).is_some() {
                return Err(violation(format!("the field {name} is defined twice")));
            }
            let field = self.field(name, field, namespace);
            record.fields.push(field.map_err(|e| within(name, e))?);
        }
        self.size += record.fields.len();
        Ok(record)
    }

    fn field(
        &mut self,
        name: &str,
        attributes: &'a Attributes,
        namespace: &str,
    ) -> Result<Field, Violation> {
        if let Some(order) = attributes.get("order") {
            let order = order.as_str().unwrap_or_default().to_ascii_lowercase();
            if !["ascending", "descending", "ignore"].contains(&order.as_str()) {
                return Err(violation(
                    "\"order\" must be ascending, descending or ignore",
                ));
            }
        }
        let default = attributes.get("default").cloned().map(Json::deserialize);
        Ok(Field {
            name: name.to_owned(),
            aliases: aliases(attributes)?,
            type_id: self.schema(required(attributes, "type")?, namespace)?,
            default: default.transpose().map_err(|e| violation(e.to_string()))?,
        })
    }

    fn enumeration(&mut self, attributes: &Attributes) -> Result<Enum, Violation> {
        let symbols = strings(attributes, "symbols")?;
        let mut positions = HashMap::new();
        for (position, symbol) in symbols.iter().enumerate() {
            self.check_name("symbol", symbol)?;
            if positions.insert(symbol.clone(), position).is_some() {
                return Err(violation(format!("the enum has the symbol {symbol} twice")));
            }
        }
        // A default that is not a symbol is accepted, like an invalid default of a field, and has no effect.
        let default = attributes.get("default").and_then(Value::as_str);
        Ok(Enum {
            has_default: default.is_some_and(|symbol| positions.contains_key(symbol)),
            symbols,
            positions,
        })
    }
}

fn fixed_size(attributes: &Attributes) -> Result<usize, Violation> {
    match required(attributes, "size")?.as_u64() {
        Some(size @ ..=0x7fff_ffff) => Ok(size as usize),
        _ => Err(violation(
            "\"size\" must be an integer from 0 to 2147483647",
        )),
    }
}

/// The full name that a definition gives its type.
pub(super) fn full_name(attributes: &Attributes, enclosing: &str) -> Result<String, Violation> {
    let namespace = match attributes.get("namespace") {
        None | Some(Value::Null) => enclosing,
        Some(_) => string(attributes, "namespace")?,
    };
    let full = qualify(string(attributes, "name")?, namespace);
    if full.len() > NAME_BYTES {
        return Err(too_long("full name", &full));
    }
    if Kind::primitive(&full).is_some() {
        return Err(violation(format!(
            "the name {full} belongs to a primitive type"
        )));
    }
    Ok(full)
}

pub(super) fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

/// The specification allows only ASCII, but Java's library, and so Confluent's registry, takes any letter.
fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| c == '_' || c.is_alphabetic())
        && name.chars().all(|c| c == '_' || c.is_alphanumeric())
}

fn too_long(what: &str, name: &str) -> Violation {
    violation(format!(
        "the {what} \"{name:.40}...\" is longer than {NAME_BYTES} bytes"
    ))
}

fn invalid_name(what: &str, name: &str) -> String {
    format!(
        "the {what} \"{name:.100}\" is not a valid Avro name: use letters, digits and _, and no digit first"
    )
}

/// An alias may be any text, so that a schema can correct an invalid name.
fn aliases(attributes: &Attributes) -> Result<Vec<String>, Violation> {
    if attributes.get("aliases").is_none_or(Value::is_null) {
        return Ok(Vec::new());
    }
    let aliases = strings(attributes, "aliases")?;
    match aliases.iter().find(|alias| alias.len() > NAME_BYTES) {
        Some(alias) => Err(too_long("alias", alias)),
        None => Ok(aliases),
    }
}

fn required<'a>(attributes: &'a Attributes, key: &str) -> Result<&'a Value, Violation> {
    let missing = || violation(format!("the attribute \"{key}\" is missing"));
    attributes.get(key).ok_or_else(missing)
}

fn string<'a>(attributes: &'a Attributes, key: &str) -> Result<&'a str, Violation> {
    let malformed = || violation(format!("\"{key}\" must be a string"));
    required(attributes, key)?.as_str().ok_or_else(malformed)
}

fn strings(attributes: &Attributes, key: &str) -> Result<Vec<String>, Violation> {
    Vec::deserialize(required(attributes, key)?)
        .map_err(|_| violation(format!("\"{key}\" must be an array of strings")))
}
