//! Formats lists, counts and durations for findings.

use std::fmt::Display;

use pilgrimage_core::types::{TopicName, TopicPartition};

/// Things named one by one in a sentence; the others are counted.
const NAMED: usize = 4;

/// The topic, if all are of one.
pub(super) fn one_topic<'a>(mut topics: impl Iterator<Item = &'a TopicName>) -> Option<TopicName> {
    let first = topics.next()?;
    topics.all(|topic| topic == first).then(|| first.clone())
}

pub(super) fn verb<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    match count {
        1 => one,
        _ => many,
    }
}

pub(super) fn plural(count: usize, noun: &str) -> String {
    match (count, noun.strip_suffix('y')) {
        (1, _) => format!("1 {noun}"),
        (_, Some(stem)) => format!("{count} {stem}ies"),
        (_, None) => format!("{count} {noun}s"),
    }
}

/// `a, b and c`, or another last word.
fn joined<T: Display>(things: impl IntoIterator<Item = T>, last: &str) -> String {
    let mut things: Vec<String> = things.into_iter().map(|thing| thing.to_string()).collect();
    match things.pop() {
        None => String::new(),
        Some(only) if things.is_empty() => only,
        Some(end) => format!("{} {last} {end}", things.join(", ")),
    }
}

pub(super) fn list<T: Display>(things: impl IntoIterator<Item = T>) -> String {
    joined(things, "and")
}

pub(super) fn alternatives<T: Display>(things: impl IntoIterator<Item = T>) -> String {
    joined(things, "or")
}

/// The first few by name, the others as a number.
pub(super) fn some<T: Display>(things: impl IntoIterator<Item = T>) -> String {
    let things: Vec<String> = things.into_iter().map(|thing| thing.to_string()).collect();
    if things.len() <= NAMED + 1 {
        return list(things);
    }
    let more = things.len() - NAMED;
    format!("{} and {more} more", things[..NAMED].join(", "))
}

/// The first few partitions by name, the others as a number.
pub(super) fn partitions<'a>(names: impl Iterator<Item = &'a TopicPartition>) -> String {
    let names: Vec<_> = names.collect();
    format!(
        "{} {}",
        verb(names.len(), "partition", "partitions"),
        some(names)
    )
}

/// A span of milliseconds in its greatest unit.
pub(super) fn span(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000)];
    let unit = units.iter().find(|(_, size)| 2 * size <= ms);
    let (unit, size) = unit.copied().unwrap_or(("s", 1_000));
    format!("{} {unit}", ms / size)
}
