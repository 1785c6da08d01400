//! Printing a linked file as `.proto` text, in the layout of other registries.
//!
//! Records name their type by its position among its siblings, where the entry types of maps and the types of
//! groups count too. The text keeps every declared message at its position.

use std::collections::{HashMap, HashSet};

use super::{
    descriptor::{
        Enum, Field, File, Label, Message, Range, Service, Type, camel_case, join, keyword,
    },
    names::Names,
    options::{Options, Target, quote},
};

/// The greatest field number, which ranges spell `max`.
const MAX_NUMBER: i32 = (1 << 29) - 1;

type Text = Result<String, String>;

pub(super) fn print(file: &File, names: &Names, options: &Options, normalize: bool) -> Text {
    let proto3 = file.is_proto3();
    let printer = Printer {
        names,
        options,
        normalize,
        proto3,
    };
    let mut header = format!("syntax = \"proto{}\";\n", if proto3 { 3 } else { 2 });
    if !file.package.is_empty() {
        header += &format!("package {};\n", file.package);
    }
    // A file's declarations are laid out like those of a message.
    let body = Body {
        scope: &file.package,
        members: &Message::default(),
        messages: &file.messages,
        enums: &file.enums,
        extensions: &file.extensions,
    };
    let services = file
        .services
        .iter()
        .map(|service| printer.service(&file.package, service));
    Ok(paragraphs([
        header,
        printer.imports(file),
        printer.statements(Target::File, &file.options)?,
        printer.body(&body)?,
        services.collect::<Text>()?,
    ]))
}

struct Printer<'a> {
    names: &'a Names,
    options: &'a Options,
    normalize: bool,
    proto3: bool,
}

/// The declarations in a file or message.
struct Body<'a> {
    scope: &'a str,
    /// The fields and oneofs.
    members: &'a Message,
    messages: &'a [Message],
    enums: &'a [Enum],
    extensions: &'a [Field],
}

/// A field, with the position and type of the message that its map or group syntax declares.
type Member<'a> = (&'a Field, Option<(usize, &'a Message)>);

#[derive(Clone, Copy, PartialEq)]
enum Paragraph {
    Fields,
    Types,
    Extensions,
}

impl Printer<'_> {
    fn imports(&self, file: &File) -> String {
        let public: HashSet<_> = file.public_imports.iter().collect();
        let weak: HashSet<_> = file.weak_imports.iter().collect();
        let lines = (0..).zip(&file.imports).map(|(index, name)| {
            let modifier = match (public.contains(&index), weak.contains(&index)) {
                (true, _) => "public ",
                (false, true) => "weak ",
                (false, false) => "",
            };
            format!("import {modifier}{};\n", quote(name.as_bytes()))
        });
        self.ordered(lines, String::clone).concat()
    }

    /// The items in the author's order, or sorted if the text is normalized.
    fn ordered<T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl FnMut(&T) -> K,
    ) -> Vec<T> {
        let mut items: Vec<_> = items.into_iter().collect();
        if self.normalize {
            items.sort_by_cached_key(key);
        }
        items
    }

    fn assignments(&self, target: Target, encoded: &[u8]) -> Result<Vec<String>, String> {
        let options = self.ordered(
            self.options.print(self.names, target, encoded)?,
            |(name, _)| name.clone(),
        );
        Ok(options
            .iter()
            .map(|(name, value)| format!("{name} = {value}"))
            .collect())
    }

    fn statements(&self, target: Target, encoded: &[u8]) -> Text {
        let options = self.assignments(target, encoded)?;
        Ok(options
            .iter()
            .map(|option| format!("option {option};\n"))
            .collect())
    }

    fn body(&self, body: &Body<'_>) -> Text {
        let scope = body.scope;
        let mut declared: HashMap<_, _> = (body.messages.iter().enumerate())
            .map(|(at, message)| (format!(".{}", join(scope, &message.name)), (at, message)))
            .collect();
        let mut fields = Vec::new();
        for field in self.ordered(&body.members.fields, |field| field.number) {
            fields.push((
                field,
                take_inline_type(field, &mut declared, field.declared_oneof().is_none())?,
            ));
        }
        let mut extensions = Vec::new();
        for field in body.extensions {
            extensions.push((field, take_inline_type(field, &mut declared, false)?));
        }

        // Each item sorts by the position of the last message that it, or an earlier field, declares.
        let mut items = Vec::new();
        let mut positions: Vec<_> = fields
            .iter()
            .filter_map(|(_, inline)| Some(inline.as_ref()?.0))
            .collect();
        positions.sort_unstable();
        let (mut positions, mut position) = (positions.into_iter(), None);
        for group in by_oneof(&fields) {
            for _ in group.iter().filter(|(_, inline)| inline.is_some()) {
                position = positions.next();
            }
            let mut text = group
                .iter()
                .map(|member| self.field(scope, member))
                .collect::<Text>()?;
            let oneof = group
                .first()
                .and_then(|(field, _)| body.members.oneofs.get(field.declared_oneof()?));
            if let Some(oneof) = oneof {
                let inner = paragraphs([self.statements(Target::Oneof, &oneof.options)?, text]);
                text = block(&format!("oneof {}", oneof.name), &inner);
            }
            items.push((position, Paragraph::Fields, text));
        }
        for (at, message) in declared.into_values() {
            let text = block(
                &format!("message {}", message.name),
                &self.message(scope, message)?,
            );
            items.push((Some(at), Paragraph::Types, text));
        }
        for declared in body.enums {
            items.push((
                Some(usize::MAX - 1),
                Paragraph::Types,
                self.enumeration(declared)?,
            ));
        }
        // An extension that declares no group stays in front of the next one that does.
        let blocks = extensions
            .chunk_by(|a, b| a.0.extendee == b.0.extendee && a.1.is_none() && b.1.is_none());
        let (mut extends, mut position) = (Vec::new(), usize::MAX);
        for members in blocks.rev() {
            let (first, inline) = members[0];
            position = inline.map_or(position, |(at, _)| at);
            let text = members
                .iter()
                .map(|member| self.field(scope, member))
                .collect::<Text>()?;
            let head = format!("extend {}", self.names.spell(scope, &first.extendee));
            extends.push((Some(position), Paragraph::Extensions, block(&head, &text)));
        }
        items.extend(extends.into_iter().rev());

        items.sort_by_key(|(position, ..)| *position);
        let runs = items.chunk_by(|a, b| a.1 == b.1);
        Ok(paragraphs(runs.map(|run| {
            run.iter().map(|(.., text)| text.as_str()).collect()
        })))
    }

    /// What stands between the braces of a message or group.
    fn message(&self, scope: &str, message: &Message) -> Text {
        let mut extension_ranges = String::new();
        for range in self.ordered(&message.extension_ranges, |range| range.start) {
            let options = brackets(&self.assignments(Target::ExtensionRange, &range.options)?);
            let mut numbers = numbers(range.start, range.end - 1, MAX_NUMBER);
            // The parser takes no options after a single number.
            if !options.is_empty() && !numbers.contains(' ') {
                numbers = format!("{numbers} to {numbers}");
            }
            extension_ranges += &format!("extensions {numbers}{options};\n");
        }
        let body = Body {
            scope: &join(scope, &message.name),
            members: message,
            messages: &message.messages,
            enums: &message.enums,
            extensions: &message.extensions,
        };
        Ok(paragraphs([
            self.statements(Target::Message, &message.options)?,
            self.reserved(&message.reserved_ranges, &message.reserved_names, |range| {
                numbers(range.start, range.end - 1, MAX_NUMBER)
            }),
            self.body(&body)?,
            extension_ranges,
        ]))
    }

    fn reserved(&self, ranges: &[Range], names: &[String], spell: fn(&Range) -> String) -> String {
        let ranges = self
            .ordered(ranges, |range| range.start)
            .into_iter()
            .map(spell);
        let names = self
            .ordered(names, |name| *name)
            .into_iter()
            .map(|name| quote(name.as_bytes()));
        let lists = [ranges.collect::<Vec<_>>(), names.collect()];
        let lists = lists.iter().filter(|list| !list.is_empty());
        lists
            .map(|list| format!("reserved {};\n", list.join(", ")))
            .collect()
    }

    fn field(&self, scope: &str, (field, inline): &Member<'_>) -> Text {
        let mut options = Vec::new();
        if let Some(default) = &field.default_value {
            options.push(match field.ty() {
                Type::String => format!("default = {}", quote(default.as_bytes())),
                // A descriptor has these escaped already.
                Type::Bytes => format!("default = \"{default}\""),
                _ => format!("default = {default}"),
            });
        }
        if let Some(name) = &field.json_name {
            options.push(format!("json_name = {}", quote(name.as_bytes())));
        }
        options.extend(self.assignments(Target::Field, &field.options)?);
        let tail = format!("= {}{}", field.number, brackets(&options));
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.declared_oneof().is_some() => "",
            Label::Optional if self.proto3 && !field.proto3_optional => "",
            Label::Optional => "optional ",
        };
        let name = &field.name;
        let Some((_, inline)) = inline else {
            return Ok(format!(
                "{label}{} {name} {tail};\n",
                self.type_name(scope, field)
            ));
        };
        Ok(
            match inline.map_entry().filter(|_| field.ty() != Type::Group) {
                Some((key, value)) => {
                    format!(
                        "map<{}, {}> {name} {tail};\n",
                        keyword(key.ty()),
                        self.type_name(scope, value)
                    )
                }
                None => block(
                    &format!("{label}group {} {tail}", inline.name),
                    &self.message(scope, inline)?,
                ),
            },
        )
    }

    fn type_name(&self, scope: &str, field: &Field) -> String {
        match field.type_name.as_str() {
            "" => keyword(field.ty()),
            name => self.names.spell(scope, name).to_owned(),
        }
    }

    fn enumeration(&self, declared: &Enum) -> Text {
        let mut values = String::new();
        // The first value is the default, so it stays first.
        for (_, value) in self.ordered(declared.values.iter().enumerate(), |(at, value)| {
            (*at > 0, value.number)
        }) {
            let options = brackets(&self.assignments(Target::EnumValue, &value.options)?);
            values += &format!("{} = {}{options};\n", value.name, value.number);
        }
        let inner = paragraphs([
            self.statements(Target::Enum, &declared.options)?,
            self.reserved(
                &declared.reserved_ranges,
                &declared.reserved_names,
                |range| numbers(range.start, range.end, i32::MAX),
            ),
            values,
        ]);
        Ok(block(&format!("enum {}", declared.name), &inner))
    }

    fn service(&self, package: &str, service: &Service) -> Text {
        let argument = |streaming, name| {
            let stream = if streaming { "stream " } else { "" };
            format!("({stream}{})", self.names.spell(package, name))
        };
        let mut methods = String::new();
        for method in &service.methods {
            let input = argument(method.client_streaming, &method.input);
            let output = argument(method.server_streaming, &method.output);
            let head = format!("rpc {} {input} returns {output}", method.name);
            methods += &match self.statements(Target::Method, &method.options)?.as_str() {
                "" => format!("{head};\n"),
                options => block(&head, options),
            };
        }
        let inner = paragraphs([self.statements(Target::Service, &service.options)?, methods]);
        Ok(block(&format!("service {}", service.name), &inner))
    }
}

/// Removes from `declared` the type that the field's own map or group syntax declares.
fn take_inline_type<'a>(
    field: &Field,
    declared: &mut HashMap<String, (usize, &'a Message)>,
    may_be_map: bool,
) -> Result<Option<(usize, &'a Message)>, String> {
    let message = declared.get(&field.type_name).map(|(_, message)| *message);
    let inline = if field.ty() == Type::Group {
        if message.is_none_or(|group| group.name.to_ascii_lowercase() != field.name) {
            return Err(format!(
                "group {} has no type of that name beside it",
                field.name
            ));
        }
        true
    } else {
        may_be_map
            && field.label() == Label::Repeated
            && message.is_some_and(|entry| is_entry_of(field, entry))
    };
    Ok(inline.then(|| declared.remove(&field.type_name)).flatten())
}

/// Whether `map<key, value> field` declares exactly `entry`.
fn is_entry_of(field: &Field, entry: &Message) -> bool {
    entry
        .map_entry()
        .is_some_and(|(key, value)| key.name == "key" && value.name == "value")
        && entry.name == camel_case(&format!("_{}_entry", field.name))
        && entry.messages.is_empty()
        && entry.enums.is_empty()
        && entry.extensions.is_empty()
}

/// The fields in order, each alone or, at the first field of a oneof, with the rest of it.
fn by_oneof<'a>(fields: &[Member<'a>]) -> Vec<Vec<Member<'a>>> {
    let mut groups: Vec<Vec<Member<'a>>> = Vec::new();
    let mut oneofs = HashMap::new();
    for member in fields {
        let next = groups.len();
        let at = member
            .0
            .declared_oneof()
            .map_or(next, |oneof| *oneofs.entry(oneof).or_insert(next));
        match groups.get_mut(at) {
            Some(group) => group.push(*member),
            None => groups.push(vec![*member]),
        }
    }
    groups
}

fn numbers(first: i32, last: i32, max: i32) -> String {
    if first == last {
        first.to_string()
    } else if last >= max {
        format!("{first} to max")
    } else {
        format!("{first} to {last}")
    }
}

fn brackets(options: &[String]) -> String {
    match options {
        [] => String::new(),
        _ => format!(" [{}]", options.join(", ")),
    }
}

fn block(head: &str, inner: &str) -> String {
    if inner.is_empty() {
        return format!("{head} {{}}\n");
    }
    let mut text = format!("{head} {{\n");
    for line in inner.split_inclusive('\n') {
        text.extend([if line == "\n" { "" } else { "  " }, line]);
    }
    text + "}\n"
}

/// Joins the parts that are not empty with blank lines.
fn paragraphs(parts: impl IntoIterator<Item = String>) -> String {
    let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    parts.join("\n")
}
