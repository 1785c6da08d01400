//! A seeded simulation of results, from a worker's request to their topic (PROTOCOL Q34).
//!
//! The requests, the coordinator's state, pipeline and replay, the copier's decisions and a partition's deduplication
//! are the real ones. Only what carries them is simulated: the tasks of `actors` and `copier` run in a random order,
//! and `world` loses their messages, replaces the coordinator, and makes partitions unavailable. The `ledger` checks
//! every commit and every append to a `topic`.
//!
//! A failing seed is replayed with `PILGRIMAGE_SIM_SEED=n`; `PILGRIMAGE_SIM_RUNS=n` runs more.

mod actors;
mod copier;
mod ledger;
mod topic;
mod world;

use std::collections::BTreeSet;

use bytes::Bytes;
use uuid::Uuid;

use super::outbox::{self, Awaited, FindUncopiedResults};
use crate::coordinators::CoordinatorRequest;
use pilgrimage_core::types::{Partition, Timestamp, TopicId};
use pilgrimage_node::coordinator::testing::Simulated;
use pilgrimage_node::coordinator::{Context, TransactionAppend};

/// What must come up in the runs, or they prove nothing.
const PATHS: [&str; 20] = [
    "appended again",
    "appended late",
    "cancelled",
    "cancelled while it ran",
    "failed over after a copy",
    "failed over before a copy",
    "failed over during a copy",
    "foreign token",
    "full outbox",
    "full portion",
    "kept without a response",
    "lost with the coordinator",
    "oversized value",
    "read after a wait",
    "removed by a former leader's copy",
    "repeated",
    "stale token",
    "stored",
    "stored with an acquire",
    "unavailable partition",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn an_accepted_job_has_one_result_in_its_topic_whatever_happens() {
    if let Some(seed) = number("PILGRIMAGE_SIM_SEED") {
        world::run(seed);
        return;
    }
    let mut seen = BTreeSet::new();
    for seed in 0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(100) {
        let run = std::panic::catch_unwind(|| world::run(seed));
        seen.extend(
            run.unwrap_or_else(|_| panic!("PILGRIMAGE_SIM_SEED={seed}"))
                .into_keys(),
        );
    }
    assert_eq!(Vec::from_iter(seen), PATHS);
}

#[test]
fn a_reader_waits_for_no_copy_that_a_failover_can_lose() {
    let mut coordinator = Simulated::new(Timestamp(0));
    let topic = TopicId(Uuid::from_u128(1));
    let append = TransactionAppend {
        topic,
        partition: Partition(0),
        batch: Bytes::new(),
    };
    let find = |context: &mut Context<'_>| FindUncopiedResults(topic, Awaited::All).apply(context);
    drop(coordinator.ask(|context| outbox::push(context, 1, append.clone(), None)));
    coordinator.begin_append();
    coordinator.commit();
    drop(coordinator.ask(|context| outbox::push(context, 2, append, None)));
    let (_, mut outcome) = coordinator.ask(find);
    coordinator.fail_over(false);
    assert!(outcome.try_recv().is_err());
    let (awaited, mut outcome) = coordinator.ask(find);
    assert!(matches!(outcome.try_recv(), Ok(Ok(()))));
    assert_eq!(awaited.unwrap(), BTreeSet::from([1]));
}

#[test]
fn a_reader_of_a_topic_without_uncopied_results_waits_for_no_commit() {
    let mut coordinator = Simulated::new(Timestamp(0));
    let [results, other] = [1, 2].map(|it| TopicId(Uuid::from_u128(it)));
    let append = TransactionAppend {
        topic: results,
        partition: Partition(0),
        batch: Bytes::new(),
    };
    drop(coordinator.ask(|context| outbox::push(context, 1, append, None)));
    coordinator.begin_append();
    let (awaited, mut outcome) =
        coordinator.ask(|context| FindUncopiedResults(other, Awaited::All).apply(context));
    assert!(awaited.unwrap().is_empty());
    assert!(matches!(outcome.try_recv(), Ok(Ok(()))));
}

#[test]
fn a_seed_is_a_whole_run() {
    assert_eq!(world::run(3), world::run(3));
}
