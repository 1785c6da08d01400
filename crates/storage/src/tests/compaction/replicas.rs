//! Replicas that rewrite at different times, and copy from and repair one another.

use super::*;
use crate::Horizon;
use crate::segment::SegmentHeader;
use pilgrimage_core::record::Batch;

/// Makes up to `fetches` fetches. Returns whether the follower had to discard its log.
pub(super) fn catch_up(leader: &PartitionLog, log: &mut PartitionLog, fetches: u64) -> bool {
    let (source, mut was_reset) = (leader.reader(), false);
    for _ in 0..fetches {
        let from = log.log_end();
        if from == source.log_end() {
            break;
        }
        let batches = source.read_replica(from, 500).unwrap();
        let horizon = Some(source.horizon()).filter(|horizon| from < horizon.reach);
        if log.admit_copy(horizon.unwrap_or_default()).unwrap() {
            log.append_replicated(batches, Timestamp(0)).unwrap();
        } else {
            log.reset_to(Offset::ZERO, &[]).unwrap();
            was_reset = true;
        }
    }
    log.sync().unwrap();
    log.publish(log.log_end());
    was_reset
}

/// Repairs the segment at `at` from `source`. Returns whether the result was installed.
fn repair(log: &mut PartitionLog, at: Offset, source: &PartitionLog) -> bool {
    let mut survey = log.reader().survey(at).unwrap().unwrap();
    let mut sources = Vec::new();
    for damage in survey.damages() {
        while !damage.wanted().is_empty() {
            sources.push((damage.wanted().start, source.reader().horizon()));
            assert!(damage.offer(source.reader().read_intact(damage.wanted(), 500).unwrap()));
        }
    }
    let mut mended = survey.mend().unwrap().unwrap();
    assert!(mended.left().is_empty());
    mended.sources = sources;
    log.install_mended(mended).unwrap()
}

/// Corrupts the batch that holds `at`, and returns its file and the file's old bytes.
fn corrupt(disk: &SimDisk, log: &PartitionLog, at: Offset) -> (std::path::PathBuf, Vec<u8>) {
    let mut batches = stored(log).into_iter();
    let batch = batches
        .find(|batch| at < batch.header.end_offset())
        .unwrap();
    for path in disk.files() {
        let old = disk.bytes(&path);
        if let Some(position) = old.windows(128).position(|at| at == &batch.bytes()[..128]) {
            let mut bytes = old.clone();
            bytes[position + batch.bytes().len() - 1] ^= 1;
            disk.replace_bytes(&path, bytes);
            return (path, old);
        }
    }
    panic!("no file has the batch");
}

fn replicas_agree(seed: u64) -> (u32, u32) {
    let mut work = Workload::new(seed);
    let disks: [SimDisk; 3] = Default::default();
    let options = |n: usize| LogOptions {
        compression: Compression::Zstd,
        ..replicated([1_500, 2_500, 4_000][n])
    };
    let mut logs: Vec<_> = (0..3).map(|n| reopen(&disks[n], options(n))).collect();
    let (mut leader, mut resets, mut repairs) = (0, 0, 0);
    work.append(&mut logs[0], 5);
    for _ in 0..100 {
        let (n, end) = (work.rng.below(3) as usize, logs[leader].log_end());
        let other = (n + 1 + work.rng.below(2) as usize) % 3;
        match work.rng.below(10) {
            0 | 1 => work.append(&mut logs[leader], 4),
            2..5 if n != leader => {
                let [source, log] = logs.get_disjoint_mut([leader, n]).unwrap();
                resets += u32::from(catch_up(
                    source,
                    log,
                    [2, 1_000][work.rng.below(2) as usize],
                ));
            }
            // Without waiting for the others, as if they were offline.
            5 | 6 => run(&mut logs[n], RULES, work.now).unwrap(),
            7 => {
                if let Some(done) = logs[n].recompression_candidate() {
                    done.run()
                        .unwrap()
                        .map(|done| logs[n].install(done).unwrap());
                }
                logs[n] = reopen(&disks[n], options(n));
            }
            8 if Offset::ZERO < logs[n].log_end() && logs[n].log_end() <= logs[other].log_end() => {
                let [log, source] = logs.get_disjoint_mut([n, other]).unwrap();
                let at = Offset(work.rng.below(log.log_end().0));
                let (path, old) = corrupt(&disks[n], log, at);
                // The first attempt may only seal the active segment.
                if repair(log, at, source) || repair(log, at, source) {
                    repairs += 1;
                } else {
                    assert_eq!(
                        log.reader()
                            .horizon()
                            .with(source.reader().horizon(), Offset::ZERO),
                        None
                    );
                    let len = disks[n].bytes(&path).len();
                    disks[n].replace_bytes(&path, old[..len].to_vec());
                }
            }
            _ if logs[n].log_end() == end => {
                work.epoch += u32::from(leader != n);
                leader = n;
            }
            _ => {}
        }
        if logs[n].log_end() == logs[leader].log_end() {
            work.check(&logs[n]);
        }
    }
    for n in 0..3 {
        if let Ok([source, log]) = logs.get_disjoint_mut([leader, n]) {
            catch_up(source, log, u64::MAX);
            assert_eq!(log.epochs().unwrap(), source.epochs().unwrap());
            let offsets = |log: &mut PartitionLog| log.producers().unwrap().offsets();
            assert_eq!(offsets(log), offsets(source));
        }
    }
    for (log, disk) in logs.iter_mut().zip(&disks) {
        for _ in 0..2 {
            run(log, RULES, work.now).unwrap();
        }
        assert_eq!(entries(log), live(&work.history), "seed {seed}");
        log.reader()
            .digest(Offset::ZERO, log.log_end(), usize::MAX)
            .unwrap();
        assert_valid(disk);
    }
    (resets, repairs)
}

#[test]
fn replicas_that_rewrite_copy_and_repair_in_any_order_agree_with_a_map() {
    let (resets, repairs): (Vec<_>, Vec<_>) = (0..6).map(replicas_agree).unzip();
    assert!(resets.iter().any(|n| 0 < *n) && repairs.iter().any(|n| 0 < *n));
}

#[test]
#[ignore = "soak: many seeds"]
fn replicas_agree_with_a_map_for_many_seeds() {
    assert!((6..300).map(replicas_agree).any(|(resets, _)| 0 < resets));
}

/// A leader and a follower that both hold `a` and `b`.
fn pair() -> ([SimDisk; 2], [PartitionLog; 2]) {
    let disks: [SimDisk; 2] = Default::default();
    let [mut leader, mut follower] = [0, 1].map(|n| reopen(&disks[n], replicated(1 << 20)));
    write(&mut leader, &[put("a", "1")]);
    write(&mut leader, &[put("b", "1")]);
    catch_up(&leader, &mut follower, u64::MAX);
    (disks, [leader, follower])
}

#[test]
fn a_follower_starts_over_only_if_it_missed_a_removed_tombstone() {
    for (last, starts_over) in [(put("a", "2"), false), (delete("a"), true)] {
        let (_disks, [mut leader, mut follower]) = pair();
        write(&mut leader, &[last]);
        compact(&mut leader);
        assert_eq!(catch_up(&leader, &mut follower, u64::MAX), starts_over);
        compact(&mut follower);
        assert_eq!(entries(&follower), entries(&leader));
    }
}

#[test]
fn a_repair_takes_no_value_whose_tombstone_is_gone() {
    let (disks, [mut leader, mut follower]) = pair();
    write(&mut leader, &[delete("a")]);
    catch_up(&leader, &mut follower, u64::MAX);
    compact(&mut leader);
    corrupt(&disks[0], &leader, Offset(0));
    assert!(!repair(&mut leader, Offset(0), &follower));
    run(&mut follower, KEEP_TOMBSTONES, 0).unwrap();
    assert!(repair(&mut leader, Offset(0), &follower));
    assert_eq!(offsets(&leader), [1, 2]);
    compact(&mut leader);
    assert_eq!(offsets(&leader), [1]);
}

#[test]
fn truncating_records_that_superseded_others_empties_the_log() {
    let (_disks, [mut old_leader, new_leader]) = pair();
    write(&mut old_leader, &[put("a", "lost in an unclean election")]);
    compact(&mut old_leader);
    assert_eq!(old_leader.truncate(Offset(2)).unwrap(), Offset::ZERO);
    assert_eq!(old_leader.reader().horizon(), Horizon::default());
    catch_up(&new_leader, &mut old_leader, u64::MAX);
    assert_eq!(offsets(&old_leader), [0, 1]);
}

fn zstd() -> LogOptions {
    LogOptions {
        compression: Compression::Zstd,
        ..replicated(1 << 20)
    }
}

#[test]
fn record_digests_ignore_recompression_and_notice_other_records() {
    let logs = ["same", "same", "else"].map(|value| {
        let mut log = reopen(&SimDisk::default(), zstd());
        (0..9).for_each(|n| write(&mut log, &[put("k", if n == 5 { value } else { "" })]));
        log.seal_now().unwrap();
        log
    });
    let [mut rewritten, same, other] = logs;
    let done = rewritten.recompression_candidate().unwrap().run().unwrap();
    rewritten.install(done.unwrap()).unwrap();
    let hash = |log: &PartitionLog, end| {
        let digest = log.reader().digest_records(Offset(2)..Offset(end)).unwrap();
        digest.map(|digest| digest.hash)
    };
    assert_eq!(hash(&rewritten, 7), hash(&same, 7));
    assert_ne!(hash(&rewritten, 7), hash(&other, 7));
    assert_eq!(hash(&rewritten, 5), hash(&other, 5));
    compact(&mut rewritten);
    assert_eq!(hash(&rewritten, 7), None);
}

#[test]
fn a_segment_that_an_earlier_version_recompressed_is_copied_and_compacted() {
    let disk = SimDisk::default();
    let mut log = reopen(&disk, zstd());
    (0..9).for_each(|n| write(&mut log, &[put(["a", "b"][n % 2], &"x".repeat(99))]));
    let batches = stored(&log);
    log.seal_now().unwrap();
    write(&mut log, &[put("a", "last")]);
    log.close().unwrap();
    // One merged batch that is chained like an appended one, with the old link in the segment's header.
    let path = Path::new(DIR).join("00000000000000000000.log");
    let mut header = SegmentHeader::parse(&disk.bytes(&path)).unwrap();
    (header.recompressed, header.last_crc) = (true, batches[8].header.header_crc);
    let merged = Batch::merged(&batches, 9).unwrap().unwrap();
    disk.replace_bytes(&path, [&header.to_bytes()[..], merged.bytes()].concat());

    let mut log = reopen(&disk, zstd());
    assert_eq!(offsets(&log), Vec::from_iter(0..10));
    let mut early = reopen(&SimDisk::default(), zstd());
    catch_up(&log, &mut early, 1);
    compact(&mut log);
    catch_up(&log, &mut early, u64::MAX);
    write(&mut log, &[put("c", "")]);
    catch_up(&log, &mut early, u64::MAX);
    assert_eq!(offsets(&log), [7, 9, 10]);
    assert_eq!(live(&entries(&early)), entries(&log));
    assert_valid(&disk);
}
