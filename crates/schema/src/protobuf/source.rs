//! Reading `.proto` text or a base64 `FileDescriptorProto` as a descriptor with unresolved names.

use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::{prost::Message as _, prost_types::FileDescriptorProto};

use super::descriptor::File;
use crate::limits::SCHEMA_DEPTH;

/// The length of a dotted name in the text.
const WRITTEN_NAME_BYTES: usize = 1024;
/// The option text that `extensions 1, 2, 3 [options];` statements repeat for their further ranges.
const REPEATED_OPTION_BYTES: usize = 64 << 10;

pub(super) fn parse(text: &str) -> Result<File, String> {
    let mut file = match from_base64(text) {
        Some(file) => file,
        None => from_text(text)?,
    };
    file.name.clear();
    match file.syntax.as_str() {
        "" if file == File::default() => Err("the schema declares nothing".to_owned()),
        "" | "proto2" | "proto3" => Ok(file),
        other => Err(format!(
            "syntax \"{other:.40}\" is not supported: use proto2 or proto3"
        )),
    }
}

/// Whether a schema is a descriptor, and not `.proto` text.
pub(crate) fn is_descriptor(text: &str) -> bool {
    from_base64(text).is_some()
}

/// No declaration is valid base64, since each has a `;` or a `{`.
fn from_base64(text: &str) -> Option<File> {
    let bytes = BASE64_STANDARD
        .decode(text.trim().replace(['\r', '\n'], ""))
        .ok()?;
    File::decode(bytes.as_slice()).ok()
}

fn from_text(text: &str) -> Result<File, String> {
    // The parser ends a `//` comment only at LF, so with CR line endings one would hide the rest of the file.
    let text = &text.replace("\r\n", "\n").replace('\r', "\n");
    check_bounds(text.as_bytes())?;
    let parsed = protox::file::File::from_source("", text).map_err(|error| syntax_error(&error))?;
    convert(parsed.into())
}

pub(super) fn convert(mut file: FileDescriptorProto) -> Result<File, String> {
    file.source_code_info = None;
    File::decode(file.encode_to_vec().as_slice()).map_err(|error| error.to_string())
}

fn syntax_error(error: &protox::Error) -> String {
    let message = error.to_string();
    if message.ends_with("found 'edition'") {
        return "syntax error: editions are not supported: use proto2 or proto3".to_owned();
    }
    // Only the debug form has the position, as `file:line:column: message`.
    let located = format!("{error:?}");
    let mut numbers = located.split(':').skip(1).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(line)), Some(Ok(column))) => {
            format!("syntax error at line {line}, column {column}: {message:.300}")
        }
        _ => format!("syntax error: {message:.300}"),
    }
}

/// Refuses text that would make the parser recurse deeply or use quadratic memory: it copies the name of an
/// extended message for each field, and the options of an `extensions` statement for each range.
pub(super) fn check_bounds(mut text: &[u8]) -> Result<(), String> {
    let (mut depth, mut braces, mut name, mut repeated) = (0usize, 0usize, 0, 0);
    let mut previous: &[u8] = b"";
    // The commas of the current `extensions` statement, and the brace depth at which its options began.
    let (mut commas, mut options_at) = (None, None);
    while let Some(token) = next_token(&mut text) {
        name = match token {
            b"." => name + 1,
            [first, ..] if is_word(*first) && previous == b"." => name + token.len(),
            [first, ..] if is_word(*first) => token.len(),
            _ => 0,
        };
        previous = token;
        match token {
            b"{" => (depth, braces) = (depth + 1, braces + 1),
            b"}" => (depth, braces) = (depth.saturating_sub(1), braces.saturating_sub(1)),
            b"<" => depth += 1,
            b">" => depth = depth.saturating_sub(1),
            _ => {}
        }
        match (token, options_at) {
            (_, Some(at)) if braces < at || (braces == at && token == b"]") => {
                (commas, options_at) = (None, None);
            }
            (_, Some(_)) => repeated += commas.unwrap_or(0) * token.len(),
            (b"extensions", None) => commas = Some(0),
            (b",", None) => commas = commas.map(|count| count + 1),
            (b"[", None) => options_at = Some(braces),
            (b";" | b"{" | b"}", None) => commas = None,
            _ => {}
        }
        if depth > SCHEMA_DEPTH {
            return Err(format!(
                "the schema is nested more than {SCHEMA_DEPTH} levels deep"
            ));
        } else if name > WRITTEN_NAME_BYTES {
            return Err(format!("a name is longer than {WRITTEN_NAME_BYTES} bytes"));
        } else if repeated > REPEATED_OPTION_BYTES {
            return Err("too many extension ranges share their options".to_owned());
        }
    }
    Ok(())
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Takes the next word, string or punctuation mark, skipping blanks and comments.
fn next_token<'a>(text: &mut &'a [u8]) -> Option<&'a [u8]> {
    loop {
        let (is_token, length) = match *text {
            [] => return None,
            [b'/', b'/', ..] | [b'#', ..] => (false, text.iter().position(|byte| *byte == b'\n')),
            [b'/', b'*', rest @ ..] => {
                let end = rest.windows(2).position(|pair| pair == b"*/");
                (false, end.map(|at| at + 4))
            }
            [quote @ (b'"' | b'\''), rest @ ..] => {
                let mut escaped = false;
                let end = rest.iter().position(|byte| {
                    let closes = !escaped && byte == quote;
                    escaped = !escaped && *byte == b'\\';
                    closes
                });
                (true, end.map(|at| at + 2))
            }
            [first, ..] if is_word(*first) => (true, text.iter().position(|byte| !is_word(*byte))),
            [first, ..] => (*first > b' ', Some(1)),
        };
        let (token, rest) = text.split_at(length.unwrap_or(text.len()));
        *text = rest;
        if is_token {
            return Some(token);
        }
    }
}
