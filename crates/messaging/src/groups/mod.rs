//! Consumer groups: polling and offsets.

pub(super) mod offsets;
mod poll;
mod poll_reads;
mod poll_response;
pub(super) mod read_budget;
pub mod requests;

pub use offsets::{FinishedOffsets, GroupDescription, PartitionOffset, Place};
pub use poll::{Poll, SESSION};
pub use poll_response::{Polled, Portion, Skipped};

use std::sync::Arc;

use self::read_budget::Reading;
use crate::coordinators::Coordinators;
use crate::read::Reader;
use pilgrimage_node::node::Node;

/// Consumer groups that are polled.
pub struct Groups {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    reading: Reading,
}

impl Groups {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            reading: Reading::default(),
        })
    }
}
