//! Opening and closing a broker, and what it does by itself in between.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::claim::{Claimed, claim};
use super::clocks::{ClusterClocks, ClusterTime};
use super::host::{Host, Hosting, has_copies};
use super::load::{self, Load};
use super::membership::{self, Wires};
use super::pass::Passing;
use super::past::{self, Past};
use super::peer::wire::Join;
use super::peer::{self, Peering, Watches};
use super::reconcile::{Reconciler, Shows};
use super::repair::{self, Damaged, Discovery};
use super::replicate::{Following, Live};
use super::scrub::{self, Scrub};
use super::status::Space;
use super::topics::Topic;
use super::witness::Witness;
use super::{
    Broker, Fatal, OpenError, confirm, controller, groups, positions, reach, replicate, whereabouts,
};
use crate::cluster::{self, ClusterSecret, Gossip, Hello, Peers, ServeOptions};
use crate::coordinator;
use crate::metadata::{Loss, Store, StoreOptions, View};
use crate::partition;
use crate::storage::{Disk, FileCache, KnownKeys, StdDisk};
use crate::tasks::Tasks;
use crate::telemetry::Stats;
use crate::types::{
    BrokerId, Clock, Incarnation, NodeId, RoundTrip, SystemClock, Timestamp, TopicName, TopicPatch,
    TopicSettings, limits,
};

/// How a broker is opened.
#[derive(Debug, Clone)]
pub struct Options {
    /// The id by which people address it.
    pub id: BrokerId,
    /// Directory of all its data; created if absent.
    pub storage: PathBuf,
    /// Settings of topics that say nothing else.
    pub defaults: TopicSettings,
    /// Such a topic has up to three copies, one on each node at work, if that is more than `defaults`
    /// says: which node is asked to make it makes no difference.
    pub spread: bool,
    /// More copies than `defaults` says do not raise its `min_insync_replicas`: somebody has chosen it.
    pub keeps_min_insync: bool,
    /// Whether producing to a topic that does not exist creates it.
    pub auto_create_topics: bool,
    /// How often logs are looked at for segments to seal, delete or recompress.
    pub maintenance: Duration,
    /// How its records are read again now and then.
    pub scrub: Scrub,
    /// How it meets other nodes.
    pub cluster: ClusterOptions,
    /// Told what the broker waits for while it opens, in words; nothing = for nobody.
    pub waits: watch::Sender<String>,
}

/// How a broker meets other nodes.
#[derive(Debug, Clone, Default)]
pub struct ClusterOptions {
    /// Where other nodes reach it, over TCP and UDP; none = nowhere: it stays alone.
    pub listen: Option<SocketAddr>,
    /// `HOST:PORT` that the others are told instead.
    pub advertise: Option<String>,
    /// Base URL of its public face; empty when it has none.
    pub http: String,
    /// Peer addresses of the cluster to join; none = an empty directory begins its own.
    pub join: Vec<String>,
    /// Begin a cluster if none of them has one.
    pub bootstrap: bool,
    /// The cluster's secret; none = in the directory, made if absent.
    pub secret: Option<ClusterSecret>,
    /// Where it stands.
    pub rack: Option<String>,
    /// How far other nodes may be.
    pub round_trip: RoundTrip,
}

impl Options {
    /// Defaults for a broker of this id in this directory.
    pub fn new(id: BrokerId, storage: impl Into<PathBuf>) -> Self {
        Self {
            id,
            storage: storage.into(),
            defaults: TopicSettings::default(),
            spread: false,
            keeps_min_insync: false,
            auto_create_topics: true,
            waits: watch::Sender::default(),
            maintenance: Duration::from_secs(5),
            scrub: Scrub::default(),
            cluster: ClusterOptions::default(),
        }
    }
}

/// All topics by name. A `BTreeMap` of shared entries, replaced as a whole when a topic changes.
pub(super) type TopicMap = BTreeMap<TopicName, Arc<Topic>>;

pub(super) struct Inner {
    pub(super) options: Options,
    pub(super) started_at: Timestamp,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) stats: Arc<Stats>,
    pub(super) node: NodeId,
    /// Who this process is to the others.
    pub(super) own: watch::Sender<Hello>,
    /// Where the others reach it; empty if they cannot.
    pub(super) peer_address: String,
    pub(super) store: Store,
    pub(super) peering: Peering,
    pub(super) secret: ClusterSecret,
    pub(super) topics: Arc<ArcSwap<TopicMap>>,
    /// The view by which this node works.
    pub(super) settled: watch::Receiver<Arc<View>>,
    pub(super) watches: Watches,
    /// Questions whether this node still leads.
    pub(super) confirms: mpsc::Sender<confirm::Waiting>,
    pub(super) news: mpsc::Sender<controller::News>,
    pub(super) gossip: Option<Gossip>,
    pub(super) coordinators: ArcSwap<groups::Coordinators>,
    pub(super) consumers: coordinator::Table,
    pub(super) keys: Arc<KnownKeys>,
    pub(super) positions: positions::Desks,
    pub(super) space: Arc<Space>,
    /// Takes word of records that cannot be read.
    pub(super) discoveries: mpsc::Sender<Discovery>,
    /// What is known of such records.
    pub(super) damaged: watch::Receiver<Damaged>,
    /// Room for batches that were copied and are not written yet, in KiB.
    pub(super) copying: Arc<Semaphore>,
    /// Room for records that other nodes pass on to the leaders here, in bytes.
    pub(super) passed_on: Arc<Semaphore>,
    /// Clients' requests on their way to other nodes, and from them.
    pub(super) passing: Passing,
    /// Whether producers wait for followers of what is led here.
    pub(super) live: Live,
    /// Neighbours that do not answer.
    pub(super) unreachable: watch::Sender<BTreeSet<NodeId>>,
    pub(super) cluster_time: Arc<ClusterTime>,
    pub(super) reading: groups::Reading,
    pub(super) looking: groups::Looking,
    /// What the other nodes' clocks say, while this one is the controller.
    pub(super) clocks: ClusterClocks,
    /// Set before the node tells the cluster that it ends: from then on it gives no sign of life.
    pub(super) leaving: AtomicBool,
    pub(super) load: ArcSwap<Load>,
    /// What keeps it from going on.
    pub(super) fatal: watch::Sender<Option<Fatal>>,
    /// Somebody wants it to end: see [`Brokers`](super::Brokers).
    pub(super) ends: CancellationToken,
    pub(super) tasks: Tasks,
    /// Holds the lock on the directory, as every log and its readers do.
    _files: Arc<FileCache>,
}

/// A broker that is only dropped: what runs by itself ends, and with the last handle every
/// partition closes its log.
impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// Logs that write at once; beyond that, more threads only take turns on the same disk.
const WRITERS: usize = 32;
/// How long a change of a topic may take to end when the broker closes.
const OWNER: Duration = Duration::from_secs(10);
/// How long a directory is waited for: a broker that was only dropped is still closing its logs.
const CLAIM: Duration = Duration::from_secs(1);

impl Broker {
    /// Opens the broker that lives in `options.storage`, or makes one there. When this returns,
    /// every partition is recovered and takes records.
    ///
    /// # Errors
    /// See [`OpenError`]; nothing is left running.
    pub async fn open(options: Options) -> Result<Self, OpenError> {
        options.defaults.with(&TopicPatch::default())?;
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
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
        let disk: Arc<dyn Disk> = Arc::new(StdDisk);

        let (listener, peer_address) = membership::listen(&options.cluster).await?;
        let wires = Arc::new(Wires::default());
        let store = open_store(&options, wires.clone(), &peer_address).await?;
        let secret = match &options.cluster.secret {
            Some(secret) => secret.clone(),
            None => membership::own_secret(&options.storage, &store).await?,
        };
        let (node, identity) = (store.node(), store.identity());
        let started_at = clock.now();

        let tasks = Tasks::new();
        let stats = Arc::new(Stats::default());
        let topics = options.storage.join("topics");
        // One that died while it was taken in has heard of the cluster, and knows nothing of it yet.
        let is_member = store.is_member().await;
        let is_half_in = !options.cluster.join.is_empty()
            && !membership::is_known(&store)
            && !has_copies(&topics);
        let member = is_member && !is_half_in && !identity.follows();
        let (own, hello) = watch::channel(Hello {
            cluster: member.then_some(identity.cluster_id),
            node,
            incarnation: Incarnation::default(),
            name: options.id.clone(),
        });
        let peers = Peers::new(&secret, hello.clone(), tasks.clone());
        if member {
            let join = &options.cluster.join;
            let past = Past::read(&options.storage);
            membership::check_place(&store, &peers, join, &peer_address, &past).await?;
        }
        let peering = Peering {
            peers: peers.clone(),
            view: store.view(),
            heard: Arc::default(),
            gathered: Arc::default(),
            tasks: tasks.clone(),
        };
        wires.connect(peering.clone());

        let files = Arc::new(FileCache::for_process().holding(lock));
        let keys = Arc::new(KnownKeys::default());
        let (proposals, proposed) = mpsc::channel(1024);
        let (discoveries, found) = mpsc::channel(repair::DISCOVERIES);
        let (damaged, see_damaged) = watch::channel(Damaged::default());
        let host = Arc::new(Host {
            root: topics,
            disk: disk.clone(),
            files: files.clone(),
            keys: keys.clone(),
            hosting: Hosting {
                tasks: tasks.clone(),
                clock: clock.clone(),
                stats: stats.clone(),
                writers: Arc::new(Semaphore::new(WRITERS)),
                compressors: Arc::new(Semaphore::new(1)),
                proposals: proposals.clone(),
                discoveries: discoveries.clone(),
            },
        });
        let topics = Arc::new(ArcSwap::from_pointee(TopicMap::new()));
        let (settled, see_settled) = watch::channel(Arc::new(View::default()));
        let (following, see_following) = watch::channel(Following::new());
        let shows = Shows {
            topics: topics.clone(),
            settled,
            following,
        };
        let space = Arc::new(Space::default());
        space.look(disk.as_ref(), &options.storage);
        let (watches, wanted) = Watches::new();
        let (news, told) = mpsc::channel(1024);
        let (confirms, doubts) = mpsc::channel(confirm::WAITING);
        let (positions, requests) = positions::Desks::new();
        let gossip = match &listener {
            Some(listener) => {
                let gossip = whereabouts::start_gossip(
                    listener,
                    &options,
                    &secret,
                    node,
                    &peer_address,
                    started_at,
                    &tasks,
                )
                .await;
                Some(gossip?)
            }
            None => None,
        };
        let inner = Arc::new(Inner {
            started_at,
            copying: Arc::new(Semaphore::new(limits::COPYING_KIB)),
            passed_on: Arc::new(Semaphore::new(limits::INFLIGHT_PRODUCE_BYTES)),
            passing: Passing::default(),
            live: Live::default(),
            unreachable: watch::Sender::default(),
            cluster_time: Arc::new(ClusterTime::new(clock.clone())),
            clocks: ClusterClocks::default(),
            reading: groups::Reading::default(),
            looking: groups::Looking::default(),
            leaving: AtomicBool::new(false),
            clock,
            stats,
            node,
            own,
            peer_address,
            store: store.clone(),
            peering: peering.clone(),
            secret: secret.clone(),
            topics,
            settled: see_settled,
            watches,
            confirms,
            news,
            gossip,
            coordinators: ArcSwap::default(),
            consumers: coordinator::Table::start(&options.storage, &tasks),
            keys,
            positions,
            space,
            discoveries,
            damaged: see_damaged,
            load: ArcSwap::default(),
            fatal: watch::Sender::default(),
            ends: CancellationToken::new(),
            tasks: tasks.clone(),
            _files: files,
            options,
        });
        let weak = Arc::downgrade(&inner);
        if let Some(listener) = listener {
            let serve = ServeOptions {
                secret,
                own: hello.clone(),
                drain: Duration::from_secs(1),
            };
            cluster::serve(listener, serve, peer::answer(weak.clone()), &tasks);
        }
        // Before it looks for anybody: all nodes may have other addresses than when they last met.
        tasks.spawn("whereabouts", whereabouts::run(weak.clone()));
        tasks.spawn("unheard", whereabouts::seek(weak.clone()));
        let broker = Self {
            inner: inner.clone(),
        };
        let started = broker
            .start(host, hello, shows, identity.disk_id, member)
            .await;
        if let Err(error) = started {
            broker.close().await;
            return Err(error);
        }
        tasks.spawn("confirm", confirm::run(weak.clone(), doubts));
        for requests in requests {
            tasks.spawn("positions", positions::run(weak.clone(), requests));
        }
        tasks.spawn("groups", groups::run(weak.clone()));
        tasks.spawn("parts", groups::parts::run(weak.clone()));
        tasks.spawn("replication", replicate::run(weak.clone(), see_following));
        tasks.spawn("watches", peer::watch::run(weak.clone(), wanted));
        tasks.spawn("reach", reach::run(weak.clone()));
        tasks.spawn("heartbeat", controller::beat::run(weak.clone()));
        tasks.spawn("controller", controller::run(weak.clone(), told));
        tasks.spawn("succession", controller::succession::watch(weak.clone()));
        tasks.spawn("in-sync", controller::propose(weak.clone(), proposed));
        tasks.spawn("load", load::measure(weak.clone()));
        tasks.spawn("cluster-gauges", super::cluster::watch(weak.clone()));
        tasks.spawn(
            "repair",
            repair::run(weak.clone(), found, proposals, damaged),
        );
        tasks.spawn("scrub", scrub::run(weak));
        broker.spawn_watchers(disk, claimed);
        metrics::counter!(crate::telemetry::BROKER_STARTS).increment(1);
        // There from the beginning: what grows from nothing to one shows no growth.
        metrics::counter!(crate::telemetry::UNCLEAN_ELECTIONS).increment(0);
        metrics::counter!(crate::telemetry::COORDINATORS_ASTRAY).increment(0);
        metrics::counter!(crate::telemetry::INVARIANT_VIOLATIONS).increment(0);
        Ok(broker)
    }

    /// Enters the cluster, opens the logs, registers, and goes to work.
    async fn start(
        &self,
        host: Arc<Host>,
        hello: watch::Receiver<Hello>,
        shows: Shows,
        disk: uuid::Uuid,
        member: bool,
    ) -> Result<(), OpenError> {
        let inner = &self.inner;
        let stop = inner.tasks.stopping();
        if !member {
            let follows = inner.store.identity().follows();
            // They are another node's, which the cluster may need: this one would delete them.
            if has_copies(&host.root) && !follows {
                return Err(OpenError::Orphaned(inner.options.storage.clone()));
            }
            let newcomer = Join {
                id: inner.node,
                name: inner.options.id.clone(),
                disk,
                peer: inner.peer_address.clone(),
                follows,
            };
            let (store, peering) = (&inner.store, &inner.peering);
            let options = &inner.options.cluster;
            membership::enter(store, &peering.peers, peering, options, newcomer).await?;
        }
        // What was found on disk is open before the cluster hears of this process.
        let witness = Witness::open(&inner.options.storage, inner.node, &inner.tasks);
        let store = inner.store.clone();
        let mut reconciler =
            Reconciler::new(host.clone(), store, inner.node, hello, shows, witness);
        let view = inner.store.view().borrow().clone();
        reconciler.reconcile(&view).await;
        let lossy = std::mem::take(&mut reconciler.lossy);
        let loss = match lossy.is_empty() {
            true => Loss::None,
            false => Loss::Some(lossy.clone()),
        };
        membership::register(inner, disk, inner.started_at, loss).await?;
        host.loss_is_known(lossy).await;
        membership::activate(inner).await;
        let view = inner.store.view().borrow().clone();
        reconciler.reconcile(&view).await;
        reconciler.sweep(&view).await;
        inner.tasks.spawn("topics", reconciler.run(stop));
        Ok(())
    }

    /// The space and maintenance clocks. They do not hold the broker: dropping its last handle ends them.
    fn spawn_watchers(&self, disk: Arc<dyn Disk>, claimed: Claimed) {
        let (claimed, fatal) = (Arc::new(claimed), self.inner.fatal.clone());
        let (space, storage) = (self.inner.space.clone(), self.inner.options.storage.clone());
        let (stop, store) = (self.inner.tasks.stopping(), self.inner.store.clone());
        self.inner.tasks.spawn("disk-space", async move {
            let mut every = tokio::time::interval(Duration::from_secs(1));
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    _ = every.tick() => {}
                }
                let (disk, space, storage) = (disk.clone(), space.clone(), storage.clone());
                let (claimed, store) = (claimed.clone(), store.clone());
                let looked = tokio::task::spawn_blocking(move || {
                    space.look(disk.as_ref(), &storage);
                    store.keep_ballast();
                    claimed.is_gone()
                });
                if looked.await.is_ok_and(|is_gone| is_gone) {
                    fatal.send_replace(Some(Fatal::Storage));
                }
            }
        });
        let (broker, every) = (Arc::downgrade(&self.inner), self.inner.options.maintenance);
        let (known, needed) = watch::channel(None);
        let tasks = &self.inner.tasks;
        tasks.spawn(
            "queue-needs",
            super::retention::ask(broker.clone(), every, known),
        );
        tasks.spawn("maintenance", super::retention::run(broker, every, needed));
    }

    /// The id by which people address it.
    pub fn id(&self) -> &BrokerId {
        &self.inner.options.id
    }

    /// How it was opened.
    pub fn options(&self) -> &Options {
        &self.inner.options
    }

    /// What it has done since it started.
    pub fn stats(&self) -> &Stats {
        &self.inner.stats
    }

    /// Ends every task, syncs every log and releases the directory once the last clone is gone.
    /// Requests that still run are answered that the broker is closing. Closing twice is harmless.
    pub async fn close(&self) {
        if self.inner.tasks.stopping().is_cancelled() {
            return;
        }
        membership::leave(&self.inner).await;
        self.inner.tasks.stop();
        // The owner of the topics ends first, or a topic could come after the last look.
        let mut settled = self.inner.settled.clone();
        let owner_gone = async { while settled.changed().await.is_ok() {} };
        // A process that the cluster never heard of cannot say what became of the one before.
        let mut is_whole = self.inner.own.borrow().incarnation != Incarnation::default();
        if tokio::time::timeout(OWNER, owner_gone).await.is_err() {
            tracing::error!("a change of a topic did not end in time");
            is_whole = false;
        }
        let topics = self.inner.topics.swap(Arc::default());
        let partitions = topics.values().flat_map(|topic| topic.hosted());
        let mut closing = tokio::task::JoinSet::new();
        for partition in partitions {
            let partition = partition.clone();
            closing.spawn(async move {
                let closed = partition.close().await;
                closed.inspect_err(|error| {
                    tracing::error!(error = partition::chain(error), "close");
                })
            });
        }
        while let Some(closed) = closing.join_next().await {
            is_whole &= matches!(closed, Ok(Ok(())));
        }
        topics.values().for_each(|topic| topic.wake());
        if let Err(error) = self.inner.tasks.shutdown(Duration::from_secs(10)).await {
            tracing::error!(%error, "close");
            is_whole = false;
        }
        self.inner.store.clone().close().await;
        if is_whole && *self.inner.fatal.borrow() != Some(Fatal::Storage) {
            past::note_end(self.inner.options.storage.clone()).await;
        }
        metrics::counter!(crate::telemetry::BROKER_STOPS).increment(1);
    }
}

pub(super) async fn blocking<T: Send + 'static>(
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

/// Bytes that the metadata must find free to take a command. Far below what producers leave free:
/// on a full disk, topics can still be deleted.
const METADATA_ROOM: u64 = 1 << 20;

async fn open_store(
    options: &Options,
    wires: Arc<Wires>,
    address: &str,
) -> Result<Store, OpenError> {
    let path = options.storage.join("metadata.db");
    let options = StoreOptions {
        transport: wires,
        address: address.to_owned(),
        reserve: METADATA_ROOM,
        lease: 4 * options.cluster.round_trip.get(),
        ..StoreOptions::default()
    };
    let opened = Store::open_member(&path, options).await;
    opened.map_err(|error| OpenError::Metadata {
        path,
        reason: partition::chain(&error),
    })
}
