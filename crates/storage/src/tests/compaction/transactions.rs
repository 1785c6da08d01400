//! Readers get exactly the committed records of Kafka transactions, whatever happens to the log.

use super::replicas::catch_up;
use super::*;
use pilgrimage_core::record::{Decision, TransactionKey, TransactionTag};

fn key(producer: u64, serial: u64) -> TransactionKey {
    TransactionKey {
        id: producer.into(),
        producer,
        serial,
    }
}

fn tagged(key: TransactionKey, record: &Record) -> BytesMut {
    let mut builder = BatchBuilder::tagged(0, Some(key.tag()), Extension::default());
    builder.push(record, Timestamp(1_000));
    let producer = Producer {
        id: key.producer,
        ..Producer::default()
    };
    builder.build(Codec::None, producer).unwrap().bytes()[..].into()
}

fn marker(key: TransactionKey, decision: Decision) -> BytesMut {
    key.marker(decision).unwrap().bytes()[..].into()
}

/// Three transactional producers, and a plain one.
#[derive(Default)]
struct Model {
    is_encrypted: bool,
    committed: Vec<Entry>,
    open: [(u64, Vec<Entry>); 3],
}

impl Model {
    fn append(&self, log: &mut PartitionLog, mut batch: BytesMut) {
        if self.is_encrypted {
            batch = log
                .reader()
                .encryptor()
                .unwrap()
                .encrypt(&batch, Extension::default())
                .unwrap();
        }
        write_batch(log, batch);
    }

    fn write(&mut self, log: &mut PartitionLog, producer: usize, name: u64) {
        let offset = log.log_end().0;
        let record = Record {
            timestamp: Some(Timestamp(offset as i64)),
            ..put(&name.to_string(), &format!("{offset} ").repeat(30))
        };
        let (batch, entries) = match self.open.get_mut(producer) {
            Some((serial, entries)) => {
                (tagged(key(producer as u64 + 1, *serial), &record), entries)
            }
            None => (plain(std::slice::from_ref(&record)), &mut self.committed),
        };
        entries.push((offset, 1, record));
        self.append(log, batch);
    }

    fn end(&mut self, log: &mut PartitionLog, producer: usize, decision: Decision) {
        let (serial, entries) = std::mem::take(&mut self.open[producer]);
        self.open[producer].0 = serial + 1;
        self.committed
            .extend(entries.into_iter().filter(|_| decision == Decision::Commit));
        self.committed.sort_by_key(|entry| entry.0);
        // Only the first marker counts.
        for decision in [decision, Decision::Abort] {
            self.append(log, marker(key(producer as u64 + 1, serial), decision));
        }
    }

    fn check(&self, log: &PartitionLog, time: u64) {
        let first_open = self
            .open
            .iter()
            .filter_map(|(_, entries)| Some(entries.first()?.0))
            .min();
        let stable = first_open.unwrap_or(log.log_end().0);
        assert_eq!(log.reader().last_stable_offset().0, stable);
        let (found, expected) = (
            entries(log),
            &self.committed[..self.committed.partition_point(|it| it.0 < stable)],
        );
        assert!(found.iter().all(|entry| expected.contains(entry)));
        assert_eq!(live(&found), live(expected));
        let by_time = log
            .reader()
            .offset_for_timestamp(Timestamp(time as i64))
            .unwrap();
        assert_eq!(
            by_time.map(|(at, _)| at.0),
            found.iter().map(|it| it.0).find(|at| time <= *at)
        );
    }
}

#[test]
fn a_log_and_its_follower_agree_with_a_model_through_rewrites_and_power_cuts() {
    for seed in 0..8 {
        let options = LogOptions {
            compression: Compression::Zstd,
            ..replicated(2_000)
        };
        let (mut rng, mut disk) = (Rng(seed), SimDisk::default());
        let (mut log, mut follower) = (
            reopen(&disk, options.clone()),
            reopen(&SimDisk::default(), replicated(3_000)),
        );
        let mut model = Model {
            is_encrypted: seed % 2 == 1,
            ..Model::default()
        };
        for _ in 0..200 {
            match rng.below(40) {
                0 => {
                    disk = disk.crash(Crash::DropAll);
                    log = reopen(&disk, options.clone());
                }
                1 if 2 <= seed => run(&mut log, RULES, 0).unwrap(),
                2 => {
                    if let Some(done) = log
                        .recompression_candidate()
                        .and_then(|it| it.run().unwrap())
                    {
                        log.install(done).unwrap();
                    }
                }
                3 => {
                    catch_up(&log, &mut follower, u64::MAX);
                    model.check(&follower, 0);
                }
                4..7 => model.check(&log, rng.below(log.log_end().0 + 1)),
                7..15 => model.end(
                    &mut log,
                    rng.below(3) as usize,
                    [Decision::Commit, Decision::Abort][rng.below(2) as usize],
                ),
                _ => model.write(&mut log, rng.below(4) as usize, rng.below(30)),
            }
        }
        (0..3).for_each(|producer| model.end(&mut log, producer, Decision::Abort));
        compact(&mut log);
        assert_eq!(entries(&log), live(&model.committed), "seed {seed}");
        assert!(
            stored(&log)
                .iter()
                .all(|batch| TransactionTag::of(batch.bytes()).is_none())
        );
        catch_up(&log, &mut follower, u64::MAX);
        model.check(&follower, 0);
        assert_valid(&disk);
    }
}

#[test]
fn a_transaction_whose_marker_is_cut_off_is_open_again() {
    let mut log = reopen(&SimDisk::default(), replicated(1 << 20));
    write(&mut log, &[put("a", "before")]);
    write_batch(&mut log, tagged(key(1, 1), &put("b", "in")));
    write(&mut log, &[put("c", "behind")]);
    write_batch(&mut log, marker(key(1, 1), Decision::Commit));
    assert_eq!(offsets(&log), [0, 1, 2]);
    log.truncate(Offset(3)).unwrap();
    assert_eq!(offsets(&log), [0]);
    write_batch(&mut log, marker(key(1, 1), Decision::Abort));
    assert_eq!(offsets(&log), [0, 2]);
}

#[test]
fn retention_stops_at_an_open_transaction_and_a_long_abort_is_crossed_once() {
    let mut log = reopen(
        &SimDisk::default(),
        LogOptions {
            retention_bytes: Some(1),
            ..small_segments(1_000)
        },
    );
    (0..50).for_each(|_| write_batch(&mut log, tagged(key(1, 1), &put("a", "x"))));
    log.enforce_retention(Timestamp(0), Offset(u64::MAX))
        .unwrap();
    assert_eq!(log.trim(Offset(50)).unwrap(), Offset::ZERO);
    write_batch(&mut log, marker(key(1, 1), Decision::Abort));
    assert_eq!(offsets(&log), [0; 0]);
    let gap = Header::parse(&log.reader().read(Offset(3), 1).unwrap()).unwrap();
    assert!(
        gap.record_count == 0 && Offset(50) <= gap.end_offset(),
        "{gap:?}"
    );
}

#[test]
fn a_replica_that_starts_inside_a_rewritten_batch_gets_its_outcome() {
    for (decision, expected) in [(Decision::Abort, &[][..]), (Decision::Commit, &[8, 9])] {
        let options = LogOptions {
            compression: Compression::Zstd,
            ..replicated(1 << 20)
        };
        let mut log = reopen(&SimDisk::default(), options.clone());
        let mut builder = BatchBuilder::tagged(0, Some(key(1, 1).tag()), Extension::default());
        for _ in 0..10 {
            builder.push(&put("a", &"x".repeat(100)), Timestamp(1_000));
        }
        let producer = Producer {
            id: 1,
            ..Producer::default()
        };
        write_batch(
            &mut log,
            builder.build(Codec::None, producer).unwrap().bytes()[..].into(),
        );
        write_batch(&mut log, marker(key(1, 1), decision));
        log.seal_now().unwrap();
        let done = log.recompression_candidate().unwrap().run().unwrap();
        log.install(done.unwrap()).unwrap();

        let mut follower = reopen(&SimDisk::default(), options);
        follower.reset_to(Offset(8), &[]).unwrap();
        for from in [8, 10] {
            assert!(
                !follower
                    .reader()
                    .close_if_marked(key(1, 1), Offset(8))
                    .unwrap()
            );
            let batches = log.reader().read_replica(Offset(from), 1).unwrap();
            follower.append_replicated(batches, Timestamp(0)).unwrap();
        }
        follower.sync().unwrap();
        follower.publish(follower.log_end());
        assert_eq!(offsets(&follower), expected);
    }
}

fn marker_indexes(disk: &SimDisk) -> Vec<std::path::PathBuf> {
    let mut files = disk.files();
    files.retain(|path| path.extension().is_some_and(|it| it == "markers"));
    files
}

#[test]
fn the_log_overrules_a_stale_marker_index_and_retention_deletes_it() {
    let disk = SimDisk::default();
    let mut log = reopen(&disk, replicated(1 << 20));
    write_batch(&mut log, tagged(key(1, 1), &put("a", &"x".repeat(1_000))));
    write_batch(&mut log, marker(key(1, 1), Decision::Commit));
    log.truncate(Offset(1)).unwrap();
    write_batch(&mut log, marker(key(1, 1), Decision::Abort));
    assert_eq!((offsets(&log), marker_indexes(&disk).len()), (vec![], 1));
    log.trim(Offset(2)).unwrap();
    assert!(marker_indexes(&disk).is_empty());
}

#[test]
fn a_read_after_a_restart_costs_what_it_serves() {
    const TRANSACTIONS: u64 = 200;
    const OVERLAP: u64 = 100;
    const VALUE_BYTES: u64 = 20_000;
    let (disk, options) = (SimDisk::default(), small_segments(1 << 20));
    let mut log = reopen(&disk, options.clone());
    let record = put("a", &"x".repeat(VALUE_BYTES as usize));
    for n in 1..=TRANSACTIONS + OVERLAP {
        if n <= TRANSACTIONS {
            write_batch(&mut log, tagged(key(n, 1), &record));
        }
        if OVERLAP < n {
            write_batch(&mut log, marker(key(n - OVERLAP, 1), Decision::Commit));
        }
    }
    log.close().unwrap();
    let cost = |read: &dyn Fn(&PartitionLog)| {
        let log = reopen(&disk, options.clone());
        let before = disk.bytes_read();
        read(&log);
        disk.bytes_read() - before
    };
    let all = |log: &PartitionLog| assert_eq!(offsets(log).len() as u64, TRANSACTIONS);
    let first =
        |log: &PartitionLog| assert!(!log.reader().read(Offset::ZERO, 1).unwrap().is_empty());
    assert!(cost(&first) < 10 * VALUE_BYTES);
    assert!(cost(&all) < 3 * TRANSACTIONS * VALUE_BYTES);
    // A log of version 0.3.0 has no index.
    for path in marker_indexes(&disk) {
        crate::Disk::remove(&disk, &path).unwrap();
    }
    assert!(cost(&all) < 3 * TRANSACTIONS * VALUE_BYTES);
}
