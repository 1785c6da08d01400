//! Schema resolution: whether a reader's schema can read everything that a writer's schema allows.
//!
//! Each type of the writer is paired with exactly one of the reader, as a decoder would pair them. Pairs of
//! named types go through a queue, once each, so recursion and long chains of types use no stack.

use std::collections::{HashSet, VecDeque};

use super::logical::Logical;
use super::model::{Enum, Kind, Model, Record, Type, TypeId, Union, split_name};
use crate::limits::MESSAGES;

/// The most steps of one comparison. Types of the same short name can form quadratically many pairs.
const STEPS: usize = 2_000_000;
/// The steps that a queued pair costs, which bounds the queue's memory.
const PAIR_STEPS: usize = 16;
/// How much of the end of a path a queued pair keeps.
const PATH_BYTES: usize = 200;

pub(super) fn problems(reader: &Model, writer: &Model) -> Vec<String> {
    let mut comparison = Comparison {
        reader,
        writer,
        seen: HashSet::new(),
        queue: VecDeque::new(),
        path: String::new(),
        problems: Vec::new(),
        steps: STEPS,
    };
    // Stopping always leaves a problem behind.
    comparison.run().ok();
    comparison.problems
}

/// There are enough problems, or the budget is used up.
struct Stop;

struct Comparison<'a> {
    reader: &'a Model,
    writer: &'a Model,
    seen: HashSet<(TypeId, TypeId)>,
    /// Named types whose contents are still to be compared: the reader's, the writer's and their path.
    queue: VecDeque<(TypeId, TypeId, String)>,
    /// The reader's field names, with `*` for the items of an array or map.
    path: String,
    problems: Vec<String>,
    steps: usize,
}

impl Comparison<'_> {
    fn run(&mut self) -> Result<(), Stop> {
        self.compare(self.reader.root, self.writer.root)?;
        while let Some((reader, writer, path)) = self.queue.pop_front() {
            self.path = path;
            match (&self.reader[reader].kind, &self.writer[writer].kind) {
                (Kind::Record(reader), Kind::Record(writer)) => self.records(reader, writer)?,
                (Kind::Enum(reader), Kind::Enum(writer)) => self.enums(reader, writer)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps = self.steps.saturating_sub(steps);
        if self.steps == 0 {
            let problem = "the schemas are too complex to compare";
            self.problems.push(problem.into());
            return Err(Stop);
        }
        Ok(())
    }

    /// Summaries use the words of Avro's own libraries where clients are known to match them.
    fn report(&mut self, summary: String, detail: &str) -> Result<(), Stop> {
        self.problems.push(match (self.path.as_str(), detail) {
            ("", "") => summary,
            ("", detail) => format!("{summary} ({detail})"),
            (path, "") => format!("{summary} (field {path})"),
            (path, detail) => format!("{summary} (field {path}: {detail})"),
        });
        if self.problems.len() < MESSAGES {
            Ok(())
        } else {
            Err(Stop)
        }
    }

    fn at(
        &mut self,
        segment: &str,
        action: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let len = self.path.len();
        self.path.extend(["/", segment]);
        action(self)?;
        self.path.truncate(len);
        Ok(())
    }

    fn compare(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<(), Stop> {
        self.spend(1)?;
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(union)) => {
                let mut branches = union.branches.iter();
                branches.try_for_each(|&branch| self.compare(reader_id, branch))
            }
            (Kind::Union(union), _) => match self.branch_for(union, writer)? {
                Some(branch) => self.compare(branch, writer_id),
                None => {
                    let label = writer.label();
                    self.report(format!("reader union lacking writer type: {label}"), "")
                }
            },
            (reads, written) if !can_read(reads, written) => {
                let (reads, written) = (reads.keyword(), written.keyword());
                let summary =
                    format!("reader type: {reads} not compatible with writer type: {written}");
                self.report(summary, "")
            }
            (&Kind::Array(reader), &Kind::Array(writer))
            | (&Kind::Map(reader), &Kind::Map(writer)) => {
                self.at("*", |this| this.compare(reader, writer))
            }
            _ if !self.names_match(reader, writer)? => {
                let detail = format!(
                    "the reader renames this {} to {} without an alias for the writer's name",
                    reader.kind.keyword(),
                    reader.label()
                );
                self.report(format!("expected: {}", writer.label()), &detail)
            }
            (Kind::Fixed(reads), Kind::Fixed(written)) if reads != written => {
                let summary =
                    format!("reader fixed size {reads} differs from writer size {written}");
                self.report(summary, "")
            }
            (Kind::Record(_) | Kind::Enum(_), _) => self.enqueue(reader_id, writer_id),
            _ => self.decimals(reader, writer),
        }
    }

    fn enqueue(&mut self, reader: TypeId, writer: TypeId) -> Result<(), Stop> {
        if !self.seen.insert((reader, writer)) {
            return Ok(());
        }
        let excess = self.path.len().saturating_sub(PATH_BYTES);
        let path = match self.path.ceil_char_boundary(excess) {
            0 => self.path.clone(),
            start => format!("...{}", &self.path[start..]),
        };
        self.queue.push_back((reader, writer, path));
        self.spend(PAIR_STEPS)
    }

    /// The branch of the reader's union that reads `writer`: that of the same name, or else the first that matches.
    fn branch_for(&mut self, union: &Union, writer: &Type) -> Result<Option<TypeId>, Stop> {
        if let Some(&position) = union.positions.get(writer.label()) {
            return Ok(Some(union.branches[position]));
        }
        for &id in &union.branches {
            self.spend(1)?;
            let reader = &self.reader[id];
            if can_read(&reader.kind, &writer.kind) && self.names_match(reader, writer)? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    fn names_match(&mut self, reader: &Type, writer: &Type) -> Result<bool, Stop> {
        let (Some(reader), Some(writer)) = (&reader.name, &writer.name) else {
            return Ok(true);
        };
        let short = split_name(&writer.full).1;
        if split_name(&reader.full).1 == short {
            return Ok(true);
        }
        self.spend(reader.aliases.len())?;
        let mut aliases = reader.aliases.iter();
        Ok(aliases.any(|alias| alias == short || alias.trim_start_matches('.') == &*writer.full))
    }

    fn records(&mut self, reader: &Record, writer: &Record) -> Result<(), Stop> {
        for field in &reader.fields {
            self.spend(1 + field.aliases.len())?;
            let mut names = std::iter::once(&field.name).chain(&field.aliases);
            let written = names.find_map(|name| writer.positions.get(name));
            self.at(&field.name, |this| match written {
                Some(&position) => this.compare(field.type_id, writer.fields[position].type_id),
                None if field.default.is_some() => Ok(()),
                None => {
                    let name = &field.name;
                    let summary = format!(
                        "reader field {name} has no default and is missing from the writer"
                    );
                    this.report(summary, "")
                }
            })?;
        }
        Ok(())
    }

    fn enums(&mut self, reader: &Enum, writer: &Enum) -> Result<(), Stop> {
        if reader.has_default {
            return Ok(());
        }
        self.spend(writer.symbols.len())?;
        let symbols = writer.symbols.iter().map(String::as_str);
        let missing = symbols.filter(|&symbol| !reader.positions.contains_key(symbol));
        let mut missing: Vec<_> = missing.take(11).collect();
        if missing.is_empty() {
            return Ok(());
        }
        if let Some(eleventh) = missing.get_mut(10) {
            *eleventh = "...";
        }
        let missing = missing.join(", ");
        let summary = format!("reader enum has no default and lacks writer symbols: {missing}");
        self.report(summary, "")
    }

    /// Another scale would silently change every value. A greater precision is harmless.
    fn decimals(&mut self, reader: &Type, writer: &Type) -> Result<(), Stop> {
        let (Some(Logical::Decimal(reads)), Some(Logical::Decimal(written))) =
            (reader.logical, writer.logical)
        else {
            return Ok(());
        };
        let summary = if reads.scale != written.scale {
            let (reads, written) = (reads.scale, written.scale);
            format!("reader decimal scale {reads} differs from writer scale {written}")
        } else if reads.precision < written.precision {
            let (reads, written) = (reads.precision, written.precision);
            format!("reader decimal precision {reads} is less than writer precision {written}")
        } else {
            return Ok(());
        };
        self.report(summary, "")
    }
}

/// Whether the kinds are the same, or the writer's can be promoted to the reader's.
fn can_read(reader: &Kind, writer: &Kind) -> bool {
    use Kind::{Bytes, Double, Float, Int, Long, String};
    std::mem::discriminant(reader) == std::mem::discriminant(writer)
        || matches!(
            (reader, writer),
            (Long, Int)
                | (Float, Int | Long)
                | (Double, Int | Long | Float)
                | (String, Bytes)
                | (Bytes, String)
        )
}
