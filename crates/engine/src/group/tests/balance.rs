//! Promises of how partitions are shared out, over many random groups.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::TopicId;
use uuid::Uuid;

use super::sim::Rng;
use crate::group::MemberId;
use crate::group::balance::{Takers, balance};

type Wants = BTreeMap<MemberId, BTreeSet<TopicId>>;

fn topic(number: u64) -> TopicId {
    TopicId(Uuid::from_u128(number.into()))
}

/// Balances, and returns how many partitions have lost their member.
fn even_out(wants: &Wants, takers: &mut Takers) -> usize {
    let before = takers.clone();
    balance(
        &wants.iter().map(|(id, wants)| (*id, wants)).collect(),
        takers,
    );
    let before = before.into_values().flatten();
    let pairs = before.zip(takers.values().flatten());
    pairs
        .filter(|(before, after)| before.is_some() && before != *after)
        .count()
}

fn loads(wants: &Wants, takers: &Takers) -> BTreeMap<MemberId, usize> {
    let mut loads: BTreeMap<MemberId, usize> = wants.keys().map(|id| (*id, 0)).collect();
    for taker in takers.values().flatten().flatten() {
        *loads.get_mut(taker).unwrap() += 1;
    }
    loads
}

#[test]
fn nobody_could_give_a_partition_to_who_wants_it_and_has_two_fewer() {
    for seed in 0..300 {
        let mut rng = Rng(seed);
        let topics = 1 + rng.below(6);
        let mut takers: Takers = (0..topics)
            .map(|number| (topic(number), vec![None; rng.below(12) as usize]))
            .collect();
        let mut wants = Wants::new();
        for _ in 0..20 {
            let id = MemberId(rng.below(8));
            // Half of them want everything.
            let all = rng.percent(50);
            let wanted = (0..topics).filter(|_| all || rng.percent(40)).map(topic);
            if wants.insert(id, wanted.collect()).is_some() && rng.percent(50) {
                wants.remove(&id);
            }
            for (topic, takers) in &mut takers {
                for taker in takers {
                    *taker = taker.filter(|id| wants.get(id).is_some_and(|w| w.contains(topic)));
                }
            }
            even_out(&wants, &mut takers);
            let loads = loads(&wants, &takers);
            for (topic, takers) in &takers {
                let wanting = || wants.iter().filter(|(_, wants)| wants.contains(topic));
                let least = wanting().map(|(id, _)| loads[id]).min();
                for taker in takers {
                    // Nobody has it only if nobody wants it.
                    let load = taker.map(|id| loads[&id]);
                    assert!(load.is_some() == least.is_some(), "seed {seed}");
                    assert!(load <= least.map(|least| least + 1), "seed {seed}");
                }
            }
            assert_eq!(even_out(&wants, &mut takers), 0, "seed {seed}");
        }
    }
}

#[test]
fn no_more_moves_than_a_newcomer_gets() {
    let all: BTreeSet<TopicId> = (0..3).map(topic).collect();
    let mut takers: Takers = all.iter().map(|id| (*id, vec![None; 20])).collect();
    let mut wants = Wants::new();
    for member in 1..=20 {
        wants.insert(MemberId(member), all.clone());
        let moved = even_out(&wants, &mut takers);
        assert_eq!(moved, if member == 1 { 0 } else { 60 / member as usize });
        // Each gets about as much of every topic.
        for takers in takers.values() {
            let most = wants
                .keys()
                .map(|id| takers.iter().filter(|t| **t == Some(*id)).count());
            assert!(
                most.max() <= Some(20 / member as usize + 2),
                "{member}: {takers:?}"
            );
        }
    }
}
