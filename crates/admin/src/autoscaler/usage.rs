//! Measures this node's load when the controller requests it. Nothing runs in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Autoscaling;
use crate::load::cpu_seconds;
use pilgrimage_core::scaling::{NodeLoad, PartitionLoad};
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::rpc::{PartitionKey, ask};
use pilgrimage_node::node::{Node, kept_free};

/// Rates are means over at least this long, once the node has been measured for that long.
const MIN_WINDOW: Duration = Duration::from_secs(2);
/// Older counters say nothing about the present.
const MAX_WINDOW: Duration = Duration::from_secs(30);
/// Most partitions in one report.
const MAX_PARTITIONS: usize = 256;

/// Request: the node's load. The first one only starts the measurement.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MeasureUsage {}

ask!(MeasureUsage, "/autoscaler/usage", Control, Option<Usage>);

/// A node's load, and the busiest partitions that it leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(super) load: NodeLoad,
    pub(super) busiest: Vec<PartitionLoad>,
}

/// A node's counters at one moment.
struct Counters {
    at: Instant,
    cpu_seconds: f64,
    bytes_in: u64,
    bytes_out: u64,
    /// The log ends of the partitions that it leads.
    ends: BTreeMap<PartitionKey, Offset>,
}

/// Up to two earlier readings, the older first.
#[derive(Default)]
pub(super) struct Meter(ArcSwap<Vec<Arc<Counters>>>);

impl Meter {
    /// Remembers `now` if it is time to, and returns the reading to compare it with.
    fn rotate(&self, now: &Arc<Counters>) -> Option<Arc<Counters>> {
        let age = |then: &Counters| now.at.duration_since(then.at);
        let mut kept = Vec::clone(&self.0.load());
        kept.retain(|then| !age(then).is_zero() && age(then) < MAX_WINDOW);
        if kept.last().is_none_or(|newest| MIN_WINDOW <= age(newest)) {
            kept = kept.pop().into_iter().chain([now.clone()]).collect();
        }
        let base = kept.first().filter(|base| base.at != now.at).cloned();
        self.0.store(Arc::new(kept));
        base
    }
}

fn read_counters(node: &Node) -> Counters {
    let topics = node.topics();
    let hosted = topics.values().flat_map(|topic| topic.hosted());
    let led = hosted.filter(|handle| handle.role().leads);
    let ends = led.map(|handle| (PartitionKey::of(handle), handle.reader().log_end()));
    Counters {
        at: Instant::now(),
        cpu_seconds: cpu_seconds(),
        bytes_in: node.stats().bytes_in.load(Ordering::Relaxed),
        bytes_out: node.stats().bytes_out.load(Ordering::Relaxed),
        ends: ends.collect(),
    }
}

/// Splits the node's `bytes_in` among its partitions, by new records and their mean size: logs count no rates.
fn busiest(node: &Node, before: &Counters, now: &Counters, bytes_in: f64) -> Vec<PartitionLoad> {
    let weighed = now.ends.iter().filter_map(|(key, end)| {
        let records = end.0.checked_sub(before.ends.get(key)?.0)?;
        let handle = (0 < records).then(|| node.hosted(*key))??;
        let stored = end.0.saturating_sub(handle.reader().log_start().0);
        let record_bytes = handle.reader().stats().unpacked_bytes as f64 / stored.max(1) as f64;
        Some(PartitionLoad {
            topic: handle.name().topic.clone(),
            partition: key.partition,
            bytes_in: records as f64 * record_bytes.max(1.0),
        })
    });
    let mut loads: Vec<_> = weighed.collect();
    let total: f64 = loads.iter().map(|load| load.bytes_in).sum();
    loads.sort_by(|a, b| b.bytes_in.total_cmp(&a.bytes_in));
    loads.truncate(MAX_PARTITIONS);
    // After a change of leaders, some of `bytes_in` went to partitions that are not listed.
    let factor = match before.ends.keys().eq(now.ends.keys()) {
        true => bytes_in / total,
        false => (bytes_in / total).min(1.0 / (now.at - before.at).as_secs_f64()),
    };
    for load in &mut loads {
        load.bytes_in *= factor;
    }
    loads.retain(|load| 0.0 < load.bytes_in);
    loads
}

impl Autoscaling {
    /// Serves [`MeasureUsage`].
    pub(crate) async fn measure_usage(&self) -> Option<Usage> {
        let node = &self.node;
        let now = Arc::new(read_counters(node));
        let before = self.meter.rotate(&now)?;
        let seconds = now.at.duration_since(before.at).as_secs_f64();
        // This respects a container's CPU limit.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let status = self.admin.status();
        let reserve = 2 * kept_free(status.disk_total);
        let load = NodeLoad {
            cpu: (now.cpu_seconds - before.cpu_seconds).max(0.0) / seconds / cores as f64,
            bytes_in: now.bytes_in.saturating_sub(before.bytes_in) as f64 / seconds,
            bytes_out: now.bytes_out.saturating_sub(before.bytes_out) as f64 / seconds,
            log_bytes: status.bytes as f64,
            disk_used: status.disk_total.saturating_sub(status.disk_free) as f64,
            disk_total: status.disk_total as f64,
            disk_spare: status.disk_free.saturating_sub(reserve) as f64,
        };
        let busiest = busiest(node, &before, &now, load.bytes_in);
        Some(Usage { load, busiest })
    }
}
