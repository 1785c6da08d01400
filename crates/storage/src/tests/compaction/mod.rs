//! Compaction of one log: what stays, what goes, and what a crash leaves.

mod crashes;
mod replicas;
mod transactions;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::BoxFuture;

use super::replica::{open, replicated, stored};
use super::sim::{Crash, Faults, Rng, SimDisk};
use super::*;
use crate::{
    CompactionRules, INDEX_BYTES, KeySource, LogOwner, ReadError, Recompressed, StorageError,
    inspect,
};
use pilgrimage_core::producer::{Draft, Verdict};
use pilgrimage_core::record::cipher::{DataKey, KeyError};
use pilgrimage_core::record::{Extension, Header, Key, Mark};

const DIR: &str = "/log";

/// Offset, leader epoch and contents.
type Entry = (u64, u32, Record);

struct Owner<'a>(RefCell<&'a mut PartitionLog>, Timestamp);

impl LogOwner for Owner<'_> {
    fn topic(&self) -> &str {
        "orders"
    }

    fn now(&self) -> Timestamp {
        self.1
    }

    fn is_stopping(&self) -> bool {
        false
    }

    fn install(&self, segment: Recompressed) -> Result<bool, StorageError> {
        self.0.borrow_mut().install_rewritten(segment)
    }
}

const RULES: CompactionRules = CompactionRules {
    appended_until: Timestamp(i64::MAX),
    tombstone_retention_ms: 0,
    purge_below: Offset(u64::MAX),
    index_bytes: INDEX_BYTES,
    is_requested: true,
};

const KEEP_TOMBSTONES: CompactionRules = CompactionRules {
    purge_below: Offset::ZERO,
    ..RULES
};

/// Seals and runs once at `now`. `rules.purge_below` stands for the other replicas.
fn run(log: &mut PartitionLog, mut rules: CompactionRules, now: i64) -> Result<(), ReadError> {
    log.seal_now()?;
    let compaction = log.compaction(None)?;
    let expiry = Timestamp(now - rules.tombstone_retention_ms as i64);
    let expired = compaction.tombstones_compacted_by(expiry);
    rules.purge_below = rules.purge_below.min(expired.unwrap_or(Offset::ZERO));
    compaction.run(rules, &Owner(RefCell::new(log), Timestamp(now)))
}

/// Seals and compacts, with a tombstone retention of 0.
pub(crate) fn compact(log: &mut PartitionLog) {
    for _ in 0..2 {
        run(log, RULES, 0).unwrap();
    }
}

struct OneKey;

impl KeySource for OneKey {
    fn is_enabled(&self) -> bool {
        true
    }

    fn data_key(&self, _: TopicId, _: Option<u32>) -> Result<DataKey, KeyError> {
        let secret = [7; 32].into();
        Ok(DataKey { id: 1, secret })
    }

    fn pending_key(&self, _: TopicId) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

fn reopen(disk: &SimDisk, options: LogOptions) -> PartitionLog {
    let (mut log, recovery) = open(disk, options);
    assert_eq!(recovery.corrupt, []);
    log.set_key_source(Arc::new(OneKey));
    log.publish(log.log_end());
    log
}

fn put(key: &str, value: &str) -> Record {
    Record::text(value).with_key(key.to_owned())
}

fn delete(key: &str) -> Record {
    Record::default().with_key(key.to_owned())
}

fn build(records: &[Record], codec: Codec, producer: Producer, extension: Extension) -> BytesMut {
    let mut builder = BatchBuilder::marked(0, extension);
    for record in records {
        builder.push(record, Timestamp(1_000));
    }
    BytesMut::from(builder.build(codec, producer).unwrap().bytes().as_ref())
}

fn plain(records: &[Record]) -> BytesMut {
    build(
        records,
        Codec::None,
        Producer::default(),
        Extension::default(),
    )
}

fn commit(log: &mut PartitionLog, batch: BytesMut, epoch: u32, now: i64) {
    let appended = log.append(vec![batch], LeaderEpoch(epoch), Timestamp(now));
    appended.unwrap();
    log.sync().unwrap();
    log.publish(log.log_end());
}

fn write(log: &mut PartitionLog, records: &[Record]) {
    commit(log, plain(records), 1, 0);
}

/// The records from `from` on, read in pieces whose batches must cover every offset.
fn entries_from(reader: &LogReader, from: Offset) -> Vec<Entry> {
    let (mut found, mut next) = (Vec::new(), from);
    while next < reader.last_stable_offset() {
        let batches = split_batches(reader.read(next, 900).unwrap()).unwrap();
        assert!(!batches.is_empty(), "nothing at {next}");
        for batch in batches {
            let header = &batch.header;
            assert!(header.base_offset <= next && next < header.end_offset());
            for record in batch.unpack().unwrap().records() {
                let record = record.unwrap().to_stored();
                if next <= record.offset {
                    found.push((record.offset.0, header.leader_epoch.0, record.record));
                }
            }
            next = header.end_offset();
        }
    }
    found
}

fn entries(log: &PartitionLog) -> Vec<Entry> {
    entries_from(&log.reader(), log.log_start())
}

fn offsets(log: &PartitionLog) -> Vec<u64> {
    entries(log).iter().map(|entry| entry.0).collect()
}

/// What a reader that replays the entries ends with, in order. Records without a key all stay.
fn live(entries: &[Entry]) -> Vec<Entry> {
    let keyed = entries.iter().map(|entry| (&entry.2.key, entry.0));
    let latest: BTreeMap<_, _> = keyed.collect();
    let is_live = |(offset, _, record): &&Entry| {
        record.key.is_none() || (latest[&record.key] == *offset && record.value.is_some())
    };
    entries.iter().filter(is_live).cloned().collect()
}

fn assert_valid(disk: &SimDisk) {
    let reports = inspect::verify(disk, Path::new(DIR)).unwrap();
    assert!(reports.iter().all(|each| each.faults == 0), "{reports:?}");
}

/// Appends random batches, and remembers every record.
struct Workload {
    rng: Rng,
    history: Vec<Entry>,
    epoch: u32,
    now: i64,
    sequence: u32,
    /// The offset from which batches are encrypted.
    encrypted_from: u64,
}

impl Workload {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng(seed),
            history: Vec::new(),
            epoch: 1,
            now: 0,
            sequence: 0,
            encrypted_from: [u64::MAX, 40][seed as usize % 2],
        }
    }

    fn append(&mut self, log: &mut PartitionLog, batches: u64) {
        for _ in 0..batches {
            let (rng, base) = (&mut self.rng, log.log_end().0);
            self.epoch += u32::from(rng.below(25) == 0);
            self.now += rng.below(50) as i64;
            let mut records = Vec::new();
            for offset in base..=base + rng.below(4) {
                let key = format!("key-{}", rng.below(20));
                let value = format!("{offset} ").repeat(rng.below(20) as usize);
                let mut record = match rng.below(30) {
                    0 => Record::text(value),
                    1..8 => delete(&key),
                    8..12 => put(&key, &value).with_header("name", "value"),
                    _ => put(&key, &value),
                };
                record.timestamp = Some(Timestamp(rng.below(10_000) as i64));
                self.history.push((offset, self.epoch, record.clone()));
                records.push(record);
            }
            let mut producer = Producer::default();
            if rng.below(3) == 0 {
                (producer.id, producer.base_sequence) = (1, self.sequence);
                self.sequence += records.len() as u32;
            }
            let codec = [Codec::None, Codec::Zstd][usize::from(rng.below(4) == 0)];
            let mut batch = build(&records, codec, producer, Extension::default());
            if self.encrypted_from <= base {
                let header = Header::parse(&batch).unwrap();
                let key = OneKey.mask_key(TOPIC).unwrap();
                let mark = Mark::of(&header, &batch).unwrap();
                let extension = mark.map(|mark| key.mask(&header, &mark));
                let encryptor = log.reader().encryptor().unwrap();
                batch = (encryptor.encrypt(&batch, extension.unwrap_or_default())).unwrap();
            }
            commit(log, batch, self.epoch, self.now);
        }
    }

    /// The log holds only records of the history, in order, and replays to the same map.
    fn check(&self, log: &PartitionLog) {
        let found = entries(log);
        assert!(found.is_sorted_by(|a, b| a.0 < b.0));
        for entry in &found {
            assert_eq!(*entry, self.history[entry.0 as usize]);
        }
        assert_eq!(live(&found), live(&self.history));
    }
}

#[test]
fn a_compacted_log_agrees_with_a_map() {
    for seed in 0..8 {
        let (disk, mut work) = (SimDisk::default(), Workload::new(seed));
        let options = LogOptions {
            compression: [Compression::Producer, Compression::Zstd][usize::from(seed % 4 == 3)],
            ..small_segments(2_000)
        };
        let mut log = reopen(&disk, options.clone());
        for _ in 0..8 {
            let batches = work.rng.below(25);
            work.append(&mut log, batches);
            if let Some(Ok(Some(done))) = log.recompression_candidate().map(|next| next.run()) {
                log.install(done).unwrap();
            }
            let before = (
                log.epochs().unwrap().to_vec(),
                log.reader().encrypted_from().unwrap(),
            );
            let producers = log.producers().unwrap().offsets();
            let rules = CompactionRules {
                // A few keys per pass, or all.
                index_bytes: [200, INDEX_BYTES][work.rng.below(2) as usize],
                appended_until: Timestamp(work.now - work.rng.below(200) as i64),
                tombstone_retention_ms: 300,
                ..RULES
            };
            run(&mut log, rules, work.now).unwrap();
            work.check(&log);
            drop(log);
            // Without snapshots, the producer state comes from the rewritten batches.
            let files = disk.files().into_iter();
            for path in files.filter(|path| path.extension().is_some_and(|e| e == "producers")) {
                Disk::remove(&disk, &path).unwrap();
            }
            log = reopen(&disk, options.clone());
            assert_eq!(log.epochs().unwrap(), before.0);
            assert_eq!(log.reader().encrypted_from().unwrap(), before.1);
            assert_eq!(log.producers().unwrap().offsets(), producers);
        }
        for _ in 0..2 {
            run(&mut log, RULES, work.now).unwrap();
        }
        let (expected, reader) = (live(&work.history), log.reader());
        assert_eq!(entries(&log), expected, "seed {seed}");
        let removed = work.history.len() - expected.len();
        assert_eq!(reader.compaction_stats().removed_records, removed as u64);
        for _ in 0..10 {
            let (from, time) = (work.rng.below(log.log_end().0), work.rng.below(10_000));
            let later = &expected[expected.partition_point(|entry| entry.0 < from)..];
            assert_eq!(entries_from(&reader, Offset(from)), later);
            let time = Timestamp(time as i64);
            let first = expected
                .iter()
                .find(|entry| Some(time) <= entry.2.timestamp);
            let found = reader.offset_for_timestamp(time).unwrap();
            assert_eq!(found.map(|(at, _)| at.0), first.map(|entry| entry.0));
        }
        assert_valid(&disk);
    }
}

#[test]
fn tombstone_retention_counts_from_the_compaction_and_waits_for_other_replicas() {
    let disk = SimDisk::default();
    let mut log = reopen(&disk, options());
    write(&mut log, &[put("a", "1"), put("b", "1"), delete("a")]);
    let rules = CompactionRules {
        tombstone_retention_ms: 1_000,
        ..RULES
    };
    for time in [5_000, 5_999] {
        run(&mut log, rules, time).unwrap();
        assert_eq!(offsets(&log), [1, 2]);
    }
    let stats = log.reader().compaction_stats();
    log = reopen(&disk.crash(Crash::DropAll), options());
    assert_eq!(log.reader().compaction_stats(), stats);
    let purge_below = Offset(2);
    run(
        &mut log,
        CompactionRules {
            purge_below,
            ..rules
        },
        6_000,
    )
    .unwrap();
    assert_eq!(offsets(&log), [1, 2]);
    run(&mut log, rules, 6_000).unwrap();
    assert_eq!(offsets(&log), [1]);
    assert_eq!((log.log_start(), log.log_end()), (Offset(0), Offset(3)));
}

#[test]
fn a_background_run_is_due_only_when_there_is_something_to_remove() {
    let mut log = reopen(&SimDisk::default(), options());
    let is_due = |log: &mut PartitionLog, now, appended_until| {
        let compaction = log
            .compaction(Some(pilgrimage_core::types::Cutoff::at(Timestamp(now))))
            .unwrap();
        compaction.is_due(Timestamp(appended_until), Timestamp(now))
    };
    write(&mut log, &[put("a", "1"), delete("a")]);
    let sealed_at = options().segment_ms as i64;
    assert!(!is_due(&mut log, sealed_at - 1, 0));
    assert!(!is_due(&mut log, sealed_at, -1));
    for _ in ["the value", "the tombstone"] {
        assert!(is_due(&mut log, sealed_at, 0));
        run(&mut log, RULES, sealed_at).unwrap();
    }
    assert!(!is_due(&mut log, sealed_at, 0));
}

#[test]
fn young_uncommitted_and_open_records_supersede_nothing() {
    let mut log = reopen(&SimDisk::default(), replicated(1 << 20));
    write(&mut log, &[put("a", "1"), put("b", "1"), put("c", "1")]);
    commit(&mut log, plain(&[put("a", "young")]), 1, 100);
    let appended_until = Timestamp(99);
    run(
        &mut log,
        CompactionRules {
            appended_until,
            ..RULES
        },
        100,
    )
    .unwrap();
    assert_eq!(offsets(&log), [0, 1, 2, 3]);

    let key = Key {
        hash: [1; 16],
        fingerprint: [2; 16],
        arrived: Timestamp(0),
    };
    let part = Extension {
        key: Some(key),
        part: Some(Partition(0)),
        sent: None,
    };
    write_batch(
        &mut log,
        build(&[delete("b")], Codec::None, Producer::default(), part),
    );
    compact(&mut log);
    assert_eq!(offsets(&log), [1, 2, 3]);

    log.reader().close_parts(|_| true);
    let uncommitted = vec![plain(&[delete("c")])];
    log.append(uncommitted, EPOCH, Timestamp(100)).unwrap();
    compact(&mut log);
    assert_eq!(offsets(&log), [2, 3]);
    assert_eq!(log.truncate(Offset(5)).unwrap(), Offset(5));
    assert_eq!(offsets(&log), [2, 3]);
}

fn write_batch(log: &mut PartitionLog, batch: BytesMut) {
    commit(log, batch, 1, 0);
}

#[test]
fn a_retry_finds_its_offset_after_its_records_are_gone() {
    let mut log = reopen(&SimDisk::default(), options());
    let batch = |n: u32| {
        let producer = Producer {
            id: 9,
            epoch: 0,
            base_sequence: 2 * n,
        };
        let records = [put("a", &n.to_string()), put("b", "")];
        build(&records, Codec::None, producer, Extension::default())
    };
    (0..40).for_each(|n| write_batch(&mut log, batch(n)));
    compact(&mut log);
    assert_eq!(offsets(&log), [78, 79]);
    assert_eq!(stored(&log).len(), 1 + 16, "only the last marks stay");
    // A new replica has nothing but the batches.
    let mut copy = reopen(&SimDisk::default(), replicated(1 << 20));
    replicas::catch_up(&log, &mut copy, u64::MAX);
    let draft = Draft::new(copy.producers().unwrap(), Timestamp(0));
    let judge = |n| {
        let batch = batch(n);
        draft.judge(
            &Mark::of(&Header::parse(&batch).unwrap(), &batch)
                .unwrap()
                .unwrap(),
        )
    };
    assert!(matches!(judge(30), Verdict::Again(at) if (at.offset, at.count) == (Offset(60), 2)));
    assert_eq!((judge(3), judge(40)), (Verdict::TooOld, Verdict::Fresh));
}

#[test]
fn segments_are_merged_but_still_expire() {
    for (retention_ms, segments) in [(None, 2), (Some(8_000), 6)] {
        let disk = SimDisk::default();
        let options = LogOptions {
            retention_ms,
            use_append_time: true,
            ..small_segments(4_096)
        };
        let mut log = reopen(&disk, options);
        for n in 0..50 {
            let records = [put("hot", &"x".repeat(1_000)), put(&n.to_string(), "")];
            commit(&mut log, plain(&records), 1, 100 * n + 50);
            run(&mut log, RULES, 0).unwrap();
        }
        assert_eq!(log.reader().stats().segments, segments);
        assert!(disk.files().len() <= 2 * segments as usize + 2);
        let times = entries(&log).into_iter().map(|entry| entry.2.timestamp);
        assert!(
            times
                .take(49)
                .eq((0..49).map(|n| Some(Timestamp(100 * n + 50))))
        );
        log.enforce_retention(Timestamp(10_000), Offset(u64::MAX))
            .unwrap();
        assert_eq!(log.log_start().0, retention_ms.map_or(0, |_| 40));
    }
}

#[test]
fn a_rewritten_batch_has_the_documented_fields_and_cannot_be_produced() {
    let mut log = reopen(&SimDisk::default(), options());
    write(&mut log, &[put("a", "1")]);
    write(&mut log, &[delete("a")]);
    let last = stored(&log)[1].header.header_crc;
    compact(&mut log);
    let [empty] = stored(&log).try_into().unwrap();
    let bytes = empty.bytes();
    assert_eq!(
        (bytes.len(), &bytes[12..16]),
        (128, &last.to_le_bytes()[..])
    );
    assert_eq!(
        (&bytes[48..56], &bytes[80..88]),
        (&[0xff; 8][..], &[0; 8][..])
    );
    assert_eq!(bytes[124..], [1, 0, 0, 0]);
    assert!(empty.check(1_000, None).is_err());
    // A mirror appends such a batch for a gap.
    let end = log.log_end();
    commit(&mut log, BytesMut::from(bytes.as_ref()), EPOCH.0, 0);
    assert_eq!((log.log_end().0, offsets(&log)), (end.0 + 2, vec![]));
}
