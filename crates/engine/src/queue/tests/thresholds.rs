//! Shrinks the engine's thresholds in one test, so that a few messages reach its rare paths.

use std::cell::RefCell;
use std::collections::BTreeMap;

thread_local! {
    /// A test has a thread of its own.
    static SHRUNK: RefCell<BTreeMap<&'static str, u64>> = RefCell::default();
}

/// Sets the thresholds of these names, and gives the others their defaults.
pub(super) fn shrink(thresholds: impl IntoIterator<Item = (&'static str, u64)>) {
    SHRUNK.set(thresholds.into_iter().collect());
}

/// Takes the place of [`pilgrimage_core::tuning::threshold`], whose setting holds for the whole process.
pub(crate) fn threshold<T: Ord + TryFrom<u64>>(name: &str, least: u64, default: T) -> T {
    let shrunk = SHRUNK.with_borrow(|all| all.get(name).copied());
    match shrunk.and_then(|it| T::try_from(it.max(least)).ok()) {
        Some(shrunk) => shrunk.min(default),
        None => default,
    }
}
