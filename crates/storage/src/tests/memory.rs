//! Logs of a node with a memory limit.

use std::sync::Arc;

use super::sim::{Faults, SimDisk};
use super::*;
use crate::deduplication::DeduplicationMemory;
use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::producer::memory::{self, Capacity, Kind, MINIMUM_MS};
use pilgrimage_core::producer::{Draft, Verdict};
use pilgrimage_core::record::{Extension, Header, Key, Mark};

const KEYS: u32 = 3_000;

fn open_with(
    disk: &SimDisk,
    files: &Arc<FileCache>,
    dir: &str,
    segment_bytes: u64,
) -> PartitionLog {
    let (disk, options) = (Arc::new(disk.clone()), small_segments(segment_bytes));
    let opened = PartitionLog::open(
        disk,
        files.clone(),
        Path::new(dir),
        TOPIC,
        PARTITION,
        options,
    );
    opened.unwrap().0
}

fn open(disk: &SimDisk, bytes: usize) -> (PartitionLog, Arc<DeduplicationMemory>) {
    open_at(disk, bytes, 5_000, Capacity::default())
}

fn open_at(
    disk: &SimDisk,
    bytes: usize,
    now: i64,
    capacity: Capacity,
) -> (PartitionLog, Arc<DeduplicationMemory>) {
    let memory = DeduplicationMemory::new(
        bytes,
        capacity,
        Arc::new(disk.clone()),
        Path::new("/log"),
        move || Timestamp(now),
    );
    let files = FileCache::new(16).deduplicating_in(Some(memory.clone()));
    (open_with(disk, &Arc::new(files), "/log", 200_000), memory)
}

fn keyed(number: u32) -> BytesMut {
    let key = Some(Key {
        hash: u128::from(number).to_le_bytes(),
        fingerprint: [1; 16],
        arrived: Timestamp(1),
    });
    let mut builder = BatchBuilder::marked(
        0,
        Extension {
            key,
            ..Extension::default()
        },
    );
    builder.push(&Record::text("x"), Timestamp(1));
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    BytesMut::from(batch.bytes().as_ref())
}

/// Each key is appended at the offset and the time of its number.
fn fill(log: &mut PartitionLog) {
    for number in 0..KEYS {
        log.append(vec![keyed(number)], EPOCH, Timestamp(number.into()))
            .unwrap();
    }
    log.sync().unwrap();
}

fn filled(disk: &SimDisk) -> (PartitionLog, Arc<DeduplicationMemory>) {
    let (mut log, memory) = open(disk, 1 << 20);
    fill(&mut log);
    (log, memory)
}

/// Whether a retry is recognised; none if the log cannot tell.
fn knows(log: &mut PartitionLog, number: u32) -> Option<bool> {
    let batch = keyed(number);
    let mark = Mark::of(&Header::parse(&batch).unwrap(), &batch)
        .unwrap()
        .unwrap();
    let draft = Draft::new(log.producers().unwrap(), Timestamp(KEYS.into()));
    let is_known =
        matches!(draft.judge(&mark), Verdict::Again(it) if it.offset == Offset(number.into()));
    let is_open = !is_known && memory::may_be_omitted(&draft, &mark);
    (!memory::is_unreliable(&draft) && !is_open).then_some(is_known)
}

#[test]
fn keys_on_disk_take_little_memory_and_outlast_a_failed_read_and_a_restart() {
    let disk = SimDisk::default();
    let (mut log, memory) = filled(&disk);
    assert!((20..23).contains(&(memory.gauge().used() / KEYS as usize)));
    disk.set_faults(Faults {
        fail_read_after: Some(0),
        ..Faults::default()
    });
    assert_eq!(knows(&mut log, 100), None);
    disk.set_faults(Faults::default());
    assert_eq!(knows(&mut log, 100), Some(true));
    drop(log);
    assert_eq!(memory.gauge().used(), 0);
    let (mut log, _) = open(&disk, 1 << 20);
    assert!((0..=KEYS).all(|it| knows(&mut log, it) == Some(it < KEYS)));
}

#[test]
fn shrinking_forgets_only_keys_beyond_the_minimum_and_is_reported() {
    let (mut log, memory) = open_at(
        &SimDisk::default(),
        1 << 20,
        MINIMUM_MS + 1_001,
        Capacity::default(),
    );
    fill(&mut log);
    assert_eq!(memory.shortened_windows(memory.now()), []);
    log.shrink_producers(3_000);
    assert!(memory.gauge().used() <= 3_000);
    assert!((0..KEYS).all(|it| knows(&mut log, it) == Some(1_000 < it)));
    assert_eq!(
        memory.shortened_windows(memory.now()),
        [(Kind::Keys, MINIMUM_MS as u64 + 1)]
    );
    assert_eq!(memory.shortened_windows(Timestamp(90_000_000)), []);
}

#[test]
fn a_log_with_more_keys_than_fit_opens_with_the_newest_and_all_young_ones() {
    let disk = SimDisk::default();
    drop(filled(&disk));
    for (now, is_young) in [(5_000, true), (5_000_000, false)] {
        let (mut log, memory) = open_at(&disk, 24_000, now, Capacity::default());
        assert_eq!(
            [0, 1_300, 2_000].map(|it| knows(&mut log, it).unwrap()),
            [is_young, is_young, true]
        );
        assert!(memory.gauge().used() < 36_000);
        assert_eq!(memory.shortened_windows(memory.now()).is_empty(), is_young);
        let copy = log.shared.remembered_batches(log.log_end()).unwrap();
        assert!(log.producers().unwrap().len().1 <= copy.offsets.len());
    }
}

#[test]
fn a_small_topic_opens_with_all_its_keys_while_a_large_one_exceeds_the_budget() {
    let disk = SimDisk::default();
    let (log, memory) = filled(&disk);
    let budget = 4 * memory.gauge().used();
    drop(log);
    let clock = || Timestamp(5_000_000);
    let (shared, dir) = (Arc::new(disk.clone()), Path::new("/log"));
    let memory = DeduplicationMemory::new(budget, Capacity::default(), shared, dir, clock);
    let large = memory.host((TopicId(uuid::Uuid::max()), PARTITION), Default::default());
    assert!(large.charge(2 * budget).is_some());
    let files = FileCache::new(16).deduplicating_in(Some(memory));
    let mut log = open_with(&disk, &Arc::new(files), "/log", 200_000);
    assert_eq!(knows(&mut log, 0), Some(true));
}

#[test]
fn young_keys_beyond_a_snapshot_outlast_retention_and_restarts() {
    let (disk, capacity) = (
        SimDisk::default(),
        Capacity {
            producers: 10,
            keys: 200,
            ..Capacity::default()
        },
    );
    let open = |now| {
        let (mut log, _) = open_at(&disk, 1 << 20, now, capacity);
        log.publish(log.log_end());
        log
    };
    let expires = |log: &PartitionLog| log.expired((None, Some(1)), None, log.log_end()).is_some();
    fill(&mut open(5_000));
    assert!(expires(&open(MINIMUM_MS + 5_000)));
    let mut log = open(5_000);
    assert!(!expires(&log));
    assert!((0..=KEYS).all(|it| knows(&mut log, it) == Some(it < KEYS)));
    let first = Header {
        append_time: Timestamp(1),
        ..Header::parse(&keyed(0)).unwrap()
    };
    assert!(
        log.shared
            .remembered_batches(log.log_end())
            .unwrap()
            .contains(&first)
    );

    log.trim(log.log_end()).unwrap();
    assert_eq!(knows(&mut log, 0), Some(true));
}

/// A log whose extended snapshots hold 200 keys, and about 1,000 more when they leave the node.
fn open_extending(disk: &SimDisk) -> PartitionLog {
    let capacity = Capacity {
        keys: 200,
        overflow_bytes: 70_000,
        ..Capacity::default()
    };
    let (mut log, _) = open_at(disk, 1 << 20, 5_000, capacity);
    log.publish(log.log_end());
    log
}

#[test]
fn a_trimmed_log_opens_with_all_young_keys_and_takes_new_ones() {
    let disk = SimDisk::default();
    fill(&mut open_extending(&disk));
    for start in [KEYS - 1, KEYS] {
        let mut log = open_extending(&disk);
        let before = log.reader().stats().bytes;
        log.trim(Offset(start.into())).unwrap();
        assert!(log.reader().stats().bytes < before);
        drop(log);
        let mut log = open_extending(&disk);
        assert!((0..2 * KEYS).all(|it| knows(&mut log, it) == Some(it < KEYS)));
    }
}

#[test]
fn a_log_that_begins_behind_young_keys_takes_new_ones_and_none_of_those() {
    let (mut leader, disk) = (open_extending(&SimDisk::default()), SimDisk::default());
    fill(&mut leader);
    let end = leader.log_end();
    let inherited = leader.reader().producers_at(end).unwrap();
    assert!(inherited.len() < 110_000, "{}", inherited.len());
    open_extending(&disk).reset_to(end, &inherited).unwrap();
    let mut log = open_extending(&disk);
    assert!((0..KEYS).all(|it| knows(&mut log, it) != Some(false)));
    assert!((KEYS..2 * KEYS).all(|it| knows(&mut log, it) == Some(false)));
    assert_eq!(
        [0, 2_000, KEYS - 1].map(|it| knows(&mut log, it)),
        [Some(true), None, Some(true)]
    );
}

#[test]
fn the_largest_active_segment_is_sealed_when_the_indexes_take_too_much() {
    let (disk, gauge, mut files) = (SimDisk::default(), Gauge::new(1_000), FileCache::new(16));
    files.active_indexes = Some(Arc::new(gauge.clone()));
    let files = Arc::new(files);
    let [mut large, mut small] =
        ["/large", "/small"].map(|dir| open_with(&disk, &files, dir, 1 << 30));
    let segments_after = |log: &mut PartitionLog, batches| {
        for _ in 0..batches {
            let mut builder = BatchBuilder::default();
            builder.push(&Record::binary(vec![0; 5_000]), Timestamp(1));
            let batch = builder.build(Codec::None, Producer::default()).unwrap();
            log.append(vec![batch.bytes().as_ref().into()], EPOCH, Timestamp(1))
                .unwrap();
        }
        log.bound_index().unwrap();
        log.reader().stats().segments
    };
    assert_eq!(
        (
            segments_after(&mut large, 25),
            segments_after(&mut small, 5)
        ),
        (1, 1)
    );
    assert_eq!(segments_after(&mut large, 0), 2);
    assert!((1..gauge.size()).contains(&gauge.used()));
    drop((large, small));
    assert_eq!(gauge.used(), 0);
}
