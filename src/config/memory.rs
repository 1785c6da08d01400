//! The memory limit of a node: its setting, or else its share of the cgroup's.

use super::{NodeConfigError, NodeOptions};
use pilgrimage_core::types::memory::{MIN_BYTES, MemoryPlan};
use pilgrimage_storage::platform::{cgroup_memory_high, cgroup_memory_limit};

/// The plan for each of `nodes` on this machine.
pub(super) fn plan(given: &NodeOptions, nodes: u32) -> Result<MemoryPlan, NodeConfigError> {
    let of_cgroup = || share(given, nodes, cgroup_memory_limit(), cgroup_memory_high());
    MemoryPlan::new(given.memory_limit.or_else(of_cgroup)).map_err(|error| {
        NodeConfigError::Invalid {
            setting: "memory_limit",
            why: match given.memory_limit {
                Some(_) => error.to_string(),
                None => format!(
                    "{error}, which the container or cgroup leaves each node: give it more memory"
                ),
            },
        }
    })
}

/// A node's share of the lower of a cgroup's limits. Exceeding `high` only slows a node down, so that limit is raised
/// to what the node needs in order to start.
fn share(given: &NodeOptions, nodes: u32, max: Option<u64>, high: Option<u64>) -> Option<u64> {
    let nodes = u64::from(nodes.max(1));
    let cache = given.object_store_cache_bytes.unwrap_or(0);
    let needed = (MIN_BYTES as u64).max(cache.saturating_mul(2));
    let high = high.map(|bytes| needed.max(bytes / nodes));
    max.map(|bytes| bytes / nodes).into_iter().chain(high).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_high_lowers_the_limit_but_never_prevents_a_start() {
        let bytes = |mib: Option<u64>| mib.map(|mib| mib << 20);
        for (nodes, cache, max, high, expected) in [
            (1, None, None, None, None),
            (3, None, Some(900), None, Some(300)),
            (3, None, Some(900), Some(600), Some(200)),
            (3, None, Some(900), Some(300), Some(192)),
            (1, None, Some(256), Some(512), Some(256)),
            (1, None, None, Some(100), Some(192)),
            (1, None, Some(128), Some(100), Some(128)),
            (1, Some(200), Some(900), Some(256), Some(400)),
        ] {
            let given = NodeOptions {
                object_store_cache_bytes: bytes(cache),
                ..NodeOptions::default()
            };
            let found = share(&given, nodes, bytes(max), bytes(high));
            assert_eq!(found, bytes(expected), "{nodes} nodes, {max:?}, {high:?}");
        }
    }
}
