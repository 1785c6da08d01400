//! Reports who uses each part of the nodes' accounts, and bounds the Raft log, which is in none.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Admin;
use pilgrimage_api::v1::{AccountPart, ClusterMemory, NodeMemory, PartUser};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::Pressure;
use pilgrimage_messaging::budget::{PartUsage, Unit};
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Node, name_of};
use pilgrimage_storage::platform::anonymous_memory;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Most users that are listed for a part, which also bounds the labels of metrics.
const LISTED_USERS: usize = 10;
/// From this share on, the part for objects is reported as a problem. One user alone is refused a little above it.
const NEARLY_FULL_PERCENT: usize = 85;

/// The Raft log may take one of so many parts of the memory limit.
const RAFT_LOG_PARTS: u64 = 32;
const RAFT_LOG_INTERVAL: Duration = Duration::from_millis(100);

/// Runs while the node has a memory limit. The Raft log holds every value that was written to the catalog, also those
/// that were replaced or deleted since, and Raft purges it only by the number of its entries.
pub(crate) async fn bound_raft_log(node: Arc<Node>) {
    while let Some(limit) = node.memory().limit() {
        let most = (limit / RAFT_LOG_PARTS) as usize;
        if let Err(error) = node.store().shrink_log(most).await {
            tracing::debug!(%error, "the Raft log is not yet purged");
        }
        tokio::time::sleep(RAFT_LOG_INTERVAL).await;
    }
}

/// Whose names a report may show.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShownUsers {
    /// Everybody's.
    All,
    /// Only this user's.
    Only(String),
}

/// Returns a node's account.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadAccount(pub(crate) ShownUsers);

ask!(ReadAccount, "/node/account", Control, NodeMemory);

fn describe(usage: PartUsage, shown: &ShownUsers) -> AccountPart {
    let mut users = usage.users;
    if let ShownUsers::Only(name) = shown {
        users.retain(|(user, _)| **user == **name);
    }
    users.sort_by_key(|(_, used)| Reverse(*used));
    let users = users.into_iter().take(LISTED_USERS).map(|(user, used)| {
        let (user, used) = (user.to_string(), used as u64);
        PartUser { user, used }
    });
    let unit = match usage.part.unit {
        Unit::Bytes => "bytes",
        Unit::Count => "count",
    };
    AccountPart {
        name: usage.part.name.into(),
        unit: unit.into(),
        size: usage.size as u64,
        used: usage.used as u64,
        users: users.collect(),
    }
}

impl Admin {
    /// The account of this node.
    #[boxed]
    pub async fn node_memory(&self, shown: &ShownUsers) -> NodeMemory {
        let parts = self.messaging.usage().await.into_iter();
        NodeMemory {
            node: name_of(&self.node.view(), self.node.id()),
            limit: self.node.memory().limit(),
            resident: anonymous_memory(),
            under_pressure: self.node.pressure() == Pressure::High,
            parts: parts.map(|part| describe(part, shown)).collect(),
        }
    }

    /// The accounts of all nodes that respond in time.
    #[boxed]
    pub async fn cluster_memory(&self, shown: &ShownUsers) -> ClusterMemory {
        let (view, ask) = (self.node.view(), &ReadAccount(shown.clone()));
        let accounts = view.nodes().map(|node| async move {
            if node.id == self.node.id() {
                return Some(self.node_memory(shown).await);
            }
            let asked = node
                .status
                .is_live()
                .then(|| self.node.peering().ask(node.id, ask, &[]))?;
            let response = tokio::time::timeout(tuning::deadline(REQUEST_TIMEOUT), asked).await;
            Some(response.ok()?.ok()?.0)
        });
        let nodes = join_all(accounts).await.into_iter().flatten().collect();
        ClusterMemory { nodes }
    }

    /// The windows of deduplication that this node has had to shorten, each with its real and its full length.
    pub fn shortened_windows(&self) -> Vec<(&'static str, (Duration, Duration))> {
        let memory = self.node.deduplication().into_iter();
        let stored = memory.flat_map(|it| it.shortened_windows(self.node.now()));
        let stored = stored.map(|(kind, ms)| {
            let full = Duration::from_millis(kind.full_window_ms().unsigned_abs());
            (kind.name(), (Duration::from_millis(ms), full))
        });
        stored.collect()
    }

    pub(super) fn window_problems(&self) -> impl Iterator<Item = String> {
        self.shortened_windows().into_iter().map(|(kind, (real, full))| {
            let [real, full] = [real, full].map(|length| match length.as_secs() {
                seconds @ ..120 => format!("{seconds} s"),
                seconds @ ..7200 => format!("{} min", seconds / 60),
                seconds => format!("{} h", seconds / 3600),
            });
            format!(
                "it remembers {} for only {real} instead of {full} where it has the most, so it does not recognise a later retry; raise memory_limit",
                kind.replace('_', " "),
            )
        })
    }

    /// Says so if new objects are refused, or soon will be.
    pub(super) fn object_problem(&self) -> Option<String> {
        let PartUsage { used, size, .. } = self.messaging.object_usage()?;
        (size / 100 * NEARLY_FULL_PERCENT <= used).then(|| {
            format!(
                "its topics, queues, groups, subscriptions, schedules and schemas take {} of the {} MiB that \
                 memory_limit gives them, and those that do not fit are refused; delete some, or raise the limit",
                used >> 20,
                size >> 20
            )
        })
    }
}
