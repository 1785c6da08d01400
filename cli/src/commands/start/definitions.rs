//! `start --apply`: the node first runs on a port that nobody knows, and gets the file's objects there. Its real
//! listeners open afterwards, so no client or probe of any protocol can find it without them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Args;
use pilgrimage::client::{Client, Credentials};
use pilgrimage::config::NodeConfig;
use pilgrimage::server::{Running, ServerError};

use super::{ADMIN_PASSWORD, reachable};
use crate::commands::definitions::{File, admin_client};
use crate::failure::Failure;

/// How far a node's default peer port is above its HTTP port.
const PEER_PORT_OFFSET: u16 = 1000;
/// The file in the data directory that lists what earlier starts have applied. Without it, a restart would bring back
/// deleted users, ACLs and subscriptions.
const APPLIED: &str = "applied-definitions.json";

#[derive(Debug, Args)]
pub(super) struct DefinitionsArgs {
    /// Create what this definitions file has and the node lacks, before the node accepts clients.
    #[arg(
        long,
        value_name = "FILE",
        env = "PILGRIMAGE_APPLY",
        hide_env_values = true,
        conflicts_with = "test_mode"
    )]
    apply: Option<PathBuf>,
    /// Directory for the signing secrets of the subscriptions that --apply creates, each in NAME.secret.
    #[arg(
        long,
        value_name = "DIR",
        env = "PILGRIMAGE_SECRETS_OUT",
        hide_env_values = true,
        requires = "apply"
    )]
    secrets_out: Option<PathBuf>,
}

impl DefinitionsArgs {
    /// Reads the file, if there is one, before anything is started or stored.
    pub(super) fn read(&self, config: &NodeConfig) -> Result<Option<File>, Failure> {
        if self.apply.is_some() && (config.base.nodes != 1 || !config.base.join.is_empty()) {
            return Err(
                Failure::usage("--apply is for a single node, without --nodes and --join")
                    .hint("run `pilgrimage apply` once the cluster is ready"),
            );
        }
        self.apply.as_deref().map(File::read).transpose()
    }

    /// If the file has new objects, starts the node, creates them, and stops it. Returns the admin's password file if
    /// this has generated it.
    pub(super) async fn apply(
        &self,
        mut file: File,
        config: &NodeConfig,
    ) -> Result<Option<PathBuf>, Failure> {
        if config.auth.is_none() {
            file.skip_access();
        }
        let list = config.base.storage.join(APPLIED);
        let of_list = |error: io::Error| Failure::failed(format!("{}: {error}", list.display()));
        let mut marks = read_marks(&list).map_err(of_list)?;
        let new = file.skip_applied(&marks);
        if new.is_empty() {
            return Ok(None);
        }
        marks.extend(new);
        let listen = config.base.listen;
        if TcpListener::bind(listen).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return Err(ServerError::AddressInUse(listen).into());
        }
        let running = Running::start_with(unlisted(config)).await?;
        let applied = create_missing(file, config, &running, self.secrets_out.as_deref()).await;
        let applied =
            applied.and_then(|()| write_marks(&config.base.storage, &marks).map_err(of_list));
        let password_file = running.admin_password_file().map(Path::to_owned);
        let stopped = running.shutdown().await;
        applied?;
        stopped?;
        Ok(password_file)
    }
}

fn read_marks(list: &Path) -> io::Result<BTreeSet<String>> {
    match std::fs::read(list) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        read => Ok(serde_json::from_slice(&read?)?),
    }
}

fn write_marks(storage: &Path, marks: &BTreeSet<String>) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(storage)?;
    file.write_all(&serde_json::to_vec_pretty(marks)?)?;
    file.as_file().sync_all()?;
    file.persist(storage.join(APPLIED))?;
    std::fs::File::open(storage)?.sync_all()
}

/// The same node on a free port, without TLS and Kafka's listeners.
fn unlisted(config: &NodeConfig) -> NodeConfig {
    let mut first = config.clone();
    let (listen, loopback) = (config.base.listen, Ipv4Addr::LOCALHOST.into());
    // An open node on loopback may push to loopback, which one on another address may not.
    let is_open = config.auth.is_none() && config.tls.is_none();
    let is_everywhere = listen.ip().is_unspecified();
    let ip = if is_open { listen.ip() } else { loopback };
    first.base.listen = SocketAddr::new(ip, 0);
    // Nodes that have joined this one know its peer address.
    let peer_ip = if is_everywhere { loopback } else { listen.ip() };
    let peer_port = listen.port().checked_add(PEER_PORT_OFFSET);
    let peer = peer_port.map(|port| SocketAddr::new(peer_ip, port));
    let peer = peer.filter(|peer| listen.port() != 0 && TcpListener::bind(peer).is_ok());
    first.base.peer_listen = config.base.peer_listen.or(peer);
    (first.tls, first.kafka, first.process_memory_limit) = (None, None, None);
    first.named_kafka.clear();
    first
}

async fn create_missing(
    mut file: File,
    config: &NodeConfig,
    running: &Running,
    secrets_out: Option<&Path>,
) -> Result<(), Failure> {
    let anonymous = Client::new(&reachable("http", running.address()))?;
    let log = |object: String| tracing::info!("applied the definition of {object}");
    let Some(auth) = &config.auth else {
        let plan = file.plan_missing(&anonymous).await?;
        return file.carry_out(&anonymous, &plan, secrets_out, log).await;
    };
    // With a key, a restart needs no password, which may have been changed since.
    let mut users = running.broker().users().await.into_iter();
    let admin = users.find(|user| user.roles.iter().any(|role| role == "admin"));
    let admin = admin.map_or_else(|| "admin".into(), |user| user.name);
    let (mut client, key) = admin_client(running, &admin).await?;
    let applied = async {
        let plan = file.plan_missing(&client).await?;
        // What a key has created ends with the key.
        if plan.needs_owner() {
            let stored = pilgrimage::text_file::read(&running.storage().join("admin-password"));
            let password = auth.admin_password.clone();
            let password = password.unwrap_or_else(|| stored.unwrap_or_default().trim().into());
            client = anonymous.with_credentials(Credentials::password("admin", password));
            client.whoami().await.map_err(|error| {
                let why = Failure::from(error).message;
                Failure::failed(format!("--apply cannot log in as admin, who is to own the new subscriptions and schedules: {why}"))
                    .hint(format!("set {ADMIN_PASSWORD} to the present password, or start without --apply and run `pilgrimage apply`"))
            })?;
        }
        file.carry_out(&client, &plan, secrets_out, log).await
    };
    let applied = applied.await;
    if let Err(error) = running.broker().delete_api_key(&key).await {
        tracing::warn!("the API key {key} of --apply stays until it expires in an hour: {error}");
    }
    applied
}
