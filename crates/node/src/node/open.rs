//! Opening a node, in two steps so that its identity can be checked before any peer hears from it.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::clock::{ClusterClock, wall_clock};
use super::contact::Contact;
use super::dir_lock::{Claimed, claim};
use super::error::OpenError;
use super::keyring::Keyring;
use super::options::{ClusterOptions, Options};
use super::rpc::{Peering, Wires};
use super::{Node, read_index};
use super::{Space, disk_space};
use crate::partition::{self, ColdStore};
use pilgrimage_cluster::{
    Buffers, ClusterSecret, GOSSIP_INTERVAL, Gossip, GossipOptions, Hello, Peers, SECRET_FILE_NAME,
    SecretError, reachable,
};
use pilgrimage_core::producer::memory::Capacity;
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{Clock, Incarnation, TopicPatch};
use pilgrimage_metadata::data_keys::check_master_keys;
use pilgrimage_metadata::{MasterKeys, Stopped, Store, StoreOptions, View};
use pilgrimage_storage::deduplication::DeduplicationMemory;
use pilgrimage_storage::platform::limit_unsent;
use pilgrimage_storage::{FileCache, StdDisk};
use pilgrimage_tier::{Bucket, Reader};

/// How long a directory is waited for: a broker that was only dropped is still closing its logs.
const CLAIM: Duration = Duration::from_secs(1);
/// Bytes that the metadata must find free to take a command. Far below what producers leave free:
/// on a full disk, topics can still be deleted.
const METADATA_ROOM: u64 = 1 << 20;

/// A node with its directory locked and its metadata open, which neither gossips nor sends Raft messages yet.
pub struct Opened {
    pub options: Options,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub endpoint: Endpoint,
    /// Whether the directory belongs to a cluster already.
    pub is_member: bool,
    master_keys: Option<MasterKeys>,
    listener: Option<TcpListener>,
    hello: watch::Sender<Hello>,
    wires: Arc<Wires>,
    tasks: Tasks,
    claimed: Claimed,
    lock: File,
}

/// What other nodes need to reach this one.
#[derive(Clone)]
pub struct Endpoint {
    /// `HOST:PORT`; empty without a peer listener.
    pub(crate) address: String,
    pub secret: ClusterSecret,
}

/// What a new [`Node`] hands to the layers above it.
pub struct Startup {
    /// The peer listener, if there is one.
    pub listener: Option<TcpListener>,
    /// The sender behind [`Node::settled`].
    pub settled: watch::Sender<Arc<View>>,
    pub background: Background,
}

/// The node's own tasks, which start once it has joined its cluster.
pub struct Background {
    node: Arc<Node>,
    claimed: Claimed,
    confirms: mpsc::Receiver<read_index::Waiting>,
}

impl Background {
    pub fn start(self) {
        let (node, tasks) = (&self.node, &self.node.tasks);
        tasks.spawn(
            "confirm",
            read_index::run(node.store.clone(), tasks.stopping(), self.confirms),
        );
        tasks.spawn("clock", node.clock.clone().keep_saved(tasks.stopping()));
        tasks.spawn(
            "disk-space",
            disk_space::monitor(node.clone(), self.claimed),
        );
    }
}

impl Opened {
    #[boxed]
    pub async fn new(options: Options, master_keys: Option<MasterKeys>) -> Result<Self, OpenError> {
        options.defaults.with(&TopicPatch::default())?;
        if let Some(keys) = &master_keys {
            let checked = keys.check_outside(&options.storage);
            checked.map_err(|error| unusable(&options, error.to_string()))?;
            if let Some(file) = keys.exposed_file() {
                tracing::warn!(file = %file.display(), "every local user can read the master key: run `chmod 600` on it");
            }
        }
        let until = Instant::now() + CLAIM;
        let lock = loop {
            let storage = options.storage.clone();
            match blocking(move || claim(&storage)).await {
                Err(OpenError::InUse(_)) if Instant::now() < until => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                claimed => break claimed?,
            }
        };
        let claimed = Claimed::new(&options.storage, &lock)?;

        let (listener, address) = listen(&options.cluster).await?;
        let wires = Arc::new(Wires::default());
        let store = open_store(&options, master_keys.as_ref(), wires.clone(), &address).await?;
        let secret = match &options.cluster.secret {
            Some(secret) => secret.clone(),
            None => own_secret(&options.storage, &store).await?,
        };
        let identity = store.identity();

        // A node that died while it joined has heard of the cluster, and knows nothing of it yet.
        let has_cluster = store.is_member().await;
        let is_half_in = !options.cluster.join.is_empty()
            && !is_known(&store)
            && !has_copies(&topics_dir(&options.storage));
        let is_member = has_cluster && !is_half_in && !identity.follows();
        let hello = watch::Sender::new(Hello {
            cluster: is_member.then_some(identity.cluster_id),
            node: store.node(),
            incarnation: Incarnation::default(),
            name: options.id.clone(),
        });
        let tasks = Tasks::new();
        Ok(Self {
            peers: Peers::new(&secret, hello.subscribe(), tasks.clone()),
            endpoint: Endpoint { address, secret },
            options,
            store,
            is_member,
            master_keys,
            listener,
            hello,
            wires,
            tasks,
            claimed,
            lock,
        })
    }

    /// Connects Raft to the network and starts to gossip. `bucket` comes with the size of its cache.
    #[boxed]
    pub async fn connect(
        self,
        bucket: Option<(Bucket, u64)>,
        memory: MemoryPlan,
    ) -> Result<(Arc<Node>, Startup), OpenError> {
        let buffers = Buffers {
            replication_window: memory.replication_window() as u32,
            limit_unsent,
        };
        self.peers.set_buffers(buffers);
        if let Some(listener) = &self.listener {
            buffers.apply_to(listener);
        }
        let peering = Peering::new(self.peers.clone(), self.store.view(), self.tasks.clone());
        self.wires.connect(peering.clone());
        let space = Arc::new(Space::default());
        space.look(&StdDisk, &self.options.storage);
        let gossip = match &self.listener {
            Some(listener) => Some(start_gossip(listener, &self).await?),
            None => None,
        };
        let clock = Arc::new(ClusterClock::new(self.options.storage.clone()));
        let settled = watch::Sender::new(Arc::new(View::default()));
        let (confirms, waiting) = mpsc::channel(read_index::WAITING);
        let keyring = Arc::new(Keyring::new(self.master_keys, self.store.view()));
        let cold_store = bucket.map(|(bucket, cache_bytes)| {
            let reader = Reader::new(bucket, cache_bytes, self.tasks.clone());
            Arc::new(ColdStore::new(reader, self.store.view(), keyring.clone()))
        });
        let budget = memory
            .deduplication(0)
            .map(|it| tuning::chosen("deduplication_bytes", it));
        let capacity = Capacity {
            idle_id_bytes: memory.coordinator_idle_id_bytes(),
            ..partition::snapshot_capacity()
        };
        let time = clock.clone();
        let deduplication = DeduplicationMemory::new(
            budget.unwrap_or(usize::MAX),
            capacity,
            Arc::new(StdDisk),
            &self.options.storage,
            move || time.now(),
        );
        let time = clock.clone();
        deduplication.follow_jumps(move || time.jumps());
        if deduplication.is_limited() {
            super::windows::restore(&self.options.storage, &deduplication);
        }
        let files = FileCache::for_process()
            .within(memory)
            .deduplicating_in(Some(deduplication.clone()));
        let node = Arc::new(Node {
            options: self.options,
            id: self.store.node(),
            started_at: std::sync::OnceLock::new(),
            clock,
            stats: Arc::default(),
            hello: self.hello,
            keyring,
            cold_store,
            store: self.store,
            peering,
            gossip,
            topics: Arc::default(),
            settled: settled.subscribe(),
            confirms,
            contact: Contact::new(),
            space,
            memory,
            is_short_of_memory: AtomicBool::new(false),
            catalog_check: std::sync::OnceLock::new(),
            leaving: AtomicBool::new(false),
            fatal: watch::Sender::default(),
            stop_request: CancellationToken::new(),
            tasks: self.tasks,
            files: Arc::new(files.holding(self.lock)),
            deduplication,
        });
        let background = Background {
            node: node.clone(),
            claimed: self.claimed,
            confirms: waiting,
        };
        Ok((
            node,
            Startup {
                listener: self.listener,
                settled,
                background,
            },
        ))
    }
}

/// The directory that holds the logs.
pub(crate) fn topics_dir(storage: &Path) -> PathBuf {
    storage.join("topics")
}

/// Whether there is any copy of a partition below `root`.
pub(crate) fn has_copies(root: &Path) -> bool {
    let topics = std::fs::read_dir(root).into_iter().flatten().flatten();
    let mut copies = topics.flat_map(|topic| std::fs::read_dir(topic.path()).into_iter().flatten());
    copies.next().is_some()
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(OpenError::Unusable {
            path: PathBuf::new(),
            reason: error.to_string(),
        }),
    }
}

fn unusable(options: &Options, reason: String) -> OpenError {
    let path = options.storage.clone();
    OpenError::Unusable { path, reason }
}

async fn open_store(
    options: &Options,
    master_keys: Option<&MasterKeys>,
    wires: Arc<Wires>,
    address: &str,
) -> Result<Store, OpenError> {
    let path = options.storage.join("metadata.db");
    let failed = |error: pilgrimage_metadata::OpenError| OpenError::Metadata {
        path: path.clone(),
        reason: partition::chain(&error),
    };
    let stopped = Stopped::open(&path).await.map_err(failed)?;
    let ids = master_keys.map(MasterKeys::ids).unwrap_or_default();
    if let Err(reason) = check_master_keys(&stopped.catalog(), &ids) {
        stopped.close().await;
        return Err(unusable(options, reason));
    }
    let options = StoreOptions {
        transport: wires,
        address: address.to_owned(),
        reserve: METADATA_ROOM,
        lease: 4 * options.cluster.round_trip.get(),
        ..StoreOptions::default()
    };
    stopped.start(options).await.map_err(failed)
}

/// The secret in the node's directory. One is drawn there for a node that has never met another one: the
/// others would not know it.
async fn own_secret(storage: &Path, store: &Store) -> Result<ClusterSecret, OpenError> {
    let (storage, alone) = (storage.to_owned(), store.view().borrow().nodes().len() < 2);
    let elsewhere =
        "the cluster secret is not in the storage directory: give it with --cluster-secret-file";
    blocking(move || {
        if alone {
            return Ok(ClusterSecret::read_or_create(&storage)?);
        }
        match ClusterSecret::read(&storage.join(SECRET_FILE_NAME)) {
            Err(SecretError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                let reason = elsewhere.into();
                Err(OpenError::Join { reason })
            }
            read => Ok(read?),
        }
    })
    .await
}

/// Whether the metadata, as far as this node has it, knows the node or counts on its vote.
fn is_known(store: &Store) -> bool {
    let node = store.node();
    let is_registered = store.view().borrow().node(node).is_some();
    is_registered || store.status().voters.contains(&node)
}

/// Takes the address for other nodes, and says what they are told.
pub(crate) async fn listen(
    options: &ClusterOptions,
) -> Result<(Option<TcpListener>, String), OpenError> {
    let Some(address) = options.listen else {
        return Ok((None, String::new()));
    };
    let failed = |error: std::io::Error| OpenError::PeerListen {
        address,
        reason: error.to_string(),
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let told = options.advertise.clone();
    Ok((
        Some(listener),
        told.unwrap_or_else(|| reachable(bound).to_string()),
    ))
}

/// Begins to gossip, on the port of `listener`.
async fn start_gossip(listener: &TcpListener, opened: &Opened) -> Result<Gossip, OpenError> {
    let options = &opened.options;
    let failed = |reason: String| OpenError::Gossip { reason };
    let listen = listener
        .local_addr()
        .map_err(|error| failed(error.to_string()))?;
    let advertise = match &options.cluster.advertise {
        None => None,
        Some(advertise) => {
            let found = tokio::net::lookup_host(advertise.as_str()).await;
            let found = found.map_err(|error| failed(format!("{advertise}: {error}")))?;
            found.into_iter().next()
        }
    };
    #[expect(clippy::disallowed_methods, reason = "it only tells processes apart")]
    let generation = wall_clock().0.max(0) as u64;
    let started = Gossip::start(
        GossipOptions {
            node: opened.store.node(),
            name: options.id.clone(),
            generation,
            listen,
            advertise,
            seeds: options.cluster.join.clone(),
            secret: opened.endpoint.secret.clone(),
            interval: GOSSIP_INTERVAL,
            http: options.cluster.http.clone(),
            peer: opened.endpoint.address.clone(),
        },
        &opened.tasks,
    );
    started
        .await
        .map_err(|error| failed(partition::chain(&error)))
}
