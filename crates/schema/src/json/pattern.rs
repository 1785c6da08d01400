//! Regular expressions whose memory and worst-case work are known before they run.

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::Json;
use jsonschema::{FancyRegex, PatternOptions, Regex, Validator};
use serde_json::json;

use super::ecma;
use super::metered::{Meter, Text, TextNode};

/// The longest pattern.
const SOURCE_BYTES: usize = 8 << 10;
/// The largest compiled pattern.
const COMPILED_BYTES: usize = 4 << 20;
/// The cache of a pattern's lazy automaton, for each thread.
const CACHE_BYTES: usize = 256 << 10;
/// The backtracking limits of successive attempts. Most matches end within the first and cost little.
const BACKTRACKS: [usize; 3] = [64, 1024, MAX_BACKTRACKS];
pub(super) const MAX_BACKTRACKS: usize = 16_384;

/// The options of the engine that runs in linear time.
pub(super) fn linear() -> PatternOptions<Regex> {
    let options = PatternOptions::regex().size_limit(COMPILED_BYTES);
    options.dfa_size_limit(CACHE_BYTES)
}

/// The options of the engine for lookarounds and backreferences.
pub(super) fn backtracking(limit: usize) -> PatternOptions<FancyRegex> {
    let options = PatternOptions::fancy_regex().backtrack_limit(limit);
    options
        .size_limit(COMPILED_BYTES)
        .dfa_size_limit(CACHE_BYTES)
}

/// A compiled `pattern`, or a key of `patternProperties`.
pub(super) struct Pattern {
    pub(super) source: String,
    /// What the engine has compiled: the source, or the source in strict syntax.
    pub(super) text: String,
    /// An estimate of its memory.
    pub(super) memory: usize,
    /// The steps that each byte of a string can cost.
    pub(super) byte_steps: usize,
    /// A lookaround may run at every position: the pattern is not anchored, or repeats a group.
    rescans: bool,
    engine: Engine,
}

enum Engine {
    Linear(Validator<Text>),
    /// For lookarounds and backreferences: one for each of [`BACKTRACKS`].
    Backtracking(Vec<Validator<Text>>),
}

impl Pattern {
    pub(super) fn new(source: &str) -> Result<Self, String> {
        if SOURCE_BYTES < source.len() {
            return Err(format!("a pattern is longer than {SOURCE_BYTES} bytes"));
        }
        // What the engine takes keeps its meaning, except that `\<` and `\>` are not word boundaries.
        let written = Self::compile(source, source);
        if written.is_ok() && !source.contains(r"\<") && !source.contains(r"\>") {
            return written;
        }
        let strict = ecma::strict(source).filter(|strict| strict != source);
        match strict.map(|strict| Self::compile(source, &strict)) {
            Some(Ok(pattern)) => Ok(pattern),
            _ => written,
        }
    }

    fn compile(source: &str, text: &str) -> Result<Self, String> {
        let too_large = || format!("the pattern {source:.100} is not valid, or is too large");
        let size = Size::of(text);
        let folding = folding_bytes(text);
        if COMPILED_BYTES < folding {
            return Err(too_large());
        }
        let schema = json!({ "pattern": text });
        let options = || jsonschema::options_for::<Text>().offline();
        let (engine, memory) = match options().with_pattern_options(linear()).build(&schema) {
            Ok(linear) => (Engine::Linear(linear), size.bytes.min(COMPILED_BYTES)),
            Err(_) if COMPILED_BYTES < size.bytes => return Err(too_large()),
            Err(_) => {
                let attempt = |&limit| {
                    let options = options().with_pattern_options(backtracking(limit));
                    options.build(&schema).ok()
                };
                let attempts: Option<_> = BACKTRACKS.iter().map(attempt).collect();
                let engine = Engine::Backtracking(attempts.ok_or_else(too_large)?);
                // Each group can become an automaton of its own.
                let groups = source.matches('(').count() * Size::BASE_BYTES;
                (engine, BACKTRACKS.len() * (size.bytes + groups))
            }
        };
        Ok(Self {
            source: source.to_owned(),
            text: text.to_owned(),
            memory: memory + folding,
            byte_steps: 1 + size.active / 8,
            rescans: !source.starts_with('^')
                || ["|", ")*", ")+", "){"]
                    .iter()
                    .any(|part| source.contains(part)),
            engine,
        })
    }

    pub(super) fn backtracks(&self) -> bool {
        matches!(self.engine, Engine::Backtracking(_))
    }

    /// Whether a string of `len` bytes matches. It does not if that takes more steps than `meter` has.
    pub(super) fn matches(&self, string: TextNode<'_>, len: usize, meter: &Meter) -> bool {
        let scan = self.byte_steps.saturating_mul(len + 1);
        let attempts = match &self.engine {
            Engine::Linear(linear) => return meter.charge(scan) && linear.is_valid(string),
            Engine::Backtracking(attempts) => attempts,
        };
        let positions = if self.rescans { len } else { 0 };
        for (attempt, backtracks) in attempts.iter().zip(BACKTRACKS) {
            // A lookahead can scan the string again at each position and after each backtrack.
            if !meter.charge((backtracks + positions).saturating_mul(1 + scan / 32)) {
                return false;
            }
            match attempt.validate(string).as_ref().map_err(|it| it.kind()) {
                Err(ValidationErrorKind::BacktrackLimitExceeded { .. }) => {}
                verdict => return verdict.is_ok(),
            }
        }
        meter.charge(usize::MAX)
    }

    /// Like [`Self::matches`], for the name of a property.
    pub(super) fn matches_name(&self, name: &str, meter: &Meter) -> bool {
        Text::with_string_node(&mut Default::default(), name, |string| {
            self.matches(string, name.len(), meter)
        })
    }
}

/// What ignoring case adds to the cost of compiling: a class that may be wide takes milliseconds.
fn folding_bytes(source: &str) -> usize {
    let sets_flag = |group: &str| {
        group.split([')', ':']).next().is_some_and(|flags| {
            flags.contains('i')
                && flags
                    .chars()
                    .all(|it| it.is_ascii_alphabetic() || it == '-')
        })
    };
    if !source.split("(?").skip(1).any(sets_flag) {
        return 0;
    }
    let is_wide = |class: &&str| class.contains('\\') || !class.is_ascii();
    let classes = source.split('[').skip(1).filter(is_wide).count();
    (classes + source.matches(r"\p").count() + source.matches(r"\P").count()) << 18
}

/// The size of a pattern with its counted repetitions written out.
#[derive(Clone, Copy, Default)]
struct Size {
    /// The positions that a match can be in at once.
    active: usize,
    bytes: usize,
}

impl Size {
    const BASE_BYTES: usize = 8 << 10;

    fn of(source: &str) -> Self {
        let mut total = Self::default();
        let mut last = Self::default();
        let mut enclosing = Vec::new();
        // While a match has only one way to get here, it is in only one copy of a repeated character.
        let mut one_way = source.starts_with('^');
        let mut rest = source;
        while let Some(first) = rest.chars().next() {
            let (token, after) = rest.split_at(token_len(rest, first));
            rest = after;
            let added = match first {
                '(' => {
                    enclosing.push(std::mem::take(&mut total));
                    Self::default()
                }
                ')' => {
                    last = std::mem::replace(&mut total, enclosing.pop().unwrap_or_default());
                    last
                }
                '{' if 1 < token.len() => {
                    let counts = token
                        .split(['{', ',', '}'])
                        .filter_map(|it| it.parse().ok());
                    let copies = counts.max().unwrap_or(1_usize).saturating_sub(1);
                    let more = Self {
                        active: last.active.saturating_mul(if one_way { 0 } else { copies }),
                        bytes: last.bytes.saturating_mul(copies),
                    };
                    last = last.plus(more);
                    more
                }
                '|' | '*' | '+' | '?' => Self::default(),
                _ => {
                    let classes = token.matches(r"\p").count() + token.matches(r"\P").count();
                    let wide = token == "." || token.starts_with("[^") || token.contains('\\');
                    let bytes = 40_000 * classes + if wide { 1000 } else { 50 * token.len() };
                    last = Self { active: 1, bytes };
                    last
                }
            };
            let is_range = first == '{' && token.contains(',');
            one_way &= !(is_range || "(|*+?".contains(first));
            total = total.plus(added);
        }
        let bytes = Self::BASE_BYTES;
        total.plus(Self { active: 0, bytes })
    }

    fn plus(self, other: Self) -> Self {
        Self {
            // Far above every budget, and low enough to add up.
            active: self.active.saturating_add(other.active).min(1 << 30),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// The length of the escape, class, count or character that `rest` starts with.
fn token_len(rest: &str, first: char) -> usize {
    let through = |end| rest.find(end).map_or(1, |at| at + 1);
    match first {
        '\\' if rest
            .get(1..3)
            .is_some_and(|it| matches!(it, "p{" | "P{" | "u{")) =>
        {
            through('}')
        }
        '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
        '{' if rest[1..].starts_with(|next: char| next.is_ascii_digit()) => through('}'),
        '[' => {
            let mut escaped = false;
            let closes = |next| {
                let closes = next == ']' && !escaped;
                escaped = next == '\\' && !escaped;
                closes
            };
            rest.find(closes).map_or(1, |at| at + 1)
        }
        _ => first.len_utf8(),
    }
}
