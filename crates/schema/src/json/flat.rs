//! The graph written as one document of draft 2020-12, which is what the validator compiles.
//!
//! `jsonschema` compiles a `$ref`'s target again for each way to it through other documents, which
//! can be exponential, and recurses on nesting. This form has one document and little nesting.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::graph::{ANY, Graph, Id, Node, type_names};

/// The deepest subschema that is written in place. Deeper ones become definitions.
const INLINE_DEPTH: usize = 5;

pub(super) fn document(graph: &Graph) -> Value {
    let mut uses = vec![0_usize; graph.nodes.len()];
    for node in &graph.nodes {
        for id in node.in_place().chain(node.below()) {
            uses[id] += 1;
        }
    }
    let mut writer = Writer {
        graph,
        uses,
        defined: vec![false; graph.nodes.len()],
        waiting: Vec::new(),
    };
    let mut root = writer.node(&graph.nodes[0], 0);
    let mut definitions = Map::new();
    while let Some(id) = writer.waiting.pop() {
        definitions.insert(id.to_string(), writer.node(&graph.nodes[id], 0));
    }
    if !definitions.is_empty() {
        root["$defs"] = definitions.into();
    }
    root
}

struct Writer<'g> {
    graph: &'g Graph,
    /// How many subschemas use each one.
    uses: Vec<usize>,
    defined: Vec<bool>,
    /// The definitions that are still to be written.
    waiting: Vec<Id>,
}

impl Writer<'_> {
    fn child(&mut self, id: Id, depth: usize) -> Value {
        if id != 0 && self.uses[id] == 1 && depth < INLINE_DEPTH {
            self.node(&self.graph.nodes[id], depth + 1)
        } else {
            self.reference(id)
        }
    }

    fn reference(&mut self, id: Id) -> Value {
        if id == 0 {
            return json!({"$ref": "#"});
        }
        if !std::mem::replace(&mut self.defined[id], true) {
            self.waiting.push(id);
        }
        json!({"$ref": format!("#/$defs/{id}")})
    }

    fn node(&mut self, node: &Node, depth: usize) -> Value {
        if node.types == 0 {
            return false.into();
        }
        let mut rules = Rules::default();
        rules.assertions(node);
        if let Some(not) = node.not {
            // An error would copy a subschema that is written in place.
            rules.set("not", self.reference(not));
        }
        let mut child = |id: Id| self.child(id, depth);
        let mut all_of: Vec<_> = node
            .references
            .iter()
            .chain(&node.all_of)
            .map(|&id| child(id))
            .collect();
        for union in &node.unions {
            let keyword = if union.one_of { "oneOf" } else { "anyOf" };
            rules.list(keyword, union.branches.iter().map(|&id| child(id)));
        }
        rules.list("prefixItems", node.tuple.iter().map(|&id| child(id)));
        for (keyword, schemas) in [
            ("properties", &node.properties),
            ("dependentSchemas", &node.dependent_schemas),
        ] {
            rules.map(keyword, schemas.iter().map(|(name, &id)| (name, child(id))));
        }
        // Two spellings of a pattern can have the same text, and both subschemas apply.
        let mut patterns = BTreeMap::<_, Vec<_>>::new();
        for (pattern, id) in &node.pattern_properties {
            patterns.entry(&pattern.text).or_default().push(child(*id));
        }
        let patterns = patterns.into_iter().map(|(text, mut all)| match all.len() {
            1 => (text, all.remove(0)),
            _ => (text, json!({ "allOf": all })),
        });
        rules.map("patternProperties", patterns);
        let outcomes = node.conditional.map(|it| it.outcomes).unwrap_or_default();
        for (keyword, id) in [
            ("additionalProperties", node.additional_properties),
            ("unevaluatedProperties", node.unevaluated_properties),
            ("propertyNames", node.property_names),
            ("items", node.items),
            ("unevaluatedItems", node.unevaluated_items),
            ("contains", node.contains.map(|it| it.schema)),
            ("if", node.conditional.map(|it| it.test)),
            ("then", outcomes[0]),
            ("else", outcomes[1]),
        ] {
            if let Some(id) = id {
                rules.set(keyword, child(id));
            }
        }
        if rules.0.is_empty() && all_of.len() == 1 {
            return all_of.remove(0);
        }
        rules.list("allOf", all_of);
        rules.0.into()
    }
}

/// The keywords of one subschema.
#[derive(Default)]
struct Rules(Map<String, Value>);

impl Rules {
    /// Writes the keywords that have no subschemas.
    fn assertions(&mut self, node: &Node) {
        match &type_names(node.types)[..] {
            _ if node.types == ANY => {}
            [name] => self.set("type", *name),
            names => self.set("type", names),
        }
        let values = node.values.iter().flatten();
        let mut values: Vec<Value> = values.filter_map(|it| it.parse().ok()).collect();
        match values.len() {
            _ if node.values.is_none() => {}
            1 => self.set("const", values.remove(0)),
            _ => self.set("enum", values),
        }
        for bound in &node.bounds {
            self.set(bound.name(), bound.limit.clone());
        }
        if let Some(divisor) = &node.multiple_of {
            self.set("multipleOf", divisor.clone());
        }
        for (keyword, text) in &node.string_rules {
            self.set(keyword, text.as_str());
        }
        self.list("required", node.required.iter().map(|it| json!(it)));
        let dependencies = node.dependent_required.iter();
        self.map(
            "dependentRequired",
            dependencies.map(|(name, others)| (name, json!(others))),
        );
        if node.unique_items {
            self.set("uniqueItems", true);
        }
        if let Some(contains) = node.contains {
            self.set("minContains", contains.min);
            if contains.max < u64::MAX {
                self.set("maxContains", contains.max);
            }
        }
    }

    fn set(&mut self, keyword: &str, value: impl Into<Value>) {
        self.0.insert(keyword.into(), value.into());
    }

    fn list(&mut self, keyword: &str, items: impl IntoIterator<Item = Value>) {
        let items: Vec<_> = items.into_iter().collect();
        if !items.is_empty() {
            self.set(keyword, items);
        }
    }

    fn map<'a>(&mut self, keyword: &str, members: impl Iterator<Item = (&'a String, Value)>) {
        let members: Map<_, _> = members.map(|(name, it)| (name.clone(), it)).collect();
        if !members.is_empty() {
            self.set(keyword, members);
        }
    }
}
