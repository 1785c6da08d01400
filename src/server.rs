//! Composition root: starts a node in order and ends it in order.

mod kafka;
mod logging;
mod prometheus;

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::config::{Config, FollowerReads, JavaCodec, KafkaListener, NodeConfig, PEER_PORT};
use pilgrimage_broker::autoscaler::{Provider, Unsupervised, provider_of};
use pilgrimage_broker::shutdown::{DEFAULT_TIMEOUT, Step};
use pilgrimage_broker::{
    self as broker, Admission, AuthError, Broker, Brokers, ClusterOptions, ExtraOptions, Fatal,
    OpenError, runners,
};
use pilgrimage_cluster::{ClusterSecret, SECRET_FILE_NAME, SecretError, reachable};
use pilgrimage_core::auth::guard::InvalidEntry;
use pilgrimage_core::tasks::{Tasks, boxed};
use pilgrimage_core::types::{AddressRange, InvalidSettings};
use pilgrimage_http::{self as http, App, serve};
use pilgrimage_tls::Tls;

pub use logging::log_to_stderr;
pub use pilgrimage_core::tasks::Unfinished;
pub use pilgrimage_tls::TlsError;

/// Why a node did not start, or did not end well.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Somebody listens there already.
    #[error("address {0} is in use by another program; stop it or choose another with --listen")]
    AddressInUse(SocketAddr),
    /// The address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the operating system said.
        source: io::Error,
    },
    /// The storage cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The cluster's secret cannot be read.
    #[error(
        "{0}; copy cluster.key from the storage of a node of the cluster, and name it with --cluster-secret-file"
    )]
    Secret(#[from] SecretError),
    /// Several nodes were asked for.
    #[error("a process runs one node, not {0}: start each of Config::each_node separately")]
    SeveralNodes(u32),
    /// A default for topics is out of its bounds.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// A host or an origin is not one.
    #[error(transparent)]
    Entry(#[from] InvalidEntry),
    /// The node could not go on.
    #[error("{storage}: {cause}")]
    Failed {
        /// Its directory.
        storage: PathBuf,
        /// Why.
        cause: Fatal,
    },
    /// The node ended, but not all of it in time.
    #[error("the node did not shut down cleanly: {0}")]
    Unfinished(#[from] Unfinished),
}

/// Why [`Running::start_with`] did not start a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address, the storage or the cluster cannot be used.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A certificate, key or CA file cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Authentication could not be turned on.
    #[error("cannot enable authentication: {0}")]
    Auth(#[from] AuthError),
    /// The autoscaler's provider cannot be set up.
    #[error("scaler: {0}")]
    Scaler(String),
}

/// The files of the web console.
#[derive(rust_embed::Embed)]
#[folder = "static/"]
struct Console;

/// A node at work.
#[derive(Debug)]
pub struct Running {
    address: SocketAddr,
    kafka_addresses: Vec<(Option<String>, SocketAddr)>,
    storage: PathBuf,
    password_file: Option<PathBuf>,
    brokers: Brokers,
    /// Ends the listener; everything else ends after it.
    stop: CancellationToken,
    /// Holds the listener and the node's own upkeep.
    tasks: Tasks,
    /// Holds what the brokers need until they are closed.
    broker_tasks: Tasks,
    /// Holds the connections that wait for the outcome of the shutdown.
    after_drain: Tasks,
}

/// How long the listener and its requests may take to end: their own time, and a little more.
const DRAIN: Duration = Duration::from_secs(12);
/// How long what is left may take after the brokers are closed.
const REST: Duration = Duration::from_secs(5);

/// Why a node without authentication does not serve the data of a cluster that has had it.
const WAS_SECURED: &str = "its cluster has run with authentication, which this start would switch off; \
    start it with --auth, or with --auth=false to give every caller all rights";

/// Whether a node requires credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Authentication {
    On,
    /// No setting asks for it, which may be an oversight.
    Unset,
    Off,
}

/// What all Kafka listeners of a node have in common.
#[derive(Default)]
struct KafkaSettings {
    max_transaction_timeout: Duration,
    read_uncommitted: bool,
    fetch_as_stored: bool,
    follower_reads: FollowerReads,
    java_codec: JavaCodec,
}

impl Running {
    /// Starts a node: takes the address, opens the storage, recovers every partition, then listens.
    ///
    /// # Errors
    /// See [`ServerError`]; nothing is left running. A cluster that has run with authentication needs
    /// [`start_with`](Self::start_with).
    pub async fn start(config: Config) -> Result<Self, ServerError> {
        let no_auth = |_| std::future::ready(Ok(None));
        let running = Self::launch(
            config,
            ExtraOptions::default(),
            Vec::new(),
            KafkaSettings::default(),
            None,
            Authentication::Unset,
            no_auth,
        )
        .await;
        running.map(|running| running.with_autoscaler(Arc::new(Unsupervised)))
    }

    /// As [`start`](Self::start), with authentication, TLS and the other settings that [`Config`] does not have.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running.
    pub async fn start_with(config: NodeConfig) -> Result<Self, StartError> {
        Self::start_boxed(config).await
    }

    #[boxed]
    async fn start_boxed(config: NodeConfig) -> Result<Self, StartError> {
        let kafka = config
            .kafka_listeners()
            .map(|(name, it)| (name.map(str::to_owned), it.clone()));
        let kafka: Vec<_> = kafka.collect();
        let NodeConfig {
            base,
            bootstrap_expect,
            finalize_without,
            auth,
            is_auth_off,
            tls,
            master_keys,
            scaler,
            push_allow,
            push_hosts,
            kafka: _,
            named_kafka: _,
            kafka_max_transaction_timeout,
            kafka_read_uncommitted,
            kafka_fetch_as_stored,
            kafka_follower_reads,
            kafka_java_codec,
            object_store,
            shutdown_timeout,
            memory_limit,
            process_memory_limit,
        } = config;
        let provider = provider_of(scaler, &base.id).map_err(StartError::Scaler)?;
        let tls = match tls {
            Some(files) => Some(Tls::load(files).await?),
            None => None,
        };
        for address in [base.listen]
            .into_iter()
            .chain(kafka.iter().map(|(_, it)| it.listen))
        {
            if auth.is_some() && tls.is_none() && !address.ip().to_canonical().is_loopback() {
                tracing::warn!(%address, "TLS is off: passwords and tokens reach this address unencrypted");
            }
        }
        let authentication = match auth {
            Some(_) => Authentication::On,
            None if is_auth_off => Authentication::Off,
            None => Authentication::Unset,
        };
        let enable_auth = |broker: Broker| async move {
            match auth {
                Some(auth) => broker.enable_auth(auth).await.map_err(StartError::Auth),
                None => Ok(None),
            }
        };
        let mut extra = ExtraOptions::default();
        extra.bootstrap_expect = bootstrap_expect;
        extra.finalize_without = finalize_without;
        extra.master_keys = master_keys;
        extra.push_allow = push_allow;
        extra.push_hosts = push_hosts;
        extra.object_store = object_store;
        extra.memory_limit = memory_limit;
        extra.process_memory_limit = process_memory_limit;
        extra.shutdown_timeout = Some(shutdown_timeout);
        Self::launch(
            base,
            extra,
            kafka,
            KafkaSettings {
                max_transaction_timeout: kafka_max_transaction_timeout,
                read_uncommitted: kafka_read_uncommitted,
                fetch_as_stored: kafka_fetch_as_stored,
                follower_reads: kafka_follower_reads,
                java_codec: kafka_java_codec,
            },
            tls,
            authentication,
            enable_auth,
        )
        .await
        .map(|running| running.with_autoscaler(provider))
    }

    fn with_autoscaler(self, provider: Arc<dyn Provider>) -> Self {
        runners::start_autoscaler(self.broker(), provider, &self.tasks, &self.stop);
        self
    }

    /// `enable_auth` runs before the first request is served. It is a parameter so that [`start`](Self::start) has
    /// only the errors of [`ServerError`].
    async fn launch<E, F>(
        config: Config,
        mut extra: ExtraOptions,
        kafka: Vec<(Option<String>, KafkaListener)>,
        kafka_settings: KafkaSettings,
        tls: Option<Tls>,
        authentication: Authentication,
        enable_auth: impl FnOnce(Broker) -> F,
    ) -> Result<Self, E>
    where
        E: From<ServerError>,
        F: Future<Output = Result<Option<PathBuf>, E>>,
    {
        if config.nodes != 1 {
            return Err(ServerError::SeveralNodes(config.nodes).into());
        }
        raise_file_limit();
        let is_secured = authentication == Authentication::On;
        extra.shutdown_timeout.get_or_insert(DEFAULT_TIMEOUT);
        // Its clients are local programs, which reach these addresses anyway.
        if !is_secured && config.listen.ip().to_canonical().is_loopback() {
            extra.push_allow.extend(AddressRange::LOOPBACK);
        }
        // Before anything is recovered: a second start on the same port must not touch anything.
        let listener = serve::bind(config.listen).map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse => ServerError::AddressInUse(config.listen),
            _ => ServerError::Listen {
                address: config.listen,
                source,
            },
        })?;
        let address = listener
            .local_addr()
            .map_err(|source| ServerError::Listen {
                address: config.listen,
                source,
            })?;

        let kafka = kafka
            .into_iter()
            .map(kafka::bind)
            .collect::<Result<Vec<_>, _>>()?;
        let mut options = broker::Options::new(config.id.clone(), config.storage.clone());
        options.defaults = config.topic_defaults().map_err(ServerError::from)?;
        options.spread = config.spread;
        options.keeps_min_insync = config.keeps_min_insync;
        options.auto_create_topics = config.auto_create_topics;
        options.scrub = config.scrub;
        options.cluster = cluster_options(&config, address, tls.is_some()).await?;
        // Before the broker opens, or the counters that it registers would be lost.
        let prometheus = prometheus::handle();
        // The reasons name nodes, and nobody can be authenticated yet. The log has them too.
        let waits = match is_secured {
            true => tokio::sync::watch::channel(String::new()).1,
            false => options.waits.subscribe(),
        };
        let open = async {
            let opened = Broker::open_with(options, extra).await;
            let broker = opened.map_err(ServerError::from)?;
            // Only now has a node that joins or restores a cluster got its metadata.
            if authentication == Authentication::Unset && broker.was_secured().await {
                broker.close().await;
                let refused = OpenError::Unusable {
                    path: config.storage.clone(),
                    reason: WAS_SECURED.into(),
                };
                return Err(ServerError::from(refused).into());
            }
            match enable_auth(broker.clone()).await {
                Ok(password_file) => Ok((broker, password_file)),
                Err(error) => {
                    broker.close().await;
                    Err(error)
                }
            }
        };
        let mut starting = serve::Starting::default();
        let (broker, password_file) = tokio::select! {
            opened = open => opened?,
            never = starting.hold_off(&listener, tls.as_ref(), &config.cors_origins, waits) => match never {},
            never = reload_certificates(tls.clone()) => match never {},
        };
        let broker_tasks = Tasks::new();
        let brokers = Brokers::new(broker, &broker_tasks);

        if config.allow_anonymous {
            tracing::warn!(
                %address,
                "anonymous access is allowed: anyone who reaches this address may read, write and delete"
            );
        }
        let stop = CancellationToken::new();
        let admission = Admission::new(brokers.clone());
        let face = http::Options {
            policy: config.policy(),
            allowed_hosts: config.allowed_hosts,
            cors_origins: config.cors_origins,
        };
        let app = match App::new(
            admission.clone(),
            face,
            Console::get,
            prometheus.clone(),
            stop.clone(),
        ) {
            Ok(app) => Arc::new(app),
            Err(error) => {
                brokers.close().await;
                return Err(ServerError::from(error).into());
            }
        };
        let router = http::router(app.clone());
        let (tasks, after_drain) = (Tasks::new(), app.after_drain.clone());
        broker_tasks.spawn(
            "passed-requests",
            http::serve_passed(
                admission.forwarded(),
                router.clone(),
                broker_tasks.stopping(),
            ),
        );
        tasks.spawn(
            "http",
            serve::serve(
                listener,
                starting,
                app,
                router,
                serve::Settings::default().with_tls(tls.clone()),
                stop.clone(),
            ),
        );
        let mut kafka_addresses = Vec::new();
        for kafka in kafka {
            kafka_addresses.push((kafka.name.clone(), kafka.address));
            let options = pilgrimage_kafka::Options {
                name: kafka.name,
                advertised: kafka.advertised,
                max_transaction_timeout: kafka_settings.max_transaction_timeout,
                read_uncommitted: kafka_settings.read_uncommitted,
                fetch_as_stored: kafka_settings.fetch_as_stored,
                follower_reads: kafka_settings.follower_reads,
                java_codec: kafka_settings.java_codec,
                tls: tls.clone(),

                allow_anonymous: config.allow_anonymous,
            };
            let server = pilgrimage_kafka::Server::new(admission.for_kafka(), options).await;
            tasks.spawn("kafka", server.serve(kafka.listener, stop.clone()));
        }
        runners::start_push_and_schedules(brokers.own(), &tasks, &stop);
        runners::start_source_upkeep(brokers.own(), &tasks, &stop);
        runners::start_access_key_encryption(brokers.own(), &tasks, &stop);
        if tls.is_some() {
            let reload = stop
                .clone()
                .run_until_cancelled_owned(reload_certificates(tls));
            tasks.spawn("tls-reload", async {
                reload.await;
            });
        }
        if let Some(prometheus) = prometheus {
            tasks.spawn(
                "metrics-upkeep",
                prometheus::upkeep(prometheus, stop.clone()),
            );
        }
        Ok(Self {
            address,
            kafka_addresses,
            storage: config.storage,
            password_file,
            brokers,
            stop,
            tasks,
            broker_tasks,
            after_drain,
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Where it listens for Kafka clients, if it does.
    pub fn kafka_address(&self) -> Option<SocketAddr> {
        let mut all = self.kafka_addresses.iter();
        all.find_map(|(name, address)| name.is_none().then_some(*address))
    }

    /// The names of its further listeners for them, and where those listen.
    pub fn named_kafka_addresses(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        let all = self.kafka_addresses.iter();
        all.filter_map(|(name, address)| Some((name.as_deref()?, *address)))
    }

    /// Where other nodes reach it: what they give to `--join`.
    pub fn peer_address(&self) -> &str {
        self.brokers.own().peer_address()
    }

    /// Directory of its data.
    pub fn storage(&self) -> &std::path::Path {
        &self.storage
    }

    /// The file with the password of `admin`, if this start generated one.
    pub fn admin_password_file(&self) -> Option<&std::path::Path> {
        self.password_file.as_deref()
    }

    /// The node's own broker.
    pub fn broker(&self) -> &Broker {
        self.brokers.own()
    }

    /// Returns when the node's own broker was asked to stop (`POST /stop`).
    pub async fn stopped(&self) {
        self.brokers.own_stopped().cancelled().await;
    }

    /// Returns when the node cannot go on: see [`Broker::failed`]. After a panic in a permanent task, the error is
    /// [`ServerError::Unfinished`], which names the task.
    pub async fn failed(&self) -> ServerError {
        let broker = self.brokers.own();
        let panicked = tokio::select! {
            biased;
            task = broker.panicked() => task,
            task = self.tasks.panicked() => task,
            task = self.broker_tasks.panicked() => task,
            cause = broker.failed() => {
                let storage = self.storage.clone();
                return ServerError::Failed { cause, storage };
            }
        };
        ServerError::Unfinished(Unfinished {
            panicked: vec![panicked],
            late: Vec::new(),
        })
    }

    /// Ends the node: no new connections, requests end (long ones early), then the brokers sync
    /// and close, all within [`NodeConfig::shutdown_timeout`].
    ///
    /// # Errors
    /// What did not end in time; the storage is closed all the same. A node whose last upload to its object
    /// store failed names the task `final-upload`, and
    /// [`final_upload_error`](broker::ObjectStorage::final_upload_error) has the cause.
    pub async fn shutdown(self) -> Result<(), ServerError> {
        self.stop.cancel();
        let shutdown = self.broker().shutdown();
        let drained = self
            .tasks
            .shutdown(DRAIN.min(shutdown.time_for(Step::REQUESTS)))
            .await;
        self.brokers.close().await;
        let time_left = || REST.min(shutdown.time_for(Step::TASKS));
        let rest = self.broker_tasks.shutdown(time_left()).await;
        // A client that does not take its response is no failure of the node.
        let _ = self.after_drain.shutdown(time_left()).await;
        let closed = match shutdown.late() {
            late if late.is_empty() => Ok(()),
            late => Err(Unfinished {
                late,
                ..Unfinished::default()
            }),
        };
        closed.and(drained).and(rest).map_err(Into::into)
    }
}

async fn reload_certificates(tls: Option<Tls>) -> Infallible {
    match tls {
        Some(tls) => tls.reload().await,
        None => std::future::pending().await,
    }
}

async fn cluster_options(
    config: &Config,
    address: SocketAddr,
    is_tls: bool,
) -> Result<ClusterOptions, ServerError> {
    let listen = match config.peer_listen {
        Some(listen) => listen,
        // A node that listens everywhere for clients meets other nodes only where it is told to.
        None if config.listen.ip().is_unspecified() => {
            beside(SocketAddr::new(
                Ipv4Addr::LOCALHOST.into(),
                config.listen.port(),
            ))
            .await
        }
        None => beside(config.listen).await,
    };
    let secret = match config.cluster_secret_file.clone() {
        None if config.join.is_empty() => None,
        file => {
            let file = file.unwrap_or_else(|| config.storage.join(SECRET_FILE_NAME));
            let read = tokio::task::spawn_blocking(move || ClusterSecret::read(&file)).await;
            let read = read.map_err(io::Error::other);
            let read = read.map_err(|source| ServerError::Listen { address, source })?;
            Some(read?)
        }
    };
    let scheme = if is_tls { "https" } else { "http" };
    Ok(ClusterOptions {
        listen: Some(listen),
        advertise: config.peer_advertise.clone(),
        http: config
            .advertise
            .clone()
            .unwrap_or_else(|| format!("{scheme}://{}", reachable(address))),
        join: config.join.clone(),
        bootstrap: config.bootstrap,
        secret,
        rack: config.rack.clone(),
        round_trip: config.round_trip,
    })
}

/// The usual address for other nodes; any free one if somebody has it: they are told which.
async fn beside(listen: SocketAddr) -> SocketAddr {
    let any = SocketAddr::new(listen.ip(), 0);
    let Some(port) = listen
        .port()
        .checked_add(PEER_PORT)
        .filter(|_| listen.port() != 0)
    else {
        return any;
    };
    let usual = SocketAddr::new(listen.ip(), port);
    let free = tokio::net::TcpListener::bind(usual).await.is_ok()
        && tokio::net::UdpSocket::bind(usual).await.is_ok();
    if free { usual } else { any }
}

/// Runs a node until `shutdown` returns or its own broker is asked to stop.
///
/// # Errors
/// See [`ServerError`].
pub async fn run(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), ServerError> {
    let running = Running::start(config).await?;
    let failed = tokio::select! {
        () = shutdown => None,
        () = running.stopped() => None,
        failed = running.failed() => Some(failed),
    };
    let ended = running.shutdown().await;
    failed.map_or(ended, Err)
}

/// Returns at Ctrl-C or SIGTERM.
pub async fn interrupted() {
    let mut terminate =
        match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
            Ok(terminate) => terminate,
            Err(error) => {
                tracing::error!(%error, "cannot listen for SIGTERM");
                let _ = tokio::signal::ctrl_c().await;
                return;
            }
        };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

/// Each connection and each open segment takes a file descriptor; systems start programs with
/// fewer than they may have.
fn raise_file_limit() {
    if let Err(error) = pilgrimage_storage::platform::raise_file_limit() {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
}

#[cfg(test)]
mod tests;
