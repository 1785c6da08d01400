//! A short form of `PARTITION:OFFSET,...`, for headers: proxies allow only a few KiB of them.

use std::borrow::Cow;
use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use pilgrimage_core::types::limits;

/// Marks the short form; no other position starts with it.
const PREFIX: &str = "z.";
/// Positions up to this length stay readable.
const PLAIN_BYTES: usize = 2048;
/// The longest entry is `PARTITION:OFFSET@EPOCH,`.
const EXPANDED_BYTES: usize = 40 * limits::PARTITIONS_PER_TOPIC as usize;

/// The position as it goes into a header or a URL.
pub fn shorten(position: &str) -> Cow<'_, str> {
    if position.len() <= PLAIN_BYTES {
        return position.into();
    }
    // Consecutive partitions become equal gaps, which compress to nothing.
    let gaps = renumber(position, |before, partition| {
        Some((partition.checked_sub(before)?, partition))
    });
    match gaps.and_then(|gaps| zstd::bulk::compress(gaps.as_bytes(), 3).ok()) {
        Some(compressed) => format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(compressed)).into(),
        None => position.into(),
    }
}

/// The plain form of a position. Anything but a valid short form is returned as it is.
pub fn expand(position: &str) -> Cow<'_, str> {
    let expanded = position.strip_prefix(PREFIX).and_then(|encoded| {
        let compressed = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let gaps = zstd::bulk::decompress(&compressed, EXPANDED_BYTES).ok()?;
        renumber(std::str::from_utf8(&gaps).ok()?, |before, gap| {
            let partition = before.checked_add(gap)?;
            (partition < limits::PARTITIONS_PER_TOPIC).then_some((partition, partition))
        })
    });
    expanded.map_or(position.into(), Cow::Owned)
}

/// Replaces the number in front of each entry. `step` takes the previous partition and that number, and
/// returns the number to write and the entry's partition.
fn renumber(entries: &str, step: impl Fn(u32, u32) -> Option<(u32, u32)>) -> Option<String> {
    let (mut text, mut partition) = (String::new(), 0);
    for entry in entries.split(',') {
        let (number, offset) = entry.split_once(':')?;
        let (written, next) = step(partition, number.parse().ok()?)?;
        write!(text, "{written}:{offset},").ok()?;
        partition = next;
    }
    text.pop();
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_hundred_busy_partitions_fit_a_proxys_header_buffer() {
        let entries =
            (0..500_u64).map(|p| format!("{p}:{}@{}", p * p * 2_654_435_761 % 999_983, p % 3));
        let position = entries.collect::<Vec<_>>().join(",");
        let short = shorten(&position);
        assert!(short.len() < 3_500, "{}", short.len());
        assert_eq!(expand(&short), position);
    }

    #[test]
    fn short_and_invalid_positions_are_left_alone() {
        for position in ["17", "0:1,1:2", "z.", "z.AAAA"] {
            assert_eq!(
                (shorten(position), expand(position)),
                (position.into(), position.into())
            );
        }
    }
}
