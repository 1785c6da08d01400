//! The brokers that run in one process: the node's own, and those that `/start` adds.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::shutdown::Step;
use super::{Broker, ClusterError};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::BrokerId;
use pilgrimage_metadata::View;
use pilgrimage_node::node::{ExtraOptions, OpenError, Options};

/// How a further broker is started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOptions {
    /// Its id.
    pub id: BrokerId,
    /// Partitions of topics that say nothing else.
    pub partitions: u32,
    /// Copies wanted of each.
    pub replication: u32,
    /// Directory of its data.
    pub storage: PathBuf,
}

/// Why a broker was not started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// One of that id runs already.
    #[error("Broker is already running")]
    AlreadyRunning,
    /// None of that id runs.
    #[error("No broker is running with the given ID")]
    NotRunning,
    /// It could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// More than [`Brokers::MOST`] would run.
    #[error("at most {} brokers run in one process", Brokers::MOST)]
    TooMany,
    /// Another node, whose broker it is, cannot be asked.
    #[error(transparent)]
    Elsewhere(#[from] ClusterError),
    /// The process is shutting down.
    #[error("the node is shutting down")]
    Closing,
}

/// How long a broker that stops is waited for while others copy what only it has.
const TAKE_OVER: Duration = Duration::from_secs(20);

/// The brokers of this process. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Brokers {
    own: Broker,
    closing: CancellationToken,
    running: Arc<ArcSwap<BTreeMap<BrokerId, Broker>>>,
    requests: mpsc::Sender<Request>,
}

#[derive(Debug)]
enum Request {
    Start(StartOptions, oneshot::Sender<Result<(), BrokerError>>),
    Stop(BrokerId, oneshot::Sender<Result<(), BrokerError>>),
    /// It cannot go on. The next start of the node tries again.
    Failed(BrokerId),
    CloseAll(oneshot::Sender<()>),
}

impl Brokers {
    /// Most brokers of one process.
    pub const MOST: usize = 16;

    /// The node's own broker, and room for more.
    pub fn new(own: Broker, tasks: &Tasks) -> Self {
        let first = BTreeMap::from([(own.id().clone(), own.clone())]);
        let running = Arc::new(ArcSwap::from_pointee(first));
        let (requests, receiver) = mpsc::channel(64);
        let closing = CancellationToken::new();
        let owner = Owner {
            own: own.clone(),
            closing: closing.clone(),
            running: running.clone(),
            requests: requests.downgrade(),
            added: BTreeMap::new(),
        };
        tasks.spawn("brokers", owner.run(receiver));
        Self {
            own,
            closing,
            running,
            requests,
        }
    }

    /// The node's own broker.
    pub fn own(&self) -> &Broker {
        &self.own
    }

    /// The broker of that id, if it runs.
    pub fn get(&self, id: &BrokerId) -> Option<Broker> {
        self.running.load().get(id).cloned()
    }

    /// Ids of all running brokers, the node's own first.
    pub fn ids(&self) -> Vec<BrokerId> {
        let running = self.running.load();
        let others = running.keys().filter(|id| *id != self.own.id());
        running
            .get_key_value(self.own.id())
            .map(|(id, _)| id)
            .into_iter()
            .chain(others)
            .cloned()
            .collect()
    }

    /// Starts a further broker with a storage of its own: another node of this one's cluster, if
    /// other nodes can reach this one. It is started again with this node until it is stopped.
    ///
    /// # Errors
    /// See [`BrokerError`].
    pub async fn start(&self, options: StartOptions) -> Result<(), BrokerError> {
        let (reply, answer) = oneshot::channel();
        let sent = self.requests.send(Request::Start(options, reply)).await;
        sent.map_err(|_| BrokerError::Closing)?;
        answer.await.unwrap_or(Err(BrokerError::Closing))
    }

    /// Stops a broker and keeps its data. Stopping the node's own asks the node to shut down:
    /// see [`own_stopped`](Self::own_stopped). So does stopping one that is another node's.
    ///
    /// # Errors
    /// See [`BrokerError`].
    pub async fn stop(&self, id: &BrokerId) -> Result<(), BrokerError> {
        if self.get(id).is_none() && self.own.has_node(id) {
            return Ok(self.own.stop_node(id).await?);
        }
        let (reply, answer) = oneshot::channel();
        let sent = self.requests.send(Request::Stop(id.clone(), reply)).await;
        sent.map_err(|_| BrokerError::Closing)?;
        answer.await.unwrap_or(Err(BrokerError::Closing))
    }

    /// Fires when the node's own broker was asked to stop.
    pub fn own_stopped(&self) -> &CancellationToken {
        self.own.node().stop_request()
    }

    /// Closes every broker, the node's own last.
    pub async fn close(&self) {
        // One that is just being opened may wait for other nodes, for ever.
        self.closing.cancel();
        let (reply, answer) = oneshot::channel();
        if self.requests.send(Request::CloseAll(reply)).await.is_ok() {
            // An owner that is gone has nothing left to close.
            let _ = tokio::time::timeout(self.own.shutdown().time_for(Step::TASKS), answer).await;
        }
        self.own.close().await;
    }
}

struct Owner {
    own: Broker,
    closing: CancellationToken,
    running: Arc<ArcSwap<BTreeMap<BrokerId, Broker>>>,
    requests: mpsc::WeakSender<Request>,
    /// What was started and not stopped, also by earlier processes: partitions may have gone there.
    added: BTreeMap<BrokerId, StartOptions>,
}

/// Where that is kept, in the node's own storage.
const ADDED: &str = "brokers.json";

fn read_added(storage: &Path) -> io::Result<BTreeMap<BrokerId, StartOptions>> {
    match std::fs::read(storage.join(ADDED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        read => Ok(serde_json::from_slice(&read?)?),
    }
}

fn write_added(storage: &Path, added: &BTreeMap<BrokerId, StartOptions>) -> io::Result<()> {
    let new = storage.join(format!("{ADDED}.new"));
    let mut file = File::create(&new)?;
    serde_json::to_writer(&mut file, added)?;
    file.sync_all()?;
    std::fs::rename(new, storage.join(ADDED))?;
    File::open(storage)?.sync_all()
}

impl Owner {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        self.start_again().await;
        while let Some(request) = requests.recv().await {
            match request {
                Request::Start(options, reply) => {
                    let _ = reply.send(self.start(options).await);
                }
                Request::Stop(id, reply) => {
                    let _ = reply.send(self.stop(&id).await);
                }
                Request::Failed(id) => {
                    let mut running = BTreeMap::clone(&self.running.load());
                    let failed = running.remove(&id);
                    self.running.store(Arc::new(running));
                    if let Some(broker) = failed {
                        broker.close().await;
                    }
                }
                Request::CloseAll(reply) => {
                    for (id, broker) in self.running.swap(Arc::default()).iter() {
                        if id != self.own.id() {
                            broker.shutdown().begin_with(self.own.shutdown());
                            broker.close().await;
                            self.own.shutdown().add_late(broker.shutdown().late());
                        }
                    }
                    let _ = reply.send(());
                    return;
                }
            }
        }
    }

    async fn start_again(&mut self) {
        let storage = self.own.node().options().storage.clone();
        let read = tokio::task::spawn_blocking(move || read_added(&storage)).await;
        self.added = match read {
            Ok(Ok(added)) => added,
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot read {ADDED}: the brokers in it are not started");
                return;
            }
            Err(_) => return,
        };
        for (id, options) in self.added.clone() {
            match self.open(options).await {
                Ok(()) => tracing::info!(broker = %id, "broker restarted"),
                Err(error) => tracing::error!(broker = %id, %error, "cannot restart the broker"),
            }
        }
    }

    async fn keep_added(&self) {
        let (storage, added) = (
            self.own.node().options().storage.clone(),
            self.added.clone(),
        );
        let written = tokio::task::spawn_blocking(move || write_added(&storage, &added)).await;
        if let Ok(Err(error)) = written {
            tracing::error!(%error, "cannot write {ADDED}: the list of brokers to restart is out of date");
        }
    }

    async fn start(&mut self, mut options: StartOptions) -> Result<(), BrokerError> {
        // The next process may be started from another directory.
        if let Ok(storage) = std::path::absolute(&options.storage) {
            options.storage = storage;
        }
        self.open(options.clone()).await?;
        self.added.insert(options.id.clone(), options);
        self.keep_added().await;
        Ok(())
    }

    async fn open(&self, options: StartOptions) -> Result<(), BrokerError> {
        let running = self.running.load_full();
        if running.contains_key(&options.id) {
            return Err(BrokerError::AlreadyRunning);
        }
        if Brokers::MOST <= running.len() {
            return Err(BrokerError::TooMany);
        }
        let mut open = Options::new(options.id.clone(), options.storage);
        open.defaults.partitions = options.partitions;
        open.defaults.replication_factor = options.replication;
        open.cluster = self.own.features.membership.company();
        let masters = self.own.node().keyring().masters();
        let mut extra = ExtraOptions::default();
        extra.master_keys = masters.as_deref().cloned();
        extra.object_store = self.own.features.tiering.options().cloned();
        extra.memory_limit = self.own.node().memory().limit();
        extra.process_memory_limit = self.own.features.process_memory_limit;
        extra.shutdown_timeout = self.own.shutdown().configured;
        let opening = Broker::open_with(open, extra);
        let opened = self.closing.run_until_cancelled(opening).await;
        let broker = opened.ok_or(BrokerError::Closing)??;
        self.heed(&broker);
        let mut running = BTreeMap::clone(&running);
        running.insert(options.id, broker);
        self.running.store(Arc::new(running));
        Ok(())
    }

    /// Stops the broker when another node asks it to end.
    fn heed(&self, broker: &Broker) {
        let (requests, id) = (self.requests.clone(), broker.id().clone());
        let (node, closing) = (broker.node().clone(), broker.node().tasks().stopping());
        broker.node().tasks().spawn("ends", async move {
            let request = tokio::select! {
                () = closing.cancelled() => return,
                // Nobody waits for what comes of it.
                () = node.stop_request().cancelled() => Request::Stop(id, oneshot::channel().0),
                fatal = node.failed() => {
                    tracing::error!(broker = %id, %fatal, "stops");
                    Request::Failed(id)
                }
            };
            drop(node);
            if let Some(requests) = requests.upgrade() {
                // An owner that is gone has closed it.
                let _ = requests.send(request).await;
            }
        });
    }

    async fn stop(&mut self, id: &BrokerId) -> Result<(), BrokerError> {
        let mut running = BTreeMap::clone(&self.running.load());
        let broker = running.remove(id).ok_or(BrokerError::NotRunning)?;
        self.running.store(Arc::new(running));
        if id == self.own.id() {
            self.own.node().stop_request().cancel();
        } else {
            self.take_over(&broker).await;
            broker.close().await;
            self.added.remove(id);
            self.keep_added().await;
        }
        Ok(())
    }

    /// Copies what only `leaving` has to the others of its cluster: nobody who stops a broker that
    /// was added means to take away what was there before it.
    async fn take_over(&self, leaving: &Broker) {
        let node = leaving.node().id();
        let mut view = self.own.node().store().view();
        let has_something_alone = |view: &Arc<View>| {
            let mut partitions = view.partitions();
            partitions.any(|(_, _, partition)| partition.isr.iter().eq([&node]))
        };
        if view.borrow().nodes().len() < 2 || !has_something_alone(&view.borrow()) {
            return;
        }
        let moved = async {
            self.own.force_drain_node(leaving.id()).await?;
            // The store outlives this: it belongs to the node's own broker.
            let _ = view.wait_for(|view| !has_something_alone(view)).await;
            self.own.drain_node(leaving.id(), false).await
        };
        match tokio::time::timeout(TAKE_OVER, moved).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot move the broker's only replicas to other nodes")
            }
            Err(_) => {
                tracing::warn!(broker = %leaving.id(), "some of the broker's only replicas have not moved yet")
            }
        }
    }
}
