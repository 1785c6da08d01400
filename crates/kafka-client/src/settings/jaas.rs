//! The syntax of `sasl.jaas.config`. Nothing here does I/O.

use std::collections::BTreeMap;
use std::str::Chars;

use super::properties::escaped;

/// One login module with its options.
pub(super) struct Jaas {
    pub(super) module: String,
    pub(super) options: BTreeMap<String, String>,
}

/// Reads `MODULE FLAG NAME=VALUE ...;`. The semicolon is optional.
pub(super) fn parse(mut text: &str) -> Option<Jaas> {
    let rest = &mut text;
    let (module, flag) = (word(rest)?, word(rest)?.to_ascii_lowercase());
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
        return None;
    }
    let mut options = BTreeMap::new();
    while !skip_blanks(skip_blanks(rest).trim_start_matches(';')).is_empty() {
        let name = word(rest)?;
        *rest = skip_blanks(rest).strip_prefix('=')?;
        options.insert(name, word(rest)?);
    }
    Some(Jaas { module, options })
}

/// Skips spaces and comments.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return text,
        };
        text = text[2..].split_once(end).map_or("", |it| it.1);
    }
}

/// Takes what follows a backslash in quotes. Besides the escapes of properties, there are C's others and octal numbers.
fn escape(chars: &mut Chars<'_>) -> Option<char> {
    let first = chars.next()?;
    let Some(mut code) = first.to_digit(8) else {
        return Some(match first {
            'a' => '\x07',
            'b' => '\x08',
            'v' => '\x0b',
            other => escaped(other),
        });
    };
    for _ in 0..if code <= 3 { 2 } else { 1 } {
        if let Some(digit) = chars.clone().next().and_then(|it| it.to_digit(8)) {
            code = code * 8 + digit;
            chars.next();
        }
    }
    char::from_u32(code)
}

/// Takes a bare or quoted word.
fn word(rest: &mut &str) -> Option<String> {
    let text = skip_blanks(rest);
    let mut chars = text.chars();
    let quote @ ('"' | '\'') = chars.next()? else {
        let end = text.find(|c: char| c.is_whitespace() || c == '=' || c == ';');
        let (word, after) = text.split_at(end.unwrap_or(text.len()));
        *rest = after;
        return (!word.is_empty()).then(|| word.to_owned());
    };
    let mut word = String::new();
    loop {
        match chars.next()? {
            '\\' => word.push(escape(&mut chars)?),
            c if c == quote => break,
            c => word.push(c),
        }
    }
    *rest = chars.as_str();
    Some(word)
}
