//! The parts of a `FileDescriptorProto` that the registry stores.
//!
//! Options stay encoded here, because the structs of `prost_types` drop custom options.

use prost_reflect::prost::{self, Message as _};
pub(super) use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{EnumOptions, FieldOptions, MessageOptions, UninterpretedOption};

/// `FileDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct File {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) package: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "5")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "6")]
    pub(super) services: Vec<Service>,
    #[prost(message, repeated, tag = "7")]
    pub(super) extensions: Vec<Field>,
    #[prost(bytes = "vec", tag = "8")]
    pub(super) options: Vec<u8>,
    #[prost(int32, repeated, packed = "false", tag = "10")]
    pub(super) public_imports: Vec<i32>,
    #[prost(int32, repeated, packed = "false", tag = "11")]
    pub(super) weak_imports: Vec<i32>,
    #[prost(string, tag = "12")]
    pub(super) syntax: String,
}

/// `DescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Message {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "4")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "5")]
    pub(super) extension_ranges: Vec<Range>,
    #[prost(message, repeated, tag = "6")]
    pub(super) extensions: Vec<Field>,
    #[prost(bytes = "vec", tag = "7")]
    pub(super) options: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    pub(super) oneofs: Vec<Oneof>,
    #[prost(message, repeated, tag = "9")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "10")]
    pub(super) reserved_names: Vec<String>,
}

/// A reserved or extension range. `end` is exclusive in a message and inclusive in an enum.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Range {
    #[prost(int32, required, tag = "1")]
    pub(super) start: i32,
    #[prost(int32, required, tag = "2")]
    pub(super) end: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) options: Vec<u8>,
}

/// `FieldDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Field {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) extendee: String,
    #[prost(int32, required, tag = "3")]
    pub(super) number: i32,
    #[prost(int32, required, tag = "4")]
    pub(super) label: i32,
    #[prost(int32, required, tag = "5")]
    pub(super) ty: i32,
    #[prost(string, tag = "6")]
    pub(super) type_name: String,
    #[prost(string, optional, tag = "7")]
    pub(super) default_value: Option<String>,
    #[prost(bytes = "vec", tag = "8")]
    pub(super) options: Vec<u8>,
    #[prost(int32, optional, tag = "9")]
    pub(super) oneof: Option<i32>,
    #[prost(string, optional, tag = "10")]
    pub(super) json_name: Option<String>,
    #[prost(bool, tag = "17")]
    pub(super) proto3_optional: bool,
}

/// `OneofDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Oneof {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) options: Vec<u8>,
}

/// `EnumDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Enum {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) values: Vec<EnumValue>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) options: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "5")]
    pub(super) reserved_names: Vec<String>,
}

/// `EnumValueDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct EnumValue {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, required, tag = "2")]
    pub(super) number: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) options: Vec<u8>,
}

/// `ServiceDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) methods: Vec<Method>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) options: Vec<u8>,
}

/// `MethodDescriptorProto`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(prost_path = "prost")]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) input: String,
    #[prost(string, tag = "3")]
    pub(super) output: String,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) options: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub(super) client_streaming: bool,
    #[prost(bool, tag = "6")]
    pub(super) server_streaming: bool,
}

impl File {
    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == "proto3"
    }

    /// Visits every message with its full name, outer ones first.
    pub(super) fn each_message(&mut self, visit: &mut Visit<'_>) -> Result<(), String> {
        each_message(&self.package, &mut self.messages, visit)
    }
}

type Visit<'a> = dyn FnMut(&str, &mut Message) -> Result<(), String> + 'a;

fn each_message(
    scope: &str,
    messages: &mut [Message],
    visit: &mut Visit<'_>,
) -> Result<(), String> {
    for message in messages {
        let name = join(scope, &message.name);
        visit(&name, message)?;
        each_message(&name, &mut message.messages, visit)?;
    }
    Ok(())
}

impl Message {
    /// The key and value fields, if this is the entry type of a map.
    pub(super) fn map_entry(&self) -> Option<(&Field, &Field)> {
        let [key, value] = self.fields.as_slice() else {
            return None;
        };
        let options = MessageOptions::decode(self.options.as_slice()).ok()?;
        let marked = options
            .map_entry
            .or(written_flag(&options.uninterpreted_option, "map_entry"))?;
        let plain =
            |field: &Field, number| field.number == number && field.label() == Label::Optional;
        let valid_key = key.type_name.is_empty()
            && !matches!(key.ty(), Type::Float | Type::Double | Type::Bytes);
        (marked && valid_key && plain(key, 1) && plain(value, 2) && value.ty() != Type::Group)
            .then_some((key, value))
    }
}

impl Field {
    pub(super) fn label(&self) -> Label {
        Label::try_from(self.label).unwrap_or(Label::Optional)
    }

    /// The type. Until the file is linked, a named type counts as a message.
    pub(super) fn ty(&self) -> Type {
        Type::try_from(self.ty).unwrap_or(Type::Message)
    }

    /// The index of the field's oneof, except for the synthetic oneof of a proto3 `optional` field.
    pub(super) fn declared_oneof(&self) -> Option<usize> {
        usize::try_from(self.oneof?)
            .ok()
            .filter(|_| !self.proto3_optional)
    }

    pub(super) fn packed(&self) -> Option<bool> {
        let options = FieldOptions::decode(self.options.as_slice()).ok()?;
        options
            .packed
            .or(written_flag(&options.uninterpreted_option, "packed"))
    }
}

impl Enum {
    pub(super) fn allows_aliases(&self) -> bool {
        EnumOptions::decode(self.options.as_slice()).is_ok_and(|options| {
            options
                .allow_alias
                .or(written_flag(&options.uninterpreted_option, "allow_alias"))
                == Some(true)
        })
    }
}

/// A standard boolean option as the parser leaves it.
fn written_flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    let option = options.iter().rfind(
        |option| matches!(option.name.as_slice(), [part] if !part.is_extension && part.name_part == name),
    )?;
    option.identifier_value().parse().ok()
}

/// The full name of `name` in `scope`.
pub(super) fn join(scope: &str, name: &str) -> String {
    match scope {
        "" => name.to_owned(),
        _ => format!("{scope}.{name}"),
    }
}

/// `scope` and the scopes around it, from the innermost to the root.
pub(super) fn scopes(scope: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(scope), |scope| {
        (!scope.is_empty()).then(|| scope.rsplit_once('.').map_or("", |(outer, _)| outer))
    })
}

/// `name` without underscores, and with a capital after each: a field's default JSON name.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.extend(letters);
    }
    camel
}

/// The keyword of a type, such as `int32`.
pub(super) fn keyword(ty: Type) -> String {
    ty.as_str_name()
        .trim_start_matches("TYPE_")
        .to_ascii_lowercase()
}
