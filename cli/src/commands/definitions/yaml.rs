//! YAML or JSON text as a tree whose nodes know their lines. Scalars stay text, since only their field gives them a type.

use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{Event, Parser, ScalarStyle};
use serde_json::Value;

use super::model::Mistake;

const DEPTH_MAX: usize = 100;
/// Roughly the memory of a tree. Aliases can make it far larger than its text.
const BYTES_MAX: usize = 128 << 20;
const NODE_BYTES: usize = 64;

#[derive(Debug, Clone)]
pub(super) struct Node {
    /// For the value of a mapping, the line of its key.
    pub(super) line: usize,
    pub(super) shape: Shape,
}

#[derive(Debug, Clone)]
pub(super) enum Shape {
    /// Nothing at all, which a template leaves for a missing variable.
    Blank,
    Null,
    Plain(String),
    Quoted(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    pub(super) fn text(&self) -> Option<&str> {
        match &self.shape {
            Shape::Plain(text) | Shape::Quoted(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn entries(&self) -> &[(String, Node)] {
        match &self.shape {
            Shape::Map(entries) => entries,
            _ => &[],
        }
    }

    pub(super) fn items(&self) -> &[Node] {
        match &self.shape {
            Shape::List(items) => items,
            _ => &[],
        }
    }

    /// The node as JSON, with its numbers and the order of its keys as they were written.
    pub(super) fn json(&self) -> String {
        let quoted = |text: &str| Value::from(text).to_string();
        let is_number = |text: &str| {
            text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
                && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        match &self.shape {
            Shape::Blank | Shape::Null => "null".into(),
            Shape::Plain(text) => match text.as_str() {
                "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => text.to_lowercase(),
                text if is_number(text) => text.into(),
                text => quoted(text),
            },
            Shape::Quoted(text) => quoted(text),
            Shape::List(items) => {
                let items = Vec::from_iter(items.iter().map(Self::json));
                format!("[{}]", items.join(","))
            }
            Shape::Map(entries) => {
                let member = |(name, node): &(String, Node)| quoted(name) + ":" + &node.json();
                let members = Vec::from_iter(entries.iter().map(member));
                format!("{{{}}}", members.join(","))
            }
        }
    }

    /// Its share of [`BYTES_MAX`], and its depth.
    fn extent(&self) -> (usize, usize) {
        let values = self.entries().iter().map(|(name, it)| (name.len(), it));
        let children = values.chain(self.items().iter().map(|it| (0, it)));
        let own = (NODE_BYTES + self.text().map_or(0, str::len), 0);
        children.fold(own, |(bytes, depth), (name, child)| {
            let (more, below) = child.extent();
            (bytes + name + more, depth.max(below + 1))
        })
    }
}

/// A list or mapping whose end has not come yet.
struct Open {
    line: usize,
    anchor: usize,
    children: Vec<Node>,
}

/// Names a common cause of a syntax error at or just before this line, which the parser's message would not.
fn likely_cause(text: &str, line: usize) -> Option<String> {
    let mut near = text
        .lines()
        .enumerate()
        .take(line)
        .skip(line.saturating_sub(3));
    near.find_map(|(index, text)| {
        let what = match text.trim_start() {
            _ if text.contains('\u{a0}') => "a no-break space: type a plain one",
            start if start.starts_with("//") => "a comment, which must start with #",
            start if start.starts_with("```") => "a Markdown fence: remove it",
            _ => return None,
        };
        Some(format!("line {} has {what}", index + 1))
    })
}

/// The documents of `text` that are not empty. There is at least one.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Mistake> {
    let (mut open, mut documents) = (Vec::<Open>::new(), Vec::new());
    let (mut anchors, mut bytes) = (BTreeMap::<usize, Node>::new(), 0);
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let line = error.marker().line();
            let cause = likely_cause(text, line)
                .map(|it| format!("; {it}"))
                .unwrap_or_default();
            let why = format!("this is not valid YAML or JSON: {}{cause}", error.info());
            Mistake::new(line, why)
        })?;
        let mut line = span.start.line();
        let is_map = matches!(event, Event::MappingEnd { .. });
        let (shape, anchor) = match event {
            Event::Scalar { tag: Some(_), .. }
            | Event::SequenceStart { tag: Some(_), .. }
            | Event::MappingStart { tag: Some(_), .. } => {
                let why = "tags are not supported: write {env: NAME} or {file: PATH} for a secret, and quote text that starts with !";
                return Err(Mistake::new(line, why));
            }
            Event::Scalar {
                value,
                style,
                anchor_id,
                ..
            } => {
                let shape = match style {
                    ScalarStyle::Plain { implicit: true, .. } => Shape::Blank,
                    ScalarStyle::Plain { .. } => match &*value {
                        "~" | "null" | "Null" | "NULL" => Shape::Null,
                        _ => Shape::Plain(value.into_owned()),
                    },
                    _ => Shape::Quoted(value.into_owned()),
                };
                (shape, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if DEPTH_MAX <= open.len() {
                    return Err(Mistake::new(line, "this is nested too deeply"));
                }
                let children = Vec::new();
                open.push(Open {
                    line,
                    anchor: anchor_id,
                    children,
                });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(ended) = open.pop() else { continue };
                line = ended.line;
                match is_map {
                    true => (mapping(ended.children)?, ended.anchor),
                    false => (Shape::List(ended.children), ended.anchor),
                }
            }
            Event::Alias { anchor_id, .. } => {
                let node = anchors.get(&anchor_id);
                let node = node.ok_or_else(|| Mistake::new(line, "an alias contains itself"))?;
                let (more, depth) = node.extent();
                bytes += more;
                if DEPTH_MAX < open.len() + depth {
                    return Err(Mistake::new(line, "this is nested too deeply"));
                }
                (node.shape.clone(), 0)
            }
            _ => continue,
        };
        let node = Node { line, shape };
        if anchor != 0 {
            bytes += node.extent().0;
            anchors.insert(anchor, node.clone());
        }
        if BYTES_MAX < bytes {
            return Err(Mistake::new(line, "aliases make the file too large"));
        }
        match open.last_mut() {
            Some(parent) => parent.children.push(node),
            None if matches!(node.shape, Shape::Blank | Shape::Null) => {}
            None => documents.push(node),
        }
    }
    // A failed template leaves an empty file, which must not let `--prune` delete its objects.
    match documents.is_empty() {
        true => Err(Mistake::new(
            1,
            "the file is empty; if that is intended, write {}",
        )),
        false => Ok(documents),
    }
}

/// The mapping of these keys and values, with the entries that `<<` merges into it.
fn mapping(children: Vec<Node>) -> Result<Shape, Mistake> {
    let (mut entries, mut merged, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut children = children.into_iter();
    while let (Some(key), Some(value)) = (children.next(), children.next()) {
        let Some(name) = key.text() else {
            return Err(Mistake::new(key.line, "a name must be text: quote it"));
        };
        if !names.insert(name.to_owned()) {
            return Err(Mistake::new(key.line, format!("{name} is given twice")));
        }
        let line = key.line;
        match (&key.shape, value.shape) {
            (Shape::Plain(_), Shape::Map(more)) if name == "<<" => merged.extend(more),
            (Shape::Plain(_), Shape::List(more)) if name == "<<" => {
                merged.extend(more.iter().flat_map(Node::entries).cloned());
            }
            (_, shape) => entries.push((name.to_owned(), Node { line, shape })),
        }
    }
    merged.retain(|(name, _)| names.insert(name.clone()));
    entries.extend(merged);
    Ok(Shape::Map(entries))
}
