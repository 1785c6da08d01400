//! Routing the records of one partition.

use super::*;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_engine::queue::{Claim, Position};

fn record(offset: u64) -> StoredRecord {
    // The large ones set text filters apart.
    let mut value = format!("v{}", offset % 5);
    value.extend((offset % 601 == 600).then(|| " ".repeat(3 * INLINE_BYTES)));
    let record = Record::text(value)
        .with_key(format!("k{}", offset % 3))
        .with_header("tenant", format!("k{}", offset % 7));
    StoredRecord {
        offset: Offset(offset),
        timestamp: Timestamp(0),
        record,
    }
}

fn chunk(offsets: Range<u64>, log_end: u64) -> Chunk {
    let offsets = offsets.start..offsets.end.min(log_end);
    Chunk {
        records: Some(offsets.clone().map(record).collect()),
        is_last: offsets.end == log_end,
        offsets,
    }
}

const AT: (TopicId, Partition) = (TopicId(uuid::Uuid::nil()), Partition(0));

fn table() -> Table {
    Table::new(AT.0, &ParkingBudget::new(1 << 20))
}

/// With `keys`, the subscriber has `latest_per_key`.
fn join(table: &mut Table, id: Id, filter: &Arc<Filter>, offset: u64, keys: Option<&[&str]>) {
    let subscriber = Subscriber {
        queue: "queue".parse().unwrap(),
        owner: None,
        filter: filter.clone(),
        earlier: Default::default(),
        latest_per_key: keys.is_some(),
        entry: String::new(),
        revision: String::new(),
    };
    let restart = Restart {
        at: Position {
            topic: AT.0,
            partition: AT.1,
            offset: Offset(offset),
        },
        round: 0,
        keys: keys.map(|keys| keys.iter().map(|it| key_hint(it.as_bytes())).collect()),
    };
    table.join(id, &subscriber, Vec::new(), &restart);
}

fn take(table: &mut Table, id: Id) -> (Range<u64>, Vec<Range<u64>>) {
    let stretch = table.stretch(id, AT, true).unwrap();
    (stretch.offsets, stretch.matches)
}

/// Gives a subscriber that is apart a turn, which ends after so many comparisons.
fn run_slice(table: &mut Table, id: Id, log_end: u64, mut comparisons: u64) {
    let Some(from) = table.apart_at(id) else {
        return;
    };
    let read = chunk(from..from + 500, log_end);
    let found = table.slice(id, &read.offsets).run(&read, || {
        comparisons -= 1;
        comparisons == 0
    });
    for compared in found {
        table.advance(&compared, &read);
    }
}

fn offsets(ranges: Vec<Range<u64>>) -> Vec<u64> {
    ranges.into_iter().flatten().collect()
}

fn by_header(header: &str) -> Arc<Filter> {
    Arc::new(Filter::parse(None, Some(header.as_bytes()), None).unwrap())
}

fn by_key(key: &'static str) -> Arc<Filter> {
    Arc::new(Filter::parse(Some(key.into()), None, None).unwrap())
}

#[test]
fn every_subscriber_gets_exactly_its_matches_wherever_it_joins_and_however_late_it_takes_them() {
    let filters = [
        by_key("k0"),
        by_key("other"),
        by_header("Tenant:k1"),
        Arc::new(Filter::default().containing(Some("v2"))),
    ];
    for seed in 1..=10_u64 {
        let mut state = seed;
        let mut random = |below: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % below
        };
        let (mut table, mut log_end) = (table(), 1_500);
        let max_ranges = if seed.is_multiple_of(2) { 400 } else { 10_000 };
        table.limit(max_ranges * RANGE_BYTES);
        // Where each has joined, where it is, and which offsets it has got as matches or not.
        let mut all = BTreeMap::new();
        for step in 0..600 {
            let (id, is_draining) = (random(8), 300 <= step);
            match random(8) {
                0 if !is_draining => {
                    let offset = random(log_end + 1);
                    // Half of them also get the records that may replace their matches.
                    let keys = (4 <= id).then_some(&[][..]);
                    join(&mut table, id, &filters[id as usize % 4], offset, keys);
                    all.insert(id, (offset, offset, Vec::new()));
                }
                1 if !is_draining => log_end += random(100),
                2 | 3 => {
                    if let Some(head) = table.head() {
                        table.distribute(&mut chunk(head..head + 1 + random(400), log_end));
                    }
                }
                _ => {
                    if let Some(from) = table.next_sweep() {
                        let mut read = chunk(from..from + 1 + random(900), log_end);
                        table.distribute(&mut read);
                        table.swept(read.offsets.end, false);
                    }
                }
            }
            if is_draining || random(4) == 0 {
                run_slice(&mut table, 3 + 4 * random(2), log_end, 1 + random(900));
            }
            let ranges: usize = table.lanes.values().map(Lane::ranges).sum();
            assert_eq!(ranges, table.waiting.ranges);
            assert!(ranges <= max_ranges + 8 * FEW_MATCHES);
            for (id, (_, position, got)) in &mut all {
                if is_draining || random(40) == 0 {
                    let stretch = table.stretch(*id, AT, true).unwrap();
                    assert_eq!(stretch.offsets.start, *position);
                    assert!(stretch.matches.len() + stretch.replacing.len() <= MATCHES);
                    *position = stretch.offsets.end;
                    got.extend(offsets(stretch.matches).into_iter().map(|at| (at, true)));
                    got.extend(offsets(stretch.replacing).into_iter().map(|at| (at, false)));
                }
            }
        }
        for (id, (joined, position, mut got)) in all {
            let (filter, mut keys) = (&filters[id as usize % 4], BTreeSet::new());
            let expected = (joined..log_end).filter_map(|at| {
                let is_match = filter.lets_through(&record(at).record, &Decoded::default());
                keys.extend((is_match && 4 <= id).then_some(at % 3));
                (is_match || keys.contains(&(at % 3))).then_some((at, is_match))
            });
            got.sort_unstable();
            assert_eq!((position, got), (log_end, expected.collect()), "{seed}");
        }
    }
}

#[test]
fn a_costly_filter_is_set_apart_and_holds_up_no_other_subscriber() {
    let (mut table, text) = (table(), Arc::new(Filter::default().containing(Some("v0"))));
    join(&mut table, 1, &text, 599, None);
    join(&mut table, 2, &by_key("k0"), 599, None);
    table.distribute(&mut chunk(599..606, 606));
    assert_eq!(table.take_newly_apart(), [1]);
    assert_eq!(table.stretch(1, AT, false).unwrap().clear_to, None);
    assert_eq!(offsets(take(&mut table, 2).1), [600, 603]);
    run_slice(&mut table, 1, 606, 2);
    assert_eq!(table.apart_at(1), Some(602));
    run_slice(&mut table, 1, 606, 100);
    assert_eq!(table.apart_at(1), None);
    assert_eq!(take(&mut table, 1), (599..606, vec![600..601, 605..606]));
}

#[test]
fn a_chunk_that_leads_to_too_many_subscribers_is_cut_short() {
    let (mut table, filter) = (table(), by_key("k0"));
    (0..1024).for_each(|id| join(&mut table, id, &filter, 0, None));
    let mut read = chunk(0..500, 500);
    table.distribute(&mut read);
    // Before 133, 45 keys and 19 headers lead to all of them.
    assert_eq!((read.offsets, read.is_last), (0..133, false));
}

#[test]
fn a_frozen_subscriber_excludes_no_later_record() {
    let mut table = table();
    join(&mut table, 1, &by_key("other"), 0, None);
    table.distribute(&mut chunk(0..10, 10));
    table.freeze(1);
    table.distribute(&mut chunk(10..20, 20));
    assert_eq!(take(&mut table, 1), (0..10, Vec::new()));
    assert_eq!(take(&mut table, 1), (10..10, Vec::new()));
}

#[test]
fn deleted_records_count_as_matches() {
    let mut table = table();
    join(&mut table, 1, &by_key("other"), 4, None);
    let mut deleted = Chunk {
        records: None,
        ..chunk(2..10, 20)
    };
    assert_eq!(table.distribute(&mut deleted), [1].into());
    let (offsets, matches) = take(&mut table, 1);
    assert_eq!((&offsets, matches.first()), (&(4..10), Some(&(4..10))));
}

#[test]
fn a_record_touches_only_the_subscribers_that_hold_its_key() {
    let (mut table, filter) = (table(), by_header("tenant:other"));
    join(&mut table, 1, &filter, 0, Some(&["k2"]));
    join(&mut table, 2, &filter, 0, Some(&["elsewhere"]));
    assert_eq!(table.stretch(1, AT, false).unwrap().clear_to, None);
    // Both have caught up.
    assert_eq!(table.distribute(&mut chunk(0..1, 1)), [1, 2].into());
    assert_eq!(table.distribute(&mut chunk(1..7, 7)), [1].into());
    let clear_to = [1, 2].map(|id| table.stretch(id, AT, false).unwrap().clear_to);
    assert_eq!(clear_to, [Some(2), Some(7)]);
    assert_eq!(
        offsets(table.stretch(1, AT, true).unwrap().replacing),
        [2, 5]
    );
}

#[test]
fn without_memory_for_its_keys_a_subscriber_gets_every_key() {
    // Room for four messages, of which keys may take half.
    let budget = ParkingBudget::new(4 * 32);
    let (mut table, others) = (Table::new(AT.0, &budget), Claim::new(&budget));
    join(&mut table, 1, &by_header("tenant:k3"), 0, Some(&["a", "b"]));
    assert!(!others.can_spare(1));
    table.distribute(&mut chunk(0..6, 6));
    let stretch = table.stretch(1, AT, true).unwrap();
    let lists = [stretch.matches, stretch.replacing].map(offsets);
    assert_eq!(lists, [vec![3], vec![4, 5]]);
    table.leave(1);
    assert!(others.can_spare(2));
}
