//! `start`: runs a node in this process, or has several run beside it.

mod allocator;
mod definitions;
mod host;
mod kafka;
mod node;
mod object_store;
mod push;
mod scaler;
mod security;
mod test_mode;
mod watchdog;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Args};
use pilgrimage::broker::OpenError;
use pilgrimage::config::{
    Config, ConfigError, LogFormat, NodeConfig, NodeConfigError, NodeOptions, Options,
};
use pilgrimage::server::{self, Running, ServerError, StartError};
use pilgrimage::types::BrokerId;

use crate::commands::local_cluster;
use crate::commands::local_cluster::Companions;
use crate::commands::variables;
use crate::connection::registry::{RegisterError, Registration, Registry};
use crate::failure::Failure;
use crate::{input, output};

pub(crate) use security::ADMIN_PASSWORD;

const AFTER_HELP: &str = "\
Each setting can also be given in a TOML file (--config) under its name with underscores, or in the
environment as PILGRIMAGE_ and its name in capitals. The command line takes precedence, then the
environment, then the file, then the default. The admin password has no flag: set
PILGRIMAGE_ADMIN_PASSWORD or --admin-password-file. The file cannot have --apply and its options.
SIGTERM and Ctrl-C shut down gracefully: requests finish, logs are synced. Logs go to stderr.";

/// Start a node: console, API and documentation on one port, data in one directory.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct StartArgs {
    /// The node's id [default: broker1].
    #[arg(long, short, env = "PILGRIMAGE_ID", hide_env_values = true)]
    id: Option<String>,
    /// Run a cluster of N nodes on this machine; ids, ports and folders count up [default: 1].
    #[arg(
        long,
        short,
        value_name = "N",
        env = "PILGRIMAGE_NODES",
        hide_env_values = true
    )]
    nodes: Option<u32>,
    /// Default number of partitions of a topic [default: 1].
    #[arg(long, short, env = "PILGRIMAGE_PARTITIONS", hide_env_values = true)]
    partitions: Option<u32>,
    /// Default replicas per partition [default: one for each node, up to 3; 3 with --join].
    #[arg(long, short, env = "PILGRIMAGE_REPLICATION", hide_env_values = true)]
    replication: Option<u32>,
    /// Minimum in-sync replicas that a write with acks=all needs [default: a majority; 1 for 1 or 2
    /// replicas].
    #[arg(
        long,
        value_name = "N",
        env = "PILGRIMAGE_MIN_INSYNC_REPLICAS",
        hide_env_values = true
    )]
    min_insync_replicas: Option<u32>,
    /// Join the cluster that these nodes belong to; give their peer addresses as HOST:PORT,
    /// comma-separated.
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "PILGRIMAGE_JOIN",
        hide_env_values = true
    )]
    join: Option<Vec<String>>,
    /// Create a cluster if no node of --join has one; set this on exactly one node.
    #[arg(long, env = "PILGRIMAGE_BOOTSTRAP", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    bootstrap: Option<bool>,
    /// Create a cluster when N nodes, this one and those of --join, all confirm that they have none.
    #[arg(
        long,
        value_name = "N",
        env = "PILGRIMAGE_BOOTSTRAP_EXPECT",
        hide_env_values = true
    )]
    bootstrap_expect: Option<u32>,
    /// Upgrade data from before 0.8.0 without waiting for these nodes, which are lost for good; comma-separated.
    #[arg(
        long,
        value_name = "NODE",
        value_delimiter = ',',
        env = "PILGRIMAGE_FINALIZE_WITHOUT",
        hide_env_values = true
    )]
    finalize_without: Option<Vec<BrokerId>>,
    /// Address for the other nodes (TCP and UDP), HOST:PORT or PORT [default: that of --listen, port + 1000].
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "PILGRIMAGE_PEER_LISTEN",
        hide_env_values = true
    )]
    peer_listen: Option<String>,
    /// Peer address that is advertised to the other nodes [default: the peer address].
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "PILGRIMAGE_PEER_ADVERTISE",
        hide_env_values = true
    )]
    peer_advertise: Option<String>,
    /// URL that is advertised to clients [default: derived from --listen].
    #[arg(
        long,
        value_name = "URL",
        env = "PILGRIMAGE_ADVERTISE",
        hide_env_values = true
    )]
    advertise: Option<String>,
    /// File with the cluster secret [default: cluster.key in the storage, created at first start].
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_CLUSTER_SECRET_FILE",
        hide_env_values = true
    )]
    cluster_secret_file: Option<PathBuf>,
    /// The node's rack or zone: replicas and voters are spread over them.
    #[arg(
        long,
        value_name = "NAME",
        env = "PILGRIMAGE_RACK",
        hide_env_values = true
    )]
    rack: Option<String>,
    /// Maximum round-trip time between nodes, 200ms to 800ms; the same on all [default: 200ms].
    #[arg(
        long,
        value_name = "DURATION",
        env = "PILGRIMAGE_ROUND_TRIP_MS",
        hide_env_values = true,
        value_parser = input::number_of_ms
    )]
    round_trip_ms: Option<u64>,
    /// Data directory; created if absent [default: ./data].
    #[arg(
        long,
        short,
        value_name = "DIR",
        env = "PILGRIMAGE_STORAGE",
        hide_env_values = true
    )]
    storage: Option<PathBuf>,
    /// Address to listen on, HOST:PORT or PORT; port 0 = any free one [default: 127.0.0.1:8080].
    #[arg(
        long,
        short,
        value_name = "ADDRESS",
        env = "PILGRIMAGE_LISTEN",
        hide_env_values = true
    )]
    listen: Option<String>,
    /// Configuration file (TOML).
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_CONFIG",
        hide_env_values = true
    )]
    config: Option<PathBuf>,
    /// Let anyone who reaches the node read, write and delete records without any credentials.
    #[arg(long, env = "PILGRIMAGE_ALLOW_ANONYMOUS", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    allow_anonymous: Option<bool>,
    /// Whether writing to a topic that does not exist creates it [default: true].
    #[arg(long, value_name = "BOOL", env = "PILGRIMAGE_AUTO_CREATE_TOPICS", hide_env_values = true, action = ArgAction::Set)]
    auto_create_topics: Option<bool>,
    /// Interval in which the scrubber reads every stored record and verifies its checksum [default: 7d].
    #[arg(
        long,
        value_name = "DURATION",
        env = "PILGRIMAGE_SCRUB_INTERVAL_MS",
        hide_env_values = true,
        value_parser = input::number_of_ms
    )]
    scrub_interval_ms: Option<u64>,
    /// Bytes per second that the scrubber reads; 0 disables it [default: 20MB].
    #[arg(
        long,
        value_name = "SIZE",
        env = "PILGRIMAGE_SCRUB_BYTES_PER_SECOND",
        hide_env_values = true,
        value_parser = input::size
    )]
    scrub_bytes_per_second: Option<u64>,
    /// Host names besides loopback that are allowed in the Host header: HOST or HOST:PORT, comma-separated.
    #[arg(
        long,
        alias = "allowed-host",
        value_name = "HOST",
        value_delimiter = ',',
        env = "PILGRIMAGE_ALLOWED_HOSTS",
        hide_env_values = true
    )]
    allowed_hosts: Option<Vec<String>>,
    /// Origins whose web pages may call the node: https://HOST[:PORT], where HOST may be *.DOMAIN, or an app's origin; comma-separated.
    #[arg(
        long,
        alias = "cors-origin",
        value_name = "ORIGIN",
        value_delimiter = ',',
        env = "PILGRIMAGE_CORS_ORIGINS",
        hide_env_values = true
    )]
    cors_origins: Option<Vec<String>>,
    /// How long a graceful shutdown may take, 1s to 1h; keep it below the service manager's limit [default: 25s].
    #[arg(long, value_name = "DURATION", env = "PILGRIMAGE_SHUTDOWN_TIMEOUT", hide_env_values = true, value_parser = input::span)]
    shutdown_timeout: Option<Duration>,
    /// Memory of each node, from which it derives its budgets and caches; at least 192MiB [default: the limit of its container].
    #[arg(long, value_name = "SIZE", env = "PILGRIMAGE_MEMORY_LIMIT", hide_env_values = true, value_parser = input::size)]
    memory_limit: Option<u64>,
    /// Log format: text or json [default: text].
    #[arg(
        long,
        value_name = "FORMAT",
        env = "PILGRIMAGE_LOG_FORMAT",
        hide_env_values = true,
        value_parser = |text: &str| text.to_ascii_lowercase().parse::<LogFormat>()
    )]
    log_format: Option<LogFormat>,
    /// Minimum level of log lines to write: error, warn, info, debug, trace, or TARGET=LEVEL,... [default:
    /// info].
    #[arg(
        long,
        value_name = "LEVEL",
        env = "PILGRIMAGE_LOG_LEVEL",
        hide_env_values = true
    )]
    log_level: Option<String>,
    /// Start on a free loopback port, write, read back, report and exit. Uses a temporary directory without
    /// --storage.
    #[arg(long)]
    test_mode: bool,
    /// Stop the node when its standard input closes, that is, with its parent process.
    #[arg(long, hide = true)]
    attached: bool,
    /// Write reports for the supervisor instead of the banner, until these nodes are active.
    #[arg(long, hide = true, value_delimiter = ',')]
    await_nodes: Option<Vec<String>>,
    #[command(flatten)]
    definitions: definitions::DefinitionsArgs,
    #[command(flatten)]
    security: security::SecurityArgs,
    #[command(flatten)]
    scaler: scaler::ScalerArgs,
    #[command(flatten)]
    push: push::PushArgs,
    #[command(flatten)]
    kafka: kafka::KafkaArgs,
    #[command(flatten)]
    object_store: object_store::ObjectStoreArgs,
}

impl StartArgs {
    /// Completes `options` with the admin password and the configuration file, and starts logging.
    fn load(&self, mut options: NodeOptions) -> Result<NodeConfig, Failure> {
        options.admin_password = security::admin_password()?;
        let has_password = options.admin_password.is_some();
        // A supervisor has reported those that its nodes inherit.
        let unknown = match self.await_nodes {
            Some(_) => Vec::new(),
            None => variables::warnings(),
        };
        // A misspelt variable may be why the settings are refused.
        let config = NodeConfig::load(options, self.config.as_deref())
            .inspect_err(|_| unknown.iter().for_each(|text| output::warn(text)))?;
        server::log_to_stderr(config.base.log_format, &config.base.log_level);
        for text in unknown {
            tracing::warn!("{text}");
        }
        if has_password && config.auth.is_none() {
            tracing::warn!("{ADMIN_PASSWORD} is ignored: authentication is off without --auth");
        }
        Ok(config)
    }

    pub(crate) fn node_options(&self) -> NodeOptions {
        let mut options = self.security.options();
        options.base = self.options();
        self.scaler.apply(&mut options);
        self.push.apply(&mut options);
        self.kafka.apply(&mut options);
        self.object_store.apply(&mut options);
        options.bootstrap_expect = self.bootstrap_expect;
        options.finalize_without = self.finalize_without.clone();
        options.shutdown_timeout = self.shutdown_timeout;
        options.memory_limit = self.memory_limit;
        options
    }

    fn options(&self) -> Options {
        Options {
            listen: self.listen.clone(),
            storage: self.storage.clone(),
            id: self.id.clone(),
            nodes: self.nodes,
            partitions: self.partitions,
            replication: self.replication,
            min_insync_replicas: self.min_insync_replicas,
            join: self.join.clone(),
            bootstrap: self.bootstrap,
            peer_listen: self.peer_listen.clone(),
            peer_advertise: self.peer_advertise.clone(),
            advertise: self.advertise.clone(),
            cluster_secret_file: self.cluster_secret_file.clone(),
            rack: self.rack.clone(),
            round_trip_ms: self.round_trip_ms,
            auto_create_topics: self.auto_create_topics,
            scrub_interval_ms: self.scrub_interval_ms,
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            allowed_hosts: self.allowed_hosts.clone(),
            cors_origins: self.cors_origins.clone(),
            allow_anonymous: self.allow_anonymous,
            log_format: self.log_format,
            log_level: self.log_level.clone(),
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<NodeConfigError> for Failure {
    fn from(error: NodeConfigError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Server(error) => error.into(),
            other => Self::failed(other.to_string()),
        }
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        let mut message = error.to_string();
        let mut source = std::error::Error::source(&error);
        while let Some(cause) = source {
            let cause_text = cause.to_string();
            if !message.contains(&cause_text) {
                message = format!("{message}: {cause_text}");
            }
            source = cause.source();
        }
        let failure = Self::failed(message);
        match error {
            ServerError::AddressInUse(_) => {
                failure.hint("`pilgrimage status` shows whether it is a node")
            }
            // These say themselves what to do.
            ServerError::Open(OpenError::Join { .. } | OpenError::Unusable { .. }) => failure,
            ServerError::Open(_) => failure.hint("--storage names another directory"),
            _ => failure,
        }
    }
}

/// Runs `start`.
pub(crate) async fn run(args: StartArgs) -> Result<(), Failure> {
    if args.test_mode {
        return test_mode::run(args).await;
    }
    // Before any file is read, if possible: one that is a pipe cannot be read again.
    let mut memory = NodeOptions::default();
    memory.memory_limit = args.memory_limit;
    allocator::restart_if_needed(
        NodeConfig::load(memory, None)
            .ok()
            .and_then(|it| it.memory_limit),
    );
    let config = args.load(args.node_options())?;
    if args.config.as_ref().is_some_and(|file| file.is_file()) {
        allocator::restart_if_needed(config.memory_limit);
    }
    let storage = config.base.storage.clone();
    run_nodes(args, config)
        .await
        .map_err(|failure| host::explain_unwritable(&storage, failure))
}

async fn run_nodes(args: StartArgs, mut node_config: NodeConfig) -> Result<(), Failure> {
    let definitions = args.definitions.read(&node_config)?;
    let config = &node_config.base;
    if config.nodes != 1 {
        return local_cluster::run(&node_config).await;
    }
    local_cluster::keep_out(&config.storage)?;
    // First of all: who runs under this id already must not be disturbed.
    let mut registration = reserve(config)?;
    let mut companions = Companions::attach(&mut node_config, args.await_nodes.is_some())?;
    node_config.process_memory_limit = node_config.memory_limit;
    let ran = node::run(
        &args,
        &node_config,
        definitions,
        registration.as_mut(),
        &mut companions,
    )
    .await;
    let ran = ran.and(companions.shut_down().await);
    if let Some(registration) = &mut registration {
        registration.outcome = Some(
            ran.clone()
                .map_err(|failure| (failure.message, failure.hint)),
        );
    }
    ran
}

/// Enters the node where `send`, `consume`, `status` and `stop` find it. That it cannot be entered
/// is no reason not to run: it is then addressed by --url.
pub(crate) fn reserve(config: &Config) -> Result<Option<Registration>, Failure> {
    let registry = Registry::of_user();
    match registry
        .map(|registry| registry.register(&config.id))
        .transpose()
    {
        Ok(registration) => Ok(registration),
        Err(error @ RegisterError::Io { .. }) => {
            output::remark(&format!("warning: {error}; address this node by --url"));
            Ok(None)
        }
        Err(error) => Err(Failure::failed(error.to_string()).hint(format!(
            "choose another --id, or stop it with `pilgrimage stop --id {}`",
            config.id
        ))),
    }
}

pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The address that a client on this machine uses.
pub(crate) fn reachable(scheme: &str, address: SocketAddr) -> String {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("{scheme}://{}", SocketAddr::new(ip, address.port()))
}

/// Logged with the greeting, so that a start that fails says only why.
pub(crate) fn warn_of_setup(config: &NodeConfig) {
    if let Some(notice) = output::slow_build_notice() {
        tracing::warn!("{notice}");
    }
    host::warn_if_unreachable(config);
    if let Some(auth) = &config.auth
        && auth.oidc.as_ref().is_some_and(|it| it.client_id.is_some())
        && auth.session_ttl.is_none()
    {
        tracing::warn!(
            "a single sign-on session lasts 12 hours, even if the provider disables its user: choose a --session-ttl"
        );
    }
}

fn greeting(
    config: &NodeConfig,
    running: &Running,
    url: &str,
    password_file: Option<&Path>,
) -> String {
    let storage = absolute(running.storage());
    let mut fields = vec![
        ("  Console", format!("{url}/")),
        ("  API", format!("{url}/v1")),
        ("  Docs", format!("{url}/docs")),
        ("  Data", storage.display().to_string()),
    ];
    fields.extend(
        running
            .kafka_address()
            .map(|at| ("  Kafka", at.to_string())),
    );
    let named = running.named_kafka_addresses();
    fields.extend(named.map(|(name, at)| ("  Kafka", format!("{at} ({name})"))));
    fields.extend(store_field(config));
    let password_file = running.admin_password_file().or(password_file);
    fields.extend(password_file.map(|file| login_field(absolute(file).display())));
    fields.push(("  Peers", running.peer_address().to_owned()));
    let warnings = running.broker().object_storage().restore_warnings();
    fields.extend(warnings.into_iter().map(|text| ("  Warning", text)));
    let catching_up = running.broker().is_refilling();
    format!(
        "{}\n{}",
        headline(&config.base.id, catching_up),
        output::fields(&fields)
    )
}

/// The start of the greeting. Programs wait for its first line, which therefore never varies.
fn headline(id: impl std::fmt::Display, catching_up: bool) -> String {
    let note = match catching_up {
        true => {
            "\nIt has lost its storage and is still catching up: /readyz returns 503 until it has, and says why."
        }
        false => "",
    };
    format!("Node {id} is ready.{note}")
}

/// The greeting's line about the object store, if there is one.
pub(crate) fn store_field(config: &NodeConfig) -> Option<(&'static str, String)> {
    Some(("  Store", config.object_store.as_ref()?.url.to_string()))
}

/// The greeting's line about a generated admin password.
pub(crate) fn login_field(file: impl std::fmt::Display) -> (&'static str, String) {
    ("  Login", format!("admin, with the password in {file}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_catches_up_says_so_on_a_second_line() {
        assert_eq!(headline("n2", false), "Node n2 is ready.");
        let text = headline("n2", true);
        let (first, second) = text.split_once('\n').unwrap();
        assert_eq!(first, "Node n2 is ready.");
        assert!(second.contains("still catching up"), "{second}");
    }

    #[test]
    fn a_node_that_listens_everywhere_is_reached_on_loopback() {
        for (listen, url) in [
            ("0.0.0.0:80", "http://127.0.0.1:80"),
            ("[::]:80", "http://[::1]:80"),
            ("10.0.0.1:80", "http://10.0.0.1:80"),
        ] {
            assert_eq!(reachable("http", listen.parse().unwrap()), url);
        }
    }
}
