//! The one setting with which tests reach a node's rare paths and shorten its background intervals.
//!
//! The variable `TEST_TUNING` holds `name=number` pairs, separated by commas. Only builds with debug assertions read it.

use std::sync::LazyLock;
use std::time::Duration;

static SETTING: LazyLock<String> = LazyLock::new(|| {
    let setting = cfg!(debug_assertions).then(|| std::env::var("TEST_TUNING").ok());
    setting.flatten().unwrap_or_default()
});

/// The interval of a background task: `default`, or at most `interval_ms` in a test.
pub fn interval(default: Duration) -> Duration {
    let longest = number(&SETTING, "interval_ms").map(Duration::from_millis);
    longest.map_or(default, |longest| default.min(longest))
}

fn number(setting: &str, name: &str) -> Option<u64> {
    let mut pairs = setting.split(',').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_found_by_its_whole_name() {
        let setting = "seed=7, interval_ms=250";
        let found = ["seed", "interval_ms", "interval"].map(|name| number(setting, name));
        assert_eq!(found, [Some(7), Some(250), None]);
    }
}
