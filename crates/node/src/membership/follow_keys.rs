//! Carries data keys into a recovered cluster. A node that follows it discards its metadata, which may have keys
//! that the recovered node never received, and keeps the records that they encrypt.

use std::fs::{self, File};
use std::future::ready;
use std::io;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use crate::node::{Node, OpenError, blocking};
use pilgrimage_metadata::data_keys::{self, EDIT_KEYS, STATE};
use pilgrimage_metadata::{Catalog, CatalogEntry, EncryptionError, Stopped};

/// Holds a directory for each cluster that the node has left, with its last `metadata.db`.
const KEPT: &str = "before-follow";
/// Marks such a directory until its data keys are imported.
const PENDING: &str = "import-pending";
const DATABASE: &str = "metadata.db";

/// Keeps a durable copy of the closed metadata of the cluster `origin`.
pub(super) async fn keep(storage: &Path, origin: Uuid) -> Result<(), OpenError> {
    let (storage, dir) = (
        storage.to_owned(),
        storage.join(KEPT).join(origin.to_string()),
    );
    blocking(move || {
        let copy = || -> io::Result<()> {
            fs::create_dir_all(&dir)?;
            fs::copy(storage.join(DATABASE), dir.join(DATABASE))?;
            File::open(dir.join(DATABASE))?.sync_all()?;
            File::create(dir.join(PENDING))?;
            let mut dirs = dir.ancestors().take(3);
            dirs.try_for_each(|dir| File::open(dir)?.sync_all())
        };
        copy().map_err(|error| OpenError::Unusable {
            path: dir.clone(),
            reason: error.to_string(),
        })
    })
    .await
}

/// Adds the data keys that only a kept copy has to the cluster's catalog.
pub(super) async fn import(node: &Node) -> Result<(), OpenError> {
    let Ok(mut dirs) = tokio::fs::read_dir(node.options().storage.join(KEPT)).await else {
        return Ok(());
    };
    while let Ok(Some(dir)) = dirs.next_entry().await {
        let (database, marker) = (dir.path().join(DATABASE), dir.path().join(PENDING));
        if !marker.exists() {
            continue;
        }
        let failed = |why: String| OpenError::Join {
            reason: format!(
                "cannot import the data keys in {}: {why}. To start without them, and without the records that \
                 they encrypt, remove {}",
                database.display(),
                marker.display()
            ),
        };
        let stopped = Stopped::open(&database).await;
        let stopped = stopped.map_err(|error| failed(error.to_string()))?;
        let kept = stopped.catalog();
        stopped.close().await;
        let decide = |catalog: Arc<Catalog>| ready(next_import(node, &kept, &catalog));
        loop {
            match node.edit_catalog(STATE, decide).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        // A marker that stays repeats the import, which then changes nothing.
        let _ = tokio::fs::remove_file(&marker).await;
    }
    Ok(())
}

/// The next writes, and whether none is needed any more.
fn next_import(
    node: &Node,
    kept: &Catalog,
    catalog: &Catalog,
) -> Result<(Vec<CatalogEntry>, bool), EncryptionError> {
    let (state, masters) = node.key_state(catalog)?;
    let mut writes = Vec::new();
    for topic in node.view().topics() {
        for (key, wrapped) in data_keys::of_topic(kept, topic.id) {
            let refused =
                |why| EncryptionError::conflict(format!("a key of topic {} {why}", topic.name));
            let secret = masters.open(wrapped, key);
            let secret = secret.ok_or_else(|| refused("needs a former master key"))?;
            match catalog.get(key).map(|theirs| masters.open(theirs, key)) {
                None if writes.len() < EDIT_KEYS => {
                    writes.push(state.wrap(&masters, key.to_owned(), &secret)?);
                }
                Some(theirs) if theirs.as_ref() != Some(&secret) => {
                    return Err(refused(
                        "has the id of another key in the recovered cluster",
                    ));
                }
                _ => {}
            }
        }
    }
    let is_done = writes.is_empty();
    writes.extend((!is_done).then(|| state.write()));
    Ok((writes, is_done))
}
