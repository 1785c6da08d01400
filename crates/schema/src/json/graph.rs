//! A schema as a graph of subschemas, with references resolved and the drafts' spellings unified.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use jsonschema::{Draft, Registry, Uri};
use serde_json::{Number, Value};

use super::documents::{self, ROOT};
use super::pattern::Pattern;
use super::validator;

/// The most subschemas of one schema, with those that it uses from its imports.
const SUBSCHEMAS: usize = 30_000;
/// The bound on the estimated memory of a compiled schema.
const MEMORY_BYTES: usize = 64 << 20;

/// The index of a subschema in its graph. The root is 0.
pub(super) type Id = usize;

/// A set of JSON types, as bits.
pub(super) type Types = u8;
pub(super) const INTEGER: Types = 1;
/// Integers and other numbers.
pub(super) const NUMBER: Types = 3;
pub(super) const STRING: Types = 4;
pub(super) const ARRAY: Types = 8;
pub(super) const OBJECT: Types = 16;
const BOOLEAN: Types = 32;
const NULL: Types = 64;
pub(super) const ANY: Types = 127;
pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("number", NUMBER),
    ("integer", INTEGER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

/// The fewest names that make up `types`.
pub(super) fn type_names(mut types: Types) -> Vec<&'static str> {
    let mut names = Vec::new();
    for (name, bits) in TYPE_NAMES {
        if types & bits == bits {
            names.push(name);
            types &= !bits;
        }
    }
    names
}

/// The keywords that set a bound, and the types that they apply to.
const BOUNDS: [(&str, Types); 8] = [
    ("minimum", NUMBER),
    ("maximum", NUMBER),
    ("minLength", STRING),
    ("maxLength", STRING),
    ("minItems", ARRAY),
    ("maxItems", ARRAY),
    ("minProperties", OBJECT),
    ("maxProperties", OBJECT),
];

/// A bound on a number or on a size.
pub(super) struct Bound {
    /// Starts with `min` or `max`. `minimum` also stands for `exclusiveMinimum`.
    pub(super) keyword: &'static str,
    pub(super) types: Types,
    pub(super) limit: Number,
    pub(super) exclusive: bool,
}

impl Bound {
    /// The keyword as draft 6 and later spell it.
    pub(super) fn name(&self) -> &'static str {
        match (self.keyword, self.exclusive) {
            ("minimum", true) => "exclusiveMinimum",
            ("maximum", true) => "exclusiveMaximum",
            (keyword, _) => keyword,
        }
    }
}

/// `anyOf` or `oneOf` with several branches.
pub(super) struct Union {
    pub(super) one_of: bool,
    pub(super) branches: Vec<Id>,
}

/// `contains`, with `minContains` and `maxContains`.
#[derive(Clone, Copy)]
pub(super) struct Contains {
    pub(super) schema: Id,
    pub(super) min: u64,
    pub(super) max: u64,
}

/// `if`, with `then` and `else`.
#[derive(Clone, Copy)]
pub(super) struct Conditional {
    pub(super) test: Id,
    pub(super) outcomes: [Option<Id>; 2],
}

/// The rules of one subschema.
#[derive(Default)]
pub(super) struct Node {
    pub(super) types: Types,
    /// `enum` and `const`, each value as its canonical text.
    pub(super) values: Option<BTreeSet<String>>,
    pub(super) has_default: bool,
    pub(super) bounds: Vec<Bound>,
    pub(super) multiple_of: Option<Number>,
    /// `pattern`, `format` and the like: rules about strings that are only known to agree if they are equal.
    pub(super) string_rules: Vec<(&'static str, String)>,

    pub(super) properties: BTreeMap<String, Id>,
    pub(super) pattern_properties: Vec<(Arc<Pattern>, Id)>,
    pub(super) additional_properties: Option<Id>,
    pub(super) unevaluated_properties: Option<Id>,
    pub(super) property_names: Option<Id>,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, Id>,

    pub(super) tuple: Vec<Id>,
    /// The schema of the items after the tuple.
    pub(super) items: Option<Id>,
    pub(super) unevaluated_items: Option<Id>,
    pub(super) contains: Option<Contains>,
    pub(super) unique_items: bool,

    pub(super) references: Vec<Id>,
    /// `allOf`, and unions with a single branch.
    pub(super) all_of: Vec<Id>,
    pub(super) unions: Vec<Union>,
    pub(super) not: Option<Id>,
    pub(super) conditional: Option<Conditional>,
}

impl Node {
    /// The subschemas that apply to the same value.
    pub(super) fn in_place(&self) -> impl Iterator<Item = Id> {
        let branches = self.unions.iter().flat_map(|union| &union.branches);
        let conditional = self.conditional.iter();
        (self.references.iter().chain(&self.all_of).chain(branches))
            .chain(self.dependent_schemas.values())
            .chain(&self.not)
            .copied()
            .chain(conditional.flat_map(|c| c.outcomes.into_iter().flatten().chain([c.test])))
    }

    /// The subschemas that apply to the value's items, members or names.
    pub(super) fn below(&self) -> impl Iterator<Item = Id> {
        let single = [
            self.additional_properties,
            self.unevaluated_properties,
            self.property_names,
            self.items,
            self.unevaluated_items,
            self.contains.map(|contains| contains.schema),
        ];
        (self.properties.values().chain(&self.tuple).copied())
            .chain(self.pattern_properties.iter().map(|(_, id)| *id))
            .chain(single.into_iter().flatten())
    }

    /// Whether it has no rule besides those of [`Self::in_place`].
    pub(super) fn only_combines(&self) -> bool {
        self.types == ANY
            && self.values.is_none()
            && self.bounds.is_empty()
            && self.multiple_of.is_none()
            && self.string_rules.is_empty()
            && self.required.is_empty()
            && self.dependent_required.is_empty()
            && !self.unique_items
            && self.below().next().is_none()
    }
}

/// All subschemas that the root uses.
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    pub(super) patterns: HashMap<String, Arc<Pattern>>,
    /// The longest required name, which a validation error copies.
    pub(super) quoted_bytes: usize,
}

impl Graph {
    pub(super) fn new(registry: &Registry<'_>) -> Result<Self, String> {
        let mut builder = Builder {
            registry,
            ids: HashMap::new(),
            sources: Vec::new(),
            patterns: HashMap::new(),
            memory: 0,
            quoted_bytes: 0,
        };
        let base = jsonschema::uri::from_str(ROOT).map_err(documents::describe)?;
        builder.refer(&base, ROOT)?;
        let mut nodes = Vec::new();
        while let Some(source) = builder.sources.get(nodes.len()).cloned() {
            nodes.push(builder.node(&source)?);
        }
        nodes.shrink_to_fit();
        Ok(Self {
            nodes,
            patterns: builder.patterns,
            quoted_bytes: builder.quoted_bytes,
        })
    }

    /// The keys of `patternProperties` that have lookarounds or backreferences.
    pub(super) fn backtracking_names(&self) -> Vec<Arc<Pattern>> {
        let keys = self.nodes.iter().flat_map(|node| &node.pattern_properties);
        let keys = keys.filter(|(pattern, _)| pattern.backtracks());
        let distinct: HashMap<_, _> = keys.map(|(it, _)| (&it.source, Arc::clone(it))).collect();
        distinct.into_values().collect()
    }
}

/// A subschema in its document.
#[derive(Clone)]
struct Source<'r> {
    value: &'r Value,
    base: Arc<Uri<String>>,
    draft: Draft,
    /// The length of its location, which the validator stores with each keyword.
    location_bytes: usize,
}

struct Builder<'r> {
    registry: &'r Registry<'r>,
    ids: HashMap<(*const Value, Arc<Uri<String>>), Id>,
    sources: Vec<Source<'r>>,
    patterns: HashMap<String, Arc<Pattern>>,
    memory: usize,
    quoted_bytes: usize,
}

impl<'r> Builder<'r> {
    fn node(&mut self, at: &Source<'r>) -> Result<Node, String> {
        let value = at.value;
        let mut node = Node {
            types: if value == false { 0 } else { ANY },
            has_default: value.get("default").is_some(),
            ..Node::default()
        };
        let dynamic = match at.draft {
            Draft::Draft201909 => Some("$recursiveRef"),
            Draft::Draft202012 => Some("$dynamicRef"),
            _ => None,
        };
        for keyword in dynamic.into_iter().chain(["$ref"]) {
            if let Some(reference) = value[keyword].as_str() {
                node.references.push(self.refer(&at.base, reference)?);
            }
        }
        // Up to draft 7, a `$ref` hides the keywords beside it.
        if at.draft <= Draft::Draft7 && !node.references.is_empty() {
            return Ok(node);
        }
        self.allocate(value_bytes(&value["enum"]) + value_bytes(&value["const"]))?;
        read_values(&mut node, at);
        read_bounds(&mut node, value);
        self.read_strings(&mut node, at)?;
        self.read_combinations(&mut node, at)?;
        self.read_objects(&mut node, at)?;
        self.read_arrays(&mut node, at)?;
        // Without other subschemas for the same value, unevaluated means additional.
        if node.in_place().next().is_none() {
            let properties = node.unevaluated_properties.take();
            node.additional_properties = node.additional_properties.or(properties);
            if node.contains.is_none() {
                node.items = node.items.or(node.unevaluated_items.take());
            }
        }
        Ok(node)
    }

    fn read_strings(&mut self, node: &mut Node, at: &Source<'r>) -> Result<(), String> {
        if let Some(pattern) = at.value["pattern"].as_str() {
            self.pattern(pattern)?;
            node.string_rules.push(("pattern", pattern.to_owned()));
        }
        // Later drafts make these annotations, as is an unknown format.
        if at.draft <= Draft::Draft7 {
            for keyword in ["format", "contentEncoding", "contentMediaType"] {
                let known = |name: &&str| {
                    keyword != "format" || jsonschema::options().is_known_format(at.draft, name)
                };
                let rule = at.value[keyword].as_str().filter(known);
                node.string_rules
                    .extend(rule.map(|rule| (keyword, rule.to_owned())));
            }
        }
        Ok(())
    }

    fn read_combinations(&mut self, node: &mut Node, at: &Source<'r>) -> Result<(), String> {
        node.all_of = self.list(at, "allOf")?;
        for (keyword, one_of) in [("anyOf", false), ("oneOf", true)] {
            match self.list(at, keyword)? {
                branches if branches.len() < 2 => node.all_of.extend(branches),
                branches => node.unions.push(Union { one_of, branches }),
            }
        }
        node.not = self.single(at, "not")?;
        if Draft::Draft7 <= at.draft
            && let Some(test) = self.single(at, "if")?
        {
            let outcomes = [self.single(at, "then")?, self.single(at, "else")?];
            node.conditional = Some(Conditional { test, outcomes });
        }
        Ok(())
    }

    fn read_objects(&mut self, node: &mut Node, at: &Source<'r>) -> Result<(), String> {
        let members = |keyword| at.value[keyword].as_object().into_iter().flatten();
        for (name, schema) in members("properties") {
            let id = self.child(at, name, schema)?;
            node.properties.insert(name.clone(), id);
        }
        for (source, schema) in members("patternProperties") {
            let pattern = self.pattern(source)?;
            let id = self.child(at, source, schema)?;
            node.pattern_properties.push((pattern, id));
        }
        node.additional_properties = self.single(at, "additionalProperties")?;
        node.required = self.names(&at.value["required"]);
        if Draft::Draft6 <= at.draft {
            node.property_names = self.single(at, "propertyNames")?;
        }
        let mut dependencies: Vec<_> = members("dependencies").collect();
        if Draft::Draft201909 <= at.draft {
            node.unevaluated_properties = self.single(at, "unevaluatedProperties")?;
            dependencies.extend(members("dependentRequired").chain(members("dependentSchemas")));
        }
        for (name, dependency) in dependencies {
            if dependency.is_array() {
                let names = node.dependent_required.entry(name.clone()).or_default();
                names.extend(self.names(dependency));
            } else {
                let id = self.child(at, name, dependency)?;
                if node.dependent_schemas.insert(name.clone(), id).is_some() {
                    return Err(format!(
                        "{name:.100} is in both dependencies and dependentSchemas"
                    ));
                }
            }
        }
        Ok(())
    }

    fn read_arrays(&mut self, node: &mut Node, at: &Source<'r>) -> Result<(), String> {
        if Draft::Draft202012 <= at.draft {
            node.tuple = self.list(at, "prefixItems")?;
        }
        if at.value["items"].is_array() {
            node.tuple.extend(self.list(at, "items")?);
            node.items = self.single(at, "additionalItems")?;
        } else {
            node.items = self.single(at, "items")?;
        }
        node.unique_items = at.value["uniqueItems"] == true;
        let recent = Draft::Draft201909 <= at.draft;
        if recent {
            node.unevaluated_items = self.single(at, "unevaluatedItems")?;
        }
        if Draft::Draft6 <= at.draft {
            let count = |keyword| at.value[keyword].as_f64().filter(|_| recent);
            node.contains = self.single(at, "contains")?.map(|schema| Contains {
                schema,
                min: count("minContains").map_or(1, |min| min as u64),
                max: count("maxContains").map_or(u64::MAX, |max| max as u64),
            });
        }
        Ok(())
    }

    fn names(&mut self, list: &Value) -> BTreeSet<String> {
        let names = list.as_array().into_iter().flatten();
        let names: BTreeSet<_> = names.filter_map(Value::as_str).map(str::to_owned).collect();
        let bytes = names.iter().map(String::len);
        self.quoted_bytes = bytes.fold(self.quoted_bytes, usize::max);
        names
    }

    fn pattern(&mut self, source: &str) -> Result<Arc<Pattern>, String> {
        if let Some(known) = self.patterns.get(source) {
            return Ok(Arc::clone(known));
        }
        let pattern = Arc::new(Pattern::new(source)?);
        self.allocate(pattern.memory)?;
        self.patterns.insert(source.into(), Arc::clone(&pattern));
        Ok(pattern)
    }

    fn single(&mut self, at: &Source<'r>, keyword: &str) -> Result<Option<Id>, String> {
        let schema = at.value.get(keyword);
        schema.map(|it| self.child(at, keyword, it)).transpose()
    }

    fn list(&mut self, at: &Source<'r>, keyword: &str) -> Result<Vec<Id>, String> {
        let schemas = at.value[keyword].as_array().into_iter().flatten();
        schemas.map(|it| self.child(at, keyword, it)).collect()
    }

    fn child(&mut self, at: &Source<'r>, name: &str, value: &'r Value) -> Result<Id, String> {
        let draft = at.draft.detect(value);
        let base = match draft.create_resource_ref(value).id() {
            Some(id) => {
                (self.registry.resolve_uri(&at.base.borrow(), id)).map_err(documents::describe)?
            }
            None => Arc::clone(&at.base),
        };
        self.add(Source {
            value,
            base,
            draft,
            location_bytes: at.location_bytes + name.len() + "/properties/".len(),
        })
    }

    fn refer(&mut self, base: &Uri<String>, reference: &str) -> Result<Id, String> {
        let resolver = self.registry.resolver(base.clone());
        let target = resolver.lookup(reference).map_err(documents::describe)?;
        let (value, resolver, draft) = target.into_inner();
        let known = self.sources.len();
        let draft = draft.detect(value);
        let id = self.add(Source {
            value,
            base: resolver.base_uri(),
            draft,
            location_bytes: 0,
        })?;
        // The check of a whole document skips unknown keywords, such as `$defs` in draft 7.
        if id == known && id != 0 {
            let text = value.to_string();
            self.allocate(4 * text.len())?;
            validator::check_schema(&text, draft)
                .map_err(|error| format!("in the target of $ref {reference:.200}, {error}"))?;
        }
        Ok(id)
    }

    fn add(&mut self, source: Source<'r>) -> Result<Id, String> {
        if source.draft == Draft::Unknown {
            return Err("a subschema has an unknown $schema".into());
        }
        let next = self.sources.len();
        let key = (std::ptr::from_ref(source.value), Arc::clone(&source.base));
        let id = *self.ids.entry(key).or_insert(next);
        if id == next {
            if SUBSCHEMAS <= id {
                return Err(format!("it has more than {SUBSCHEMAS} subschemas"));
            }
            self.allocate(4 * (source.location_bytes + source.base.as_str().len()))?;
            self.sources.push(source);
        }
        Ok(id)
    }

    fn allocate(&mut self, bytes: usize) -> Result<(), String> {
        self.memory = self.memory.saturating_add(bytes);
        if MEMORY_BYTES < self.memory {
            let limit = MEMORY_BYTES >> 20;
            return Err(format!("it would take over {limit} MiB once compiled"));
        }
        Ok(())
    }
}

/// Reads `type`, `enum` and `const`.
fn read_values(node: &mut Node, at: &Source<'_>) {
    let named = |name: &Value| {
        let known = TYPE_NAMES.iter().find(|(known, _)| name == known);
        known.map_or(0, |(_, types)| *types)
    };
    match &at.value["type"] {
        Value::Null => {}
        Value::Array(names) => node.types = names.iter().fold(0, |all, name| all | named(name)),
        name => node.types = named(name),
    }
    let constant = at.value.get("const").filter(|_| Draft::Draft6 <= at.draft);
    let listed = at.value["enum"].as_array().map(Vec::as_slice);
    for list in listed.into_iter().chain(constant.map(std::slice::from_ref)) {
        node.types &= list.iter().fold(0, |all, value| all | type_of(value));
        let mut values: BTreeSet<_> = list.iter().map(|it| canonical(it).to_string()).collect();
        if let Some(earlier) = &node.values {
            values.retain(|value| earlier.contains(value));
        }
        node.values = Some(values);
    }
}

fn read_bounds(node: &mut Node, value: &Value) {
    for (keyword, types) in BOUNDS {
        let strict = match keyword {
            "minimum" => &value["exclusiveMinimum"],
            "maximum" => &value["exclusiveMaximum"],
            _ => &Value::Null,
        };
        // In draft 4, `exclusiveMinimum` is a flag of `minimum`.
        for (limit, exclusive) in [(&value[keyword], strict == true), (strict, true)] {
            node.bounds.extend(limit.as_number().map(|limit| Bound {
                keyword,
                types,
                limit: limit.clone(),
                exclusive,
            }));
        }
    }
    node.multiple_of = value["multipleOf"].as_number().cloned();
}

fn type_of(value: &Value) -> Types {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => INTEGER,
        Value::Number(_) => NUMBER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// The value with `1.0` written as `1`, as JSON Schema does not tell them apart.
fn canonical(value: &Value) -> Value {
    match value {
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            Some(float) if float.fract() == 0.0 && float.abs() < 9e18 => (float as i64).into(),
            _ => value.clone(),
        },
        Value::Array(items) => items.iter().map(canonical).collect(),
        Value::Object(members) => (members.iter())
            .map(|(name, value)| (name.clone(), canonical(value)))
            .collect(),
        _ => value.clone(),
    }
}

/// Roughly the memory that a copy of the value takes.
fn value_bytes(value: &Value) -> usize {
    let member = |(name, value): (&String, _)| name.len() + value_bytes(value);
    size_of::<Value>()
        + match value {
            Value::String(string) => string.len(),
            Value::Array(items) => items.iter().map(value_bytes).sum(),
            Value::Object(members) => 600 + members.iter().map(member).sum::<usize>(),
            _ => 0,
        }
}
