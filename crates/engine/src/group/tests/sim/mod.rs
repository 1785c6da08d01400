//! Members and a coordinator, and everything that can go wrong between them, from one number.
//!
//! Processes poll, work, commit, pause, die, come back under their name, leave and change their
//! mind; their requests are lost, repeated, reordered, and late by more than a session. The
//! coordinator is replaced at any moment by a fold of what was committed, sleeps, and has clocks of
//! its own; topics grow, come and go; operators reset offsets. [`Checks`](checks::Checks) knows who
//! reads what, and what has been read. When all is quiet, every partition has one reader, evenly,
//! and nothing changes any more.
//!
//! A failing seed is replayed with `PILGRIMAGE_SIM_SEED=n`; `PILGRIMAGE_SIM_RUNS=n` runs more.
//!
//! Mutants prove that the simulation can fail: each takes one rule away, from outside, so that
//! production code knows nothing of them.

mod checks;
mod process;
mod world;

use checks::Seen;
pub(in crate::group) use pilgrimage_core::testing::Rng;
use world::World;

/// A rule that is taken away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    /// G4: partitions go to their new owners at once.
    NoWaiting,
    /// G4: any poll gives up what is to go, whatever its sender has heard.
    AnyPollGivesUp,
    /// G3: a commit counts whatever its sender has heard.
    NoGeneration,
    /// G3: anybody commits.
    NoOwner,
    /// G5: a late commit takes the offset back.
    NoOrder,
    /// G1: answers are given out before their changes are committed.
    EarlyAnswers,
    /// A new coordinator lets sessions end as if it had heard what its predecessor did.
    ShortSessions,
    /// A reset does not fence who has read from before.
    SoftReset,
    /// ... or not who hears next that the partition is to go.
    ResetUnheard,
    /// Who reads ahead is not told to begin anew.
    NeverFresh,
}

const MUTANTS: [Mutant; 10] = [
    Mutant::NoWaiting,
    Mutant::AnyPollGivesUp,
    Mutant::NoGeneration,
    Mutant::NoOwner,
    Mutant::NoOrder,
    Mutant::EarlyAnswers,
    Mutant::ShortSessions,
    Mutant::SoftReset,
    Mutant::ResetUnheard,
    Mutant::NeverFresh,
];

fn run(seed: u64, mutant: Option<Mutant>) -> Result<Seen, String> {
    World::new(seed, mutant).run()
}

pub(in crate::group) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn every_partition_has_one_reader_and_what_is_finished_stays_finished() {
    if let Some(seed) = number("PILGRIMAGE_SIM_SEED") {
        let outcome = run(seed, None);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
        return;
    }
    let mut seen = Seen::default();
    for seed in 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(200) {
        match run(seed, None) {
            Ok(one) => seen.add(&one),
            Err(broken) => panic!("PILGRIMAGE_SIM_SEED={seed}: {broken}"),
        }
    }
    // A path that no seed takes proves nothing.
    assert_eq!(seen.never(), [""; 0], "{seen:?}");
}

#[test]
fn a_seed_is_a_whole_run() {
    for seed in [3, 77] {
        assert_eq!(run(seed, None), run(seed, None));
    }
}

#[test]
fn every_rule_that_is_taken_away_is_missed() {
    let survives = |mutant: &Mutant| (0..1_000).all(|seed| run(seed, Some(*mutant)).is_ok());
    let survivors: Vec<Mutant> = MUTANTS.into_iter().filter(survives).collect();
    assert_eq!(survivors, []);
}
