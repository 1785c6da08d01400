//! Keeps a read that waits for the object store or a slow node from holding what other reads need.
//!
//! A read reserves memory before it knows where its records are. It then runs in the scope of that memory, and the code
//! that is about to wait moves it to the budget for waiting reads. It never moves back, so the two cannot deadlock.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, RwLock};
use tokio::time::sleep;

use pilgrimage_account::{Budget, Holder, Share};
use pilgrimage_core::record::Header;

/// The source of records that have left the disk.
pub const OBJECT_STORE: &str = "object store";
/// The time after which another node counts as slow.
const SLOW_RESPONSE: Duration = Duration::from_millis(250);
/// The same while other reads already wait for that source.
const SLOW_RESPONSE_AGAIN: Duration = Duration::from_millis(10);

tokio::task_local! {
    static SCOPE: Option<Arc<Scope>>;
}

/// What a read holds while it runs.
#[derive(Debug, Default)]
pub struct ReadMemory {
    /// For the records: a share of the budget for reads, or of that for waiting reads.
    pub read: Share,
    /// For the response. A read that has waited keeps only what it had filled.
    pub response: Share,
    /// A permit that the read gives up when it waits.
    pub permit: Option<OwnedSemaphorePermit>,
    /// The bytes that the read has in memory. They stay charged while it waits.
    pub filled: usize,
    waiting_reads: Option<Budget>,
    stage: Stage,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    #[default]
    Reserved,
    /// It has given its shares back, and may read nothing until it has so many bytes again.
    Released(usize),
    Moved,
}

struct Scope {
    memory: Mutex<ReadMemory>,
    waiting_reads: Budget,
    /// One request may read several partitions at once. Each read holds this, and giving the shares back excludes them.
    reading: RwLock<()>,
}

/// Returns the memory to its owner, also if the read is cancelled.
struct Entered<'a>(&'a mut ReadMemory, Arc<Scope>);

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        *self.0 = std::mem::take(&mut self.1.memory());
    }
}

impl ReadMemory {
    /// The memory of a read that has this share, and moves to `waiting_reads` if it has to wait.
    pub fn new(read: Share, waiting_reads: Option<Budget>) -> Self {
        Self {
            read,
            waiting_reads,
            ..Self::default()
        }
    }

    /// Replaces the share for the records with a new one of the budget for reads.
    pub fn renew(&mut self, read: Share) {
        (self.read, self.stage) = (read, Stage::Reserved);
    }

    /// Runs the reads that this memory is for. They are boxed, so that an idle caller does not carry their state.
    pub fn run<F: Future>(&mut self, reads: F) -> impl Future<Output = F::Output> {
        self.run_boxed(Box::pin(reads))
    }

    /// As [`run`](Self::run), for work that also writes. It moves whenever it is slow and there is room.
    pub async fn run_background<F: Future>(&mut self, work: Pin<Box<F>>) -> F::Output {
        let watched = async {
            tokio::select! {
                biased;
                output = work => output,
                never = move_when_slow() => match never {},
            }
        };
        self.run(watched).await
    }

    async fn run_boxed<F: Future>(&mut self, reads: Pin<Box<F>>) -> F::Output {
        match self.enter() {
            Some(entered) => SCOPE.scope(Some(entered.1.clone()), reads).await,
            None => reads.await,
        }
    }

    fn enter(&mut self) -> Option<Entered<'_>> {
        if self.bytes() == 0 && self.permit.is_none() {
            return None;
        }
        let scope = Scope {
            waiting_reads: self.waiting_reads.clone()?,
            memory: std::mem::take(self).into(),
            reading: RwLock::default(),
        };
        Some(Entered(self, Arc::new(scope)))
    }

    fn bytes(&self) -> usize {
        match self.stage {
            Stage::Released(bytes) => bytes,
            _ => self.read.bytes().max(self.response.bytes()),
        }
    }

    /// Gives back what is not filled, and returns the bytes that the read needs to go on.
    fn release(&mut self) -> usize {
        let bytes = self.bytes();
        (self.stage, self.permit) = (Stage::Released(bytes), None);
        self.read.shrink(self.filled);
        self.response.shrink(self.filled);
        bytes
    }

    fn move_to(&mut self, share: Share) {
        self.release();
        (self.read, self.stage) = (share, Stage::Moved);
    }
}

impl Scope {
    fn current() -> Option<Arc<Self>> {
        SCOPE.try_with(Clone::clone).ok().flatten()
    }

    fn memory(&self) -> MutexGuard<'_, ReadMemory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stage(&self) -> Stage {
        self.memory().stage
    }

    /// Users take turns, and then the sources that their reads wait for.
    fn budget_for(&self, source: &str) -> Budget {
        self.waiting_reads.of(&Holder::current().task(source))
    }

    fn try_move(&self, budget: &Budget) -> bool {
        let mut memory = self.memory();
        // After a release, the read of another partition may be waiting for the share already.
        if memory.stage == Stage::Reserved
            && let Ok(share) = budget.try_take(memory.bytes())
        {
            memory.move_to(share);
        }
        memory.stage == Stage::Moved
    }

    async fn step_aside(&self, source: &str) {
        let budget = self.budget_for(source);
        if self.try_move(&budget) {
            return;
        }
        let _alone = self.reading.write().await;
        if self.stage() != Stage::Moved {
            let bytes = self.memory().release();
            let share = budget.take(bytes).await;
            self.memory().move_to(share);
        }
    }

    /// Returns false if the read is slow and the budget for waiting reads has no room for it.
    async fn may_await(&self, source: impl FnOnce() -> String) -> bool {
        let _reading = match (self.stage(), self.reading.try_read()) {
            (Stage::Moved, _) => return true,
            (Stage::Reserved, Ok(reading)) => reading,
            _ => return false,
        };
        sleep(SLOW_RESPONSE_AGAIN).await;
        let budget = self.budget_for(&source());
        if budget.held_by_task() == 0 {
            sleep(SLOW_RESPONSE - SLOW_RESPONSE_AGAIN).await;
        }
        self.try_move(&budget)
    }
}

async fn move_when_slow() -> Infallible {
    loop {
        sleep(SLOW_RESPONSE).await;
        if Scope::current().is_none_or(|it| it.try_move(&it.budget_for("background"))) {
            std::future::pending::<()>().await;
        }
    }
}

/// Whether the caller runs in the scope of a read's memory.
pub fn is_reserved() -> bool {
    Scope::current().is_some()
}

/// Runs a brief wait that keeps no records, without moving the current read.
pub fn in_place<F: Future>(wait: F) -> impl Future<Output = F::Output> {
    SCOPE.scope(None, wait)
}

/// Counts batches that the current read now has in memory.
pub fn fill(mut batches: &[u8]) {
    let Some(scope) = Scope::current() else {
        return;
    };
    let mut memory = scope.memory();
    // Without a memory limit the records have no share, so there is no need to walk them.
    if memory.read.bytes() == 0 {
        memory.filled += batches.len();
        return;
    }
    while let Ok(header) = Header::parse(batches) {
        memory.filled += header.batch_len.max(header.unpacked_len) as usize;
        batches = batches.get(header.batch_len as usize..).unwrap_or_default();
    }
}

/// Notes that the current read has dropped all of its records.
pub fn clear() {
    if let Some(scope) = Scope::current() {
        scope.memory().filled = 0;
    }
}

/// Moves the current read to the budget for waiting reads, before it waits for `source`.
pub async fn step_aside(source: &str) {
    if let Some(scope) = Scope::current() {
        Box::pin(scope.step_aside(source)).await;
    }
}

/// Runs a read of the disk, while the current read has memory for it.
pub(crate) async fn read_disk<F: Future>(read: F) -> F::Output {
    let Some(scope) = Scope::current() else {
        return read.await;
    };
    let reading = scope.reading.read().await;
    if let Stage::Released(_) = scope.stage() {
        // The wait for another partition was cancelled.
        drop(reading);
        step_aside("disk").await;
    }
    read.await
}

/// Runs beside a request to another node, and moves the current read if that is slow. It returns only if there is no
/// memory for the response. The caller must then cancel the request, [`step_aside`] and retry.
pub(crate) async fn displaced(source: impl FnOnce() -> String) {
    if let Some(scope) = Scope::current()
        && !scope.may_await(source).await
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join3;
    use tokio::sync::oneshot;

    use super::*;
    use pilgrimage_account::Exhausted;

    /// A read that has all of the first budget, and would move to the second.
    fn reserved() -> (ReadMemory, [Budget; 2]) {
        let [reads, waiting] = [(); 2].map(|()| Budget::new(10, Exhausted::Responses));
        let memory = ReadMemory::new(reads.charge(10), Some(waiting.clone()));
        (memory, [reads, waiting])
    }

    #[test]
    fn a_read_gives_back_what_it_has_not_filled_once_its_other_partitions_are_read() {
        let (mut memory, [reads, waiting]) = reserved();
        let (others, (finish, disk)) = (waiting.charge(10), oneshot::channel::<()>());
        memory.filled = 3;
        let partitions = join3(read_disk(disk), step_aside("a"), step_aside("b"));
        let mut read = memory.run(partitions).boxed();
        let mut poll = || ((&mut read).now_or_never().is_some(), reads.used());
        assert_eq!(poll(), (false, 10));
        drop(finish);
        assert_eq!(poll(), (false, 3));
        drop(others);
        assert_eq!((poll(), waiting.used()), ((true, 0), 10));
    }

    #[tokio::test]
    async fn slow_background_work_frees_its_share_whatever_it_waits_for() {
        let (mut memory, [own, waiting]) = reserved();
        let next = memory.run_background(Box::pin(own.take(10))).await;
        assert_eq!((next.bytes(), waiting.used()), (10, 10));
    }

    #[test]
    fn after_a_cancelled_wait_nothing_is_read_without_memory() {
        let (mut memory, [reads, waiting]) = reserved();
        let others = waiting.charge(10);
        assert_eq!(memory.run(step_aside("a")).now_or_never(), None);
        assert_eq!(memory.run(read_disk(async {})).now_or_never(), None);
        drop(others);
        assert_eq!(memory.run(read_disk(async {})).now_or_never(), Some(()));
        assert_eq!((reads.used(), waiting.used()), (0, 10));
    }
}
