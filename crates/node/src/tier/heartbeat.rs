//! Shows in the object store that this node runs, and keeps a restore from taking over a running cluster's store
//! (PROTOCOL O14).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Tiering;
use pilgrimage_tier::{StoreError, heartbeats};

/// How often a node looks whether its cluster has begun to use the store.
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a shutdown tries to delete the heartbeat. One that stays only delays a restore.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Heartbeat {
    /// Locked during a write, so that none follows the deletion.
    has_ended: Mutex<bool>,
    /// Set once no node of the store's cluster was found running.
    is_abandoned: OnceCell<()>,
}

impl Tiering {
    pub(super) async fn run_heartbeats(self: Arc<Self>, upload_interval: Duration) {
        let interval = upload_interval.min(heartbeats::MAX_INTERVAL);
        while self.current_claim().is_none() {
            sleep(CLAIM_POLL_INTERVAL).await;
        }
        loop {
            let began = Instant::now();
            // The rounds report what is wrong with the store.
            if let Err(error) = self.write_heartbeat(interval).await {
                tracing::debug!(%error, "cannot write a heartbeat to the object store");
            }
            sleep_until(began + interval).await;
        }
    }

    async fn write_heartbeat(&self, interval: Duration) -> Result<(), StoreError> {
        self.confirm(Instant::now()).await?;
        let has_ended = self.heartbeat.has_ended.lock().await;
        if *has_ended {
            return Ok(());
        }
        let node = (self.node.id(), self.node.options().id.as_str());
        heartbeats::write(self.bucket()?, node, interval).await
    }

    /// Lets a restore begin at once, as far as this node is concerned.
    pub(super) async fn end_heartbeats(&self) {
        let end = async {
            *self.heartbeat.has_ended.lock().await = true;
            heartbeats::delete(self.bucket()?, self.node.id()).await
        };
        let _ = timeout(DELETE_TIMEOUT, end).await;
    }

    /// Refuses a store whose cluster still runs. Once it has passed, it does not look again.
    pub(super) async fn check_abandoned(&self) -> Result<(), StoreError> {
        let on_wait = |wait: Duration| {
            let waits = format!(
                "it waits up to {} s to see whether the object store's cluster still runs",
                wait.as_secs()
            );
            tracing::info!("{waits}");
            self.node.options().waits.send_replace(waits);
        };
        let check = || async {
            match heartbeats::running_node(self.bucket()?, on_wait).await? {
                None => Ok(()),
                Some(name) => Err(StoreError::Refused(format!(
                    "it is in use: node {name} of its cluster is still running. To rehearse a restore, use a copy of \
                     the bucket. To restore, stop that cluster first; to replace one of its nodes, use --join"
                ))),
            }
        };
        self.heartbeat
            .is_abandoned
            .get_or_try_init(check)
            .await
            .copied()
    }
}
