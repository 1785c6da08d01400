//! This node's membership in its cluster: joining, registering each process, and leaving.

mod addresses;
mod follow;
mod follow_keys;
mod founding;
mod identity;
mod join;
pub mod level;
mod quorum_loss;
mod registration;
mod restore;
mod start;
mod strangers;
mod upgrade;

pub use follow::follow_recovered;
pub use identity::Latest;
pub use identity::check_identity;
pub use join::Join;
pub use restore::prepare_restored;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use uuid::Uuid;

use self::join::enter;
use crate::node::{
    ClusterOptions, Endpoint, ExtraOptions, Node, OpenError, has_copies, topics_dir,
};
use crate::replica::{self, Replicas};
use crate::tier::Tiering;
use pilgrimage_core::tasks::boxed;
use pilgrimage_metadata::level::Levels;
use pilgrimage_metadata::{FollowRequest, Loss};

/// Takes this node into its cluster and out again, and admits other nodes.
pub struct Membership {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    tiering: Arc<Tiering>,
    endpoint: Endpoint,
    /// Set while a new cluster is restored or claims its object store, and admits no other node.
    is_setting_up: AtomicBool,
    /// Set while this node announces that it is about to found a cluster.
    founding: AtomicBool,
    /// Descriptions of the nodes of other clusters among ours, by address.
    strangers: watch::Receiver<BTreeMap<String, String>>,
}

impl Membership {
    /// Starts to track the other nodes' addresses, which may all have changed since the last run.
    pub fn start(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        tiering: &Arc<Tiering>,
        endpoint: Endpoint,
    ) -> Self {
        let (published, strangers) = watch::channel(BTreeMap::new());
        if let Some(gossip) = node.gossip() {
            let (peering, tasks) = (node.peering(), node.tasks());
            tasks.spawn(
                "whereabouts",
                addresses::run(gossip.live(), peering.clone(), tasks.stopping()),
            );
            tasks.spawn(
                "unheard",
                addresses::seek(gossip.clone(), peering.clone(), tasks.stopping()),
            );
            tasks.spawn("strangers", strangers::run(node.clone(), published));
        }
        Self {
            node: node.clone(),
            replicas: replicas.clone(),
            tiering: tiering.clone(),
            endpoint,
            is_setting_up: AtomicBool::new(
                tiering.options().is_some() && node.view().nodes().len() == 0,
            ),
            founding: AtomicBool::new(false),
            strangers,
        }
    }

    /// Enters a cluster unless the node `is_member` of one, recovers the logs, registers this process
    /// and starts the replicas. `has_time` ends when the node has cluster time, without which it may not lead.
    #[boxed]
    pub async fn join(
        &self,
        is_member: bool,
        extra: &ExtraOptions,
        mut logs: replica::Startup,
        has_time: BoxFuture<'static, ()>,
    ) -> Result<(), OpenError> {
        let (options, store) = (self.node.options(), self.node.store());
        let identity = store.identity();
        let mut has_founded = false;
        if !is_member {
            // They are another node's, which the cluster may need: this one would delete them.
            if has_copies(&topics_dir(&options.storage)) && !identity.follows() {
                return Err(OpenError::Orphaned(options.storage.clone()));
            }
            let requested = follow::requested(&options.storage).await;
            let mut request = self.join_request(identity.disk_id, identity.follows(), requested);
            if !identity.follows() {
                // An older cluster then refuses this node, which could not serve in it.
                request.levels.min = upgrade::FIRST_SERVED;
            }
            has_founded = enter(self, request, extra.bootstrap_expect).await?;
            options.waits.send_replace(String::new());
            follow::clear(&options.storage).await;
        }
        if has_founded || is_member {
            self.tiering.restore_if_asked().await?;
        }
        self.await_support(&extra.finalize_without).await?;
        // The logs are open before the cluster hears of this process.
        let lossy = logs.open_logs().await;
        let loss = match lossy.is_empty() {
            true => Loss::None,
            false => Loss::Some(lossy.clone()),
        };
        self.node.clock().load(logs.last_append_time()).await;
        self.register(identity.disk_id, loss).await?;
        logs.loss_is_known(lossy).await;
        has_time.await;
        self.raise_level(has_founded, &extra.finalize_without)
            .await?;
        self.skip_ids().await;
        follow_keys::import(&self.node).await?;
        self.node.start_encryption().await?;
        self.tiering.attach().await?;
        self.activate().await;
        self.is_setting_up.store(false, Ordering::SeqCst);
        logs.start().await;
        Ok(())
    }

    fn join_request(&self, disk: Uuid, follows: bool, requested: Option<FollowRequest>) -> Join {
        Join {
            id: self.node.id(),
            name: self.node.options().id.clone(),
            disk,
            peer: self.endpoint.address.clone(),
            follows,
            origin: requested.map(|request| request.origin),
            target: requested.and_then(|request| request.target),
            master_keys: self.node.keyring().ids(),
            levels: Levels::OWN,
            has_object_store: self.tiering.options().is_some(),
        }
    }

    /// Returns when so many other voters have shut down that there is no quorum.
    pub async fn quorum_has_ended(&self) {
        quorum_loss::nobody_decides(&self.node).await;
    }

    /// Descriptions of the nodes of other clusters that were found among the nodes of this one.
    pub fn strangers(&self) -> Vec<String> {
        self.strangers.borrow().values().cloned().collect()
    }

    /// Where other nodes reach this one, `HOST:PORT`; empty if they cannot.
    pub fn peer_address(&self) -> &str {
        &self.endpoint.address
    }

    /// How a further broker of this process joins this one's cluster. It has no public face of
    /// its own.
    pub fn company(&self) -> ClusterOptions {
        let own = &self.node.options().cluster;
        match own.listen {
            None => ClusterOptions::default(),
            Some(listen) => ClusterOptions {
                listen: Some(SocketAddr::new(listen.ip(), 0)),
                join: vec![self.endpoint.address.clone()],
                secret: Some(self.endpoint.secret.clone()),
                // What stands here falls with this process.
                rack: own
                    .rack
                    .clone()
                    .or_else(|| Some(self.node.options().id.to_string())),
                round_trip: own.round_trip,
                ..ClusterOptions::default()
            },
        }
    }
}
