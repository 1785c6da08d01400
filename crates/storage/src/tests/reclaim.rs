//! Retention by size within a segment, and the disk space of deleted records.

use super::sim::{Crash, Faults, Rng, SimDisk};
use super::upkeep::open;
use super::*;
use crate::inspect;
use pilgrimage_core::producer::{Draft, Verdict};
use pilgrimage_core::record::{Extension, Header, Key, Mark};

const KIB: u64 = 1024;
const ALL: Offset = Offset(u64::MAX);
const NOW: Timestamp = Timestamp(5_000);

/// About 8 KiB, of which a half can be compressed.
fn value(offset: u64) -> Bytes {
    let mut rng = Rng(offset);
    let noise = (0..500).flat_map(|_| rng.next().to_le_bytes());
    noise.chain([b'x'; 4_000]).collect()
}

fn keyed(offset: u64) -> BytesMut {
    let key = Some(Key {
        hash: u128::from(offset).to_le_bytes(),
        fingerprint: [1; 16],
        arrived: Timestamp(1),
    });
    let extension = Extension {
        key,
        ..Extension::default()
    };
    let mut builder = BatchBuilder::marked(0, extension);
    builder.push(&Record::binary(value(offset)), Timestamp(offset as i64));
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    BytesMut::from(batch.bytes().as_ref())
}

fn write(log: &mut PartitionLog, records: u64) {
    for _ in 0..records {
        let next = log.log_end().0;
        log.append(vec![keyed(next)], EPOCH, Timestamp(next as i64 + 1))
            .unwrap();
    }
    log.sync().unwrap();
    log.publish(log.log_end());
}

fn limited(bytes: u64) -> LogOptions {
    LogOptions {
        retention_bytes: Some(bytes),
        ..options()
    }
}

fn used(disk: &SimDisk) -> u64 {
    let (free, total) = disk.space(Path::new("/")).unwrap();
    total - free
}

fn leave_free(disk: &SimDisk, bytes: u64) -> Faults {
    let faults = Faults {
        quota: Some(used(disk) + bytes),
        ..Faults::default()
    };
    disk.set_faults(faults.clone());
    faults
}

fn assert_whole(log: &PartitionLog, end: u64) {
    let (reader, start) = (log.reader(), log.log_start());
    let expected: Vec<_> = (start.0..end).map(|it| (it, value(it))).collect();
    assert!(read_all(&reader) == expected, "from {start}");
    for time in start.0..end {
        let found = reader.offset_for_timestamp(Timestamp(time as i64)).unwrap();
        assert_eq!(found, Some((Offset(time), Timestamp(time as i64))));
    }
}

fn assert_sound_files(disk: &SimDisk) {
    for segment in inspect::verify(disk, Path::new("/log")).unwrap() {
        assert_eq!(segment.first_fault, None, "{}", segment.path.display());
    }
}

fn assert_knows_keys(log: &mut PartitionLog, offsets: std::ops::Range<u64>) {
    for offset in offsets {
        let batch = keyed(offset);
        let mark = Mark::of(&Header::parse(&batch).unwrap(), &batch).unwrap();
        let verdict = Draft::new(log.producers().unwrap(), NOW).judge(&mark.unwrap());
        let is_known = matches!(verdict, Verdict::Again(it) if it.offset == Offset(offset));
        assert!(is_known, "key {offset}");
    }
}

#[test]
fn retention_keeps_the_limit_and_little_more_whatever_the_segment_size() {
    const LIMIT: u64 = 1024 * KIB;
    for segment_bytes in [100 * KIB, LIMIT, 3 * LIMIT, 256 * LIMIT] {
        let disk = SimDisk::default();
        let options = LogOptions {
            segment_bytes,
            ..limited(LIMIT)
        };
        let (mut log, _) = open(&disk, options);
        write(&mut log, 130);
        for records in [0, 10, 3, 40, 7, 150, 1] {
            write(&mut log, records);
            log.enforce_retention(NOW, ALL).unwrap();
            let kept = (log.log_end().0 - log.log_start().0) * keyed(0).len() as u64;
            assert!(LIMIT - KIB <= kept, "{segment_bytes}: {kept}");
            let segments = disk.files().into_iter();
            let segments = segments.filter(|it| it.extension().is_some_and(|it| it == "log"));
            let bytes: usize = segments.map(|it| disk.bytes(&it).len()).sum();
            assert!(bytes as u64 <= LIMIT / 4 * 5, "{segment_bytes}: {bytes}");
        }
        let end = log.log_end().0;
        assert_whole(&log, end);
        assert_sound_files(&disk);
        drop(log);
        assert_knows_keys(&mut open(&disk, limited(LIMIT)).0, 0..end);
    }
}

#[test]
fn the_segment_of_an_older_version_stays_whole_until_it_is_full_or_the_disk_is() {
    for is_disk_full in [false, true] {
        let disk = SimDisk::default();
        let options = LogOptions {
            segment_bytes: 10 << 20,
            ..limited(256 * KIB)
        };
        let (mut log, _) = open(&disk, options.clone());
        write(&mut log, 500);
        log.close().unwrap();
        let (mut log, _) = open(&disk, options);
        log.spare_segment_begun_by(Some(Timestamp(500)));
        // Beyond the size at which a limit seals other segments.
        write(&mut log, 700);
        log.enforce_retention(NOW, ALL).unwrap();
        assert_eq!(log.log_start(), Offset(0));
        match is_disk_full {
            true => drop(leave_free(&disk, 512 * KIB)),
            false => write(&mut log, 200),
        }
        log.enforce_retention(NOW, ALL).unwrap();
        assert!(log.log_end().0 - log.log_start().0 < 50, "{is_disk_full}");
        assert_whole(&log, log.log_end().0);
    }
}

#[test]
fn a_large_limit_shortens_segments_so_that_none_is_split() {
    let mut options = limited(80 << 20);
    assert_eq!(options.segment_limit(), 10 << 20);
    assert_eq!(options.allowed_excess(), Some(10 << 20));
    options.segment_bytes = 4096;
    assert_eq!(options.segment_limit(), 4096);
    assert_eq!(limited(1).segment_limit(), 8 << 20);
}

#[test]
fn a_lowered_limit_stops_at_what_a_queue_needs_and_then_goes_on() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, options());
    write(&mut log, 100);
    log.set_options(limited(100 * KIB));
    log.enforce_retention(NOW, Offset::ZERO).unwrap();
    assert_eq!(log.log_start(), Offset::ZERO);
    let mut bytes = log.reader().stats().bytes;
    for (keep, start) in [(Offset(40), Offset(40)), (ALL, Offset(84))] {
        bytes -= log.enforce_retention(NOW, keep).unwrap().bytes;
        let reader = log.reader();
        assert_eq!((reader.log_start(), reader.stats().bytes), (start, bytes));
        assert_whole(&log, 100);
    }
    assert!(bytes < 164 * KIB, "{bytes}");
}

#[test]
fn a_trim_frees_a_full_disk_also_if_more_stays_than_goes() {
    for (free, start) in [(0, 30), (0, 99), (0, 100), (20 * KIB, 30), (60 * KIB, 90)] {
        let disk = SimDisk::default();
        let (mut log, _) = open(&disk, options());
        write(&mut log, 100);
        // Reserved space would be room.
        log.close().unwrap();
        let (mut log, _) = open(&disk, options());
        leave_free(&disk, free);
        log.trim_as_follower(Offset(start)).unwrap();
        log.reclaim().unwrap();
        assert_eq!(log.reader().replica_start(), Offset(start));
        let kept = (100 - start) * keyed(0).len() as u64;
        assert!(used(&disk) < kept + 32 * KIB, "{free}, {start}");
        assert_sound_files(&disk);
        write(&mut log, 1);
        drop(log);
        let (mut log, recovery) = open(&disk, options());
        assert_eq!(recovery.corrupt, []);
        assert_whole(&log, 101);
        assert_knows_keys(&mut log, 0..101);
    }
}

#[test]
fn a_full_disk_allows_less_excess() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, limited(1024 * KIB));
    write(&mut log, 142);
    log.enforce_retention(NOW, ALL).unwrap();
    assert_eq!(log.log_start(), Offset::ZERO);
    leave_free(&disk, 0);
    log.enforce_retention(NOW, ALL).unwrap();
    assert_eq!(log.reader().replica_start(), Offset(13));
    assert_whole(&log, 142);
}

#[test]
fn a_small_trim_copies_nothing_while_the_disk_has_room() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, options());
    write(&mut log, 300);
    for (start, stored_from) in [(140, 0), (160, 160)] {
        log.trim(Offset(start)).unwrap();
        log.reclaim().unwrap();
        assert_eq!(log.reader().replica_start(), Offset(stored_from));
    }
}

#[test]
fn a_new_follower_copies_a_log_that_was_split() {
    let (mut leader, _) = open(&SimDisk::default(), limited(200 * KIB));
    write(&mut leader, 60);
    leader.enforce_retention(NOW, ALL).unwrap();
    write(&mut leader, 2);
    let (reader, start) = (leader.reader(), leader.reader().replica_start());
    assert!(Offset::ZERO < start);
    let (mut follower, _) = open(&SimDisk::default(), options());
    let producers = reader.producers_at(start).unwrap();
    follower.reset_to(start, &producers).unwrap();
    while follower.log_end() < leader.log_end() {
        let batches = reader.read_replica(follower.log_end(), 20_000).unwrap();
        assert!(!batches.begins_chain);
        follower.append_replicated(batches, NOW).unwrap();
    }
    follower.publish(ALL);
    assert_whole(&follower, 62);
    assert_knows_keys(&mut follower, 0..62);
}

#[test]
fn a_corrupt_batch_is_kept_for_a_repair_and_costs_no_other() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, options());
    write(&mut log, 60);
    log.close().unwrap();
    let path = Path::new("/log/00000000000000000000.log");
    let mut bytes = disk.bytes(path);
    bytes[50 * keyed(0).len() + 4_000] ^= 1;
    disk.replace_bytes(path, bytes);
    let (mut log, _) = open(&disk, limited(200 * KIB));
    log.enforce_retention(NOW, ALL).unwrap();
    let reader = log.reader();
    assert_eq!(reader.replica_start(), Offset(34));
    let unreadable = (34..60).filter(|it| reader.read(Offset(*it), 1).is_err());
    assert_eq!(unreadable.collect::<Vec<_>>(), [50]);
    let mut survey = reader.survey(Offset(50)).unwrap().unwrap();
    assert_eq!(survey.damages()[0].offsets(), Offset(50)..Offset(51));
}

#[test]
fn a_reader_never_fails_beside_a_split() {
    let (mut log, _) = open(&SimDisk::default(), options());
    write(&mut log, 200);
    log.set_options(limited(512 * KIB));
    let reader = log.reader();
    let expected: Vec<_> = (150..200).map(|it| (it, value(it))).collect();
    std::thread::scope(|scope| {
        let split = scope.spawn(|| log.enforce_retention(NOW, ALL).unwrap());
        while !split.is_finished() {
            assert!(read_from(&reader, Offset(150), 30_000) == expected);
        }
    });
    assert!(Offset(130) < reader.replica_start());
}

/// Cuts the power at every step of freeing 20 of 40 records, and lets the next start finish the work.
fn crash_during_split(is_recompressed: bool, free: Option<u64>) {
    let options = LogOptions {
        compression: Compression::Zstd,
        ..limited(512 * KIB)
    };
    let prepared = SimDisk::default();
    let (mut log, _) = open(&prepared, options.clone());
    write(&mut log, 40);
    if is_recompressed {
        log.seal_now().unwrap();
        let done = log.recompression_candidate().unwrap().run().unwrap();
        log.install(done.unwrap()).unwrap();
    }
    log.trim(Offset(20)).unwrap();
    log.close().unwrap();
    for at in 0.. {
        let disk = prepared.crash(Crash::KeepAll);
        let (mut log, _) = open(&disk, options.clone());
        let faults = free.map_or_else(Faults::default, |free| leave_free(&disk, free));
        let before = disk.changes();
        disk.set_faults(Faults {
            halt_after: Some(at),
            ..faults
        });
        let _ = log.reclaim();
        if disk.changes() - before <= at {
            assert!(2 < log.reader().stats().segments, "one piece is too few");
            return;
        }
        let modes = [Crash::DropAll, Crash::KeepAll, Crash::RandomSubset(at)];
        let mut found: Vec<_> = modes.into_iter().map(|it| disk.crash(it)).collect();
        // Only the process dies at first, and the power goes after the next start.
        disk.set_faults(Faults::default());
        drop(open(&disk, options.clone()));
        found.push(disk.crash(Crash::RandomSubset(at + 1)));
        for disk in found {
            let (mut log, recovery) = open(&disk, options.clone());
            assert_eq!((log.log_start(), recovery.corrupt), (Offset(20), vec![]));
            assert_whole(&log, 40);
            // A hole takes the keys of deleted records with it until the next snapshot is durable.
            assert_knows_keys(&mut log, free.map_or(0, |_| 20)..40);
            log.reclaim().unwrap();
            assert_eq!(log.reader().replica_start(), Offset(20), "{at}");
            assert_whole(&log, 40);
            assert_sound_files(&disk);
        }
    }
}

#[test]
fn a_crash_during_a_split_loses_nothing() {
    crash_during_split(false, None);
}

#[test]
fn a_crash_during_the_split_of_a_rewritten_segment_loses_nothing() {
    crash_during_split(true, None);
}

#[test]
fn a_crash_during_a_split_on_a_full_disk_loses_nothing() {
    crash_during_split(false, Some(0));
}
