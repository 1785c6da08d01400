//! Authentication and authorization: the state that they need, and switching them on.

mod access_keys;
mod accounts;
mod audit;
mod authenticate;
mod authenticated;
mod browser_tokens;
mod consuming;
mod dry_run;
pub mod gate;
mod kafka_quotas;
mod limiter;
mod logins;
mod oidc;
mod owner;
mod passwords;
mod scram;
mod setup;
mod single_sign_on;
mod userinfo;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aes_gcm::aead::Generate;
use arc_swap::ArcSwap;
use tokio::sync::Semaphore;
use uuid::Uuid;

pub use self::access_keys::ClaimedKey;
use self::audit::Audit;
pub use self::audit::AuditEvent;
use self::authenticate::ProofCache;
pub use self::authenticated::{AccessError, Authenticated};
use self::limiter::Quotas;
pub use self::logins::Logins;
use self::oidc::Provider;
pub use self::owner::Owner;
use self::passwords::Passwords;
pub use self::scram::ScramLogin;
pub use self::setup::AuthOptions;
pub use self::single_sign_on::SingleSignOn;
use crate::coordinators::Coordinators;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::objects::{EntryCost, Purpose};
use crate::queues::Queues;
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_core::auth::directory::{self, Write};
use pilgrimage_core::auth::{AuthError, Directory};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Code;
use pilgrimage_metadata::Catalog;
use pilgrimage_metadata::data_keys::SESSION_KEY;
use pilgrimage_node::node::Node;

/// What exists once authentication is required.
struct Enabled {
    session_ttl: Option<Duration>,
    oidc: Option<Arc<Provider>>,
    oidc_client: Option<single_sign_on::Client>,
    audit: Audit,
}

/// `N` random bytes in hex.
fn random_hex<const N: usize>() -> String {
    hex::encode(<[u8; N]>::generate())
}

/// Users, their credentials, rights and quotas, and the audit log.
pub struct Access {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
    groups: Arc<Groups>,
    queues: Arc<Queues>,
    /// The directory, with the last catalog that had its revision.
    directory: ArcSwap<(Arc<Catalog>, Arc<Directory>)>,
    /// This node's changes take turns, so that they do not conflict with each other.
    editing: Semaphore,
    proofs: ProofCache,
    passwords: Passwords,
    quotas: Quotas,
    /// What schedules and push have used of the part of each quota that is reserved for them.
    reserved: Quotas,
    enabled: OnceLock<Enabled>,
}

impl Access {
    /// An admin must be able to lock a full node down, so these may overdraw.
    pub(crate) fn costs() -> [EntryCost; 3] {
        let purpose = Purpose::Upkeep;
        [
            EntryCost::new("a user", |key| key.starts_with("auth/user/")),
            EntryCost::new("an API key", |key| key.starts_with("auth/key/")),
            EntryCost::new("an ACL", |key| key.starts_with("auth/acl/")),
        ]
        .map(|cost| EntryCost { purpose, ..cost })
    }

    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        topics: &Arc<Topics>,
        enforcement: &Arc<Enforcement>,
        writer: &Arc<Writer>,
        groups: &Arc<Groups>,
        queues: &Arc<Queues>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            enforcement: enforcement.clone(),
            writer: writer.clone(),
            groups: groups.clone(),
            queues: queues.clone(),
            directory: ArcSwap::default(),
            editing: Semaphore::new(1),
            proofs: ProofCache::default(),
            passwords: Passwords::new(node.memory()),
            quotas: Quotas::default(),
            reserved: Quotas::default(),
            enabled: OnceLock::new(),
        })
    }

    /// Whether [`enable_auth`](Self::enable_auth) was called.
    pub fn requires_auth(&self) -> bool {
        self.enabled.get().is_some()
    }

    /// N11: a node that knows that it lacks metadata may not have heard of a revocation.
    fn refuse_if_behind(&self) -> Result<(), AuthError> {
        if self.node.contact().is_behind() {
            let detail =
                "this node's metadata is behind, so it cannot check credentials; use another node";
            return Err(AuthError::Failed(Code::NotReady, detail.into()));
        }
        Ok(())
    }

    /// Users, keys and ACLs as this node has applied them.
    fn directory(&self) -> Arc<Directory> {
        self.directory_of(&self.node.store().catalog())
    }

    fn directory_of(&self, catalog: &Arc<Catalog>) -> Arc<Directory> {
        let cached = &self.directory;
        let known = cached.load();
        if Arc::ptr_eq(&known.0, catalog) {
            return known.1.clone();
        }
        let is_unchanged = |key| known.0.get(key) == catalog.get(key);
        let rights = &known.1.rights;
        let has_same_letters = !rights.denies_reads()
            || (is_unchanged(Catalog::LETTER_SOURCES)
                && (rights.letter_topics()).all(|it| catalog.has_letter_sources(it)));
        let has_same_priorities = is_unchanged(Catalog::PRIORITY_TOPICS)
            && (rights.priority_topics()).all(|it| catalog.is_priority_topic(it));
        let has_same_topics = has_same_letters && has_same_priorities;
        if is_unchanged(directory::REVISION) && is_unchanged(SESSION_KEY) && has_same_topics {
            cached.store(Arc::new((catalog.clone(), known.1.clone())));
            return known.1.clone();
        }
        let mut directory =
            Directory::read(catalog.under(directory::PREFIX)).unwrap_or_else(|error| {
                // Going on without one entry could drop a deny. The error may quote a secret.
                let category = error.classify();
                tracing::error!(
                    ?category,
                    "users and ACLs cannot be read; no user can authenticate"
                );
                Directory::default()
            });
        if directory.rights.denies_reads() {
            for sources in catalog.all_letter_sources() {
                directory.rights.add_letter_sources(sources);
            }
        }
        for mark in catalog.all_priority_topics() {
            directory.rights.add_priority_topic(&mark);
        }
        if catalog.get(SESSION_KEY).is_some() {
            let key = self.node.keyring().session_key(catalog);
            directory.signing_key = key.map(|key| hex::encode(key).into());
        }
        let directory = Arc::new(directory);
        cached.store(Arc::new((catalog.clone(), directory.clone())));
        directory
    }

    /// The directory with everything that any node has acknowledged; without a quorum, as this node knows it.
    #[boxed]
    async fn latest_directory(&self) -> Arc<Directory> {
        self.directory_of(&self.node.latest_catalog().await)
    }

    /// Runs `check`, and once more on the latest directory if it fails: what was granted through one node holds
    /// on all others at once.
    async fn with_directory<T>(
        &self,
        check: impl Fn(&Directory) -> Result<T, AuthError>,
    ) -> Result<T, AuthError> {
        match check(&self.directory()) {
            Ok(passed) => Ok(passed),
            // Boxed, so that the usual case has a small future.
            Err(_) => check(&*self.latest_directory().await),
        }
    }

    /// Stores what `decide` makes of the latest directory, and starts over if another node was faster.
    async fn edit_directory<T>(
        &self,
        decide: impl Fn(&Directory) -> Result<(Vec<Write>, T), AuthError>,
    ) -> Result<T, AuthError> {
        let _turn = self.editing.acquire().await;
        let decide = |catalog: Arc<Catalog>| {
            let directory = self.directory_of(&catalog);
            std::future::ready(decide(&directory).map(|(mut writes, result)| {
                if !writes.is_empty() {
                    if directory.revision.is_none() && catalog.get(SESSION_KEY).is_none() {
                        writes.push(directory::put("signing-key", &random_hex::<32>()));
                    }
                    writes.push(directory::put("revision", &Uuid::new_v4()));
                }
                (writes, result)
            }))
        };
        self.node.edit_catalog(directory::REVISION, decide).await
    }
}
