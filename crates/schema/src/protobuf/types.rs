//! The message and enum types of a schema and its imports, as tables for records and compatibility checks.

use std::collections::HashMap;

use super::{
    builtin,
    descriptor::{self, File, Label, Type, camel_case, join},
    numbering::Numbering,
    violation,
    well_known::WellKnown,
    wire::WireType,
};
use crate::Violation;

#[derive(Default)]
pub(super) struct Types {
    pub(super) package: String,
    /// The schema's own messages come first.
    pub(super) messages: Vec<Message>,
    pub(super) own_messages: usize,
    pub(super) enums: Vec<Enum>,
    top_level: Vec<usize>,
    /// The index of each message or enum, by full name.
    by_name: HashMap<String, (Type, usize)>,
}

pub(super) struct Message {
    pub(super) name: String,
    /// The length of the package and its dot in `name`.
    package_bytes: usize,
    /// The fields and extensions, in order of number.
    pub(super) fields: Vec<Field>,
    /// The index of each field, by declared name and by JSON name.
    pub(super) by_name: HashMap<String, usize, foldhash::fast::RandomState>,
    pub(super) oneofs: Vec<String>,
    /// The indexes of the fields whose zero value cannot be told from their absence, in order.
    pub(super) without_presence: Vec<usize>,
    /// The number of required fields.
    pub(super) required: usize,
    /// Whether this is the entry type of a map, with exactly a key and a value field.
    pub(super) is_entry: bool,
    pub(super) well_known: Option<WellKnown>,
    nested: Vec<usize>,
}

pub(super) struct Field {
    /// The declared name, or `[full.name]` for an extension.
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) ty: Type,
    /// The index of the message, group or enum type.
    pub(super) target: usize,
    pub(super) label: Label,
    pub(super) oneof: Option<usize>,
    pub(super) is_map: bool,
    pub(super) packed: bool,
    /// Whether the zero value means that the field is not set, as in plain proto3 fields.
    pub(super) omits_zero: bool,
    /// The levels of JSON objects and arrays that a value of the field opens.
    pub(super) levels: usize,
}

pub(super) struct Enum {
    pub(super) name: String,
    pub(super) numbers: HashMap<String, i32>,
    /// The first name of each number.
    pub(super) names: HashMap<i32, String>,
    pub(super) default: i32,
    /// Whether only declared numbers are valid, as in proto2.
    pub(super) closed: bool,
    /// Whether this is `google.protobuf.NullValue`, which is `null` in JSON.
    pub(super) is_null: bool,
}

/// A field that waits until all types have an index: its file, its message's full name and its own name.
type Pending<'a> = (&'a File, String, String, &'a descriptor::Field);

impl Types {
    pub(super) fn new<'a>(
        root: &'a File,
        imports: impl Iterator<Item = &'a File>,
    ) -> Result<Self, String> {
        let mut types = Self {
            package: root.package.clone(),
            ..Self::default()
        };
        let mut pending = Vec::new();
        types.top_level = types.declare_file(root, false, &mut pending);
        types.own_messages = types.messages.len();
        for file in imports {
            types.declare_file(file, builtin::is_well_known(&file.name), &mut pending);
        }
        pending.sort_by_key(|(.., field)| field.number);
        for (file, owner, name, field) in pending {
            types.add_field(file, &owner, name, field)?;
        }
        Ok(types)
    }

    fn declare_file<'a>(
        &mut self,
        file: &'a File,
        well_known: bool,
        pending: &mut Vec<Pending<'a>>,
    ) -> Vec<usize> {
        let first = (self.messages.len(), self.enums.len());
        let top_level = self.declare(
            file,
            &file.package,
            &file.messages,
            &file.enums,
            &file.extensions,
            pending,
        );
        if well_known {
            for message in &mut self.messages[first.0..] {
                message.well_known = WellKnown::of(message.local_name());
            }
            for declared in &mut self.enums[first.1..] {
                declared.is_null = declared.name == "google.protobuf.NullValue";
            }
        }
        top_level
    }

    /// Adds the types of one scope, and returns the indexes of its messages.
    fn declare<'a>(
        &mut self,
        file: &'a File,
        scope: &str,
        messages: &'a [descriptor::Message],
        enums: &[descriptor::Enum],
        extensions: &'a [descriptor::Field],
        pending: &mut Vec<Pending<'a>>,
    ) -> Vec<usize> {
        for field in extensions {
            let name = format!("[{}]", join(scope, &field.name));
            pending.push((file, field.extendee.clone(), name, field));
        }
        for declared in enums {
            let (name, values) = (join(scope, &declared.name), &declared.values);
            self.by_name
                .insert(name.clone(), (Type::Enum, self.enums.len()));
            self.enums.push(Enum {
                name,
                numbers: values
                    .iter()
                    .map(|value| (value.name.clone(), value.number))
                    .collect(),
                names: values
                    .iter()
                    .rev()
                    .map(|value| (value.number, value.name.clone()))
                    .collect(),
                default: values.first().map_or(0, |value| value.number),
                closed: !file.is_proto3(),
                is_null: false,
            });
        }
        let mut indexes = Vec::new();
        for message in messages {
            let (name, index) = (join(scope, &message.name), self.messages.len());
            pending.extend(
                message
                    .fields
                    .iter()
                    .map(|field| (file, name.clone(), field.name.clone(), field)),
            );
            self.by_name.insert(name.clone(), (Type::Message, index));
            self.messages.push(Message {
                name: name.clone(),
                package_bytes: join(&file.package, "").len(),
                fields: Vec::with_capacity(message.fields.len()),
                by_name: HashMap::default(),
                oneofs: message
                    .oneofs
                    .iter()
                    .map(|oneof| oneof.name.clone())
                    .collect(),
                without_presence: Vec::new(),
                required: 0,
                is_entry: message.map_entry().is_some() && message.extension_ranges.is_empty(),
                well_known: None,
                nested: Vec::new(),
            });
            self.messages[index].nested = self.declare(
                file,
                &name,
                &message.messages,
                &message.enums,
                &message.extensions,
                pending,
            );
            indexes.push(index);
        }
        indexes
    }

    fn add_field(
        &mut self,
        file: &File,
        owner: &str,
        name: String,
        field: &descriptor::Field,
    ) -> Result<(), String> {
        let index_of = |name: &str| {
            self.by_name
                .get(name.trim_start_matches('.'))
                .map(|(_, index)| *index)
        };
        let owner = index_of(owner).ok_or_else(|| format!("type \"{owner}\" is not defined"))?;
        let (ty, label, target) = (
            field.ty(),
            field.label(),
            index_of(&field.type_name).unwrap_or(0),
        );
        let inner = matches!(ty, Type::Message | Type::Group).then(|| &self.messages[target]);
        if let Some(default) = &field.default_value
            && (inner.is_some()
                || (ty == Type::Enum && !self.enums[target].numbers.contains_key(default)))
        {
            return Err(format!(
                "field {name} cannot have the default {default:.100}"
            ));
        }
        let repeated = label == Label::Repeated;
        let is_map = repeated && ty == Type::Message && inner.is_some_and(|inner| inner.is_entry);
        let is_extension = name.starts_with('[');
        let has_presence =
            !file.is_proto3() || field.oneof.is_some() || inner.is_some() || is_extension;
        let added = Field {
            number: field.number.unsigned_abs(),
            ty,
            target,
            label,
            oneof: field.declared_oneof(),
            is_map,
            packed: repeated
                && WireType::of(ty).is_packable()
                && field.packed().unwrap_or(file.is_proto3()),
            omits_zero: !repeated && !has_presence && !self.messages[owner].is_entry,
            levels: usize::from(repeated) + inner.filter(|_| !is_map).map_or(0, Message::levels),
            name,
        };
        let message = &mut self.messages[owner];
        if message
            .fields
            .last()
            .is_some_and(|last| last.number == added.number)
        {
            return Err(format!(
                "{} has two extensions with the number {}",
                message.name, added.number
            ));
        }
        if !is_extension {
            let json_name = field
                .json_name
                .clone()
                .unwrap_or_else(|| camel_case(&field.name));
            message
                .by_name
                .entry(json_name)
                .or_insert(message.fields.len());
        }
        message
            .by_name
            .insert(added.name.clone(), message.fields.len());
        if added.omits_zero || (repeated && !is_extension) {
            message.without_presence.push(message.fields.len());
        }
        message.required += usize::from(label == Label::Required);
        message.fields.push(added);
        Ok(())
    }

    /// The message type that the indexes of the wire format name. No indexes mean the first type.
    pub(super) fn at(&self, indexes: &[usize], numbering: Numbering) -> Option<&Message> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let outermost = &self.messages[*self.top_level.get(*first)?];
        rest.iter().try_fold(outermost, |outer, index| {
            let nested = outer.nested.iter().map(|at| &self.messages[*at]);
            nested
                .filter(|it| numbering == Numbering::WithEntries || !it.is_entry)
                .nth(*index)
        })
    }

    pub(super) fn message_named(&self, name: &str) -> Option<&Message> {
        let (ty, index) = self.by_name.get(name)?;
        (*ty == Type::Message).then(|| &self.messages[*index])
    }

    /// The type of a message, group or map field.
    pub(super) fn message_of(&self, field: &Field) -> Option<&Message> {
        matches!(field.ty, Type::Message | Type::Group).then(|| &self.messages[field.target])
    }

    pub(super) fn enum_of(&self, field: &Field) -> Option<&Enum> {
        (field.ty == Type::Enum).then(|| &self.enums[field.target])
    }

    /// The key and value fields of a map field.
    pub(super) fn entry_of(&self, field: &Field) -> Option<(&Field, &Field)> {
        match self.message_of(field)?.fields.as_slice() {
            [key, value] if field.is_map => Some((key, value)),
            _ => None,
        }
    }
}

impl Message {
    /// The name without the package.
    pub(super) fn local_name(&self) -> &str {
        &self.name[self.package_bytes..]
    }

    /// The index of the field with this number.
    pub(super) fn index_of(&self, number: u32) -> Option<usize> {
        // Most messages number their fields from 1 without gaps.
        let guess = (number as usize).wrapping_sub(1);
        match self.fields.get(guess) {
            Some(field) if field.number == number => Some(guess),
            _ => self
                .fields
                .binary_search_by_key(&number, |field| field.number)
                .ok(),
        }
    }

    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        self.index_of(number).map(|index| &self.fields[index])
    }

    /// The levels that the message itself opens in JSON. A `Struct` leaves that to its map field.
    pub(super) fn levels(&self) -> usize {
        usize::from(matches!(self.well_known, None | Some(WellKnown::Any)))
    }
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Label::Repeated
    }
}

impl Enum {
    pub(super) fn check(&self, number: i32) -> Result<(), Violation> {
        if self.closed && !self.names.contains_key(&number) {
            return Err(violation(format!(
                "{number} is not a value of the enum {}",
                self.name
            )));
        }
        Ok(())
    }
}
