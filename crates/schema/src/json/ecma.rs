//! Rewrites the lenient syntax of ECMAScript's patterns (its Annex B), which the regex engines refuse.
//!
//! The result is valid both in ECMAScript's Unicode mode and for the engines.

/// Classes that match no character, and every character.
const NOTHING: &str = r"[^\s\S]";
const ANYTHING: &str = r"[\s\S]";

/// The pattern in strict syntax. None if it ends within a class or an escape.
pub(super) fn strict(source: &str) -> Option<String> {
    // What `\1` and `\k` mean depends on groups that may come later.
    let groups = Rewriter::run(source, Groups::default())?.found;
    Some(Rewriter::run(source, groups)?.out)
}

#[derive(Clone, Copy, Default)]
struct Groups {
    count: usize,
    has_names: bool,
}

enum Atom<'a> {
    /// A code point, which may be a surrogate.
    Char(u32),
    /// An escape that stays as it is written.
    Kept(&'a str),
}

struct Rewriter<'a> {
    rest: &'a str,
    out: String,
    /// The capturing groups of the whole pattern, and those so far.
    groups: Groups,
    found: Groups,
}

fn hex(digits: &str) -> Option<u32> {
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u32::from_str_radix(digits, 16).ok().filter(|_| is_hex)
}

/// The length of the `2}`, `2,}` or `2,5}` that `text` starts with.
fn count_len(text: &str) -> Option<usize> {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.strip_prefix(is_digit)?.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    let rest = rest.trim_start_matches(is_digit).strip_prefix('}')?;
    Some(text.len() - rest.len())
}

fn literal(c: char) -> String {
    if c.is_ascii() && !c.is_ascii_alphabetic() {
        format!(r"\x{:02X}", u32::from(c))
    } else {
        c.into()
    }
}

/// A range as part of a class. Surrogates are left out, because no string has them.
fn range(low: u32, high: u32) -> String {
    let ends = (char::from_u32(low), char::from_u32(high));
    if ends == (None, None) {
        return String::new();
    }
    match (ends.0.unwrap_or('\u{e000}'), ends.1.unwrap_or('\u{d7ff}')) {
        (low, high) if low == high => literal(low),
        (low, high) => format!("{}-{}", literal(low), literal(high)),
    }
}

impl Atom<'_> {
    fn in_class(&self) -> String {
        match *self {
            Self::Char(code) => range(code, code),
            Self::Kept(text) => text.into(),
        }
    }
}

impl<'a> Rewriter<'a> {
    fn run(source: &'a str, groups: Groups) -> Option<Self> {
        let mut this = Self {
            rest: source,
            out: String::new(),
            groups,
            found: Groups::default(),
        };
        while !this.rest.is_empty() {
            let term = this.term()?;
            this.out.push_str(&term);
        }
        Some(this)
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    fn take_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.take(next.len_utf8());
        Some(next)
    }

    fn skip(&mut self, prefix: char) -> bool {
        self.rest.starts_with(prefix) && self.take_char().is_some()
    }

    fn term(&mut self) -> Option<String> {
        if self.rest.starts_with('\\') {
            return Some(match self.escape(false)? {
                Atom::Char(code) => char::from_u32(code).map_or_else(|| NOTHING.into(), literal),
                Atom::Kept(text) => text.into(),
            });
        }
        Some(match self.take_char()? {
            '[' => self.class()?,
            '{' => match count_len(self.rest) {
                Some(len) => format!("{{{}", self.take(len)),
                None => literal('{'),
            },
            c @ ('}' | ']') => literal(c),
            '(' => {
                let name = self.rest.strip_prefix("?<");
                let is_named = name.is_some_and(|name| !name.starts_with(['=', '!']));
                self.found.count += usize::from(is_named || !self.rest.starts_with('?'));
                self.found.has_names |= is_named;
                "(".into()
            }
            c => c.into(),
        })
    }

    fn class(&mut self) -> Option<String> {
        let (is_negated, mut items) = (self.skip('^'), String::new());
        while !self.skip(']') {
            let low = self.class_atom()?;
            let item = if !self.rest.starts_with("-]") && self.skip('-') {
                match (low, self.class_atom()?) {
                    (Atom::Char(low), Atom::Char(high)) => range(low, high),
                    // Beside a class such as `\w`, a hyphen stands for itself.
                    (low, high) => [low.in_class(), literal('-'), high.in_class()].concat(),
                }
            } else {
                low.in_class()
            };
            items.push_str(&item);
        }
        Some(match (is_negated, items.is_empty()) {
            (false, true) => NOTHING.into(),
            (true, true) => ANYTHING.into(),
            (false, false) => format!("[{items}]"),
            (true, false) => format!("[^{items}]"),
        })
    }

    fn class_atom(&mut self) -> Option<Atom<'a>> {
        if self.rest.starts_with('\\') {
            self.escape(true)
        } else {
            Some(Atom::Char(self.take_char()?.into()))
        }
    }

    /// Reads the escape that the rest starts with.
    fn escape(&mut self, in_class: bool) -> Option<Atom<'a>> {
        let after = &self.rest[1..];
        let first = after.chars().next()?;
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        let is_group = |number| (1..=self.groups.count).contains(&number);
        let kept = match first {
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => Some(1),
            // `\A` and `\z` are not ECMAScript, but the engines and Java read them as anchors.
            'b' | 'B' | 'A' | 'z' if !in_class => Some(1),
            'p' | 'P' if after[1..].starts_with('{') => after.find('}').map(|at| at + 1),
            'k' if self.groups.has_names => after.find('>').map(|at| at + 1),
            '1'..='9' if !in_class && after[..digits].parse().is_ok_and(is_group) => Some(digits),
            _ => None,
        };
        if let Some(len) = kept {
            return Some(Atom::Kept(self.take(1 + len)));
        }
        self.rest = after;
        Some(Atom::Char(match first {
            '0'..='7' => self.octal(),
            'c' => self.control(in_class),
            _ => match self.take_char()? {
                'b' => 8,
                't' => 9,
                'n' => 10,
                'v' => 11,
                'f' => 12,
                'r' => 13,
                'x' => self.code(2).unwrap_or(first.into()),
                'u' => self.unicode().unwrap_or(first.into()),
                other => other.into(),
            },
        }))
    }

    fn octal(&mut self) -> u32 {
        let mut code = 0;
        for digit in self.rest.chars().take(3).map_while(|c| c.to_digit(8)) {
            if 0xff < code * 8 + digit {
                break;
            }
            code = code * 8 + digit;
            self.take(1);
        }
        code
    }

    /// `\cJ` is a control character. Without a letter, the backslash stands for itself.
    fn control(&mut self, in_class: bool) -> u32 {
        match self.rest[1..].chars().next() {
            Some(c)
                if c.is_ascii_alphabetic() || (in_class && (c.is_ascii_digit() || c == '_')) =>
            {
                self.take(2);
                u32::from(c) % 32
            }
            _ => '\\'.into(),
        }
    }

    /// Reads `digits` hexadecimal digits, or any number of them in braces.
    fn code(&mut self, digits: usize) -> Option<u32> {
        let (code, rest) = match self.rest.strip_prefix('{') {
            Some(braced) => braced.split_once('}')?,
            None => self.rest.split_at_checked(digits)?,
        };
        let code = hex(code).filter(|code| *code <= char::MAX.into())?;
        self.rest = rest;
        Some(code)
    }

    /// Reads what follows `\u`. A pair of surrogates is one character.
    fn unicode(&mut self) -> Option<u32> {
        let high = self.code(4)?;
        let low = self.rest.strip_prefix(r"\u");
        match (high, low.and_then(|low| hex(low.get(..4)?))) {
            (0xd800..=0xdbff, Some(low @ 0xdc00..=0xdfff)) => {
                self.take(6);
                Some(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
            }
            _ => Some(high),
        }
    }
}
