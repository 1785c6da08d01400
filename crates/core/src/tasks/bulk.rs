//! The threads that read and convert batches of records.
//!
//! The allocator keeps a few megabytes for each thread that has handled large buffers, and tokio gives blocking work to
//! all its threads in turn. A burst of flushes leaves dozens of those, so this work has its own.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// A process gets one thread for so many bytes of its limit.
const BYTES_PER_THREAD: u64 = 48 << 20;
/// Threads start only while all others are busy.
const MOST_THREADS: u64 = 64;
/// An idle thread ends after this, which frees its memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Only its blocking threads are used.
static POOL: OnceLock<Option<Runtime>> = OnceLock::new();

/// Fits the threads to the memory limit of the process, if it has one. Only the first call counts.
pub fn fit_to(limit: Option<u64>) {
    POOL.get_or_init(|| {
        let threads = limit.map_or(MOST_THREADS, |it| it.div_ceil(BYTES_PER_THREAD));
        Builder::new_current_thread()
            .max_blocking_threads(threads.clamp(1, MOST_THREADS) as usize)
            .thread_keep_alive(IDLE_TIMEOUT)
            .thread_name("bulk")
            .build()
            .ok()
    });
}

/// As tokio's `spawn_blocking`, for short work that waits for no task and uses no runtime.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    match POOL.get() {
        Some(Some(pool)) => pool.spawn_blocking(work),
        _ => tokio::task::spawn_blocking(work),
    }
}
