//! Opening and closing a broker: the order in which its parts start and stop.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::{Broker, Features, peer_server};
use pilgrimage_cluster::{self as cluster, ServeOptions};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_messaging::peer_server::finish_serving;
use pilgrimage_messaging::schemas;
use pilgrimage_node::controller::Controller;
use pilgrimage_node::membership::{Membership, check_identity, follow_recovered, prepare_restored};
use pilgrimage_node::node::{ExtraOptions, Fatal, OpenError, Opened, Options};
use pilgrimage_node::replica::{Replicas, open_journal};
use pilgrimage_node::shutdown::{Shutdown, Step};
use pilgrimage_node::tier::{FinalUpload, Tiering, open_bucket};
use pilgrimage_tier::Retry;

/// Elections by policy that may wait to be started.
const ELECTIONS: usize = 64;

impl Broker {
    /// Opens the broker that lives in `options.storage`, or makes one there. When this returns,
    /// every partition is recovered and takes records.
    ///
    /// # Errors
    /// See [`OpenError`]; nothing is left running.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        Self::open_with(options, ExtraOptions::default()).await
    }

    /// As [`open`](Self::open), with further options.
    ///
    /// # Errors
    /// See [`OpenError`]; nothing is left running.
    pub async fn open_with(options: Options, extra: ExtraOptions) -> Result<Self, OpenError> {
        Self::open_boxed(options, extra).await
    }

    #[boxed]
    async fn open_boxed(mut options: Options, extra: ExtraOptions) -> Result<Self, OpenError> {
        let memory = MemoryPlan::new(extra.memory_limit).map_err(|error| OpenError::Unusable {
            path: options.storage.clone(),
            reason: format!("memory_limit {error}"),
        })?;
        let bucket = match &extra.object_store {
            Some(store) => Some((open_bucket(store).await?, store.cache_bytes)),
            None => None,
        };
        let claimed = bucket.as_ref().map(|(bucket, _)| bucket);
        prepare_restored(
            &mut options,
            extra.master_keys.as_ref(),
            claimed,
            schemas::skip_ids,
        )
        .await?;
        follow_recovered(&options, extra.master_keys.as_ref()).await?;
        let opened = Opened::new(options, extra.master_keys.clone()).await?;
        let (is_member, endpoint) = (opened.is_member, opened.endpoint.clone());
        if is_member {
            check_identity(&opened).await?;
        }
        let journal = open_journal(&opened.options.storage).await?;
        let (node, startup) = opened.connect(bucket, memory).await?;
        let serve = ServeOptions {
            secret: endpoint.secret.clone(),
            own: node.hello(),
            drain: Duration::from_secs(1),
        };
        let (replicas, logs) = Replicas::new(&node, startup.settled, journal);
        let tiering = Tiering::new(
            &node,
            &replicas,
            extra.object_store.clone(),
            schemas::skip_ids,
        );
        let (elections, leaderless) = mpsc::channel(ELECTIONS);
        let (controller, controller_tasks) = Controller::new(&node, &replicas, elections);
        let membership = Arc::new(Membership::start(&node, &replicas, &tiering, endpoint));
        let (features, start_messaging) = Features::new(
            node.clone(),
            replicas,
            tiering,
            controller,
            membership,
            &extra,
        );
        let broker = Self {
            features: Arc::new(features),
        };
        let features = &broker.features;

        // Joining needs Raft, and Raft needs the peer server.
        if let Some(listener) = startup.listener {
            let handler = peer_server::handler(Arc::downgrade(features));
            cluster::serve(listener, serve, handler, node.tasks());
        }
        let membership = &features.membership;
        let has_time = Box::pin(features.controller.clone().await_time());
        if let Err(error) = membership.join(is_member, &extra, logs, has_time).await {
            broker.close().await;
            return Err(error);
        }

        features.controller.look_for_former_self();
        startup.background.start();
        controller_tasks.start();
        start_messaging();
        let process_limit = extra.process_memory_limit;
        pilgrimage_admin::background::start(&features.admin, leaderless, process_limit).await;
        features.tiering.start();

        metrics::counter!(telemetry::BROKER_STARTS).increment(1);
        // There from the beginning: what grows from nothing to one shows no growth.
        for name in [
            telemetry::UNCLEAN_ELECTIONS,
            telemetry::COORDINATORS_ASTRAY,
            telemetry::INVARIANT_VIOLATIONS,
            telemetry::PIPELINED_RESPONSES,
            telemetry::NODES_FENCED,
            telemetry::OBJECT_STORE_CORRUPT,
            telemetry::DEAD_LETTERED_LINES,
            telemetry::QUEUE_READ_FAILURES,
            telemetry::QUEUE_CANCELLED,
            telemetry::QUEUE_REDRIVEN,
            telemetry::QUEUE_DISCARDED,
        ] {
            metrics::counter!(name).increment(0);
        }
        metrics::counter!(telemetry::SOURCE_REQUESTS, "result" => "failed").increment(0);
        Ok(broker)
    }

    /// Where other nodes reach this one, `HOST:PORT`; empty if they cannot.
    pub fn peer_address(&self) -> &str {
        self.features.membership.peer_address()
    }

    /// Returns when the broker cannot go on. Never returns because of [`close`](Self::close).
    pub async fn failed(&self) -> Fatal {
        self.node().failed().await
    }

    /// Returns the name of the first permanent task that panics.
    pub async fn panicked(&self) -> &'static str {
        self.node().tasks().panicked().await
    }

    /// Ends every task, syncs every log and releases the directory once the last clone is gone.
    /// Requests that still run are answered that the broker is closing. Closing twice is harmless.
    pub async fn close(&self) {
        self.close_boxed().await;
    }

    /// The deadline and the steps of its shutdown.
    pub fn shutdown(&self) -> &Shutdown {
        &self.features.shutdown
    }

    #[boxed]
    async fn close_boxed(&self) {
        let node = self.node();
        if node.is_closing() {
            return;
        }
        let Features {
            shutdown,
            membership,
            tiering,
            replicas,
            ..
        } = &*self.features;
        self.features.jobs.finish_copies().await;
        shutdown
            .run(Step::AUDIT, self.features.access.flush_audit())
            .await;
        let retry = shutdown
            .configured
            .map_or_else(Retry::default, Retry::outlasting);
        let mut upload = FinalUpload::new(tiering, retry);
        if let Some(upload) = &mut upload {
            let uploaded = async {
                tokio::select! {
                    () = upload.run() => {}
                    () = membership.quorum_has_ended() => {}
                }
            };
            shutdown.run(Step::FINAL_UPLOAD, uploaded).await;
        }
        let handed_over = async {
            membership.leave().await;
            finish_serving(&self.features.writer).await;
        };
        shutdown.run(Step::HANDOVER, handed_over).await;
        if let Some(mut upload) = upload {
            shutdown.run(Step::UPLOAD_CHECK, upload.conclude()).await;
        }
        let failure = self.object_storage().final_upload_error();
        shutdown.add_late(failure.map(|_| Step::FINAL_UPLOAD.name));
        node.tasks().stop();
        let logs_flushed = shutdown.run(Step::LOGS, replicas.close()).await;
        // Half of the time is left for the metadata.
        let closed = node.close(
            logs_flushed == Some(true),
            shutdown.time_for(Step::TASKS) / 2,
        );
        let late = shutdown.run(Step::TASKS, closed).await;
        shutdown.add_late(late.unwrap_or_default());
        metrics::counter!(telemetry::BROKER_STOPS).increment(1);
    }
}
