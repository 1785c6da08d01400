//! The settings with which tests reach a node's rare paths, shorten its background intervals and lift its deadlines.
//!
//! The variable `TEST_TUNING` holds `name=number` pairs, separated by commas, and `TEST_DEADLINES=off` lifts the
//! deadlines. Only builds with debug assertions read them. They are read once, so a threshold is a constant of the
//! process, which pure code may use. Only other code reports paths.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use twox_hash::XxHash3_128;

/// A shrunk threshold is at most this many times its smallest value.
const SPREAD: u64 = 8;

static SETTING: LazyLock<String> = LazyLock::new(|| {
    let setting = cfg!(debug_assertions).then(|| std::env::var("TEST_TUNING").ok());
    setting.flatten().unwrap_or_default()
});

/// Longer than any test runs.
const LIFTED_DEADLINE: Duration = Duration::from_hours(24);

/// False in a test that is not about deadlines. There, only the end of a process counts as a failure, and slowness
/// never does.
#[inline]
pub fn has_deadlines() -> bool {
    static ARE_OFF: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("TEST_DEADLINES").is_some_and(|it| it == "off"));
    !(cfg!(debug_assertions) && *ARE_OFF)
}

/// The time after which a slow node, task or store counts as failed: `default`, or in most tests more than they last.
/// It is not for a wait that ends by its timeout on a healthy cluster.
#[inline]
pub fn deadline(default: Duration) -> Duration {
    match has_deadlines() {
        true => default,
        false => LIFTED_DEADLINE,
    }
}

/// [`deadline`], in milliseconds.
pub fn deadline_ms(default: u64) -> u64 {
    deadline(Duration::from_millis(default)).as_millis() as u64
}

/// The interval of a background task: `default`, or at most `interval_ms` in a test.
pub fn interval(default: Duration) -> Duration {
    let longest = number(&SETTING, "interval_ms").map(Duration::from_millis);
    longest.map_or(default, |longest| default.min(longest))
}

/// A threshold: `default`, or in a test the number that is set under its name, or one that follows from `seed`.
/// The code that uses it must work with every value from `least` to `default`.
#[inline]
pub fn threshold<T: Copy + Ord + TryFrom<u64>>(name: &str, least: u64, default: T) -> T {
    if !cfg!(debug_assertions) || SETTING.is_empty() {
        return default;
    }
    let shrunk = shrunk(&SETTING, name, least).and_then(|it| T::try_from(it).ok());
    shrunk.map_or(default, |it| it.min(default))
}

/// A bound that users would notice, so that no seed shrinks it: `default`, or in a test the number under its name.
/// The size of a part of the node's account has the name of that part.
pub fn chosen(name: &str, default: usize) -> usize {
    number(&SETTING, name).map_or(default, |it| default.min(it as usize))
}

/// A seed leaves a quarter of the thresholds alone, because a small one can hide the path behind another.
fn shrunk(setting: &str, name: &str, least: u64) -> Option<u64> {
    if let Some(chosen) = number(setting, name) {
        return Some(chosen.max(least));
    }
    let random = XxHash3_128::oneshot_with_seed(number(setting, "seed")?, name.as_bytes()) as u64;
    (!random.is_multiple_of(4)).then_some(least + random / 4 % ((SPREAD - 1) * least + 1))
}

/// Code that runs only beyond a threshold or after a fault. The conservation test requires each of these to run.
#[derive(Debug, Clone, Copy)]
pub enum RarePath {
    /// A queue has parked a message.
    Parking,
    /// A queue has parked a message with its state, such as a retry.
    ParkingWithState,
    /// A queue has taken a parked message back.
    Unparking,
    /// A consumer has found a queue full.
    FullQueue,
    /// A new coordinator has read the log to rebuild the index of parked messages.
    IndexRebuild,
    /// A scan for newer records of keys has stopped before the end of the log.
    PartialScan,
    /// The router has read a log again for a subscription that was behind.
    RouterSweep,
    /// A redrive has stored its progress before its end.
    RedriveCheckpoint,
    /// A move task has taken a full batch that is not its last.
    FullMoveBatch,
    /// A coordinator has written states again to shorten its log.
    CoordinatorRewrite,
    /// A coordinator has trimmed its log.
    CoordinatorTrim,
}

/// In a test with a `seed`, logs the first time that `has_run` holds for this path. The line outlasts a killed process.
#[inline]
pub fn report(path: RarePath, has_run: impl FnOnce() -> bool) {
    static REPORTED: AtomicU64 = AtomicU64::new(0);
    let bit = 1 << path as u32;
    if cfg!(debug_assertions)
        && number(&SETTING, "seed").is_some()
        && has_run()
        && REPORTED.fetch_or(bit, Ordering::Relaxed) & bit == 0
    {
        tracing::info!("reached the rare path {path:?}");
    }
}

fn number(setting: &str, name: &str) -> Option<u64> {
    let mut pairs = setting.split(',').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_number_is_found_by_its_whole_name() {
        let setting = "seed=7, interval_ms=250";
        let found = ["seed", "interval_ms", "interval"].map(|name| number(setting, name));
        assert_eq!(found, [Some(7), Some(250), None]);
    }

    #[test]
    fn seeds_leave_a_threshold_alone_or_give_it_any_small_value() {
        let values = (0..500).map(|seed| shrunk(&format!("seed={seed}"), "batch", 2));
        let expected = (2..=16).map(Some).chain([None]);
        assert_eq!(BTreeSet::from_iter(values), BTreeSet::from_iter(expected));
    }

    #[test]
    fn a_named_threshold_overrides_the_seed_but_not_its_smallest_value() {
        let settings = ["seed=1,batch=50", "batch=0", "interval_ms=250"];
        let values = settings.map(|setting| shrunk(setting, "batch", 2));
        assert_eq!(values, [Some(50), Some(2), None]);
    }
}
