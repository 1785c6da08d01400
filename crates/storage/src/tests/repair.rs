//! Damage that other copies make good: afterwards the files are what they were.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::replica::{follow, open, replicated, stored};
use super::sim::{Crash, Faults, Rng, SimDisk};
use super::*;
use crate::{Damage, Gap, ReadError, inspect, loss_is_known};
use pilgrimage_core::record::Header;

const DIR: &str = "/log";
const SEGMENT: u64 = 1_500;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The segments, without the space that is reserved behind them.
fn files(disk: &SimDisk) -> Files {
    let files = disk.files().into_iter();
    let logs = files.filter(|path| path.extension().is_some_and(|end| end == "log"));
    let data = logs.map(|path| {
        let mut bytes = disk.bytes(&path);
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
        bytes.truncate(end);
        (path, bytes)
    });
    data.collect()
}

fn append(log: &mut PartitionLog, range: Range<u8>) {
    for i in range {
        let value = vec![b'a' + i % 26; 40 + 9 * usize::from(i % 24)];
        let group = vec![batch_at(&[value, vec![i]], i.into())];
        log.append(
            group,
            LeaderEpoch(1 + u32::from(i) / 9),
            Timestamp(i64::from(i) * 60),
        )
        .unwrap();
        log.sync().unwrap();
        log.publish(log.log_end());
    }
}

/// A log with a few small segments, the last of them growing, and `count` copies of it.
fn copies(count: usize) -> Vec<SimDisk> {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, replicated(SEGMENT));
    append(&mut log, 0..24);
    log.close().unwrap();
    (0..count).map(|_| disk.crash(Crash::KeepAll)).collect()
}

/// Asks one copy after the other for what is missing, as nodes ask each other.
fn gather(damage: &mut Damage, others: &[LogReader]) {
    while !damage.wanted().is_empty() {
        let wanted = damage.wanted();
        let answers = others
            .iter()
            .map(|copy| copy.read_intact(wanted.clone(), 700).unwrap());
        let answers: Vec<Bytes> = answers.filter(|answer| !answer.is_empty()).collect();
        if answers.iter().any(|answer| damage.offer(answer.clone())) {
            continue;
        }
        let bases = answers
            .iter()
            .map(|answer| Header::parse(answer).unwrap().base_offset);
        let later = bases.filter(|base| wanted.start < *base).min();
        damage.pass(later.map_or(wanted.end, |later| later.min(wanted.end)));
    }
}

/// Mends every segment that is damaged; returns the records that nobody has.
fn heal(log: &mut PartitionLog, others: &[LogReader]) -> Vec<Range<Offset>> {
    let reader = log.reader();
    let (mut at, mut lost) = (reader.replica_start(), Vec::new());
    while at < reader.log_end() {
        let mut survey = reader.survey(at).unwrap().unwrap();
        at = survey.all().end;
        survey
            .damages()
            .iter_mut()
            .for_each(|damage| gather(damage, others));
        let before = survey.damages().iter().map(Damage::offsets).collect();
        match survey.mend().unwrap() {
            None => lost.extend::<Vec<_>>(before),
            Some(mended) => {
                lost.extend(mended.left().iter().map(Damage::offsets));
                assert!(log.install_mended(mended).unwrap());
            }
        }
    }
    lost
}

/// How many pieces of segments are kept for inspection.
fn quarantined(disk: &SimDisk) -> usize {
    let files = disk.files().into_iter();
    files
        .filter(|path| path.extension().is_some_and(|end| end == "damaged"))
        .count()
}

fn each(ranges: &[Range<Offset>]) -> Vec<u64> {
    ranges
        .iter()
        .flat_map(|range| range.start.0..range.end.0)
        .collect()
}

fn flip(disk: &SimDisk, path: &Path, at: usize) {
    let mut bytes = disk.bytes(path);
    bytes[at] ^= 1 << (at % 8);
    disk.replace_bytes(path, bytes);
}

#[test]
fn one_flipped_bit_anywhere_is_made_good_by_another_copy() {
    let disks = copies(1);
    let good = files(&disks[0]);
    let (mut other, _) = open(&disks[0], replicated(SEGMENT));
    other.publish(other.log_end());
    for (path, bytes) in &good {
        for at in (0..bytes.len()).step_by(7) {
            for running in [false, true] {
                let context = format!("{} at {at}, running {running}", path.display());
                let disk = disks[0].crash(Crash::KeepAll);
                let mut log = running.then(|| open(&disk, replicated(SEGMENT)).0);
                flip(&disk, path, at);
                let log = log.get_or_insert_with(|| open(&disk, replicated(SEGMENT)).0);
                let digest = |log: &PartitionLog| {
                    let digest = log.reader().digest(Offset(0), log.log_end(), 1 << 20);
                    digest.ok()
                };
                assert_eq!(digest(log), None, "{context}: it is found");
                assert_eq!(heal(log, &[other.reader()]), [], "{context}");
                assert_eq!(files(&disk), good, "{context}");
                log.publish(log.log_end());
                assert_eq!(digest(log), digest(&other), "{context}");
                assert_eq!(quarantined(&disk), usize::from(64 <= at), "{context}");
                // And the log goes on.
                append(log, 24..26);
                let (on, recovery) = open(&disk.crash(Crash::DropAll), replicated(SEGMENT));
                assert_eq!(
                    (on.log_end(), recovery.corrupt),
                    (Offset(52), vec![]),
                    "{context}"
                );
            }
        }
    }
}

#[test]
fn a_copy_that_was_killed_and_damaged_becomes_what_its_leader_is() {
    let leader = SimDisk::default();
    let (mut leads, _) = open(&leader, replicated(SEGMENT));
    append(&mut leads, 0..24);
    // The checkpoint lags behind: the end of the log has to be read, and nothing vouches for it.
    let killed = leader.crash(Crash::KeepAll);
    let good = files(&killed);
    let mut lossy = 0;
    let (path, bytes) = good.last_key_value().unwrap();
    for at in 64..bytes.len() {
        let disk = killed.crash(Crash::KeepAll);
        flip(&disk, path, at);
        let (_, recovery) = open(&disk, replicated(SEGMENT));
        lossy += usize::from(recovery.lossy);
        // It ends before it has told anybody.
        let disk = disk.crash(Crash::DropAll);
        let (mut log, again) = open(&disk, replicated(SEGMENT));
        assert_eq!(again.lossy, recovery.lossy, "{at}");
        loss_is_known(&disk, Path::new(DIR)).unwrap();
        assert_eq!(
            recovery.lossy,
            recovery.truncated_bytes != 0,
            "{at}: {recovery:?}"
        );
        assert_eq!(heal(&mut log, &[leads.reader()]), [], "{at}");
        follow(&mut leads, &mut log, 1 << 20);
        assert_eq!(files(&disk), good, "{at}");
        let (_, known) = open(&disk.crash(Crash::KeepAll), replicated(SEGMENT));
        assert!(!known.lossy, "{at}");
    }
    assert!(
        0 < lossy,
        "what was acknowledged last can be cut off, and is known to be missing"
    );
}

#[test]
fn what_is_damaged_on_every_copy_costs_nothing_else() {
    let good = copies(1);
    let batches = stored(&open(&good[0], replicated(SEGMENT)).0);
    let all = files(&good[0]);
    for seed in 0..if cfg!(debug_assertions) { 60 } else { 600 } {
        let mut rng = Rng(seed);
        let disks = copies(3);
        // Each batch is damaged on no copy, on one, on two, or on all.
        let mut lost = Vec::new();
        for batch in &batches {
            let hit = rng.below(9) as usize;
            let victims: Vec<usize> = match hit {
                0..3 => vec![hit],
                3..6 => vec![hit - 3, (hit - 2) % 3],
                6 => vec![0, 1, 2],
                _ => vec![],
            };
            if victims.len() == 3 {
                lost.push(batch.header.base_offset..batch.header.end_offset());
            }
            for victim in victims {
                let holds = |bytes: &[u8]| {
                    let all = batch.bytes();
                    bytes.windows(all.len()).position(|window| window == all)
                };
                let (path, at) = all
                    .iter()
                    .find_map(|(path, bytes)| Some((path, holds(bytes)?)))
                    .unwrap();
                let within = rng.below(batch.bytes().len() as u64) as usize;
                flip(&disks[victim], path, at + within);
            }
        }
        let mut logs: Vec<PartitionLog> = disks
            .iter()
            .map(|disk| open(disk, replicated(SEGMENT)).0)
            .collect();
        let readers: Vec<LogReader> = logs.iter().map(PartitionLog::reader).collect();
        for (own, log) in logs.iter_mut().enumerate() {
            let others = (0..3).filter(|other| *other != own);
            let others: Vec<LogReader> = others.map(|other| readers[other].clone()).collect();
            assert_eq!(each(&heal(log, &others)), each(&lost), "{seed} {own}");
            for batch in &batches {
                let offsets = batch.header.base_offset..batch.header.end_offset();
                let read = log.reader().read(offsets.start, 1);
                if lost.contains(&offsets) {
                    assert!(
                        matches!(read, Err(ReadError::Corrupt { .. })),
                        "{seed}: {read:?}"
                    );
                } else {
                    assert_eq!(&read.unwrap(), batch.bytes(), "{seed} {own} {offsets:?}");
                }
            }
            if lost.is_empty() {
                assert_eq!(files(&disks[own]), all, "{seed} {own}");
            }
        }
    }
}

/// Lets the power go at any moment of `change`: each file is found as it was before or after, and
/// what `change` does when it is tried again is the same.
fn at_every_moment(disk: &SimDisk, change: impl Fn(&SimDisk), check: impl Fn(&SimDisk, &str)) {
    let whole = disk.crash(Crash::KeepAll);
    change(&whole);
    check(&whole, "without a crash");
    for moment in 0..whole.changes() {
        for mode in [
            Crash::DropAll,
            Crash::KeepAll,
            Crash::RandomSubset(moment),
            Crash::Tear512(moment),
        ] {
            let torn = disk.crash(Crash::KeepAll);
            torn.set_faults(Faults {
                halt_after: Some(moment),
                ..Faults::default()
            });
            change(&torn);
            let found = torn.crash(mode);
            let context = format!("{mode:?} after {moment} changes");
            for (path, bytes) in files(&found) {
                let either = [&files(disk), &files(&whole)].map(|files| files[&path].clone());
                assert!(either.contains(&bytes), "{context}: {}", path.display());
            }
            change(&found);
            check(&found, &context);
        }
    }
}

#[test]
fn the_power_goes_at_any_moment_of_a_repair_and_nothing_is_lost() {
    let disks = copies(2);
    let good = files(&disks[0]);
    let (other, _) = open(&disks[0], replicated(SEGMENT));
    for path in [
        good.first_key_value().unwrap().0,
        good.last_key_value().unwrap().0,
    ] {
        let damaged = disks[1].crash(Crash::KeepAll);
        flip(&damaged, path, 400);
        let repair = |disk: &SimDisk| {
            let log = PartitionLog::open(
                std::sync::Arc::new(disk.clone()),
                std::sync::Arc::new(FileCache::new(4)),
                Path::new(DIR),
                TOPIC,
                PARTITION,
                replicated(SEGMENT),
            );
            let Ok((mut log, _)) = log else { return };
            let Ok(Some(mut survey)) = log.reader().survey(log.reader().replica_start()) else {
                return;
            };
            if !survey.is_damaged() {
                let last = Offset(log.log_end().0 - 1);
                let Ok(Some(found)) = log.reader().survey(last) else {
                    return;
                };
                survey = found;
            }
            survey
                .damages()
                .iter_mut()
                .for_each(|damage| gather(damage, &[other.reader()]));
            if let Ok(Some(mended)) = survey.mend() {
                let _ = log.install_mended(mended);
            }
        };
        at_every_moment(&damaged, repair, |disk, context| {
            assert_eq!(files(disk), good, "{context}");
        });
    }
}

#[test]
fn appends_go_on_while_the_segment_they_go_to_is_mended() {
    let disks = copies(2);
    let path = files(&disks[0]).into_keys().last().unwrap();
    let logs = disks.iter().map(|disk| open(disk, replicated(SEGMENT)).0);
    let mut logs: Vec<PartitionLog> = logs.collect();
    flip(&disks[1], &path, 300);
    let other = logs[0].reader();
    let log = &mut logs[1];
    let mut survey = log.reader().survey(Offset(47)).unwrap().unwrap();
    survey
        .damages()
        .iter_mut()
        .for_each(|damage| gather(damage, std::slice::from_ref(&other)));
    // One into the same segment, not synced; and some that make it roll.
    log.append(vec![batch(&["more"])], LeaderEpoch(9), Timestamp(1 << 20))
        .unwrap();
    let mended = survey.mend().unwrap().unwrap();
    assert!(log.install_mended(mended).unwrap());
    append(log, 200..210);
    let found = disks[1].crash(Crash::DropAll);
    let (log, recovery) = open(&found, replicated(SEGMENT));
    assert_eq!((log.log_end(), recovery.corrupt), (Offset(69), vec![]));
    assert_eq!(stored(&log), stored(&logs[1]));
    assert_eq!(stored(&log)[..24], stored(&logs[0]));
}

#[test]
fn a_segment_that_was_cut_off_or_deleted_meanwhile_stays_so() {
    let disks = copies(2);
    let (other, _) = open(&disks[0], replicated(SEGMENT));
    let paths: Vec<PathBuf> = files(&disks[0]).into_keys().collect();
    for (path, at, cut) in [
        (&paths[1], 20, Some(Offset(0))),
        (&paths[1], 20, Some(Offset(18))),
    ] {
        let disk = disks[1].crash(Crash::KeepAll);
        flip(&disk, path, 100);
        let (mut log, _) = open(&disk, replicated(SEGMENT));
        let mut survey = log.reader().survey(Offset(at)).unwrap().unwrap();
        survey
            .damages()
            .iter_mut()
            .for_each(|damage| gather(damage, &[other.reader()]));
        let mended = survey.mend().unwrap();
        log.truncate(cut.unwrap()).unwrap();
        let before = files(&disk);
        if let Some(mended) = mended {
            assert!(!log.install_mended(mended).unwrap());
        }
        assert_eq!(files(&disk), before);
    }
}

#[test]
fn whatever_a_segment_file_lacks_is_put_back() {
    let disks = copies(1);
    let (other, _) = open(&disks[0], replicated(SEGMENT));
    let good = files(&disks[0]);
    let paths: Vec<&PathBuf> = good.keys().collect();
    let harm = |path: &Path, harm: &dyn Fn(&mut Vec<u8>)| {
        let disk = disks[0].crash(Crash::KeepAll);
        let mut bytes = disk.bytes(path);
        harm(&mut bytes);
        disk.replace_bytes(path, bytes);
        let (mut log, _) = open(&disk, replicated(SEGMENT));
        assert_eq!(heal(&mut log, &[other.reader()]), [], "{}", path.display());
        (disk, log)
    };
    for path in &paths {
        // The segment's header and its first batches.
        let (disk, _) = harm(path, &|bytes| bytes[..512].fill(0));
        assert_eq!(files(&disk), good);
    }
    for path in &paths[..paths.len() - 1] {
        for len in [0, 64, 200, 900] {
            let (disk, _) = harm(path, &|bytes| bytes.truncate(len));
            assert_eq!(files(&disk), good, "cut to {len}");
        }
    }
    // Records of a file that is gone are put behind those before them.
    let disk = disks[0].crash(Crash::KeepAll);
    Disk::remove(&disk, paths[2]).unwrap();
    let (mut log, _) = open(&disk, replicated(SEGMENT));
    assert_eq!(heal(&mut log, &[other.reader()]), []);
    assert_eq!(stored(&log), stored(&other));
}

#[test]
fn what_the_disk_cannot_read_is_damage_like_any_other() {
    let disks = copies(2);
    let (other, _) = open(&disks[0], replicated(SEGMENT));
    let good = files(&disks[0]);
    let (mut log, _) = open(&disks[1], replicated(SEGMENT));
    disks[1].set_faults(Faults {
        unreadable: Some((files(&disks[1]).into_keys().next().unwrap(), 300..700)),
        ..Faults::default()
    });
    let mut survey = log.reader().survey(Offset(0)).unwrap().unwrap();
    survey
        .damages()
        .iter_mut()
        .for_each(|damage| gather(damage, &[other.reader()]));
    disks[1].set_faults(Faults::default());
    assert_eq!(survey.damages().len(), 1);
    let mended = survey.mend().unwrap().unwrap();
    assert!(log.install_mended(mended).unwrap());
    assert_eq!(files(&disks[1]), good);
}

#[test]
fn a_segments_own_header_is_written_anew_without_any_other_copy() {
    let disk = SimDisk::default();
    let zstd = LogOptions {
        compression: Compression::Zstd,
        ..small_segments(SEGMENT)
    };
    let (mut log, _) = open(&disk, zstd.clone());
    append(&mut log, 0..24);
    let rewritten = log.recompression_candidate().unwrap().run().unwrap();
    assert_ne!(log.install(rewritten.unwrap()).unwrap(), 0);
    log.close().unwrap();
    for path in files(&disk).keys() {
        flip(&disk, path, 45);
    }
    let faults = || {
        let reports = inspect::verify(&disk, Path::new(DIR)).unwrap();
        reports.iter().map(|report| report.faults).sum::<u64>()
    };
    assert_ne!(faults(), 0);
    let (mut log, _) = open(&disk, zstd);
    assert_eq!(heal(&mut log, &[]), []);
    assert_eq!(faults(), 0);
}

#[test]
fn what_does_not_fit_between_its_neighbours_is_not_taken() {
    let history = |odd: u8| {
        let disk = SimDisk::default();
        let (mut log, _) = open(&disk, replicated(1 << 20));
        for i in 0..6 {
            let value = if i == odd { "other" } else { "value" };
            log.append(vec![batch(&[value])], EPOCH, Timestamp(0))
                .unwrap();
        }
        log.sync().unwrap();
        (disk, log)
    };
    let ((disk, log), (_, other)) = (history(9), history(3));
    let path = files(&disk).into_keys().next().unwrap();
    let batches = stored(&log);
    let position = |n: usize| 64 + n * batches[0].bytes().len();
    flip(&disk, &path, position(3) + 130);
    let mut survey = log.reader().survey(Offset(0)).unwrap().unwrap();
    let [damage] = survey.damages() else {
        panic!("one batch is damaged")
    };
    assert_eq!(damage.offsets(), Offset(3)..Offset(4));
    let theirs = stored(&other);
    // It follows what is before the damage, and what is behind does not follow it.
    assert_eq!(theirs[3].header.prev_crc, batches[3].header.prev_crc);
    for wrong in [&theirs[3], &theirs[4], &batches[2], &batches[4]] {
        assert!(!damage.offer(wrong.bytes().clone()));
    }
    assert!(damage.offer(batches[3].bytes().clone()));
}

#[test]
fn a_copy_that_went_on_behind_a_gap_lacks_that_alone_and_can_be_mended() {
    let (mut leader, _) = open(&copies(1)[0], replicated(SEGMENT));
    leader.publish(leader.log_end());
    let all = stored(&leader);
    for header in all.iter().map(|batch| &batch.header) {
        let lost = header.base_offset..header.end_offset();
        let gap = Gap {
            end: lost.end,
            epoch: header.leader_epoch,
        };
        let disk = SimDisk::default();
        let (mut log, _) = open(&disk, replicated(SEGMENT));
        while log.log_end() < lost.start {
            let read = leader.reader().read_replica(log.log_end(), 1).unwrap();
            log.append_replicated(read, Timestamp(0)).unwrap();
        }
        log.pass_gap(gap, &[]).unwrap();
        let (mut log, recovery) = open(&disk.crash(Crash::DropAll), replicated(SEGMENT));
        assert_eq!(
            (
                log.log_start(),
                log.log_end(),
                log.last_epoch(),
                recovery.lossy
            ),
            (Offset::ZERO, gap.end, Some(gap.epoch), false)
        );
        // A reign that was never committed comes and goes behind it.
        log.publish(gap.end);
        log.append(vec![batch(&["x"])], LeaderEpoch(99), Timestamp(9_000))
            .unwrap();
        assert_eq!(
            log.end_offset_for_epoch(gap.epoch).unwrap(),
            Some((gap.epoch, gap.end))
        );
        assert_eq!(log.truncate(gap.end).unwrap(), gap.end);
        assert_eq!(log.last_epoch(), Some(gap.epoch));
        follow(&mut leader, &mut log, 700);
        assert_eq!(log.epochs().unwrap(), leader.epochs().unwrap());
        log.publish(log.log_end());
        let read = log.reader().read(lost.start, 700);
        assert!(matches!(read, Err(ReadError::Corrupt { offset }) if offset == lost.start));
        assert_eq!(heal(&mut log, &[]), [lost]);
        assert_eq!(heal(&mut log, &[leader.reader()]), []);
        assert_eq!(read_all(&log.reader()), read_all(&leader.reader()));
    }
}

#[test]
fn s2_a_copy_with_an_empty_sector_in_front_of_sound_batches_may_have_lost_records() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, replicated(1 << 20));
    for _ in 0..8 {
        // All at one time: no checkpoint tells of any but the first.
        log.append(
            vec![batch_at(&[[7; 1_000]], 0)],
            LeaderEpoch(1),
            Timestamp(0),
        )
        .unwrap();
        log.sync().unwrap();
    }
    let disk = disk.crash(Crash::KeepAll);
    let (path, mut bytes) = files(&disk).pop_last().unwrap();
    bytes[4_096..4_608].fill(0);
    disk.replace_bytes(&path, bytes);
    let (_, recovery) = open(&disk, replicated(1 << 20));
    assert_eq!((recovery.log_end, recovery.lossy), (Offset(3), true));
}
