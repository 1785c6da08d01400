//! Measures this node's disk and CPU. Every node flushes the same single block, so that the results can be compared
//! whatever each node's load is.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{INTERVAL, millis};
use crate::controller::Controller;
use pilgrimage_core::replication::slow::{Stalls, Window};

/// The file in the storage directory that is flushed.
const FILE: &str = "flush-probe";
/// How often the age of a running flush is updated.
const HANG_TICK: Duration = Duration::from_millis(100);
/// The length of each sleep whose lateness is measured.
const SLEEP: Duration = Duration::from_millis(20);

pub(super) async fn run(controller: Arc<Controller>) {
    let path = controller.node.options().storage.join(FILE);
    let file = spawn_blocking(move || {
        let file = File::create(path)?;
        file.write_all_at(&[0], 0).map(|()| Arc::new(file))
    });
    // A disk that is full or failing is reported by the writes themselves.
    let file = file.await.ok().and_then(Result::ok);
    // The stalls outlast a pause in the writes.
    let (mut flush_stalls, origin) = (Stalls::default(), Instant::now());
    loop {
        measure(&controller, file.as_ref(), &mut flush_stalls, origin).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Takes samples for as long as they are wanted.
async fn measure(
    controller: &Controller,
    file: Option<&Arc<File>>,
    flush_stalls: &mut Stalls,
    origin: Instant,
) {
    let (known, own) = (&controller.slow_nodes, controller.node.id());
    let (mut flushes, mut stalls) = (Window::default(), Window::default());
    while known.is_measuring() {
        let (began, file) = (Instant::now(), file.cloned());
        let mut flushing = spawn_blocking(move || flush(&*file?));
        // Counted in ticks, so that a pause of the whole process is not taken for a hung disk.
        let mut waited = Duration::ZERO;
        let flushed = loop {
            match timeout(HANG_TICK, &mut flushing).await {
                Ok(flushed) => break flushed.ok().flatten(),
                Err(_) => waited += HANG_TICK,
            }
            known.update(own, |delays| delays.flushing_ms = millis(waited));
        };
        let flushed = flushed.unwrap_or_default();
        flushes.push(millis(flushed), millis(began.elapsed() + INTERVAL));
        let now_ms = origin.elapsed().as_millis() as u64;
        let longest = flush_stalls.push(millis(flushed.min(waited + HANG_TICK)), now_ms);
        known.update(own, |delays| {
            (delays.flush, delays.flushing_ms) = (flushes.summary(), 0);
            (delays.flush_stalls, delays.is_full) = (longest, controller.node.space().is_short());
        });

        let stall = spawn_blocking(longest_stall).await.unwrap_or_default();
        stalls.push(millis(stall), millis(began.elapsed()));
        known.update(own, |delays| delays.stall = stalls.summary());
    }
}

/// How long it takes to write and flush a block. Blocking.
fn flush(file: &File) -> Option<Duration> {
    let began = Instant::now();
    let flushed = file.write_all_at(&[0], 0).and_then(|()| file.sync_data());
    flushed.ok().map(|()| began.elapsed())
}

/// Sleeps for an interval, and returns the longest time by which the thread woke late. A thread of its own is delayed
/// by the host, but not by the node's queue of tasks. Blocking.
fn longest_stall() -> Duration {
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    while began.elapsed() < INTERVAL {
        let slept = Instant::now();
        std::thread::sleep(SLEEP);
        longest = longest.max(slept.elapsed().saturating_sub(SLEEP));
    }
    longest
}
