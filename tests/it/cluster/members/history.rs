//! What members of a group, and those who look at it, were told and when; and the checker, which
//! says what of it breaks a promise.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pilgrimage::types::Outcome;

/// An answer to a member. Times are nanoseconds of one monotonic clock.
#[derive(Debug, Clone, Default)]
pub(super) struct Polled {
    pub(super) member: String,
    pub(super) generation: u64,
    pub(super) partitions: BTreeSet<u32>,
    /// Offsets of the records that it was given, by partition.
    pub(super) records: BTreeMap<u32, Range<u64>>,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// What a member said that it has finished, in a poll or alone.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub(super) member: String,
    pub(super) generation: u64,
    pub(super) offsets: BTreeMap<u32, u64>,
    pub(super) outcome: Outcome,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// What somebody else was told of the group.
#[derive(Debug, Clone, Default)]
pub(super) struct Look {
    pub(super) generation: u64,
    pub(super) owners: BTreeMap<u32, String>,
    pub(super) offsets: BTreeMap<u32, u64>,
    pub(super) from: u64,
    pub(super) to: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub(super) polls: Vec<Polled>,
    pub(super) commits: Vec<Commit>,
    pub(super) looks: Vec<Look>,
}

/// The checker: every broken promise, in words. `ends` says how many records each partition has.
///
/// In one generation a partition has one owner. What is finished stays finished: nobody is given it
/// again who asks later, and nobody sees less. What nobody has finished is not passed over, and in
/// the end everything was given to somebody. Whose partition somebody else reads finishes nothing.
pub(super) fn broken_promises(history: &History, ends: &BTreeMap<u32, u64>) -> Vec<String> {
    let mut broken = Vec::new();
    owners(history, &mut broken);
    for (partition, end) in ends {
        offsets(history, *partition, &mut broken);
        given(history, *partition, *end, &mut broken);
        late(history, *partition, &mut broken);
    }
    broken
}

fn owners(history: &History, broken: &mut Vec<String>) {
    let polled = history.polls.iter().flat_map(|polled| {
        let partitions = polled.partitions.iter();
        partitions.map(|partition| (polled.generation, *partition, &polled.member))
    });
    let looked = history.looks.iter().flat_map(|look| {
        let owners = look.owners.iter();
        owners.map(|(partition, member)| (look.generation, *partition, member))
    });
    let mut owners = BTreeMap::new();
    for (generation, partition, member) in polled.chain(looked) {
        let owner = *owners.entry((generation, partition)).or_insert(member);
        if owner != member {
            broken.push(format!(
                "{owner} and {member} both have partition {partition} in generation {generation}"
            ));
        }
    }
}

/// The furthest offset by each time.
struct Furthest(Vec<(u64, u64)>);

impl Furthest {
    fn new(offsets: impl Iterator<Item = (u64, u64)>) -> Self {
        let mut offsets: Vec<_> = offsets.collect();
        offsets.sort_unstable();
        let mut furthest = 0;
        for (_, offset) in &mut offsets {
            furthest = furthest.max(*offset);
            *offset = furthest;
        }
        Self(offsets)
    }

    fn before(&self, time: u64) -> u64 {
        let count = self.0.partition_point(|(at, _)| *at < time);
        count.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

fn offsets(history: &History, partition: u32, broken: &mut Vec<String>) {
    let commits = || {
        let commits = history.commits.iter();
        commits.filter_map(|commit| Some((commit, *commit.offsets.get(&partition)?)))
    };
    let looks = || {
        let looks = history.looks.iter();
        looks.filter_map(|look| Some((look, *look.offsets.get(&partition)?)))
    };
    let accepted = commits().filter(|(commit, _)| commit.outcome == Outcome::Applied);
    let accepted = accepted.map(|(commit, offset)| (commit.to, offset));
    let finished = Furthest::new(accepted.chain(looks().map(|(look, offset)| (look.to, offset))));
    let sent = commits().filter(|(commit, _)| commit.outcome != Outcome::Refused);
    let sent = Furthest::new(sent.map(|(commit, offset)| (commit.from, offset)));

    for (look, offset) in looks() {
        let (least, most) = (finished.before(look.from), sent.before(look.to));
        if offset < least {
            broken.push(format!(
                "the offset of partition {partition} went back from {least} to {offset}"
            ));
        }
        if most < offset {
            broken.push(format!(
                "the offset of partition {partition} is {offset}, and nobody committed more than {most}"
            ));
        }
    }
    for polled in &history.polls {
        let Some(records) = polled.records.get(&partition) else {
            continue;
        };
        let (least, most) = (finished.before(polled.from), sent.before(polled.to));
        let (member, first) = (&polled.member, records.start);
        if first < least {
            broken.push(format!(
                "{member} was given {partition}/{first} when all before {least} was finished"
            ));
        }
        if most < first {
            broken.push(format!(
                "{member} was given {partition}/{first} when nobody had finished more than {most}"
            ));
        }
    }
}

fn given(history: &History, partition: u32, end: u64, broken: &mut Vec<String>) {
    let given = history.polls.iter();
    let given = given.filter_map(|polled| polled.records.get(&partition).cloned());
    let mut given: Vec<Range<u64>> = given.chain(std::iter::once(end..end)).collect();
    given.sort_unstable_by_key(|records| records.start);
    let mut next = 0;
    for records in given {
        if next < records.start {
            let last = records.start - 1;
            broken.push(format!("{partition}/{next} to {last} were given to nobody"));
        }
        next = next.max(records.end);
    }
}

/// Commits that took effect although somebody else had read on before they were sent.
fn late(history: &History, partition: u32, broken: &mut Vec<String>) {
    let mut heard: BTreeMap<(u64, &str), u64> = BTreeMap::new();
    for polled in &history.polls {
        if polled.partitions.contains(&partition) {
            let first = heard.entry((polled.generation, &polled.member));
            let first = first.or_insert(polled.to);
            *first = polled.to.min(*first);
        }
    }
    for commit in &history.commits {
        let Some(offset) = commit
            .offsets
            .get(&partition)
            .filter(|offset| **offset != 0)
        else {
            continue;
        };
        if commit.outcome != Outcome::Applied {
            continue;
        }
        let newer = heard.range((commit.generation + 1, "")..);
        let mut newer =
            newer.filter(|((_, member), heard)| *member != commit.member && **heard < commit.from);
        let Some(((generation, owner), heard)) = newer.next() else {
            continue;
        };
        // What was finished already may be said again, by anybody.
        let is_said_again = history.commits.iter().any(|other| {
            other.outcome != Outcome::Refused
                && other.offsets.get(&partition) >= Some(offset)
                && other.from < commit.to
                && (other.from < *heard || *generation <= other.generation)
        });
        if !is_said_again {
            broken.push(format!(
                "{} committed {partition}/{offset} in generation {}, and {owner} had the partition in {generation}",
                commit.member, commit.generation
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::Rng;

    type Ends = BTreeMap<u32, u64>;

    fn name(member: usize) -> String {
        format!("member{member}")
    }

    /// What may happen to a group that keeps its promises: answers are lost, partitions change hands,
    /// and who had one before commits too late.
    fn good(seed: u64) -> (History, Ends) {
        let mut rng = Rng(seed);
        let mut history = History::default();
        let (mut generation, mut owners) = (1, [0, 1]);
        let (mut finished, mut given) = ([0; 2], [0; 2]);
        let mut left = Vec::new();
        for time in (1..=200).map(|step| step * 100) {
            let partition = rng.index(2);
            let (member, place) = (owners[partition], partition as u32);
            let (from, to) = (
                time - rng.index(100) as u64,
                time + 1 + rng.index(99) as u64,
            );
            let mut commit = |member, generation, offset, outcome| {
                history.commits.push(Commit {
                    member: name(member),
                    generation,
                    offsets: [(place, offset)].into(),
                    outcome,
                    from,
                    to,
                });
            };
            match rng.index(8) {
                0 => {
                    left.push((member, generation, partition, given[partition]));
                    generation += 1;
                    owners[partition] = (member + 1 + rng.index(3)) % 4;
                    given[partition] = finished[partition];
                    continue;
                }
                1 => {
                    let mut mine = left.iter().rev().filter(|left| left.2 == partition);
                    if let Some((member, generation, _, offset)) = mine.next() {
                        let again = *offset <= finished[partition];
                        let outcome = if again {
                            Outcome::Applied
                        } else {
                            Outcome::Refused
                        };
                        commit(*member, *generation, *offset, outcome);
                    }
                    continue;
                }
                2 => {
                    history.looks.push(Look {
                        generation,
                        owners: (0..2).map(|at| (at, name(owners[at as usize]))).collect(),
                        offsets: (0..2).map(|at| (at, finished[at as usize])).collect(),
                        from,
                        to,
                    });
                    continue;
                }
                3 => commit(member, generation, given[partition], Outcome::Unknown),
                4 => {
                    commit(member, generation, given[partition], Outcome::Unknown);
                    finished[partition] = given[partition];
                }
                _ => {
                    commit(member, generation, given[partition], Outcome::Applied);
                    finished[partition] = given[partition];
                }
            }
            let records = finished[partition]..finished[partition] + 1 + rng.index(5) as u64;
            given[partition] = records.end;
            history.polls.push(Polled {
                member: name(member),
                generation,
                partitions: (0..2).filter(|at| owners[*at as usize] == member).collect(),
                records: [(place, records)].into(),
                from,
                to,
            });
        }
        let end = |partition| {
            let given = history.polls.iter();
            let given = given.filter_map(|polled| Some(polled.records.get(&partition)?.end));
            (partition, given.max().unwrap_or(0))
        };
        let ends = (0..2).map(end).collect();
        (history, ends)
    }

    const LATER: u64 = 1 << 40;

    type Harm = fn(&mut History, &mut Ends, &mut Rng) -> bool;

    /// How to harm a good history; false where there is nothing to harm. With the words that tell of it.
    const HARMS: &[(&str, Harm)] = &[
        ("both have partition", |history, _, rng| {
            let which = rng.index(history.polls.len());
            let mut polled = history.polls[which].clone();
            polled.member = name(9);
            polled.records.clear();
            history.polls.push(polled);
            true
        }),
        ("went back", |history, _, _| {
            let finished = history.looks.iter().any(|look| look.offsets[&0] != 0);
            history.looks.push(Look {
                offsets: [(0, 0)].into(),
                from: LATER,
                to: LATER,
                ..Look::default()
            });
            finished
        }),
        ("nobody committed more", |history, ends, _| {
            history.looks.push(Look {
                offsets: [(0, ends[&0] + 1)].into(),
                from: LATER,
                to: LATER,
                ..Look::default()
            });
            true
        }),
        ("was finished", |history, _, rng| {
            let which = rng.index(history.polls.len());
            let again = history.polls[which].clone();
            let (partition, records) = again.records.first_key_value().unwrap();
            let commits = history.commits.iter();
            let mut commits = commits.filter(|commit| commit.outcome == Outcome::Applied);
            let finished = commits.any(|commit| {
                let offset = commit.offsets.get(partition);
                offset.is_some_and(|offset| records.start < *offset)
            });
            history.polls.push(Polled {
                from: LATER,
                to: LATER,
                ..again
            });
            finished
        }),
        ("nobody had finished", |history, ends, _| {
            history.polls.push(Polled {
                records: [(1, ends[&1] + 1..ends[&1] + 2)].into(),
                from: LATER,
                to: LATER,
                ..Polled::default()
            });
            true
        }),
        ("given to nobody", |_, ends, rng| {
            *ends.get_mut(&(rng.index(2) as u32)).unwrap() += 1;
            true
        }),
        ("had the partition", |history, ends, _| {
            // Somebody who read to the end, and heard nothing of who came after it.
            let after = history
                .polls
                .iter()
                .find(|polled| 1 < polled.generation && polled.partitions.contains(&0));
            let Some(after) = after.cloned() else {
                return false;
            };
            history.commits.push(Commit {
                member: name(9),
                generation: after.generation - 1,
                offsets: [(0, ends[&0] + 1)].into(),
                outcome: Outcome::Applied,
                from: LATER,
                to: LATER,
            });
            true
        }),
    ];

    #[test]
    fn the_checker_is_content_with_two_hundred_good_groups_and_finds_what_is_wrong_with_each_harmed_one()
     {
        let mut harmed = BTreeMap::<&str, usize>::new();
        for seed in 0..200 {
            let (history, ends) = good(seed);
            assert_eq!(broken_promises(&history, &ends), [""; 0], "seed {seed}");
            for (words, harm) in HARMS {
                let (mut history, mut ends) = (history.clone(), ends.clone());
                if harm(&mut history, &mut ends, &mut Rng(seed)) {
                    *harmed.entry(words).or_default() += 1;
                    let broken = broken_promises(&history, &ends);
                    let found = broken.iter().any(|broken| broken.contains(words));
                    assert!(found, "seed {seed}: {words} was not seen in {broken:?}");
                }
            }
        }
        assert_eq!(harmed.len(), HARMS.len());
        assert!(harmed.values().all(|times| 100 < *times), "{harmed:?}");
    }
}
