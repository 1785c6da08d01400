//! The policy, and the rules that make one valid.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::Millis;
use crate::types::limits;

/// Longest `scale_up_after` and `scale_down_after`.
const MAX_DELAY: Millis = 7 * 24 * 3_600_000;
/// Bounds of the time between two samples.
const MIN_SAMPLE_INTERVAL: Millis = 500;
const MAX_SAMPLE_INTERVAL: Millis = 5_000;

/// Bounds, targets per node, and delays.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Policy {
    pub min_nodes: u32,
    pub max_nodes: u32,
    pub cpu: Option<f64>,
    pub bytes_in: Option<f64>,
    pub disk: Option<f64>,
    pub up_after: Millis,
    pub down_after: Millis,
}

impl Policy {
    /// Names the first setting that is out of range or contradicts another, as the API spells it.
    pub fn validate(&self) -> Result<(), String> {
        let (min, max) = (self.min_nodes, self.max_nodes);
        for (name, nodes) in [("min_nodes", min), ("max_nodes", max)] {
            if !(1..=limits::NODES).contains(&(nodes as usize)) {
                let most = limits::NODES;
                return Err(format!("{name} must be between 1 and {most}, not {nodes}"));
            }
        }
        if max < min {
            return Err(format!("min_nodes ({min}) exceeds max_nodes ({max})"));
        }
        for (name, share) in [("cpu", self.cpu), ("disk", self.disk)] {
            if let Some(share) = share.filter(|share| !(0.0 < *share && *share <= 1.0)) {
                return Err(format!(
                    "target.{name} must be above 0 and at most 1 (0.6 means 60%), not {share}"
                ));
            }
        }
        if self.bytes_in == Some(0.0) {
            return Err("target.bytes_in_per_second must be above 0".into());
        }
        let delays = [
            ("scale_up_after", self.up_after),
            ("scale_down_after", self.down_after),
        ];
        match delays.iter().find(|(_, delay)| MAX_DELAY < *delay) {
            Some((name, _)) => Err(format!("{name} must be at most 7d")),
            None => Ok(()),
        }
    }

    pub(super) fn has_target(&self) -> bool {
        self.cpu.or(self.bytes_in).or(self.disk).is_some()
    }

    /// The time between two samples: several fit into the shorter delay.
    pub fn sample_interval(&self) -> Millis {
        (self.up_after.min(self.down_after) / 4).clamp(MIN_SAMPLE_INTERVAL, MAX_SAMPLE_INTERVAL)
    }
}
