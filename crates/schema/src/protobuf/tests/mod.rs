//! Tests of Protobuf schemas, through the methods of `Schema`.

mod compatibility;
mod parsing;
mod records;

use super::Schema;
use crate::Import;

fn parse_with(text: &str, imports: &[(&str, &str)]) -> Result<Schema, String> {
    let imports: Vec<_> = imports
        .iter()
        .map(|&(name, text)| Import { name, text })
        .collect();
    let schema = Schema::parse(text, &imports)?;
    schema.flaws().first().cloned().map_or(Ok(schema), Err)
}

fn proto2(declarations: &str) -> Schema {
    Schema::parse(&format!("syntax = 'proto2'; {declarations}"), &[]).unwrap()
}

fn proto3(declarations: &str) -> Schema {
    Schema::parse(&format!("syntax = 'proto3'; {declarations}"), &[]).unwrap()
}
