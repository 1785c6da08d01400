//! Notices a `deliver-after` that was probably meant in seconds, so that a protocol can warn its sender.
//!
//! A protocol watches a whole request, and the code below it reports headers without knowing who listens.

use std::cell::Cell;

use pilgrimage_core::record::DELIVER_AFTER;

const FIVE_MINUTES: u32 = 300;
const WEEK_SECONDS: u32 = 7 * 24 * 3_600;

tokio::task_local! {
    static IS_SEEN: Cell<bool>;
}

/// Whether a delay has no unit, and is either under a second, or a round time in seconds but none in milliseconds.
fn looks_like_seconds(value: &[u8]) -> bool {
    let number = str::from_utf8(value)
        .ok()
        .and_then(|it| it.parse::<u32>().ok());
    number.is_some_and(|it| {
        let is_round = it.is_multiple_of(FIVE_MINUTES) && it <= WEEK_SECONDS;
        (1..1_000).contains(&it) || (is_round && !it.is_multiple_of(500))
    })
}

/// Looks at one header of a client's record.
pub fn inspect(name: &str, value: &[u8]) {
    if name.eq_ignore_ascii_case(DELIVER_AFTER) && looks_like_seconds(value) {
        report();
    }
}

pub(crate) fn report() {
    let _ = IS_SEEN.try_with(|it| it.set(true));
}

/// Runs `work`, within which [`is_seen`] says whether it has met such a delay. Tasks that it spawns are not watched.
pub fn watch<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_SEEN.scope(Cell::new(false), work)
}

/// Whether the work that is being watched has met such a delay.
pub fn is_seen() -> bool {
    IS_SEEN.try_with(Cell::get).unwrap_or(false)
}

/// Runs `work` on a blocking thread, and says whether it has met such a delay.
pub(crate) fn watch_blocking<T>(work: impl FnOnce() -> T) -> (T, bool) {
    IS_SEEN.sync_scope(Cell::new(false), || (work(), is_seen()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_that_reads_like_seconds_is_noticed() {
        let is_noticed =
            |name: &str, value: &str| watch_blocking(|| inspect(name, value.as_bytes())).1;
        for value in ["1", "90", "999", "1800", "3600", "86400", "604800"] {
            assert!(is_noticed("Deliver-After", value), "{value}");
        }
        for value in [
            "0", "90ms", "90s", "1000", "1500", "90000", "3600000", "608400", "",
        ] {
            assert!(!is_noticed(DELIVER_AFTER, value), "{value}");
        }
        assert!(!is_noticed("deliver-at", "90"));
    }
}
