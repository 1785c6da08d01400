//! Writes out the entry types of maps in printed text, where message indexes depend on them.
//!
//! Writers count a map's entry type among its siblings, as a descriptor does. Confluent's Java deserializer counts the
//! `message` declarations in the text, and a `map<>` field is none.

use std::borrow::Cow;

use super::descriptor::camel_case;

/// `text`, which `print` has made, with an explicit entry type for each map that comes before a sibling type. It
/// parses to the same schema.
pub(crate) fn with_map_entries(text: &str) -> Cow<'_, str> {
    if !text.contains(" map<") {
        return text.into();
    }
    let label = match text.starts_with("syntax = \"proto3\"") {
        true => "",
        false => "optional ",
    };
    // The indentations at which the enclosing messages declare a type further down, in increasing order.
    let mut types_below: Vec<usize> = Vec::new();
    let mut lines: Vec<Cow<'_, str>> = Vec::new();
    for line in text.split_inclusive('\n').rev() {
        let (indent, statement) = line.split_at(line.len() - line.trim_start_matches(' ').len());
        if statement != "\n" {
            types_below.retain(|depth| *depth <= indent.len());
        }
        let precedes_type = types_below.last() == Some(&indent.len());
        if declares_type(statement) && !precedes_type {
            types_below.push(indent.len());
        }
        let explicit = precedes_type.then(|| explicit_map(indent, label, statement));
        lines.push(explicit.flatten().map_or(line.into(), Cow::Owned));
    }
    lines.reverse();
    lines.concat().into()
}

fn declares_type(statement: &str) -> bool {
    let is_block = statement.ends_with("{\n") || statement.ends_with("{}\n");
    let mut words = statement.split(' ').take(2);
    is_block && words.any(|word| word == "message" || word == "group")
}

/// None unless `statement` is a map field.
fn explicit_map(indent: &str, label: &str, statement: &str) -> Option<String> {
    let (key, rest) = statement.strip_prefix("map<")?.split_once(", ")?;
    let (value, field) = rest.split_once("> ")?;
    let entry = camel_case(&format!("_{}_entry", field.split_once(' ')?.0));
    Some(format!(
        "{indent}repeated {entry} {field}\
         {indent}message {entry} {{\n\
         {indent}  option map_entry = true;\n\
         {indent}  {label}{key} key = 1;\n\
         {indent}  {label}{value} value = 2;\n\
         {indent}}}\n"
    ))
}
