//! What a queue follows, what is written down of it, and what another coordinator makes of that.

use pilgrimage_core::types::InvalidSettings;

use super::*;

#[test]
fn a_new_coordinator_gives_every_lock_its_full_length() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    bed.now = 29_999;
    bed.say(leases[0].token, release(None)).unwrap();

    // Its clock has nothing to do with that of the old one.
    let whole = serde_json::to_string(&bed.queue).unwrap();
    bed.queue = serde_json::from_str(&whole).unwrap();
    bed.queue.resume(500, bed.wall);
    bed.now = 1_500;
    assert_eq!(bed.taken(2), [(0, 2)]);
    bed.now = 31_499;
    assert_eq!(bed.taken(2), []);
    assert_eq!(
        bed.say(leases[1].token, Action::Renew { lock_ms: 1 }),
        Ok(())
    );
    assert_eq!(bed.say(leases[1].token, Action::Accept), Ok(()));
}

#[test]
fn a_batch_is_written_down_as_one_small_record() {
    let mut bed = Bed::with(settings(), 100);
    let accept = bed
        .take(100)
        .into_iter()
        .map(|lease| (lease.token, Action::Accept));
    let (_, changes) = bed.queue.acknowledge(&accept.collect::<Vec<_>>(), 0, NOON);
    bed.write(changes);
    assert_eq!(
        json!(bed.written),
        json!([
            {"moved": [[[0, 0], [[{"leased": 30_000}, [0, 100]]]]]},
            {"moved": [[[0, 0], [["accepted", [0, 100]]]]]},
        ])
    );
}

#[test]
fn new_partitions_are_consumed_from_their_beginning_and_new_topics_from_where_it_is_said() {
    let start = |partition, offset| Position {
        topic: TOPIC,
        partition,
        offset: Offset(offset),
    };
    let queue = Queue::new(1, settings(), &shapes(TOPIC, 1), &[start(P0, 5)]).unwrap();
    let mut bed = Bed {
        shadow: queue.clone(),
        queue,
        ..Bed::new(settings(), 2)
    };
    for log in &mut bed.logs {
        log.fill(6);
    }
    assert_eq!(bed.taken(9), [(5, 1)]);
    let changes = bed.queue.follow(&shapes(TOPIC, 2), &[], 0);
    bed.write(changes);
    assert_eq!(bed.taken(1), [(0, 1)]);
    assert_eq!(bed.queue.follow(&shapes(TOPIC, 2), &[], 0), []);

    // A topic made anew under the old name is another one.
    let anew = TopicId(Uuid::from_u128(2));
    let old = bed.take(1)[0].token;
    let changes = bed.queue.follow(&shapes(anew, 1), &[], 0);
    bed.write(changes);
    assert_eq!(bed.queue.followed().collect::<Vec<_>>(), [(anew, 1)]);
    let lease = bed.take(1)[0];
    assert_eq!((lease.topic, lease.offset), (anew, Offset(0)));
    assert_eq!(bed.say(old, Action::Accept), Err(LockLost));
}

#[test]
fn a_reset_voids_the_tokens_of_its_partitions_only() {
    let mut bed = Bed::new(settings(), 2);
    for log in &mut bed.logs {
        log.fill(4);
    }
    let mut tokens = BTreeMap::new();
    for _ in 0..2 {
        tokens.extend(
            bed.take(4)
                .iter()
                .map(|lease| ((lease.partition, lease.offset.0), lease.token)),
        );
    }
    let back = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(2),
    };
    let changes = bed.queue.reset(vec![back], 0).unwrap();
    bed.write(changes);
    assert_eq!(bed.say(tokens[&(P0, 2)], Action::Accept), Err(LockLost));
    assert_eq!(bed.say(tokens[&(P1, 2)], Action::Accept), Ok(()));
    let again = bed.take(9);
    assert_eq!(again.len(), 2);
    assert!(tokens[&(P0, 2)] < again[0].token);

    let unknown = Position {
        partition: Partition(2),
        ..back
    };
    let refused = bed.queue.reset(vec![back, unknown], 0);
    assert_eq!(refused, Err(Refusal::UnknownPartition(TOPIC, Partition(2))));
}

#[test]
fn tokens_are_short_and_sort_like_deliveries() {
    let token = |generation, offset, attempt| Token {
        generation,
        slot: Slot(0, 12),
        offset,
        attempt,
    };
    assert_eq!(token(7, 1543, 1).to_string(), "07000c260701");
    let mut tokens = Vec::new();
    for generation in [0, 7, 0x1_0000, u64::MAX] {
        for offset in [0, 9, 15, 16, 255, 256, u64::MAX] {
            tokens.extend([1, 2, 17, u32::MAX].map(|attempt| token(generation, offset, attempt)));
        }
    }
    assert!(tokens.is_sorted());
    let texts: Vec<String> = tokens.iter().map(Token::to_string).collect();
    assert!(texts.is_sorted());
    for (token, text) in tokens.iter().zip(&texts) {
        assert_eq!(text.parse(), Ok(*token));
        for end in 0..text.len() {
            assert_eq!(
                text[..end].parse::<Token>(),
                Err(InvalidToken),
                "{}",
                &text[..end]
            );
        }
    }
    for bad in [
        "07000c260701a",
        "07000C260701",
        "1007000c260701",
        "07000c2607é",
        "é",
        "+7000c260701",
    ] {
        assert_eq!(bad.parse::<Token>(), Err(InvalidToken), "{bad}");
    }
}

#[test]
fn settings_that_make_no_queue_are_refused() {
    let refused = |settings: Settings| match Queue::new(1, settings, &BTreeMap::new(), &[]) {
        Err(Refusal::Settings(InvalidSettings { setting, .. })) => setting.into_owned(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(Settings::default()), "topics");
    assert_eq!(
        refused(Settings {
            lock_ms: 43_200_001,
            ..settings()
        }),
        "lock_ms"
    );
    assert_eq!(
        refused(Settings {
            max_deliveries: 0,
            ..settings()
        }),
        "max_deliveries"
    );
    assert_eq!(
        refused(Settings {
            backoff_ms: 60_001,
            ..settings()
        }),
        "backoff_ms"
    );
    assert_eq!(
        refused(Settings {
            dead_letter: Some(name("work")),
            ..settings()
        }),
        "dead_letter"
    );

    let mut queue = Queue::new(1, settings(), &shapes(TOPIC, 1), &[]).unwrap();
    let ordered = Settings {
        key_ordered: true,
        ..settings()
    };
    let refused = queue.configure(ordered, &shapes(TOPIC, 1), &[], 0);
    assert_eq!(refused, Err(Refusal::KeyOrderIsFixed));
}

#[test]
fn fewer_deliveries_count_for_messages_that_have_had_them() {
    let mut bed = Bed::with(settings(), 1);
    bed.take(1);
    bed.now = 31_000;
    assert!(bed.reserve(1).is_some());
    let one = Settings {
        max_deliveries: 1,
        ..settings()
    };
    let changes = bed
        .queue
        .configure(one, &shapes(TOPIC, 1), &[], bed.now)
        .unwrap();
    bed.write(changes);
    bed.tick();
    assert_eq!(bed.counts(), json!({"dying": 1}));
}
