//! Readers see no part of a transaction before somebody says that all of it is there, whatever is
//! appended behind it, cut, copied, or left by a power cut (invariants 27 and 28).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::replica::follow;
use super::sim::{Crash, Rng, SimDisk};
use super::*;
use pilgrimage_core::record::{Extension, Key, PartOf};

const DIR: &str = "/log";

fn open(disk: &SimDisk, options: &LogOptions) -> PartitionLog {
    open_on(Arc::new(disk.clone()), Path::new(DIR), options.clone()).0
}

fn of(number: u8) -> PartOf {
    PartOf {
        coordinator: Partition(u32::from(number % 3)),
        transaction: u128::from_le_bytes([number; 16]),
    }
}

/// A batch of a few records under a key, as a part of a transaction or as all of it.
fn keyed(number: u8, part: bool) -> BytesMut {
    let extension = Extension {
        key: Some(Key {
            hash: [number; 16],
            fingerprint: [1; 16],
            arrived: Timestamp(0),
        }),
        part: part.then(|| of(number).coordinator),
        ..Extension::default()
    };
    let mut builder = BatchBuilder::marked(0, extension);
    for _ in 0..=number % 3 {
        builder.push(&Record::binary(vec![number; 60]), Timestamp(0));
    }
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    BytesMut::from(batch.bytes().as_ref())
}

/// Where readers are stopped, as the model has it and as the log says; and that they are.
fn check(log: &PartitionLog, open: &BTreeMap<Offset, u8>) {
    let reader = log.reader();
    let first = open.keys().next().copied();
    let first = first.unwrap_or(reader.high_watermark());
    let end = first.min(reader.high_watermark());
    assert_eq!(reader.last_stable_offset(), end);
    let mut next = reader.log_start();
    while next < end {
        let read = reader.read(next, 500).unwrap();
        next = split_batches(read)
            .unwrap()
            .last()
            .unwrap()
            .header
            .end_offset();
    }
    assert_eq!(next, end);
    for beyond in [end, reader.high_watermark()] {
        assert!(reader.read(beyond, 500).unwrap().is_empty());
    }
}

#[test]
fn no_reader_passes_an_open_part_whatever_happens_to_the_log() {
    for replicated in [false, true] {
        for seed in 0..30 {
            let mut rng = Rng(seed);
            let disk = SimDisk::default();
            let options = LogOptions {
                replicated,
                ..small_segments(1_500)
            };
            let mut disk = disk;
            let mut log = self::open(&disk, &options);
            let mut parts = BTreeMap::new();
            for number in 0..120u8 {
                match rng.below(9) {
                    0..=2 => {
                        parts.insert(log.log_end(), number);
                        log.append(vec![keyed(number, true)], EPOCH, Timestamp(0))
                            .unwrap();
                    }
                    3 | 4 => {
                        log.append(vec![keyed(number, false)], EPOCH, Timestamp(0))
                            .unwrap();
                    }
                    5 => {
                        let complete: Vec<u8> = parts
                            .values()
                            .copied()
                            .filter(|_| rng.below(2) == 0)
                            .collect();
                        parts.retain(|_, number| !complete.contains(number));
                        let complete: Vec<_> = complete.into_iter().map(of).collect();
                        log.reader().close_parts(|part| complete.contains(part));
                    }
                    6 => {
                        let to = Offset(log.log_end().0.saturating_sub(rng.below(5)));
                        let end = log.truncate(to).unwrap();
                        parts.split_off(&end);
                    }
                    7 => {
                        let kept = log.sync().unwrap();
                        log.publish(kept);
                        match rng.below(2) {
                            0 => log.close().unwrap(),
                            _ => {
                                drop(log);
                                disk = disk.crash(Crash::DropAll);
                            }
                        }
                        log = self::open(&disk, &options);
                        log.publish(kept);
                        // Nobody wrote down which are complete: those are asked for again.
                        let reader = log.reader();
                        let found = reader.open_parts();
                        assert!(parts.values().all(|number| found.contains(&of(*number))));
                        let open =
                            |part: &PartOf| parts.values().any(|number| of(*number) == *part);
                        let complete: Vec<_> =
                            found.into_iter().filter(|part| !open(part)).collect();
                        reader.close_parts(|part| complete.contains(part));
                    }
                    _ => {
                        let end = log.sync().unwrap();
                        log.publish(end);
                    }
                }
                check(&log, &parts);
            }
        }
    }
}

#[test]
fn a_copy_knows_the_open_parts_of_the_log_that_it_copies() {
    let options = LogOptions {
        replicated: true,
        ..small_segments(1_500)
    };
    let disks = [SimDisk::default(), SimDisk::default()];
    let [mut leader, mut copy] = [0, 1].map(|at| open(&disks[at], &options));
    for number in 0..40 {
        leader
            .append(vec![keyed(number, number % 4 == 1)], EPOCH, Timestamp(0))
            .unwrap();
    }
    leader.sync().unwrap();
    leader.publish(leader.log_end());
    follow(&mut leader, &mut copy, 700);
    copy.publish(copy.log_end());
    assert_eq!(copy.reader().open_parts(), leader.reader().open_parts());
    assert_eq!(copy.reader().open_parts().len(), 10);
    assert!(copy.reader().close_parts(|part| *part == of(1)));
    // The one behind it was waited for already.
    assert!(!copy.reader().close_parts(|part| *part == of(9)));
    assert_eq!(copy.reader().open_parts().len(), 8);
}

#[test]
fn deleted_parts_hold_nobody_up() {
    let disk = SimDisk::default();
    let mut log = open(&disk, &small_segments(1_500));
    log.append(vec![keyed(1, true), keyed(2, false)], EPOCH, Timestamp(0))
        .unwrap();
    let end = log.sync().unwrap();
    log.publish(end);
    // Nobody may delete what nobody could read.
    assert_eq!(log.trim(end).unwrap(), Offset::ZERO);
    log.reader().close_parts(|part| *part == of(1));
    assert_eq!(log.trim(end).unwrap(), end);
    assert_eq!(log.reader().last_stable_offset(), end);
}
