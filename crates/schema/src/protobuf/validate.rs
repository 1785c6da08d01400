//! The rules and bounds that a file must meet before `prost-reflect` sees it.
//!
//! That library stores every full name several times, and searches ranges and extensions linearly.

use std::collections::{BTreeSet, HashSet};

use super::descriptor::{Enum, Field, File, Message, Range, Type, join};

/// The length of a full name.
const NAME_BYTES: usize = 512;
/// The components of a full name.
const NAME_PARTS: usize = 64;
/// The reserved and extension ranges of one message or enum.
const RANGES: usize = 1000;
/// The values of one enum.
const ENUM_VALUES: usize = 20_000;
/// The extensions of a schema and its imports.
const EXTENSIONS: usize = 1000;
/// The full names that a schema and its imports declare or use, each with `NAME_OVERHEAD`.
const TOTAL_NAME_BYTES: usize = 8 << 20;
const NAME_OVERHEAD: usize = 32;

/// Validates the files of one schema, and counts what they declare together.
#[derive(Clone, Default)]
pub(super) struct Validator {
    name_bytes: usize,
    extensions: usize,
    /// The rules of `protoc` that a file breaks, although its records can be read. Other registries hold
    /// such files.
    pub(super) flaws: BTreeSet<String>,
}

impl Validator {
    pub(super) fn file(&mut self, file: &File) -> Result<(), String> {
        let scope = &file.package;
        if !scope.is_empty() && !scope.split('.').all(is_identifier) {
            return Err(format!("\"{scope:.100}\" is not a valid package name"));
        }
        check_length(scope)?;
        let mut imports = HashSet::new();
        if let Some(twice) = file.imports.iter().find(|name| !imports.insert(*name)) {
            return Err(format!("\"{twice:.200}\" is imported twice"));
        }
        for service in &file.services {
            let name = self.declare(scope, &service.name)?;
            for method in &service.methods {
                self.declare(&name, &method.name)?;
            }
        }
        self.scope(file, scope, &file.messages, &file.enums, &file.extensions)
    }

    /// Counts one declaration or use of a full name.
    pub(super) fn count(&mut self, name: &str) -> Result<(), String> {
        self.name_bytes += name.len() + NAME_OVERHEAD;
        if self.name_bytes > TOTAL_NAME_BYTES {
            return Err(format!(
                "the full names in the schema and its imports take more than {} MiB",
                TOTAL_NAME_BYTES >> 20
            ));
        }
        Ok(())
    }

    fn declare(&mut self, scope: &str, name: &str) -> Result<String, String> {
        if !is_identifier(name) {
            return Err(format!("\"{name:.100}\" is not a valid name"));
        }
        let name = join(scope, name);
        check_length(&name)?;
        self.count(&name)?;
        Ok(name)
    }

    fn scope(
        &mut self,
        file: &File,
        scope: &str,
        messages: &[Message],
        enums: &[Enum],
        extensions: &[Field],
    ) -> Result<(), String> {
        self.extensions += extensions.len();
        if self.extensions > EXTENSIONS {
            return Err(format!(
                "the schema and its imports have more than {EXTENSIONS} extensions"
            ));
        }
        for extension in extensions {
            self.field(scope, extension, 0)?;
        }
        for declared in enums {
            self.enumeration(file, scope, declared)?;
        }
        for message in messages {
            let name = self.declare(scope, &message.name)?;
            for oneof in &message.oneofs {
                self.declare(&name, &oneof.name)?;
            }
            for field in &message.fields {
                self.field(&name, field, message.oneofs.len())?;
            }
            check_ranges(
                &name,
                message
                    .reserved_ranges
                    .iter()
                    .chain(&message.extension_ranges),
                0,
            )?;
            let fields = message.fields.iter().map(|field| &field.name);
            self.flaws
                .extend(reserved_use(&name, &message.reserved_names, fields));
            self.scope(
                file,
                &name,
                &message.messages,
                &message.enums,
                &message.extensions,
            )?;
        }
        Ok(())
    }

    fn field(&mut self, scope: &str, field: &Field, oneofs: usize) -> Result<(), String> {
        let name = self.declare(scope, &field.name)?;
        if field.type_name.is_empty()
            && matches!(field.ty(), Type::Message | Type::Group | Type::Enum)
        {
            return Err(format!("field {name} has no type"));
        }
        if field.declared_oneof().is_some_and(|index| index >= oneofs) {
            return Err(format!(
                "field {name} belongs to a oneof that is not declared"
            ));
        }
        Ok(())
    }

    fn enumeration(&mut self, file: &File, scope: &str, declared: &Enum) -> Result<(), String> {
        let name = self.declare(scope, &declared.name)?;
        let values = &declared.values;
        if values.len() > ENUM_VALUES {
            return Err(format!("enum {name} has more than {ENUM_VALUES} values"));
        }
        if file.is_proto3() && values.first().is_some_and(|first| first.number != 0) {
            self.flaws.insert(format!(
                "the first value of enum {name} must be 0 in proto3"
            ));
        }
        let aliases = declared.allows_aliases();
        let (mut numbers, mut names) = (HashSet::new(), HashSet::new());
        for value in values {
            self.declare(scope, &value.name)?;
            if !names.insert(&value.name) {
                return Err(format!("enum {name} declares {} twice", value.name));
            }
            if !numbers.insert(value.number) && !aliases {
                self.flaws.insert(format!(
                    "enum {name} uses the number {} twice without allow_alias",
                    value.number
                ));
            }
        }
        check_ranges(&name, declared.reserved_ranges.iter(), 1)?;
        let names = values.iter().map(|value| &value.name);
        self.flaws
            .extend(reserved_use(&name, &declared.reserved_names, names));
        Ok(())
    }
}

fn is_identifier(name: &str) -> bool {
    name.bytes()
        .next()
        .is_some_and(|first| !first.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn check_length(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES || name.split('.').count() > NAME_PARTS {
        return Err(format!(
            "the name {name:.100} has more than {NAME_BYTES} bytes or {NAME_PARTS} levels"
        ));
    }
    Ok(())
}

/// `past_end` is what makes a range's end exclusive.
fn check_ranges<'a>(
    owner: &str,
    ranges: impl Iterator<Item = &'a Range>,
    past_end: i64,
) -> Result<(), String> {
    let mut ranges: Vec<_> = ranges
        .map(|range| (i64::from(range.start), i64::from(range.end) + past_end))
        .collect();
    if ranges.len() > RANGES {
        return Err(format!("{owner} has more than {RANGES} ranges"));
    }
    ranges.sort_unstable();
    let mut free = i64::MIN;
    for (start, end) in ranges {
        if start < free || end <= start {
            return Err(format!(
                "the range from {start} in {owner} is empty or overlaps another"
            ));
        }
        free = end;
    }
    Ok(())
}

fn reserved_use<'a>(
    owner: &str,
    reserved: &[String],
    mut names: impl Iterator<Item = &'a String>,
) -> Option<String> {
    let reserved: HashSet<_> = reserved.iter().collect();
    let name = names.find(|name| reserved.contains(name))?;
    Some(format!("{owner} uses the reserved name {name}"))
}
