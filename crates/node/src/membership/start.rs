//! Skips ids at each start, because the storage may be a snapshot that has issued the next ones before (PROTOCOL B5).

use std::sync::Arc;

use super::Membership;
use super::join::AGAIN;
use crate::node::CatalogError;
use pilgrimage_core::types::Capability;
use pilgrimage_metadata::starts::{STARTED_AT, Start};
use pilgrimage_metadata::{ApplyError, Catalog};

/// A cluster that was down for longer has outlasted the usual sessions. A crash adds up to a minute to the downtime.
const OUTAGE_MS: i64 = 120_000;

impl Membership {
    /// Runs before the node may lead. Like the registration, it waits for a quorum however long that takes.
    pub(super) async fn skip_ids(&self) {
        let (node, clock) = (&self.node, self.node.clock());
        let Some(last_run) = clock
            .last_run()
            .filter(|_| node.allows(Capability::StartSkips))
        else {
            return;
        };
        let decide = |catalog: Arc<Catalog>| {
            let now = node.now();
            let start = Start {
                last_run,
                now,
                ends_outage: clock.has_begun_time() && OUTAGE_MS < now.0.saturating_sub(last_run.0),
            };
            let mut writes = start.entries(&node.view());
            if start.ends_outage {
                writes.extend((self.tiering.skip_ids)(&catalog, start.skip(&catalog)));
            }
            std::future::ready(Ok::<_, CatalogError>((writes, ())))
        };
        loop {
            match node.edit_catalog(STARTED_AT, decide).await {
                Ok(()) => return,
                Err(
                    CatalogError::Contended
                    | CatalogError::Apply(ApplyError::NoLeader | ApplyError::Unknown(_)),
                ) => {
                    tokio::time::sleep(AGAIN).await;
                }
                // A node with a full disk must start, so that topics can be deleted.
                Err(error) => return tracing::warn!(%error, "cannot skip ids at this start"),
            }
        }
    }
}
