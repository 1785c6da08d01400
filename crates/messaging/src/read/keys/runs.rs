//! Keeps the runs of one partition, in files or in memory. All of it blocks.
//!
//! Files are not flushed. A run that fails a checksum is deleted, and the next search indexes its offsets again.

use std::fs::{self, DirBuilder, File};
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::format::{Label, Pages, Secret, Take, WriteRun};
use super::plan;
use crate::budget::{Budget, Share};

/// A run with fewer entries, for fewer bytes of the log, stays in memory because it is quickly rebuilt.
const FILE_ENTRIES: u64 = 4096;
const FILE_LOG_BYTES: u64 = 1024 * 1024;
/// The memory of a run besides its pages.
const RUN_OVERHEAD: usize = 384;
/// Beyond this many runs, a partition loses its smallest.
const MOST_RUNS: usize = 4096;

enum Place {
    Memory(Vec<u8>),
    File(PathBuf),
}

/// The index of a range of committed offsets.
pub(super) struct Run {
    pub(super) label: Label,
    place: Place,
    _share: Share,
}

/// Writes the pages of a new run.
type Fill<'a> = &'a dyn Fn(WriteRun<'_>) -> Option<()>;

impl Run {
    pub(super) fn in_memory(label: Label, share: Share, fill: Fill<'_>) -> Option<Self> {
        let mut bytes = Vec::with_capacity(label.bytes() as usize);
        fill(&mut |page| bytes.write_all(page).ok())?;
        Some(Self {
            label,
            place: Place::Memory(bytes),
            _share: share,
        })
    }

    fn with_pages<T>(&self, work: impl FnOnce(&mut Pages<'_>) -> Option<T>) -> Option<T> {
        match &self.place {
            Place::Memory(bytes) => {
                let read = |at: Range<u64>| {
                    bytes
                        .get(at.start as usize..at.end as usize)
                        .map(<[u8]>::to_vec)
                };
                work(&mut Pages::new(self.label, &read))
            }
            Place::File(path) => {
                let file = File::open(path).ok()?;
                let read = |at: Range<u64>| {
                    let mut bytes = vec![0; (at.end - at.start) as usize];
                    file.read_exact_at(&mut bytes, at.start).ok()?;
                    Some(bytes)
                };
                work(&mut Pages::new(self.label, &read))
            }
        }
    }

    /// See [`Pages::probe`].
    pub(super) fn probe(
        &self,
        fingerprint: u32,
        offsets: Range<u64>,
        take: Take,
    ) -> Option<Vec<u64>> {
        self.with_pages(|pages| pages.probe(fingerprint, offsets, take))
    }

    fn delete(&self) {
        if let Place::File(path) = &self.place {
            let _ = fs::remove_file(path);
        }
    }
}

/// The labels of the files in a partition's directory.
pub(super) fn list(dir: &Path) -> Vec<Label> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files
        .filter_map(|file| Label::parse(file.file_name().to_str()?))
        .collect()
}

type BuildLock = Arc<tokio::sync::Mutex<()>>;

/// The runs of one partition. Reading them takes no lock.
pub(super) struct Runs {
    pub(super) secret: Secret,
    /// Held while runs are built and added, so that searches share one pass over the log. The searches that may wait
    /// for the object store have the second.
    building: [BuildLock; 2],
    adding: std::sync::Mutex<()>,
    /// Sorted and disjoint.
    runs: ArcSwap<Vec<Arc<Run>>>,
    dir: PathBuf,
    budget: Budget,
}

impl Runs {
    pub(super) fn new(dir: PathBuf, secret: Secret, budget: Budget) -> Self {
        Self {
            secret,
            building: Default::default(),
            adding: Default::default(),
            runs: ArcSwap::default(),
            dir,
            budget,
        }
    }

    pub(super) fn building(&self, uses_store: bool) -> &BuildLock {
        &self.building[usize::from(uses_store)]
    }

    /// The files with this index's secret, whether or not they match the log.
    pub(super) fn files(&self) -> impl Iterator<Item = Label> {
        list(&self.dir)
            .into_iter()
            .filter(|it| it.tag == self.secret.tag)
    }

    /// Adopts the files that `matches_log` accepts, newest first, and deletes the others. If it cannot tell for one,
    /// that file and the older ones are left alone, and the result is false.
    pub(super) fn load(&self, mut matches_log: impl FnMut(&Label) -> Option<bool>) -> bool {
        let all = list(&self.dir);
        let is_whole = |label: &Label| {
            let file = fs::metadata(self.dir.join(label.name()));
            label.tag == self.secret.tag && file.is_ok_and(|file| file.len() == label.bytes())
        };
        let mut unchecked = plan::disjoint(all.iter().copied().filter(is_whole).collect());
        let mut kept = Vec::<Label>::new();
        while let Some(matches) = unchecked.last().and_then(&mut matches_log) {
            kept.extend(unchecked.pop().filter(|_| matches));
        }
        for label in all
            .iter()
            .filter(|label| !kept.contains(label) && !unchecked.contains(label))
        {
            self.in_file(*label).delete();
        }
        let runs = kept
            .iter()
            .rev()
            .map(|label| Arc::new(self.in_file(*label)));
        self.runs.store(Arc::new(runs.collect()));
        unchecked.is_empty()
    }

    fn in_file(&self, label: Label) -> Run {
        Run {
            label,
            place: Place::File(self.dir.join(label.name())),
            _share: self.budget.charge(RUN_OVERHEAD),
        }
    }

    pub(super) fn labels(&self) -> Vec<Label> {
        self.runs.load().iter().map(|run| run.label).collect()
    }

    /// The run that covers `offset`, or else the gap around it.
    pub(super) fn at(&self, offset: u64) -> Result<Arc<Run>, Range<u64>> {
        let runs = self.runs.load_full();
        let (below, rest) = runs.split_at(runs.partition_point(|run| run.label.end <= offset));
        match rest.first() {
            Some(run) if run.label.start <= offset => Ok(run.clone()),
            next => {
                let start = below.last().map_or(0, |run| run.label.end);
                Err(start..next.map_or(u64::MAX, |run| run.label.start))
            }
        }
    }

    pub(super) fn remove(&self, labels: &[Label]) {
        if !labels.is_empty() {
            self.replace(labels, None);
        }
    }

    fn replace(&self, old: &[Label], new: Option<Run>) {
        let new = new.map(Arc::new);
        let before = self.runs.rcu(|runs| {
            let kept = runs.iter().filter(|run| !old.contains(&run.label));
            let mut runs: Vec<Arc<Run>> = kept.chain(&new).cloned().collect();
            runs.sort_by_key(|run| run.label.start);
            runs
        });
        for run in before.iter().filter(|run| old.contains(&run.label)) {
            run.delete();
        }
    }

    /// Adds a run in a gap if there is room for it, and merges what is due. The caller holds `building`.
    pub(super) fn add(&self, label: Label, fill: Fill<'_>, may_write: bool) {
        let _adding = self.adding.lock();
        // The other builder may have filled a part of the gap.
        if !self.at(label.start).is_err_and(|gap| label.end <= gap.end) {
            return;
        }
        self.replace(&[], self.create(label, fill, may_write));
        while self.merge(may_write).is_some() {}
        let labels = self.labels();
        if MOST_RUNS < labels.len() {
            let smallest = labels.into_iter().min_by_key(|label| label.log_bytes);
            self.remove(smallest.as_slice());
        }
    }

    fn merge(&self, may_write: bool) -> Option<()> {
        let runs = self.runs.load_full();
        let labels = Vec::from_iter(runs.iter().map(|run| run.label));
        let at = plan::next_merge(&labels)?;
        let (pair, sources) = (&labels[at..at + 2], &runs[at..at + 2]);
        let label = pair[0].joined(&pair[1]);
        let fill: Fill<'_> = &|write| {
            let mut is_written = true;
            let mut write = |page: &[u8]| {
                is_written = write(page).is_some();
                is_written.then_some(())
            };
            let merged = sources[0].with_pages(|first| {
                sources[1].with_pages(|second| first.merge(second, &mut write))
            });
            // A corrupt source would fail every later merge too.
            if merged.is_none() && is_written {
                self.remove(pair);
            }
            merged
        };
        // A full disk must not move files into memory.
        let merged = match sources
            .iter()
            .any(|run| matches!(run.place, Place::File(_)))
        {
            true => self.write(label, fill, may_write),
            false => self.create(label, fill, may_write),
        };
        self.replace(pair, Some(merged?));
        Some(())
    }

    fn create(&self, label: Label, fill: Fill<'_>, may_write: bool) -> Option<Run> {
        let in_file = || self.write(label, fill, may_write);
        let in_memory = || {
            let bytes = RUN_OVERHEAD + label.bytes() as usize;
            let share = self.budget.try_take(bytes).ok();
            Run::in_memory(label, share.filter(|share| bytes <= share.bytes())?, fill)
        };
        match label.entries < FILE_ENTRIES && label.log_bytes < FILE_LOG_BYTES {
            true => in_memory().or_else(in_file),
            false => in_file().or_else(in_memory),
        }
    }

    fn write(&self, label: Label, fill: Fill<'_>, may_write: bool) -> Option<Run> {
        if !may_write {
            return None;
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.dir)
            .ok()?;
        let file = File::create(self.dir.join(label.name())).ok()?;
        let mut file = BufWriter::with_capacity(64 * 1024, file);
        let run = self.in_file(label);
        let filled = fill(&mut |page| file.write_all(page).ok());
        if filled.is_none() || file.flush().is_err() {
            run.delete();
            return None;
        }
        Some(run)
    }
}
