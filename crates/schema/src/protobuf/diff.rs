//! Whether one schema can read what another wrote. Fields are compared by number, through oneofs and imports.

use std::collections::{HashMap, HashSet, VecDeque};

use super::{
    descriptor::{Label, Type, keyword},
    types::{Field, Message, Types},
    wire::WireType,
};
use crate::limits::MESSAGES;

/// The fields that one check compares. A type is compared once with each namesake in another package.
const COMPARISONS: usize = 2_000_000;

pub(super) fn problems(reader: &Types, writer: &Types) -> Vec<String> {
    let mut diff = Diff {
        reader,
        writer,
        seen: HashSet::new(),
        pending: VecDeque::new(),
        problems: Vec::new(),
    };
    if reader.package != writer.package {
        diff.problems.push(format!(
            "the package is \"{}\" in the reader's schema but \"{}\" in the writer's (PACKAGE_CHANGED)",
            reader.package, writer.package
        ));
    }
    let own = reader.messages[..reader.own_messages].iter().enumerate();
    let own: HashMap<_, _> = own
        .map(|(index, message)| (message.local_name(), index))
        .collect();
    for (index, message) in writer.messages[..writer.own_messages].iter().enumerate() {
        match own.get(message.local_name()) {
            Some(namesake) => diff.enqueue(*namesake, index, || message.name.clone()),
            // An entry type comes and goes with its map field.
            None if message.is_entry => {}
            None => diff.report(
                &message.name,
                "MESSAGE_REMOVED",
                "the reader's schema lacks this message of the writer's",
            ),
        }
    }
    let mut comparisons = 0;
    while let Some((read, written, path)) = diff.pending.pop_front() {
        let (read, written) = (&reader.messages[read], &writer.messages[written]);
        comparisons += 1 + read.fields.len() + written.fields.len();
        if comparisons > COMPARISONS {
            diff.problems
                .push("the schemas have too many types to compare".to_owned());
            break;
        }
        diff.fields(&path, read, written);
        diff.oneofs(&path, read, written);
    }
    diff.problems.truncate(MESSAGES);
    diff.problems
}

struct Diff<'a> {
    reader: &'a Types,
    writer: &'a Types,
    /// Pairs of the reader's and the writer's message indexes.
    seen: HashSet<(usize, usize)>,
    pending: VecDeque<(usize, usize, String)>,
    problems: Vec<String>,
}

impl Diff<'_> {
    fn enqueue(&mut self, read: usize, written: usize, path: impl FnOnce() -> String) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((read, written, path()));
        }
    }

    /// `rule` is the name under which Confluent's registry reports the change.
    fn report(&mut self, path: &str, rule: &str, problem: &str) {
        if self.problems.len() < MESSAGES {
            self.problems.push(format!("{path}: {problem} ({rule})"));
        }
    }

    fn report_field(&mut self, path: &str, field: &Field, rule: &str, problem: &str) {
        self.report(
            &format!("{path}.{} (field {})", field.name, field.number),
            rule,
            problem,
        );
    }

    fn fields(&mut self, path: &str, reader: &Message, writer: &Message) {
        let is_required =
            |field: Option<&Field>| field.is_some_and(|field| field.label == Label::Required);
        for read in &reader.fields {
            let written = writer.field(read.number);
            if is_required(Some(read)) && !is_required(written) {
                let problem = "the reader's schema requires the field but the writer's does not";
                self.report_field(path, read, "REQUIRED_FIELD_ADDED", problem);
            }
            if let Some(written) = written {
                self.field(path, read, written);
            }
        }
        for written in &writer.fields {
            if is_required(Some(written)) && !is_required(reader.field(written.number)) {
                let problem = "the writer's schema requires the field but the reader's does not";
                self.report_field(path, written, "REQUIRED_FIELD_REMOVED", problem);
            }
        }
    }

    fn field(&mut self, path: &str, read: &Field, written: &Field) {
        let rule = match (
            self.reader.message_of(read),
            self.writer.message_of(written),
        ) {
            (Some(reader), Some(writer)) if read.ty == written.ty => {
                // An imported type may move to another package, and an entry type is named after its field.
                if reader.local_name() == writer.local_name() || (read.is_map && written.is_map) {
                    return self.enqueue(read.target, written.target, || reader.name.clone());
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            (None, None) if family(read.ty) != family(written.ty) => "FIELD_SCALAR_KIND_CHANGED",
            // A reader of one number cannot read a packed list.
            (None, None)
                if read.is_repeated() != written.is_repeated()
                    && WireType::of(read.ty).is_packable() =>
            {
                "FIELD_NUMERIC_LABEL_CHANGED"
            }
            (None, None) => return,
            _ => "FIELD_KIND_CHANGED",
        };
        let (reader, writer) = (describe(self.reader, read), describe(self.writer, written));
        let problem =
            format!("the type is {reader} in the reader's schema but {writer} in the writer's");
        self.report_field(path, read, rule, &problem);
    }

    /// Oneofs are matched by their fields, since their names are not encoded.
    fn oneofs(&mut self, path: &str, reader: &Message, writer: &Message) {
        // For each of the reader's oneofs, its first field that the writer has.
        let mut first = HashMap::new();
        // The writer's oneofs that have a field in one of the reader's.
        let mut kept = HashSet::new();
        for read in &reader.fields {
            let (Some(oneof), Some(written)) = (read.oneof, writer.field(read.number)) else {
                continue;
            };
            kept.extend(written.oneof);
            let other: &Field = first.entry(oneof).or_insert(written);
            let rule = match (other.oneof, written.oneof) {
                _ if other.number == written.number => continue,
                (Some(one), Some(another)) if one == another => continue,
                (None, None) => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                _ => "FIELD_MOVED_TO_EXISTING_ONEOF",
            };
            let problem = format!(
                "the reader's schema has the field in the oneof {} with {}, but the writer's can set both",
                reader.oneofs[oneof], other.name
            );
            self.report_field(path, read, rule, &problem);
        }
        let names: HashSet<_> = reader.oneofs.iter().collect();
        for written in writer
            .fields
            .iter()
            .filter(|field| reader.field(field.number).is_none())
        {
            if let Some(oneof) = written.oneof
                && (kept.contains(&oneof) || names.contains(&writer.oneofs[oneof]))
            {
                let problem = format!(
                    "the reader's schema lacks this field of the writer's oneof {}",
                    writer.oneofs[oneof]
                );
                self.report_field(path, written, "ONEOF_FIELD_REMOVED", &problem);
            }
        }
    }
}

/// One type for all that share an encoding.
fn family(ty: Type) -> Type {
    match ty {
        Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int32,
        Type::Sint64 => Type::Sint32,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::Bytes => Type::String,
        other => other,
    }
}

fn describe(types: &Types, field: &Field) -> String {
    let name = |field: &Field| match (types.message_of(field), types.enum_of(field)) {
        (Some(group), _) if field.ty == Type::Group => format!("group {}", group.name),
        (Some(message), _) => message.name.clone(),
        (None, Some(declared)) => declared.name.clone(),
        (None, None) => keyword(field.ty),
    };
    match types.entry_of(field) {
        Some((key, value)) => format!("map<{}, {}>", name(key), name(value)),
        None if field.is_repeated() => format!("repeated {}", name(field)),
        None => name(field),
    }
}
