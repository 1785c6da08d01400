//! The node processes of one `pilgrimage start`, and the autoscaler's requests to start and stop them.

use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use pilgrimage::autoscale::Resize;
use pilgrimage::config::{Config, KafkaListener, NodeConfig};
use pilgrimage::server;
use pilgrimage::types::BrokerId;
use pilgrimage_cluster::SECRET_FILE_NAME;
use pilgrimage_core::types::limits;
use tokio::sync::{mpsc, watch};

use super::link::{Request, Requests, Response, Responses};
use super::node::{Node, Orders};
use super::storage::{self, Formed};
use super::{each_node, random_port};
use crate::connection::registry::Registry;
use crate::failure::Failure;

/// Requests that may wait for the supervisor.
const QUEUED_REQUESTS: usize = 16;
/// Random ports that are tried if a node's usual one is taken.
const PORT_ATTEMPTS: usize = 100;

pub(super) type Inbox = mpsc::Receiver<(Request, Responses)>;

pub(super) fn inbox() -> (Requests, Inbox) {
    mpsc::channel(QUEUED_REQUESTS)
}

/// What added nodes are derived from.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) program: PathBuf,
    /// The command's settings.
    pub(super) config: NodeConfig,
    /// The folder of the nodes' folders.
    pub(super) root: PathBuf,
    /// The first node's addresses, from which the others count up.
    pub(super) listen: SocketAddr,
    pub(super) peer: SocketAddr,
    /// The nodes that the command line asks for.
    pub(super) requested: Vec<BrokerId>,
}

/// The settings in which nodes differ.
#[derive(Debug, Clone)]
pub(super) struct Placed {
    pub(super) base: Config,
    pub(super) kafka: Option<SocketAddr>,
}

#[derive(Debug)]
pub(super) struct Fleet {
    template: Template,
    requests: Requests,
    /// The processes, in the order in which they were added.
    nodes: watch::Sender<Vec<Arc<Node>>>,
}

impl Fleet {
    pub(super) fn new(template: Template, requests: Requests) -> Self {
        Self {
            template,
            requests,
            nodes: watch::Sender::default(),
        }
    }

    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.borrow().clone()
    }

    /// The node that runs in this process, without `--nodes`.
    fn own(&self) -> Option<&BrokerId> {
        let config = &self.template.config.base;
        (config.nodes == 1).then_some(&config.id)
    }

    fn ids(&self) -> Vec<BrokerId> {
        let nodes = self.nodes().into_iter();
        let children = nodes.map(|node| node.config.base.id.clone());
        self.own().cloned().into_iter().chain(children).collect()
    }

    /// Starts a node. Its reports say when the nodes `awaited` are active.
    pub(super) fn start(&self, placed: Placed, awaited: &[BrokerId], orders: Orders) -> Arc<Node> {
        let is_first = self.ids().is_empty();
        let mut config = self.template.config.clone();
        (config.base, config.bootstrap_expect) = (placed.base, None);
        config.kafka = placed.kafka.map(KafkaListener::new);
        if let Some(auth) = &mut config.auth {
            // Otherwise each node would generate a password of its own.
            auth.reset_admin_password &= is_first;
        }
        let (program, requests) = (&self.template.program, self.requests.clone());
        let node = Node::start(program, config, awaited, orders, requests);
        self.nodes.send_modify(|nodes| nodes.push(node.clone()));
        node
    }

    /// The ids that nodes may have, as `--nodes` counts them.
    fn candidates(&self) -> Result<Vec<BrokerId>, String> {
        let mut config = self.template.config.base.clone();
        (config.nodes, config.peer_listen) = (limits::LOCAL_NODES, None);
        config.listen.set_port(0);
        let nodes = each_node(&config).map_err(|error| error.to_string())?;
        Ok(nodes.into_iter().map(|node| node.id).collect())
    }

    /// The configuration of a node that the autoscaler adds, or has added before a restart.
    pub(super) fn configure(&self, id: &BrokerId) -> Result<Placed, String> {
        let (template, nodes) = (&self.template, self.nodes());
        let index = self.candidates()?.iter().position(|other| other == id);
        let index = index.unwrap_or(nodes.len() + 1) as u16;
        let configs = nodes.iter().map(|node| &node.config.base);
        let mut peers = vec![template.peer];
        peers.extend(configs.clone().filter_map(|node| node.peer_listen));
        peers.dedup();
        // Nodes that are still starting have not bound their ports yet.
        let mut taken: Vec<_> = configs.map(|node| node.listen).collect();
        taken.extend(peers.iter().chain([&template.listen]));
        let kafka_of = |config: &NodeConfig| config.kafka.as_ref().map(|kafka| kafka.listen);
        let first_kafka = kafka_of(&template.config);
        taken.extend(nodes.iter().filter_map(|node| kafka_of(&node.config)));
        taken.extend(first_kafka);
        let kafka = first_kafka.map(|first| free_address(first, index, &taken));
        let kafka = kafka.transpose()?;
        taken.extend(kafka);
        let listen = free_address(template.listen, index, &taken)?;
        taken.push(listen);
        let shared = template.config.base.clone();
        let secret = shared.cluster_secret_file.clone();
        let base = Config {
            id: id.clone(),
            storage: template.root.join(id.as_str()),
            nodes: 1,
            listen,
            peer_listen: Some(free_address(template.peer, index, &taken)?),
            join: peers.iter().map(ToString::to_string).collect(),
            bootstrap: false,
            advertise: None,
            peer_advertise: None,
            cluster_secret_file: secret.or_else(|| Some(shared.storage.join(SECRET_FILE_NAME))),
            ..shared
        };
        Ok(Placed { base, kafka })
    }

    /// Records which nodes the next start runs.
    pub(super) fn save(&self, ids: &[BrokerId]) -> Result<(), String> {
        let Template {
            root, requested, ..
        } = &self.template;
        let children = ids.iter().filter(|id| Some(*id) != self.own());
        let formed = Formed {
            nodes: children.cloned().collect(),
            requested: (ids != requested.as_slice()).then_some(requested.len()),
        };
        let written = std::fs::create_dir_all(root).and_then(|()| formed.write(root));
        written.map_err(|error| format!("cannot record the nodes in the storage: {error}"))
    }

    /// Serves the autoscaler, one request at a time.
    pub(super) async fn serve(&self, mut inbox: Inbox) -> Infallible {
        while let Some((request, responses)) = inbox.recv().await {
            let (id, nodes) = (request.id, self.handle(request).await);
            responses.0.send_replace(Some(Response { id, nodes }));
        }
        std::future::pending().await
    }

    async fn handle(&self, request: Request) -> Result<Vec<BrokerId>, String> {
        for node in self.nodes() {
            // An operator has stopped and removed it.
            if node.has_ended() && !request.members.contains(&node.config.base.id) {
                self.forget(&node);
                self.save(&self.ids())?;
            }
        }
        if let Some(resize) = &request.resize {
            match &resize.leaving {
                Some(leaving) => self.stop(leaving).await?,
                None => self.grow(resize).await?,
            }
        }
        Ok(self.ids())
    }

    /// The ids of the nodes that `resize` adds to `ids`.
    fn choose(&self, resize: &Resize, ids: &[BrokerId]) -> Result<Vec<BrokerId>, String> {
        let (template, config) = (&self.template, &self.template.config.base);
        let kafka_advertise = template
            .config
            .kafka
            .as_ref()
            .and_then(|it| it.advertise.as_ref());
        if config.advertise.is_some()
            || config.peer_advertise.is_some()
            || kafka_advertise.is_some()
            || !template.config.named_kafka.is_empty()
        {
            return Err(
                "further nodes cannot share this node's advertised address; choose another --scaler".into(),
            );
        }
        // Placement would take the processes of this machine for separate machines.
        let is_foreign = |id: &&BrokerId| !ids.contains(id);
        if let Some(id) = resize.members.iter().find(is_foreign)
            && !template.peer.ip().is_loopback()
        {
            return Err(format!(
                "node {id} may run on another machine; choose another --scaler"
            ));
        }
        let registry = Registry::of_user();
        let is_free = |id: &BrokerId| {
            // A member that has a folder here failed to start the last time.
            let is_ours = !resize.members.contains(id) || template.root.join(id.as_str()).exists();
            let runs = || registry.as_ref().and_then(|registry| registry.find(id));
            !ids.contains(id) && is_ours && runs().is_none()
        };
        let wanted = (resize.count as usize).saturating_sub(ids.len());
        let free = self.candidates()?.into_iter().skip(1).filter(is_free);
        Ok(free.take(wanted).collect())
    }

    async fn grow(&self, resize: &Resize) -> Result<(), String> {
        let ids = self.ids();
        let chosen = self.choose(resize, &ids)?;
        // First, or a crash could leave a member that no start runs.
        self.save(&[ids.as_slice(), &chosen].concat())?;
        let added = chosen.iter().map(|id| async move {
            let node = self.start(self.configure(id)?, std::slice::from_ref(id), Orders::Form);
            let started = node.started().await;
            match started {
                Ok(()) => node.order(Orders::Run),
                Err(_) => self.forget(&node),
            }
            started.map_err(|failure| format!("{}; see the log", failure.message))
        });
        let added = join_all(added).await;
        self.save(&self.ids())?;
        added.into_iter().collect::<Result<(), _>>()?;
        if self.ids().len() < resize.count as usize {
            let most = limits::LOCAL_NODES;
            return Err(format!("one machine runs at most {most} nodes"));
        }
        Ok(())
    }

    async fn stop(&self, id: &BrokerId) -> Result<(), String> {
        let mut nodes = self.nodes().into_iter();
        let Some(node) = nodes.find(|node| node.config.base.id == *id) else {
            return Ok(());
        };
        let mut ids = self.ids();
        ids.retain(|other| other != id);
        self.save(&ids)?;
        node.order(Orders::End);
        if let Err(failure) = node.ended().await {
            tracing::warn!("{}", failure.message);
        }
        self.forget(&node);
        storage::remove_if_drained(&node.config.base.storage);
        Ok(())
    }

    fn forget(&self, node: &Arc<Node>) {
        self.nodes
            .send_modify(|nodes| nodes.retain(|other| !Arc::ptr_eq(other, node)));
    }

    pub(super) fn order(&self, orders: Orders) {
        self.nodes().iter().for_each(|node| node.order(orders));
    }

    /// Returns when all processes have ended, with the first failure among them.
    pub(super) async fn ended(&self) -> Result<(), Failure> {
        let mut changes = self.nodes.subscribe();
        loop {
            let nodes = changes.borrow_and_update().clone();
            let ends = join_all(nodes.iter().map(|node| node.ended()));
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                ends = ends => return ends.into_iter().collect(),
            }
        }
    }

    /// Ends all processes and waits for them. After a signal they do not wait for their requests.
    pub(super) async fn shut_down(&self) -> Result<(), Failure> {
        self.order(Orders::End);
        tokio::select! {
            biased;
            ended = self.ended() => return ended,
            () = server::interrupted() => self.order(Orders::EndNow),
        }
        self.ended().await
    }
}

/// The address `index` ports after `first`, or a random one if that is not free. Nodes announce their addresses.
pub(super) fn free_address(
    first: SocketAddr,
    index: u16,
    taken: &[SocketAddr],
) -> Result<SocketAddr, String> {
    let usual = first.port().checked_add(index);
    let usual = usual.filter(|_| first.port() != 0);
    let random = std::iter::repeat_with(random_port).take(PORT_ATTEMPTS);
    let ports = usual.into_iter().chain(random);
    let mut addresses = ports.map(|port| SocketAddr::new(first.ip(), port));
    let is_free = |address: &SocketAddr| {
        taken.iter().all(|other| other.port() != address.port())
            && TcpListener::bind(address).is_ok()
            && UdpSocket::bind(address).is_ok()
    };
    let found = addresses.find(is_free);
    found.ok_or_else(|| format!("cannot listen on any port of {}", first.ip()))
}
