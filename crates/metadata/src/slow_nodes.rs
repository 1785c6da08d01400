//! The catalog entry that lists the nodes which are held out for being slow (PROTOCOL E10).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;

use super::catalog::{Catalog, CatalogEdit};
use super::view::{NodeStatus, View};
use pilgrimage_core::replication::control::Change;
use pilgrimage_core::replication::slow::{self, Holds};
use pilgrimage_core::types::{NodeId, PartitionRecord, TopicId};

pub(super) const KEY: &str = "cluster/slow-nodes";

impl Catalog {
    pub fn holds(&self) -> Holds {
        let holds = self.get(KEY).and_then(|it| serde_json::from_str(it).ok());
        holds.unwrap_or_default()
    }

    /// The edit that replaces this catalog's holds, for [`Store::set_holds`](crate::Store::set_holds).
    pub fn replace_holds(&self, holds: &Holds) -> CatalogEdit {
        let value = serde_json::to_string(holds).ok();
        let value = value.filter(|_| !holds.is_empty()).map(Into::into);
        CatalogEdit {
            expected: (KEY.to_owned(), self.get(KEY).cloned()),
            writes: vec![(KEY.to_owned(), value)],
        }
    }
}

impl View {
    /// The record of a partition of `topic` with the `held` nodes taken out; none if that changes nothing.
    pub fn without_held(
        &self,
        topic: TopicId,
        record: &PartitionRecord,
        held: &BTreeSet<NodeId>,
    ) -> Option<PartitionRecord> {
        if record.isr.is_disjoint(held) {
            return None;
        }
        let min = self.topic_by_id(topic)?.settings.min_insync_replicas;
        let may_lead = |id| {
            let is_active = self.node(id).map(|it| it.status) == Some(NodeStatus::Active);
            is_active && !held.contains(&id)
        };
        let mut record = record.clone();
        let changes = (held.iter()).map(|node| slow::hold_out(&mut record, *node, min, may_lead));
        (Some(Change::None) < changes.max()).then_some(record)
    }
}
