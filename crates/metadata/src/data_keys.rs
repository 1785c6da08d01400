//! Encryption's entries in the catalog: its state, the topics' data keys and the key that signs sessions.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::catalog::{Catalog, CatalogEntry};
use super::master_keys::{EncryptionError, MasterKeys, split_wrapped};
use super::stopped::Stopped;
use pilgrimage_core::record::Batch;
use pilgrimage_core::record::cipher::{self, DataKey, KeyError};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, TopicId};

/// Present once encryption is on. Every change of keys rewrites it, and expects it unchanged.
pub const STATE: &str = "encryption/state";
/// Signs session tokens once encryption is on.
pub const SESSION_KEY: &str = "encryption/session-key";
/// Encrypts the secrets of push subscriptions and the records of schedules; created with the first of them.
pub const SUBSCRIPTION_KEY: &str = "encryption/subscription-key";
/// Most secrets in one catalog edit.
pub const EDIT_KEYS: usize = 500;
/// What the names of a topic's data keys start with.
const DATA_KEY: &str = "data-key/";

/// Which master keys wrap the cluster's secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeyState {
    /// The id of the one that wraps new secrets.
    pub master: String,
    /// The ids of those that it has not completely replaced yet.
    pub previous: Vec<String>,
    revision: Uuid,
}

impl KeyState {
    pub fn new(master: String) -> Self {
        Self {
            master,
            ..Self::default()
        }
    }

    /// None while encryption is off. An unreadable state names a key that no node has.
    pub fn of(catalog: &Catalog) -> Option<Self> {
        let state = catalog.get(STATE)?;
        Some(serde_json::from_str(state).unwrap_or_default())
    }

    /// The write that stores this state under a new revision.
    pub fn write(mut self) -> CatalogEntry {
        self.revision = Uuid::new_v4();
        // It holds only strings, so writing it cannot fail.
        let json = serde_json::to_string(&self).unwrap_or_default();
        (STATE.to_owned(), Some(json.into()))
    }

    /// The write that stores `secret` under `key`, wrapped by the current master key.
    pub fn wrap(
        &self,
        masters: &MasterKeys,
        key: String,
        secret: &[u8],
    ) -> Result<CatalogEntry, EncryptionError> {
        let wrapped = masters.wrap(Some(&self.master), secret, &key);
        let lacks = || format!("this node does not have master key {}", self.master);
        let wrapped = wrapped.ok_or_else(|| EncryptionError::conflict(lacks()))?;
        Ok((key, Some(wrapped.into())))
    }

    /// As [`wrap`](Self::wrap), for a new random key.
    pub fn generate(
        &self,
        masters: &MasterKeys,
        key: String,
    ) -> Result<CatalogEntry, EncryptionError> {
        self.wrap(masters, key, &*Zeroizing::new(random::<32>()))
    }
}

/// Says why a node with the master keys of these ids cannot use the catalog, if it cannot.
pub fn check_master_keys(catalog: &Catalog, ids: &[String]) -> Result<(), String> {
    let Some(state) = KeyState::of(catalog) else {
        return Ok(());
    };
    let mut needed = std::iter::once(&state.master).chain(&state.previous);
    match needed.find(|id| !ids.contains(id)) {
        None => Ok(()),
        Some(id) if ids.is_empty() => Err(format!(
            "the records are encrypted, and the node has no master key: give the file with key {id} as \
             --master-key-file"
        )),
        Some(id) => Err(format!(
            "wrong master key: the records need key {id}, and the node was given {}",
            ids.join(", ")
        )),
    }
}

/// The catalog key of a data key. Padded, so that the newest comes last.
pub fn entry_of(topic: TopicId, id: u32) -> String {
    Catalog::topic_key(topic, &format!("{DATA_KEY}{id:010}"))
}

/// The id of the data key that encrypts the topic's new records.
pub fn newest_id(catalog: &Catalog, topic: TopicId) -> Option<u32> {
    let prefix = Catalog::topic_key(topic, DATA_KEY);
    let (key, _) = catalog.under_reversed(prefix.clone()).next()?;
    key.strip_prefix(&prefix)?.parse().ok()
}

/// The entries with a topic's data keys.
pub fn of_topic(catalog: &Catalog, topic: TopicId) -> impl Iterator<Item = (&str, &str)> {
    catalog.under(Catalog::topic_key(topic, DATA_KEY))
}

/// Unwraps a data key.
pub fn data_key(
    catalog: &Catalog,
    masters: Option<&MasterKeys>,
    topic: TopicId,
    id: u32,
) -> Result<DataKey, KeyError> {
    let entry = entry_of(topic, id);
    let wrapped = catalog.get(&entry).ok_or(KeyError::Unknown(id))?;
    let secret = masters.and_then(|masters| masters.open(wrapped, &entry));
    let secret = secret.and_then(|secret| secret.as_slice().try_into().ok());
    let secret = Zeroizing::new(secret.ok_or(KeyError::Wrapped(id))?);
    Ok(DataKey { id, secret })
}

/// The secrets that another master key than `master` wraps.
pub fn wrapped_by_others<'a>(
    catalog: &'a Catalog,
    master: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let is_secret = |key: &str| match Catalog::topic_of(key) {
        Some(topic) => key.starts_with(&Catalog::topic_key(topic, DATA_KEY)),
        None => key == SESSION_KEY || key == SUBSCRIPTION_KEY,
    };
    let is_other = move |value: &str| split_wrapped(value).is_some_and(|(id, _)| id != master);
    let entries = catalog.under("");
    entries.filter(move |(key, value)| is_secret(key) && is_other(value))
}

/// The data keys in a node's metadata, for reading its log files without the node.
#[derive(Debug)]
pub struct DataKeys {
    catalog: Arc<Catalog>,
    masters: MasterKeys,
}

impl DataKeys {
    /// Reads them from a `metadata.db` that no node has open. Opening may write to it: use a copy.
    ///
    /// # Errors
    /// If the database cannot be read, or needs other master keys.
    #[boxed]
    pub async fn read(database: &Path, masters: MasterKeys) -> Result<Self, EncryptionError> {
        let stopped = Stopped::open(database).await;
        let stopped = stopped
            .map_err(|error| EncryptionError::new(Code::StorageFailed, error.to_string()))?;
        let catalog = stopped.catalog();
        stopped.close().await;
        check_master_keys(&catalog, &masters.ids()).map_err(EncryptionError::conflict)?;
        Ok(Self { catalog, masters })
    }

    /// A stored batch as consumers get it.
    ///
    /// # Errors
    /// If its data key is not among these, or it was tampered with.
    pub fn decrypt(&self, batch: &Batch) -> Result<Batch, EncryptionError> {
        let failed = |why: String| EncryptionError::new(Code::RecordCorrupt, why);
        let topic = batch.header.topic_id;
        let find_key = |id| data_key(&self.catalog, Some(&self.masters), topic, id);
        let decrypted = cipher::decrypt(batch.bytes().clone(), find_key);
        let mut bytes = decrypted.map_err(|error| failed(error.to_string()))?;
        Batch::take(&mut bytes).map_err(|error| failed(error.to_string()))
    }
}
