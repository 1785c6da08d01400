//! Compares searches through the index with a plain scan, and counts what they read.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use bytes::{Bytes, BytesMut};

use super::format::{Label, Secret};
use super::index::{History, Index, SoughtKey};
use super::plan::{Extent, next_merge};
use super::runs::{Runs, list};
use crate::budget::{Budget, Exhausted};
use pilgrimage_core::record::{
    Assignment, BatchBuilder, Codec, Producer, Record, assign, split_batches,
};
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, Timestamp, TopicId};
use pilgrimage_storage::ReadError;

const BATCH_RECORDS: u64 = 100;
/// Keys from this number on are in the schema registry's wire format.
const ENCODED: u64 = 1_000_000;

fn key_text(key: u64) -> String {
    let prefix = if key < ENCODED { "" } else { "\0" };
    format!("{prefix}{key}")
}

/// Batches in memory. The leader epoch of each is its number.
#[derive(Default)]
struct Log {
    keys: Vec<u64>,
    batches: Vec<Bytes>,
    corrupt_batch: Option<u64>,
    /// Whether the readers of histories decode keys.
    decodes: bool,
    reads: Cell<usize>,
}

fn epoch_at(offset: u64) -> LeaderEpoch {
    LeaderEpoch((offset / BATCH_RECORDS) as u32)
}

impl Log {
    fn append(&mut self, batches: u64, mut key_at: impl FnMut(u64) -> u64) {
        for _ in 0..batches {
            let (base, mut builder) = (self.end(), BatchBuilder::default());
            for key in (base.0..base.0 + BATCH_RECORDS).map(&mut key_at) {
                builder.push(&Record::text("v").with_key(key_text(key)), Timestamp(0));
                self.keys.push(key);
            }
            let batch = builder.build(Codec::None, Producer::default()).unwrap();
            let mut bytes = BytesMut::from(&batch.bytes()[..]);
            let assignment = Assignment {
                topic_id: TopicId(uuid::Uuid::nil()),
                partition: Partition(0),
                leader_epoch: epoch_at(base.0),
                base_offset: base,
                durable_at_append: base,
                append_time: Timestamp(0),
                use_append_time: false,
                prev_crc: 0,
            };
            assign(&mut bytes, &assignment).unwrap();
            self.batches.push(bytes.freeze());
        }
    }

    fn end(&self) -> Offset {
        Offset(self.keys.len() as u64)
    }

    fn read(&self, offset: Offset) -> Result<Bytes, ReadError> {
        let number = offset.0 / BATCH_RECORDS;
        if self.corrupt_batch == Some(number) {
            return Err(ReadError::Corrupt { offset });
        }
        self.reads.set(self.reads.get() + 1);
        Ok(self.batches[number as usize].clone())
    }

    fn last(&self, index: &Index<'_>, key: u64, end: Offset) -> Result<Option<u64>, ReadError> {
        let key = key_text(key);
        let found = index.find(
            &|at, _| self.read(at),
            key.as_bytes(),
            &|_, _| true,
            Offset::ZERO..end,
        )?;
        Ok(found.map(|record| record.offset.0))
    }

    /// The offsets of a key, read in pages of `max_bytes`.
    fn history(
        &self,
        index: &Index<'_>,
        key: u64,
        mut from: Offset,
        end: Offset,
        max_bytes: usize,
    ) -> Vec<u64> {
        let mut offsets = Vec::new();
        while from < end {
            let mut page = History {
                key: SoughtKey {
                    bytes: key_text(key).into(),
                    decodes: self.decodes,
                },
                end,
                max_bytes,
                batches: Vec::new(),
                next: from.into(),
            };
            index
                .advance(&|at, _| self.read(at), &mut page, &|| false)
                .unwrap();
            assert!(from < page.next.offset);
            from = page.next.offset;
            assert_eq!(page.next.epoch, Some(epoch_at(from.0 - 1)));
            if page.batches.is_empty() {
                continue;
            }
            for batch in split_batches(page.batches.into()).unwrap() {
                let unpacked = batch.unpack().unwrap();
                offsets.extend(unpacked.records().map(|it| it.unwrap().offset.0));
            }
        }
        offsets
    }
}

fn open(dir: &Path, secret: u8, memory: usize) -> Runs {
    let budget = Budget::new(memory, Exhausted::Responses);
    let runs = Runs::new(dir.to_owned(), Secret::new(&[secret; 32]), budget);
    assert!(runs.load(|_| Some(true)));
    runs
}

fn index(runs: &Runs, may_write: bool) -> Index<'_> {
    let choices: [&'static dyn Fn() -> bool; 2] = [&|| false, &|| true];
    Index {
        runs,
        is_builder: true,
        uses_store: false,
        may_write: choices[usize::from(may_write)],
        before_wait: &|| (),
    }
}

#[test]
fn searches_equal_a_scan_through_restarts_corrupt_files_and_full_disks() {
    for seed in 0..8_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % bound
        };
        let (dir, mut log) = (tempfile::tempdir().unwrap(), Log::default());
        let memory = if seed < 4 { 1000 } else { 1 << 20 };
        let mut runs = open(dir.path(), 0, memory);
        for _ in 0..40 {
            // Half of all records have the key 0.
            log.append(1 + below(4), |_| below(2) * below(500));
            let file = list(dir.path()).into_iter().min_by_key(|it| it.start);
            match (below(8), file.map(|it| dir.path().join(it.name()))) {
                (0, _) => runs = open(dir.path(), below(2) as u8, memory),
                (1, Some(path)) => fs::remove_file(path).unwrap(),
                (2, Some(path)) => {
                    let mut bytes = fs::read(&path).unwrap();
                    let at = below(bytes.len() as u64) as usize;
                    bytes[at] ^= 1;
                    fs::write(path, bytes).unwrap();
                }
                _ => {}
            }
            let (index, key) = (index(&runs, below(4) != 0), below(2) * below(500));
            let has_key = |offset: &u64| log.keys[*offset as usize] == key;
            let end = BATCH_RECORDS * (1 + below(log.batches.len() as u64));
            let (from, max_bytes) = (below(end), 2000 + below(20_000) as usize);
            let history = log.history(&index, key, Offset(from), Offset(end), max_bytes);
            assert_eq!(
                history,
                Vec::from_iter((from..end).filter(has_key)),
                "seed {seed}"
            );
            let end = below(log.end().0);
            let last = log.last(&index, key, Offset(end)).unwrap();
            assert_eq!(last, (0..end).rfind(has_key), "seed {seed}");
        }
    }
}

#[test]
fn after_a_restart_without_memory_a_search_reads_only_the_batches_of_its_key() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), Log::default());
    log.append(400, |offset| offset % 30_000);
    let runs = open(dir.path(), 0, 1);
    assert_eq!(
        log.last(&index(&runs, true), 9_999, log.end()).unwrap(),
        Some(39_999)
    );
    assert!(log.reads.get() < 50);
    assert_eq!(
        log.last(&index(&runs, true), 30_000, log.end()).unwrap(),
        None
    );
    let runs = open(dir.path(), 0, 1);
    log.reads.set(0);
    let history = log.history(&index(&runs, true), 7, Offset::ZERO, log.end(), 1);
    assert_eq!((history, log.reads.get()), (vec![7, 30_007], 2));
    assert!(open(dir.path(), 1, 1).labels().is_empty());
    assert!(list(dir.path()).is_empty());
}

#[test]
fn a_reader_that_decodes_reads_only_its_key_and_the_encoded_ones() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), Log::default());
    log.append(10, |offset| {
        if offset % 100 == 99 {
            7
        } else {
            ENCODED + offset
        }
    });
    log.append(10, |offset| offset);
    let read = |log: &Log, key| {
        let runs = open(dir.path(), 0, 1);
        log.reads.set(0);
        log.history(&index(&runs, true), key, Offset::ZERO, log.end(), 1 << 20)
    };
    assert_eq!(read(&log, ENCODED + 5), [5]);
    log.decodes = true;
    assert_eq!(read(&log, 7), Vec::from_iter(0..1000_u64));
    assert_eq!(log.reads.get(), 10);
}

#[test]
fn files_that_cannot_be_checked_are_kept_but_not_used() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), Log::default());
    log.append(3, |offset| offset);
    let runs = open(dir.path(), 0, 1);
    log.last(&index(&runs, true), 0, log.end()).unwrap();
    let labels = runs.labels();
    assert!(!runs.load(|_| None));
    assert!(runs.labels().is_empty());
    assert!(runs.load(|_| Some(true)));
    assert_eq!(runs.labels(), labels);
    assert!(runs.load(|_| Some(false)));
    assert!(list(dir.path()).is_empty());
}

#[test]
fn corrupt_records_fail_only_the_keys_that_they_may_supersede() {
    let (dir, mut log) = (tempfile::tempdir().unwrap(), Log::default());
    let runs = open(dir.path(), 0, 1 << 20);
    let index = index(&runs, false);
    log.append(10, |offset| offset);
    log.corrupt_batch = Some(5);
    assert_eq!(log.last(&index, 600, log.end()).unwrap(), Some(600));
    for key in [499, 550, 1_000] {
        let found = log.last(&index, key, log.end());
        assert!(matches!(found, Err(ReadError::Corrupt { .. })), "{key}");
    }
    log.corrupt_batch = None;
    assert_eq!(log.last(&index, 550, log.end()).unwrap(), Some(550));
}

fn label(start: u64, entries: u64) -> Label {
    Label {
        start,
        end: start + entries,
        entries,
        log_bytes: entries,
        ..Label::default()
    }
}

#[test]
fn merging_keeps_the_runs_few() {
    let mut runs: Vec<Label> = Vec::new();
    for entries in [1, 5_000, 30, 700].repeat(300) {
        runs.push(label(runs.last().map_or(0, |run| run.end), entries));
        while let Some(at) = next_merge(&runs) {
            let second = runs.remove(at + 1);
            runs[at] = runs[at].joined(&second);
        }
        assert!(runs.len() < 26);
    }
}

#[test]
fn runs_go_with_retention_and_compaction_but_not_with_tiering() {
    let runs = [label(0, 100), label(100, 100), label(200, 100)];
    let obsolete = |local_bytes| {
        Extent {
            start: 150,
            local_start: 200,
            local_bytes,
        }
        .obsolete(&runs)
    };
    assert_eq!(obsolete(100), [runs[0]]);
    assert_eq!(obsolete(40), [runs[0], runs[2]]);
}
