//! The journal on a simulated disk: whatever happens after any I/O, acknowledged records are found again, and
//! nothing that was removed comes back.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::entry::{self, Target};
use super::*;
use crate::testing::sim::{Crash, Faults, Rng, SimDisk};
use crate::tests::{EPOCH, TOPIC, batch, read_all, small_segments};
use crate::{FileCache, LogOptions, Recovery, inspect};
use Step::*;
use pilgrimage_core::types::{Compression, Offset, Partition, Timestamp};

const TOPICS: &str = "/data/topics";
const LOGS: usize = 2;
const NOW: Timestamp = Timestamp(1_000);

/// A step of a workload. The number names a log, unless it is described.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Appends a record to every log as a busy node does: with one commit, and a sync of the logs that it left out.
    Group,
    /// The same, but neither a missing journal file is created first, nor a new marker flushed.
    Unprepared,
    /// Creates a journal file, and does not use it yet.
    Create,
    /// Switches to the file that was created, and discards the previous one.
    Switch,
    /// Flushes the markers that were created so far, whatever has become of their logs.
    Markers,
    /// Appends a record with a flush of its own, as for a large batch.
    Direct(usize),
    Checkpoint(usize),
    /// Discards the current journal file.
    Discard,
    /// Flushes what the current journal file covers, and overwrites it from then on.
    Reuse,
    /// Removes so many records from the end.
    Truncate(usize, u64),
    /// Deletes all but the last so many records.
    Trim(usize, u64),
    /// Empties the log, so that it starts over at offset 0.
    Reset(usize),
    /// Deletes the log and creates it again.
    Recreate(usize),
    Recompress(usize),
    /// Restarts without closing anything; the page cache survives.
    Kill,
    Restart,
}

/// What a log may hold.
#[derive(Debug, Default, Clone)]
struct Expected {
    /// The records that were appended and not removed, by offset.
    records: Vec<Bytes>,
    /// The offsets that must be there.
    durable: std::ops::Range<u64>,
    /// A deletion was interrupted, which leaves no promise.
    deleting: bool,
}

fn dir(log: usize) -> PathBuf {
    Path::new(TOPICS).join(format!("{TOPIC}/{log}"))
}

fn log_options() -> LogOptions {
    LogOptions {
        compression: Compression::Zstd,
        ..small_segments(4_000)
    }
}

struct Node {
    disk: Arc<dyn Disk>,
    journal: Journal,
    replayed: Replayed,
    logs: Vec<PartitionLog>,
    recoveries: Vec<Recovery>,
}

impl Node {
    fn start(disk: Arc<dyn Disk>, logs: usize) -> Option<Self> {
        let (journal, replayed) = Journal::open(disk.clone(), Path::new(TOPICS)).ok()?;
        let mut node = Self {
            disk,
            journal,
            replayed,
            logs: Vec::new(),
            recoveries: Vec::new(),
        };
        for log in 0..logs {
            node.open(log)?;
        }
        Some(node)
    }

    fn open(&mut self, index: usize) -> Option<()> {
        let (disk, dir) = (self.disk.clone(), dir(index));
        self.replayed.before_open(disk.as_ref(), &dir).ok()?;
        let (files, partition) = (Arc::new(FileCache::new(2)), Partition(index as u32));
        let (log, recovery) =
            PartitionLog::open(disk, files, &dir, TOPIC, partition, log_options()).ok()?;
        self.logs.insert(index, log);
        self.recoveries.push(recovery);
        Some(())
    }
}

struct Run {
    node: Node,
    expected: Vec<Expected>,
    rng: Rng,
    /// Appends that the journal made durable.
    journaled: usize,
    /// Whether journaled appends reach their segments later.
    defers: bool,
    /// The early flushes that have become due.
    early: Vec<Unflushed>,
    created: Option<JournalFile>,
    markers: Vec<NewMarker>,
}

impl Run {
    fn start(disk: &SimDisk) -> Self {
        Self::with_logs(disk, LOGS)
    }

    fn with_logs(disk: &SimDisk, logs: usize) -> Self {
        Self {
            node: Node::start(Arc::new(disk.clone()), logs).unwrap(),
            expected: vec![Expected::default(); logs],
            rng: Rng(1),
            journaled: 0,
            defers: false,
            early: Vec::new(),
            created: None,
            markers: Vec::new(),
        }
    }

    /// Goes on after a failure, as a node does, unless it has lost a log. Returns whether all steps succeeded.
    fn steps(&mut self, steps: &[Step]) -> bool {
        let mut succeeded = true;
        for step in steps {
            if self.step(*step).is_none() {
                succeeded = false;
                if !matches!(
                    step,
                    Group | Unprepared | Create | Switch | Markers | Direct(_) | Discard | Reuse
                ) {
                    break;
                }
            }
        }
        succeeded
    }

    fn append(&mut self, index: usize) -> bool {
        let (log, expected) = (&mut self.node.logs[index], &mut self.expected[index]);
        let id = self.rng.next();
        let value = Bytes::from(format!("{id} {}", "x".repeat(id as usize % 600)));
        if log.is_poisoned() {
            return false;
        }
        expected.records.truncate(log.log_end().0 as usize);
        expected.records.push(value.clone());
        log.append(vec![batch(&[value])], EPOCH, NOW).is_ok()
    }

    fn acknowledge(&mut self, index: usize) -> Option<()> {
        let log = &mut self.node.logs[index];
        match log.durable_end() < log.log_end() {
            true => drop(log.sync().ok()?),
            false => self.journaled += 1,
        }
        log.publish(log.log_end());
        self.expected[index].durable.end = log.log_end().0;
        Some(())
    }

    fn flush_markers(&mut self) -> Option<()> {
        let failed = self.markers.drain(..).filter_map(|it| it.flush().err());
        (failed.count() == 0).then_some(())
    }

    fn prepare(&mut self, index: usize, bytes: usize) {
        let (log, run) = (&mut self.node.logs[index], self.node.replayed.run());
        if log.suits_journal(bytes, NOW) {
            let marker = log.prepare_for_journal(bytes, run).ok().flatten();
            self.markers.extend(marker);
        }
    }

    fn group(&mut self, is_prepared: bool) -> Option<()> {
        let journal = &mut self.node.journal;
        if is_prepared
            && !journal.has_file()
            && let Ok(file) = journal.file_creator()()
        {
            journal.switch_to(file);
        }
        let mut appended = Vec::new();
        for index in 0..self.expected.len() {
            // The estimate is too low on purpose: some appends start a segment after all.
            self.prepare(index, 1);
            if is_prepared {
                self.flush_markers();
            }
            let log = &mut self.node.logs[index];
            if log.suits_journal(1, NOW) && self.node.journal.has_file() {
                self.node.journal.stage(log, self.defers);
            }
            appended.extend(self.append(index).then_some(index));
            self.early.extend(self.node.logs[index].take_early_flush());
        }
        let mut logs: Vec<_> = self.node.logs.iter_mut().collect();
        let _ = self.node.journal.commit(&mut logs);
        appended.retain(|index| self.acknowledge(*index).is_some());
        (appended.len() == self.expected.len()).then_some(())
    }

    fn step(&mut self, step: Step) -> Option<()> {
        let Self { node, expected, .. } = self;
        match step {
            Group => self.group(true)?,
            Unprepared => self.group(false)?,
            Create => self.created = Some(node.journal.file_creator()().ok()?),
            Switch => {
                let previous = node.journal.switch_to(self.created.take()?);
                previous.map_or(Ok(()), JournalFile::discard).ok()?;
            }
            Markers => self.flush_markers()?,
            Direct(log) => self.append(log).then(|| self.acknowledge(log))??,
            Checkpoint(log) => node.logs[log].checkpoint(),
            Discard => node.journal.retire()?.discard().ok()?,
            Reuse => {
                let file = node.journal.retire()?.recycle(|_| ()).ok()??;
                node.journal.switch_to(file);
            }
            Truncate(log, records) => {
                let to = node.logs[log].log_end().0.checked_sub(records)?;
                expected[log].durable.end = expected[log].durable.end.min(to);
                node.logs[log].truncate(Offset(to)).ok()?;
                expected[log].records.truncate(to as usize);
            }
            Trim(log, records) => {
                let before = node.logs[log].log_end().0.checked_sub(records)?;
                expected[log].durable.start = before;
                node.logs[log].trim(Offset(before)).ok()?;
            }
            Reset(log) => {
                expected[log].durable = 0..0;
                node.logs[log].reset_to(Offset::ZERO, &[]).ok()?;
                expected[log] = Expected::default();
            }
            Recreate(log) => {
                expected[log].deleting = true;
                node.logs.remove(log).destroy().ok()?;
                expected[log] = Expected::default();
                node.open(log)?;
            }
            Recompress(log) => {
                let done = node.logs[log].recompression_candidate()?.run().ok()??;
                node.logs[log].install(done).ok()?;
            }
            Kill => *node = Node::start(node.disk.clone(), expected.len())?,
            Restart => {
                node.logs.drain(..).try_for_each(PartitionLog::close).ok()?;
                node.journal
                    .retire()
                    .map_or(Ok(()), JournalFile::discard)
                    .ok()?;
                *node = Node::start(node.disk.clone(), expected.len())?;
            }
        }
        Some(())
    }

    /// Starts a node on `disk` and compares its logs with what was acknowledged.
    fn check(&self, disk: SimDisk, case: &str) {
        let node = Node::start(Arc::new(disk.clone()), self.expected.len()).unwrap();
        let found = node.logs.iter().zip(&node.recoveries);
        for ((log, recovery), expected) in found.zip(&self.expected) {
            if expected.deleting {
                continue;
            }
            assert_eq!(recovery.corrupt, [], "{case}");
            let (start, end) = (log.log_start().0, log.log_end().0);
            let durable = &expected.durable;
            assert!(
                durable.is_empty() || start <= durable.start && durable.end <= end,
                "{case}: {durable:?} was acknowledged, and {start}..{end} is there"
            );
            let written = (0..).zip(expected.records.iter().cloned());
            let written: Vec<_> = written.take(end as usize).skip(start as usize).collect();
            assert!(read_all(&log.reader()) == written, "{case}: other records");
        }
        assert_eq!(leftovers(&disk), [""; 0], "{case}");
    }
}

/// Journal files and markers.
fn leftovers(disk: &SimDisk) -> Vec<String> {
    let names = disk.files().into_iter().map(|it| it.display().to_string());
    names.filter(|name| name.contains(".journal")).collect()
}

fn journal_file(disk: &SimDisk) -> PathBuf {
    replay::files(disk, Path::new("/data/journal")).unwrap()[0].clone()
}

fn crashes(seed: u64) -> [Crash; 4] {
    use Crash::*;
    [DropAll, KeepAll, RandomSubset(seed), Tear512(seed)]
}

#[rustfmt::skip]
const WORKLOADS: [&[Step]; 7] = [
    // Old entries, whole and partly overwritten, lie behind new ones, and some are of records that were replaced.
    &[Group, Group, Group, Group, Reuse, Truncate(0, 2), Direct(0), Group, Reuse, Group, Group, Discard, Group],
    // Segments are sealed, recompressed and deleted while the journal has entries of theirs.
    &[Group, Group, Group, Direct(0), Group, Checkpoint(1), Group, Group, Group, Group, Group, Group, Group,
      Recompress(0), Trim(1, 1), Group, Trim(0, 0), Group, Group],
    // Other records take the positions of journaled ones.
    &[Group, Group, Group, Group, Truncate(0, 2), Reset(1), Direct(0), Direct(1), Direct(1), Group, Group,
      Truncate(0, 3), Group, Group],
    &[Group, Group, Group, Recreate(0), Direct(0), Direct(0), Group, Discard, Group, Checkpoint(0), Discard, Group],
    // The crash interrupts a replay, or a graceful shutdown.
    &[Group, Group, Group, Kill, Group, Group, Restart, Group, Group],
    // A quiet node becomes busy, and quiet again. Writes go on while files and markers are prepared.
    &[Unprepared, Unprepared, Create, Unprepared, Switch, Unprepared, Markers, Unprepared, Unprepared, Create,
      Unprepared, Switch, Unprepared, Unprepared, Discard, Unprepared, Create, Switch, Group],
    // Logs change, and are deleted, before their markers are flushed.
    &[Group, Unprepared, Unprepared, Truncate(0, 1), Reset(1), Unprepared, Unprepared, Markers, Unprepared,
      Truncate(0, 1), Unprepared, Recreate(0), Direct(0), Group, Group, Group, Group],
];

/// Runs each workload with a fault at every point in turn, and checks the logs after each kind of crash.
fn explore(seeds: u64, faults: impl Fn(u64) -> Option<Faults>) {
    let workloads = WORKLOADS.iter().enumerate();
    for ((workload, steps), defers) in workloads.flat_map(|it| [(it, false), (it, true)]) {
        let disk = SimDisk::default();
        let mut run = Run::start(&disk);
        run.defers = defers;
        assert!(run.steps(steps), "workload {workload}");
        assert!(
            10 <= run.journaled,
            "workload {workload}: {}",
            run.journaled
        );
        for (at, faults) in (0..=disk.changes()).map_while(|at| Some((at, faults(at)?))) {
            let disk = SimDisk::default();
            let mut run = Run::start(&disk);
            run.defers = defers;
            disk.set_faults(faults);
            run.steps(steps);
            for crash in (0..seeds).flat_map(|seed| crashes(at * seeds + seed)) {
                let case = format!("workload {workload}, defers {defers}, fault {at}, {crash:?}");
                run.check(disk.crash(crash), &case);
            }
        }
    }
}

fn halt(after: u64) -> Option<Faults> {
    Some(Faults {
        halt_after: Some(after),
        ..Faults::default()
    })
}

#[test]
fn journaled_records_survive_a_power_loss_after_any_io() {
    explore(1, halt);
}

#[test]
#[ignore = "soak: many more torn and reordered writes"]
fn journaled_records_survive_many_power_losses_after_any_io() {
    explore(20, halt);
}

#[test]
fn no_failed_flush_loses_an_acknowledged_record() {
    explore(1, |at| {
        (at < 64).then(|| Faults {
            fail_sync_after: Some(at),
            ..Faults::default()
        })
    });
}

#[test]
fn no_short_write_loses_an_acknowledged_record() {
    explore(1, |at| {
        (at < 40).then(|| Faults {
            short_write_after: Some((at, 100)),
            ..Faults::default()
        })
    });
}

#[test]
fn logs_go_on_without_a_journal_on_a_full_disk() {
    for free in [0, 100, 2_000] {
        let disk = SimDisk::default();
        let mut run = Run::start(&disk);
        assert!(run.steps(&[Unprepared]));
        let (unused, capacity) = disk.space(Path::new("/")).unwrap();
        disk.set_faults(Faults {
            quota: Some(capacity - unused + free),
            ..Faults::default()
        });
        assert!(run.steps(&[Group, Group, Truncate(0, 1), Recreate(1)]));
        assert!(!run.node.journal.has_file());
        assert_eq!(run.journaled, 0);
        run.check(disk.crash(Crash::DropAll), "full");
        disk.set_faults(Faults::default());
        assert!(run.steps(&[Group, Group]));
        assert_ne!(run.journaled, 0);
        run.check(disk.crash(Crash::DropAll), "free again");
    }
}

/// A node whose logs each have one flushed record, and three that are durable in the journal only.
fn journaled_run() -> (SimDisk, Run) {
    let disk = SimDisk::default();
    let mut run = Run::start(&disk);
    assert!(run.steps(&[Group; 4]));
    assert_eq!(run.journaled, 3 * LOGS);
    (disk, run)
}

#[test]
fn a_group_costs_one_write_for_each_log_and_one_write_and_flush_in_all() {
    let (disk, mut run) = journaled_run();
    let before = disk.changes();
    assert!(run.steps(&[Group]));
    assert_eq!(disk.changes() - before, LOGS as u64 + 2);
}

#[test]
fn a_log_has_no_entry_before_the_file_and_its_marker_are_durable() {
    for prepared in [&[Create, Switch][..], &[Markers], &[Markers, Create]] {
        let disk = SimDisk::default();
        let mut run = Run::start(&disk);
        assert!(run.steps(&[Unprepared; 2]) && run.steps(prepared));
        let before = disk.changes();
        assert!(run.steps(&[Unprepared]));
        let cost = (run.journaled, disk.changes() - before);
        // A write and a flush for each log.
        assert_eq!(cost, (0, 2 * LOGS as u64), "{prepared:?}");
    }
}

#[test]
fn a_marker_that_cannot_be_flushed_is_replaced() {
    let disk = SimDisk::default();
    let mut run = Run::with_logs(&disk, 1);
    assert!(run.steps(&[Group, Unprepared]));
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    assert!(!run.steps(&[Markers]));
    assert!(run.steps(&[Unprepared]));
    assert_eq!(run.journaled, 0);
    assert!(run.steps(&[Markers, Unprepared]));
    assert_eq!((run.journaled, leftovers(&disk).len()), (1, 2));
    run.check(disk.crash(Crash::DropAll), "replaced");
}

/// A node with one log, whose segment is large and has its first record.
fn large_segment_run() -> (SimDisk, Run) {
    let disk = SimDisk::default();
    let mut run = Run::with_logs(&disk, 1);
    run.node.logs[0].set_options(small_segments(64 << 20));
    assert!(run.steps(&[Group]));
    (disk, run)
}

fn segment_len(disk: &SimDisk) -> u64 {
    let path = dir(0).join(crate::segment::file_name(Offset::ZERO));
    disk.open(&path, OpenMode::Read).unwrap().len().unwrap()
}

#[test]
fn records_survive_in_space_whose_reservation_was_never_flushed() {
    for defers in [false, true] {
        let (disk, mut run) = large_segment_run();
        run.defers = defers;
        let reserved = segment_len(&disk);
        assert!(run.steps(&[Group; 300]));
        assert_eq!(run.journaled, 300);
        assert!(reserved < segment_len(&disk));
        assert_eq!(segment_len(&disk.crash(Crash::DropAll)), reserved);
        for crash in (0..3).flat_map(crashes) {
            run.check(disk.crash(crash), &format!("defers {defers}, {crash:?}"));
        }
    }
}

/// Appends until an early flush is due, and returns it with the segment's records by then.
fn append_until_early_flush(run: &mut Run) -> (Unflushed, usize) {
    while run.early.is_empty() {
        run.prepare(0, 100_000);
        run.flush_markers().unwrap();
        let log = &mut run.node.logs[0];
        run.node.journal.stage(log, false);
        let value = Bytes::from(vec![b'x'; 100_000]);
        log.append(vec![batch(&[&value])], EPOCH, NOW).unwrap();
        run.expected[0].records.push(value);
        run.early.extend(log.take_early_flush());
        run.node.journal.commit(&mut [log]).unwrap();
        run.acknowledge(0).unwrap();
    }
    (run.early.remove(0), run.expected[0].records.len())
}

#[test]
fn a_segment_is_flushed_early_after_each_mebibyte() {
    let (disk, mut run) = large_segment_run();
    for expected in [12, 23] {
        let (segment, records) = append_until_early_flush(&mut run);
        assert_eq!(records, expected);
        segment.flush().unwrap();
        let without_journal = disk.crash(Crash::DropAll);
        without_journal.replace_bytes(&journal_file(&disk), Vec::new());
        run.check(without_journal, "flushed early");
    }
}

#[test]
fn a_failed_early_flush_keeps_the_journal() {
    let (disk, mut run) = large_segment_run();
    let (segment, _) = append_until_early_flush(&mut run);
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    assert!(segment.flush().is_err());
    disk.set_faults(Faults::default());
    assert!(!run.node.logs[0].suits_journal(1, NOW));
    assert!(!run.steps(&[Discard]));
    run.check(disk.crash(Crash::DropAll), "failed early");
}

#[test]
fn a_recycled_file_flushes_each_segment_in_its_turn() {
    let (disk, mut run) = journaled_run();
    let (before, mut turns) = (disk.changes(), Vec::new());
    let file = run.node.journal.retire().unwrap();
    file.recycle(|share| turns.push((share, disk.changes() - before)))
        .unwrap();
    assert_eq!(turns, [(0.0, 0), (0.5, 1)]);
}

/// As [`journaled_run`], with two more records in each log that only the journal and the memory hold.
fn deferred_run() -> (SimDisk, Run) {
    let (disk, mut run) = journaled_run();
    run.defers = true;
    let before = disk.changes();
    assert!(run.steps(&[Group; 2]));
    assert_eq!(disk.changes() - before, 2 * 2, "only the journal changes");
    (disk, run)
}

fn assert_readable(run: &Run) {
    for (log, expected) in run.node.logs.iter().zip(&run.expected) {
        let read = read_all(&log.reader()).into_iter().map(|it| it.1);
        assert!(read.eq(expected.records.clone()));
    }
}

#[test]
fn deferred_appends_are_read_from_memory_and_written_together() {
    let (disk, mut run) = deferred_run();
    assert_readable(&run);
    run.check(disk.crash(Crash::KeepAll), "killed");
    let before = disk.changes();
    assert!(run.steps(&[Discard]));
    // A write and a flush for each log, and the removal of the journal's file.
    assert_eq!(disk.changes() - before, 2 * LOGS as u64 + 1);
    assert_readable(&run);
    run.check(disk.crash(Crash::DropAll), "discarded");
}

#[test]
fn deferred_appends_that_cannot_be_written_stay_readable_and_keep_the_journal() {
    let (disk, mut run) = deferred_run();
    disk.set_faults(Faults {
        short_write_after: Some((0, 100)),
        ..Faults::default()
    });
    assert!(!run.steps(&[Discard]));
    assert_readable(&run);
    run.check(disk.crash(Crash::DropAll), "not written");
}

#[test]
fn a_reused_file_keeps_only_the_entries_of_its_last_use() {
    let (disk, mut run) = journaled_run();
    let entries = || entry::parse(&disk.bytes(&journal_file(&disk)).into()).len();
    assert!(run.steps(&[Reuse]));
    assert_eq!(entries(), 3 * LOGS);
    assert!(run.steps(&[Group, Reuse]));
    assert_eq!(entries(), LOGS);
}

#[test]
fn a_graceful_shutdown_leaves_nothing_to_replay() {
    let (disk, mut run) = journaled_run();
    assert_eq!(leftovers(&disk).len(), LOGS + 1);
    run.node.logs.drain(..).for_each(|log| log.close().unwrap());
    run.node.journal.retire().unwrap().discard().unwrap();
    assert_eq!(leftovers(&disk), [""; 0]);
}

#[test]
fn a_failed_background_flush_keeps_the_journal_and_stops_only_that_log() {
    let (disk, mut run) = journaled_run();
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    assert!(!run.steps(&[Discard]));
    // The kernel has reported the error once, and would now report success.
    assert!(!run.steps(&[Group]));
    let poisoned = run.node.logs.iter().map(PartitionLog::is_poisoned);
    assert!(poisoned.eq([true, false]));
    assert!(run.node.replayed.before_open(&disk, &dir(0)).is_err());
    // Restarted on the same page cache, which has the records that the disk lacks.
    drop(Node::start(Arc::new(disk.clone()), LOGS).unwrap());
    run.check(disk.crash(Crash::DropAll), "restarted");
}

#[test]
fn a_file_stays_until_all_threads_have_flushed_their_segments() {
    let logs = 4 * SEGMENTS_PER_THREAD;
    for at in 0..=logs as u64 {
        let failed_flush = Faults {
            fail_sync_after: Some(at),
            ..Faults::default()
        };
        // The last round lets every flush succeed.
        for faults in [failed_flush, halt(at + 1).unwrap()] {
            let case = format!("{faults:?}");
            let disk = SimDisk::default();
            let mut run = Run::with_logs(&disk, logs);
            assert!(run.steps(&[Group; 3]));
            assert_eq!(run.journaled, 2 * logs);
            disk.set_faults(faults);
            assert_eq!(run.steps(&[Discard]), at == logs as u64, "{case}");
            for crash in crashes(at) {
                run.check(disk.crash(crash), &case);
            }
        }
    }
}

#[test]
fn a_log_is_not_opened_before_its_replay_has_succeeded() {
    let (disk, run) = journaled_run();
    let disk = disk.crash(Crash::DropAll);
    let failing = || {
        disk.set_faults(Faults {
            fail_sync_after: Some(0),
            ..Faults::default()
        });
    };
    failing();
    let (_, replayed) = Journal::open(Arc::new(disk.clone()), Path::new(TOPICS)).unwrap();
    run.check(disk.crash(Crash::DropAll), "the journal was kept");
    replayed.before_open(&disk, &dir(1)).unwrap();
    failing();
    assert!(replayed.before_open(&disk, &dir(0)).is_err());
    replayed.before_open(&disk, &dir(0)).unwrap();
    disk.remove(&journal_file(&disk)).unwrap();
    disk.sync_dir(Path::new("/data/journal")).unwrap();
    run.check(disk.crash(Crash::DropAll), "retried");
}

#[test]
fn a_corrupt_entry_costs_its_own_records_and_is_reported() {
    let (disk, run) = journaled_run();
    let disk = disk.crash(Crash::DropAll);
    let mut bytes = disk.bytes(&journal_file(&disk));
    bytes[9] ^= 1;
    disk.replace_bytes(&journal_file(&disk), bytes);
    let node = Node::start(Arc::new(disk), LOGS).unwrap();
    assert_eq!(node.recoveries[0].corrupt, [Offset(1)..Offset(2)]);
    assert_eq!(node.logs[0].log_end(), Offset(4));
    let intact = read_all(&node.logs[1].reader()).into_iter().map(|it| it.1);
    assert!(intact.eq(run.expected[1].records.clone()));
}

#[test]
fn offline_tools_see_journaled_records_and_write_nothing() {
    let disk = journaled_run().0.crash(Crash::DropAll);
    assert_eq!(inspect::verify(&disk, &dir(0)).unwrap()[0].records, 1);
    let mut view = JournalView::default();
    for path in [dir(0), dir(1).join(format!("{:020}.log", 0))] {
        let report = &view.scan(&disk, &path, |_| true).unwrap()[0];
        assert_eq!((report.records, report.faults), (4, 0));
    }
    assert_eq!(disk.changes(), 0);
}

#[test]
fn an_entry_has_these_bytes() {
    let target = Target {
        topic_id: TOPIC,
        partition: Partition(3),
        token: Uuid::from_u128(0x0102),
        segment: Offset(7),
    };
    let mut bytes = Vec::new();
    entry::put(&mut bytes, &target, 320, b"abc");
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let fields = [
        "504c4a01 3cc100f5 03000000 03000000 0123456789abcdef0123456789abcdef",
        "00000000000000000000000000000102 0700000000000000 4001000000000000 616263",
    ];
    assert_eq!(hex, fields.concat().replace(' ', ""));
    for cut in 0..bytes.len() {
        assert_eq!(entry::parse(&Bytes::copy_from_slice(&bytes[..cut])), []);
    }
    assert_eq!(entry::parse(&bytes.into())[0].0, target);
}
