//! The edges of a transactional id. The simulation is with the groups, which take part in it.

use super::*;
use crate::record::Decision;
use crate::types::{Partition, Timestamp, TopicId};

fn init(
    state: &mut TransactionalId,
    was: Option<ProducerEpoch>,
    fresh: Option<u64>,
) -> Result<Option<ProducerEpoch>, Refusal> {
    state.init(Init {
        timeout_ms: 1000,
        was,
        fresh,
    })
}

fn partitions(count: usize) -> Participants {
    let all = (0..count as u32).map(Partition).collect();
    Participants {
        partitions: [(TopicId(uuid::Uuid::nil()), all)].into(),
        ..Participants::default()
    }
}

fn open() -> (TransactionalId, ProducerEpoch) {
    let mut state = TransactionalId::new("a", Default::default());
    assert_eq!(init(&mut state, None, None), Ok(None));
    let producer = init(&mut state, None, Some(7)).unwrap().unwrap();
    assert_eq!(producer, ProducerEpoch { id: 7, epoch: 0 });
    state.add(producer, partitions(1), Timestamp(0)).unwrap();
    (state, producer)
}

#[test]
fn a_producer_recovers_from_a_timeout_but_not_from_a_successor() {
    let (mut state, first) = open();
    assert!(state.abort());
    assert_eq!(state.end(first, Decision::Commit), Err(Refusal::Fenced));
    assert_eq!(
        init(&mut state, Some(first), None),
        Err(Refusal::Concurrent)
    );
    state.on_complete(state.key());
    let second = init(&mut state, Some(first), None).unwrap();
    assert_eq!(init(&mut state, Some(first), None), Ok(second));
    init(&mut state, None, None).unwrap();
    for was in [Some(first), second] {
        assert_eq!(init(&mut state, was, None), Err(Refusal::Fenced));
    }
}

#[test]
fn the_last_epoch_can_be_fenced_and_is_followed_by_a_new_producer_id() {
    let (mut state, _) = open();
    state.producer.epoch = i16::MAX - 1;
    assert_eq!(init(&mut state, None, None), Err(Refusal::Concurrent));
    state.on_complete(state.key());
    assert_eq!(
        state.add(state.producer, partitions(1), Timestamp(0)),
        Err(Refusal::Fenced)
    );
    assert_eq!(init(&mut state, None, None), Ok(None));
    assert_eq!(
        init(&mut state, None, Some(8)),
        Ok(Some(ProducerEpoch { id: 8, epoch: 0 }))
    );
}

#[test]
fn a_restore_aborts_what_is_open_and_completes_what_is_decided() {
    for decision in [Decision::Abort, Decision::Commit] {
        let (mut state, producer) = open();
        let key = state.key();
        if decision == Decision::Commit {
            state.end(producer, decision).unwrap();
        }
        state.on_rollback(super::Rollback {
            restored_at: 5,
            unclean_epoch: None,
        });
        let refusal = match decision {
            Decision::Commit => Refusal::Restored,
            Decision::Abort => Refusal::UnknownProducer,
        };
        assert_eq!(state.end(producer, Decision::Commit), Err(refusal));
        assert_eq!(state.decision_for_orphan(key), None);
        state.on_complete(key);
        let next = init(&mut state, Some(producer), Some(9)).unwrap().unwrap();
        assert!(next.id == 9 && next.epoch != 0);
        assert_eq!(state.decision_for_orphan(key), Some(decision));
    }
}

#[test]
fn a_transaction_that_would_grow_too_large_stays_as_it_is() {
    let (mut state, producer) = open();
    state
        .add(producer, partitions(PARTITIONS), Timestamp(0))
        .unwrap();
    let groups = (0..=GROUPS)
        .map(|n| n.to_string().parse().unwrap())
        .collect();
    let before = state.clone();
    for more in [
        partitions(PARTITIONS + 1),
        Participants {
            groups,
            ..Participants::default()
        },
    ] {
        assert_eq!(
            state.add(producer, more, Timestamp(0)),
            Err(Refusal::TooLarge)
        );
        assert_eq!(state, before);
    }
}

#[test]
fn a_lost_commit_marker_is_replaced_after_later_commits() {
    use Decision::{Abort, Commit};
    let (mut state, producer) = open();
    let ended = [Abort, Commit, Commit, Commit].map(|decision| {
        let key = state.key();
        state.end(producer, decision).unwrap();
        state.on_complete(key);
        state.add(producer, partitions(1), Timestamp(0)).unwrap();
        (key, decision)
    });
    for (key, decision) in ended {
        assert_eq!(state.decision_for_orphan(key), Some(decision));
    }
}
