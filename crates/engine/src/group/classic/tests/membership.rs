//! Joining, syncing, leaving and the timeouts.

use pilgrimage_core::types::{Partition, limits};

use super::*;
use crate::group::{self, Phase, Poll};

fn pair() -> Coordinator {
    Coordinator::stable(&[(A, dynamic()), (B, dynamic())])
}

fn static_pair() -> Coordinator {
    Coordinator::stable(&[(A, named("a")), (B, named("b"))])
}

#[test]
fn a_new_member_first_gets_an_id_which_expires_with_its_session() {
    let mut it = Coordinator::default();
    let first = Join {
        require_member_id: true,
        ..dynamic()
    };
    assert_eq!(
        it.join_now(A, &first),
        refused(Refusal::MemberIdRequired(A))
    );
    assert_eq!(
        it.join_now(B, &first),
        refused(Refusal::MemberIdRequired(B))
    );
    assert!(!it.group.is_unused());
    let a = it.join(C, &again(A, first.clone()));
    it.pass(INITIAL_DELAY_MS);
    assert_eq!(it.joined(a), (1, A, vec![A]));
    it.pass(SESSION);
    assert_eq!(
        it.join_now(C, &again(B, first)),
        refused(Refusal::UnknownMember)
    );
    assert!(it.group.is_unused());
}

#[test]
fn the_first_rebalance_collects_members_for_a_bounded_time() {
    let mut it = Coordinator::default();
    let first = it.join(MemberId(1), &dynamic());
    for id in 2..=INITIAL_DELAY_MAX_MS / TICK {
        it.pass(TICK);
        it.join(MemberId(id), &dynamic());
    }
    assert_eq!(it.reply(first), None);
    it.pass(TICK);
    assert_eq!(it.joined(first).2.len() as u64, INITIAL_DELAY_MAX_MS / TICK);
}

#[test]
fn followers_wait_for_the_leaders_assignment_which_is_stored_with_their_replies() {
    let mut it = Coordinator::default();
    let [a, b, _] = [A, B, C].map(|id| it.join(id, &dynamic()));
    it.pass(INITIAL_DELAY_MS);
    assert_eq!(
        [a, b].map(|t| it.joined(t)),
        [(1, A, vec![A, B, C]), (1, A, vec![])]
    );
    let b = it.sync(B, 1, &[(B, "from a follower")]);
    assert_eq!((it.reply(b), it.extra_writes), (None, 0));
    assert_eq!(it.heartbeat(C, 1), Ok(()));
    let a = it.sync(A, 1, &[(A, "0"), (B, "1"), (MemberId(9), "2")]);
    assert_eq!(
        (it.reply(a), it.reply(b), it.extra_writes),
        (synced("0"), synced("1"), 1)
    );
    it.fail_over();
    let [b, c] = [B, C].map(|id| it.sync(id, 1, &[]));
    assert_eq!((it.reply(b), it.reply(c)), (synced("1"), synced("")));
}

#[test]
fn the_protocol_is_the_one_that_most_prefer_among_those_that_all_support() {
    for (offers, selected) in [
        ([&["x", "y"][..], &["y", "x"], &["y", "x"]], "y"),
        ([&["x", "y"], &["x", "y"], &["y"]], "y"),
        ([&["x", "y", "z"], &["y", "z", "x"], &["z", "x", "y"]], "x"),
    ] {
        let members: Vec<_> = [A, B, C].into_iter().zip(offers.map(join)).collect();
        let described = describe(&Coordinator::stable(&members).group);
        assert_eq!(described.protocol, selected);
        assert_eq!(described.members[1].metadata, selected);
    }
}

#[test]
fn a_join_that_does_not_fit_is_refused_and_starts_no_rebalance() {
    let mut it = pair();
    let mut refusal = |join: Join| match it.join_now(C, &join) {
        Some(Reply::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    };
    let connect = Join {
        protocol_type: "connect".into(),
        ..dynamic()
    };
    for join in [connect, join(&["sticky"]), join(&[])] {
        assert!(matches!(refusal(join), Refusal::InconsistentProtocol(_)));
    }
    for session_timeout_ms in [-1, 999, 3_600_001] {
        assert_eq!(
            refusal(Join {
                session_timeout_ms,
                ..dynamic()
            }),
            Refusal::InvalidSessionTimeout
        );
    }
    for join in [join(&["range"; 17]), named(""), named(&"x".repeat(256))] {
        assert_eq!(refusal(join), Refusal::InvalidRequest);
    }
    let mut large = dynamic();
    large.protocols[0].metadata = vec![0; limits::CLASSIC_GROUP_BYTES].into();
    assert_eq!(refusal(large), Refusal::TooLarge);
    assert_eq!(refusal(again(C, dynamic())), Refusal::UnknownMember);
    assert_eq!(it.state(), (State::Stable, vec![A, B]));
}

#[test]
fn members_unused_ids_and_assignments_are_bounded() {
    let mut it = Coordinator::default();
    let first = Join {
        require_member_id: true,
        ..dynamic()
    };
    let most = limits::GROUP_MEMBERS as u64;
    for (base, join) in [(10_000, first), (0, dynamic())] {
        for id in 0..most {
            assert_ne!(
                it.join_now(MemberId(base + id), &join),
                refused(Refusal::Full)
            );
        }
        assert_eq!(
            it.join_now(MemberId(base + most), &join),
            refused(Refusal::Full)
        );
    }
    it.pass(INITIAL_DELAY_MS);
    let large = "x".repeat(limits::CLASSIC_GROUP_BYTES + 1);
    let sync = it.sync(MemberId(0), 1, &[(A, &large)]);
    assert_eq!(it.reply(sync), refused(Refusal::TooLarge));
}

#[test]
fn a_rebalance_completes_when_all_have_rejoined_and_keeps_its_leader() {
    let mut it = pair();
    let new = it.join(MemberId(1), &dynamic());
    assert_eq!(it.heartbeat(A, 1), Err(Refusal::RebalanceInProgress));
    let sync = it.sync(A, 1, &[]);
    assert_eq!(it.reply(sync), refused(Refusal::RebalanceInProgress));
    let abandoned = it.join(C, &again(A, dynamic()));
    let a = it.join(C, &again(A, dynamic()));
    assert_eq!(it.reply(abandoned), refused(Refusal::RebalanceInProgress));
    assert_eq!(it.reply(new), None);
    it.join(C, &again(B, dynamic()));
    assert_eq!(it.joined(a), (2, A, vec![MemberId(1), A, B]));
    assert_eq!(it.heartbeat(B, 1), Err(Refusal::IllegalGeneration));
}

#[test]
fn only_the_leader_or_new_metadata_make_a_rejoin_rebalance() {
    let mut it = pair();
    let b = it.join(C, &again(B, dynamic()));
    assert_eq!(
        (it.joined(b), it.state().0),
        ((1, A, vec![]), State::Stable)
    );
    for join in [again(A, dynamic()), again(B, join(&["range", "sticky"]))] {
        let mut it = pair();
        assert_eq!(it.join_now(C, &join), None);
        assert_eq!(it.state().0, State::PreparingRebalance);
    }
}

#[test]
fn a_silent_member_is_removed_after_its_session_unless_the_coordinator_slept() {
    let mut it = pair();
    it.now += 5 * SESSION;
    it.pass_with(SESSION, &[(A, 1)]);
    assert_eq!(it.state(), (State::Stable, vec![A, B]));
    it.pass_with(TICK, &[(A, 1)]);
    assert_eq!(it.state(), (State::PreparingRebalance, vec![A]));
    it.pass(SESSION);
    it.fail_over();
    assert_eq!(it.state(), (State::Empty, vec![]));
}

#[test]
fn a_member_that_sends_heartbeats_but_does_not_rejoin_is_removed_after_the_rebalance_timeout() {
    let mut it = pair();
    let c = it.join(C, &dynamic());
    it.pass_with(REBALANCE - TICK, &[(A, 1), (B, 1)]);
    assert_eq!(it.reply(c), None);
    it.pass(TICK);
    assert_eq!(it.joined(c), (2, C, vec![C]));
}

#[test]
fn a_leader_that_never_syncs_is_removed_and_its_followers_rejoin() {
    let mut it = Coordinator::default();
    it.join(A, &dynamic());
    it.join(B, &dynamic());
    it.pass(INITIAL_DELAY_MS);
    let b = it.sync(B, 1, &[]);
    it.pass_with(REBALANCE, &[(A, 1)]);
    assert_eq!(it.reply(b), refused(Refusal::RebalanceInProgress));
    assert_eq!(it.state(), (State::PreparingRebalance, vec![B]));
}

#[test]
fn several_members_leave_in_one_request_with_a_result_each() {
    let mut it = Coordinator::stable(&[(A, dynamic()), (B, named("b")), (C, named("c"))]);
    let waiting = it.join(C, &again(A, dynamic()));
    let by_name = |member: &str, name: &str| Leaving {
        member: member.into(),
        instance: Some(name.into()),
    };
    let members = [
        leaving(A),
        leaving(A),
        by_name("", "b"),
        by_name("old", "c"),
    ];
    let results = it.run(|group| group.leave(&members));
    assert_eq!(
        results,
        [
            Ok(()),
            Err(Refusal::UnknownMember),
            Ok(()),
            Err(Refusal::FencedInstance)
        ]
    );
    assert_eq!(it.reply(waiting), refused(Refusal::UnknownMember));
    assert_eq!(it.state(), (State::PreparingRebalance, vec![C]));
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_and_fences_the_old_process() {
    let mut it = static_pair();
    let restarted = it.join(C, &named("a"));
    // It is the leader now, but must not compute an assignment.
    assert_eq!(it.joined(restarted), (1, A, vec![]));
    it.fail_over();
    let sync = it.sync(C, 1, &[]);
    assert_eq!((it.reply(sync), it.heartbeat(B, 1)), (synced("0"), Ok(())));
    let old = Sender {
        instance: Some("a".into()),
        ..sender(A, 1)
    };
    assert_eq!(
        it.run(|group| group.heartbeat(&old)),
        Err(Refusal::FencedInstance)
    );
    assert_eq!(
        it.join_now(C, &again(A, named("a"))),
        refused(Refusal::FencedInstance)
    );
}

#[test]
fn a_static_member_that_restarts_during_a_rebalance_is_not_fenced_by_the_next_coordinator() {
    let mut it = static_pair();
    let old = it.join(C, &again(A, named("a")));
    it.join(C, &named("a"));
    assert_eq!(it.reply(old), refused(Refusal::FencedInstance));
    let b = it.join(C, &again(B, named("b")));
    assert_eq!(it.joined(b), (2, C, vec![]));
    it.fail_over();
    let new = Sender {
        instance: Some("a".into()),
        ..sender(C, 2)
    };
    assert_eq!(
        it.run(|group| group.heartbeat(&new)),
        Err(Refusal::IllegalGeneration)
    );
}

#[test]
fn a_static_member_that_misses_a_rebalance_stays_but_must_drop_its_partitions() {
    let mut it = static_pair();
    let c = it.join(C, &dynamic());
    it.pass_with(REBALANCE, &[(A, 1), (B, 1)]);
    assert_eq!(it.joined(c), (2, C, vec![A, B, C]));
    it.sync(C, 2, &[(A, "3")]);
    assert_eq!(
        it.join_now(C, &again(A, named("a"))),
        refused(Refusal::UnknownMember)
    );
    let a = it.join(MemberId(1), &named("a"));
    assert_eq!(it.joined(a), (2, C, vec![]));
    let sync = it.sync(MemberId(1), 2, &[]);
    assert_eq!(it.reply(sync), synced("3"));
}

#[test]
fn a_group_has_members_of_one_protocol_at_a_time() {
    let poll = Poll {
        member: C,
        generation: 0,
        commits: Default::default(),
        subscription: None,
        instance: None,
        client: None,
        session_ms: SESSION,
        start: None,
    };
    let mut it = pair();
    let refusal = it.group.poll(&poll, &topics(), 0).unwrap_err();
    assert_eq!(refusal, group::Refusal::NotEmpty(2));
    it.run(|group| group.leave(&[leaving(A), leaving(B)]));
    it.group.poll(&poll, &topics(), 0).unwrap();
    it.log = it.group.clone();
    let reply = it.join_now(A, &dynamic());
    assert!(matches!(
        reply,
        Some(Reply::Refused(Refusal::InconsistentProtocol(_)))
    ));
    assert_eq!(it.state(), (State::Stable, vec![C]));
}

#[test]
fn the_description_for_http_shows_classic_members_with_the_partitions_that_exist() {
    let mut it = Coordinator::stable(&[(A, named("a"))]);
    let member = |partitions: &[Partition]| group::MemberDescription {
        id: A,
        instance: Some("a".into()),
        client: Some("Kafka client app at 10.0.0.1".into()),
        subscription: vec!["orders".to_owned()].try_into().unwrap(),
        partitions: [(ORDERS, partitions.to_vec())].into(),
    };
    let shown = |it: &Coordinator| {
        let described = it.group.describe();
        (described.phase, described.generation, described.members)
    };
    assert_eq!(
        shown(&it),
        (Phase::Stable, 1, vec![member(&[Partition(0)])])
    );
    it.join(C, &again(A, named("a")));
    assert_eq!(
        shown(&it),
        (Phase::Reconciling, 2, vec![member(&[Partition(0)])])
    );
    it.sync(A, 2, &[(A, "4")]);
    assert_eq!(shown(&it), (Phase::Stable, 2, vec![member(&[])]));
}

#[test]
fn the_stored_form_is_stable_and_absent_until_a_generation_completes() {
    let mut it = Coordinator::default();
    it.join(A, &dynamic());
    let stored = |it: &Coordinator| serde_json::to_value(&it.group).unwrap();
    assert_eq!(
        stored(&it),
        serde_json::json!({"g": 0, "m": {}, "t": {}, "o": {}})
    );
    let it = Coordinator::stable(&[(A, named("a"))]);
    let member = serde_json::json!({
        "i": "a", "c": "app", "h": "10.0.0.1", "s": SESSION, "r": REBALANCE,
        "p": [{"n": "range", "m": "cmFuZ2U="}],
        "a": {"b": "MA==", "t": {"00000000-0000-0000-0000-000000000001": ["orders", [0]]}},
    });
    let generation = serde_json::json!({
        "g": 1, "t": "consumer", "p": "range", "l": "000000000000000a", "m": {"000000000000000a": member},
    });
    assert_eq!(stored(&it)["k"], generation);
}
