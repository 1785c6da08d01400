//! The recent samples of one delay.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// The time that the samples cover.
const WINDOW_MS: u32 = 5_000;
/// The most time for which one sample counts, so that a single hiccup of any length is not sustained.
const SAMPLE_MS: u32 = 1_000;

/// A summary of the last five seconds, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Delay {
    /// The delay was at least this long for half of the time. It is 0 until there are enough samples.
    pub sustained: u32,
    /// The same for a fifth of the time.
    pub high: u32,
    pub worst: u32,
}

#[derive(Debug, Default)]
pub struct Window {
    /// Each delay with the time for which it counts, oldest first.
    samples: VecDeque<(u32, u32)>,
}

impl Window {
    /// Adds a delay that was measured `interval_ms` after the previous one.
    pub fn push(&mut self, delay_ms: u32, interval_ms: u32) {
        let weight = interval_ms.clamp(1, SAMPLE_MS);
        self.samples.push_back((delay_ms, weight));
        while WINDOW_MS < self.samples.iter().map(|(_, weight)| weight).sum() {
            self.samples.pop_front();
        }
    }

    pub fn summary(&self) -> Delay {
        let mut longest_first = Vec::from_iter(self.samples.iter().copied());
        longest_first.sort_unstable_by(|a, b| b.cmp(a));
        let reached_for = |ms: u32| {
            let mut covered = 0;
            longest_first.iter().find_map(|&(delay, weight)| {
                covered += weight;
                (ms <= covered).then_some(delay)
            })
        };
        let worst = reached_for(0).unwrap_or(0);
        Delay {
            sustained: reached_for(WINDOW_MS / 2).unwrap_or(0),
            high: reached_for(WINDOW_MS / 5).unwrap_or(worst),
            worst,
        }
    }
}
