//! The options with which a node is opened.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;

use pilgrimage_cluster::ClusterSecret;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{AddressRange, BrokerId, HostPattern, RoundTrip, TopicSettings};
use pilgrimage_metadata::MasterKeys;
use pilgrimage_tier::ObjectStoreOptions;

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
            maintenance: tuning::interval(Duration::from_secs(5)),
            scrub: Scrub::default(),
            cluster: ClusterOptions::default(),
        }
    }
}

/// Options beside [`Options`], for `Broker::open_with`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ExtraOptions {
    /// Founds a cluster only when this many nodes, this one and those of `join`, all confirm that they have none.
    /// The broker waits for them without a deadline.
    pub bootstrap_expect: Option<u32>,
    /// Nodes that are lost for good. The upgrade of data from before 0.8.0 does not wait for them.
    pub finalize_without: Vec<BrokerId>,
    /// Switches encryption at rest on. Once it is on, the broker does not open without them.
    pub master_keys: Option<MasterKeys>,
    /// Address ranges that push deliveries may reach besides public addresses. Only a server delivers.
    pub push_allow: Vec<AddressRange>,
    /// The only hosts that the URLs of push subscriptions may name. None allows every host, and an empty list turns
    /// push subscriptions off.
    pub push_hosts: Option<Vec<HostPattern>>,
    /// Uploads records and metadata to this store. Once a cluster has one, the broker does not open without it.
    pub object_store: Option<ObjectStoreOptions>,
    /// How long closing the broker may take in all, with its final upload. One hour by default.
    pub shutdown_timeout: Option<Duration>,
    /// The bytes of memory from which the broker derives its budgets and caches, apart from that of `object_store`. At
    /// least 192 MiB.
    pub memory_limit: Option<u64>,
    /// The bytes of memory that the whole process may use, with the program that embeds the broker. Near them, the broker
    /// refuses new work and drops its caches. It has no effect on macOS.
    pub process_memory_limit: Option<u64>,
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

/// How records are read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrub {
    /// Within which time each record is read once.
    pub every: Duration,
    /// Bytes that each node reads in a second for it; 0 = none.
    pub bytes_per_second: u64,
}

impl Default for Scrub {
    fn default() -> Self {
        Self {
            every: Duration::from_secs(7 * 24 * 3600),
            bytes_per_second: 20_000_000,
        }
    }
}
