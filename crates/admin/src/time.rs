//! Cluster time for operators: wrong clocks, and the hold on deletion by age (PROTOCOL 2.17).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::health::time::{self, Expiring};
use super::{Admin, ClusterError, Finding};
use pilgrimage_api::v1::{ClusterTime, ExpiringTopic, RetentionHold};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Clock, Timestamp};
use pilgrimage_metadata::ApplyError;
use pilgrimage_node::controller::Controller;
use pilgrimage_node::coordinator;
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Hold, HoldCause, Node};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the topics whose replicas on a node lose records by the end of this hold.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ListExpiring(Hold);

ask!(ListExpiring, "/node/expiring", Control, Expiring);

/// The time by which a cluster stamps, schedules and deletes.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Timekeeping<'a> {
    node: &'a Node,
    controller: &'a Controller,
}

impl Admin {
    /// Cluster time, and the hold on deletion by age.
    pub fn time(&self) -> Timekeeping<'_> {
        Timekeeping {
            node: &self.node,
            controller: &self.controller,
        }
    }
}

impl Timekeeping<'_> {
    /// The present. One wrong clock among three nodes, or a short jump of the only one, does not change it.
    pub fn now(&self) -> Timestamp {
        self.node.clock().now()
    }

    /// The present, this node's clock, and what retention deletes when a hold ends.
    #[boxed]
    pub async fn describe(&self) -> ClusterTime {
        let (clock, now) = (self.node.clock(), self.now());
        let hold = self.hold_and_expiring().await.map(|(hold, expiring)| {
            let expiring = expiring.into_iter().map(|(topic, at)| {
                let (topic, at) = (topic.to_string(), at.rfc3339());
                ExpiringTopic { topic, at }
            });
            let cause = match hold.cause {
                HoldCause::Restore => "restore",
                HoldCause::Start => "start",
                HoldCause::Jump => "jump",
            };
            RetentionHold {
                cause: cause.into(),
                since: hold.since.rfc3339(),
                ends_at: Timestamp(now.0.saturating_add(hold.left_ms)).rfc3339(),
                expiring: expiring.collect(),
            }
        });
        ClusterTime {
            now: now.rfc3339(),
            agreed: clock.cutoff().is_some(),
            clock_offset_ms: clock.own_error_ms(),
            hold,
        }
    }

    /// Ends the hold on deletion by age, if there is one. Records that are past their retention are then deleted.
    ///
    /// # Errors
    /// [`ClusterError::Apply`] if there is no controller.
    #[boxed]
    pub async fn resume_retention(&self) -> Result<ClusterTime, ClusterError> {
        if !self.controller.end_hold().await {
            return Err(ApplyError::NoLeader.into());
        }
        Ok(self.describe().await)
    }

    /// What is wrong with this node's clock.
    pub(super) fn problem(&self) -> Option<String> {
        let is_alone = self.node.view().nodes().len() == 1;
        let error_ms = self.node.clock().disagreement_ms()?;
        Some(time::wrong_clock(error_ms, is_alone))
    }

    /// Whether a hold keeps records that retention would have deleted.
    pub(super) fn holds_records(&self) -> bool {
        let expiring = self
            .hold()
            .map(|hold| self.expiring_here(ListExpiring(hold)));
        expiring.is_some_and(|topics| !topics.is_empty())
    }

    pub(super) async fn finding(&self) -> Option<Finding> {
        if self.node.clock().cutoff().is_none() {
            return Some(time::no_agreement());
        }
        let (hold, expiring) = self.hold_and_expiring().await?;
        time::hold(hold, &expiring, self.now())
    }

    fn hold(&self) -> Option<Hold> {
        self.node.clock().shared()?.hold
    }

    /// The replicas of nodes that do not respond do not count.
    async fn hold_and_expiring(&self) -> Option<(Hold, Expiring)> {
        let (hold, view) = (self.hold()?, self.node.view());
        let request = ListExpiring(hold);
        let live = view.nodes().filter(|node| node.status.is_live());
        let ids = live.map(|node| node.id);
        let others: Vec<_> = ids.filter(|id| *id != self.node.id()).collect();
        let responses = others.into_iter().map(|id| async move {
            let response = self.node.peering().ask(id, &request, &[]);
            let response = tokio::time::timeout(tuning::deadline(REQUEST_TIMEOUT), response).await;
            Some(response.ok()?.ok()?.0)
        });
        let elsewhere = join_all(responses).await.into_iter().flatten().flatten();
        let mut first = BTreeMap::new();
        for (topic, at) in elsewhere.chain(self.expiring_here(request)) {
            let known = first.entry(topic).or_insert(at);
            *known = at.min(*known);
        }
        let mut expiring = Vec::from_iter(first);
        expiring.sort_by_key(|(_, at)| at.0 / 1000);
        Some((hold, expiring))
    }

    /// Serves [`ListExpiring`].
    pub(crate) fn expiring_here(&self, ListExpiring(hold): ListExpiring) -> Expiring {
        let (topics, catalog, now) = (self.node.topics(), self.node.store().catalog(), self.now());
        let expiring = topics.values().filter_map(|topic| {
            let entry = &topic.entry;
            let retention_ms = entry.settings.retention_ms;
            let retention_ms =
                retention_ms.filter(|_| entry.name.as_str() != coordinator::TOPIC)?;
            let oldest = topic.hosted().filter_map(|replica| {
                let pointer = catalog.pointer(entry.id, replica.name().partition);
                let cold = pointer.upload.oldest.filter(|_| pointer.has_cold_records());
                let cold = cold.map(|oldest| oldest.appended);
                cold.or(replica.reader().oldest_segment_time())
            });
            let at = hold.deletes_at(oldest.min()?, retention_ms, now)?;
            Some((entry.name.clone(), at))
        });
        expiring.collect()
    }
}

impl std::fmt::Debug for Timekeeping<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Timekeeping({})", self.now().rfc3339())
    }
}
