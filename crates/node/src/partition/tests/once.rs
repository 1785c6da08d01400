//! What is sent again is appended once, also when the disk or the leadership does not play along.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::BytesMut;

use super::*;
use pilgrimage_core::producer::EXPIRE_KEYS_MS;
use pilgrimage_core::record::{BatchBuilder, Codec, Extension, Key, PartOf, Producer, Record};
use pilgrimage_core::types::Timestamp;

/// A batch of an idempotent producer.
fn numbered(sequence: u32, value: &str) -> AppendRequest {
    let mut builder = BatchBuilder::default();
    builder.push(&Record::text(value), Timestamp(7));
    let stamp = Producer {
        id: 5,
        epoch: 0,
        base_sequence: sequence,
    };
    let batch = builder.build(Codec::None, stamp).unwrap();
    AppendRequest {
        batches: vec![BytesMut::from(batch.bytes().as_ref())],
        expected: None,
    }
}

#[tokio::test]
async fn what_was_not_written_was_not_sent() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    disk.set_faults(Faults {
        quota: Some(0),
        ..Faults::default()
    });
    // One group: the second is a repetition of what never came to be, the third comes after it.
    let all = tokio::join!(
        handle.append(numbered(0, "a"), Acks::All),
        handle.append(numbered(0, "a"), Acks::All),
        handle.append(numbered(1, "b"), Acks::All),
    );
    for refused in [all.0, all.1, all.2] {
        let refused = refused.unwrap_err();
        assert!(matches!(refused, AppendError::NoSpace { .. }), "{refused}");
    }
    disk.set_faults(Faults::default());
    let (first, again, second) = tokio::join!(
        handle.append(numbered(0, "a"), Acks::All),
        handle.append(numbered(0, "a"), Acks::All),
        handle.append(numbered(1, "b"), Acks::All),
    );
    let place = |appended: Result<Vec<Appended>, AppendError>| {
        let appended = appended.unwrap()[0];
        (appended.base_offset.0, appended.replayed.is_some())
    };
    assert_eq!(
        [place(first), place(again), place(second)],
        [(0, false), (0, true), (1, false)]
    );
}

#[tokio::test]
async fn what_is_there_is_not_called_refused_when_copies_are_missing_later() {
    let (handle, _proposals) = spawned(&SimDisk::default(), options());
    let mut given = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    let _ = control::fence(&mut given.view.record, OTHER, 1, |node| node == OWN);
    handle.assume(given.clone());
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    handle.append(keyed(1, None), Acks::All).await.unwrap();
    given.view.min_insync = 2;
    handle.assume(given);
    let again = soon(handle.append(keyed(1, None), Acks::All))
        .await
        .unwrap();
    assert!(again[0].replayed.is_some());
    for new in [keyed(2, None), request("plain", None)] {
        let refused = soon(handle.append(new, Acks::All)).await.unwrap_err();
        let is_short = matches!(refused, AppendError::NotEnoughReplicas { .. });
        assert!(is_short, "{refused}");
    }
}

#[tokio::test]
async fn what_is_forbidden_is_not_appended_when_it_comes_and_what_is_there_is_answered() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    let send = async |key: u8, expected| {
        let mut request = keyed(key, None);
        request.expected = expected;
        match handle.append(request, Acks::All).await {
            Ok(appended) => Ok((appended[0].base_offset.0, appended[0].replayed.is_some())),
            Err(AppendError::Sequence { reason, .. }) => Err(Some(reason)),
            Err(AppendError::OffsetMismatch { .. }) => Err(None),
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(send(1, None).await, Ok((0, false)));
    let there = Ok((0, true));
    for (key, expected, answer) in [
        (1, Some(ASKS), there),
        (1, Some(FORBIDS), there),
        (1, None, there),
        // To ask forbids nothing.
        (2, Some(ASKS), Err(None)),
        (2, None, Ok((1, false))),
        (3, Some(FORBIDS), Err(None)),
        (3, None, Err(Some(SequenceError::Overtaken))),
        (3, Some(ALLOWS), Err(None)),
        (3, None, Ok((2, false))),
        (4, None, Ok((3, false))),
    ] {
        assert_eq!(send(key, expected).await, answer, "{key} {expected:?}");
    }
}

#[tokio::test]
async fn what_comes_early_waits_for_its_turn_and_is_given_up_if_that_does_not_come() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    // In one group, and each in a group of its own.
    let (third, second, first) = tokio::join!(
        handle.append(numbered(2, "c"), Acks::All),
        handle.append(numbered(1, "b"), Acks::All),
        handle.append(numbered(0, "a"), Acks::All),
    );
    let offsets = [first, second, third].map(|appended| appended.unwrap()[0].base_offset.0);
    assert_eq!(offsets, [0, 1, 2]);
    let early = handle.clone();
    let early = tokio::spawn(async move { early.append(numbered(4, "e"), Acks::All).await });
    handle
        .append(request("somebody else's", None), Acks::All)
        .await
        .unwrap();
    let late = handle.append(numbered(3, "d"), Acks::All).await.unwrap();
    let early = early.await.unwrap().unwrap();
    assert_eq!(late[0].base_offset.0 + 1, early[0].base_offset.0);
    let lost = handle
        .append(numbered(9, "j"), Acks::All)
        .await
        .unwrap_err();
    let expected = SequenceError::OutOfOrder {
        sequence: 9,
        expected: 5,
    };
    assert!(
        matches!(lost, AppendError::Sequence { reason, .. } if reason == expected),
        "{lost}"
    );
}

#[tokio::test]
async fn a_repetition_is_not_told_its_place_before_that_is_committed() {
    let disk = SimDisk::default();
    let replicated = LogOptions {
        replicated: true,
        ..options()
    };
    let (handle, _proposals) = spawned(&disk, replicated);
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    // The other replica never comes: nothing is committed.
    let first = handle.append(numbered(0, "a"), Acks::Leader).await.unwrap();
    assert_eq!(first[0].base_offset, Offset(0));
    let again = handle.clone();
    let again = tokio::spawn(async move { again.append(numbered(0, "a"), Acks::Leader).await });
    // Behind the repetition in the queue.
    tokio::task::yield_now().await;
    handle
        .append(request("b", None), Acks::Leader)
        .await
        .unwrap();
    handle.assume(assignment(&[OWN, OTHER], OTHER, Durability::Fsync));
    let again = again.await.unwrap();
    assert!(
        matches!(again, Err(AppendError::LeadershipLost { .. })),
        "{again:?}"
    );
}

/// A clock that stands still until it is set.
#[derive(Debug, Default)]
struct SetClock(AtomicI64);

impl Clock for SetClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// A batch under a key, as a part of a transaction or as all of it.
fn keyed(key: u8, part: Option<Partition>) -> AppendRequest {
    let extension = Extension {
        key: Some(Key {
            hash: [key; 16],
            fingerprint: [1; 16],
            arrived: Timestamp(7),
        }),
        part,
        ..Extension::default()
    };
    let mut builder = BatchBuilder::marked(0, extension);
    builder.push(&Record::text("x"), Timestamp(7));
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    AppendRequest {
        batches: vec![BytesMut::from(batch.bytes().as_ref())],
        expected: None,
    }
}

#[tokio::test]
async fn a_part_of_a_transaction_is_appended_once_though_its_key_is_long_forgotten() {
    let disk = SimDisk::default();
    let clock = Arc::new(SetClock::default());
    let (handle, _proposals) = spawned_by(clock.clone(), &disk, options());
    handle.assume(assignment(&[OWN], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    let coordinator = Partition(3);
    let place = async |request: AppendRequest| {
        let appended = handle.append(request, Acks::All).await.unwrap()[0];
        (appended.base_offset.0, appended.replayed)
    };
    assert_eq!(place(keyed(1, Some(coordinator))).await, (0, None));
    assert_eq!(place(keyed(2, None)).await, (1, None));
    let hours = (EXPIRE_KEYS_MS / 3_600_000) as u8 + 2;
    for hour in 1..=hours {
        clock
            .0
            .store(i64::from(hour) * 3_600_000, Ordering::Relaxed);
        place(keyed(100 + hour, None)).await;
    }
    let end = u64::from(hours) + 2;
    assert_eq!(place(keyed(2, None)).await, (end, None), "forgotten");
    let again = (0, Some(Timestamp(7)));
    assert_eq!(place(keyed(1, Some(coordinator))).await, again);
    let of = PartOf {
        coordinator,
        transaction: u128::from_le_bytes([1; 16]),
    };
    handle.reader().close_parts(|part| *part == of);
    assert_eq!(place(keyed(1, Some(coordinator))).await.0, end + 1);
}
