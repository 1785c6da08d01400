//! Writes and reads restore points: the metadata, encrypted if the cluster is (PROTOCOL O4).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Tiering;
use crate::node::Hold;
use pilgrimage_core::auth::directory::SIGNING_KEY;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Timestamp;
use pilgrimage_metadata::data_keys::{KeyState, check_master_keys};
use pilgrimage_metadata::level::Levels;
use pilgrimage_metadata::tier::STATUS;
use pilgrimage_metadata::{Export, MasterKeys, View};
use pilgrimage_tier::restore_points::{self, Name};
use pilgrimage_tier::{Bucket, Sink, StoreError, envelope};

const CONTEXT: &str = "restore-point";

#[derive(Serialize, Deserialize)]
pub(super) struct RestorePoint {
    pub(super) taken_at: Timestamp,
    /// The hold on deletion by age at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) hold: Option<Hold>,
    pub(super) metadata: Export,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stored {
    Plain(RestorePoint),
    /// A packed [`RestorePoint`].
    Encrypted {
        master_key: String,
        wrapped: String,
    },
}

pub(super) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(StoreError::interrupted)?
}

impl RestorePoint {
    pub(super) async fn pack(self, masters: Option<Arc<MasterKeys>>) -> Result<Bytes, StoreError> {
        off_thread(move || {
            let Some(KeyState { master, .. }) = KeyState::of(&self.metadata.view().catalog) else {
                return envelope::pack(&Stored::Plain(self));
            };
            let packed = envelope::pack(&self)?;
            let wrapped = masters.and_then(|keys| keys.wrap(Some(&master), &packed, CONTEXT));
            let lacks =
                || StoreError::Interrupted(format!("this node does not have master key {master}"));
            let wrapped = wrapped.ok_or_else(lacks)?;
            envelope::pack(&Stored::Encrypted {
                master_key: master,
                wrapped,
            })
        })
        .await
    }

    /// The latest one, if this binary and these keys can use it. `absent` is the error if there is none.
    pub(super) async fn read(
        bucket: &Bucket,
        masters: Option<Arc<MasterKeys>>,
        absent: &str,
    ) -> Result<Self, StoreError> {
        let latest = restore_points::read_latest(bucket).await?;
        let (name, bytes) = latest.ok_or_else(|| StoreError::Refused(absent.into()))?;
        off_thread(move || {
            let (path, ids) = (name.to_string(), masters.as_ref().map_or_else(Vec::new, |keys| keys.ids()));
            let point: Self = match envelope::unpack(&path, &bytes)? {
                Stored::Plain(point) => point,
                Stored::Encrypted { master_key, wrapped } => {
                    let packed = masters.and_then(|keys| keys.open(&wrapped, CONTEXT));
                    let why = match ids.is_empty() {
                        true => format!("it is encrypted: give the file with master key {master_key} as --master-key-file"),
                        false => format!("wrong master key: it needs key {master_key}, and not {}", ids.join(", ")),
                    };
                    envelope::unpack(&path, &packed.ok_or(StoreError::Refused(why))?)?
                }
            };
            let catalog = &point.metadata.view().catalog;
            let fits = Levels::OWN.check(catalog.level());
            fits.and_then(|()| check_master_keys(catalog, &ids)).map_err(StoreError::Refused)?;
            Ok(point)
        })
        .await
    }
}

impl Tiering {
    /// The metadata with everything that is committed now.
    pub(super) async fn current_point(&self) -> Result<RestorePoint, StoreError> {
        let (store, taken_at) = (self.node.store(), self.node.now());
        store
            .read_barrier()
            .await
            .map_err(StoreError::interrupted)?;
        let mut metadata = store.export().await.map_err(StoreError::interrupted)?;
        metadata.put((STATUS.into(), None));
        // Otherwise, read access to a restore point would be enough to forge sessions.
        metadata.put((SIGNING_KEY.into(), None));
        let hold = self.node.clock().shared().and_then(|time| time.hold);
        Ok(RestorePoint {
            taken_at,
            hold,
            metadata,
        })
    }

    /// Makes the current metadata the latest restore point, and returns it. Unless `always`, it makes no request
    /// if this node has already written the same.
    #[boxed]
    pub(super) async fn save(&self, always: bool) -> Result<View, StoreError> {
        let (bucket, began) = (self.bucket()?, Instant::now());
        let point = self.current_point().await?;
        let view = point.metadata.view().clone();
        let (digest, point) = off_thread(move || Ok((point.metadata.digest(), point))).await?;
        if !always && self.saved.load(Ordering::Relaxed) == digest {
            return Ok(view);
        }
        // After a failure, the rounds of an idle cluster must retry too, and report it.
        self.saved.store(0, Ordering::Relaxed);
        let name = Name {
            generation: self.confirm(began).await?.generation,
            applied: view.applied,
        };
        let packed = point.pack(self.node.keyring().masters()).await?;
        bucket.put(&name.to_string(), vec![packed]).await?;
        // A cluster that takes over after this check reads this restore point or a later one.
        self.confirm(Instant::now()).await?;
        restore_points::delete_before(bucket, name).await?;
        self.saved.store(digest, Ordering::Relaxed);
        Ok(view)
    }
}
