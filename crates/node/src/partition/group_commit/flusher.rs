//! The journal's background work: it creates files, and flushes the segments that they cover a little at a time.
//!
//! A flush of the journal waits for all that the disk was given before it. In one burst, the segments of a full
//! journal file would hold up every write of the node for tens of milliseconds.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::{FILE_AGE, log_kept_file};
use pilgrimage_storage::{Journal, JournalFile, PartitionLog, StorageError, Unflushed};

/// A retired file that is to be reused; none if it was deleted.
type Discarded = Result<Option<JournalFile>, StorageError>;

pub(super) struct Flusher {
    /// Flushes one segment that has grown much.
    early: Option<JoinHandle<()>>,
    /// Creates the next file. It never runs beside `discarding`, so there are two files at most.
    creating: Option<JoinHandle<Result<JournalFile, StorageError>>>,
    /// Flushes the segments of the previous file.
    discarding: Option<JoinHandle<Discarded>>,
    /// That thread pauses between segments until this is dropped.
    pausing: Option<mpsc::Sender<()>>,
    last_retired: Instant,
}

impl Flusher {
    pub(super) fn new() -> Self {
        Self {
            early: None,
            creating: None,
            discarding: None,
            pausing: None,
            last_retired: Instant::now(),
        }
    }

    /// The segment of one of these logs that is due for an early flush, unless another is still being flushed.
    pub(super) fn next_early(&self, logs: &mut [&mut PartitionLog]) -> Option<Unflushed> {
        if self.early.as_ref().is_some_and(|it| !it.is_finished()) {
            return None;
        }
        logs.iter_mut().find_map(|log| log.take_early_flush())
    }

    /// Nothing depends on this flush. If it fails, so does the one that discards the journal's file.
    pub(super) fn flush_early(&mut self, segment: Unflushed) {
        self.early = spawn(move || drop(segment.flush())).ok();
    }

    pub(super) fn await_early(&mut self) {
        drop(self.early.take().map(JoinHandle::join));
    }

    pub(super) fn create(&mut self, journal: &Journal) -> io::Result<()> {
        self.creating = Some(spawn(journal.file_creator())?);
        Ok(())
    }

    pub(super) fn is_creating(&self) -> bool {
        self.creating.as_ref().is_some_and(|it| !it.is_finished())
    }

    /// None if no file was asked for since the last call, or if its thread has panicked.
    pub(super) fn await_created(&mut self) -> Option<Result<JournalFile, StorageError>> {
        self.creating.take()?.join().ok()
    }

    /// Flushes the file's segments, and then recycles or deletes it. Only a file that is recycled has enough of them to
    /// pause, for at most half the time in which the next one is likely to fill.
    pub(super) fn discard(&mut self, file: JournalFile, recycles: bool) -> io::Result<()> {
        let ((pausing, ended), now) = (mpsc::channel(), Instant::now());
        let age = now - std::mem::replace(&mut self.last_retired, now);
        let pace = spread_over(age.min(FILE_AGE) / 2, ended);
        self.pausing = Some(pausing);
        self.discarding = Some(spawn(move || {
            match recycles {
                true => file.recycle(pace),
                false => file.discard().map(|()| None),
            }
            .inspect_err(log_kept_file)
        })?);
        Ok(())
    }

    pub(super) fn is_discarding(&self) -> bool {
        self.discarding.as_ref().is_some_and(|it| !it.is_finished())
    }

    /// Ends the pauses, because the next file is needed.
    pub(super) fn hurry(&mut self) {
        self.pausing = None;
    }

    /// None if no file was retired since the last call.
    pub(super) fn await_discarded(&mut self) -> Option<thread::Result<Discarded>> {
        self.hurry();
        self.discarding.take().map(JoinHandle::join)
    }
}

/// A function that waits until a share of `time` has passed, or the sender of `ended` is gone.
fn spread_over(time: Duration, ended: mpsc::Receiver<()>) -> impl FnMut(f32) + Send {
    let began = Instant::now();
    move |share| {
        let _ = ended.recv_timeout(time.mul_f32(share).saturating_sub(began.elapsed()));
    }
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new()
        .name("journal-flush".into())
        .spawn(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_waits_for_its_share_of_the_time_unless_the_file_is_needed() {
        let ((_pausing, ended), began) = (mpsc::channel(), Instant::now());
        spread_over(Duration::from_millis(40), ended)(0.5);
        assert!(Duration::from_millis(19) <= began.elapsed());

        let (pausing, ended) = mpsc::channel();
        let waiting = thread::spawn(move || spread_over(Duration::from_secs(86_400), ended)(0.5));
        drop(pausing);
        waiting.join().unwrap();
    }
}
