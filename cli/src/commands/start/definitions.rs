//! `start --apply`: the node first runs on a port that nobody knows, and gets the file's objects there. Its real
//! listeners open afterwards, so no client or probe of any protocol can find it without them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use clap::Args;
use pilgrimage::api::v1::NewApiKey;
use pilgrimage::client::{Client, Credentials};
use pilgrimage::config::NodeConfig;
use pilgrimage::server::{Running, ServerError};

use super::{ADMIN_PASSWORD, reachable};
use crate::commands::definitions::{ExistingSecret, File, SecretsOut};
use crate::failure::Failure;
use crate::output;

/// How far a node's default peer port is above its HTTP port.
const PEER_PORT_OFFSET: u16 = 1000;
/// The file in the data directory that lists what earlier starts have applied. Without it, a restart would bring back
/// deleted users, ACLs and subscriptions.
const APPLIED: &str = "applied-definitions.json";
/// Starts the entry of that list which has the digest of the file that the node last equalled.
const EQUALLED: &str = "equalled ";

#[derive(Debug, Args)]
pub(super) struct DefinitionsArgs {
    /// Create what this definitions file or directory has and the node lacks, before the node accepts clients.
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
    /// Replace a NAME.secret that exists, instead of keeping it under another name.
    #[arg(long, requires = "secrets_out")]
    overwrite_secrets: bool,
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
        let paths = self.apply.as_ref().map(std::slice::from_ref);
        paths.map(File::read).transpose()
    }

    /// If the file is new or edited, starts the node, creates the new objects, names the other differences, and stops
    /// it. Returns the admin's password file if this has generated it.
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
        let mut new = file.clone();
        let new_marks = new.skip_applied(&marks);
        let has_new = !new_marks.is_empty();
        if !has_new && marks.iter().any(|it| is_digest_of(it, &file)) {
            tracing::info!(
                "the definitions are unchanged; `pilgrimage diff` finds changes by hand"
            );
            return Ok(None);
        }
        let digest = digest(&file)?;
        marks.retain(|it| !it.starts_with(EQUALLED));
        marks.extend(new_marks);
        let listen = config.base.listen;
        if TcpListener::bind(listen).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return Err(ServerError::AddressInUse(listen).into());
        }
        let running = Running::start_with(unlisted(config)).await?;
        let secrets = SecretsOut {
            dir: self.secrets_out.as_deref(),
            is_required: false,
            // A node whose data was reset must start, although its earlier secrets are still there.
            existing: match self.overwrite_secrets {
                true => ExistingSecret::Overwrite,
                false => ExistingSecret::Rename,
            },
        };
        let applied = match create_and_compare(new, file, config, &running, secrets).await {
            Ok(is_equal) => {
                marks.extend(is_equal.then_some(digest));
                write_marks(&config.base.storage, &marks).map_err(of_list)
            }
            Err(failure) if has_new => Err(failure),
            Err(failure) => {
                warn_of(&failure);
                Ok(())
            }
        };
        let password_file = running.admin_password_file().map(Path::to_owned);
        let stopped = running.shutdown().await;
        applied?;
        stopped?;
        Ok(password_file)
    }
}

/// The entry for a file that the node equals. It covers the file's secrets, so it is hashed as a password is.
fn digest(file: &File) -> Result<String, Failure> {
    let hash: PasswordHash = Argon2::default()
        .hash_password(file.content().expose().as_bytes())
        .map_err(|error| Failure::failed(format!("hash the definitions: {error}")))?;
    Ok(format!("{EQUALLED}{hash}"))
}

fn is_digest_of(mark: &str, file: &File) -> bool {
    let Some(Ok(hash)) = mark.strip_prefix(EQUALLED).map(PasswordHash::new) else {
        return false;
    };
    let content = file.content();
    Argon2::default()
        .verify_password(content.expose().as_bytes(), &hash)
        .is_ok()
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

/// A client of a node in this process with a short-lived API key of `user`, and that key's id.
async fn admin_client(running: &Running, user: &str) -> Result<(Client, String), Failure> {
    let mut new = NewApiKey::new(user, "definitions");
    new.expires_in = Some("1h".into());
    let key = running.broker().create_api_key(&new).await;
    let key = key.map_err(|error| Failure::failed(format!("create an API key: {error}")))?;
    let token = key
        .key
        .ok_or_else(|| Failure::failed("the API key has no secret"))?;
    let client = Client::new(&format!("http://{}", running.address()))?;
    Ok((client.with_credentials(Credentials::Token(token)), key.id))
}

/// A comparison changes nothing, so its failure must not keep the node from starting.
fn warn_of(failure: &Failure) {
    output::warn(&format!(
        "--apply leaves the existing objects as they are: {}",
        failure.message
    ));
}

async fn is_equal(mut file: File, client: &Client) -> bool {
    let compared = Box::pin(file.name_differences(client)).await;
    compared.inspect_err(warn_of).unwrap_or(false)
}

/// Creates the objects of `file`, and returns whether the node then equals the `whole` file.
async fn create_and_compare(
    mut file: File,
    whole: File,
    config: &NodeConfig,
    running: &Running,
    secrets: SecretsOut<'_>,
) -> Result<bool, Failure> {
    let anonymous = Client::new(&reachable("http", running.address()))?;
    let Some(auth) = &config.auth else {
        let plan = file.plan_missing(&anonymous).await?;
        file.create_missing(&anonymous, plan, secrets).await?;
        return Ok(is_equal(whole, &anonymous).await);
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
            let stored =
                pilgrimage_core::text_file::read(&running.storage().join("admin-password"));
            let password = auth.admin_password.clone();
            let password = password.unwrap_or_else(|| stored.unwrap_or_default().trim().into());
            client = anonymous.with_credentials(Credentials::password("admin", password));
            client.whoami().await.map_err(|error| {
                let why = Failure::from(error).message;
                Failure::failed(format!("--apply cannot log in as admin, who is to own the new subscriptions and schedules: {why}"))
                    .hint(format!("set {ADMIN_PASSWORD} to the present password, or start without --apply and run `pilgrimage apply`"))
            })?;
        }
        file.create_missing(&client, plan, secrets).await?;
        Ok::<_, Failure>(is_equal(whole, &client).await)
    };
    let applied = applied.await;
    if let Err(error) = running.broker().delete_api_key(&key).await {
        tracing::warn!("the API key {key} of --apply stays until it expires in an hour: {error}");
    }
    applied
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotated_secret_counts_as_an_edit() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().join("d.yaml")];
        std::fs::write(&paths[0], "users: {u: {password: {file: token}}}").unwrap();
        let with = |secret: &str| {
            std::fs::write(dir.path().join("token"), secret).unwrap();
            File::read(&paths).unwrap()
        };
        let mark = digest(&with("first-secret")).unwrap();
        assert!(is_digest_of(&mark, &with("first-secret")));
        assert!(!is_digest_of(&mark, &with("second-secret")));
    }
}
