//! The syntax of `sasl.jaas.config`. Nothing here does I/O.

use std::collections::BTreeMap;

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
    while !matches!(rest.trim(), "" | ";") {
        let name = word(rest)?;
        *rest = rest.trim_start().strip_prefix('=')?;
        options.insert(name, word(rest)?);
    }
    Some(Jaas { module, options })
}

/// Takes a bare or quoted word.
fn word(rest: &mut &str) -> Option<String> {
    let text = rest.trim_start();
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
            '\\' => word.push(escaped(chars.next()?)),
            c if c == quote => break,
            c => word.push(c),
        }
    }
    *rest = chars.as_str();
    Some(word)
}
