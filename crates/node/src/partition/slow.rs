//! A partition's part in holding slow nodes out (PROTOCOL E10).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::handle::{Message, PartitionHandle};
use pilgrimage_core::types::NodeId;

/// What a partition's task and its handles share about a slow node.
#[derive(Debug, Default)]
pub(super) struct Slow {
    /// This node's disk hangs, and the cluster has moved the leadership. The node cannot apply that change itself.
    pub(super) is_abandoned: Arc<AtomicBool>,
    /// This follower lacks committed records even after its latest fetch.
    pub(super) is_behind: AtomicBool,
}

impl PartitionHandle {
    /// Sets the nodes that a leader takes into the ISR only if it needs them.
    pub(crate) fn hold_out(&self, nodes: Arc<BTreeSet<NodeId>>) {
        self.tell(Message::HoldOut(nodes));
    }

    /// While this is set, appends are refused, and those that wait end with an unknown outcome.
    pub(crate) fn set_abandoned(&self, is_abandoned: bool) {
        let flag = &self.shared.slow.is_abandoned;
        flag.store(is_abandoned, Ordering::Relaxed);
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.shared.slow.is_behind.load(Ordering::Relaxed)
    }
}
