//! Protobuf schemas: `.proto` text or a `FileDescriptorProto` in base64.
//!
//! `source` reads either form as a descriptor, `link` resolves its names, and `print` turns it into the one
//! text that both forms share. Compatibility checks and records use the tables of `types`.

mod builtin;
mod check;
mod decode;
mod descriptor;
mod diff;
mod encode;
mod link;
mod map_entries;
mod names;
mod numbering;
mod options;
mod print;
mod scalar;
mod source;
#[cfg(test)]
mod tests;
mod types;
mod validate;
mod well_known;
mod wire;

use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::prost::Message as _;

pub(crate) use self::map_entries::with_map_entries;
pub(crate) use self::numbering::Numbering;
pub(crate) use self::source::is_descriptor;
use self::{link::Linker, options::Options, types::Types};
use crate::{Import, Violation};

/// How often a schema is parsed and printed until its text no longer changes. Two passes are the norm.
const PASSES: usize = 3;

/// A Protobuf file with its imports.
pub struct Schema {
    text: String,
    normalized: String,
    descriptor: Vec<u8>,
    types: Types,
    flaws: Vec<String>,
    /// That of its first writer, if the registry knows it.
    numbering: Option<Numbering>,
}

impl Schema {
    /// Parses either form. Imports come from `imports` and the built-in files alone.
    pub fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, String> {
        let references = Linker::new(imports)?;
        let mut text = text.to_owned();
        // The printed text is what gets stored, so it is parsed too before the schema is accepted.
        for _ in 0..PASSES {
            let schema = Self::compile(&text, references.clone())?;
            if text == schema.text || text == schema.normalized {
                return Ok(schema);
            }
            text = schema.text;
        }
        Err("the schema cannot be written as .proto text".to_owned())
    }

    fn compile(text: &str, mut linker: Linker) -> Result<Self, String> {
        let mut file = linker.add_root(source::parse(text)?)?;
        let options = Options::new(linker.pool());
        options.interpret(&mut file)?;
        let names = names::Names::new(linker.pool(), &file.package);
        // Clients that load a descriptor need a file name; Confluent uses this one.
        file.name = "default".to_owned();
        Ok(Self {
            text: print::print(&file, &names, &options, false)?,
            normalized: print::print(&file, &names, &options, true)?,
            descriptor: file.encode_to_vec(),
            types: Types::new(&file, linker.files())?,
            flaws: linker.flaws.clone(),
            numbering: None,
        })
    }

    /// Reads message indexes as a writer with this numbering means them.
    pub(crate) fn set_numbering(&mut self, numbering: Numbering) {
        self.numbering = Some(numbering);
    }

    fn message_at(&self, indexes: &[usize], payload: &[u8]) -> Result<&types::Message, Violation> {
        numbering::message_at(&self.types, self.numbering, indexes, payload)
    }

    /// The rules of `protoc` that the file breaks, although its records can be read.
    pub(crate) fn flaws(&self) -> &[String] {
        &self.flaws
    }

    /// The schema as `.proto` text, without comments. `normalize` also sorts imports, fields and enum values,
    /// and orders options by name instead of by number.
    pub fn text(&self, normalize: bool) -> String {
        if normalize {
            self.normalized.clone()
        } else {
            self.text.clone()
        }
    }

    /// The schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }

    /// Why this schema cannot read data that was written with `writer`; empty if it can.
    pub(crate) fn problems_reading(&self, writer: &Self) -> Vec<String> {
        diff::problems(&self.types, &writer.types)
    }

    /// Checks a payload of the message type at `indexes`.
    pub fn check(&self, indexes: &[usize], payload: &[u8]) -> Result<(), Violation> {
        let message = self.message_at(indexes, payload)?;
        check::check(&self.types, message, payload, message.levels())
    }

    /// Appends JSON as a payload of the file's first message type. An error leaves `payload` as it was.
    pub(crate) fn encode(&self, json: &[u8], payload: &mut Vec<u8>) -> Result<(), Violation> {
        let start = payload.len();
        encode::encode(&self.types, self.message_at(&[0], &[])?, json, payload)
            .inspect_err(|_| payload.truncate(start))
    }

    /// A payload of the message type at `indexes` as JSON.
    pub fn decode(&self, indexes: &[usize], payload: &[u8]) -> Result<String, Violation> {
        decode::decode(&self.types, self.message_at(indexes, payload)?, payload)
    }
}

/// A violation at the current value. Callers add the path with [`within`] as the error returns.
fn violation(reason: impl Into<String>) -> Violation {
    Violation {
        path: String::new(),
        reason: reason.into(),
    }
}

/// Puts a field name, map key or list index in front of a violation's JSON pointer.
fn within(step: impl ToString, mut violation: Violation) -> Violation {
    let step = step.to_string().replace('~', "~0").replace('/', "~1");
    violation.path = format!("/{step:.300}{}", violation.path);
    violation
}
