//! The promises of the Raft log, and of a cluster that agrees by it.

mod cluster;
mod formats;
mod log;
mod suite;

use std::time::Duration;

/// Rounds of a run: few by default, on demand as many as `PILGRIMAGE_CLUSTER_ROUNDS` says.
fn rounds(few: usize) -> usize {
    let asked = std::env::var("PILGRIMAGE_CLUSTER_ROUNDS");
    asked.map_or(few, |rounds| rounds.parse().unwrap())
}

// The figures are what a long run is for.
#[expect(clippy::print_stdout)]
fn tell(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |share: usize| times[(times.len() * share / 100).min(times.len() - 1)];
    let (count, median, late, last) = (times.len(), at(50), at(99), at(100));
    println!("{count} {what}: p50 {median:.0?}, p99 {late:.0?}, at most {last:.0?}");
}
