//! The compatibility rules of the keywords about values, numbers, strings, objects and arrays.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Number;

use super::diff::{Diff, Problem, Written};
use super::graph::{
    ANY, ARRAY, Bound, Graph, INTEGER, Id, NUMBER, Node, OBJECT, STRING, Types, type_names,
};
use crate::limits;

/// Adds a problem, unless there are enough.
macro_rules! report {
    ($out:expr, $($rule:tt)+) => {
        if $out.len() < limits::MESSAGES {
            $out.push(Problem::Rule(format!($($rule)+)));
        }
    };
}

impl<'g> Diff<'g> {
    /// Adds the rules of the reader's `new` that a value of the writer may break.
    pub(super) fn keywords(&mut self, new: &'g Node, written: &Written, out: &mut Vec<Problem>) {
        let old = self.parts(written);
        let refused = written.types & !new.types;
        if new.types == 0 {
            report!(out, "the writer allows a value, but the reader does not");
        } else if refused != 0 {
            let (old, new) = (describe_types(written.types), describe_types(new.types));
            report!(out, "the writer's type is {old}, but the reader's is {new}");
        }
        let types = written.types & new.types;
        if types == 0 {
            return;
        }
        self.values(new, &old, out);
        bounds(new, &old, types, out);
        if types & NUMBER != 0 {
            multiple_of(new, &old, types, out);
        }
        if types & STRING != 0 {
            self.strings(new, &old, out);
        }
        if types & OBJECT != 0 {
            self.required(new, &old, out);
            self.properties(new, &old, out);
            self.other_properties(new, &old, out);
            self.unevaluated_properties(new, &old, out);
            self.dependencies(new, &old, written, out);
        }
        if types & ARRAY != 0 {
            self.items(new, &old, out);
            self.unevaluated_items(new, &old, out);
            self.contains(new, &old, out);
        }
    }

    fn values(&self, new: &Node, old: &[&Node], out: &mut Vec<Problem>) {
        let Some(allowed) = &new.values else {
            return;
        };
        let lists: Vec<_> = old.iter().filter_map(|it| it.values.as_ref()).collect();
        let Some(first) = lists.first() else {
            return report!(
                out,
                "the reader has an enum or const, but the writer has none"
            );
        };
        for value in first.iter().take_while(|it| self.pay(it, lists.len())) {
            if !allowed.contains(value) && lists.iter().all(|list| list.contains(value)) {
                report!(
                    out,
                    "the writer allows the value {value:.100}, but the reader does not"
                );
            }
        }
    }

    fn strings(&self, new: &Node, old: &[&Node], out: &mut Vec<Problem>) {
        for rule @ (keyword, text) in &new.string_rules {
            if self.pay(text, old.len()) && !old.iter().any(|it| it.string_rules.contains(rule)) {
                report!(
                    out,
                    "the reader has the {keyword} {text:.100}, but the writer does not"
                );
            }
        }
    }

    fn required(&self, new: &Node, old: &[&Node], out: &mut Vec<Problem>) {
        for name in new.required.iter().take_while(|it| self.pay(it, old.len())) {
            let has_default = |&id: &Id| {
                let parts = self.close(self.reader(), vec![id], ANY).parts;
                parts.iter().any(|&id| self.reader().nodes[id].has_default)
            };
            let excused = old.iter().any(|it| it.required.contains(name))
                || (!self.is_exact() && new.properties.get(name).is_some_and(has_default));
            if !excused {
                report!(
                    out,
                    "the reader requires the property {name:.100}, which has no default, but the writer does not"
                );
            }
        }
    }

    /// Compares the properties that the reader or the writer names.
    fn properties(&mut self, new: &'g Node, old: &[&'g Node], out: &mut Vec<Problem>) {
        let mut names: BTreeSet<_> = new.properties.keys().collect();
        if new.additional_properties.is_some() || !new.pattern_properties.is_empty() {
            names.extend(old.iter().flat_map(|it| it.properties.keys()));
        }
        self.meter.charge(names.len());
        for name in names {
            if !self.pay(name, old.len()) {
                return;
            }
            let added = !old.iter().any(|it| it.properties.contains_key(name));
            let removed = !new.properties.contains_key(name);
            if self.is_lenient() && (added || removed) {
                continue;
            }
            let member = self.member(old, name);
            for id in self.schemas_of(new, name) {
                if added && self.is_open(&member) {
                    if !self.reads(id, &member) {
                        report!(
                            out,
                            "the reader adds the property {name:.100} to an open object, where the writer allows any value for it"
                        );
                    }
                } else if removed && self.reader().nodes[id].types == 0 && member.types != 0 {
                    report!(
                        out,
                        "the writer has the property {name:.100}, but the reader's object is closed and lacks it"
                    );
                } else {
                    self.require(id, &member, &pointer(name), out);
                }
            }
        }
    }

    /// The subschemas that `node` applies to the member `name`.
    fn schemas_of(&self, node: &Node, name: &str) -> Vec<Id> {
        let patterns = node.pattern_properties.iter();
        let matching = patterns.filter(|(pattern, _)| pattern.matches_name(name, &self.meter));
        let named = node.properties.get(name).copied();
        let mut schemas: Vec<_> = matching.map(|(_, id)| *id).chain(named).collect();
        if schemas.is_empty() {
            schemas.extend(node.additional_properties);
        }
        schemas
    }

    /// What the writer allows for the member `name`.
    fn member(&self, old: &[&'g Node], name: &str) -> Written {
        let mut schemas = Vec::new();
        for node in old {
            schemas.extend(self.schemas_of(node, name));
            let unevaluated = |_: &Id| {
                let family = self.family(self.writer(), node);
                family.iter().all(|it| self.schemas_of(it, name).is_empty())
            };
            schemas.extend(node.unevaluated_properties.filter(unevaluated));
        }
        self.written(schemas)
    }

    /// Compares the rules for the properties that neither schema names.
    fn other_properties(&mut self, new: &'g Node, old: &[&'g Node], out: &mut Vec<Problem>) {
        if let Some(names) = new.property_names {
            let written = self.written(old.iter().filter_map(|it| it.property_names));
            let written = Written {
                types: written.types & STRING,
                ..written
            };
            if !self.reads(names, &written) {
                report!(
                    out,
                    "the reader's propertyNames refuses names that the writer allows"
                );
            }
        }
        if new.pattern_properties.is_empty() && new.additional_properties.is_none() {
            return;
        }
        let old_patterns = self.patterns(old);
        for (pattern, id) in &new.pattern_properties {
            let source = &pattern.source;
            if let Some(same) = old_patterns.get(source) {
                let path = format!("/({source:.100})");
                self.require(*id, &self.written(same.iter().copied()), &path, out);
            } else if !self.is_lenient()
                && !self.reads_others(*id, old, |it| may_overlap(it, source))
            {
                report!(
                    out,
                    "the reader adds the patternProperties {source:.100}, where the writer allows other values"
                );
            }
        }
        let Some(additional) = new.additional_properties else {
            return;
        };
        let new_patterns = self.patterns(&[new]);
        let dropped = |source: &String| !new_patterns.contains_key(source);
        let rest = self.written(old.iter().filter_map(|it| it.additional_properties));
        let closes = self.reader().nodes[additional].types == 0;
        if !self.reads_others(additional, old, dropped) {
            if !closes && !self.is_open(&rest) && !self.reads(additional, &rest) {
                self.require(additional, &rest, "/*", out);
            } else if !self.is_lenient() {
                report!(
                    out,
                    "the writer allows additional properties that the reader does not"
                );
            }
        }
    }

    /// Whether `id` reads the members that the writer does not name; of its patterns, only `relevant` ones count.
    fn reads_others(
        &mut self,
        id: Id,
        old: &[&'g Node],
        relevant: impl Fn(&String) -> bool,
    ) -> bool {
        let reads_part = |node: &&'g Node| {
            let (rest, family) = match node.additional_properties {
                Some(additional) => (Some(additional), vec![*node]),
                None if node.unevaluated_properties.is_some() => (
                    node.unevaluated_properties,
                    self.family(self.writer(), node),
                ),
                None => return false,
            };
            let patterns = self.patterns(&family).into_iter();
            let patterns = patterns.filter(|(source, _)| relevant(source));
            let rests = family.iter().filter_map(|it| it.additional_properties);
            let mut schemas = patterns.flat_map(|(_, ids)| ids).chain(rests).chain(rest);
            schemas.all(|schema| self.reads(id, &self.written([schema])))
        };
        old.iter().any(reads_part) || self.reads(id, &self.written([]))
    }

    fn patterns(&self, nodes: &[&'g Node]) -> BTreeMap<&'g String, Vec<Id>> {
        let mut patterns = BTreeMap::<_, Vec<_>>::new();
        for (pattern, id) in nodes.iter().flat_map(|it| &it.pattern_properties) {
            if !self.pay(&pattern.source, 1) {
                break;
            }
            patterns.entry(&pattern.source).or_default().push(*id);
        }
        patterns
    }

    fn unevaluated_properties(&mut self, new: &'g Node, old: &[&'g Node], out: &mut Vec<Problem>) {
        let Some(id) = new.unevaluated_properties.filter(|_| !self.is_lenient()) else {
            return;
        };
        self.same_rest(
            id,
            old.iter().filter_map(|it| it.unevaluated_properties),
            out,
        );
        let family = self.family(self.reader(), new);
        if family.iter().any(|it| it.additional_properties.is_some()) {
            return;
        }
        let mut names = BTreeSet::new();
        for node in old.iter().flat_map(|it| self.family(self.writer(), it)) {
            names.extend(node.properties.keys().take_while(|it| self.pay(it, 1)));
        }
        for name in names {
            if self.pay(name, family.len())
                && family.iter().all(|it| self.schemas_of(it, name).is_empty())
                && !self.reads(id, &self.member(old, name))
            {
                report!(
                    out,
                    "the writer has the property {name:.100}, but the reader's unevaluatedProperties refuses it"
                );
            }
        }
        let patterns = self.patterns(&family);
        if !self.reads_others(id, old, |source| !patterns.contains_key(source)) {
            report!(
                out,
                "the writer allows unevaluated properties that the reader does not"
            );
        }
    }

    fn dependencies(
        &mut self,
        new: &Node,
        old: &[&Node],
        written: &Written,
        out: &mut Vec<Problem>,
    ) {
        for (name, others) in &new.dependent_required {
            for other in others.iter().take_while(|it| self.pay(it, old.len())) {
                let implies = |node: &&Node| {
                    let others = node.dependent_required.get(name);
                    node.required.contains(other) || others.is_some_and(|it| it.contains(other))
                };
                if !old.iter().any(implies) {
                    report!(
                        out,
                        "the reader requires the property {other:.100} along with {name:.100}, but the writer does not"
                    );
                }
            }
        }
        for (name, &id) in &new.dependent_schemas {
            if !self.pay(name, old.len()) {
                return;
            }
            let same = old.iter().filter_map(|it| it.dependent_schemas.get(name));
            self.require(id, &self.narrow(written, same.copied()), "", out);
        }
    }

    fn items(&mut self, new: &'g Node, old: &[&'g Node], out: &mut Vec<Problem>) {
        if new.unique_items && !old.iter().any(|it| it.unique_items) {
            report!(out, "the reader has uniqueItems, but the writer does not");
        }
        let old_len = old.iter().map(|it| it.tuple.len()).max().unwrap_or(0);
        // The last index stands for all later ones.
        let last = old_len.max(new.tuple.len());
        for index in 0..=last {
            let Some(id) = new.tuple.get(index).copied().or(new.items) else {
                return;
            };
            let item = self.item(old, index);
            if item.types == 0 || self.meter.is_spent() {
                return;
            }
            // As in other registries, the `items` of a list do not vouch for a position of a tuple.
            let is_open = old_len == 0 || self.is_open(&item);
            if index == last {
                self.require(id, &item, "/*", out);
            } else if !is_open {
                self.require(id, &item, &format!("/{index}"), out);
            } else if !self.reads(id, &self.written([])) {
                report!(
                    out,
                    "the reader adds item {index} to a list or an open tuple of the writer"
                );
            }
        }
    }

    /// What the writer allows for the item at `index`.
    fn item(&self, old: &[&'g Node], index: usize) -> Written {
        self.meter.charge(old.len());
        self.written(old.iter().filter_map(|node| {
            let unevaluated = |_: &Id| self.evaluated_items(self.writer(), node) <= index;
            let own = node.tuple.get(index).copied().or(node.items);
            own.or_else(|| node.unevaluated_items.filter(unevaluated))
        }))
    }

    /// The number of leading items that other keywords than `unevaluatedItems` may cover.
    fn evaluated_items(&self, graph: &'g Graph, node: &'g Node) -> usize {
        let covered = |node: &Node| node.items.map_or(node.tuple.len(), |_| usize::MAX);
        let family = self.family(graph, node);
        family.into_iter().map(covered).max().unwrap_or(0)
    }

    fn unevaluated_items(&mut self, new: &'g Node, old: &[&'g Node], out: &mut Vec<Problem>) {
        let Some(id) = new.unevaluated_items else {
            return;
        };
        self.same_rest(id, old.iter().filter_map(|it| it.unevaluated_items), out);
        let first = self.evaluated_items(self.reader(), new);
        let family = old.iter().flat_map(|it| self.family(self.writer(), it));
        let old_len = family.map(|it| it.tuple.len()).max().unwrap_or(0);
        for index in (first..=old_len.max(first)).filter(|_| first < usize::MAX) {
            if !self.meter.is_spent() {
                self.require(id, &self.item(old, index), "/*", out);
            }
        }
    }

    /// If the writer has the same `unevaluated…` keyword, the reader's must read one of them.
    fn same_rest(&mut self, id: Id, old: impl Iterator<Item = Id>, out: &mut Vec<Problem>) {
        let old: Vec<_> = old.map(|rest| self.written([rest])).collect();
        if let Some(first) = old.first()
            && !old.iter().any(|rest| self.reads(id, rest))
        {
            self.require(id, first, "/*", out);
        }
    }

    fn contains(&mut self, new: &Node, old: &[&Node], out: &mut Vec<Problem>) {
        let Some(new) = new.contains.filter(|it| 0 < it.min || it.max < u64::MAX) else {
            return;
        };
        let implied = old.iter().filter_map(|it| it.contains).any(|old| {
            new.min <= old.min
                && old.max <= new.max
                && match new.max {
                    u64::MAX => self.reads(new.schema, &self.written([old.schema])),
                    // A wider schema would count more items.
                    _ => self.are_equivalent(new.schema, old.schema),
                }
        });
        if !implied {
            report!(
                out,
                "the reader's contains, minContains or maxContains is stricter than the writer's"
            );
        }
    }

    /// `node` and all subschemas that may apply to the same value.
    fn family(&self, graph: &'g Graph, node: &'g Node) -> Vec<&'g Node> {
        let mut family = vec![node];
        let mut seen = BTreeSet::new();
        let mut next = 0;
        while let Some(&node) = family.get(next).filter(|_| self.meter.charge(4)) {
            let new = node
                .in_place()
                .filter(|&id| Some(id) != node.not && seen.insert(id));
            family.extend(new.map(|id| &graph.nodes[id]));
            next += 1;
        }
        family
    }

    /// Whether the writer allows any value.
    fn is_open(&self, written: &Written) -> bool {
        let is_empty = |node: &&Node| node.only_combines() && node.in_place().next().is_none();
        self.parts(written).iter().all(is_empty)
    }

    /// Charges for looking `text` up in `places`, and returns whether the comparison may go on.
    fn pay(&self, text: &str, places: usize) -> bool {
        self.meter.charge((1 + text.len() / 64) * (1 + places))
    }
}

fn bounds(new: &Node, old: &[&Node], types: Types, out: &mut Vec<Problem>) {
    for bound in new.bounds.iter().filter(|it| it.types & types != 0) {
        let lower = bound.keyword.starts_with("min");
        let implies = |old: &Bound| match compare(&old.limit, &bound.limit) {
            Ordering::Equal => old.exclusive || !bound.exclusive,
            order => lower == order.is_gt(),
        };
        let old = old.iter().flat_map(|it| &it.bounds);
        let mut old = old.filter(|it| it.keyword == bound.keyword);
        let is_void = lower && bound.types != NUMBER && bound.limit.as_f64() == Some(0.0);
        if !is_void && !old.clone().any(implies) {
            let new = describe(bound);
            let old = old.next().map_or("none".into(), describe);
            report!(out, "the reader has {new}, but the writer has {old}");
        }
    }
}

fn describe(bound: &Bound) -> String {
    format!("{} {}", bound.name(), bound.limit)
}

fn compare(a: &Number, b: &Number) -> Ordering {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => (a.as_f64().partial_cmp(&b.as_f64())).unwrap_or(Ordering::Equal),
    }
}

fn multiple_of(new: &Node, old: &[&Node], types: Types, out: &mut Vec<Problem>) {
    let Some(divisor) = &new.multiple_of else {
        return;
    };
    let one = (types & NUMBER == INTEGER).then(|| Number::from(1));
    let steps = old.iter().filter_map(|it| it.multiple_of.as_ref());
    if !steps
        .chain(&one)
        .any(|step| divides(divisor, step) == Some(true))
    {
        report!(
            out,
            "the reader has multipleOf {divisor}, which does not divide a multipleOf of the writer"
        );
    }
}

/// Divides in decimal, where 0.1 is a divisor of 0.3.
fn divides(divisor: &Number, number: &Number) -> Option<bool> {
    let ((divisor, low), (number, high)) = (decimal(divisor)?, decimal(number)?);
    // The digits end with no zero, so a divisor with a greater exponent leaves a remainder.
    let rest = (low..high).fold(number.checked_rem(divisor)?, |rest, _| rest * 10 % divisor);
    Some(low <= high && rest == 0)
}

/// The digits of a positive number, and its power of ten.
fn decimal(number: &Number) -> Option<(u128, i32)> {
    let text = match number.as_u64() {
        Some(integer) => format!("{integer:e}"),
        None => format!("{:e}", number.as_f64()?),
    };
    let (digits, exponent) = text.split_once('e')?;
    let digits = digits.replace('.', "");
    let exponent = exponent.parse::<i32>().ok()? + 1 - i32::try_from(digits.len()).ok()?;
    Some((digits.parse().ok()?, exponent))
}

/// Whether a name may match both patterns: it cannot if they start with different literal text.
fn may_overlap(a: &str, b: &str) -> bool {
    fn prefix(pattern: &str) -> &str {
        let text = pattern.strip_prefix('^').filter(|it| !it.contains('|'));
        let text = text.unwrap_or("");
        let literal = |c: char| c.is_ascii_alphanumeric() || "_-:/@".contains(c);
        let end = text.find(|c| !literal(c)).unwrap_or(text.len());
        let optional = text[end..].starts_with(['*', '?', '{']);
        &text[..end.saturating_sub(usize::from(optional))]
    }
    let (a, b) = (prefix(a), prefix(b));
    a.starts_with(b) || b.starts_with(a)
}

fn describe_types(types: Types) -> String {
    match types {
        ANY => "any".into(),
        types => type_names(types).join(" or "),
    }
}

/// The step of a JSON pointer to a member.
fn pointer(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}
