//! Compatibility: whether a reader's schema accepts what a writer's schema accepts.
//!
//! The unit is a pair: one subschema of the reader, and all that is known about the writer's value
//! at that place. A pair counts as compatible until a problem is found in it, which ends recursion.
//! When one fails, the pairs that relied on it are compared again. This file has that search and the
//! combining keywords; [`super::keywords`] has the rest.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use super::graph::{ANY, Conditional, Graph, Id, Node, OBJECT, TYPE_NAMES, Types, Union};
use super::matching;
use super::metered::Meter;
use crate::limits;

/// The budget of one comparison, and what a new pair costs of it.
const STEPS: usize = 10_000_000;
const PAIR_STEPS: usize = 50;
/// The most pairs and unions on the stack. Deeper pairs wait in a list.
const STACK_DEPTH: usize = 32;

/// What is known about the writer's value: it has one of `types` and matches all of `parts`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Written {
    pub(super) parts: Rc<[Id]>,
    pub(super) types: Types,
}

/// How a pair is compared.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Mode {
    /// The two schemas have changed roles, as under `not`.
    swapped: bool,
    /// Neither the lenient policy nor defaults excuse a change.
    exact: bool,
}

type Key = (Id, Written, Mode);

struct Pair {
    key: Key,
    problems: Vec<Problem>,
    /// The pairs that have relied on this one being compatible.
    dependents: Vec<usize>,
}

pub(super) enum Problem {
    Rule(String),
    /// Another pair has failed; the path leads from this one to it.
    Within {
        path: String,
        pair: usize,
    },
}

/// The state of one comparison.
pub(super) struct Diff<'g> {
    graphs: [&'g Graph; 2],
    lenient: bool,
    pub(super) meter: Meter,
    pairs: Vec<Pair>,
    indexes: HashMap<Key, usize>,
    waiting: BTreeSet<usize>,
    /// The pair that is being compared.
    current: usize,
    depth: usize,
}

/// Why `reader` may refuse data that `writer` accepts.
pub(super) fn problems(reader: &Graph, writer: &Graph, lenient: bool) -> Vec<String> {
    let mut diff = Diff {
        graphs: [reader, writer],
        lenient,
        meter: Meter::new(STEPS),
        pairs: Vec::new(),
        indexes: HashMap::new(),
        waiting: BTreeSet::new(),
        current: 0,
        depth: 0,
    };
    let written = diff.close(writer, vec![0], ANY);
    diff.add((0, written, Mode::default()));
    while let Some(pair) = diff.waiting.pop_last() {
        diff.compare(pair);
    }
    let messages = diff.messages();
    if messages.is_empty() && diff.meter.is_spent() {
        return vec!["the reader's and the writer's schemas are too complex to compare".into()];
    }
    messages
}

impl<'g> Diff<'g> {
    fn mode(&self) -> Mode {
        self.pairs[self.current].key.2
    }

    pub(super) fn reader(&self) -> &'g Graph {
        self.graphs[usize::from(self.mode().swapped)]
    }

    pub(super) fn writer(&self) -> &'g Graph {
        self.graphs[usize::from(!self.mode().swapped)]
    }

    pub(super) fn is_exact(&self) -> bool {
        self.mode().exact
    }

    pub(super) fn is_lenient(&self) -> bool {
        self.lenient && !self.is_exact()
    }

    /// The subschemas that the writer's value matches.
    pub(super) fn parts(&self, written: &Written) -> Vec<&'g Node> {
        self.meter.charge(written.parts.len());
        let nodes = &self.writer().nodes;
        written.parts.iter().map(|&id| &nodes[id]).collect()
    }

    /// A value that matches all these subschemas of the writer.
    pub(super) fn written(&self, schemas: impl IntoIterator<Item = Id>) -> Written {
        self.close(self.writer(), schemas.into_iter().collect(), ANY)
    }

    /// `written`, if it also matches `more`.
    pub(super) fn narrow(&self, written: &Written, more: impl IntoIterator<Item = Id>) -> Written {
        let all = written.parts.iter().copied().chain(more).collect();
        self.close(self.writer(), all, written.types)
    }

    /// Adds what the subschemas include by `$ref` and `allOf`.
    pub(super) fn close(&self, graph: &Graph, mut open: Vec<Id>, mut types: Types) -> Written {
        let mut parts = BTreeSet::new();
        while let Some(id) = open.pop() {
            let node = &graph.nodes[id];
            self.meter.charge(2);
            if parts.insert(id) {
                types &= node.types;
                open.extend(node.references.iter().chain(&node.all_of));
            }
        }
        let parts = parts.into_iter().collect();
        Written { parts, types }
    }

    /// Adds a problem unless the reader's subschema accepts `written`, which is at `path` below the current value.
    pub(super) fn require(
        &mut self,
        id: Id,
        written: &Written,
        path: &str,
        out: &mut Vec<Problem>,
    ) {
        if let Some(pair) = self.failure((id, written.clone(), self.mode())) {
            let path = format!("{path:.200}");
            out.push(Problem::Within { path, pair });
        }
    }

    pub(super) fn reads(&mut self, id: Id, written: &Written) -> bool {
        self.failure((id, written.clone(), self.mode())).is_none()
    }

    /// Whether the reader's subschema accepts all that the writer's does; with `swap`, the reverse.
    fn includes(&mut self, reader: Id, writer: Id, swap: bool) -> bool {
        let swapped = self.mode().swapped != swap;
        let (wide, narrow) = if swap {
            (writer, reader)
        } else {
            (reader, writer)
        };
        let narrow = self.close(self.graphs[usize::from(!swapped)], vec![narrow], ANY);
        let exact = true;
        (self.failure((wide, narrow, Mode { swapped, exact }))).is_none()
    }

    pub(super) fn are_equivalent(&mut self, reader: Id, writer: Id) -> bool {
        self.includes(reader, writer, false) && self.includes(reader, writer, true)
    }

    /// The pair, if it is known to fail.
    fn failure(&mut self, key: Key) -> Option<usize> {
        if !self.meter.charge(2 + key.1.parts.len()) {
            return None;
        }
        let index = self.indexes.get(&key).copied().unwrap_or_else(|| {
            let index = self.add(key);
            if self.depth < STACK_DEPTH {
                self.waiting.remove(&index);
                self.compare(index);
            }
            index
        });
        let pair = &mut self.pairs[index];
        if !pair.problems.is_empty() {
            return Some(index);
        }
        if pair.dependents.last() != Some(&self.current) {
            pair.dependents.push(self.current);
        }
        None
    }

    fn add(&mut self, key: Key) -> usize {
        self.meter.charge(PAIR_STEPS);
        let index = self.pairs.len();
        self.indexes.insert(key.clone(), index);
        self.pairs.push(Pair {
            key,
            problems: Vec::new(),
            dependents: Vec::new(),
        });
        self.waiting.insert(index);
        index
    }

    fn compare(&mut self, index: usize) {
        let (id, written, _) = self.pairs[index].key.clone();
        if written.types == 0 || !self.pairs[index].problems.is_empty() || self.meter.is_spent() {
            return;
        }
        let outer = std::mem::replace(&mut self.current, index);
        self.depth += 1;
        let mut problems = Vec::new();
        let unions = self.open_unions(&written);
        for &part in self.close(self.reader(), vec![id], ANY).parts.iter() {
            if limits::MESSAGES <= problems.len() || self.meter.is_spent() {
                break;
            }
            let node = &self.reader().nodes[part];
            problems.extend(self.by_branches(node, &written, &unions));
            for union in &node.unions {
                problems.extend(self.union(union, &written, &unions));
            }
        }
        self.depth -= 1;
        self.current = outer;
        // What was found with a spent budget may be wrong.
        if !problems.is_empty() && !self.meter.is_spent() {
            problems.truncate(limits::MESSAGES);
            problems.shrink_to_fit();
            let pair = &mut self.pairs[index];
            pair.problems = problems;
            self.waiting.extend(pair.dependents.drain(..));
        }
    }

    /// Compares all rules of `node` but its unions. They hold if they do in each branch of one of the writer's `unions`.
    fn by_branches(
        &mut self,
        node: &'g Node,
        written: &Written,
        unions: &[&Union],
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        if written.types == 0 || !self.meter.charge(4) {
            return problems;
        }
        self.keywords(node, written, &mut problems);
        self.not(node, written, &mut problems);
        if let Some(conditional) = node.conditional {
            self.conditional(conditional, written, &mut problems);
        }
        self.meter.charge(4 * problems.len());
        for union in unions {
            if problems.is_empty() || 2 * STACK_DEPTH < self.depth {
                break;
            }
            let mut found = Vec::new();
            self.depth += 1;
            for branch in self.branches(self.writer(), union) {
                if limits::MESSAGES <= found.len() || self.meter.is_spent() {
                    break;
                }
                let nested = self.open_unions(&self.written([branch]));
                found.extend(self.by_branches(node, &self.narrow(written, [branch]), &nested));
            }
            self.depth -= 1;
            if found.is_empty() || unions.len() == 1 {
                problems = found;
            }
        }
        problems
    }

    /// The writer's unions of which the branch is not known.
    fn open_unions(&self, written: &Written) -> Vec<&'g Union> {
        let is_open = |union: &&Union| {
            let branches = self.branches(self.writer(), union);
            let taken = |branch| written.parts.binary_search(branch).is_ok();
            !self.meter.is_spent() && !branches.iter().any(taken)
        };
        let unions = self.parts(written).into_iter().flat_map(|it| &it.unions);
        unions.filter(is_open).collect()
    }

    /// The branches of a union, with those of the unions of the same kind that it only wraps.
    fn branches(&self, graph: &Graph, union: &Union) -> Vec<Id> {
        let mut branches = Vec::new();
        let mut open: Vec<Id> = union.branches.iter().rev().copied().collect();
        while let Some(branch) = open.pop().filter(|_| self.meter.charge(2)) {
            let mut node = &graph.nodes[branch];
            while let [target] = node.references[..]
                && node.only_combines()
                && node.in_place().count() == 1
                && self.meter.charge(1)
            {
                node = &graph.nodes[target];
            }
            match &node.unions[..] {
                [inner]
                    if inner.one_of == union.one_of
                        && node.only_combines()
                        && node.in_place().count() == inner.branches.len() =>
                {
                    open.extend(inner.branches.iter().rev());
                }
                _ => branches.push(branch),
            }
        }
        branches
    }

    /// Compares one of the reader's unions.
    fn union(&mut self, union: &Union, written: &Written, unions: &[&Union]) -> Vec<Problem> {
        let branches = self.branches(self.reader(), union);
        let mut problems = Vec::new();
        for old in unions {
            let found = self.match_branches(union, &branches, old, written);
            if found.is_empty() {
                return found;
            }
            if problems.is_empty() {
                problems = found;
            }
        }
        if self.one_reads(&branches, written) || self.read_by_type(&branches, written) {
            return Vec::new();
        }
        if problems.is_empty() {
            let keyword = keyword(union);
            let rule = format!("no branch of the reader's {keyword} accepts the writer's values");
            problems.push(Problem::Rule(rule));
            self.explain(&branches, written, &mut problems);
        }
        problems
    }

    /// Gives each branch of the writer's union a branch of the reader's to itself.
    fn match_branches(
        &mut self,
        union: &Union,
        branches: &[Id],
        old: &Union,
        written: &Written,
    ) -> Vec<Problem> {
        let mut cases = Vec::new();
        let (mut seen, mut overlap) = (0, false);
        for (index, branch) in self.branches(self.writer(), old).into_iter().enumerate() {
            let case = self.narrow(written, [branch]);
            overlap |= seen & case.types != 0;
            seen |= case.types;
            if case.types != 0 && !self.meter.is_spent() {
                cases.push((index, case));
            }
        }
        if union.one_of && !old.one_of && overlap {
            let rule = "the reader has oneOf, but a value may match several branches of the writer's anyOf";
            return vec![Problem::Rule(rule.into())];
        }
        // Most pairs of branches differ in their type or in a constant, and need no comparison.
        let marks: Vec<_> = (branches.iter())
            .map(|&id| self.marks(self.reader(), &self.close(self.reader(), vec![id], ANY)))
            .collect();
        let old_marks: Vec<_> = (cases.iter())
            .map(|(_, case)| self.marks(self.writer(), case))
            .collect();
        let fits = |case: usize, branch: usize| {
            self.meter.charge(1).then(|| {
                !old_marks[case].clashes(&marks[branch])
                    && self.reads(branches[branch], &cases[case].1)
            })
        };
        let unmatched = matching::unmatched(cases.len(), branches.len(), fits);
        let mut problems = Vec::new();
        for (index, case) in unmatched.iter().flatten().map(|&case| &cases[case]) {
            if limits::MESSAGES <= problems.len() {
                break;
            }
            if self.one_reads(branches, case) || !self.read_by_type(branches, case) {
                problems.push(Problem::Rule(format!(
                    "the reader's {} has no branch for branch {index} of the writer's {}",
                    keyword(union),
                    keyword(old)
                )));
                self.explain(branches, case, &mut problems);
            }
        }
        problems
    }

    /// The types of a value, and the first constant that it or one of its members has.
    fn marks(&self, graph: &'g Graph, value: &Written) -> Marks<'g> {
        let constant = |id: Id| {
            let values = graph.nodes[id].values.as_ref()?;
            values.first().filter(|_| values.len() == 1)
        };
        let of_part = |&id: &Id| {
            let node = &graph.nodes[id];
            self.meter.charge(node.properties.len());
            let mut members = node.properties.iter().filter(|_| value.types & OBJECT != 0);
            let member = members.find_map(|(name, &id)| Some((Some(name), constant(id)?)));
            constant(id).map(|own| (None, own)).or(member)
        };
        Marks {
            types: value.types,
            constant: value.parts.iter().find_map(of_part),
        }
    }

    fn one_reads(&mut self, branches: &[Id], written: &Written) -> bool {
        branches.iter().any(|&branch| self.reads(branch, written))
    }

    /// Whether the writer lists several types, and each has a branch.
    fn read_by_type(&mut self, branches: &[Id], written: &Written) -> bool {
        let kinds = TYPE_NAMES.iter().map(|(_, types)| written.types & types);
        let mut kinds = kinds.filter(|&types| types != 0);
        written.types != ANY
            && kinds.all(|types| {
                let parts = Rc::clone(&written.parts);
                self.one_reads(branches, &Written { parts, types })
            })
    }

    /// Adds the problems of the reader's branch for such a value, if there is just one.
    fn explain(&mut self, branches: &[Id], written: &Written, out: &mut Vec<Problem>) {
        let old = self.marks(self.writer(), written);
        let mut meant = branches.iter().filter(|&&id| {
            let new = self.marks(self.reader(), &self.close(self.reader(), vec![id], ANY));
            !old.clashes(&new)
        });
        if let (Some(&branch), None) = (meant.next(), meant.next()) {
            self.require(branch, written, "", out);
        }
    }

    fn not(&mut self, node: &Node, written: &Written, out: &mut Vec<Problem>) {
        let Some(not) = node.not else {
            return;
        };
        let refused = self.close(self.reader(), vec![not], ANY).types;
        let mut old = self.parts(written).into_iter().filter_map(|it| it.not);
        if refused & written.types != 0 && !old.any(|old| self.includes(not, old, true)) {
            let rule = "the reader's `not` refuses values that the writer allows";
            out.push(Problem::Rule(rule.into()));
        }
    }

    fn conditional(&mut self, new: Conditional, written: &Written, out: &mut Vec<Problem>) {
        let mut first = None;
        let parts = self.parts(written);
        let marks = self.marks(
            self.reader(),
            &self.close(self.reader(), vec![new.test], ANY),
        );
        for old in parts.into_iter().filter_map(|it| it.conditional) {
            let clashes = marks.clashes(&self.marks(self.writer(), &self.written([old.test])));
            if !clashes && self.are_equivalent(new.test, old.test) {
                let mut problems = Vec::new();
                for (new, old) in new.outcomes.into_iter().zip(old.outcomes) {
                    if let Some(new) = new {
                        self.require(new, &self.narrow(written, old), "", &mut problems);
                    }
                }
                if problems.is_empty() {
                    return;
                }
                first.get_or_insert(problems);
            }
        }
        let mut outcomes = new.outcomes.into_iter().flatten();
        if !outcomes.all(|outcome| self.reads(outcome, written)) {
            let rule = "the reader has an `if` that the writer does not have";
            out.extend(first.unwrap_or_else(|| vec![Problem::Rule(rule.into())]));
        }
    }

    /// The problems of the root, with their paths. A subschema that is used twice is reported once.
    fn messages(&self) -> Vec<String> {
        let mut messages = Vec::new();
        let mut seen = HashSet::new();
        let of = |pair: usize, path: String| {
            let problems = self.pairs[pair].problems.iter().rev();
            problems.map(move |problem| (path.clone(), problem))
        };
        let mut open: Vec<_> = of(0, String::new()).collect();
        while let Some((at, problem)) = open.pop().filter(|_| messages.len() < limits::MESSAGES) {
            match problem {
                Problem::Within { path, pair } if seen.insert(pair) => {
                    open.extend(of(*pair, format!("{:.300}", at + path)));
                }
                Problem::Within { .. } => {}
                Problem::Rule(rule) => {
                    let message = match at.as_str() {
                        "" => format!("at the root: {rule}"),
                        at => format!("field {at}: {rule}"),
                    };
                    if !messages.contains(&message) {
                        messages.push(message);
                    }
                }
            }
        }
        messages
    }
}

/// What tells a branch from the others at a glance.
struct Marks<'g> {
    types: Types,
    /// The name of the member, or `None` for the value itself, and the constant.
    constant: Option<(Option<&'g String>, &'g String)>,
}

impl Marks<'_> {
    fn clashes(&self, other: &Self) -> bool {
        let constants = self.constant.zip(other.constant);
        (self.types != other.types && self.types & other.types == 0)
            || constants.is_some_and(|(own, other)| own.0 == other.0 && own.1 != other.1)
    }
}

fn keyword(union: &Union) -> &'static str {
    if union.one_of { "oneOf" } else { "anyOf" }
}
