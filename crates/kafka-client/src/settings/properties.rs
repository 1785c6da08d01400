//! The syntax of Java's properties files. Nothing here does I/O.

use pilgrimage_core::text_file;

/// Only librdkafka has these settings, and its files have no escapes.
const LITERAL: [&str; 2] = ["sasl.username", "sasl.password"];

pub(super) struct Property {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) value: String,
}

/// The properties in order. Values are trimmed, as Kafka's client trims them.
pub(super) fn parse(bytes: &[u8]) -> Vec<Property> {
    let latin1 = |_| bytes.iter().copied().map(char::from).collect();
    let text = text_file::decode(bytes.to_vec()).unwrap_or_else(latin1);
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(str::trim_ascii_start));
    let mut properties = Vec::new();
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let is_literal = LITERAL.contains(&split(first).0);
        let mut whole = first.to_owned();
        while !is_literal && is_continued(&whole) {
            whole.truncate(whole.trim_ascii_end().len() - 1);
            whole.extend(lines.next().map(|(_, next)| next));
        }
        let (name, value) = split(&whole);
        let value = if is_literal {
            value.to_owned()
        } else {
            unescape(value)
        };
        let (name, value) = (unescape(name), value.trim_ascii().to_owned());
        properties.push(Property { line, name, value });
    }
    properties
}

/// Unlike Java, this allows spaces after the backslash: they are invisible, and a value would lose them anyway.
fn is_continued(line: &str) -> bool {
    let backslashes = line
        .trim_ascii_end()
        .bytes()
        .rev()
        .take_while(|it| *it == b'\\');
    backslashes.count() % 2 == 1
}

fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|c: char| {
        let ends = !is_escaped && (c == '=' || c == ':' || c.is_ascii_whitespace());
        is_escaped = !is_escaped && c == '\\';
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_ascii_start();
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> String {
    // Escapes are UTF-16 units, so two of them may form one character.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            let digits = chars.as_str().strip_prefix('u').and_then(|it| it.get(..4));
            if let Some(unit) = digits.and_then(|it| u16::from_str_radix(it, 16).ok()) {
                units.push(unit);
                chars.nth(4);
                continue;
            }
            c = chars.next().map_or(c, escaped);
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// The character that a backslash and `c` stand for.
pub(super) fn escaped(c: char) -> char {
    match c {
        't' => '\t',
        'n' => '\n',
        'r' => '\r',
        'f' => '\x0c',
        _ => c,
    }
}
