//! Recognises what a failed template leaves behind, so that `--prune` does not take it for a wish to delete.

use std::path::Path;

use super::model::{Kind, Mistake};
use super::plan::Step;
use super::yaml::{self, Node, Shape};

/// A place that defines nothing, without saying so with `{}`.
#[derive(Debug, Clone)]
pub(super) struct Blank {
    /// The kind of objects that may be missing there. None stands for every kind.
    kind: Option<Kind>,
    mistake: Mistake,
}

impl Blank {
    /// A directory or a link, of which `what` says how it lacks definitions.
    pub(super) fn entry(path: &Path, what: &str) -> Self {
        let path = path.display();
        let why = format!("{path} {what}, so nothing is pruned; if that is intended, remove it");
        Self {
            kind: None,
            mistake: Mistake::new(0, why),
        }
    }
}

/// The empty documents and bare sections of a file.
pub(super) fn in_file(file: &str, text: &str) -> Vec<Blank> {
    let why = "this document is empty, so nothing is pruned; if that is intended, write {} in it";
    let mut all = bare_sections(file, text);
    all.extend(empty_documents(text).into_iter().map(|line| Blank {
        kind: None,
        mistake: Mistake::new(line, why).in_file(file),
    }));
    all
}

/// The first lines of the documents that have only null, or Helm's `# Source:` above an empty template.
/// Other comments are a licence or an object that was commented out, and joining complete files leaves spare separators.
fn empty_documents(text: &str) -> Vec<usize> {
    let mut documents = vec![(1, Vec::new())];
    for (index, mut line) in text.lines().enumerate() {
        if let Some(rest) = line.strip_prefix("---")
            && (rest.is_empty() || rest.starts_with([' ', '\t']))
        {
            documents.push((index + 1, Vec::new()));
            line = rest;
        }
        if let Some((_, lines)) = documents.last_mut()
            && !matches!(line.trim(), "" | "...")
        {
            lines.push(line.trim());
        }
    }
    // Comments above the first `---` are the file's header.
    documents[0].1.retain(|line| !line.starts_with('#'));
    let says_nothing = |line: &str| {
        let value = line.split('#').next().unwrap_or_default();
        matches!(value.trim_end(), "" | "~" | "null" | "Null" | "NULL")
    };
    let is_generated = |line: &&str| !line.starts_with('#') || line.starts_with("# Source:");
    documents.retain(|(_, lines)| {
        lines.iter().any(is_generated) && lines.iter().copied().all(says_nothing)
    });
    documents.into_iter().map(|(line, _)| line).collect()
}

/// The sections of a file that have no value. If no other section has one, the file is as good as empty.
fn bare_sections(file: &str, text: &str) -> Vec<Blank> {
    let documents = yaml::parse(text).unwrap_or_default();
    let mut is_stated = documents.iter().any(|it| it.entries().is_empty());
    let mut bare = Vec::new();
    for (name, node) in documents.iter().flat_map(Node::entries) {
        match (
            Kind::ALL.into_iter().find(|it| it.section() == *name),
            &node.shape,
        ) {
            (Some(kind), Shape::Blank | Shape::Null) => bare.push((kind, node.line)),
            (kind, _) => is_stated |= kind.is_some(),
        }
    }
    let blank = |kind: Kind, line: usize, what: &str| {
        let (section, empty) = (kind.section(), if kind == Kind::Acl { "[]" } else { "{}" });
        let why =
            format!("{what}, so nothing is pruned; if that is intended, write {section}: {empty}");
        // A file that is named after its section would have had no other.
        let is_named = Path::new(file)
            .file_stem()
            .is_some_and(|it| it == &*section);
        Blank {
            kind: (is_stated || is_named).then_some(kind),
            mistake: Mistake::new(line, why).in_file(file),
        }
    };
    if bare.is_empty() && !is_stated {
        return vec![blank(Kind::Topic, 1, "the file has no section")];
    }
    let all = bare
        .into_iter()
        .map(|(kind, line)| blank(kind, line, &format!("{} has no value", kind.section())));
    all.collect()
}

/// The blanks that may be the cause of a deletion. The others do no harm, and are accepted.
pub(super) fn behind(blanks: &[Blank], steps: &[Step]) -> Vec<Mistake> {
    let is_cause = |blank: &&Blank| {
        let may_keep = |kind: Kind| blank.kind.is_none_or(|it| it == kind);
        steps.iter().any(|it| it.delete && may_keep(it.kind))
    };
    blanks
        .iter()
        .filter(is_cause)
        .map(|it| it.mistake.clone())
        .collect()
}
