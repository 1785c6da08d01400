//! Consumers that take, die, are late and say everything twice; a coordinator that is replaced at
//! any moment by a fold of what was committed; clocks that have nothing to do with each other. All
//! of it from one number, which also chooses the queue's modes, its filter and tiny thresholds. The queue's
//! invariants are checked after every step.
//!
//! [`History`] follows what is committed and knows of each message what may happen to it. A failing
//! seed is replayed with `PILGRIMAGE_SIM_SEED=n`; `PILGRIMAGE_SIM_RUNS=n` runs more.
//!
//! Mutants prove that the simulation can fail: each takes one rule away, from outside, so that
//! production code knows nothing of them.

mod history;
mod limits;
mod priorities;
mod world;

use super::*;
use history::{Event, History};
use limits::Limits;
pub(super) use pilgrimage_core::testing::Rng;
use world::World;

/// A rule that is taken away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    /// Answers are given before what they tell is committed.
    AnswersBeforeCommit,
    /// Any token of a message passes for its latest.
    AnyToken,
    /// Tokens of before a reset pass for those of after it.
    AnyGeneration,
    /// How messages ended is forgotten at once.
    NoEnds,
    /// After a takeover locks are as long as they would have been.
    NoFullLocks,
    /// Locks end early, by a clock that runs ahead.
    HastyClock,
    /// What is reserved is offered to others.
    SharedReservations,
    /// What was reserved and not handed out is not offered again.
    LostReservations,
    /// Keys are not known.
    NoKeys,
    /// One delivery too many.
    OneMoreDelivery,
    /// Deliveries are not written down.
    UnwrittenLeases,
    /// Messages are scheduled by the monotonic clock.
    NoSchedule,
    /// The locks of messages that are held for a transaction end.
    EndingHolds,
    /// The keys that are scanned during a rebuild are forgotten.
    NoNewerKeys,
}

const MUTANTS: [Mutant; 14] = [
    Mutant::AnswersBeforeCommit,
    Mutant::AnyToken,
    Mutant::AnyGeneration,
    Mutant::NoEnds,
    Mutant::NoFullLocks,
    Mutant::HastyClock,
    Mutant::SharedReservations,
    Mutant::LostReservations,
    Mutant::NoKeys,
    Mutant::OneMoreDelivery,
    Mutant::UnwrittenLeases,
    Mutant::NoSchedule,
    Mutant::EndingHolds,
    Mutant::NoNewerKeys,
];

/// What must come up in the runs, or they prove nothing.
const PATHS: [&str; 34] = [
    "accepted",
    "asked too late",
    "cancelled",
    "copied",
    "delivered",
    "delivered a copy",
    "delivered a run",
    "delivered again",
    "died after the last delivery",
    "expired",
    "finished unasked",
    "full",
    "held back by a limit",
    "held for a transaction",
    "kept without an answer",
    "lock lost",
    "looked up a key",
    "lost with the coordinator",
    "noted a due time",
    "noted a newer record",
    "parked",
    "parked with its state",
    "rebuilt the index",
    "rejected",
    "released",
    "renewed",
    "reset",
    "said again",
    "scanned briefly",
    "stored a lock",
    "the transaction did not happen",
    "the transaction happened",
    "tracked before its time",
    "waited for their time or key",
];

/// The same for the runs with a crowded fair queue. The others may reach these too.
const FAIR_PATHS: [&str; 4] = [
    "learnt a key",
    "lost its slot",
    "took turns",
    "took turns while full",
];

/// The same for the runs with jobs.
const JOB_PATHS: [&str; 4] = [
    "cancelled while it ran",
    "rested its key",
    "snoozed",
    "snoozed too often",
];

fn run(seed: u64, mutant: Option<Mutant>) -> Result<BTreeMap<&'static str, u64>, String> {
    let run = std::panic::catch_unwind(|| World::new(seed, mutant).run());
    run.unwrap_or_else(|_| Err("an assertion has failed".into()))
}

pub(super) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn every_message_is_accepted_or_dead_whatever_happens() {
    if let Some(seed) = number("PILGRIMAGE_SIM_SEED") {
        let outcome = run(seed, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
        return;
    }
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    let mut failures = Vec::new();
    for seed in 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(200) {
        match run(seed, None) {
            Ok(one) => one
                .iter()
                .for_each(|(path, times)| *seen.entry(path).or_default() += times),
            Err(broken) => failures.push(format!("PILGRIMAGE_SIM_SEED={seed}: {broken}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    seen.retain(|path, _| !FAIR_PATHS.contains(path));
    assert_eq!(
        seen.keys().copied().collect::<Vec<&str>>(),
        PATHS,
        "{seen:?}"
    );
}

#[test]
fn a_fair_queue_with_full_tables_keeps_its_turns_and_limits() {
    run_all(World::crowded, 200, &FAIR_PATHS);
}

#[test]
fn a_message_that_is_parked_before_its_key_is_learnt_keeps_to_that_key_s_rate() {
    World::new(4284, None).crowded().run().unwrap();
}

#[test]
fn a_job_is_cancelled_or_accepted_and_a_snooze_costs_no_delivery() {
    run_all(World::with_jobs, 100, &JOB_PATHS);
}

/// Runs the worlds that `vary` makes, which must reach these paths.
fn run_all(vary: fn(World) -> World, runs: u64, paths: &[&str]) {
    let (mut seen, mut failures) = (BTreeSet::new(), Vec::new());
    let all = 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(runs);
    for seed in number("PILGRIMAGE_SIM_SEED").map_or(all, |it| it..it + 1) {
        match std::panic::catch_unwind(|| vary(World::new(seed, None)).run()) {
            Ok(Ok(paths)) => seen.extend(paths.into_keys()),
            broken => failures.push(format!("PILGRIMAGE_SIM_SEED={seed}: {broken:?}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let is_complete = paths.iter().all(|it| seen.contains(it));
    assert!(
        is_complete || number("PILGRIMAGE_SIM_SEED").is_some(),
        "{seen:?}"
    );
}

#[test]
fn a_seed_is_a_whole_run() {
    assert_eq!(run(3, None), run(3, None));
}

#[test]
fn every_rule_that_is_taken_away_is_missed() {
    let survives = |mutant: &Mutant| (0..300).all(|seed| run(seed, Some(*mutant)).is_ok());
    let survivors: Vec<Mutant> = MUTANTS.into_iter().filter(survives).collect();
    assert_eq!(survivors, []);
}
