//! Object storage, restore and backup, against MinIO on loopback or a directory.

mod api;
mod backup;
mod cluster;
mod commits;
mod contents;
mod deletion;
mod encryption;
mod faults;
mod kill;
mod markers;
mod minio;
mod proxy;
mod readers;
mod redrive;
mod repair;
mod restore;
mod schedules;
mod settings;
mod shutdown;
mod site;
mod start;
mod transactions;
mod untiered;
mod vendors;
mod ways_out;

use std::time::{Duration, Instant};

use crate::support::wait_for_within;

/// Bounds a wait for which the product promises no time.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Polls until `check` succeeds. Its error says what it saw instead.
async fn eventually<T>(what: &str, check: impl AsyncFn() -> Result<T, String>) -> T {
    within(TIMEOUT, what, check).await
}

/// [`eventually`] with its own time limit.
async fn within<T>(limit: Duration, what: &str, check: impl AsyncFn() -> Result<T, String>) -> T {
    let began = Instant::now();
    wait_for_within(Duration::MAX, what, || async {
        let seen = match check().await {
            Ok(found) => return Some(found),
            Err(seen) => seen,
        };
        let waited = began.elapsed();
        assert!(waited < limit, "waited {waited:?} for {what}; saw {seen}");
        None
    })
    .await
}

/// The result of a check for [`eventually`].
fn require(holds: bool, seen: impl std::fmt::Display) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| seen.to_string())
}
