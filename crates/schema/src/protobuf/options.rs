//! Options: from the parser's tokens to their encoded form, and from that to text.
//!
//! An option that no import declares stays uninterpreted and is printed as it was written. In a descriptor
//! such an option has only a number, so it is dropped.

use std::fmt::Write;

use prost_reflect::{
    DescriptorPool,
    DynamicMessage,
    Kind,
    MessageDescriptor,
    Value,
    prost::Message as _,
    // It has no field but `uninterpreted_option`, which has one number in all kinds of options.
    prost_types::{OneofOptions as Uninterpreted, UninterpretedOption},
};

use super::{
    descriptor::{Enum, Field, File, join, scopes},
    names::Names,
    source::check_bounds,
};

/// The components of an option's name that is still interpreted.
const NAME_PARTS: usize = 16;
const UNINTERPRETED: &str = "uninterpreted_option";

/// The kinds of declaration that have options.
#[derive(Debug, Clone, Copy)]
pub(super) enum Target {
    File,
    Message,
    Field,
    Oneof,
    ExtensionRange,
    Enum,
    EnumValue,
    Service,
    Method,
}

/// The options that a schema can use.
pub(super) struct Options {
    pool: DescriptorPool,
}

impl Options {
    pub(super) fn new(pool: &DescriptorPool) -> Self {
        // Without this import there are no custom options.
        let pool = match pool.get_file_by_name("google/protobuf/descriptor.proto") {
            Some(_) => pool.clone(),
            None => DescriptorPool::global(),
        };
        Self { pool }
    }

    fn message(&self, target: Target) -> Result<MessageDescriptor, String> {
        let name = format!("google.protobuf.{target:?}Options");
        self.pool
            .get_message_by_name(&name)
            .ok_or_else(|| format!("type \"{name}\" is not defined"))
    }

    /// Encodes the file's options as protoc does.
    pub(super) fn interpret(&self, file: &mut File) -> Result<(), String> {
        let package = &file.package;
        self.encode(Target::File, package, &mut file.options)?;
        self.interpret_members(package, &mut file.extensions, &mut file.enums)?;
        for service in &mut file.services {
            self.encode(Target::Service, package, &mut service.options)?;
            for method in &mut service.methods {
                self.encode(Target::Method, package, &mut method.options)?;
            }
        }
        file.each_message(&mut |name, message| {
            self.encode(Target::Message, name, &mut message.options)?;
            for oneof in &mut message.oneofs {
                self.encode(Target::Oneof, name, &mut oneof.options)?;
            }
            for range in &mut message.extension_ranges {
                self.encode(Target::ExtensionRange, name, &mut range.options)?;
            }
            self.interpret_members(name, &mut message.fields, &mut message.enums)?;
            self.interpret_members(name, &mut message.extensions, &mut [])
        })
    }

    fn interpret_members(
        &self,
        scope: &str,
        fields: &mut [Field],
        enums: &mut [Enum],
    ) -> Result<(), String> {
        for field in fields {
            self.encode(Target::Field, scope, &mut field.options)?;
        }
        for declared in enums {
            self.encode(Target::Enum, scope, &mut declared.options)?;
            for value in &mut declared.values {
                self.encode(Target::EnumValue, scope, &mut value.options)?;
            }
        }
        Ok(())
    }

    fn encode(&self, target: Target, scope: &str, encoded: &mut Vec<u8>) -> Result<(), String> {
        if encoded.is_empty() {
            return Ok(());
        }
        let message = self.message(target)?;
        let (known, written) = split(&message, encoded)?;
        let mut kept = Uninterpreted::default();
        *encoded = known.encode_to_vec();
        for option in written {
            // The standard options that are messages have changed between releases of protoc.
            let standard = (option.name.first().filter(|first| !first.is_extension))
                .and_then(|first| message.get_field_by_name(&first.name_part))
                .is_some_and(|field| field.kind().as_message().is_none());
            match self.parse(&message, scope, &option) {
                // Concatenating encoded messages merges them.
                Some(bytes) => encoded.extend(bytes),
                None if standard => {
                    let (name, value) = (written_name(&option), written_value(&option));
                    return Err(format!(
                        "option {name:.100} cannot have the value {value:.100}"
                    ));
                }
                None => kept.uninterpreted_option.push(option),
            }
        }
        encoded.extend(kept.encode_to_vec());
        Ok(())
    }

    /// Encodes one option by way of the text format: `(a).b = 1` is `[a] { b: 1 }`.
    fn parse(
        &self,
        message: &MessageDescriptor,
        scope: &str,
        option: &UninterpretedOption,
    ) -> Option<Vec<u8>> {
        if option.name.len() > NAME_PARTS || option.name.first()?.name_part == UNINTERPRETED {
            return None;
        }
        let mut steps = Vec::new();
        for part in &option.name {
            let name = &part.name_part;
            steps.push(if part.is_extension {
                let (scope, name) = name
                    .strip_prefix('.')
                    .map_or((scope, name.as_str()), |full| ("", full));
                let extension = scopes(scope)
                    .find_map(|outer| self.pool.get_extension_by_name(&join(outer, name)))?;
                extension.json_name().to_owned()
            } else {
                name.clone()
            });
        }
        let (path, ends) = (steps.join(" { "), "}".repeat(steps.len() - 1));
        let text = format!("{path}: {} {ends}", written_value(option));
        // Text from a descriptor has not been through the bounds of `source` yet.
        check_bounds(text.as_bytes()).ok()?;
        let parsed = DynamicMessage::parse_text_format(message.clone(), &text).ok()?;
        Some(parsed.encode_to_vec())
    }

    /// The options as `name = value`: in order of number, then the uninterpreted ones.
    pub(super) fn print(
        &self,
        names: &Names,
        target: Target,
        encoded: &[u8],
    ) -> Result<Vec<(String, String)>, String> {
        let mut printed = Vec::new();
        if encoded.is_empty() {
            return Ok(printed);
        }
        let (known, written) = split(&self.message(target)?, encoded)?;
        printed.extend(members(&known, &|name| names.spell_option(name)));
        printed.extend(
            written
                .iter()
                .map(|option| (written_name(option), written_value(option))),
        );
        Ok(printed)
    }
}

/// Decodes options into the interpreted and the uninterpreted ones.
fn split(
    message: &MessageDescriptor,
    encoded: &[u8],
) -> Result<(DynamicMessage, Vec<UninterpretedOption>), String> {
    let invalid = |error| format!("invalid {}: {:.200}", message.name(), format!("{error}"));
    let mut known = DynamicMessage::decode(message.clone(), encoded).map_err(invalid)?;
    known.clear_field_by_name(UNINTERPRETED);
    Ok((
        known,
        Uninterpreted::decode(encoded)
            .map_err(invalid)?
            .uninterpreted_option,
    ))
}

/// The names and values of a message's fields, with one pair for each item of a list.
fn members(
    message: &DynamicMessage,
    extension_name: &dyn Fn(&str) -> String,
) -> Vec<(String, String)> {
    let fields = message.fields().map(|(field, value)| {
        let name = match field.kind() {
            Kind::Message(group) if field.is_group() => group.name().to_owned(),
            _ => field.name().to_owned(),
        };
        (name, field.kind(), value)
    });
    let extensions = message
        .extensions()
        .map(|(field, value)| (extension_name(field.full_name()), field.kind(), value));
    let mut members = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        members.extend(
            items
                .iter()
                .map(|item| (name.clone(), literal(&kind, item))),
        );
    }
    members
}

fn literal(kind: &Kind, value: &Value) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => float(value),
        Value::F64(value) => float(value),
        Value::String(value) => quote(value.as_bytes()),
        Value::Bytes(value) => quote(value),
        Value::EnumNumber(number) => {
            let value = kind
                .as_enum()
                .and_then(|declared| declared.get_value(*number));
            value.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        Value::Message(message) => {
            let members = members(message, &|name| format!("[{name}]"));
            let members: Vec<_> = members
                .iter()
                .map(|(name, value)| format!(" {name}: {value}"))
                .collect();
            format!("{{{} }}", members.join(","))
        }
        // The pool has no maps, only lists of entries, and `members` takes lists apart.
        Value::List(_) | Value::Map(_) => "{ }".to_owned(),
    }
}

fn float(value: impl std::fmt::Display + std::fmt::LowerExp) -> String {
    // The parser takes `-inf` in defaults only.
    crate::float_text::float_text(value)
        .to_ascii_lowercase()
        .replace("-inf", "-1e999")
}

fn written_name(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|part| {
        if part.is_extension {
            format!("({})", part.name_part)
        } else {
            part.name_part.clone()
        }
    });
    parts.collect::<Vec<_>>().join(".")
}

fn written_value(option: &UninterpretedOption) -> String {
    (option.identifier_value.clone())
        .or_else(|| option.positive_int_value.map(|value| value.to_string()))
        .or_else(|| option.negative_int_value.map(|value| value.to_string()))
        .or_else(|| option.double_value.as_ref().map(float))
        .or_else(|| option.string_value.as_deref().map(quote))
        .unwrap_or_else(|| format!("{{ {} }}", tighten(option.aggregate_value())))
}

/// The parser puts a space between any two tokens, but protobufjs cannot read `- 1`.
fn tighten(tokens: &str) -> String {
    let mut tight = String::new();
    let (mut quoted, mut escaped) = (false, false);
    for letter in tokens.chars() {
        if !quoted && tight.ends_with(' ') && matches!(letter, ':' | ',' | ']') {
            tight.pop();
        }
        if quoted || letter != ' ' || !tight.ends_with(['-', '[']) {
            tight.push(letter);
        }
        quoted ^= letter == '"' && !escaped;
        escaped = letter == '\\' && !escaped;
    }
    tight
}

/// A string literal.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let _ = match letter {
                '"' | '\\' | '\n' | '\r' | '\t' => write!(quoted, "{}", letter.escape_default()),
                _ if letter.is_ascii_control() => write!(quoted, "\\{:03o}", u32::from(letter)),
                _ => quoted.write_char(letter),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(quoted, "\\{byte:03o}");
        }
    }
    quoted + "\""
}
