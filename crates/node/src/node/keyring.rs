//! This node's master keys, and the data keys that they unwrap.
//!
//! Nothing is cached: every write and read looks at the newest applied catalog. A leader therefore encrypts as
//! soon as encryption is on, and a deleted topic's keys are gone from memory with it.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use pilgrimage_core::record::cipher::{DataKey, KeyError};
use pilgrimage_core::tuning;
use pilgrimage_core::types::TopicId;
use pilgrimage_metadata::data_keys::{self, SESSION_KEY, STATE};
use pilgrimage_metadata::{Catalog, EncryptionError, MasterKeys, View};
use pilgrimage_storage::KeySource;

/// How long an append waits for the first data key of its topic.
const FIRST_KEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Changes of the catalog wake no watcher of the view.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub struct Keyring {
    masters: Option<Arc<ArcSwap<MasterKeys>>>,
    view: watch::Receiver<Arc<View>>,
}

impl Keyring {
    pub(crate) fn new(masters: Option<MasterKeys>, view: watch::Receiver<Arc<View>>) -> Self {
        let masters = masters.map(|masters| Arc::new(ArcSwap::from_pointee(masters)));
        Self { masters, view }
    }

    /// The master keys, following every [`reload`](Self::reload).
    pub fn shared(&self) -> Option<Arc<ArcSwap<MasterKeys>>> {
        self.masters.clone()
    }

    pub fn masters(&self) -> Option<Arc<MasterKeys>> {
        self.masters.as_ref().map(|masters| masters.load_full())
    }

    /// The ids of the master keys, the newest last.
    pub(crate) fn ids(&self) -> Vec<String> {
        self.masters().map_or_else(Vec::new, |keys| keys.ids())
    }

    /// Says why this node cannot work with its cluster's records, if it cannot.
    pub(super) fn check(&self) -> Result<(), String> {
        let catalog = self.view.borrow().catalog.clone();
        data_keys::check_master_keys(&catalog, &self.ids())
    }

    /// Reads the key file again. Keeps the present keys if the file lacks one that is in use.
    pub(super) async fn reload(&self) -> Result<(), EncryptionError> {
        let file = self
            .masters()
            .and_then(|keys| Some(keys.file()?.to_owned()));
        let (Some(masters), Some(file)) = (&self.masters, file) else {
            return Ok(());
        };
        let read = tokio::task::spawn_blocking(move || MasterKeys::read(file)).await;
        let read = read.map_err(|error| EncryptionError::conflict(error.to_string()))??;
        let catalog = self.view.borrow().catalog.clone();
        data_keys::check_master_keys(&catalog, &read.ids()).map_err(|why| {
            EncryptionError::conflict(format!(
                "its key file has lost a key that is in use ({why})"
            ))
        })?;
        masters.store(Arc::new(read));
        Ok(())
    }

    /// The key that signs sessions under encryption.
    pub fn session_key(&self, catalog: &Catalog) -> Option<zeroize::Zeroizing<Vec<u8>>> {
        self.masters()?.open(catalog.get(SESSION_KEY)?, SESSION_KEY)
    }
}

fn awaits_key(view: &View, topic: TopicId) -> bool {
    view.catalog.get(STATE).is_some()
        && data_keys::newest_id(&view.catalog, topic).is_none()
        && view.topic_by_id(topic).is_some()
}

impl KeySource for Keyring {
    fn is_enabled(&self) -> bool {
        self.view.borrow().catalog.get(STATE).is_some()
    }

    fn data_key(&self, topic: TopicId, id: Option<u32>) -> Result<DataKey, KeyError> {
        let view = self.view.borrow().clone();
        if view.topic_by_id(topic).is_none() {
            return Err(KeyError::Deleted);
        }
        let id = id.or_else(|| data_keys::newest_id(&view.catalog, topic));
        let id = id.ok_or(KeyError::NotCreated)?;
        data_keys::data_key(&view.catalog, self.masters().as_deref(), topic, id)
    }

    fn pending_key(&self, topic: TopicId) -> Option<BoxFuture<'static, ()>> {
        if !awaits_key(&self.view.borrow(), topic) {
            return None;
        }
        let view = self.view.clone();
        let is_awaited = move || awaits_key(&view.borrow(), topic);
        Some(Box::pin(async move {
            let deadline = tokio::time::Instant::now() + tuning::deadline(FIRST_KEY_TIMEOUT);
            while is_awaited() && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }))
    }
}
