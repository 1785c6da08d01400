//! All settings of a node: those of [`Options`], and those for security and for founding a cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

use super::{
    Config, ConfigError, FollowerReads, JavaCodec, KafkaListener, Options, kafka, memory,
    object_store, scaler, security, units,
};
use pilgrimage_broker::autoscaler::Scaler;
use pilgrimage_broker::shutdown::{DEFAULT_TIMEOUT, MAX_TIMEOUT};
use pilgrimage_broker::{AuthOptions, ObjectStoreOptions};
use pilgrimage_core::types::{AddressRange, BrokerId, HostPattern, InvalidAddressRange, Secret};
use pilgrimage_metadata::{EncryptionError, MasterKeys};
use pilgrimage_tls::TlsFiles;

/// All settings as they were given; an absent one has its default. The file has them all at its top level.
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Listener, storage, topics and cluster.
    #[serde(skip)]
    pub base: Options,
    /// Founds a cluster only when this many nodes, this one and those of `join`, all confirm that they have none.
    pub bootstrap_expect: Option<u32>,
    /// Nodes that are lost for good. The upgrade of data from before 0.8.0 does not wait for them.
    pub finalize_without: Option<Vec<BrokerId>>,
    /// Requires credentials. Default: true for a listener beyond loopback without `allow_anonymous`, and with OIDC or
    /// `tls_client_ca`. A cluster that has run with authentication runs without it only if this is false.
    pub auth: Option<bool>,
    /// Accepts credentials without TLS beyond loopback, for a node behind a proxy that terminates TLS. Default false.
    pub allow_plaintext: Option<bool>,
    /// The password with which the first start creates the user `admin`. Default: generated. Not a key of the file.
    #[serde(skip)]
    pub admin_password: Option<Secret>,
    /// A file with that password, on one line.
    pub admin_password_file: Option<PathBuf>,
    /// Sets the password and role of `admin` again, although the user exists. Default false.
    pub reset_admin_password: Option<bool>,
    /// How long a login session lasts, from one second to 365 days. Default 12 hours.
    #[serde(default, deserialize_with = "units::duration")]
    pub session_ttl: Option<Duration>,
    /// File with the master key. Switches encryption at rest on.
    pub master_key_file: Option<PathBuf>,
    /// PEM file with the server's certificate chain, leaf first. Turns TLS on.
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key.
    pub tls_key: Option<PathBuf>,
    /// PEM file with the CAs whose client certificates authenticate users.
    pub tls_client_ca: Option<PathBuf>,
    /// URL of the OIDC provider whose tokens are accepted.
    pub oidc_issuer: Option<String>,
    /// The audience (`aud`) that those tokens must have.
    pub oidc_audience: Option<String>,
    /// The claim that names the user. Default `sub`.
    pub oidc_user_claim: Option<String>,
    /// The claim that lists the user's roles. Default `roles`.
    pub oidc_roles_claim: Option<String>,
    /// The console's client id at the OIDC provider. Turns single sign-on on.
    pub oidc_client_id: Option<String>,
    /// A file with that client's secret, unless it is a public client.
    pub oidc_client_secret_file: Option<PathBuf>,
    /// The scopes that single sign-on asks for, separated by spaces. Default `openid profile email`.
    pub oidc_scopes: Option<String>,
    /// The autoscaler's provider: `process`, `kubernetes` or `command`. Default `process`.
    pub scaler: Option<String>,
    /// The program of the `command` provider.
    pub scaler_command: Option<PathBuf>,
    /// The directory with the service account of the `kubernetes` provider. Default: the pod's.
    pub scaler_service_account: Option<PathBuf>,
    /// Address ranges that push deliveries may reach besides public addresses, such as `10.0.0.0/8`.
    pub push_allow: Option<Vec<String>>,
    /// The only hosts that push subscriptions may send to, such as `*.example.com`. Default: every host.
    pub push_hosts: Option<Vec<String>>,
    /// Whether push subscriptions can be created and deliver. Default true.
    pub push: Option<bool>,
    /// The address for Kafka clients, `IP:PORT` or `PORT`, and `,NAME=ADDRESS` for each further listener. Default: no
    /// Kafka listener.
    pub kafka_listen: Option<String>,
    /// The `HOST:PORT` that is advertised to Kafka clients, with the same names. Default: derived from `kafka_listen`.
    pub kafka_advertise: Option<String>,
    /// The longest `transaction.timeout.ms` that a Kafka producer may have. Default one hour.
    #[serde(default, deserialize_with = "units::duration")]
    pub kafka_max_transaction_timeout: Option<Duration>,
    /// Whether Kafka consumers with `read_uncommitted` get the records of open and aborted transactions. Default false.
    pub kafka_read_uncommitted: Option<bool>,
    /// Whether every Kafka consumer gets batches with the codec of their producer or topic, as from Kafka. Default false.
    pub kafka_fetch_as_stored: Option<bool>,
    /// Which Kafka consumers read from a follower in their rack: `auto`, `all` or `off`. See [`FollowerReads`].
    pub kafka_follower_reads: Option<String>,
    /// The codec of converted batches for Java consumers: `auto`, `lz4` or `gzip`. See [`JavaCodec`].
    pub kafka_java_codec: Option<String>,
    /// Where records and metadata are uploaded: `s3://BUCKET/PREFIX` or `file:///DIR`. Default: nowhere.
    pub object_store: Option<String>,
    /// Rebuilds the cluster from the object store, if this node would otherwise found one. Default false.
    pub restore: Option<bool>,
    /// See [`ObjectStoreOptions::accept_data_loss`]. Default false.
    pub accept_data_loss: Option<bool>,
    /// The time between two restore points, from one second to one day. Default 60 seconds.
    #[serde(default, deserialize_with = "units::duration")]
    pub upload_interval: Option<Duration>,
    /// Bytes of memory for records that are read from the object store. Default 128 MiB, or less by `memory_limit`.
    #[serde(default, deserialize_with = "units::bytes")]
    pub object_store_cache_bytes: Option<u64>,
    /// See [`ObjectStoreOptions::reclaim_generation`].
    pub reclaim_generation: Option<u64>,
    /// How long a graceful shutdown may take in all, from one second to one hour. Default 25 seconds.
    #[serde(default, deserialize_with = "units::duration")]
    pub shutdown_timeout: Option<Duration>,
    /// Bytes of memory from which a node derives its budgets and caches; at least 192 MiB. Default: the limit of its cgroup.
    #[serde(default, deserialize_with = "units::bytes")]
    pub memory_limit: Option<u64>,
}

/// The keys of the file that are not those of [`Options`].
const OWN_KEYS: &[&str] = &[
    "bootstrap_expect",
    "finalize_without",
    "auth",
    "allow_plaintext",
    "admin_password_file",
    "reset_admin_password",
    "session_ttl",
    "master_key_file",
    "tls_cert",
    "tls_key",
    "tls_client_ca",
    "oidc_issuer",
    "oidc_audience",
    "oidc_user_claim",
    "oidc_roles_claim",
    "oidc_client_id",
    "oidc_client_secret_file",
    "oidc_scopes",
    "scaler",
    "scaler_command",
    "scaler_service_account",
    "push_allow",
    "push_hosts",
    "push",
    "kafka_listen",
    "kafka_advertise",
    "kafka_max_transaction_timeout",
    "kafka_read_uncommitted",
    "kafka_fetch_as_stored",
    "kafka_follower_reads",
    "kafka_java_codec",
    "object_store",
    "restore",
    "accept_data_loss",
    "upload_interval",
    "object_store_cache_bytes",
    "reclaim_generation",
    "shutdown_timeout",
    "memory_limit",
];

/// Why [`NodeConfig::load`] refused a configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeConfigError {
    /// The file cannot be read, or a setting of [`Options`] is not valid.
    #[error(transparent)]
    Base(#[from] ConfigError),
    /// The file has a key that is not a setting.
    #[error("{}, `{}`", .0.to_string().trim_end(), OWN_KEYS.join("`, `"))]
    UnknownKey(ConfigError),
    /// A setting has a value that it cannot have.
    #[error("{setting} {why}")]
    Invalid {
        /// The setting.
        setting: &'static str,
        /// What is wrong with its value.
        why: String,
    },
    /// Two settings contradict each other.
    #[error("{0} cannot be combined with {1}")]
    Conflict(&'static str, &'static str),
    /// The first setting is of no use without the second.
    #[error("{0} needs {1}")]
    Requires(&'static str, &'static str),
    /// Credentials would cross a network unencrypted.
    #[error(
        "listening on {0} requires credentials, and TLS to protect them: give --tls-cert and --tls-key \
         (`pilgrimage tls init` makes them for development), or --allow-plaintext if a proxy terminates TLS, \
         or --allow-anonymous to let everybody read and write"
    )]
    Plaintext(SocketAddr),
    /// The master key file cannot be used.
    #[error(transparent)]
    MasterKey(#[from] EncryptionError),
    /// The admin password cannot be read from its file.
    #[error("admin_password_file {}: {source}", .path.display())]
    PasswordFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
}

impl NodeOptions {
    fn over(self, below: Self) -> Self {
        // The password and its file are two forms of one setting.
        let below_password_file = below
            .admin_password_file
            .filter(|_| self.admin_password.is_none());
        Self {
            base: self.base.over(below.base),
            bootstrap_expect: self.bootstrap_expect.or(below.bootstrap_expect),
            finalize_without: self.finalize_without.or(below.finalize_without),
            auth: self.auth.or(below.auth),
            allow_plaintext: self.allow_plaintext.or(below.allow_plaintext),
            admin_password: self.admin_password,
            admin_password_file: self.admin_password_file.or(below_password_file),
            reset_admin_password: self.reset_admin_password.or(below.reset_admin_password),
            session_ttl: self.session_ttl.or(below.session_ttl),
            master_key_file: self.master_key_file.or(below.master_key_file),
            tls_cert: self.tls_cert.or(below.tls_cert),
            tls_key: self.tls_key.or(below.tls_key),
            tls_client_ca: self.tls_client_ca.or(below.tls_client_ca),
            oidc_issuer: self.oidc_issuer.or(below.oidc_issuer),
            oidc_audience: self.oidc_audience.or(below.oidc_audience),
            oidc_user_claim: self.oidc_user_claim.or(below.oidc_user_claim),
            oidc_roles_claim: self.oidc_roles_claim.or(below.oidc_roles_claim),
            oidc_client_id: self.oidc_client_id.or(below.oidc_client_id),
            oidc_client_secret_file: self
                .oidc_client_secret_file
                .or(below.oidc_client_secret_file),
            oidc_scopes: self.oidc_scopes.or(below.oidc_scopes),
            push_allow: self.push_allow.or(below.push_allow),
            push_hosts: self.push_hosts.or(below.push_hosts),
            push: self.push.or(below.push),
            kafka_listen: self.kafka_listen.or(below.kafka_listen),
            kafka_advertise: self.kafka_advertise.or(below.kafka_advertise),
            kafka_max_transaction_timeout: self
                .kafka_max_transaction_timeout
                .or(below.kafka_max_transaction_timeout),
            kafka_read_uncommitted: self.kafka_read_uncommitted.or(below.kafka_read_uncommitted),
            kafka_fetch_as_stored: self.kafka_fetch_as_stored.or(below.kafka_fetch_as_stored),
            kafka_follower_reads: self.kafka_follower_reads.or(below.kafka_follower_reads),
            kafka_java_codec: self.kafka_java_codec.or(below.kafka_java_codec),
            object_store: self.object_store.or(below.object_store),
            restore: self.restore.or(below.restore),
            accept_data_loss: self.accept_data_loss.or(below.accept_data_loss),
            upload_interval: self.upload_interval.or(below.upload_interval),
            object_store_cache_bytes: self
                .object_store_cache_bytes
                .or(below.object_store_cache_bytes),
            reclaim_generation: self.reclaim_generation.or(below.reclaim_generation),
            shutdown_timeout: self.shutdown_timeout.or(below.shutdown_timeout),
            memory_limit: self.memory_limit.or(below.memory_limit),
            scaler: self.scaler.or(below.scaler),
            scaler_command: self.scaler_command.or(below.scaler_command),
            scaler_service_account: self.scaler_service_account.or(below.scaler_service_account),
        }
    }

    fn read(path: &Path) -> Result<Self, NodeConfigError> {
        let text = pilgrimage_core::text_file::read(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        // Checked first, because the parser's errors quote the line.
        if text.lines().any(sets_admin_password) {
            return Err(NodeConfigError::Invalid {
                setting: "admin_password",
                why: format!(
                    "is not a key of {}: use admin_password_file, or PILGRIMAGE_ADMIN_PASSWORD",
                    path.display()
                ),
            });
        }
        Self::parse(&text).map_err(|mut source| {
            source.set_input(Some(&text));
            let is_unknown_key = source.message().starts_with("unknown field");
            let error = ConfigError::Parse {
                path: path.to_owned(),
                source: Box::new(source),
            };
            match is_unknown_key {
                true => NodeConfigError::UnknownKey(error),
                false => error.into(),
            }
        })
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let table = DeTable::parse(text)?;
        let span = table.span();
        let (own, base): (DeTable<'_>, DeTable<'_>) = table
            .into_inner()
            .into_iter()
            .partition(|(key, _)| OWN_KEYS.contains(&key.get_ref().as_ref()));
        let reader = |table| Deserializer::from(Spanned::new(span.clone(), table));
        Ok(Self {
            base: Options::deserialize(reader(base))?,
            ..Self::deserialize(reader(own))?
        })
    }
}

/// Whether a line of the file has `admin_password` as its key, in any spelling.
fn sets_admin_password(line: &str) -> bool {
    let key = line.split(['=', ':']).next().unwrap_or_default();
    let key = key.trim_matches([' ', '\t', '"', '\'', '\u{feff}']);
    let key = key.to_ascii_lowercase().replace('-', "_");
    key.trim_start_matches("pilgrimage_") == "admin_password"
}

/// A complete, valid configuration of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NodeConfig {
    /// Listener, storage, topics and cluster.
    pub base: Config,
    /// See [`NodeOptions::bootstrap_expect`].
    pub bootstrap_expect: Option<u32>,
    /// See [`NodeOptions::finalize_without`].
    pub finalize_without: Vec<BrokerId>,
    /// How callers are authenticated; none if they are not.
    pub auth: Option<AuthOptions>,
    /// Whether [`NodeOptions::auth`] is false.
    pub(crate) is_auth_off: bool,
    /// The listener's certificate; none for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The master keys; none without encryption at rest.
    pub master_keys: Option<MasterKeys>,
    /// How the autoscaler starts and stops nodes.
    pub scaler: Scaler,
    /// See [`NodeOptions::push_allow`].
    pub push_allow: Vec<AddressRange>,
    /// The only hosts that push subscriptions may send to. None allows every host, and an empty list turns push
    /// subscriptions off.
    pub push_hosts: Option<Vec<HostPattern>>,
    /// The listener for Kafka clients, if there is one.
    pub kafka: Option<KafkaListener>,
    /// Further listeners for them. A client is told the addresses of all nodes' listeners of the same name.
    pub named_kafka: BTreeMap<String, KafkaListener>,
    /// See [`NodeOptions::kafka_max_transaction_timeout`].
    pub kafka_max_transaction_timeout: Duration,
    /// See [`NodeOptions::kafka_read_uncommitted`].
    pub kafka_read_uncommitted: bool,
    /// See [`NodeOptions::kafka_fetch_as_stored`].
    pub kafka_fetch_as_stored: bool,
    /// See [`NodeOptions::kafka_follower_reads`].
    pub kafka_follower_reads: FollowerReads,
    /// See [`NodeOptions::kafka_java_codec`].
    pub kafka_java_codec: JavaCodec,
    /// The object store, if there is one.
    pub object_store: Option<ObjectStoreOptions>,
    /// See [`NodeOptions::shutdown_timeout`].
    pub shutdown_timeout: Duration,
    /// See [`NodeOptions::memory_limit`]. None is no limit.
    pub memory_limit: Option<u64>,
    /// The bytes of memory that the whole process may use. Near them, the node refuses new work and drops its caches.
    /// None by default, because the program around the node has memory of its own; `pilgrimage start` sets it to
    /// `memory_limit`.
    pub process_memory_limit: Option<u64>,
}

impl NodeConfig {
    /// The configuration that `options`, and below them the file, ask for. Unlike [`Config::load`], it turns
    /// authentication on for a listener beyond loopback.
    ///
    /// # Errors
    /// The first setting that is not valid, or that contradicts another.
    pub fn load(options: NodeOptions, file: Option<&Path>) -> Result<Self, NodeConfigError> {
        let below = file.map(NodeOptions::read).transpose()?;
        let options = options.over(below.unwrap_or_default());
        let base = Config::new(options.base.clone(), options.auth != Some(false))?;
        if let Some(expected) = options.bootstrap_expect {
            check_bootstrap_expect(expected, &base)?;
        }
        let master_keys = options.master_key_file.as_ref().map(MasterKeys::read);
        let master_keys = master_keys.transpose()?;
        if let Some(keys) = &master_keys {
            keys.check_outside(&base.storage)?;
        }
        let memory = memory::plan(&options, base.nodes)?;
        let mut kafka = kafka::listeners(&options, &base)?;
        Ok(Self {
            master_keys,
            bootstrap_expect: options.bootstrap_expect,
            finalize_without: options.finalize_without.clone().unwrap_or_default(),
            push_allow: push_allow(&options)?,
            push_hosts: push_hosts(&options)?,
            scaler: scaler::scaler(&options)?,
            tls: security::tls(&options, &base)?,
            auth: security::auth(&options, &base, kafka.values().map(|it| it.listen))?,
            is_auth_off: options.auth == Some(false),
            kafka: kafka.remove(""),
            named_kafka: kafka,
            kafka_max_transaction_timeout: kafka::max_transaction_timeout(&options)?,
            kafka_read_uncommitted: options.kafka_read_uncommitted.unwrap_or(false),
            kafka_fetch_as_stored: options.kafka_fetch_as_stored.unwrap_or(false),
            kafka_follower_reads: kafka::choice(
                "kafka_follower_reads",
                options.kafka_follower_reads.as_deref(),
            )?,
            kafka_java_codec: kafka::choice(
                "kafka_java_codec",
                options.kafka_java_codec.as_deref(),
            )?,
            object_store: object_store::options(&options, memory)?,
            memory_limit: memory.limit(),
            process_memory_limit: None,
            shutdown_timeout: shutdown_timeout(&options)?,
            base,
        })
    }

    /// All listeners for Kafka clients, with their names.
    pub fn kafka_listeners(&self) -> impl Iterator<Item = (Option<&str>, &KafkaListener)> {
        let named = self
            .named_kafka
            .iter()
            .map(|(name, it)| (Some(name.as_str()), it));
        self.kafka.iter().map(|it| (None, it)).chain(named)
    }

    /// The scheme of the listener's URLs: `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

fn shutdown_timeout(options: &NodeOptions) -> Result<Duration, NodeConfigError> {
    let timeout = options.shutdown_timeout.unwrap_or(DEFAULT_TIMEOUT);
    match (Duration::from_secs(1)..=MAX_TIMEOUT).contains(&timeout) {
        true => Ok(timeout),
        false => Err(NodeConfigError::Invalid {
            setting: "shutdown_timeout",
            why: format!("must be between 1s and 1h, and is {timeout:?}"),
        }),
    }
}

fn push_allow(options: &NodeOptions) -> Result<Vec<AddressRange>, NodeConfigError> {
    let given = options.push_allow.iter().flatten();
    let given = given.filter(|text| !text.trim().is_empty());
    let ranges: Result<_, InvalidAddressRange> =
        given.map(|text| text.parse::<AddressRange>()).collect();
    ranges.map_err(|error| NodeConfigError::Invalid {
        setting: "push_allow",
        why: error.to_string(),
    })
}

fn push_hosts(options: &NodeOptions) -> Result<Option<Vec<HostPattern>>, NodeConfigError> {
    if options.push == Some(false) {
        return Ok(Some(Vec::new()));
    }
    let Some(given) = &options.push_hosts else {
        return Ok(None);
    };
    let invalid = |why: String| NodeConfigError::Invalid {
        setting: "push_hosts",
        why,
    };
    let mut hosts = Vec::new();
    for text in given.iter().filter(|text| !text.trim().is_empty()) {
        let host = text.parse::<HostPattern>();
        hosts.push(host.map_err(|error| invalid(format!("{error}, and has {text:?}")))?);
    }
    if hosts.is_empty() {
        let why = "names no host; push = false turns push subscriptions off";
        return Err(invalid(why.into()));
    }
    Ok(Some(hosts))
}

fn check_bootstrap_expect(expected: u32, base: &Config) -> Result<(), NodeConfigError> {
    let setting = "bootstrap_expect";
    if base.nodes != 1 {
        return Err(ConfigError::SingleNode(setting).into());
    }
    if base.bootstrap {
        return Err(NodeConfigError::Conflict(setting, "bootstrap"));
    }
    let most = base.join.len() + 1;
    if !(1..=most).contains(&(expected as usize)) {
        let why = format!(
            "must be between 1 and {most} (this node and those of join), and is {expected}"
        );
        return Err(NodeConfigError::Invalid { setting, why });
    }
    Ok(())
}

impl From<Config> for NodeConfig {
    fn from(base: Config) -> Self {
        Self {
            base,
            bootstrap_expect: None,
            finalize_without: Vec::new(),
            auth: None,
            is_auth_off: false,
            tls: None,
            master_keys: None,
            scaler: Scaler::default(),
            push_allow: Vec::new(),
            push_hosts: None,
            kafka: None,
            named_kafka: BTreeMap::new(),
            kafka_max_transaction_timeout: kafka::MAX_TRANSACTION_TIMEOUT,
            kafka_read_uncommitted: false,
            kafka_fetch_as_stored: false,
            kafka_follower_reads: FollowerReads::default(),
            kafka_java_codec: JavaCodec::default(),
            object_store: None,
            shutdown_timeout: DEFAULT_TIMEOUT,
            memory_limit: None,
            process_memory_limit: None,
        }
    }
}

#[cfg(test)]
mod tests;
