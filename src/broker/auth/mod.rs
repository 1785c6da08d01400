//! Authentication and authorization: the state that they need, and switching them on.

mod accounts;
mod audit;
mod authenticate;
mod consuming;
mod limiter;
mod oidc;
mod passwords;
mod setup;
mod user_broker;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aes_gcm::aead::Generate;
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use uuid::Uuid;

use self::audit::Audit;
pub(crate) use self::audit::AuditEvent;
use self::authenticate::ProofCache;
use self::limiter::Quotas;
use self::oidc::Provider;
use self::passwords::Passwords;
pub use self::setup::AuthOptions;
pub use self::user_broker::{AccessError, UserBroker};
use super::{Broker, TopicError};
use crate::auth::directory::{self, Write};
use crate::auth::{AuthError, Directory};
use crate::cluster::PeerError;
use crate::metadata::{ApplyError, Catalog, CatalogEdit};
use crate::node::rpc::{Ask, ask};
use crate::types::Code;

/// How long a refusal waits for metadata that another node may have just changed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a change is tried while other nodes change users too.
const EDIT_ATTEMPTS: usize = 100;

pub(super) struct Auth {
    /// The directory, with the catalog that it was read from.
    directory: ArcSwap<(Arc<Catalog>, Arc<Directory>)>,
    /// This node's changes take turns, so that they do not conflict with each other.
    editing: Semaphore,
    proofs: ProofCache,
    passwords: Passwords,
    quotas: Quotas,
    enabled: OnceLock<Enabled>,
}

/// What exists once authentication is required.
struct Enabled {
    session_ttl: Option<Duration>,
    oidc: Option<Arc<Provider>>,
    audit: Audit,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            directory: ArcSwap::default(),
            editing: Semaphore::new(1),
            proofs: ProofCache::default(),
            passwords: Passwords::default(),
            quotas: Quotas::default(),
            enabled: OnceLock::new(),
        }
    }
}

/// Succeeds on nodes that know the catalog. Those of format 1 have no such path.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct KnowsCatalog {}

ask!(KnowsCatalog, "/cluster/catalog", Control, ());

impl From<ApplyError> for AuthError {
    fn from(error: ApplyError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

impl From<TopicError> for AuthError {
    fn from(error: TopicError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

/// `N` random bytes in hex.
fn random_hex<const N: usize>() -> String {
    directory::hex(&<[u8; N]>::generate())
}

impl Broker {
    /// Whether [`enable_auth`](Self::enable_auth) was called.
    pub fn requires_auth(&self) -> bool {
        self.parts.auth.enabled.get().is_some()
    }

    /// Users, keys and ACLs as this node has applied them.
    fn directory(&self) -> Arc<Directory> {
        let (catalog, cached) = (self.node().store().catalog(), &self.parts.auth.directory);
        let known = cached.load();
        if Arc::ptr_eq(&known.0, &catalog) {
            return known.1.clone();
        }
        let directory = Directory::read(catalog.under(directory::PREFIX)).unwrap_or_else(|error| {
            // Going on without one entry could drop a deny. The error may quote a secret.
            let category = error.classify();
            tracing::error!(
                ?category,
                "users and ACLs cannot be read; no user can authenticate"
            );
            Directory::default()
        });
        let directory = Arc::new(directory);
        cached.store(Arc::new((catalog, directory.clone())));
        directory
    }

    /// The directory with everything that any node has acknowledged; without a quorum, as this node knows it.
    async fn latest_directory(&self) -> Arc<Directory> {
        let round = async { self.node().next_round().await.await };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, round).await;
        self.directory()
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
            Err(_) => check(&*Box::pin(self.latest_directory()).await),
        }
    }

    /// Stores what `decide` makes of the latest directory, and starts over if another node was faster.
    async fn edit_directory<T>(
        &self,
        decide: impl Fn(&Directory) -> Result<(Vec<Write>, T), AuthError>,
    ) -> Result<T, AuthError> {
        let store = self.node().store();
        let _turn = self.parts.auth.editing.acquire().await;
        for _ in 0..EDIT_ATTEMPTS {
            store
                .read_barrier()
                .await
                .map_err(|_| ApplyError::NoLeader)?;
            let directory = self.directory();
            let (mut writes, result) = decide(&directory)?;
            if writes.is_empty() {
                return Ok(result);
            }
            if directory.revision.is_none() {
                self.refuse_older_nodes().await?;
                writes.push(directory::put("signing-key", &random_hex::<32>()));
            }
            writes.push(directory::put("revision", &Uuid::new_v4()));
            let expected = (directory::REVISION.to_owned(), directory.revision.clone());
            if store.edit_catalog(CatalogEdit { expected, writes }).await? {
                return Ok(result);
            }
        }
        let detail = "users and ACLs are being changed by too many requests at once";
        Err(AuthError::Throttled(detail.into(), Duration::from_secs(1)))
    }

    /// A node of format 1 cannot read a catalog edit, and would fall out of the cluster without saying why.
    async fn refuse_older_nodes(&self) -> Result<(), AuthError> {
        let (node, view) = (self.node(), self.node().view());
        let others = view
            .nodes()
            .filter(|other| other.id != node.id() && other.status.is_live());
        for other in others {
            let Some(peer) = node.peering().peer(other.id) else {
                continue;
            };
            let Ok(body) = crate::cluster::body_of(&KnowsCatalog {}, &[]) else {
                continue;
            };
            let called = peer.call(
                KnowsCatalog::LANE,
                KnowsCatalog::PATH,
                body,
                Duration::from_secs(2),
            );
            if let Err(PeerError::Answered { status: 404, .. }) = called.await {
                let detail = format!(
                    "node {} runs an older version without authentication; upgrade all nodes first",
                    other.name
                );
                return Err(AuthError::Failed(Code::Conflict, detail));
            }
        }
        Ok(())
    }
}
