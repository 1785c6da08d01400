//! The load of this node: rates over the last seconds, and the process's CPU and memory use.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Admin;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_node::node::Node;
use pilgrimage_storage::platform::{cpu_time, resident_memory};

/// What a node does in a second, as the mean of the last few.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Load {
    /// Records appended.
    pub records_in: f64,
    /// Batch bytes appended.
    pub bytes_in: f64,
    /// Records handed to readers.
    pub records_out: f64,
    /// Batch bytes handed to readers.
    pub bytes_out: f64,
    /// Batch bytes copied from leaders.
    pub copied_bytes: f64,
    /// fdatasync calls on segments.
    pub fsyncs: f64,
    /// CPU time of the process: 1.0 is one core.
    pub cpu: f64,
}

/// What the process takes of its machine.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Process {
    /// Resident memory in bytes; 0 where the system does not tell.
    pub memory: u64,
    /// CPU time so far, in seconds; 0 where the system does not tell.
    pub cpu_seconds: f64,
}

impl Admin {
    /// What this process takes of its machine.
    pub fn process(&self) -> Process {
        Process {
            memory: resident_memory(),
            cpu_seconds: cpu_seconds(),
        }
    }
}

/// CPU time of this process so far.
pub(super) fn cpu_seconds() -> f64 {
    cpu_time().as_secs_f64()
}

/// Time between two looks at the counters.
const LOOK: Duration = Duration::from_secs(1);
/// Looks over which a rate is the mean.
const LOOKS: usize = 5;

/// The counters at one moment, in the order of [`Load`]'s fields.
type Counters = [f64; 7];

fn counters(stats: &Stats) -> Counters {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
    [
        read(&stats.records_in),
        read(&stats.bytes_in),
        read(&stats.records_out),
        read(&stats.bytes_out),
        read(&stats.replicated_bytes),
        read(&stats.fsyncs),
        cpu_seconds(),
    ]
}

/// By how much the counters grew in a second.
fn rates(before: &Counters, now: &Counters, seconds: f64) -> Load {
    let [
        records_in,
        bytes_in,
        records_out,
        bytes_out,
        copied_bytes,
        fsyncs,
        cpu,
    ] = std::array::from_fn(|n| match 0.0 < seconds {
        true => (now[n] - before[n]).max(0.0) / seconds,
        false => 0.0,
    });
    Load {
        records_in,
        bytes_in,
        records_out,
        bytes_out,
        copied_bytes,
        fsyncs,
        cpu,
    }
}

/// The rates that [`measure`] computed last.
#[derive(Clone, Default)]
pub(crate) struct LoadMeter(Arc<ArcSwap<Load>>);

impl LoadMeter {
    pub(super) fn current(&self) -> Load {
        **self.0.load()
    }
}

/// Looks at the counters for as long as the broker is open.
pub(crate) async fn measure(local: Arc<Node>, meter: LoadMeter) {
    let stop = local.tasks().stopping();
    let mut every = tokio::time::interval(LOOK);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut seen: VecDeque<(Instant, Counters)> = VecDeque::with_capacity(LOOKS + 1);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let (at, now) = (Instant::now(), counters(local.stats()));
        if let Some((since, before)) = seen.front() {
            let seconds = at.duration_since(*since).as_secs_f64();
            meter.0.store(rates(before, &now, seconds).into());
        }
        if seen.len() == LOOKS {
            seen.pop_front();
        }
        seen.push_back((at, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_the_growth_of_a_counter_over_the_time_it_took() {
        let before = [100.0, 1_000.0, 0.0, 0.0, 7.0, 5.0, 2.5];
        let now = [300.0, 5_000.0, 0.0, 8.0, 7.0, 6.0, 3.5];
        let load = Load {
            records_in: 100.0,
            bytes_in: 2_000.0,
            records_out: 0.0,
            bytes_out: 4.0,
            copied_bytes: 0.0,
            fsyncs: 0.5,
            cpu: 0.5,
        };
        assert_eq!(rates(&before, &now, 2.0), load);
        assert_eq!(rates(&before, &now, 0.0), Load::default());
        assert_eq!(rates(&now, &now, 2.0), Load::default());
    }
}
