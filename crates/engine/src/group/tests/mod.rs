//! Promises of groups, one by one; then all at once, by simulation.

mod balance;
pub(super) mod sim;
mod transactions;

use pilgrimage_core::types::*;
use uuid::Uuid;

use super::*;

const ORDERS: TopicId = TopicId(Uuid::from_u128(1));
const BILLS: TopicId = TopicId(Uuid::from_u128(2));
const A: MemberId = MemberId(0xa);
const B: MemberId = MemberId(0xb);
const C: MemberId = MemberId(0xc);
const SESSION: u64 = 10_000;

fn topics(partitions: &[(&str, TopicId, u32)]) -> Topics {
    let shape = |(name, id, partitions): &(&str, TopicId, u32)| {
        let (id, partitions) = (*id, *partitions);
        (name.parse().unwrap(), Shape { id, partitions })
    };
    partitions.iter().map(shape).collect()
}

fn offsets(of: &[(TopicId, u32, u64)]) -> Offsets {
    let mut offsets = Offsets::new();
    for (topic, partition, offset) in of {
        let topic = offsets.entry(*topic).or_default();
        topic.insert(Partition(*partition), Offset(*offset));
    }
    offsets
}

/// The first poll of a member.
fn join(member: MemberId, wants: &str) -> Poll {
    Poll {
        subscription: Some(vec![wants.to_owned()].try_into().unwrap()),
        session_ms: SESSION,
        ..poll(member, 0)
    }
}

/// Any further poll.
fn poll(member: MemberId, generation: u64) -> Poll {
    Poll {
        member,
        generation,
        commits: Offsets::new(),
        subscription: None,
        instance: None,
        client: None,
        session_ms: 0,
        start: None,
    }
}

/// A group, and the log from which another coordinator would fold it.
struct Coordinator {
    group: Group,
    log: Vec<String>,
    topics: Topics,
    now: u64,
}

impl Coordinator {
    fn new(topics: Topics) -> Self {
        Self {
            group: Group::default(),
            log: Vec::new(),
            topics,
            now: 0,
        }
    }

    /// Keeps changes, and holds the state against the fold of all of them.
    fn keep(&mut self, changes: Vec<Change>) {
        let lines = changes
            .iter()
            .map(|change| serde_json::to_string(change).unwrap());
        self.log.extend(lines);
        let mut fold = Group::default();
        for line in &self.log {
            fold.apply(&serde_json::from_str(line).unwrap(), 0);
        }
        assert_eq!(
            serde_json::to_value(&fold).unwrap(),
            serde_json::to_value(&self.group).unwrap()
        );
    }

    /// The generation and the partitions that a member is told.
    fn poll(&mut self, poll: &Poll) -> Result<(u64, Vec<u32>), Refusal> {
        let (answer, changes) = self.group.poll(poll, &self.topics, self.now)?;
        self.keep(changes);
        let partitions = answer
            .partitions
            .iter()
            .map(|assigned| assigned.partition.0);
        Ok((answer.generation, partitions.collect()))
    }
}

#[test]
fn where_a_member_begins_is_what_it_said_when_it_asked_for_the_topics() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1), ("bills", BILLS, 1)]));
    let since = |time, poll| Poll {
        start: Some(Start::Since(Timestamp(time))),
        ..poll
    };
    let wants = |topic, poll| Poll {
        subscription: join(A, topic).subscription,
        ..poll
    };
    for (says, expected) in [
        (since(7, join(A, "orders")), (7, true)),
        // Its answer was lost.
        (since(8, join(A, "orders")), (7, false)),
        (since(9, poll(A, 1)), (7, false)),
        (wants("bills", poll(A, 1)), (7, false)),
        (since(10, wants("orders", poll(A, 1))), (10, true)),
        (poll(A, 1), (10, false)),
    ] {
        let (answer, changes) = at.group.poll(&says, &at.topics, 0).unwrap();
        at.keep(changes);
        let start = Start::Since(Timestamp(expected.0));
        assert_eq!((answer.start, answer.begins), (start, expected.1));
    }
}

#[test]
fn a_partition_goes_to_another_only_when_its_owner_has_given_it_up() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 4)]));
    assert_eq!(at.poll(&join(A, "orders")), Ok((1, vec![0, 1, 2, 3])));
    assert_eq!(at.poll(&join(B, "orders")), Ok((2, vec![])));
    // What A does while it has not heard of B changes nothing.
    assert_eq!(at.poll(&poll(A, 1)), Ok((2, vec![0, 1])));
    assert_eq!(at.poll(&poll(A, 1)), Ok((2, vec![0, 1])));
    assert_eq!(at.poll(&poll(B, 2)), Ok((2, vec![])));
    assert_eq!(at.group.describe().phase, Phase::Reconciling);
    assert_eq!(at.poll(&poll(A, 2)), Ok((3, vec![0, 1])));
    assert_eq!(at.poll(&poll(B, 2)), Ok((3, vec![2, 3])));
    assert_eq!(at.group.describe().phase, Phase::Stable);
}

#[test]
fn a_commit_counts_if_its_sender_has_the_partition_and_has_heard_of_it() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 2)]));
    at.poll(&join(A, "orders")).unwrap();
    at.poll(&join(B, "orders")).unwrap();
    let (topic, partition) = (ORDERS, Partition(1));
    let commit = |member, generation, of: &[(TopicId, u32, u64)]| Poll {
        commits: offsets(of),
        ..poll(member, generation)
    };
    // A is still to give partition 1 up, and says how far it is as it does.
    assert_eq!(
        at.poll(&commit(B, 2, &[(ORDERS, 1, 7)])),
        Err(Refusal::NotOwner { topic, partition })
    );
    assert_eq!(at.poll(&commit(A, 1, &[(ORDERS, 1, 5)])), Ok((2, vec![0])));
    assert_eq!(at.poll(&commit(A, 2, &[(ORDERS, 1, 6)])), Ok((3, vec![0])));
    // All or none: partition 0 is A's own.
    assert_eq!(
        at.poll(&commit(A, 3, &[(ORDERS, 0, 3), (ORDERS, 1, 8)])),
        Err(Refusal::NotOwner { topic, partition })
    );
    assert_eq!(at.group.describe().offsets, offsets(&[(ORDERS, 1, 6)]));
    // B got it in generation 3, and cannot have read it before.
    assert_eq!(
        at.poll(&commit(B, 2, &[(ORDERS, 1, 7)])),
        Err(Refusal::Stale { topic, partition })
    );
    assert_eq!(at.poll(&commit(B, 3, &[(ORDERS, 1, 7)])), Ok((3, vec![1])));
    // What is sent again, by whomever, succeeds and takes nothing back.
    assert_eq!(at.poll(&commit(A, 2, &[(ORDERS, 1, 6)])), Ok((3, vec![0])));
    assert_eq!(at.group.offset(topic, partition), Some(Offset(7)));
}

#[test]
fn a_reset_fences_what_was_read_before_and_tells_members_where_to_go_on() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1), ("bills", BILLS, 1)]));
    at.poll(&join(A, "*")).unwrap();
    let commit = at
        .group
        .commit(A, 1, &offsets(&[(ORDERS, 0, 90), (BILLS, 0, 9)]), 0);
    at.keep(commit.unwrap());
    let reset = at.group.reset(&offsets(&[(ORDERS, 0, 10)]), 0);
    at.keep(reset);
    let (topic, partition) = (ORDERS, Partition(0));
    let stale = at.group.commit(A, 1, &offsets(&[(ORDERS, 0, 95)]), 0);
    assert_eq!(stale, Err(Refusal::Stale { topic, partition }));
    let (answer, changes) = at.group.poll(&poll(A, 1), &at.topics, 0).unwrap();
    let assigned = |topic, offset, fresh| Assigned {
        topic,
        partition,
        offset: Some(Offset(offset)),
        fresh,
    };
    let partitions = vec![assigned(ORDERS, 10, true), assigned(BILLS, 9, false)];
    let generation = 2;
    assert_eq!(
        (answer, changes),
        (
            Answer {
                start: Start::Earliest,
                begins: false,
                generation,
                changed: true,
                partitions
            },
            vec![]
        )
    );
    let commit = at.group.commit(A, 2, &offsets(&[(ORDERS, 0, 11)]), 0);
    at.keep(commit.unwrap());
}

#[test]
fn who_comes_back_under_its_name_has_its_partitions_and_the_older_process_is_fenced() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 4)]));
    let named = |member| Poll {
        instance: Some("one".into()),
        ..join(member, "orders")
    };
    at.poll(&named(A)).unwrap();
    at.poll(&join(B, "orders")).unwrap();
    at.poll(&poll(A, 2)).unwrap();
    assert_eq!(at.poll(&named(C)), Ok((4, vec![0, 1])));
    assert_eq!(at.poll(&poll(A, 3)), Err(Refusal::Fenced(A)));
    // Also when the first request of the older process arrives again.
    assert_eq!(at.poll(&named(A)), Err(Refusal::Fenced(A)));
    assert_eq!(at.poll(&poll(B, 3)), Ok((4, vec![2, 3])));
}

#[test]
fn the_partitions_of_who_is_silent_go_to_the_others() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 4)]));
    at.poll(&join(A, "orders")).unwrap();
    at.poll(&join(B, "orders")).unwrap();
    let wall = Timestamp(0);
    for time in (0..SESSION).step_by(500) {
        at.now = time;
        at.poll(&poll(B, 2)).unwrap();
        assert_eq!(at.group.tick(time, Some(wall), week), []);
    }
    at.now = SESSION;
    let ended = at.group.tick(SESSION, Some(wall), week);
    at.keep(ended);
    assert_eq!(at.poll(&poll(A, 2)), Err(Refusal::UnknownMember(A)));
    assert_eq!(at.poll(&poll(B, 2)), Ok((3, vec![0, 1, 2, 3])));

    // A new coordinator does not know what was heard, and one that slept has heard nothing.
    at.group.resume(50);
    assert_eq!(at.group.tick(50 + SESSION - 1, Some(wall), week), []);
    assert_eq!(at.group.tick(1_000_000, Some(wall), week), []);
    assert_eq!(at.group.next_tick(), 1_000_000 + SESSION);
    let ended = at.group.tick(1_000_000 + SESSION, Some(wall), week);
    assert_eq!(ended.len(), 1);
    at.keep(ended);
    assert!(at.group.is_unused());
}

#[test]
fn topics_come_grow_and_go_and_one_that_is_made_anew_begins_afresh() {
    let mut at = Coordinator::new(topics(&[("orders.eu", ORDERS, 1)]));
    at.poll(&join(A, "orders.*")).unwrap();
    let commit = at.group.commit(A, 1, &offsets(&[(ORDERS, 0, 5)]), 0);
    at.keep(commit.unwrap());
    for (now, told) in [
        (topics(&[("orders.eu", ORDERS, 1)]), (1, vec![0])),
        (
            topics(&[("orders.eu", ORDERS, 2), ("x", BILLS, 1)]),
            (2, vec![0, 1]),
        ),
        (topics(&[("orders.eu", BILLS, 1)]), (3, vec![0])),
    ] {
        at.topics = now;
        let changes = at.group.topics_changed(&at.topics, 0);
        at.keep(changes);
        assert_eq!(at.poll(&poll(A, 1)), Ok(told));
    }
    // What has come since is read from its beginning, also by who began with what was new.
    let described = at.group.describe();
    assert_eq!(
        described.offsets,
        offsets(&[(ORDERS, 0, 5), (ORDERS, 1, 0), (BILLS, 0, 0)])
    );
}

#[test]
fn partitions_that_came_while_nobody_read_are_read_from_their_beginning() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 2)]));
    at.poll(&join(A, "orders")).unwrap();
    // Nothing is known of partition 1: its reader has not said yet where it begins.
    let commit = at.group.commit(A, 1, &offsets(&[(ORDERS, 0, 5)]), 0);
    at.keep(commit.unwrap());
    let left = at.group.leave(A, 0);
    at.keep(left);
    at.topics = topics(&[("orders", ORDERS, 4), ("bills", BILLS, 1)]);
    at.poll(&join(B, "*")).unwrap();
    let described = at.group.describe();
    let begun = offsets(&[(ORDERS, 0, 5), (ORDERS, 2, 0), (ORDERS, 3, 0)]);
    assert_eq!(described.offsets, begun);
}

/// Topics that keep records for a week or less.
fn week(_: TopicId) -> Option<u64> {
    Some(0)
}

#[test]
fn offsets_are_kept_for_as_long_as_the_records_are() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1), ("bills", BILLS, 1)]));
    let commit = at
        .group
        .commit_alone(&offsets(&[(ORDERS, 0, 5), (BILLS, 0, 6)]), 0);
    at.keep(commit.unwrap());
    let orders = offsets(&[(ORDERS, 0, 5)]);
    let month = 30 * 24 * 3_600_000;
    let kept = |topic| (topic == BILLS).then_some(month);
    for (wall, left) in [(1, 2), (month, 2), (month + 1, 1), (99 * month, 1)] {
        at.now = at.group.next_tick();
        let changes = at.group.tick(at.now, Some(Timestamp(wall as i64)), kept);
        at.keep(changes);
        assert_eq!(at.group.describe().offsets.len(), left, "{wall}");
    }
    assert_eq!(at.group.describe().offsets, orders);
}

#[test]
fn offsets_are_forgotten_when_nobody_has_read_on_from_them_for_a_week() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1)]));
    let commit = at
        .group
        .commit_alone(&offsets(&[(ORDERS, 0, 5), (BILLS, 0, 6)]), 0);
    at.keep(commit.unwrap());
    let tick = |at: &mut Coordinator, wall| {
        at.now = at.group.next_tick();
        let changes = at.group.tick(at.now, Some(Timestamp(wall)), week);
        at.keep(changes);
        at.group.describe().offsets
    };
    let both = offsets(&[(ORDERS, 0, 5), (BILLS, 0, 6)]);
    assert_eq!(tick(&mut at, 1_000), both);
    assert_eq!(tick(&mut at, 999 + RETENTION_MS), both);
    // Somebody looks in, and is gone when the week of the other topic is over.
    at.poll(&join(A, "orders")).unwrap();
    let orders = offsets(&[(ORDERS, 0, 5)]);
    assert_eq!(tick(&mut at, 1_000 + RETENTION_MS), orders);
    at.poll(&join(B, "orders")).unwrap();
    let not_empty = Refusal::NotEmpty(1);
    assert_eq!(at.group.forget(ORDERS, 0), Err(not_empty.clone()));
    assert_eq!(at.group.commit_alone(&both, 0), Err(not_empty));
    let left = at.group.leave(B, 0);
    at.keep(left);
    let forgotten = at.group.forget(ORDERS, 0);
    at.keep(forgotten.unwrap());
    assert!(at.group.is_unused());
}

#[test]
fn a_first_poll_that_is_sent_again_joins_once() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 2)]));
    assert_eq!(at.poll(&join(A, "orders")), Ok((1, vec![0, 1])));
    assert_eq!(at.poll(&join(A, "orders")), Ok((1, vec![0, 1])));
    for member in 1..limits::GROUP_MEMBERS as u64 {
        at.group
            .poll(&join(MemberId(member + 100), "x"), &at.topics, 0)
            .unwrap();
    }
    assert_eq!(
        at.group.poll(&join(B, "x"), &at.topics, 0),
        Err(Refusal::Full)
    );
}

#[test]
fn who_was_out_without_knowing_hears_that_its_partitions_are_gone() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1)]));
    at.poll(&join(A, "orders")).unwrap();
    at.poll(&join(B, "orders")).unwrap();
    let left = at.group.leave(A, 0);
    at.keep(left);
    // The first poll of A comes again, late; then A polls on.
    assert_eq!(at.poll(&join(A, "orders")), Ok((4, vec![])));
    let (answer, _) = at.group.poll(&poll(A, 1), &at.topics, 0).unwrap();
    let (generation, changed, partitions) = (4, true, vec![]);
    assert_eq!(
        answer,
        Answer {
            start: Start::Earliest,
            begins: false,
            generation,
            changed,
            partitions
        }
    );
}

#[test]
fn a_clock_that_is_behind_for_a_while_does_not_age_offsets() {
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1)]));
    let committed = offsets(&[(ORDERS, 0, 5)]);
    let commit = at.group.commit_alone(&committed, 0);
    at.keep(commit.unwrap());
    let (right, slow) = (Timestamp(9 * RETENTION_MS), Timestamp(RETENTION_MS));
    for (now, counted) in [(right, right), (slow, right), (right, right)] {
        at.now = at.group.next_tick();
        let cutoff = pilgrimage_core::types::Cutoff::held(now, counted);
        let changes = crate::group::tick_by(&mut at.group, at.now, Some(cutoff), week);
        at.keep(changes);
    }
    assert_eq!(at.group.describe().offsets, committed);
}

#[test]
fn an_abandoned_group_is_charged_no_tables_of_members() {
    use pilgrimage_core::types::memory::cost;
    let mut at = Coordinator::new(topics(&[("orders", ORDERS, 1)]));
    at.poll(&join(A, "orders")).unwrap();
    at.group
        .commit(A, 1, &offsets(&[(ORDERS, 0, 5)]), 0)
        .unwrap();
    assert!(cost::GROUP + cost::MEMBER < footprint::of_group(&at.group));
    let _ = at.group.leave(A, 0);
    assert_eq!(
        footprint::of_group(&at.group),
        cost::EMPTY_GROUP + cost::GROUP_PARTITION
    );
}
