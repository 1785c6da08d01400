//! Changes of the cluster's keys: switching encryption on, creating and rotating data keys, and replacing the
//! master key. Each step is one catalog edit, so a crash leaves every data key readable.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::rpc::{Ask, ask};
use super::{CatalogError, CatchUp, Fatal, Node, OpenError};
use pilgrimage_cluster::{PeerError, body_of, decode};
use pilgrimage_core::auth::directory::SIGNING_KEY;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{BrokerId, Code, NodeId, TopicId};
use pilgrimage_metadata::data_keys::{
    self, EDIT_KEYS, KeyState, SESSION_KEY, STATE, SUBSCRIPTION_KEY,
};
use pilgrimage_metadata::{Catalog, CatalogEntry, EncryptionError, MasterKeys, View};
use pilgrimage_storage::KeySource;

/// Most data keys of a topic.
const TOPIC_KEYS: u32 = 10_000;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a start tries to switch encryption on while the metadata takes no changes.
const ENABLE_TIMEOUT: Duration = Duration::from_secs(60);
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// Changes of the catalog wake no watcher of the view.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the ids of a node's master keys.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ListMasterKeys {
    /// Whether it reads its key file again first.
    pub(crate) reload: bool,
}

ask!(
    ListMasterKeys,
    "/node/master-keys",
    Control,
    Result<Vec<String>, String>
);

/// A node with the ids of its master keys, or why they are not known.
type NodeKeys = (BrokerId, Result<Vec<String>, String>);

/// Why encryption was not switched on.
enum NotEnabled {
    /// This node has no master key, or is not known to have one.
    WaitsFor(BrokerId),
    Failed(EncryptionError),
}

impl From<CatalogError> for EncryptionError {
    fn from(error: CatalogError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

fn disabled() -> EncryptionError {
    EncryptionError::conflict("encryption is off: start every node with --master-key-file")
}

impl Node {
    /// Refuses a node that lacks its cluster's master key, and switches encryption on if all nodes have one.
    /// Runs after the registration, when the catalog is current, and before any replica leads.
    pub(crate) async fn start_encryption(self: &Arc<Self>) -> Result<(), OpenError> {
        let refused = |reason: String| OpenError::Join { reason };
        let deadline = Instant::now() + ENABLE_TIMEOUT;
        while let Err(outcome) = self.enable_encryption().await {
            match outcome {
                NotEnabled::WaitsFor(node) => {
                    tracing::warn!(%node, "records are not encrypted until every node has the master key");
                    break;
                }
                NotEnabled::Failed(error)
                    if error.code().retryable() && Instant::now() < deadline =>
                {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                NotEnabled::Failed(error) => return Err(refused(error.to_string())),
            }
        }
        self.keyring.check().map_err(refused)?;
        let maintaining = self.clone().maintain_keys();
        let maintaining = self.tasks.stopping().run_until_cancelled_owned(maintaining);
        self.tasks
            .spawn("data-keys", async { maintaining.await.unwrap_or_default() });
        Ok(())
    }

    /// Does nothing on a node without a master key. Waits for offline nodes too: it cannot be undone.
    async fn enable_encryption(&self) -> Result<(), NotEnabled> {
        let Some(masters) = self.keyring.masters() else {
            return Ok(());
        };
        if self.keyring.is_enabled() {
            return Ok(());
        }
        let (mut shared, mut unconfirmed) = (masters.ids(), None);
        for (name, ids) in self.master_keys_of_nodes(false).await {
            match ids {
                Ok(ids) if ids.is_empty() => unconfirmed = Some(name),
                Ok(ids) if !shared.iter().any(|id| ids.contains(id)) => {
                    let (theirs, ours) = (ids.join(", "), shared.join(", "));
                    let why = format!(
                        "wrong master key: node {name} has {theirs}, and this node was given {ours}"
                    );
                    return Err(NotEnabled::Failed(EncryptionError::conflict(why)));
                }
                Ok(ids) => shared.retain(|id| ids.contains(id)),
                Err(_) => unconfirmed = Some(name),
            }
        }
        if let Some(name) = unconfirmed {
            return Err(NotEnabled::WaitsFor(name));
        }
        let state = KeyState::new(shared.pop().unwrap_or_default());
        let decide = |catalog: &Catalog| -> Result<_, EncryptionError> {
            if catalog.get(STATE).is_some() {
                return Ok((Vec::new(), ()));
            }
            let view = self.view();
            let topics = view.topics().take(EDIT_KEYS);
            let keys = topics.map(|topic| data_keys::entry_of(topic.id, 1));
            // A new session key: the Raft log still has the old one in plaintext.
            let keys = keys.chain([SESSION_KEY.to_owned()]);
            let keys = keys.map(|key| state.generate(&masters, key));
            let mut writes = keys.collect::<Result<Vec<_>, _>>()?;
            writes.extend([(SIGNING_KEY.to_owned(), None), state.clone().write()]);
            Ok((writes, ()))
        };
        let edited = self.edit_catalog(STATE, |catalog| ready(decide(&catalog)));
        edited.await.map_err(NotEnabled::Failed)?;
        tracing::info!(master_key = state.master, "encryption at rest is on");
        if self.view().topics().any(|topic| !topic.name.is_internal()) {
            tracing::warn!(
                "existing records stay in plaintext until they are deleted: `pilgrimage keys status` names their topics"
            );
        }
        Ok(())
    }

    /// Stops a node that lacks the master key, and on the controller gives each new topic its first data key.
    async fn maintain_keys(self: Arc<Self>) {
        let mut views = self.store.view();
        // A view whose topics all have keys.
        let mut provided: Option<Arc<View>> = None;
        loop {
            // What keeps it off was logged at the start.
            let _ = self.enable_encryption().await;
            if self.keyring.check().is_err() {
                // The file may have the key by now.
                let _ = self.keyring.reload().await;
            }
            if let Err(reason) = self.keyring.check() {
                tracing::error!(reason, "the node stops");
                // `Fatal` has no closer cause; the log line names the real one.
                return self.fail(Fatal::Metadata);
            }
            let view = views.borrow_and_update().clone();
            let is_new = provided.as_ref().is_none_or(|old| !old.same_topics(&view));
            if is_new && self.store.is_leader() && self.keyring.is_enabled() {
                let lacks_key = |id: &TopicId| data_keys::newest_id(&view.catalog, *id).is_none();
                let topics = view.topics().map(|topic| topic.id).filter(lacks_key);
                let topics: Vec<TopicId> = topics.collect();
                match self.add_data_keys(&topics, false).await {
                    Ok(_) => provided = Some(view),
                    Err(error) => tracing::warn!(%error, "new topics have no data key yet"),
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(POLL_INTERVAL, views.changed()).await {
                return;
            }
        }
    }

    /// Gives each of these topics a new data key; without `rotate`, only its first. Returns how many got one.
    #[boxed]
    pub async fn add_data_keys(
        &self,
        topics: &[TopicId],
        rotate: bool,
    ) -> Result<u64, EncryptionError> {
        let mut added = 0;
        for topics in topics.chunks(EDIT_KEYS) {
            let decide =
                |catalog: Arc<Catalog>| ready(self.new_data_keys(&catalog, topics, rotate));
            added += self.edit_catalog(STATE, decide).await?;
        }
        Ok(added)
    }

    fn new_data_keys(
        &self,
        catalog: &Catalog,
        topics: &[TopicId],
        rotate: bool,
    ) -> Result<(Vec<CatalogEntry>, u64), EncryptionError> {
        let (state, masters) = self.key_state(catalog)?;
        let (view, mut writes) = (self.view(), Vec::new());
        for topic in topics.iter().filter_map(|id| view.topic_by_id(*id)) {
            let newest = data_keys::newest_id(catalog, topic.id).unwrap_or(0);
            if TOPIC_KEYS <= newest && rotate {
                let why = format!("topic {} has {TOPIC_KEYS} data keys already", topic.name);
                return Err(EncryptionError::new(Code::LimitReached, why));
            }
            if newest == 0 || rotate {
                writes.push(state.generate(&masters, data_keys::entry_of(topic.id, newest + 1))?);
            }
        }
        let added = writes.len() as u64;
        writes.extend((added != 0).then(|| state.write()));
        Ok((writes, added))
    }

    /// Creates the key for the secrets of subscriptions, schedules and access keys. Does nothing while encryption is off.
    #[boxed]
    pub async fn create_secrets_key(&self) -> Result<(), EncryptionError> {
        let is_due = |catalog: &Catalog| {
            catalog.get(STATE).is_some() && catalog.get(SUBSCRIPTION_KEY).is_none()
        };
        if !is_due(&self.store().catalog()) {
            return Ok(());
        }
        let edit = |catalog: &Catalog| -> Result<_, EncryptionError> {
            if !is_due(catalog) {
                return Ok((Vec::new(), ()));
            }
            let (state, masters) = self.key_state(catalog)?;
            let key = state.generate(&masters, SUBSCRIPTION_KEY.to_owned())?;
            Ok((vec![key, state.write()], ()))
        };
        let edit = |catalog: Arc<Catalog>| ready(edit(&catalog));
        self.edit_catalog(STATE, edit).await
    }

    pub fn secrets_key(&self, catalog: &Catalog) -> Option<MasterKeys> {
        let masters = self.keyring().masters()?;
        let key = masters.open(catalog.get(SUBSCRIPTION_KEY)?, SUBSCRIPTION_KEY)?;
        Some(MasterKeys::from_bytes(key.as_slice().try_into().ok()?))
    }

    pub fn key_state(
        &self,
        catalog: &Catalog,
    ) -> Result<(KeyState, Arc<MasterKeys>), EncryptionError> {
        let state = KeyState::of(catalog).zip(self.keyring.masters());
        state.ok_or_else(disabled)
    }

    /// Fails while encryption is off.
    pub async fn require_encryption(&self) -> Result<(), EncryptionError> {
        self.key_state(&*self.latest_catalog().await).map(drop)
    }

    /// Has every node read its key file again, and wraps all secrets with the newest key in this node's.
    /// Returns that key's id and the number of secrets that another one had wrapped.
    #[boxed]
    pub async fn rewrap_secrets(&self) -> Result<(String, u64), EncryptionError> {
        self.require_encryption().await?;
        let nodes = self.master_keys_of_nodes(true).await;
        let newest = self.keyring.ids().pop().ok_or_else(disabled)?;
        // Offline nodes count too: without the old key, which is removed next, they could not start.
        for (name, ids) in nodes {
            let why = match ids {
                Ok(ids) if ids.contains(&newest) => continue,
                Ok(_) => format!("add master key {newest} to its key file first"),
                Err(why) => why,
            };
            return Err(EncryptionError::conflict(format!("node {name}: {why}")));
        }
        let mut total = 0;
        loop {
            let decide = |catalog: Arc<Catalog>| ready(self.rewrapped(&catalog, &newest));
            let (count, is_done) = self.edit_catalog(STATE, decide).await?;
            total += count;
            if is_done {
                self.confirm_applied().await?;
                return Ok((newest, total));
            }
        }
    }

    /// Fails unless every node has stored all changes so far. One that has not still needs the old key to start.
    async fn confirm_applied(&self) -> Result<(), EncryptionError> {
        let view = self.view();
        let others = view.nodes().filter(|other| other.id != self.id());
        let others: Vec<_> = others.map(|at| (at.id, at.name.clone())).collect();
        let each = others.into_iter().map(|(id, name)| async move {
            let response = self.peering().ask(id, &CatchUp {}, &[]);
            match tokio::time::timeout(tuning::deadline(APPLY_TIMEOUT), response).await {
                Ok(Ok((true, _))) => Ok(()),
                _ => Err(EncryptionError::conflict(format!(
                    "node {name} has not confirmed the new master key: keep the old key and run it again"
                ))),
            }
        });
        join_all(each).await.into_iter().collect()
    }

    /// The next step towards `newest`, how many secrets it covers, and whether it is the last.
    fn rewrapped(
        &self,
        catalog: &Catalog,
        newest: &str,
    ) -> Result<(Vec<CatalogEntry>, (u64, bool)), EncryptionError> {
        let (mut state, masters) = self.key_state(catalog)?;
        let replaced = std::mem::replace(&mut state.master, newest.to_owned());
        state.previous.push(replaced);
        state.previous.retain(|id| id != newest);
        let mut stale = data_keys::wrapped_by_others(catalog, newest);
        let mut writes = Vec::new();
        for (key, wrapped) in stale.by_ref().take(EDIT_KEYS) {
            let lost = || EncryptionError::conflict(format!("{key} cannot be unwrapped"));
            let secret = masters.open(wrapped, key).ok_or_else(lost)?;
            writes.push(state.wrap(&masters, key.to_owned(), &secret)?);
        }
        let (count, is_done) = (writes.len() as u64, stale.next().is_none());
        if is_done {
            state.previous.clear();
        }
        writes.push(state.write());
        Ok((writes, (count, is_done)))
    }

    /// Serves [`ListMasterKeys`].
    pub async fn list_master_keys(&self, request: ListMasterKeys) -> Result<Vec<String>, String> {
        if request.reload {
            let reloaded = self.keyring.reload().await;
            reloaded.map_err(|error| error.to_string())?;
        }
        Ok(self.keyring.ids())
    }

    /// The master keys of every node, this one included.
    #[boxed]
    pub async fn master_keys_of_nodes(&self, reload: bool) -> Vec<NodeKeys> {
        let (view, request) = (self.view(), ListMasterKeys { reload });
        let nodes: Vec<_> = view.nodes().map(|at| (at.id, at.name.clone())).collect();
        let each = nodes
            .into_iter()
            .map(|(id, name)| async move { (name, self.master_keys_of(id, request).await) });
        join_all(each).await
    }

    async fn master_keys_of(
        &self,
        node: NodeId,
        request: ListMasterKeys,
    ) -> Result<Vec<String>, String> {
        if node == self.id() {
            return self.list_master_keys(request).await;
        }
        let unreachable =
            || "it is unreachable; start it, or remove it from the cluster".to_owned();
        let peer = self.peering().peer(node).ok_or_else(unreachable)?;
        let body = body_of(&request, &[]).map_err(|error| error.to_string())?;
        let (lane, path) = (ListMasterKeys::LANE, ListMasterKeys::PATH);
        match peer
            .call(lane, path, body, tuning::deadline(PEER_TIMEOUT))
            .await
        {
            Ok(frame) => {
                let response = decode::<<ListMasterKeys as Ask>::Answer>(frame);
                response.map_err(|error| error.to_string())?.0
            }
            // A version without encryption.
            Err(PeerError::Answered { status: 404, .. }) => Ok(Vec::new()),
            Err(_) => Err(unreachable()),
        }
    }
}
